//! The properties of every Kafka client, in three layers: defaults, the user's properties, and the
//! enforced properties that the guarantees depend on.

use std::ffi::CStr;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::client::ClientContext;
use rdkafka::config::{FromClientConfigAndContext, RDKafkaLogLevel};
use rdkafka::error::KafkaError;

use crate::client::build;
use crate::client::rebootstrap::{AnyClient, WatchedClient};
use crate::client::security::{self, LoginError};
use crate::client::token::ClientToken;
use redrive_core::config::sources::Sources;
use redrive_core::record::position::TopicName;
use redrive_topology::environment::Process;
use redrive_topology::model::{Kafka, Membership, Pipeline, Protocol, Shown};

/// librdkafka's default `max.poll.interval.ms`. A worker polls at least every second. librdkafka
/// rejects a value below the session timeout.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(300);

/// A member learns of a rebalance at its next heartbeat. A task that moves stalls for up to two
/// intervals.
const LONGEST_HEARTBEAT: Duration = Duration::from_millis(500);
/// Above this partition count, the prefetch per partition shrinks, down to an eighth. A fetch of
/// small records takes three times its size in memory, and librdkafka has no total limit for split
/// queues.
const FEW_PARTITIONS: usize = 32;
/// Up to this partition count, the prefetch is at least a quarter. With less, a transaction spans
/// more partitions, and a producer scans all known partitions for each request.
const MANY_PARTITIONS: usize = 1_024;

/// The client decompresses zstd into a buffer that it triples until the batch fits, up to this size
/// (`rd_kafka_zstd_decompress`). Three times the largest record that redrive writes, so that it can
/// read back every one.
const RECEIVE_BYTES: u32 = 310_000_000;

/// How long a transactional producer holds a record that is not flushed.
pub(crate) const LINGER: Duration = Duration::from_millis(20);

/// The statistics list every partition of the client's topics, so the interval is long.
const STATISTICS: &str = "statistics.interval.ms";

/// The delivery timeout of a request.
pub(crate) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The `debug` contexts that log the broken connections of a producer. They have a few other lines for
/// each transaction, and none for each record.
const CONNECTION_LOG: &str = "broker";

/// The consumer's `isolation.level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Isolation {
    Committed,
    Uncommitted,
}

/// A client cannot be created from these settings.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// librdkafka rejects a property or its value.
    #[error(
        "the Kafka client refuses the property `{property}`: {detail}\nhint: correct it under [kafka.properties]"
    )]
    Property {
        property: String,
        /// librdkafka's message, with secrets masked.
        detail: String,
    },
    #[error(transparent)]
    Login(#[from] LoginError),
    /// librdkafka rejects the combination of properties.
    #[error("cannot create the Kafka client: {detail}\nhint: check [kafka.properties]")]
    Together {
        /// librdkafka's message, with secrets masked.
        detail: String,
    },
}

/// The group member that subscribes to the source. `name` is stable across restarts and unique
/// among live workers.
pub(crate) fn source_consumer(
    kafka: &Kafka,
    pipeline: &Pipeline,
    name: &str,
    partitions: usize,
) -> ClientConfig {
    let divisor = if partitions > MANY_PARTITIONS {
        8
    } else {
        partitions.div_ceil(FEW_PARTITIONS).clamp(1, 4)
    };
    let session = pipeline.workers.session_timeout;
    // `max.poll.interval.ms` is also the time that the group allows for a revocation.
    let revocation = pipeline.policy.flow.drain + pipeline.policy.flow.transaction_timeout * 2;
    let layers = Layers::of(kafka, &pipeline.group, "source-consumer")
        .consumer_defaults(kafka)
        // Applies per partition, since queues are split. It covers the latency of one fetch and
        // stays small enough for many partitions.
        .default("queued.min.messages", &(1000 / divisor).to_string())
        // A partition with a backlog among idle ones gets one fetch per interval (see `lanes`).
        // Measured: 20 ms keeps a worker busy, and 50 ms costs 1% of a core with 600 idle
        // partitions.
        .default(
            "fetch.wait.max.ms",
            &(10 * (divisor + 1)).min(50).to_string(),
        )
        // While queues are full, librdkafka scans all partitions at this interval.
        .default("fetch.queue.backoff.ms", &(5 * divisor).min(25).to_string())
        .default(fetch_bytes(kafka), &((1 << 20) / divisor).to_string())
        .default("queued.max.messages.kbytes", "4096")
        .user(kafka)
        .consumer(&pipeline.group)
        .enforce(
            "max.poll.interval.ms",
            &millis(session.max(MAX_POLL_INTERVAL).max(revocation)),
        );
    let layers = match pipeline.workers.membership {
        Membership::Dynamic => layers,
        Membership::Static => layers.enforce("group.instance.id", name),
    };
    match kafka.protocol {
        Protocol::Classic => layers
            .enforce("partition.assignment.strategy", "cooperative-sticky")
            .enforce("session.timeout.ms", &millis(session))
            .enforce(
                "heartbeat.interval.ms",
                &millis(heartbeat_interval(session)),
            ),
        // Under KIP-848 the brokers own the three properties above, and librdkafka rejects them.
        Protocol::Consumer => layers.enforce("group.protocol", "consumer"),
    }
    .done(kafka)
}

