//! What a task has written so far, as a word of its offset metadata. A failover compares it with a
//! mirror, to tell an idle partition from one that lags.
//!
//! For each partition, the log names the last write and the one before a long pause. A mirror keeps
//! the order of a partition, so it has all writes before one that it shows. That gives the first
//! commit that may be incomplete there. A few ever coarser steps then give the oldest record that
//! this commit or a later one has finished.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::record::Record;
use crate::record::headers::name;
use crate::record::position::{Offset, Partition, TopicName};
use crate::state::guard::fingerprint;
use crate::time::Timestamp;

pub use progress::MirrorProgress;

mod progress;
mod text;

/// The longest word. A longer one is left out.
pub const MOST_BYTES: usize = 1_600;
/// A mirror is assumed to have a write this long before a commit that it shows, unless a log names a
/// write to that partition which it lacks. Nothing else tells an idle partition from one that lags.
pub const UNNAMED_LAG: Duration = Duration::from_secs(3_600);
/// With this many partitions, further output partitions are not listed.
const MOST_PARTITIONS: usize = 20;
const MOST_STEPS: usize = 12;
/// How long a pause is kept in favour of later, shorter ones.
const PAUSE_KEPT_FOR: Duration = Duration::from_secs(3_600);
const EARLIEST: Timestamp = Timestamp::from_millis(0);
const MILLISECOND: Duration = Duration::from_millis(1);

/// What the offset metadata needs to know of a commit, besides its writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CommitSummary {
    /// No write of the commit has an earlier timestamp.
    pub at: Timestamp,
    /// The oldest timestamp of its source records, or due time of its tier records.
    pub oldest_due: Option<Timestamp>,
    /// The number of records whose fate it has.
    pub records: usize,
    /// The smallest range of the source that has these records. The end is exclusive.
    pub source_from: Offset,
    pub source_to: Offset,
}

/// A partition of a topic, which is named by a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Destination(u64, Partition);

/// Tells a written record from the others of its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Digest(u64);

/// The last write of a commit to one partition.
#[derive(Clone, Copy, Debug)]
pub enum LastWrite {
    /// To one of redrive's own topics.
    Own(Destination, Digest),
    Output(Destination, Digest),
    /// An output whose partition is not known yet.
    Unplaced,
}

/// The point up to which a mirror has all results of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cut {
    /// The mirror has the writes of all commits before this time.
    pub written: Timestamp,
    /// Those commits include every consumed record that was due before this time. `None` if they
    /// include all consumed records.
    pub due: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteLog {
    /// The time of the last commit. It never falls.
    at: Timestamp,
    /// The time of the first commit.
    began: Option<Timestamp>,
    /// Whether the task made commits before that.
    is_partial: bool,
    /// The first and the last commit with an output that `partitions` does not account for.
    unlisted: Option<(Timestamp, Timestamp)>,
    /// Both times rise.
    steps: Vec<Step>,
    partitions: BTreeMap<Destination, Writes>,
}

/// The commits after the previous step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Step {
    until: Timestamp,
    oldest_due: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Writes {
    last: (Timestamp, Digest),
    /// The first write after the pause.
    resumed: Timestamp,
    /// `None` if the pause is the time before the first write.
    before_pause: Option<(Timestamp, Digest)>,
}

/// Leaves out the times, which follow from the engine's inputs and would only lengthen its traces.
impl fmt::Debug for CommitSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CommitSummary").finish_non_exhaustive()
    }
}

impl Destination {
    pub fn new(topic: &TopicName, partition: Partition) -> Self {
        Self(
            fingerprint(Some(topic.as_str().as_bytes())) >> 32,
            partition,
        )
    }
}

impl CommitSummary {
    /// A commit without records.
    pub const fn empty(at: Timestamp) -> Self {
        Self {
            at,
            oldest_due: None,
            records: 0,
            source_from: Offset(0),
            source_to: Offset(0),
        }
    }

    /// Adds a record with this offset in the source, if it has one.
    pub fn add_record(&mut self, source: Option<Offset>) {
        self.records = self.records.saturating_add(1);
        if let Some(offset) = source {
            if self.source_from == self.source_to {
                self.source_from = offset;
            }
            self.source_from = self.source_from.min(offset);
            self.source_to = self.source_to.max(offset.next());
        }
    }
}

