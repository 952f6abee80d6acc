//! Keeps the records that one consumer prefetches within its share of the memory budget.
//!
//! librdkafka has no total limit for split queues. It refills a partition's queue when that is
//! below a threshold, and decompresses the whole response at once. A queue therefore holds up to
//! its threshold plus one fetch. [`PrefetchLimit`] derives the thresholds from the share, and
//! `FetchSize` adapts the fetch to the size of the records after decompression. With a librdkafka
//! version that does not allow this, every fetch has the smallest size.

use std::ffi::CString;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::consumer::BaseConsumer;

use crate::client::config;
use crate::client::context::CallbackContext;
use crate::client::raw::fetch::{self as raw, FetchProperty};
use crate::consumer::reader::LaneId;
use redrive_core::record::position::{Lane, Offset, TopicName};
use redrive_topology::model::Kafka;

mod fetch_size;
mod fetch_wait;

use fetch_size::{FetchSize, RECORD_OVERHEAD, Read};
use fetch_wait::FetchWait;

const FETCH_MAX_BYTES: &str = "fetch.max.bytes";
const FETCH_WAIT: &str = "fetch.wait.max.ms";
const QUEUE_KBYTES: &str = "queued.max.messages.kbytes";

/// The largest fetch response, unless the user's properties imply another.
const LARGEST_FETCH: usize = 4 << 20;

/// The smallest `fetch.max.bytes` with which librdkafka creates a consumer.
const FIXED_FETCH: &str = "1000";

/// The lowest thresholds of a queue, in records and in kilobytes.
const FEWEST_QUEUED: usize = 50;
const FEWEST_QUEUED_KBYTES: usize = 32;

/// A read may always take this many bytes: a default read of small records.
const SMALLEST_READ: usize = 64 << 10;

/// The memory for the prefetched records of one consumer.
#[derive(Clone, Copy, Debug)]
pub struct PrefetchLimit {
    /// The size of the records after decompression.
    pub bytes: usize,
    /// How many partitions may have a backlog at once.
    pub partitions: usize,
}

impl PrefetchLimit {
    /// Lowers the consumer's default properties to fit the limit. The user's properties stay.
    pub(super) fn apply(self, config: &mut ClientConfig, kafka: &Kafka) {
        self.apply_with(config, kafka, raw::is_adjustable());
    }

    fn apply_with(self, config: &mut ClientConfig, kafka: &Kafka, is_adjustable: bool) {
        let share = self.bytes / self.partitions.max(1);
        let is_fixed = !is_adjustable && !kafka.properties.contains_key(FETCH_MAX_BYTES);
        let partition_fetch = if is_fixed {
            fetch_size::SMALLEST
        } else {
            (share / 5).clamp(16 << 10, 1 << 20)
        };
        // A quarter of a partition's share is the threshold. The rest holds one fetch of small
        // records, which takes three times its size. The minimums keep fetches efficient.
        let limits = [
            (QUEUE_KBYTES, (share / 4 / 1000).max(FEWEST_QUEUED_KBYTES)),
            (
                "queued.min.messages",
                (share / 4 / RECORD_OVERHEAD).max(FEWEST_QUEUED),
            ),
            (config::fetch_bytes(kafka), partition_fetch),
        ];
        for (name, limit) in limits {
            if !kafka.properties.contains_key(name) {
                let value = number(config.get(name)).map_or(limit, |value| value.min(limit));
                config.set(name, value.to_string());
            }
        }
        if is_fixed {
            // librdkafka doubles a partition's size after a fetch of only aborted records, so the
            // total is limited too. It must reach `message.max.bytes`, which limits no fetched record.
            config
                .set(FETCH_MAX_BYTES, FIXED_FETCH)
                .set("message.max.bytes", FIXED_FETCH);
        } else if !kafka.properties.contains_key(FETCH_MAX_BYTES) {
            config.set(FETCH_MAX_BYTES, largest_fetch(kafka).to_string());
        }
    }
}

