//! Simulates source topics of one partition each, and their copier.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use super::world::{Log, offset};
use redrive_core::config::sources::{Sources, TopicList, TopicPattern};
use redrive_core::record::position::{Partition, TopicName};
use redrive_core::time::Timestamp;
use redrive_kafka::admin::offsets::{
    Absence, DetailsRequest, Retention, SourceDetails, SourcesSnapshot,
};

/// The copier stops while the input topic has this many unread offsets.
const AHEAD: usize = 1000;

#[derive(Default)]
pub(super) struct SourceTopics {
    pub(super) logs: BTreeMap<String, Log>,
    pub(super) list: TopicList,
    pub(super) forbidden: BTreeSet<String>,
    pub(super) has_no_copier: bool,
    /// The most records and configurations that one refresh has fetched.
    pub(super) most_fetched: (usize, usize),
}

impl SourceTopics {
    pub(super) fn configure(&mut self, patterns: &[&str]) -> Sources {
        self.list.include = patterns
            .iter()
            .map(|pattern| TopicPattern::new(pattern))
            .collect();
        Sources {
            partitions: NonZeroU32::new(2).unwrap(),
            ..Sources::new(self.list.clone(), "shop.pay.sources")
        }
    }

    pub(super) fn copy(&mut self, input: &mut Log, now: Timestamp) {
        let readable = |name: &String| !self.has_no_copier && !self.forbidden.contains(name);
        for (_, log) in self.logs.iter_mut().filter(|(name, _)| readable(name)) {
            log.committed = log.committed.max(log.start);
            while log.committed < log.stable() && input.entries.len() - input.committed < AHEAD {
                input
                    .entries
                    .extend(log.entries[log.committed].1.then_some((now, true)));
                log.committed += 1;
            }
        }
    }

    pub(super) fn snapshot(&self) -> SourcesSnapshot {
        let mut snapshot = SourcesSnapshot::default();
        for (name, log) in &self.logs {
            let name = TopicName::new(name);
            snapshot.partitions.insert(name.clone(), 1);
            snapshot.offsets.insert((name, Partition(0)), log.offsets());
        }
        for name in self
            .list
            .names()
            .filter(|name| !self.logs.contains_key(*name))
        {
            snapshot
                .absent
                .insert(TopicName::new(name), Absence::Missing);
        }
        snapshot
    }

    pub(super) fn details(&mut self, wanted: &DetailsRequest, kept: Retention) -> SourceDetails {
        self.most_fetched.0 = self.most_fetched.0.max(wanted.records.len());
        self.most_fetched.1 = self.most_fetched.1.max(wanted.retention.len());
        let mut details = SourceDetails {
            retention: wanted
                .retention
                .iter()
                .map(|name| (name.clone(), kept))
                .collect(),
            ..SourceDetails::default()
        };
        for (id, range) in &wanted.records {
            let log = &self.logs[id.0.as_str()];
            assert_eq!(range.end, offset(log.stable()));
            if self.forbidden.contains(id.0.as_str()) {
                details.forbidden.insert(id.0.clone());
            } else {
                let first = log.first(range.start.0.try_into().unwrap());
                details
                    .stamps
                    .insert(id.clone(), first.map(|(_, stamp)| stamp));
            }
        }
        details
    }
}
