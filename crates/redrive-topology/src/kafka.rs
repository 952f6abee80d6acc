//! Parses `[kafka]`, and rejects client properties that redrive's guarantees depend on.

use std::collections::BTreeMap;

use toml::de::DeValue;

use crate::address;
use crate::code::Code;
use crate::model::{Kafka, Protocol, Shown, Text};
use crate::parser::{ParseResult, Parser};
use crate::secret::holds_secret;
use crate::section::{Field, Section};
use crate::setting::{WordKey, word};
use crate::shape::{Shape, TableKeys, key, required};

pub mod property_name;

/// Client properties that redrive sets itself, each with the guarantee that depends on it. A name
/// that ends with a dot is a prefix.
const FORBIDDEN: [(&str, &str); 41] = [
    (
        "bootstrap.servers",
        "`kafka.bootstrap` sets the brokers for all clients",
    ),
    (
        "metadata.broker.list",
        "`kafka.bootstrap` sets the brokers for all clients",
    ),
    (
        "group.id",
        "offsets are committed to the group `<app>.<pipeline>`",
    ),
    (
        "group.instance.id",
        "`workers.static-membership` gives each member a unique instance id",
    ),
    (
        "group.protocol",
        "`kafka.protocol` selects the rebalance protocol",
    ),
    (
        "group.remote.assignor",
        "`kafka.protocol` selects the rebalance protocol",
    ),
    (
        "partition.assignment.strategy",
        "partitions are rebalanced cooperatively",
    ),
    (
        "session.timeout.ms",
        "`workers.session-timeout` is longer than any transaction",
    ),
    (
        "heartbeat.interval.ms",
        "a live member is never evicted from the group",
    ),
    (
        "max.poll.interval.ms",
        "a live member is never evicted from the group",
    ),
    (
        "enable.auto.commit",
        "an offset is committed only in the transaction with its record's result",
    ),
    (
        "auto.commit.interval.ms",
        "an offset is committed only in the transaction with its record's result",
    ),
    (
        "enable.auto.offset.store",
        "an offset is committed only in the transaction with its record's result",
    ),
    (
        "offset.store.method",
        "an offset is committed only in the transaction with its record's result",
    ),
    (
        "auto.commit.enable",
        "an offset is committed only in the transaction with its record's result",
    ),
    (
        "message.max.bytes",
        "only the broker limits the size of a record",
    ),
    (
        "batch.size",
        "a producer batch has room for the largest record",
    ),
    (
        "topic.metadata.propagation.max.ms",
        "a missing topic is detected and reported quickly",
    ),
    (
        "auto.offset.reset",
        "lost records are reported, never silently skipped",
    ),
    (
        "isolation.level",
        "records of aborted transactions are never read",
    ),
    (
        "enable.partition.eof",
        "the end of a partition is not treated as a record",
    ),
    (
        "queued.",
        "the memory for prefetched records is limited per lane",
    ),
    (
        "fetch.queue.backoff.ms",
        "a paused lane resumes as soon as it is due",
    ),
    (
        "transactional.id",
        "a restarted worker fences its previous transactions",
    ),
    (
        "transaction.timeout.ms",
        "`workers.transaction-timeout` ends a transaction before its session",
    ),
    ("enable.idempotence", "producer retries write no duplicates"),
    (
        "enable.gapless.guarantee",
        "producer retries write no duplicates",
    ),
    (
        "acks",
        "a record counts as written when all in-sync replicas have it",
    ),
    (
        "request.required.acks",
        "a record counts as written when all in-sync replicas have it",
    ),
    ("max.in.flight", "records are written in order"),
    (
        "max.in.flight.requests.per.connection",
        "records are written in order",
    ),
    ("retries", "the producer retries until the transaction ends"),
    (
        "message.send.max.retries",
        "the producer retries until the transaction ends",
    ),
    (
        "message.timeout.ms",
        "the producer retries until the transaction ends",
    ),
    (
        "delivery.timeout.ms",
        "the producer retries until the transaction ends",
    ),
    (
        "delivery.report.only.error",
        "a transaction commits only after every record has a delivery report",
    ),
    (
        "linger.ms",
        "a transaction commits as soon as it is complete",
    ),
    (
        "queue.buffering.max.ms",
        "a transaction commits as soon as it is complete",
    ),
    ("queuing.strategy", "records are written in order"),
    (
        "partitioner",
        "the output keeps records of one key in one partition, as the Java client does",
    ),
    (
        "allow.auto.create.topics",
        "a missing topic is reported, not auto-created with unsafe settings",
    ),
];

const PROTOCOLS: [(&str, Protocol); 2] = [
    ("classic", Protocol::Classic),
    ("consumer", Protocol::Consumer),
];

