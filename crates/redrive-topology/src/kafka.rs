//! Parses `[kafka]`, and rejects client properties that redrive's guarantees depend on.

use std::collections::BTreeMap;

use crate::address;
use crate::code::Code;
use crate::key::{Key, Setting, key, required, table};
use crate::model::{Kafka, Protocol, Shown, Text};
use crate::parser::{ParseResult, collect_all};
use crate::secret::holds_secret;
use crate::section::{Field, Section};
use crate::shape::{Shape, TableKeys};

pub mod property_name;

/// Client properties that redrive sets itself, by the guarantee that depends on them. A name
/// that ends with a dot is a prefix.
const FORBIDDEN: [(&[&str], &str); 26] = [
    (
        &["bootstrap.servers", "metadata.broker.list"],
        "`kafka.bootstrap` sets the brokers for all clients",
    ),
    (
        &["group.id"],
        "offsets are committed to the group `<app>.<pipeline>`",
    ),
    (
        &["group.instance.id"],
        "`workers.static-membership` gives each member a unique instance id",
    ),
    (
        &["group.protocol", "group.remote.assignor"],
        "`kafka.protocol` selects the rebalance protocol",
    ),
    (
        &["partition.assignment.strategy"],
        "partitions are rebalanced cooperatively",
    ),
    (
        &["session.timeout.ms"],
        "`workers.session-timeout` is longer than any transaction",
    ),
    (
        &["heartbeat.interval.ms", "max.poll.interval.ms"],
        "a live member is never evicted from the group",
    ),
    (
        &[
            "enable.auto.commit",
            "auto.commit.interval.ms",
            "enable.auto.offset.store",
            "offset.store.method",
            "auto.commit.enable",
        ],
        "an offset is committed only in the transaction with its record's result",
    ),
    (
        &["message.max.bytes"],
        "only the broker limits the size of a record",
    ),
    (
        &["batch.size"],
        "a producer batch has room for the largest record",
    ),
    (
        &["topic.metadata.propagation.max.ms"],
        "a missing topic is detected and reported quickly",
    ),
    (
        &["auto.offset.reset"],
        "lost records are reported, never silently skipped",
    ),
    (
        &["isolation.level"],
        "records of aborted transactions are never read",
    ),
    (
        &["enable.partition.eof"],
        "the end of a partition is not treated as a record",
    ),
    (
        &["queued."],
        "the memory for prefetched records is limited per partition",
    ),
    (
        &["fetch.queue.backoff.ms"],
        "a paused partition resumes as soon as it is due",
    ),
    (
        &["transactional.id"],
        "a restarted worker fences its previous transactions",
    ),
    (
        &["transaction.timeout.ms"],
        "`workers.transaction-timeout` ends a transaction before its session",
    ),
    (
        &["enable.idempotence", "enable.gapless.guarantee"],
        "producer retries write no duplicates",
    ),
    (
        &["acks", "request.required.acks"],
        "a record counts as written when all in-sync replicas have it",
    ),
    (
        &[
            "max.in.flight",
            "max.in.flight.requests.per.connection",
            "queuing.strategy",
        ],
        "records are written in order",
    ),
    (
        &[
            "retries",
            "message.send.max.retries",
            "message.timeout.ms",
            "delivery.timeout.ms",
        ],
        "the producer retries until the transaction ends",
    ),
    (
        &["delivery.report.only.error"],
        "a transaction commits only after every record has a delivery report",
    ),
    (
        &["linger.ms", "queue.buffering.max.ms"],
        "a transaction commits as soon as it is complete",
    ),
    (
        &["partitioner"],
        "the output keeps records of one key in one partition, as the Java client does",
    ),
    (
        &["allow.auto.create.topics"],
        "a missing topic is reported, not auto-created with unsafe settings",
    ),
];

pub(crate) fn read(top: &Section<'_>) -> ParseResult<Kafka> {
    let section = KAFKA.section(top);
    let protocol = PROTOCOL.read(&section);
    let mut properties = BTreeMap::<String, Text>::new();
    let fields = PROPERTIES.section(&section).fields();
    // A plugin brings properties of its own.
    let has_plugins = fields
        .iter()
        .any(|field| field.name == "plugin.library.paths");
    for field in &fields {
        if let Ok(value) = property(field, has_plugins) {
            properties.insert(field.name.to_owned(), value);
        }
    }
    let security = properties
        .get("security.protocol")
        .map_or("PLAINTEXT", |text| &text.plain);
    let bootstrap = BOOTSTRAP
        .require(&section, "[\"localhost:9092\"]")
        .and_then(|field| bootstrap(&field, security));
    Ok(Kafka {
        bootstrap: bootstrap?,
        protocol,
        properties,
    })
}

