//! Fetches the first uncopied records and the retention of source topics that lag.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use super::peek::first_records;
use super::sources::SourcePartition;
use super::{OffsetFetcher, Retention, retention};
use crate::client::config::Isolation;
use crate::client::error::is_refusal;
use crate::client::stopwatch::MonotonicTimer;
use crate::concurrent;
use redrive_core::record::position::{Offset, TopicName};
use redrive_core::time::Timestamp;

/// The time for all fetches. A later refresh requests the rest again.
const WITHIN: Duration = Duration::from_secs(3);

/// The details that a refresh needs.
#[derive(Clone, Debug, Default)]
pub struct DetailsRequest {
    /// The uncopied offsets of partitions whose first record is wanted.
    pub records: BTreeMap<SourcePartition, Range<Offset>>,
    pub retention: Vec<TopicName>,
}

/// The details that arrived in time.
#[derive(Clone, Debug, Default)]
pub struct SourceDetails {
    /// `None` if the range has only transaction markers and aborted records.
    pub stamps: BTreeMap<SourcePartition, Option<Timestamp>>,
    pub retention: BTreeMap<TopicName, Retention>,
    /// The topics that the client may describe, but not read.
    pub forbidden: BTreeSet<TopicName>,
}

impl OffsetFetcher {
    /// Sends no request if nothing is wanted.
    pub fn source_details(&self, wanted: &DetailsRequest) -> SourceDetails {
        let described = concurrent::map(&wanted.retention, |topic| {
            let retention = retention::of_topic(&self.logs.uncommitted, topic)?;
            Some((topic.clone(), retention))
        });
        let mut details = SourceDetails {
            retention: described.into_iter().flatten().collect(),
            ..SourceDetails::default()
        };
        if wanted.records.is_empty() {
            return details;
        }
        let mut open = self.peek_clients.lock();
        let isolation = Isolation::Committed;
        let kept = open.remove(&isolation).map(|(client, _)| client);
        let input = self.pipeline.source.as_str();
        if let Some(client) = kept.or_else(|| self.connect(isolation, input)) {
            let mut is_denied = false;
            let records = first_records(&client, &wanted.records, WITHIN, |error| {
                is_denied |= is_refusal(error);
                false
            });
            // A denial does not name the topic. It applies to those that have returned nothing.
            if is_denied {
                details.forbidden = wanted
                    .records
                    .keys()
                    .map(|(topic, _)| topic.clone())
                    .collect();
            }
            for (place, record) in records {
                details.forbidden.remove(&place.0);
                details.stamps.insert(place, record.map(|(_, stamp)| stamp));
            }
            open.insert(isolation, (client, MonotonicTimer::start()));
        }
        details
    }
}
