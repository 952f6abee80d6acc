//! Fetches the timestamp of a single record when no worker reports it.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{Message, Offset as ClientOffset};

use super::{OffsetConsumer, OffsetFetcher};
use crate::client::config;
use crate::client::config::Isolation;
use crate::client::connection::{ErrorContext, serve};
use crate::client::round_trip::MEASURE_TIMEOUT;
use crate::client::stopwatch::MonotonicTimer;
use crate::consumer::reader::LaneId;
use redrive_core::record::position::Offset;
use redrive_core::time::Timestamp;

/// Overall timeout; the rest is retried at the next refresh. Each lane gets half of the remaining
/// time, so that one unresponsive partition does not block other lanes.
const WITHIN: Duration = Duration::from_secs(6);

/// Topics with more partitions get a temporary client. librdkafka keeps kilobytes for every
/// partition of each topic that it has read.
const MANY: usize = 1_000;

/// An unused client is closed after this long, which spans several refreshes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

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

/// The clients that were used recently, and the time since then.
#[derive(Default)]
pub(super) struct PeekClients(Mutex<BTreeMap<Isolation, (OffsetConsumer, MonotonicTimer)>>);

impl PeekClients {
    /// Closes idle clients, and serves the log events of the others.
    pub(super) fn serve(&self) {
        let mut open = self.lock();
        open.retain(|_, (_, used)| used.elapsed() < IDLE_TIMEOUT);
        open.values().for_each(|(client, _)| serve(client));
    }

    pub(super) fn lock(
        &self,
    ) -> MutexGuard<'_, BTreeMap<Isolation, (OffsetConsumer, MonotonicTimer)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OffsetFetcher {
    /// Returns the results that arrive in time. `tasks` is the pipeline's partition count.
    pub fn peek(&self, mut wanted: Vec<Peek>, tasks: usize) -> BTreeMap<Peek, Peeked> {
        let mut left = WITHIN;
        let mut found = BTreeMap::new();
        let mut open = self.peek_clients.lock();
        // librdkafka's partition EOF does not name the topic.
        let kind = |peek: &Peek| (peek.id.lane, peek.isolation);
        wanted.sort_by_key(kind);
        for alike in wanted.chunk_by(|one, next| kind(one) == kind(next)) {
            if left.is_zero() {
                break;
            }
            let Some(first) = alike.first() else {
                break;
            };
            let topic = self.pipeline.topic_of(first.id.lane).as_str();
            let kept = open.remove(&first.isolation).map(|(client, _)| client);
            let Some(client) = kept.or_else(|| self.connect(first.isolation, topic)) else {
                break;
            };
            let clock = MonotonicTimer::start();
            if let Err(error) = self
                .fetch(&client, topic, alike, left / 2, &mut found)
                .and(client.unassign())
            {
                tracing::debug!(topic, %error, "cannot fetch a record's timestamp");
            }
            left = left.saturating_sub(clock.elapsed());
            if tasks > MANY {
                // Close the client in the background, so that it delays no report. If the spawn
                // fails, it closes here.
                drop(thread::Builder::new().spawn(|| drop(client)));
            } else {
                open.insert(first.isolation, (client, MonotonicTimer::start()));
            }
        }
        found
    }

    /// Waits for the first response of a new client. With distant brokers, that would use up the time
    /// for the fetch.
    pub(super) fn connect(&self, isolation: Isolation, topic: &str) -> Option<OffsetConsumer> {
        let config = config::lag_consumer(&self.kafka, &self.pipeline, isolation);
        let config = self.session.with_live_broker(config, MEASURE_TIMEOUT);
        let client: OffsetConsumer =
            config::create(&config, ErrorContext::default(), &self.kafka).ok()?;
        client.fetch_metadata(Some(topic), super::WITHIN).ok()?;
        Some(client)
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
        while let Some(left) = clock.remaining_of(within)
            && !open.is_empty()
        {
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
