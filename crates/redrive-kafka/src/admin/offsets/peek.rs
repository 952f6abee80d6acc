//! Fetches the timestamp of a single record when no worker reports it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use rdkafka::Message;
use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use super::OffsetFetcher;
use crate::client::config;
use crate::client::config::Isolation;
use crate::client::connection::{self, RequestClient, serve};
use crate::client::error::is_refusal;
use crate::client::offsets::Place;
use crate::client::raw;
use crate::client::round_trip::MEASURE_TIMEOUT;
use crate::client::stopwatch::MonotonicTimer;
use crate::consumer::reader::LaneId;
use crate::reader::cursor::{Cursor, Span, Step};
use redrive_core::record::position::{Offset, Partition, TopicName};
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
pub(super) struct PeekClients(Mutex<BTreeMap<Isolation, (RequestClient, MonotonicTimer)>>);

impl PeekClients {
    /// Closes idle clients, and serves the log events of the others.
    pub(super) fn serve(&self) {
        let mut open = self.lock();
        open.retain(|_, (_, used)| used.elapsed() < IDLE_TIMEOUT);
        open.values().for_each(|(client, _)| serve(client));
    }

    pub(super) fn lock(
        &self,
    ) -> MutexGuard<'_, BTreeMap<Isolation, (RequestClient, MonotonicTimer)>> {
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
            let topic = self.pipeline.topic_of(first.id.lane);
            let kept = open.remove(&first.isolation).map(|(client, _)| client);
            let Some(client) = kept.or_else(|| self.connect(first.isolation, topic.as_str()))
            else {
                break;
            };
            let clock = MonotonicTimer::start();
            // A partition is read once. Another peek of it is repeated at the next refresh.
            let by_place: BTreeMap<Place, Peek> = alike
                .iter()
                .map(|peek| ((topic.clone(), peek.id.partition), *peek))
                .collect();
            let ranges = by_place
                .iter()
                .map(|(place, peek)| (place.clone(), peek.from..peek.from));
            let is_final = |error: &KafkaError| {
                is_refusal(error)
                    || error.rdkafka_error_code() == Some(RDKafkaErrorCode::AutoOffsetReset)
            };
            let mut records = first_records(&client, &ranges.collect(), left / 2, is_final);
            found.extend(
                by_place
                    .iter()
                    .filter_map(|(place, peek)| Some((*peek, records.remove(place)?))),
            );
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
    pub(super) fn connect(&self, isolation: Isolation, topic: &str) -> Option<RequestClient> {
        let config = config::lag_consumer(&self.kafka, &self.pipeline, isolation);
        let config = self.session.with_live_broker(config, MEASURE_TIMEOUT);
        let client = connection::open(&config, &self.kafka).ok()?;
        client.fetch_metadata(Some(topic), super::WITHIN).ok()?;
        Some(client)
    }
}

/// Returns the first record from the start of each range, for those that respond in time. It ends
/// early at an error that `is_final`.
pub(super) fn first_records(
    client: &RequestClient,
    ranges: &BTreeMap<Place, Range<Offset>>,
    within: Duration,
    mut is_final: impl FnMut(&KafkaError) -> bool,
) -> BTreeMap<Place, Peeked> {
    let clock = MonotonicTimer::start();
    let mut found = BTreeMap::new();
    let mut fetch = || {
        let spans = ranges
            .iter()
            .map(|(place, range)| Span::new(place.clone(), range.clone()).until_log_end());
        let mut cursor = Cursor::open(client, spans.collect())?;
        // Otherwise librdkafka may take a second to look up the leaders.
        let topics: BTreeSet<_> = ranges.keys().map(|(topic, _)| topic).collect();
        match Vec::from_iter(topics).as_slice() {
            // Any broker serves this request. That for several topics needs the controller.
            [topic] => drop(client.fetch_metadata(Some(topic.as_str()), within)?),
            topics => drop(raw::leaders(client, topics, within)?),
        }
        while let Some(left) = clock.remaining_of(within)
            && !cursor.is_done()
        {
            match cursor.step(client, left) {
                Ok(Step::Record(record)) => {
                    let place = (
                        TopicName::new(record.topic()),
                        Partition(record.partition()),
                    );
                    let stamp =
                        Timestamp::from_millis(record.timestamp().to_millis().unwrap_or_default());
                    cursor.close(client, &place);
                    found.insert(place, Some((Offset(record.offset()), stamp)));
                }
                Ok(Step::Ended(places)) => {
                    found.extend(places.into_iter().map(|place| (place, None)))
                }
                Ok(Step::Idle(Some(error))) | Err(error) if is_final(&error) => return Err(error),
                // The other partitions may still respond.
                Ok(Step::Short(_) | Step::Idle(_)) | Err(_) => {}
            }
        }
        Ok(())
    };
    if let Err(error) = fetch().and(client.unassign()) {
        tracing::debug!(%error, "cannot fetch the timestamps of records");
    }
    found
}
