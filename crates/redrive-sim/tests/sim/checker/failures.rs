//! Follows the failures of a team's own consumer, each of which is an attempt without a call.
//!
//! The checker takes a failure's attempt and origin from its first fate. `swarm::consumer` checks both.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::record::Record;

use super::super::cluster::log::Stored;
use super::super::cluster::{Cluster, Topic};
use super::super::lineage::{self, RecordOrigin};
use super::super::model::Pass;
use super::Checker;
use super::calls::HandlerResponse;
use super::copies::Consumed;

#[derive(Debug, Default)]
pub(super) struct Failures {
    /// The origin and the timestamp of the history that each failure has continued.
    origins: BTreeMap<RecordOrigin, (String, i64)>,
    /// The replay of that history.
    replays: BTreeMap<RecordOrigin, String>,
}

impl Failures {
    /// The origins that the copies of a record may have: its own, and that of its history.
    pub(super) fn origins(&self, root: RecordOrigin, original: &Record) -> Vec<(String, i64)> {
        let continued = self.origins.get(&root).cloned();
        continued
            .into_iter()
            .chain([root.in_source(original)])
            .collect()
    }
}

impl Checker {
    pub(super) fn is_failure(&self, consumed: &Consumed) -> bool {
        self.policy.consumer.is_some() && consumed.place.topic == Topic::Source
    }

    /// Gives a consumed failure the response that it stands for. `copy` is its retry or dead letter.
    pub(super) fn take_failure(
        &mut self,
        cluster: &Cluster,
        consumed: &mut Consumed,
        copy: Option<&Stored>,
    ) {
        let root = consumed.source;
        self.journal.failed.insert(root);
        self.failures.replays.remove(&root);
        let headers = copy.map_or(&[][..], |copy| &copy.record.headers);
        let Some(attempt @ 1..) = lineage::number(headers, "redrive-attempt") else {
            return;
        };
        self.histories.get_mut(&root).expect("a root").attempt = attempt - 1;
        let original = &cluster
            .log(root.place)
            .at(root.offset)
            .expect("a root")
            .record;
        consumed.answer = Some(
            match lineage::text(&original.headers, "redrive-retry-after") {
                Some(_) => HandlerResponse::FailedUntil,
                None => HandlerResponse::Failed,
            },
        );
        let Failures { origins, replays } = &mut self.failures;
        origins.extend(lineage::origin_text(headers).map(|origin| (root, origin)));
        replays.extend(
            lineage::text(headers, "redrive-replay-id")
                .map(|replay_id| (root, replay_id.to_owned())),
        );
    }

    /// The replays whose returns have failed, and whose cases follow these records.
    pub(super) fn continued_replays(&self, consumed: &[Consumed]) -> BTreeSet<String> {
        let roots = consumed.iter().map(|record| record.source);
        roots
            .filter(|root| self.histories[root].pass != Pass::Replayed)
            .filter_map(|root| self.failures.replays.get(&root).cloned())
            .collect()
    }
}
