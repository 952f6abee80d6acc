//! Tracks the unfinished records of a pipeline, and turns the fates that its engines commit into
//! outcomes.

use std::collections::{BTreeMap, BTreeSet};

use super::outcome::{Outcome, OutcomeKind, WrittenCopy};
use crate::runtime::observer::Observation;
use redrive_core::record::Record;
use redrive_core::record::headers::{self, input::Copied};
use redrive_core::record::position::{Lane, Offset, Origin, Partition};
use redrive_core::text::count::counted;
use redrive_core::worker::event::{Delivery, Report, Transaction};
use redrive_engine::{Committed, Output};
use redrive_kafka::consumer::reader::LaneId;
use redrive_topology::model::Pipeline;

/// How many unfinished records a description names.
const MAX_NAMED: usize = 3;

#[derive(Debug)]
pub(super) struct Tracker<'a> {
    pipeline: &'a Pipeline,
    tasks: BTreeMap<Partition, Task>,
    /// For each value, the records produced minus the records read. Another client's records make
    /// a count negative, and so does an output that is read before its commit is observed.
    unread: BTreeMap<Option<Vec<u8>>, i64>,
    /// The records that were read and have no final outcome.
    unfinished: BTreeMap<Origin, Stage>,
    paused: BTreeSet<Partition>,
}

#[derive(Debug, PartialEq, Eq)]
enum Stage {
    InProgress,
    /// In the tier with this label.
    Retry(String),
    /// Its job is polled.
    Job,
    Held,
    Deferred,
}

#[derive(Debug, Default)]
struct Task {
    /// The highest offset of each lane so far. A restarted task reads records again.
    last_read: BTreeMap<Lane, Offset>,
    /// The held records for which the handler was called.
    released: BTreeSet<Origin>,
    /// Those of the task's latest transaction.
    copies: Vec<WrittenCopy>,
    /// The origins of the uncommitted failures of a consumer. A later failure ends under the origin of
    /// the first.
    failures: BTreeMap<Offset, Origin>,
}

impl<'a> Tracker<'a> {
    pub(super) const fn new(pipeline: &'a Pipeline) -> Self {
        Self {
            pipeline,
            tasks: BTreeMap::new(),
            unread: BTreeMap::new(),
            unfinished: BTreeMap::new(),
            paused: BTreeSet::new(),
        }
    }

