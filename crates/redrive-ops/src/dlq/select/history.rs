//! Collects the steps of some cases. A case that has moved has copies of them in several tasks.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::operator::case::{CaseId, CasePlacement, Step};
use redrive_core::record::Record;
use redrive_core::record::position::Partition;

#[derive(Debug, Default)]
pub(super) struct History {
    steps: Vec<(Partition, Step)>,
    /// For each task that has or had a moved case, the partition of its dead letter.
    letters: BTreeMap<(CaseId, Partition), Partition>,
}

impl History {
    /// Takes the next record of a partition of the cases topic.
    pub(super) fn take(
        &mut self,
        task: Partition,
        record: &Record,
        is_wanted: impl Fn(&CaseId) -> bool,
    ) {
        let key = record.key.as_deref().unwrap_or_default();
        if let Some(step) = Step::read(key, record.value.as_ref()) {
            if is_wanted(&step.id) {
                self.steps.push((task, step));
            }
        } else if let Some(placement) = CasePlacement::read(key, record.value.as_deref())
            && is_wanted(&placement.id)
        {
            self.letters.insert((placement.id, task), placement.letter);
        }
    }

    /// Whether it has these cases, and no other task can have later steps of them.
    pub(super) fn is_complete(&self, cases: &BTreeSet<&CaseId>) -> bool {
        let seen = BTreeSet::from_iter(self.steps.iter().map(|(_, step)| &step.id));
        self.letters.is_empty() && cases.is_subset(&seen)
    }

    /// The partition of the dead letter of a case that `task` has.
    pub(super) fn letter_of(&self, id: &CaseId, task: Partition) -> Partition {
        let letter = self.letters.get(&(id.clone(), task));
        letter.copied().unwrap_or(task)
    }

    /// Each step once, with the partition of its dead letter.
    pub(super) fn into_steps(mut self) -> Vec<(Partition, Step)> {
        let mut steps = std::mem::take(&mut self.steps);
        for (task, step) in &mut steps {
            *task = self.letter_of(&step.id, *task);
        }
        steps.sort_by_key(|(letter, step)| (step.id.clone(), *letter, step.case.version));
        steps.dedup();
        steps
    }
}

#[cfg(test)]
mod tests {
    use super::super::changes::tests::{CASE, placement, step};
    use super::*;
    use redrive_core::operator::case::State;

    #[test]
    fn a_moved_case_has_each_step_once() {
        let id: CaseId = CASE.parse().unwrap();
        let mut history = History::default();
        let mut take = |task, record| history.take(Partition(task), &record, |other| *other == id);
        take(4, placement(0, 4));
        take(4, step(1, State::Open));
        take(4, step(2, State::WontFix));
        take(0, step(1, State::Open));
        take(0, placement(1, 4));
        assert!(!history.is_complete(&BTreeSet::from([&id])));
        let steps = history.into_steps().into_iter();
        let steps = Vec::from_iter(steps.map(|(letter, step)| (letter.0, step.case.version)));
        assert_eq!(steps, [(0, 1), (0, 2)]);
    }
}
