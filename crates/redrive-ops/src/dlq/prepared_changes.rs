//! The cases that a change has selected. There can be a million, so their requests are built on demand.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::dlq::digest::Digest;
use crate::dlq::key_heads::{Head, KeyHeads};
use crate::request::{BacklogFate, PreparedRequest};
use redrive_core::operator::case::{CaseId, Change};
use redrive_core::operator::control::Command;
use redrive_core::record::position::{Partition, TopicName};
use redrive_core::state::guard::Version;
use redrive_core::time::Timestamp;

/// One change of many cases, ready to be previewed or sent.
#[derive(Debug)]
pub struct PreparedChanges {
    pub(super) change: Change,
    pub(super) cases: Vec<SelectedCase>,
    /// The keys that the cases have stopped, if the change releases them.
    pub(super) heads: KeyHeads,
    backlog: BacklogFate,
    topics: BTreeSet<TopicName>,
}

/// The parts of a [`PreparedRequest`] that differ between cases.
#[derive(Debug)]
pub(super) struct SelectedCase {
    pub(super) task: Partition,
    pub(super) id: CaseId,
    pub(super) claim_version: u32,
    pub(super) opened: Timestamp,
    pub(super) obstacle: Option<Box<str>>,
    pub(super) is_maybe_overtaken: bool,
    /// The order key, and the version that counts as applied once the case is closed.
    pub(super) skip: Option<Box<(Bytes, Version)>>,
}

impl PreparedChanges {
    pub(super) fn new(change: Change, backlog: BacklogFate) -> Self {
        Self {
            change,
            cases: Vec::new(),
            heads: KeyHeads::default(),
            backlog,
            topics: BTreeSet::new(),
        }
    }

    /// Includes the version skips.
    pub fn request_count(&self) -> usize {
        self.cases.len() + self.skip_count()
    }

    pub fn into_requests(self) -> impl Iterator<Item = PreparedRequest> {
        let Self {
            change,
            cases,
            heads,
            backlog,
            ..
        } = self;
        cases.into_iter().map(move |case| {
            let behind = heads.backlog(&case.head());
            let request = PreparedRequest {
                subject: case.id.to_string(),
                obstacle: case.obstacle.map(String::from),
                releases: None,
                is_maybe_overtaken: case.is_maybe_overtaken,
                task: case.task,
                command: Command::Case {
                    id: case.id,
                    seen: case.claim_version,
                    opened: case.opened,
                    change: change.clone(),
                },
                then: case.skip.map(|skip| {
                    let (key, to) = *skip;
                    Command::SkipVersions { key, to }
                }),
            };
            request.releasing(behind, backlog)
        })
    }

    /// Covers each case, its claim version, and whether it has an obstacle or is maybe overtaken, in
    /// any order of the cases.
    pub(crate) fn digest(&self) -> Digest {
        // Not a set, because two tasks can have cases with one id.
        let mut cases = Vec::from_iter(self.cases.iter().map(|case| {
            let is_refused = case.obstacle.is_some();
            (
                &case.id,
                case.claim_version,
                is_refused,
                case.is_maybe_overtaken,
            )
        }));
        cases.sort_unstable();
        Digest::of(&cases)
    }

    pub(super) fn push(&mut self, mut case: SelectedCase) {
        // Each parsed id has its own copy of the name.
        let topic = &mut case.id.origin.topic;
        if let Some(shared) = self.topics.get(&*topic) {
            topic.clone_from(shared);
        } else {
            self.topics.insert(topic.clone());
        }
        self.cases.push(case);
    }

    pub(super) fn skip_count(&self) -> usize {
        self.cases.iter().filter(|case| case.skip.is_some()).count()
    }
}

impl SelectedCase {
    pub(super) fn head(&self) -> Head {
        Head::Case(self.task, self.id.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each case is an offset and a claim version.
    fn released(cases: &[(i64, u32)]) -> PreparedChanges {
        let mut changes = PreparedChanges::new(Change::Release, BacklogFate::Handled);
        for &(offset, claim_version) in cases {
            changes.push(SelectedCase {
                task: Partition(0),
                id: format!("orders/0/{offset}#1").parse().unwrap(),
                claim_version,
                opened: Timestamp::from_millis(0),
                obstacle: None,
                is_maybe_overtaken: false,
                skip: None,
            });
        }
        changes
    }

    #[test]
    fn a_selected_case_takes_under_100_bytes() {
        assert!(size_of::<SelectedCase>() < 100);
        let changes = released(&[(1, 1), (2, 1)]);
        let topic = |index: usize| changes.cases[index].id.origin.topic.as_str().as_ptr();
        assert_eq!(topic(0), topic(1));
    }

    #[test]
    fn the_digest_depends_on_the_claim_versions_but_not_on_the_order() {
        let digest = released(&[(1, 1), (2, 1)]).digest();
        assert_eq!(released(&[(2, 1), (1, 1)]).digest(), digest);
        assert_ne!(released(&[(1, 1), (2, 2)]).digest(), digest);
    }
}