/// The heartbeat interval under the classic protocol.
pub(crate) fn heartbeat_interval(session: Duration) -> Duration {
    (session / 5).min(LONGEST_HEARTBEAT)
}

/// Sends the periodic requests of a pipeline. It reconnects if a request exceeds `timeout`.
pub(crate) fn session_consumer(
    kafka: &Kafka,
    pipeline: &Pipeline,
    timeout: Duration,
) -> ClientConfig {
    let mut config = uncommitted_consumer(kafka, pipeline);
    // It never fetches, but librdkafka warns if the fetch wait is close to the timeout.
    config
        .set("socket.timeout.ms", millis(timeout))
        .set("socket.connection.setup.timeout.ms", millis(timeout))
        .remove("fetch.wait.max.ms");
    with_disconnects(with_role(config, kafka, pipeline, "session-consumer"))
}

/// A consumer that has the pipeline's group id but never subscribes.
pub(crate) fn lane_consumer(kafka: &Kafka, pipeline: &Pipeline) -> ClientConfig {
    let config = idle_lane_consumer(kafka, pipeline, 1);
    with_role(config, kafka, pipeline, "offset-consumer")
}

/// Like [`lane_consumer`], tuned for the mostly idle lanes of `partitions` partitions.
pub(crate) fn idle_lane_consumer(
    kafka: &Kafka,
    pipeline: &Pipeline,
    partitions: usize,
) -> ClientConfig {
    let lanes = partitions.saturating_mul(pipeline.policy.tiers.len() + 2);
    Layers::of(kafka, &pipeline.group, "idle-lane-consumer")
        .without_telemetry()
        .consumer_defaults(kafka)
        // librdkafka has no fetch sessions, so every fetch lists every lane. A new record ends the
        // wait. The prefetch of an idle lane lasts at least 400 ms.
        .default(
            "fetch.wait.max.ms",
            &(lanes / 4).clamp(100, 300).to_string(),
        )
        // Records that are not due stay in these queues.
        .default("queued.min.messages", "100")
        .default("queued.max.messages.kbytes", "1024")
        .compressed_fetch(kafka, 16 << 10)
        .user(kafka)
        .consumer(&pipeline.group)
        .done(kafka)
}

/// Like [`lane_consumer`], tuned for lanes with a backlog.
pub(crate) fn backlog_lane_consumer(kafka: &Kafka, pipeline: &Pipeline) -> ClientConfig {
    Layers::of(kafka, &pipeline.group, "backlog-lane-consumer")
        .without_telemetry()
        .consumer_defaults(kafka)
        .default("fetch.wait.max.ms", "10")
        .default("queued.min.messages", "2000")
        .compressed_fetch(kafka, 128 << 10)
        .default("queued.max.messages.kbytes", "4096")
        .user(kafka)
        .consumer(&pipeline.group)
        .done(kafka)
}

