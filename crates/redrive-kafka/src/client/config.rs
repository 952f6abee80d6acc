//! The properties of every Kafka client: defaults, then the user's, then those that carry the guarantees.

use std::ffi::CStr;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::client::ClientContext;
use rdkafka::config::FromClientConfigAndContext;
use rdkafka::error::KafkaError;

use crate::admin::offsets::Isolation;
use crate::client::rebootstrap::{AnyClient, Moored};
use crate::ops::control_client::WRITTEN_WITHIN;
use redrive_core::position::TopicName;
use redrive_topology::model::{Kafka, Membership, Pipeline, Protocol, Shown};

/// The client's own bound for the time between two polls. A worker polls every 100 ms; the client refuses a bound that is
/// shorter than the session.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(300);

/// A member hears of a rebalance with its next heartbeat, and a task that moves stands still for up to two.
const LONGEST_HEARTBEAT: Duration = Duration::from_millis(500);
/// Of a source with more partitions less is fetched ahead of each, down to an eighth: a fetch of small records takes three
/// times its size in memory, and the client has no bound for all split queues together.
const FEW_PARTITIONS: usize = 32;
/// Up to so many it is a quarter: with less a transaction has more partitions, and for each of its requests a producer looks at
/// all partitions that it knows.
const MANY_PARTITIONS: usize = 1_024;

/// The client decompresses zstd into a buffer that it triples until the batch fits, up to this size (`rd_kafka_zstd_decompress`).
/// Three times the largest record that redrive writes, so that it can read back every one.
const RECEIVE_BYTES: u32 = 310_000_000;

/// How often a client tells its statistics. They name every partition of its topics, so it does that seldom.
const STATISTICS: &str = "statistics.interval.ms";

/// A client cannot be made from these settings.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// The client refuses a property, or its value.
    #[error(
        "the Kafka client refuses the property `{property}`: {detail}\nhint: correct it under [kafka.properties]"
    )]
    Property {
        /// The property.
        property: String,
        /// The client's words, secrets masked.
        detail: String,
    },
    /// The client refuses the properties together.
    #[error("the Kafka client cannot be made: {detail}\nhint: look at [kafka.properties]")]
    Together {
        /// The client's words, secrets masked.
        detail: String,
    },
}

/// The consumer that subscribes to the source and is the group's member. `name` is the same after a restart, and no other
/// living worker's.
pub(crate) fn source_consumer(
    kafka: &Kafka,
    pipeline: &Pipeline,
    name: &str,
    partitions: usize,
) -> ClientConfig {
    let less = if partitions > MANY_PARTITIONS {
        8
    } else {
        partitions.div_ceil(FEW_PARTITIONS).clamp(1, 4)
    };
    let session = pipeline.workers.session_timeout;
    // `max.poll.interval.ms` is also the time that the group allows for a revocation.
    let revocation = pipeline.policy.flow.drain + pipeline.policy.flow.transaction_timeout * 2;
    let layers = Layers::of(kafka, &pipeline.group)
        .consumer_defaults(kafka)
        // Per partition, since queues are split: enough to hide one fetch, little enough for many partitions.
        .default("queued.min.messages", &(1000 / less).to_string())
        // A partition with a backlog among others that have none gets one fetch in this time (see `lanes`). Measured:
        // 20 ms keep a worker busy, and 50 ms cost a hundredth of a core with 600 idle partitions.
        .default("fetch.wait.max.ms", &(10 * (less + 1)).min(50).to_string())
        // While queues are full the client looks at all partitions so often.
        .default("fetch.queue.backoff.ms", &(5 * less).min(25).to_string())
        .default(fetch_bytes(kafka), &((1 << 20) / less).to_string())
        .default("queued.max.messages.kbytes", "4096")
        .user(kafka)
        .consumer(&pipeline.group)
        .ours(
            "max.poll.interval.ms",
            &millis(session.max(MAX_POLL_INTERVAL).max(revocation)),
        );
    let layers = match pipeline.workers.membership {
        Membership::Dynamic => layers,
        Membership::Static => layers.ours("group.instance.id", name),
    };
    match kafka.protocol {
        Protocol::Classic => layers
            .ours("partition.assignment.strategy", "cooperative-sticky")
            .ours("session.timeout.ms", &millis(session))
            .ours(
                "heartbeat.interval.ms",
                &millis((session / 5).min(LONGEST_HEARTBEAT)),
            ),
        // The client refuses the three above: they are the brokers' (KIP-848).
        Protocol::Consumer => layers.ours("group.protocol", "consumer"),
    }
    .done(kafka)
}