impl Cut {
    /// The source records before the first one of this time or later are finished, if the group's offset
    /// has passed them and they have no waiting copy.
    pub fn source_time(self) -> Timestamp {
        self.due.unwrap_or(self.written)
    }

    /// Whether the mirror has the result of a consumed tier record with this due time and timestamp.
    pub fn covers_retry(self, due: Timestamp, written: Timestamp) -> bool {
        self.due.is_none_or(|from| due.max(written) < from)
    }
}

impl Digest {
    pub fn of_record(record: &Record) -> Self {
        let event_id = record
            .headers
            .iter()
            .find(|header| header.name == name::EVENT_ID);
        let event_id = event_id.and_then(|header| header.value.as_deref());
        Self::of(record.key.as_deref(), record.value.as_deref(), event_id)
    }

    pub fn of(key: Option<&[u8]>, value: Option<&[u8]>, event_id: Option<&[u8]>) -> Self {
        let parts = [key, value, event_id].map(|part| fingerprint(part).to_be_bytes());
        Self(fingerprint(Some(parts.as_flattened())) >> 32)
    }
}

impl WriteLog {
    /// The log of a task that has never committed.
    pub const EMPTY: Self = Self::new(false);
    /// The log of a task whose commits so far have none.
    pub const PARTIAL: Self = Self::new(true);

    const fn new(is_partial: bool) -> Self {
        Self {
            at: EARLIEST,
            began: None,
            is_partial,
            unlisted: None,
            steps: Vec::new(),
            partitions: BTreeMap::new(),
        }
    }

    /// The log with which a failover leaves a task. It names the last record of each partition, with
    /// its timestamp, so that the next mirror can show that it has all that this one had.
    pub fn after_failover(now: Timestamp, last_records: &[(LastWrite, Timestamp)]) -> Self {
        let mut log = Self {
            at: now,
            began: Some(now),
            ..Self::EMPTY
        };
        log.add_step(EARLIEST);
        for (write, timestamp) in last_records {
            let Some((to, digest)) = log.listed(*write) else {
                log.unlisted = Some((EARLIEST, now));
                continue;
            };
            let writes = Writes {
                last: (now.min(*timestamp).max(EARLIEST), digest),
                resumed: EARLIEST,
                before_pause: None,
            };
            log.partitions.insert(to, writes);
        }
        log
    }

    /// The time of the last commit.
    pub const fn at(&self) -> Timestamp {
        self.at
    }

    /// Whether one log continues the other. A commit without a log starts a new history.
    pub fn has_history_of(&self, other: &Self) -> bool {
        self.began == other.began
    }

    /// Adds a commit.
    pub fn add(&mut self, commit: CommitSummary, writes: &[LastWrite]) {
        // After a clock has stepped back, an earlier copy of a record must not pass for this write,
        // nor a write of the previous commit for one of this commit.
        let at = if commit.at < self.at {
            self.at.plus(MILLISECOND)
        } else {
            self.at.max(commit.at)
        };
        self.at = at;
        self.began.get_or_insert(at);
        if let Some(oldest_due) = commit.oldest_due {
            self.add_step(oldest_due.clamp(EARLIEST, at));
        }
        for write in writes {
            match self.listed(*write) {
                Some((to, digest)) => self.add_write(to, digest),
                None => self.unlisted = Some((self.unlisted.map_or(at, |(first, _)| first), at)),
            }
        }
    }

    /// The last record that the last commit wrote to each listed partition of a topic.
    pub(super) fn written_by_last_commit(&self, topic: &TopicName) -> BTreeMap<Partition, Digest> {
        let Destination(name, _) = Destination::new(topic, Partition(0));
        self.partitions
            .iter()
            .filter(|(to, writes)| to.0 == name && writes.last.0 == self.at)
            .map(|(to, writes)| (to.1, writes.last.1))
            .collect()
    }

    /// If the log names this record of a mirror, the time before which the mirror has all writes to
    /// its partition.
    pub fn reached_with(
        &self,
        to: Destination,
        timestamp: Timestamp,
        digest: impl Fn() -> Digest,
    ) -> Option<Timestamp> {
        let writes = self.partitions.get(&to)?;
        let mut named = [Some(writes.last), writes.before_pause]
            .into_iter()
            .flatten();
        let (at, _) = named.find(|(at, named)| *at <= timestamp && *named == digest())?;
        Some(at.plus(MILLISECOND))
    }

