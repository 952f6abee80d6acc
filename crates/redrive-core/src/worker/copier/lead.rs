//! Limits how far copying runs ahead of the tasks, for each topic and in total.
//!
//! A topic is held at a lead of copies that no task has passed, and while a task reports a
//! [backlog](BackloggedTopics) of it. The tasks decide which topic goes first.
//!
//! Busy topics share one lead. Tasks that are fast defer nothing, so the record of a quiet topic
//! waits for all copies before it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::ops::Range;
use std::time::Duration;

use super::StoredOffset;
use crate::record::position::{Offset, Partition, TopicName};
use crate::state::deferred::BackloggedTopics;
use crate::state::finished::FinishedField;
use crate::time::Monotonic;

/// Nothing is copied while the tasks have this much to do.
const HARD_LIMIT: Amount = Amount {
    records: 2_000_000,
    bytes: 2 << 30,
};
/// The lead of one topic. It exceeds what a task queues behind a hot key before it defers.
pub const LEAD_RECORDS: u64 = 50_000;
const LEAD_BYTES: u64 = 256 << 20;
/// The most parts that the lead is divided into. Holding a topic discards its prefetch, so a
/// smaller part would waste most of each fetch.
const MAX_SHARES: u64 = 50;
/// The average size of fewer copies is not taken for that of all.
const MIN_SAMPLE: u64 = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval after a poll that found no progress.
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The state of one partition of the input topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InputProgress {
    /// The offset after the highest one that the task has finished.
    pub done: Offset,
    /// The high watermark.
    pub end: Offset,
    pub backlogged: BackloggedTopics,
}