/// The consumer that reads the lanes: of the same group, never subscribed.
pub(crate) fn lane_consumer(kafka: &Kafka, pipeline: &Pipeline) -> ClientConfig {
    calm_lane_consumer(kafka, pipeline, 1)
}

/// As [`lane_consumer`], for the lanes of so many partitions.
pub(crate) fn calm_lane_consumer(
    kafka: &Kafka,
    pipeline: &Pipeline,
    partitions: usize,
) -> ClientConfig {
    let lanes = partitions.saturating_mul(pipeline.policy.tiers.len() + 2);
    Layers::of(kafka, &pipeline.group)
        .consumer_defaults(kafka)
        // Every fetch names every lane: the client has no fetch sessions. A record that comes ends the wait.
        // What is fetched ahead of a calm lane lasts for 400 ms at least.
        .default(
            "fetch.wait.max.ms",
            &(lanes / 4).clamp(100, 300).to_string(),
        )
        // Waiting records fill these queues for as long as they wait.
        .default("queued.min.messages", "100")
        .default("queued.max.messages.kbytes", "1024")
        .compressed_fetch(kafka, 16 << 10)
        .user(kafka)
        .consumer(&pipeline.group)
        .done(kafka)
}

/// As [`lane_consumer`], for the lanes that many records are taken from.
pub(crate) fn busy_lane_consumer(kafka: &Kafka, pipeline: &Pipeline) -> ClientConfig {
    Layers::of(kafka, &pipeline.group)
        .consumer_defaults(kafka)
        .default("fetch.wait.max.ms", "10")
        .default("queued.min.messages", "2000")
        .compressed_fetch(kafka, 128 << 10)
        .default("queued.max.messages.kbytes", "4096")
        .user(kafka)
        .consumer(&pipeline.group)
        .done(kafka)
}

/// As [`lane_consumer`], for what is read from its start to its end.
pub(crate) fn state_consumer(kafka: &Kafka, pipeline: &Pipeline) -> ClientConfig {
    let mut config = lane_consumer(kafka, pipeline);
    config.set("enable.partition.eof", "true");
    // Enough that the broker is never waited for: one partition at a time is read, and then no more of this is held.
    config
        .set("queued.min.messages", "100000")
        .set("queued.max.messages.kbytes", "16384");
    // Its end is told by an answer without records: a broker is not to hold that back for more.
    config.set("fetch.wait.max.ms", "10");
    Layers(config).compressed_fetch(kafka, 64 << 10).0
}

/// As [`state_consumer`], for ranges of any topic. What retention deletes of one while it is read is gone.
pub(crate) fn browsing_consumer(
    kafka: &Kafka,
    pipeline: &Pipeline,
    isolation: Isolation,
) -> ClientConfig {
    let mut config = state_consumer(kafka, pipeline);
    config
        .set("auto.offset.reset", "earliest")
        .set("queued.min.messages", "20000")
        .set("queued.max.messages.kbytes", "8192");
    if isolation == Isolation::Uncommitted {
        config.set("isolation.level", "read_uncommitted");
    }
    Layers(config).compressed_fetch(kafka, 256 << 10).0
}

/// As [`state_consumer`], for entries that are known to be committed: no open transaction before them is waited for.
pub(crate) fn recall_consumer(kafka: &Kafka, pipeline: &Pipeline) -> ClientConfig {
    let mut config = state_consumer(kafka, pipeline);
    // What is fetched behind the last entry is fetched in vain.
    config
        .set("isolation.level", "read_uncommitted")
        .set("queued.max.messages.kbytes", "2048");
    config
}

