//! Collects the changes of cases from the cases topic, and finds the case of a dead letter among them.

use std::collections::BTreeMap;

use super::keep_oldest;
use crate::dlq::dead_letter::DeadLetter;
use redrive_core::operator::case::{Case, CaseIndex, CasePlacement, CasePlacements, State, Step};
use redrive_core::record::Record;
use redrive_core::record::position::Partition;
use redrive_core::time::Timestamp;

/// Accepts records in any order.
#[derive(Debug, Default)]
pub(super) struct CaseChanges {
    /// By task, the cases that changed after they were opened.
    indexes: BTreeMap<Partition, CaseIndex>,
    oldest: BTreeMap<Partition, Timestamp>,
    placements: CasePlacements,
}

impl CaseChanges {
    pub(super) fn take(&mut self, task: Partition, record: &Record) {
        let key = record.key.as_deref().unwrap_or_default();
        if let Some(step) = Step::read(key, record.value.as_ref()) {
            if step.case.version == 1 {
                keep_oldest(&mut self.oldest, task, step.case.opened);
            }
            self.take_step(task, &step);
        } else if let Some(placement) = CasePlacement::read(key, record.value.as_deref()) {
            self.placements.take(task, record.offset, placement);
        }
    }

    /// Takes a record of another partition than those of the dead letters, after those.
    pub(super) fn take_moved(&mut self, task: Partition, record: &Record) {
        let key = record.key.as_deref().unwrap_or_default();
        if let Some(step) = Step::read(key, record.value.as_ref())
            && self.placements.contains(&step.id)
        {
            self.take_step(task, &step);
        }
    }

    pub(super) const fn has_moves(&self) -> bool {
        !self.placements.is_empty()
    }

    /// The time of the oldest first step in a partition. That of an older dead letter is missing.
    pub(super) fn oldest(&self, partition: Partition) -> Option<Timestamp> {
        self.oldest.get(&partition).copied()
    }

    /// `None` unless its case has moved.
    pub(super) fn task_of(&self, letter: &DeadLetter) -> Option<Partition> {
        self.placements.task_of(&letter.id, letter.place.partition)
    }

    /// A mirror can have the move of a case without its copied steps, so the first task counts too.
    pub(super) fn case(&self, letter: &DeadLetter) -> Option<Case> {
        let tasks = [Some(letter.place.partition), self.task_of(letter)];
        let cases = tasks.into_iter().flatten();
        cases
            .filter_map(|task| self.indexes.get(&task)?.case(&letter.id))
            .max_by_key(|case| case.version)
    }

    fn take_step(&mut self, task: Partition, Step { id, case, .. }: &Step) {
        if case.version > 1 || case.state != State::Open {
            let index = self.indexes.entry(task).or_default();
            if index
                .case(id)
                .is_none_or(|known| known.version < case.version)
            {
                index.set(id, case);
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::record::{header, record};
    use redrive_core::operator::case::CaseChangeInfo;
    use redrive_core::record::headers::name;
    use redrive_core::record::position::{Offset, TopicName};

    pub(in crate::dlq::select) const CASE: &str = "orders/0/17#1";
    const AT: Timestamp = Timestamp::from_millis(1_000);

    pub(in crate::dlq::select) fn step(version: u32, state: State) -> Record {
        let case = Case {
            version,
            state,
            ..Case::open(AT, AT)
        };
        let step = Step::new(CASE.parse().unwrap(), case, &CaseChangeInfo::default());
        record(AT, Some(step.key()), Some(step.to_bytes()), Vec::new())
    }

    /// Of the case whose dead letter is in partition 0.
    pub(in crate::dlq::select) fn placement(offset: i64, task: i32) -> Record {
        let placement = CasePlacement {
            id: CASE.parse().unwrap(),
            letter: Partition(0),
            task: Partition(task),
            at: AT,
        };
        let (key, value) = (placement.key(), placement.to_bytes());
        Record {
            offset: Offset(offset),
            ..record(AT, Some(key), Some(value), Vec::new())
        }
    }

    #[test]
    fn a_dead_letter_has_the_case_of_the_task_that_it_has_last_moved_to() {
        let mut changes = CaseChanges::default();
        for entry in [placement(9, 4), step(2, State::WontFix), placement(5, 3)] {
            changes.take(Partition(0), &entry);
        }
        changes.take_moved(Partition(4), &step(3, State::Open));
        let stored = record(AT, None, None, vec![header(name::CASE, CASE)]);
        let letter = DeadLetter::new(&TopicName::new("dlq"), Partition(0), stored);
        assert_eq!(changes.task_of(&letter), Some(Partition(4)));
        assert_eq!(changes.case(&letter).unwrap().state, State::Open);
    }
}
