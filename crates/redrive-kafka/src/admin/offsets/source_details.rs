//! Fetches the first uncopied records and the retention of source topics that lag.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{Message, Offset as ClientOffset};

use super::sources::{SourcePartition, listed, offsets_in};
use super::{OffsetConsumer, OffsetFetcher, Retention, retention, run_concurrently};
use crate::client::config::Isolation;
use crate::client::raw;
use crate::client::stopwatch::MonotonicTimer;
use redrive_core::record::position::{Offset, Partition, TopicName};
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
        let described = run_concurrently(wanted.retention.clone(), |topic| {
            let retention = retention::of_topic(&self.logs.uncommitted, &topic)?;
            Some((topic, retention))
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
            let fetched = fetch(&client, wanted.records.clone(), &mut details);
            if let Err(error) = fetched.and(client.unassign()) {
                tracing::debug!(%error, "cannot fetch the timestamps of uncopied records");
            }
            open.insert(isolation, (client, MonotonicTimer::start()));
        }
        details
    }
}

fn fetch(
    client: &OffsetConsumer,
    mut open: BTreeMap<SourcePartition, Range<Offset>>,
    details: &mut SourceDetails,
) -> KafkaResult<()> {
    let clock = MonotonicTimer::start();
    let starts = open
        .iter()
        .map(|((topic, number), range)| (topic, *number, ClientOffset::Offset(range.start.0)));
    client.incremental_assign(&listed(starts)?)?;
    // Otherwise librdkafka may take a second to look up the leaders.
    let topics: BTreeSet<_> = open.keys().map(|(topic, _)| topic).collect();
    raw::leaders(client, &Vec::from_iter(topics), WITHIN)?;
    let mut is_denied = false;
    while let Some(left) = clock.remaining_of(WITHIN)
        && !open.is_empty()
    {
        let found = match client.poll(left) {
            Some(Ok(record)) => {
                let id = (
                    TopicName::new(record.topic()),
                    Partition(record.partition()),
                );
                let millis = record.timestamp().to_millis().unwrap_or_default();
                vec![(id, Some(Timestamp::from_millis(millis)))]
            }
            // The event does not name the topic, but the position has passed the markers.
            Some(Err(KafkaError::PartitionEOF(_))) => offsets_in(&client.position()?)
                .into_iter()
                .filter(|(id, position)| open.get(id).is_some_and(|range| *position >= range.end))
                .map(|(id, _)| (id, None))
                .collect(),
            Some(Err(KafkaError::MessageConsumption(
                RDKafkaErrorCode::TopicAuthorizationFailed,
            ))) => {
                is_denied = true;
                continue;
            }
            Some(Err(_)) | None => continue,
        };
        for (id, stamp) in found {
            if open.remove(&id).is_some() {
                let done = [(&id.0, id.1, ClientOffset::Invalid)];
                client.incremental_unassign(&listed(done.into_iter())?)?;
                details.stamps.insert(id, stamp);
            }
        }
    }
    // Nor does a denial name the topic. It applies to those that have returned nothing.
    if is_denied {
        details.forbidden = open.into_keys().map(|(topic, _)| topic).collect();
        for (topic, _) in details.stamps.keys() {
            details.forbidden.remove(topic);
        }
    }
    Ok(())
}