/// Reads the sources of a pipeline for its copier. All partitions share one queue, which takes a
/// quarter of `memory` plus one fetch from each broker.
pub(crate) fn copier_consumer(
    kafka: &Kafka,
    pipeline: &Pipeline,
    sources: &Sources,
    memory: usize,
) -> ClientConfig {
    let kilobytes = ((memory / 4) >> 10).clamp(256, 8_192);
    let mut layers = Layers::of(kafka, &pipeline.group, "copier-consumer")
        .without_telemetry()
        .consumer_defaults(kafka)
        // Every fetch lists every partition. A new record ends the wait.
        .default("fetch.wait.max.ms", "100")
        .default("fetch.queue.backoff.ms", "10")
        .default("queued.min.messages", "20000")
        .default("queued.max.messages.kbytes", &kilobytes.to_string())
        .default(fetch_bytes(kafka), "262144");
    // librdkafka rejects a value below that property.
    if !kafka.properties.contains_key("message.max.bytes") {
        layers = layers.default("fetch.max.bytes", "1000000");
    }
    layers
        .user(kafka)
        .consumer(&sources.group)
        // Shows that the rest of a partition holds only markers and aborted records.
        .enforce("enable.partition.eof", "true")
        .done(kafka)
}

/// Only stays in the copier's group. Every broker has the classic protocol.
pub(crate) fn copier_member(kafka: &Kafka, pipeline: &Pipeline, group: &str) -> ClientConfig {
    let session = pipeline.workers.session_timeout;
    Layers::of(kafka, &pipeline.group, "copier-member")
        .without_telemetry()
        .consumer_defaults(kafka)
        .user(kafka)
        .consumer(group)
        .enforce("auto.offset.reset", "latest")
        .enforce("session.timeout.ms", &millis(session))
        .enforce(
            "heartbeat.interval.ms",
            &millis(heartbeat_interval(session)),
        )
        .enforce(
            "max.poll.interval.ms",
            &millis(session.max(MAX_POLL_INTERVAL)),
        )
        .done(kafka)
}

/// Makes a consumer report the end of each log, as a [`Cursor`](crate::reader::cursor::Cursor) needs.
/// It fetches from leaders, because the log of a follower can end earlier.
pub(crate) fn with_log_ends(mut config: ClientConfig) -> ClientConfig {
    config
        .remove("client.rack")
        .set("enable.partition.eof", "true");
    config
}

/// Like [`lane_consumer`], tuned for reading a partition from start to end.
pub(crate) fn state_consumer(kafka: &Kafka, pipeline: &Pipeline) -> ClientConfig {
    let mut config = with_log_ends(lane_consumer(kafka, pipeline));
    // Large enough to hide broker latency. One partition is read at a time, and then the memory is
    // freed. The limit in bytes counts only values, and a queued entry takes about 1 kB besides.
    config
        .set("queued.min.messages", "10000")
        .set("queued.max.messages.kbytes", "16384");
    // An empty fetch response signals the end of the partition, so the broker should not delay it.
    config.set("fetch.wait.max.ms", "10");
    let config = with_disconnects(with_role(config, kafka, pipeline, "state-consumer"));
    Layers(config).compressed_fetch(kafka, 64 << 10).0
}

/// Like [`state_consumer`], for offset ranges of any topic. Skips records that retention deletes
/// during the read.
pub(crate) fn range_consumer(
    kafka: &Kafka,
    pipeline: &Pipeline,
    isolation: Isolation,
) -> ClientConfig {
    let mut config = state_consumer(kafka, pipeline);
    config
        .set("auto.offset.reset", "earliest")
        .set("queued.max.messages.kbytes", "8192");
    if isolation == Isolation::Uncommitted {
        config.set("isolation.level", "read_uncommitted");
    }
    let config = with_role(config, kafka, pipeline, "range-consumer");
    // A fetch of this size can have 15,000 entries of the cases topic, which take 10 MB in the queue.
    Layers(config).compressed_fetch(kafka, 128 << 10).0
}