/// As [`lane_consumer`], for questions that must not wait until no transaction is open, as stable offsets and ends do.
pub(crate) fn impatient_consumer(kafka: &Kafka, pipeline: &Pipeline) -> ClientConfig {
    let mut config = lane_consumer(kafka, pipeline);
    config.set("isolation.level", "read_uncommitted");
    config
}

/// For what measures lag, at an `isolation` level: it reads single records, and asks on the same connection.
pub(crate) fn gauge_consumer(
    kafka: &Kafka,
    pipeline: &Pipeline,
    isolation: Isolation,
) -> ClientConfig {
    let mut config = match isolation {
        Isolation::Committed => lane_consumer(kafka, pipeline),
        Isolation::Uncommitted => impatient_consumer(kafka, pipeline),
    };
    config
        .set("enable.partition.eof", "true")
        .set("fetch.wait.max.ms", "10");
    config
        .remove("fetch.message.max.bytes")
        .set("max.partition.fetch.bytes", "4096");
    config.set("queued.min.messages", "1");
    config
}

/// Reads bulletins, of which only the newest count. The client reads nothing without a group: that of any pipeline will do.
pub(crate) fn bulletin_consumer(kafka: &Kafka, group: &str) -> ClientConfig {
    Layers::of(kafka, group)
        .user(kafka)
        .consumer(group)
        .ours("auto.offset.reset", "latest")
        .ours("queued.max.messages.kbytes", "4096")
        .done(kafka)
}

/// Writes bulletins: one that is late is worth nothing, and the next one follows.
pub(crate) fn bulletin_producer(kafka: &Kafka, app: &str) -> ClientConfig {
    Layers::of(kafka, app)
        .user(kafka)
        .ours("enable.idempotence", "false")
        .ours("acks", "1")
        .ours("linger.ms", "0")
        .ours("message.timeout.ms", "5000")
        // The broker measures what is compressed.
        .ours("compression.codec", "lz4")
        .ours("message.max.bytes", "100000000")
        .done(kafka)
}

/// A transactional producer.
pub(crate) fn transactional_producer(
    kafka: &Kafka,
    pipeline: &Pipeline,
    transactional_id: &str,
    batch_bytes: usize,
) -> ClientConfig {
    let transaction = pipeline.policy.flow.transaction_timeout;
    let mut layers = Layers::of(kafka, &pipeline.group);
    if kafka.compression().is_none() {
        // The broker limits the compressed size. gzip is the only codec that all common clients read without an extra library.
        layers = layers.default("compression.codec", "gzip");
    }
    layers
        // Or all results without a key of one transaction would go to one partition: its default goes by `linger.ms`.
        .default("sticky.partitioning.linger.ms", "0")
        .user(kafka)
        .ours("transactional.id", transactional_id)
        .ours("transaction.timeout.ms", &millis(transaction))
        // Must not exceed the transaction's, or creation fails; shorter, so that a lost record is known in time to abort.
        .ours("message.timeout.ms", &millis(message_timeout(pipeline)))
        .ours("enable.idempotence", "true")
        .ours("acks", "all")
        // Never waited out: the records of a transaction are flushed once all are queued. So they leave in few requests.
        .ours("linger.ms", "20")
        // As Java's producers do, so that records of a key meet in one partition whoever wrote them.
        .ours("partitioner", "murmur2_random")
        // The broker decides what is too large, by topic; under its `socket.request.max.bytes` of 100 MiB, beyond
        // which it closes the connection instead of an answer.
        .ours("message.max.bytes", "100000000")
        .ours("batch.size", &batch_bytes.to_string())
        // Of a record that is held it must be known where it was written.
        .ours(
            "delivery.report.only.error",
            if pipeline.policy.order.holds() {
                "false"
            } else {
                "true"
            },
        )
        // How long a topic that the broker does not know may still be on its way to it (30 s).
        .ours("topic.metadata.propagation.max.ms", "2000")
        // Offsets wait, beyond any timeout, for a coordinator that three answers did not name; the client looks for it
        // again only when a connection changes (https://github.com/confluentinc/librdkafka/issues/5456). A producer that
        // waits uses none of its connections: they change once they have been idle for so long that nothing is lost.
        .ours("connections.max.idle.ms", &millis(transaction))
        .done(kafka)
}

