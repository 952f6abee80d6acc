//! Fetches the timestamp of a single record when no worker reports it.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{Message, Offset as ClientOffset};

use super::{OffsetConsumer, OffsetFetcher, client};
use crate::client::stopwatch::MonotonicTimer;
use crate::consumer::reader::LaneId;
use redrive_core::position::Offset;
use redrive_core::time::Timestamp;

/// Overall timeout; the rest is retried at the next refresh. Each lane gets half of the remaining
/// time, so that one unresponsive partition does not block other lanes.
const WITHIN: Duration = Duration::from_secs(6);

/// Topics with more partitions get a temporary client. librdkafka keeps kilobytes for every
/// partition of each topic that it has read.
const MANY: usize = 1_000;

/// The consumer's `isolation.level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Isolation {
    Committed,
    Uncommitted,
}

/// A request for the first record at or after an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peek {
    pub id: LaneId,
    pub from: Offset,
    pub isolation: Isolation,
}

/// The record's offset and timestamp. `None` if only transaction markers and aborted records
/// follow.
pub type Peeked = Option<(Offset, Timestamp)>;

impl OffsetFetcher {
    /// Returns the results that arrive in time. `tasks` is the pipeline's partition count.
    pub fn peek(&self, mut wanted: Vec<Peek>, tasks: usize) -> BTreeMap<Peek, Peeked> {
        let (clock, mut found) = (MonotonicTimer::start(), BTreeMap::new());
        // librdkafka's partition EOF does not name the topic.
        let kind = |peek: &Peek| (peek.id.lane, peek.isolation);
        wanted.sort_by_key(kind);
        for alike in wanted.chunk_by(|one, next| kind(one) == kind(next)) {
            let Some((first, left)) = alike.first().zip(clock.remaining_of(WITHIN)) else {
                break;
            };
            let passing = (tasks > MANY)
                .then(|| client(&self.kafka, &self.pipeline, first.isolation).ok())
                .flatten();
            let client = passing.as_ref().unwrap_or(match first.isolation {
                Isolation::Committed => &self.stable,
                Isolation::Uncommitted => &self.uncommitted,
            });
            let topic = self.pipeline.lane_topic(first.id.lane).as_str();
            if let Err(error) = self
                .fetch(client, topic, alike, left / 2, &mut found)
                .and(client.unassign())
            {
                tracing::debug!(topic, %error, "cannot fetch a record's timestamp");
            }
            // Close the client in the background, so that it delays no report. If the spawn fails,
            // it closes here.
            drop(passing.map(|client| thread::Builder::new().spawn(|| drop(client))));
        }
        found
    }

    fn fetch(
        &self,
        client: &OffsetConsumer,
        topic: &str,
        wanted: &[Peek],
        within: Duration,
        found: &mut BTreeMap<Peek, Peeked>,
    ) -> KafkaResult<()> {
        let listed = |peeks: &[Peek]| {
            self.listed(
                peeks
                    .iter()
                    .map(|peek| (peek.id, ClientOffset::Offset(peek.from.0))),
            )
        };
        let mut open: BTreeMap<i32, Peek> = wanted
            .iter()
            .map(|peek| (peek.id.partition.0, *peek))
            .collect();
        let clock = MonotonicTimer::start();
        client.incremental_assign(&listed(wanted)?)?;
        // Otherwise librdkafka may take a second to look up the leaders.
        client.fetch_metadata(Some(topic), within)?;
        while let Some(left) = clock.remaining_of(within).filter(|_| !open.is_empty()) {
            let (partition, peeked) = match client.poll(left) {
                Some(Ok(record)) if record.topic() == topic => {
                    let stamp =
                        Timestamp::from_millis(record.timestamp().to_millis().unwrap_or_default());
                    (record.partition(), Some((Offset(record.offset()), stamp)))
                }
                Some(Err(KafkaError::PartitionEOF(partition))) => (partition, None),
                Some(Err(
                    error @ KafkaError::MessageConsumption(
                        RDKafkaErrorCode::AutoOffsetReset
                        | RDKafkaErrorCode::TopicAuthorizationFailed,
                    ),
                )) => return Err(error),
                Some(_) | None => continue,
            };
            if let Some(peek) = open.remove(&partition) {
                found.insert(peek, peeked);
                client.incremental_unassign(&listed(&[peek])?)?;
            }
        }
        Ok(())
    }
}