/// Like [`state_consumer`], for entries that are known to be committed. Does not wait for earlier
/// open transactions.
pub(crate) fn held_consumer(kafka: &Kafka, pipeline: &Pipeline) -> ClientConfig {
    let mut config = state_consumer(kafka, pipeline);
    // Anything prefetched after the last entry is wasted.
    config
        .set("isolation.level", "read_uncommitted")
        .set("queued.max.messages.kbytes", "2048");
    with_role(config, kafka, pipeline, "held-consumer")
}

/// Like [`held_consumer`], for the committed records that the failures of a consumer name.
pub(crate) fn origin_consumer(kafka: &Kafka, pipeline: &Pipeline) -> ClientConfig {
    let mut config = held_consumer(kafka, pipeline);
    config.set("isolation.level", "read_committed");
    with_role(config, kafka, pipeline, "origin-consumer")
}

/// Like [`lane_consumer`], with `read_uncommitted`. Its offset requests do not wait for open
/// transactions.
pub(crate) fn uncommitted_consumer(kafka: &Kafka, pipeline: &Pipeline) -> ClientConfig {
    let mut config = lane_consumer(kafka, pipeline);
    config.set("isolation.level", "read_uncommitted");
    with_role(config, kafka, pipeline, "uncommitted-consumer")
}

/// Lists log offsets for lag reports. Without a group id, it has no connection to a coordinator.
pub(crate) fn log_offset_consumer(kafka: &Kafka, app: &str, isolation: Isolation) -> ClientConfig {
    let level = match isolation {
        Isolation::Committed => "read_committed",
        Isolation::Uncommitted => "read_uncommitted",
    };
    let layers = Layers::of(kafka, app, "lag-consumer")
        .without_telemetry()
        .consumer_defaults(kafka)
        .user(kafka);
    let config = layers.enforce("isolation.level", level).done(kafka);
    with_disconnects(config)
}

/// Fetches single records for a lag report.
pub(crate) fn lag_consumer(
    kafka: &Kafka,
    pipeline: &Pipeline,
    isolation: Isolation,
) -> ClientConfig {
    let mut config = with_log_ends(match isolation {
        Isolation::Committed => lane_consumer(kafka, pipeline),
        Isolation::Uncommitted => uncommitted_consumer(kafka, pipeline),
    });
    config.set("fetch.wait.max.ms", "10");
    config
        .remove("fetch.message.max.bytes")
        .set("max.partition.fetch.bytes", "4096");
    config.set("queued.min.messages", "1");
    with_disconnects(with_role(config, kafka, pipeline, "lag-consumer"))
}

/// Reads only new heartbeats. librdkafka requires a group id; any pipeline's will do.
pub(crate) fn heartbeat_consumer(kafka: &Kafka, group: &str) -> ClientConfig {
    Layers::of(kafka, group, "heartbeat-consumer")
        .user(kafka)
        .consumer(group)
        .enforce("auto.offset.reset", "latest")
        .enforce("queued.max.messages.kbytes", "4096")
        .done(kafka)
}

/// Writes heartbeats. A late heartbeat is useless, and the next one replaces it.
pub(crate) fn heartbeat_producer(kafka: &Kafka, app: &str) -> ClientConfig {
    Layers::of(kafka, app, "heartbeat-producer")
        .compressed(kafka)
        .user(kafka)
        .enforce("enable.idempotence", "false")
        .enforce("acks", "1")
        // The workers of a process publish at the same moment, and share a request. The wait also
        // counts as clock skew, so it is short.
        .enforce("linger.ms", "5")
        // Far below any broker's limit. A larger heartbeat is sent alone.
        .enforce("batch.size", "65536")
        .enforce("message.timeout.ms", "5000")
        .enforce("message.max.bytes", "100000000")
        .done(kafka)
}