/// A property of one topic, with its value.
pub(crate) type TopicProperty = (&'static CStr, &'static CStr);

/// The topics that a transactional producer does not compress with its default; none if the user chose a codec.
pub(crate) fn topic_compression<'a>(
    kafka: &Kafka,
    pipeline: &'a Pipeline,
) -> Vec<(&'a TopicName, TopicProperty)> {
    if kafka.compression().is_some() {
        return Vec::new();
    }
    // Only redrive reads these. zstd is fast, and a record that fit the source fits them whichever codec it had.
    let tiers = pipeline.tiers.iter().map(|tier| &tier.topic);
    let internal = tiers
        .chain([&pipeline.state, &pipeline.replay])
        .map(|topic| &topic.name);
    // Nearly every record is written to one of these.
    let outputs = pipeline
        .output
        .iter()
        .chain(pipeline.outputs.values())
        .chain(pipeline.policy.order.stale_output());
    let internal = internal.map(|topic| (topic, (c"compression.codec", c"zstd")));
    internal
        .chain(outputs.map(|topic| (topic, (c"compression.level", c"1"))))
        .collect()
}

/// The name of the fetch size per partition. It has two, and a default must use the one that the user sets.
fn fetch_bytes(kafka: &Kafka) -> &'static str {
    let alias = "fetch.message.max.bytes";
    if kafka.properties.contains_key(alias) {
        alias
    } else {
        "max.partition.fetch.bytes"
    }
}

/// A producer for requests of operators: each is written once, whatever the client repeats.
pub(crate) fn request_producer(kafka: &Kafka, pipeline: &Pipeline) -> ClientConfig {
    Layers::of(kafka, &pipeline.group)
        .user(kafka)
        .ours("enable.idempotence", "true")
        .ours("acks", "all")
        .ours("linger.ms", "0")
        .ours("message.timeout.ms", &millis(WRITTEN_WITHIN))
        .ours("topic.metadata.propagation.max.ms", "2000")
        .done(kafka)
}

/// A client for questions and topics, of no group.
pub(crate) fn admin(kafka: &Kafka, name: &str) -> ClientConfig {
    Layers::of(kafka, name).user(kafka).done(kafka)
}

/// For a client that is polled all the time, and whose statistics are metrics.
pub(crate) fn with_statistics(mut config: ClientConfig, kafka: &Kafka) -> ClientConfig {
    config.set(
        STATISTICS,
        kafka
            .properties
            .get(STATISTICS)
            .map_or("30000", |text| &text.plain),
    );
    config
}

/// How long a record may be on its way to the broker.
pub(crate) fn message_timeout(pipeline: &Pipeline) -> Duration {
    pipeline.policy.flow.transaction_timeout * 4 / 5
}

/// Makes a client; the error names the property and hides secrets.
pub(crate) fn create<X: ClientContext, C: FromClientConfigAndContext<X> + AnyClient>(
    config: &ClientConfig,
    context: X,
    kafka: &Kafka,
) -> Result<Moored<C>, SettingsError> {
    create_with(config, context, kafka, |_| {})
}

/// As [`create`]; `prepare` has the client before it is shared.
pub(crate) fn create_with<X: ClientContext, C: FromClientConfigAndContext<X> + AnyClient>(
    config: &ClientConfig,
    context: X,
    kafka: &Kafka,
    prepare: impl FnOnce(&mut C),
) -> Result<Moored<C>, SettingsError> {
    let mut client = config.create_with_context(context).map_err(|error| {
        if let KafkaError::ClientConfig(_, detail, property, _) = error {
            SettingsError::Property {
                property,
                detail: masked(detail, kafka),
            }
        } else {
            SettingsError::Together {
                detail: masked(error.to_string(), kafka),
            }
        }
    })?;
    prepare(&mut client);
    Moored::new(client, &kafka.bootstrap).map_err(|error| SettingsError::Together {
        detail: error.to_string(),
    })
}