pub(crate) fn read(parser: &Parser<'_>, top: &Section<'_>) -> ParseResult<Kafka> {
    let section = top.section(parser, "kafka", KAFKA);
    let protocol = protocol(parser, &section);
    let mut properties = BTreeMap::<String, Text>::new();
    let fields = section.open_section(parser, "properties").fields();
    // A plugin brings properties of its own.
    let has_plugins = fields
        .iter()
        .any(|field| field.name == "plugin.library.paths");
    for field in &fields {
        if let Ok(value) = property(parser, field, has_plugins) {
            properties.insert(field.name.to_owned(), value);
        }
    }
    let security = properties
        .get("security.protocol")
        .map_or("PLAINTEXT", |text| &text.plain);
    let bootstrap = section
        .required(parser, "bootstrap", "bootstrap = [\"localhost:9092\"]")
        .and_then(|field| bootstrap(parser, &field, security));
    Ok(Kafka {
        bootstrap: bootstrap?,
        protocol,
        properties,
    })
}

/// Reads only `protocol`, on which the validation of the pipelines depends.
pub(crate) fn read_without_connection(
    parser: &Parser<'_>,
    top: &Section<'_>,
) -> ParseResult<Kafka> {
    Ok(Kafka {
        bootstrap: Vec::new(),
        protocol: protocol(parser, &top.section(parser, "kafka", KAFKA)),
        properties: BTreeMap::new(),
    })
}

fn protocol(parser: &Parser<'_>, section: &Section<'_>) -> Protocol {
    PROTOCOL.read(parser, section)
}

fn bootstrap(
    parser: &Parser<'_>,
    field: &Field<'_>,
    security_protocol: &str,
) -> ParseResult<Vec<String>> {
    let items = field.one_or_more(parser);
    if items.is_empty() {
        return Err(parser.report_with_hint(
            Code::OutOfRange,
            &field.at,
            format!("`{}` names no broker", field.path),
            "at least one: `[\"localhost:9092\"]`",
        ));
    }
    let brokers: Vec<ParseResult<Vec<String>>> = items
        .iter()
        .map(|item| {
            item.resolved(parser)
                .and_then(|resolved| address::brokers(parser, &resolved, security_protocol))
        })
        .collect();
    brokers
        .into_iter()
        .collect::<ParseResult<Vec<_>>>()
        .map(|brokers| brokers.concat())
}

fn property(parser: &Parser<'_>, field: &Field<'_>, has_plugins: bool) -> ParseResult<Text> {
    if let Some((_, guarantee)) = FORBIDDEN
        .iter()
        .find(|(name, _)| property_name::matches(name, field.name))
    {
        let message = format!(
            "client property `{}` is reserved, to ensure that {guarantee}",
            field.name
        );
        return Err(parser.report_with_hint(
            Code::ForbiddenProperty,
            &field.key_at,
            message,
            "leave it out",
        ));
    }
    let is_dotted = field.value.is_table() && !field.is_reference();
    if !has_plugins && !is_dotted {
        // A misspelt name may hold a password.
        let refuse = |reported| {
            parser.hide(&field.at);
            reported
        };
        parser.has_room().map_err(refuse)?;
        if let Some((message, hint)) = property_name::unknown_property_error(field.name) {
            return Err(refuse(parser.report_with_hint(
                Code::UnknownKey,
                &field.key_at,
                message,
                hint,
            )));
        }
    }
    let plain = |text: String| {
        Ok(Text {
            plain: text,
            shown: Shown::Plain,
        })
    };
    match field.value {
        _ if holds_secret(field.name) => field.text(parser),
        DeValue::Integer(number) if number.radix() == 10 => plain(number.to_string()),
        DeValue::Boolean(flag) => plain(flag.to_string()),
        DeValue::Table(_) if is_dotted => Err(parser.report_with_hint(
            Code::WrongType,
            &field.key_at,
            format!("`{}` takes a value, found a table", field.path),
            "TOML reads dots as tables: write the name of a client property in quotes",
        )),
        DeValue::String(_)
        | DeValue::Integer(_)
        | DeValue::Float(_)
        | DeValue::Datetime(_)
        | DeValue::Array(_)
        | DeValue::Table(_) => field.text(parser),
    }
}

const PROTOCOL: WordKey<Protocol> = word(
    "protocol",
    &PROTOCOLS,
    r#"The consumer group protocol. `"consumer"` is KIP-848 and needs Kafka 4.0 or later. A rolling restart migrates a running group. Default: {default}."#,
)
.with_default(Protocol::Classic);

pub(crate) const KAFKA: TableKeys = TableKeys {
    id: "kafka",
    keys: &[
        required(
            "bootstrap",
            Shape::OneOrMore(&Shape::Text),
            "The bootstrap servers, each as `host:port`. One string may hold several, separated by commas. A prefix such as `SASL_SSL://` must agree with `security.protocol`.",
        ),
        PROTOCOL.key(),
        key(
            "properties",
            Shape::ClientProperties,
            r#"librdkafka properties, with quoted names: `"security.protocol" = "SASL_SSL"`. They include [TLS and SASL](../operations/security.md). Default: empty."#,
        ),
    ],
};