pub(crate) fn transactional_producer(
    kafka: &Kafka,
    pipeline: &Pipeline,
    transactional_id: &str,
    batch_bytes: usize,
) -> ClientConfig {
    let transaction = pipeline.policy.flow.transaction_timeout;
    let config = Layers::of(kafka, &pipeline.group, "transactional-producer")
        .compressed(kafka)
        // The default depends on `linger.ms` and would send all keyless results of a transaction to
        // one partition.
        .default("sticky.partitioning.linger.ms", "0")
        .user(kafka)
        .enforce("transactional.id", transactional_id)
        .enforce("transaction.timeout.ms", &millis(transaction))
        // Must not exceed the transaction timeout. It is shorter, so that a failed delivery is
        // known in time to abort.
        .enforce("message.timeout.ms", &millis(message_timeout(pipeline)))
        .enforce("enable.idempotence", "true")
        .enforce("acks", "all")
        // Keeps the number of requests low. It adds no latency: a transaction flushes once all its
        // records are queued, or sends its offsets meanwhile (see `transaction::overlap`).
        .enforce("linger.ms", &millis(LINGER))
        // Matches the Java producer, so that a key maps to the same partition for every client.
        .enforce("partitioner", "murmur2_random")
        // The broker enforces the limit per topic. Stay below its `socket.request.max.bytes` of 100
        // MiB, above which it closes the connection without a response.
        .enforce("message.max.bytes", "100000000")
        .enforce("batch.size", &batch_bytes.to_string())
        // The offsets of held and stored records come from delivery reports. The topology does not
        // show whether there are any: records are also stored after the `tenants` table is removed.
        .enforce("delivery.report.only.error", "false")
        // How long an unknown topic is assumed to be still propagating (default: 30 s).
        .enforce("topic.metadata.propagation.max.ms", "2000")
        // After three failed coordinator lookups, sending offsets hangs regardless of timeouts.
        // librdkafka retries only when a connection changes state
        // (https://github.com/confluentinc/librdkafka/issues/5456). A hung producer's connections
        // are idle, so closing them after the transaction timeout triggers the retry and loses
        // nothing.
        .enforce("connections.max.idle.ms", &millis(transaction))
        .done(kafka);
    with_debug(config, CONNECTION_LOG)
}

/// Makes the client log a `debug` context, besides those that the user has set.
pub(crate) fn with_debug(mut config: ClientConfig, context: &str) -> ClientConfig {
    let contexts = match config.get("debug") {
        Some(others) => format!("{others},{context}"),
        None => context.to_owned(),
    };
    config
        .set("debug", contexts)
        .set_log_level(RDKafkaLogLevel::Debug);
    config
}

/// A property of one topic, with its value.
pub(crate) type TopicProperty = (&'static CStr, &'static CStr);

/// Returns the codec of the topics that only redrive reads. Empty if the user chose a codec.
pub(crate) fn internal_compression<'a>(
    kafka: &'a Kafka,
    pipeline: &'a Pipeline,
) -> impl Iterator<Item = (&'a TopicName, TopicProperty)> {
    // zstd is fast, and a record that fit the source fits these topics whichever codec it had.
    let tiers = pipeline.tiers.iter().map(|tier| &tier.topic);
    let input = pipeline.policy.sources.as_ref().map(|_| &pipeline.source);
    let topics = tiers
        .chain([&pipeline.state, &pipeline.replay])
        .map(|topic| &topic.name)
        .chain(input);
    let compressed = if kafka.compression().is_none() {
        Vec::from_iter(topics)
    } else {
        Vec::new()
    };
    compressed
        .into_iter()
        .map(|topic| (topic, (c"compression.codec", c"zstd")))
}

/// Returns the property name for the fetch size per partition. It has an alias, and a default must
/// use the same name as the user.
pub(crate) fn fetch_bytes(kafka: &Kafka) -> &'static str {
    let alias = "fetch.message.max.bytes";
    if kafka.properties.contains_key(alias) {
        alias
    } else {
        "max.partition.fetch.bytes"
    }
}

/// An idempotent producer for operator requests.
pub(crate) fn request_producer(kafka: &Kafka, pipeline: &Pipeline) -> ClientConfig {
    Layers::of(kafka, &pipeline.group, "request-producer")
        .user(kafka)
        .enforce("enable.idempotence", "true")
        .enforce("acks", "all")
        .enforce("linger.ms", "0")
        .enforce("message.timeout.ms", &millis(DELIVERY_TIMEOUT))
        .enforce("topic.metadata.propagation.max.ms", "2000")
        .done(kafka)
}

