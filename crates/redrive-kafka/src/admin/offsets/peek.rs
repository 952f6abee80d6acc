//! The time of one record, where no worker tells it.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{Message, Offset as ClientOffset};

use super::{Client, Gauge, client};
use crate::client::stopwatch::Stopwatch;
use crate::consumer::reader::LaneId;
use redrive_core::position::Offset;
use redrive_core::time::Timestamp;

/// What has not come by then is asked for at the next refresh. Each lane gets half of what is left, so that one
/// partition that does not answer hides no other lane.
const WITHIN: Duration = Duration::from_secs(6);

/// A client keeps kilobytes for every partition of a topic that it has ever read: one with more gets a client of its own.
const MANY: usize = 1_000;

/// Which records are seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Isolation {
    Committed,
    Uncommitted,
}

/// Asks for the first record from an offset on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peek {
    pub id: LaneId,
    pub from: Offset,
    pub isolation: Isolation,
}

/// Its offset and timestamp; `None` where only ends of transactions and aborted records follow.
pub type Peeked = Option<(Offset, Timestamp)>;

impl Gauge {
    /// The answers that came in time, of a pipeline with so many `tasks`.
    pub fn peek(&self, mut wanted: Vec<Peek>, tasks: usize) -> BTreeMap<Peek, Peeked> {
        let (clock, mut found) = (Stopwatch::start(), BTreeMap::new());
        // The client tells the end of a partition without its topic.
        let kind = |peek: &Peek| (peek.id.lane, peek.isolation);
        wanted.sort_by_key(kind);
        for alike in wanted.chunk_by(|one, next| kind(one) == kind(next)) {
            let Some((first, left)) = alike.first().zip(clock.left_of(WITHIN)) else {
                break;
            };
            let passing = (tasks > MANY)
                .then(|| client(&self.kafka, &self.pipeline, first.isolation).ok())
                .flatten();
            let client = passing.as_ref().unwrap_or(match first.isolation {
                Isolation::Committed => &self.stable,
                Isolation::Uncommitted => &self.impatient,
            });
            let topic = self.pipeline.lane_topic(first.id.lane).as_str();
            if let Err(error) = self
                .fetch(client, topic, alike, left / 2, &mut found)
                .and(client.unassign())
            {
                tracing::debug!(topic, %error, "the time of a record is not known yet");
            }
            // No report waits for its end. Where there is no thread for that, it ends here.
            drop(passing.map(|client| thread::Builder::new().spawn(|| drop(client))));
        }
        found
    }

    fn fetch(
        &self,
        client: &Client,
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
        let clock = Stopwatch::start();
        client.incremental_assign(&listed(wanted)?)?;
        // By itself the client may look for the leaders only a second later.
        client.fetch_metadata(Some(topic), within)?;
        while let Some(left) = clock.left_of(within).filter(|_| !open.is_empty()) {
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