/// Reads only `protocol`, on which the validation of the pipelines depends.
pub(crate) fn read_without_connection(top: &Section<'_>) -> ParseResult<Kafka> {
    Ok(Kafka {
        bootstrap: Vec::new(),
        protocol: PROTOCOL.read(&KAFKA.section(top)),
        properties: BTreeMap::new(),
    })
}

fn bootstrap(field: &Field<'_>, security_protocol: &str) -> ParseResult<Vec<String>> {
    let items = field.one_or_more();
    if items.is_empty() {
        return Err(field.report(
            Code::OutOfRange,
            format!("`{}` names no broker", field.path),
            "at least one: `[\"localhost:9092\"]`",
        ));
    }
    let brokers = |item: &Field<'_>| address::brokers(&item.resolved()?, security_protocol);
    Ok(collect_all(items.iter().map(brokers))?.concat())
}

/// The guarantee for which a client property is reserved, if it is.
pub(crate) fn guarantee_of(name: &str) -> Option<&'static str> {
    let is_this = |pattern: &&str| property_name::matches(pattern, name);
    let found = FORBIDDEN
        .iter()
        .find(|(names, _)| names.iter().any(is_this));
    found.map(|(_, guarantee)| *guarantee)
}

fn property(field: &Field<'_>, has_plugins: bool) -> ParseResult<Text> {
    if let Some(guarantee) = guarantee_of(field.name) {
        let message = format!(
            "client property `{}` is reserved, to ensure that {guarantee}",
            field.name
        );
        return Err(field.report_key(Code::ForbiddenProperty, message, "leave it out"));
    }
    let is_dotted = field.is_plain_table();
    if !has_plugins && !is_dotted {
        // A misspelt name may hold a password.
        let refuse = |reported| {
            field.parser.hide(&field.at);
            reported
        };
        field.parser.has_room().map_err(refuse)?;
        if let Some((message, hint)) = property_name::unknown_property_error(field.name) {
            return Err(refuse(field.report_key(Code::UnknownKey, message, hint)));
        }
    }
    if holds_secret(field.name) {
        return field.text();
    }
    if is_dotted {
        let message = format!("`{}` takes a value, found a table", field.path);
        let hint = "TOML reads dots as tables: write the name of a client property in quotes";
        return Err(field.report_key(Code::WrongType, message, hint));
    }
    let plain = match (field.value.as_integer(), field.value.as_bool()) {
        (Some(number), _) if number.radix() == 10 => number.to_string(),
        (_, Some(flag)) => flag.to_string(),
        _ => return field.text(),
    };
    Ok(Text {
        plain,
        shown: Shown::Plain,
    })
}

pub(crate) const KAFKA: Key = required(
    "kafka",
    &Shape::Table(&KAFKA_TABLE),
    "The Kafka connection.",
);

table!(
    const KAFKA_TABLE: TableKeys = TableKeys::new("kafka");

    const BOOTSTRAP: Key = required(
        "bootstrap",
        &Shape::OneOrMore(&Shape::Text),
        "The bootstrap servers, each as `host:port`. One string may hold several, separated by commas. A prefix such as `SASL_SSL://` must agree with `security.protocol`.",
    );

    const PROTOCOL: Setting<Protocol> = key(
        "protocol",
        &[("classic", Protocol::Classic), ("consumer", Protocol::Consumer)],
        r#"The consumer group protocol. `"consumer"` is KIP-848 and needs Kafka 4.0 or later. A rolling restart migrates a running group. Default: {default}."#,
    )
    .with_default("classic");

    const PROPERTIES: Key = key(
        "properties",
        &Shape::ClientProperties,
        r#"librdkafka properties, with quoted names: `"security.protocol" = "SASL_SSL"`. They include [TLS and SASL](../operations/security.md). Default: empty."#,
    );
);