/// A producer for copies of stored records, which can be as large as their topics allow.
pub(crate) fn renewal_producer(
    kafka: &Kafka,
    pipeline: &Pipeline,
    batch_bytes: usize,
) -> ClientConfig {
    Layers::of(kafka, &pipeline.group, "renewal-producer")
        .compressed(kafka)
        .user(kafka)
        .enforce("enable.idempotence", "true")
        .enforce("acks", "all")
        .enforce("linger.ms", &millis(LINGER))
        .enforce("message.timeout.ms", &millis(DELIVERY_TIMEOUT))
        .enforce("message.max.bytes", "100000000")
        .enforce("batch.size", &batch_bytes.to_string())
        .done(kafka)
}

/// An admin client without a group.
pub(crate) fn admin(kafka: &Kafka, name: &str) -> ClientConfig {
    let config = Layers::of(kafka, name, "admin")
        .without_telemetry()
        .user(kafka)
        .done(kafka);
    with_disconnects(config)
}

/// Makes the client log closed connections, the only sign of a listener with another protocol.
pub(crate) fn with_disconnects(mut config: ClientConfig) -> ClientConfig {
    config.set_log_level(RDKafkaLogLevel::Info);
    config
}

/// Changes the role in the default `client.id`. A `client.id` that the user sets is kept.
pub(crate) fn with_role(
    mut config: ClientConfig,
    kafka: &Kafka,
    pipeline: &Pipeline,
    role: &str,
) -> ClientConfig {
    if !kafka.properties.contains_key("client.id") {
        config.set("client.id", client_id(&pipeline.group, role));
    }
    config
}

/// Returns the default `client.id`. `name` is the pipeline's group id, or the app name for a client
/// that serves all pipelines. Log filters and the tests' proxy select clients by that part.
fn client_id(name: &str, role: &str) -> String {
    format!("redrive.{name}-{role}")
}

/// Enables statistics, for a client that is polled continuously and exports them as metrics.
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

pub(crate) fn has_statistics(kafka: &Kafka) -> bool {
    kafka
        .properties
        .get(STATISTICS)
        .is_none_or(|interval| interval.plain != "0")
}

/// The delivery timeout of a transactional producer.
pub(crate) fn message_timeout(pipeline: &Pipeline) -> Duration {
    pipeline.policy.flow.transaction_timeout * 4 / 5
}

/// Creates a client. The error names the rejected property and masks secrets.
pub(crate) fn create<X: ClientContext, C: FromClientConfigAndContext<X> + AnyClient>(
    config: &ClientConfig,
    context: X,
    kafka: &Kafka,
) -> Result<WatchedClient<C>, SettingsError> {
    create_with(config, context, kafka, |_| {})
}

