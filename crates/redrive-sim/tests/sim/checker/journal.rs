//! Writes the journal that the sequential model reads, and counts the records of a task.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use redrive_core::failure::outcome::Outcome;
use redrive_core::record::headers::input;
use redrive_core::record::position::Lane;
use redrive_core::time::Timestamp;
use redrive_core::worker::event::Delivery;

use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::lineage::RecordOrigin;
use super::super::model::{Call, Ending, Fate, Journal};
use super::{Checker, Ownership, State};

/// The records of a task that have not ended, and those that are lost.
#[derive(Debug)]
pub(crate) struct Counts {
    /// A deferred record that retention has deleted may still be listed.
    pub(crate) deferred: RangeInclusive<usize>,
    pub(crate) held: usize,
    /// The first record of each lane that is due or waits.
    pub(crate) first_waiting: BTreeMap<Lane, i64>,
    /// `None` once the count was acknowledged.
    pub(crate) lost: Option<RangeInclusive<usize>>,
}

impl Checker {
    pub(crate) fn note_call(
        &mut self,
        caller: Ownership,
        delivery: &Delivery,
        outcome: &Outcome,
        at: Duration,
    ) {
        let origin = input::position(&delivery.envelope);
        let root = RecordOrigin::source(origin.partition.0, origin.offset.0);
        let has_failed = matches!(outcome, Outcome::Failed(_));
        self.last_calls
            .insert((caller, root), self.journal.calls.len());
        self.journal.failed.extend(has_failed.then_some(root));
        if origin.topic == self.policy.source {
            let keys = self.journal.keys.entry(root).or_default();
            keys.insert(delivery.envelope.operation_id());
        }
        self.journal.calls.push(Call {
            root,
            attempt: delivery.attempt,
            at,
            has_failed,
        });
    }

    pub(super) fn note_ending(&mut self, root: RecordOrigin, fate: Fate, by: Option<Ownership>) {
        self.blocked_keys.note_ending(root);
        self.journal.endings.push(Ending {
            root,
            pass: self.histories[&root].pass,
            fate,
            call: by.and_then(|by| self.last_calls.remove(&(by, root))),
        });
    }

    /// Ends a record that never reaches the guard or the handler.
    pub(super) fn end_unhandled(&mut self, root: RecordOrigin, fate: Fate) {
        self.finish(root, State::Dropped);
        self.note_ending(root, fate, None);
    }

    pub(crate) fn endings(&self) -> &[Ending] {
        &self.journal.endings
    }

    pub(crate) fn note_open_breaker(&mut self) {
        self.journal.has_opened_breaker = true;
    }

    pub(crate) fn journal(&self, cluster: &Cluster) -> Journal {
        let roots = self
            .histories
            .keys()
            .filter(|root| root.place.topic == Topic::Source && !self.inherited.contains(root));
        let record = |root: &RecordOrigin| {
            let mut record = cluster.log(root.place).at(root.offset)?.record.clone();
            record.timestamp = Timestamp::from_millis(root.in_source(&record).1);
            Some((*root, record))
        };
        let inherited = self
            .inherited
            .iter()
            .filter(|root| root.place.topic == Topic::Source);
        Journal {
            inherited: inherited.filter_map(record).collect(),
            records: roots.filter_map(record).collect(),
            ..self.journal.clone()
        }
    }

    pub(crate) fn count(&self, cluster: &Cluster, partition: i32) -> Counts {
        let source = TopicPartition::lane(Lane::Source, partition);
        let mut deferred = 0;
        let mut deleted = 0;
        let mut held = 0;
        let mut first_waiting = BTreeMap::new();
        let histories = self.histories.iter();
        for (root, history) in histories.filter(|(root, _)| root.place.partition == partition) {
            let (place, offset) = match history.state {
                State::Unread => (root.place, root.offset),
                State::Waiting(place, offset) => (place, offset),
                State::Deferred => {
                    deferred += 1;
                    let is_reference = !self.deferrals.with_body.contains(root);
                    deleted +=
                        usize::from(is_reference && root.offset < cluster.log(source).start());
                    continue;
                }
                State::Emitted | State::Dropped | State::Dead => continue,
            };
            held += usize::from(place.topic == Topic::State);
            if let Some(lane) = cluster
                .lanes()
                .find(|lane| Topic::from(*lane) == place.topic)
                && offset >= cluster.log(place).start()
            {
                let first = first_waiting.entry(lane).or_insert(offset);
                *first = offset.min(*first);
            }
        }
        let stored = self.holds.stored(partition);
        held -= stored;
        deferred += stored;
        let lost = self.loss.count(cluster, source);
        Counts {
            deferred: deferred - deleted..=deferred,
            held,
            first_waiting,
            lost: lost.map(|lost| lost.start() + deleted..=lost.end() + deleted),
        }
    }
}