/// Observes the queues of one consumer, and sets the size and the wait of its fetches.
#[derive(Debug)]
pub(super) struct Prefetch {
    limit: PrefetchLimit,
    size: FetchSize,
    /// The consumer's `fetch.max.bytes`; `None` if the user has set it.
    applied: Option<usize>,
    /// `None` if the user has set it, or has made it delay records with `fetch.min.bytes`.
    wait: Option<FetchWait>,
}

impl Prefetch {
    /// Must be called before the consumer has an assignment.
    pub(super) fn start(
        limit: PrefetchLimit,
        config: &ClientConfig,
        kafka: &Kafka,
        consumer: &BaseConsumer<CallbackContext>,
    ) -> Self {
        let largest = largest_fetch(kafka);
        let adapts_wait = !kafka.properties.contains_key(FETCH_WAIT)
            && number(config.get("fetch.min.bytes")).is_none_or(|bytes| bytes <= 1);
        let mut prefetch = Self {
            limit,
            size: FetchSize::new(limit.bytes, largest),
            applied: (!kafka.properties.contains_key(FETCH_MAX_BYTES)).then_some(largest),
            wait: if adapts_wait {
                let socket_timeout = number(config.get("socket.timeout.ms"));
                number(config.get(FETCH_WAIT)).map(|wait| FetchWait::new(wait, socket_timeout))
            } else {
                None
            },
        };
        prefetch.apply(consumer);
        prefetch
    }

    /// The bytes after which a read ends. The engine may buffer one read of each of the `lanes`,
    /// for example until the records are due.
    pub(super) fn read_bytes(&self, lanes: usize) -> usize {
        (self.limit.bytes / 4 / lanes.max(1)).max(SMALLEST_READ)
    }

    /// Must precede a read, because librdkafka may refill the queue during it.
    pub(super) fn before_read(&mut self, consumer: &BaseConsumer<CallbackContext>, id: LaneId) {
        self.size.resume(id);
        self.apply(consumer);
    }

    /// Records that `records` with `bytes` in total were taken from a lane, up to `next`.
    pub(super) fn after_read(
        &mut self,
        consumer: &BaseConsumer<CallbackContext>,
        (id, topic, next): (LaneId, &TopicName, Offset),
        records: usize,
        bytes: usize,
    ) {
        // Operator requests are few, and their size says nothing about the other lanes.
        if records == 0 || id.lane == Lane::Control {
            return;
        }
        let Ok(topic) = CString::new(topic.as_str()) else {
            return;
        };
        let lag = raw::high_watermark(consumer, &topic, id.partition)
            .and_then(|end| usize::try_from(end.0.saturating_sub(next.0)).ok());
        let read = Read {
            records,
            bytes,
            queued: raw::queue_length(consumer, &topic, id.partition),
            lag: lag.unwrap_or(0),
        };
        self.size.record(id, read);
        self.update_wait(consumer, |wait| wait.on_read(read));
        self.apply(consumer);
    }

    /// Measures the queues of the lanes that have had records. `topic_of` is `None` for a closed
    /// lane.
    pub(super) fn sample<'a>(
        &mut self,
        consumer: &BaseConsumer<CallbackContext>,
        topic_of: impl Fn(LaneId) -> Option<&'a TopicName>,
        without_records: Duration,
    ) {
        self.size.sample(|id| {
            let topic = CString::new(topic_of(id)?.as_str()).ok()?;
            Some(raw::queue_length(consumer, &topic, id.partition))
        });
        let queued = self.bytes();
        self.update_wait(consumer, |wait| wait.on_sample(queued, without_records));
        self.apply(consumer);
    }

    /// Whether other lanes use up the fetches while this one has records after `next` and gets none.
    pub(super) fn is_crowded_out(
        &self,
        consumer: &BaseConsumer<CallbackContext>,
        (id, topic, next): (LaneId, &TopicName, Offset),
    ) -> bool {
        self.size.has_backlog()
            && CString::new(topic.as_str()).is_ok_and(|topic| {
                raw::high_watermark(consumer, &topic, id.partition).is_some_and(|end| end > next)
                    && raw::queue_length(consumer, &topic, id.partition) == 0
            })
    }

    /// The estimated memory of the prefetched records.
    pub(super) fn bytes(&self) -> usize {
        self.size.queued_bytes()
    }

    fn update_wait(
        &mut self,
        consumer: &BaseConsumer<CallbackContext>,
        update: impl FnOnce(&mut FetchWait),
    ) {
        let Some(wait) = &mut self.wait else { return };
        let before = wait.millis();
        update(wait);
        if wait.millis() != before {
            raw::set(consumer, FetchProperty::WaitMaxMs, wait.millis());
        }
    }

    fn apply(&mut self, consumer: &BaseConsumer<CallbackContext>) {
        let bytes = self.size.bytes();
        if self.applied.is_some_and(|applied| applied != bytes) {
            raw::set(consumer, FetchProperty::MaxBytes, bytes);
            self.applied = Some(bytes);
        }
    }
}

