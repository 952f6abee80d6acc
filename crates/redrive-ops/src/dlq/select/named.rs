//! Refuses a case id that stands for two cases.
//!
//! Each task numbers its own cases. A recreated source topic has its old origins again, and with
//! `sources` their new records can go to other tasks.

use std::collections::BTreeMap;

use crate::dlq::filter::Filter;
use crate::error::DlqError;
use redrive_core::operator::case::CaseId;
use redrive_core::record::position::Partition;

/// The tasks in which the cases that a filter names were found.
#[derive(Debug, Default)]
pub(in crate::dlq) struct NamedCases {
    tasks: BTreeMap<CaseId, Partition>,
    ambiguous: Option<CaseId>,
}

impl NamedCases {
    pub(in crate::dlq) fn add(&mut self, filter: &Filter, task: Partition, id: &CaseId) {
        if filter.cases.contains(id) && *self.tasks.entry(id.clone()).or_insert(task) != task {
            self.ambiguous = Some(id.clone());
        }
    }

    pub(in crate::dlq) fn check(self) -> Result<(), DlqError> {
        self.ambiguous.map_or(Ok(()), |id| {
            Err(DlqError::Input(format!(
                "`{id}` names several cases, because its topic was recreated\n\
                 hint: `redrive dlq ls '{id}'` lists them; to select one, add --key, --since or --until"
            )))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dlq::filter::FilterArgs;
    use redrive_core::time::Timestamp;

    #[test]
    fn only_a_named_case_of_two_tasks_is_ambiguous() {
        let terms = FilterArgs {
            cases: vec!["a/0/5#1".to_owned()],
            ..FilterArgs::default()
        };
        let filter = terms.read(&[], Timestamp::from_millis(0)).unwrap();
        let is_refused = |id: &str, tasks: [i32; 2]| {
            let mut named = NamedCases::default();
            for task in tasks {
                named.add(&filter, Partition(task), &id.parse().unwrap());
            }
            named.check().is_err()
        };
        assert!(is_refused("a/0/5#1", [0, 1]));
        assert!(!is_refused("a/0/5#1", [1, 1]));
        assert!(!is_refused("a/0/6#1", [0, 1]));
    }
}