    /// The time of the first write to a partition that a mirror may lack, if the log names one.
    pub fn missing_from(&self, to: Destination, reached: Option<Timestamp>) -> Option<Timestamp> {
        let writes = self.partitions.get(&to)?;
        writes.missing_from(reached.unwrap_or(EARLIEST))
    }

    /// The time of the last write to a partition, if the log names one.
    fn last_write(&self, to: Destination) -> Option<Timestamp> {
        Some(self.partitions.get(&to)?.last.0)
    }

    /// `reached` returns the time before which a mirror has all writes to a partition. `own` are the
    /// task's partitions of redrive's topics, and `outputs` all partitions of the output topics.
    /// Returns `None` if the mirror may lack a write from before the log began.
    pub fn cut(
        &self,
        (own, outputs): (&[Destination], &[Destination]),
        reached: impl Fn(Destination) -> Option<Timestamp>,
    ) -> Option<Cut> {
        let mut all = own.iter().chain(outputs);
        if self.is_partial && all.any(|to| reached(*to) <= self.began) {
            return None;
        }
        let reached = |to| reached(to).unwrap_or(EARLIEST);
        let listed = self
            .partitions
            .iter()
            .filter_map(|(to, writes)| writes.missing_from(reached(*to)));
        let unlisted = self.unlisted.and_then(|(first, last)| {
            let reached = outputs.iter().map(|to| reached(*to)).min();
            // An unplaced output can follow a named one of the same commit.
            let reached = reached.map_or(EARLIEST, |reached| reached.minus(MILLISECOND));
            Some(first.max(reached)).filter(|from| *from <= last)
        });
        let written = listed
            .chain(unlisted)
            .fold(self.at.plus(MILLISECOND), Timestamp::min);
        let step = self.steps.iter().find(|step| step.until >= written);
        let due = step.map(|step| step.oldest_due);
        let is_before_failover = due == Some(EARLIEST) && Some(written) <= self.began;
        (!is_before_failover).then_some(Cut { written, due })
    }

    /// Returns `None` for an output that has no room in the list, or no partition yet.
    fn listed(&self, write: LastWrite) -> Option<(Destination, Digest)> {
        let has_room =
            |to| self.partitions.len() < MOST_PARTITIONS || self.partitions.contains_key(&to);
        match write {
            LastWrite::Own(to, digest) => Some((to, digest)),
            LastWrite::Output(to, digest) => has_room(to).then_some((to, digest)),
            LastWrite::Unplaced => None,
        }
    }

    fn add_step(&mut self, oldest_due: Timestamp) {
        let until = self.at;
        self.steps.retain(|step| step.oldest_due < oldest_due);
        self.steps.push(Step { until, oldest_due });
        if self.steps.len() <= MOST_STEPS {
            return;
        }
        // Merges the two steps that are shortest for their age.
        let relative_length = |steps: &[Step]| {
            let start = steps.first()?.until;
            let end = steps.last()?.until;
            let age = until.since(end).as_secs().saturating_add(60);
            end.since(start).as_millis().checked_div(age.into())
        };
        let windows = self.steps.windows(3).zip(1..);
        if let Some((_, index)) = windows.min_by_key(|(steps, _)| relative_length(steps)) {
            let merged = self.steps.remove(index);
            if let Some(next) = self.steps.get_mut(index) {
                next.oldest_due = merged.oldest_due;
            }
        }
    }

    fn add_write(&mut self, to: Destination, digest: Digest) {
        let at = self.at;
        let writes = self.partitions.entry(to).or_insert(Writes {
            last: (at, digest),
            resumed: at,
            before_pause: None,
        });
        let paused = writes.before_pause.map_or(EARLIEST, |(at, _)| at);
        if at.since(writes.last.0) > writes.resumed.since(paused)
            || at.since(writes.resumed) > PAUSE_KEPT_FOR
        {
            writes.before_pause = Some(writes.last);
            writes.resumed = at;
        }
        writes.last = (at, digest);
    }
}

impl Writes {
    /// The earliest time of a write that a mirror may lack.
    fn missing_from(&self, reached: Timestamp) -> Option<Timestamp> {
        let has_reached_pause = self.before_pause.is_none_or(|(at, _)| at < reached);
        let from = if has_reached_pause {
            reached.max(self.resumed)
        } else {
            reached
        };
        (reached <= self.last.0).then_some(from)
    }
}

#[cfg(test)]
mod tests;
