//! Records that the simulated brokers reject as invalid, and which writes the client blames.

use redrive_core::record::{Header, Record};
use redrive_core::state::Held;
use redrive_core::worker::event::{AbortCause, RecordDefect, Suspects, Target, Write};

use super::cluster::TopicPartition;
use super::lineage::{self, RecordOrigin};
use super::source::temper;
use super::world::{Faults, World};

/// The writes for a record that brokers always reject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RejectedWrites {
    Fits,
    /// Its copies and its dead letter, while they include failure details.
    Texts,
    /// Its copies.
    Copies,
    /// Its copies, and its dead letter while that carries the value.
    Value,
    /// Its output.
    Output,
    /// Its copies and its dead letter, in any form, for as long as faults are injected.
    Everything,
}

impl RejectedWrites {
    fn of(seed: u64, root: RecordOrigin) -> Self {
        match temper(seed, root, 3) % 100 {
            0..=2 => Self::Texts,
            3..=4 => Self::Copies,
            5..=7 => Self::Value,
            8..=10 => Self::Output,
            11 => Self::Everything,
            _ => Self::Fits,
        }
    }

    fn refuses(self, target: Target, record: &Record, faults: Faults) -> bool {
        match (self, target) {
            (Self::Texts, Target::Tier(_) | Target::DeadLetter) => {
                has_failure_details(&record.headers)
            }
            (Self::Copies | Self::Value, Target::Tier(_) | Target::StaleOutput)
            | (Self::Output, Target::Output) => true,
            (Self::Copies | Self::Value, Target::State) => {
                Held::in_entry(record).is_some_and(|held| held.value.is_some())
            }
            (Self::Value, Target::DeadLetter) => record.value.is_some(),
            (Self::Everything, Target::Tier(_) | Target::DeadLetter) => faults == Faults::Strike,
            _ => false,
        }
    }
}

/// Whether no write for a record is rejected because of the record itself.
pub(crate) fn is_taken(seed: u64, root: RecordOrigin) -> bool {
    RejectedWrites::of(seed, root) == RejectedWrites::Fits
}

/// Whether a copy or dead letter includes failure details.
pub(crate) fn has_failure_details(headers: &[Header]) -> bool {
    ["redrive-detail", "redrive-history"]
        .iter()
        .any(|name| lineage::text(headers, name).is_some())
}

impl World {
    /// Why the `index`-th write of a transaction is rejected, if it is.
    pub(crate) fn refusal(
        &mut self,
        slot: usize,
        (index, write): (usize, &Write),
        (place, record): (TopicPartition, &Record),
    ) -> Option<AbortCause> {
        let root = lineage::origin_of(record);
        // The other guards make a dead letter of such a record, as they do of a retry.
        let rejects = !self.plan.is_undisturbed()
            && (write.target != Target::State || self.plan.policy.order.is_strict());
        let bulk = root
            .filter(|_| rejects)
            .map_or(RejectedWrites::Fits, |root| {
                RejectedWrites::of(self.plan.seed, root)
            });
        let always = self.refused.contains_key(&write.target)
            || self
                .script
                .as_ref()
                .is_some_and(|script| script.borrow().is_refused(write));
        if !always && !bulk.refuses(write.target, record, self.faults) {
            return None;
        }
        let invalid = root.is_some_and(|root| temper(self.plan.seed, root, 4).is_multiple_of(5));
        let defect = if invalid {
            RecordDefect::Invalid
        } else {
            RecordDefect::TooLarge
        };
        if let Some(root) = root {
            self.checker.note_refused(root, place.topic, record);
        }
        let suspects = if self.random.chance(30) {
            Suspects::Each(vec![index])
        } else {
            Suspects::OneOf(self.batch_of(slot, index, place))
        };
        Some(AbortCause::Refused {
            target: write.target,
            partition: write.partition,
            defect,
            suspects,
            detail: "as planned".to_owned(),
        })
    }

    /// The writes that were sent in one batch with this one.
    fn batch_of(&mut self, slot: usize, index: usize, place: TopicPartition) -> Vec<usize> {
        let Some(job) = &self.slots[slot].job else {
            return vec![index];
        };
        let writes = job.transaction.writes.iter().enumerate();
        let there: Vec<usize> = writes
            .filter(|(_, write)| self.to_send(slot, write).0 == place)
            .map(|(place, _)| place)
            .collect();
        let at = there
            .iter()
            .position(|place| *place == index)
            .expect("it goes there itself");
        let first = self.random.index(at + 1);
        let last = at + self.random.index(there.len() - at);
        there[first..=last].to_vec()
    }
}