/// Like [`create`], but calls `prepare` before the client is shared.
pub(crate) fn create_with<X: ClientContext, C: FromClientConfigAndContext<X> + AnyClient>(
    config: &ClientConfig,
    context: X,
    kafka: &Kafka,
    prepare: impl FnOnce(&mut C),
) -> Result<WatchedClient<C>, SettingsError> {
    security::check(kafka, &build::client()?.features)?;
    let mut client: C = config.create_with_context(context).map_err(|error| {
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
    let token = ClientToken::open(kafka, client.cluster())?;
    WatchedClient::new(client, &kafka.bootstrap, token).map_err(|error| SettingsError::Together {
        detail: error.to_string(),
    })
}

/// Masks secrets, since librdkafka quotes values in its error messages.
fn masked(detail: String, kafka: &Kafka) -> String {
    kafka
        .properties
        .values()
        .filter(|text| text.shown != Shown::Plain && !text.plain.is_empty())
        .fold(detail, |detail, secret| {
            detail.replace(&secret.plain, &secret.to_string())
        })
}

fn millis(duration: Duration) -> String {
    duration.as_millis().to_string()
}

/// Aliases of enforced properties. If both names are set, librdkafka uses whichever it sees last,
/// and the order is unspecified.
const ALIASES: [&str; 5] = [
    "metadata.broker.list",
    "queue.buffering.max.ms",
    "request.required.acks",
    "delivery.timeout.ms",
    "auto.commit.enable",
];

/// Builds a configuration in which each layer overrides the previous one.
struct Layers(ClientConfig);

impl Layers {
    fn of(kafka: &Kafka, name: &str, role: &str) -> Self {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", kafka.bootstrap.join(","));
        if let Some(location) = security::default_ca_location(kafka, &Process) {
            config.set("ssl.ca.location", location);
        }
        Self(config)
            .default("client.id", &client_id(name, role))
            .default("socket.keepalive.enable", "true")
            // Detects recreated topics and new partitions sooner (default: 5 min).
            .default("topic.metadata.refresh.interval.ms", "30000")
            // Reconnects to a restarted broker sooner (default: 10 s).
            .default("reconnect.backoff.max.ms", "2000")
            // The module `rebootstrap` does this instead.
            .default("metadata.recovery.strategy", "none")
    }

    /// Stops an auxiliary client from pushing metrics to the brokers (KIP-714). Their histograms take
    /// about 0.5 MB per client.
    fn without_telemetry(self) -> Self {
        self.default("enable.metrics.push", "false")
    }

    fn consumer_defaults(mut self, kafka: &Kafka) -> Self {
        // librdkafka rejects a receive limit below these properties, but raises its own default to
        // match them.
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
        // The delay before a full queue is refilled. The default of 1 s costs three quarters of the
        // throughput.
        self.default("fetch.queue.backoff.ms", "5")
            .default("fetch.error.backoff.ms", "100")
            // As in the Java client. librdkafka would deliver a damaged record.
            .default("check.crcs", "true")
    }

    /// Sets a producer's codec, unless the user does. The broker limits the compressed size. gzip is
    /// the only codec that all common clients read without an extra library.
    fn compressed(self, kafka: &Kafka) -> Self {
        match kafka.compression() {
            Some(_) => self,
            None => self.default("compression.codec", "gzip"),
        }
    }

    /// Limits the fetch size per partition, unless the user sets it. The limit counts compressed
    /// bytes, and librdkafka decompresses a whole fetch at once.
    fn compressed_fetch(self, kafka: &Kafka, bytes: usize) -> Self {
        let is_uncompressed = kafka
            .compression()
            .is_some_and(|codec| codec.eq_ignore_ascii_case("none"));
        if is_uncompressed || kafka.properties.contains_key(fetch_bytes(kafka)) {
            return self;
        }
        self.default(fetch_bytes(kafka), &bytes.to_string())
    }

    fn consumer(mut self, group: &str) -> Self {
        // Each consumer would log that it ignores the user's codec.
        self.0
            .remove("compression.type")
            .remove("compression.codec")
            .remove("compression.level");
        self.enforce("group.id", group)
            // Offsets are committed in transactions only.
            .enforce("enable.auto.commit", "false")
            .enforce("enable.auto.offset.store", "false")
            // An out-of-range position is counted and reported, never skipped silently.
            .enforce("auto.offset.reset", "error")
            // Also makes the fetch of committed offsets wait for pending transactions (KIP-447).
            .enforce("isolation.level", "read_committed")
            .enforce("enable.partition.eof", "false")
    }

    fn default(self, property: &str, value: &str) -> Self {
        self.enforce(property, value)
    }

    fn user(mut self, kafka: &Kafka) -> Self {
        for (property, value) in &kafka.properties {
            if !ALIASES.contains(&property.as_str())
                && let Some(value) = security::client_value(kafka, property, &value.plain)
            {
                self.0.set(property, value);
            }
        }
        self
    }

    fn enforce(mut self, property: &str, value: &str) -> Self {
        self.0.set(property, value);
        self
    }

    fn done(self, kafka: &Kafka) -> ClientConfig {
        self.enforce("bootstrap.servers", &kafka.bootstrap.join(","))
            // Statistics would accumulate in a client that is not polled.
            .enforce(STATISTICS, "0")
            // A misspelled topic is an error, never a new topic.
            .enforce("allow.auto.create.topics", "false")
            .0
    }
}

#[cfg(test)]
mod tests;