/// The client quotes values in its words.
fn masked(detail: String, kafka: &Kafka) -> String {
    kafka
        .properties
        .values()
        .filter(|text| text.shown == Shown::Masked && !text.plain.is_empty())
        .fold(detail, |detail, secret| {
            detail.replace(&secret.plain, "***")
        })
}

fn millis(duration: Duration) -> String {
    duration.as_millis().to_string()
}

/// Properties that are other names of those that we set; the client takes whichever it meets last, in no order.
const ALIASES: [&str; 5] = [
    "metadata.broker.list",
    "queue.buffering.max.ms",
    "request.required.acks",
    "delivery.timeout.ms",
    "auto.commit.enable",
];

/// The three layers, one over the other.
struct Layers(ClientConfig);

impl Layers {
    fn of(kafka: &Kafka, name: &str) -> Self {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", kafka.bootstrap.join(","));
        Self(config)
            .default("client.id", &format!("redrive.{name}"))
            .default("socket.keepalive.enable", "true")
            // A topic that comes back, or grows, is seen within this (5 min).
            .default("topic.metadata.refresh.interval.ms", "30000")
            // A broker that comes back is found within this (10 s).
            .default("reconnect.backoff.max.ms", "2000")
    }

    fn consumer_defaults(mut self, kafka: &Kafka) -> Self {
        // The client refuses a receive limit below these, and raises its own default to match them.
        let is_higher = |name: &str| {
            let bytes = kafka
                .properties
                .get(name)
                .and_then(|value| value.plain.parse::<u32>().ok());
            bytes.is_some_and(|bytes| bytes > RECEIVE_BYTES - 512)
        };
        if !is_higher("fetch.max.bytes") && !is_higher("message.max.bytes") {
            self = self.default("receive.message.max.bytes", &RECEIVE_BYTES.to_string());
        }
        // A full queue sleeps this long before it is refilled; the client's own 1 s costs three quarters of the throughput.
        self.default("fetch.queue.backoff.ms", "5")
            .default("fetch.error.backoff.ms", "100")
            // As in the Java client. librdkafka would deliver a damaged record.
            .default("check.crcs", "true")
    }

    /// Limits a partition's fetch, unless the user does. It counts compressed bytes, and the client decompresses it at once.
    fn compressed_fetch(self, kafka: &Kafka, bytes: usize) -> Self {
        let is_uncompressed = kafka
            .compression()
            .is_some_and(|codec| codec.eq_ignore_ascii_case("none"));
        if is_uncompressed || kafka.properties.contains_key(fetch_bytes(kafka)) {
            return self;
        }
        self.default(fetch_bytes(kafka), &bytes.to_string())
    }

    fn consumer(self, group: &str) -> Self {
        self.ours("group.id", group)
            // Offsets are committed in transactions only.
            .ours("enable.auto.commit", "false")
            .ours("enable.auto.offset.store", "false")
            // A lost position is seen, counted and told, never jumped over.
            .ours("auto.offset.reset", "error")
            // Also makes the fetch of committed offsets wait for pending transactions (KIP-447).
            .ours("isolation.level", "read_committed")
            .ours("enable.partition.eof", "false")
    }

    fn default(self, property: &str, value: &str) -> Self {
        self.ours(property, value)
    }

    fn user(mut self, kafka: &Kafka) -> Self {
        for (property, value) in &kafka.properties {
            if !ALIASES.contains(&property.as_str()) {
                self.0.set(property, &value.plain);
            }
        }
        self
    }

    fn ours(mut self, property: &str, value: &str) -> Self {
        self.0.set(property, value);
        self
    }

    fn done(self, kafka: &Kafka) -> ClientConfig {
        self.ours("bootstrap.servers", &kafka.bootstrap.join(","))
            // They would pile up in a client that is not polled.
            .ours(STATISTICS, "0")
            // A misspelled topic is an error, never a new topic.
            .ours("allow.auto.create.topics", "false")
            .0
    }
}

#[cfg(test)]
mod tests;