    pub(super) const fn pipeline(&self) -> &'a Pipeline {
        self.pipeline
    }

    pub(super) fn is_running(&self) -> bool {
        !self.tasks.is_empty()
    }

    /// Notes that a record was produced to the source topic.
    pub(super) fn expect_record(&mut self, value: Option<&[u8]>) {
        self.count_unread(value, 1);
    }

    pub(super) fn has_unfinished(&self) -> bool {
        !self.unfinished.is_empty() || self.unread_count() > 0
    }

    /// Whether the pipeline is paused or all its unfinished records are held.
    pub(super) fn is_blocked(&self) -> bool {
        !self.paused.is_empty()
            || self.unread_count() == 0
                && self.unfinished.values().all(|stage| *stage == Stage::Held)
    }

    pub(super) fn describe_unfinished(&self) -> Option<String> {
        let describe = |(origin, stage): (&Origin, &Stage)| match stage {
            Stage::InProgress => format!("{origin} (in progress)"),
            Stage::Retry(tier) => format!("{origin} (in {tier})"),
            Stage::Held => format!("{origin} (held)"),
            Stage::Job => format!("{origin} (open job)"),
            Stage::Deferred => format!("{origin} (deferred)"),
        };
        let mut parts: Vec<_> = self
            .unfinished
            .iter()
            .take(MAX_NAMED)
            .map(describe)
            .collect();
        let others = (self.unfinished.len() - parts.len()).saturating_add(self.unread_count());
        match (others, parts.is_empty()) {
            (0, true) => return None,
            (0, false) => {}
            (_, true) => parts.push(counted(others, "record")),
            (_, false) => parts.push(format!("{others} more")),
        }
        let paused = if self.paused.is_empty() {
            ""
        } else {
            "paused "
        };
        Some(format!(
            "{} of {paused}pipeline `{}`",
            parts.join(", "),
            self.pipeline.name
        ))
    }

    /// Returns the outcomes whose commit this observation reports.
    pub(super) fn observe(&mut self, observation: Observation) -> Vec<Outcome> {
        match observation {
            Observation::Fetched(lane, records) => {
                records
                    .into_iter()
                    .for_each(|record| self.on_read(lane, record));
            }
            Observation::Output(Output::Open { partition, .. }) => {
                self.tasks.entry(partition).or_default();
            }
            Observation::Output(
                Output::Handle(delivery)
                | Output::Verify(delivery)
                | Output::Job {
                    call: delivery,
                    poll: None,
                },
            ) => self.on_call(&delivery),
            Observation::Output(Output::Batch(batch)) => {
                batch.deliveries.iter().for_each(|call| self.on_call(call))
            }
            Observation::Output(Output::Transact(transaction)) => self.on_transaction(&transaction),
            Observation::Output(Output::Committed(committed)) => return self.on_commit(committed),
            Observation::Output(Output::Report(Report::Pause { partition, pause })) => {
                if pause.is_some() {
                    self.paused.insert(partition);
                } else {
                    self.paused.remove(&partition);
                }
            }
            Observation::Output(_) => {}
        }
        Vec::new()
    }

    fn on_read(&mut self, LaneId { partition, lane }: LaneId, record: Record) {
        let offset = record.offset;
        let last_read = &mut self.tasks.entry(partition).or_default().last_read;
        if last_read.get(&lane) >= Some(&offset) {
            return;
        }
        last_read.insert(lane, offset);
        let position = Origin {
            topic: self.pipeline.topic_of(lane).clone(),
            partition,
            offset,
        };
        let origin = match lane {
            Lane::Control | Lane::Held => return,
            Lane::Replay | Lane::Tier(_) => headers::salvage_envelope(record, position).origin,
            Lane::Source => {
                let has_sources = self.pipeline.policy.sources.is_some();
                let copy = has_sources
                    .then(|| Copied::read(&record.headers).ok())
                    .flatten();
                if copy.as_ref().is_some_and(|copy| copy.not_copied.is_some()) {
                    // The copy has no value, because the record was too large.
                    let unread = self.unread.iter().filter(|(_, count)| **count > 0);
                    let largest = unread
                        .flat_map(|(value, _)| value)
                        .max_by_key(|bytes| bytes.len());
                    self.count_unread(largest.cloned().as_deref(), -1);
                } else {
                    self.count_unread(record.value.as_deref(), -1);
                }
                copy.map_or(position, |copy| copy.origin)
            }
        };
        if lane == Lane::Source && self.pipeline.policy.consumer.is_some() {
            let task = self.tasks.entry(partition).or_default();
            task.failures.insert(offset, origin.clone());
        }
        self.unfinished.entry(origin).or_insert(Stage::InProgress);
    }

    fn on_call(&mut self, Delivery { id, envelope, .. }: &Delivery) {
        if id.lane == Lane::Held {
            let task = self.tasks.entry(id.partition).or_default();
            task.released.insert(envelope.origin.clone());
        }
        self.unfinished
            .insert(envelope.origin.clone(), Stage::InProgress);
    }

    fn on_transaction(&mut self, transaction: &Transaction) {
        for commit in &transaction.tasks {
            let task = self.tasks.entry(commit.partition).or_default();
            let writes = transaction.writes.iter();
            let own = writes.filter(|write| write.partition == commit.partition);
            task.copies = own.filter_map(WrittenCopy::of).collect();
        }
    }

    fn on_commit(&mut self, Committed { mut records, .. }: Committed) -> Vec<Outcome> {
        // A released record follows the record that it waited for.
        records.sort_by_key(|(id, ..)| (id.partition, id.lane == Lane::Held));
        let mut outcomes = Vec::new();
        for (id, envelope, fate) in records {
            let task = self.tasks.entry(id.partition).or_default();
            if id.lane == Lane::Held {
                task.released.remove(&envelope.origin);
            }
            if id.lane == Lane::Source
                && let Some(origin) = task.failures.remove(&id.offset)
            {
                self.unfinished.remove(&origin);
            }
            for kind in OutcomeKind::of(fate, &envelope, &mut task.copies, self.pipeline) {
                let origin = envelope.origin.clone();
                if let OutcomeKind::Retry { tier, .. } = &kind {
                    self.unfinished
                        .insert(origin.clone(), Stage::Retry(tier.clone()));
                } else if matches!(kind, OutcomeKind::Accepted) {
                    // A job gets one line, and not one for each poll.
                    if self.unfinished.insert(origin.clone(), Stage::Job) == Some(Stage::Job) {
                        continue;
                    }
                } else if matches!(kind, OutcomeKind::Deferred) {
                    self.unfinished.insert(origin.clone(), Stage::Deferred);
                } else if !matches!(kind, OutcomeKind::Held) {
                    self.unfinished.remove(&origin);
                } else if !task.released.contains(&origin) {
                    // A record that was released before this commit stays in progress.
                    self.unfinished.insert(origin.clone(), Stage::Held);
                }
                outcomes.push(Outcome { origin, kind });
            }
        }
        outcomes
    }

    fn count_unread(&mut self, value: Option<&[u8]>, change: i64) {
        let value = value.map(<[u8]>::to_vec);
        let count = self.unread.remove(&value).unwrap_or(0) + change;
        if count != 0 {
            self.unread.insert(value, count);
        }
    }

    fn unread_count(&self) -> usize {
        self.unread
            .values()
            .filter_map(|count| usize::try_from(*count).ok())
            .sum()
    }
}

#[cfg(test)]
mod tests;