/// Follows librdkafka's own rule: the queue size, within `message.max.bytes` and 50 MiB.
fn largest_fetch(kafka: &Kafka) -> usize {
    let property = |name| number(kafka.properties.get(name).map(|text| text.plain.as_str()));
    property(QUEUE_KBYTES)
        .map_or(LARGEST_FETCH, |kbytes| kbytes.saturating_mul(1024))
        .min(50 << 20)
        .max(property("message.max.bytes").unwrap_or(1_000_000))
}

fn number(value: Option<&str>) -> Option<usize> {
    value?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use redrive_topology::model::{Shown, Text};

    /// The source consumer's limits with 64 MB of prefetch.
    fn limits(partitions: usize, properties: &[(&str, &str)]) -> [Option<usize>; 4] {
        limits_with(partitions, properties, true)
    }

    fn limits_with(
        partitions: usize,
        properties: &[(&str, &str)],
        is_adjustable: bool,
    ) -> [Option<usize>; 4] {
        let mut kafka = fixture::kafka("127.0.0.1:1");
        for (name, value) in properties {
            let plain = (*value).to_owned();
            let shown = Shown::Plain;
            kafka
                .properties
                .insert((*name).to_owned(), Text { plain, shown });
        }
        let mut config =
            config::source_consumer(&kafka, &fixture::pipeline("p"), "p.0", partitions);
        let bytes = 64_000_000;
        PrefetchLimit { bytes, partitions }.apply_with(&mut config, &kafka, is_adjustable);
        config.remove("bootstrap.servers");
        config.create::<BaseConsumer>().unwrap();
        [
            QUEUE_KBYTES,
            "queued.min.messages",
            "max.partition.fetch.bytes",
            FETCH_MAX_BYTES,
        ]
        .map(|name| number(config.get(name)))
    }

    #[test]
    fn the_defaults_are_lowered_as_partitions_are_added() {
        assert_eq!(limits(2, &[]), [4096, 1000, 1 << 20, 4 << 20].map(Some));
        assert_eq!(limits(400, &[]), [40, 100, 32_000, 4 << 20].map(Some));
    }

    #[test]
    fn a_fetch_that_cannot_be_adjusted_is_the_smallest_unless_the_user_sets_a_size() {
        assert_eq!(limits_with(2, &[], false)[2..], [256, 1000].map(Some));
        let properties = [(FETCH_MAX_BYTES, "2000000")];
        assert_eq!(limits_with(2, &properties, false), limits(2, &properties));
    }

    #[test]
    fn the_properties_of_the_user_are_kept() {
        let properties = [
            (QUEUE_KBYTES, "9000"),
            ("queued.min.messages", "9001"),
            ("fetch.message.max.bytes", "900002"),
            (FETCH_MAX_BYTES, "9000003"),
        ];
        let expected = [Some(9000), Some(9001), None, Some(9_000_003)];
        assert_eq!(limits(400, &properties), expected);
        let [.., fetch] = limits(400, &[("message.max.bytes", "20000000")]);
        assert_eq!(fetch, Some(20_000_000), "librdkafka rejects less");
    }
}