impl InputProgress {
    /// `task` is the offset of the pipeline's group. Finished records above it count, so that one
    /// slow record does not stop the copying.
    pub fn new(log: &Range<Offset>, task: Option<&StoredOffset>) -> Self {
        let done = task.map(|task| {
            let finished = FinishedField::read(&task.metadata).unwrap_or_default();
            let least = Offset(task.next.0.saturating_add_unsigned(finished.count));
            finished.listed.end().map_or(least, |end| end.max(least))
        });
        Self {
            done: done.map_or(log.start, |done| done.max(log.start)),
            end: log.end,
            backlogged: task
                .map(|task| BackloggedTopics::read(&task.metadata))
                .unwrap_or_default(),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Amount {
    records: u64,
    bytes: u64,
}

impl Amount {
    fn with(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            records: combine(self.records, other.records),
            bytes: combine(self.bytes, other.bytes),
        }
    }

    fn add(&mut self, other: Self) {
        *self = self.with(other, u64::saturating_add);
    }

    fn remove(&mut self, other: Self) {
        *self = self.with(other, u64::saturating_sub);
    }

    fn times(self, numerator: u64, denominator: u64) -> Self {
        self.with(self, |amount, _| {
            amount.saturating_mul(numerator) / denominator.max(1)
        })
    }

    const fn reaches(self, limit: Self) -> bool {
        self.records >= limit.records || self.bytes >= limit.bytes
    }
}

type ByTopic = BTreeMap<TopicName, Amount>;

/// The unfinished copies in one input partition.
#[derive(Debug)]
struct Backlog {
    progress: InputProgress,
    /// The copies between two polls. A topic's copies are taken to be spread evenly over the range.
    polled: VecDeque<(Range<Offset>, ByTopic)>,
    recent: ByTopic,
}

impl Backlog {
    fn update(&mut self, progress: &InputProgress, mut finished: impl FnMut(&TopicName, Amount)) {
        if !self.recent.is_empty() {
            // The last offset is a transaction marker, which a task need not pass.
            let range = self.progress.end..Offset(progress.end.0.saturating_sub(1));
            self.polled.push_back((range, mem::take(&mut self.recent)));
        }
        self.progress = progress.clone();
        while let Some((range, topics)) = self.polled.front_mut() {
            if progress.done >= range.end {
                topics.iter().for_each(|(name, all)| finished(name, *all));
                self.polled.pop_front();
                continue;
            }
            let part = progress.done.since(range.start);
            let whole = range.end.since(range.start);
            if part > 0 {
                for (name, left) in topics.iter_mut() {
                    let amount = left.times(part, whole);
                    left.remove(amount);
                    finished(name, amount);
                }
            }
            range.start = range.start.max(progress.done);
            break;
        }
    }
}

#[derive(Debug)]
pub(super) struct Lead {
    partitions: Vec<Backlog>,
    topics: ByTopic,
    /// The sum of `topics`.
    own: Amount,
    /// The unfinished offsets that are not in `own`, such as the copies of an earlier copier.
    inherited: u64,
    /// The lead that one topic may have.
    limit: Amount,
    /// The lead that each topic may have at the current number of busy ones.
    share: Amount,
    backlogged: BackloggedTopics,
    held: BTreeSet<TopicName>,
    is_near_limit: bool,
    poll_at: Monotonic,
}

impl Lead {
    pub(super) fn new(records: u64, input: &[InputProgress], now: Monotonic) -> Self {
        let backlog = |progress: &InputProgress| Backlog {
            progress: progress.clone(),
            polled: VecDeque::new(),
            recent: ByTopic::new(),
        };
        let limit = Amount {
            records,
            bytes: LEAD_BYTES,
        };
        Self {
            partitions: input.iter().map(backlog).collect(),
            topics: ByTopic::new(),
            own: Amount::default(),
            inherited: unfinished(input),
            limit,
            share: limit,
            backlogged: backlogged(input),
            held: BTreeSet::new(),
            is_near_limit: false,
            poll_at: now,
        }
    }

    /// Counts a copy, or holds its topic until the tasks have caught up.
    pub(super) fn try_add(&mut self, topic: &TopicName, target: Partition, bytes: usize) -> bool {
        let is_full = self.is_full() || self.backlogged.contains(topic.as_str());
        let lead = self.topics.entry(topic.clone()).or_default();
        if is_full || lead.reaches(self.share) || self.held.contains(topic) {
            self.held.insert(topic.clone());
            return false;
        }
        let copy = Amount {
            records: 1,
            bytes: u64::try_from(bytes).unwrap_or(u64::MAX),
        };
        lead.add(copy);
        self.own.add(copy);
        self.is_near_limit |= self.own.reaches(self.share.times(1, 2));
        let index = usize::try_from(target.0).ok();
        if let Some(backlog) = index.and_then(|index| self.partitions.get_mut(index)) {
            backlog.recent.entry(topic.clone()).or_default().add(copy);
        }
        true
    }

    pub(super) fn is_held(&self, topic: &TopicName) -> bool {
        self.held.contains(topic)
    }

    pub(super) fn held(&self) -> impl Iterator<Item = &TopicName> {
        self.held.iter()
    }

    pub(super) fn end_of(&self, partition: Partition) -> Offset {
        let backlog = usize::try_from(partition.0)
            .ok()
            .and_then(|index| self.partitions.get(index));
        backlog.map_or(Offset(0), |backlog| backlog.progress.end)
    }

    pub(super) fn needs_progress(&self, now: Monotonic) -> bool {
        (self.is_near_limit || !self.held.is_empty()) && now >= self.poll_at
    }

    /// Returns the topics that are no longer held.
    pub(super) fn on_progress(
        &mut self,
        input: &[InputProgress],
        now: Monotonic,
    ) -> Vec<TopicName> {
        let mut finished = 0;
        for (backlog, progress) in self.partitions.iter_mut().zip(input) {
            finished += progress.done.since(backlog.progress.done);
            backlog.update(progress, |topic, amount| {
                self.own.remove(amount);
                if let Some(lead) = self.topics.get_mut(topic) {
                    lead.remove(amount);
                }
            });
        }
        self.topics.retain(|_, lead| lead.records > 0);
        self.backlogged = backlogged(input);
        self.inherited = unfinished(input).saturating_sub(self.own.records);
        self.is_near_limit = false;
        self.poll_at = now.plus(match finished {
            0 => SLOW_POLL_INTERVAL,
            _ => POLL_INTERVAL,
        });
        self.share = self.current_share();
        // Holding a topic discards its prefetch, so it continues only when there is much room.
        let low = self.share.times(1, 2);
        let is_full = self.is_full();
        let stays = |topic: &TopicName| {
            is_full
                || self.backlogged.contains(topic.as_str())
                || self.topics.get(topic).is_some_and(|lead| lead.reaches(low))
        };
        self.held.extract_if(.., |topic| !stays(topic)).collect()
    }

    fn current_share(&self) -> Amount {
        // A topic with the smallest share continues at this lead.
        let least = self.limit.times(1, 2 * MAX_SHARES);
        let busy = self.topics.values().filter(|lead| lead.reaches(least));
        let shares = u64::try_from(busy.count()).unwrap_or(MAX_SHARES);
        let share = self.limit.times(1, shares.clamp(1, MAX_SHARES));
        Amount {
            records: share.records.max(1),
            ..share
        }
    }

    fn is_full(&self) -> bool {
        // The size of inherited copies is unknown. They are taken to be like the others.
        let records = self.own.records.saturating_add(self.inherited);
        let average = self.own.bytes / self.own.records.max(MIN_SAMPLE);
        let bytes = self
            .own
            .bytes
            .saturating_add(average.saturating_mul(self.inherited));
        Amount { records, bytes }.reaches(HARD_LIMIT)
    }
}

fn backlogged(input: &[InputProgress]) -> BackloggedTopics {
    BackloggedTopics::union(input.iter().map(|task| &task.backlogged))
}

fn unfinished(input: &[InputProgress]) -> u64 {
    input
        .iter()
        .map(|progress| progress.end.since(progress.done))
        .sum()
}
