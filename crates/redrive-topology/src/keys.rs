//! The keys of the top-level table, `[defaults]` and `[pipeline.NAME]`.
//!
//! The keys of every other table are defined next to its parser. The compiler checks key names
//! against these tables, and [`crate::schema`] and the key tables of `docs/reference/topology.md` are
//! generated from them.

use crate::dead_letter::DEAD_LETTER;
use crate::failure::FAILURE;
use crate::filter::FILTER;
use crate::handler::HANDLER;
use crate::http::HTTP;
use crate::kafka::KAFKA;
use crate::limits::LIMITS;
use crate::order::ORDER;
use crate::payload::SCHEMA_ID;
use crate::pipeline::{DUE, IDENTITY, START};
use crate::registry::REGISTRY;
use crate::retry::RETRY;
use crate::setting::{Setting, Sizes, size};
use crate::shape::Shape::{AnyOf, Edition, List, Map, OneOrMore, Table, Text, Timestamp, Words};
use crate::shape::{Key, OFF, TableKeys, key, required};
use crate::telemetry::{LOG, TRACING};
use crate::tenants::TENANTS;
use crate::topics::TOPICS;
use crate::workers::WORKERS;
use crate::{payload, pipeline};

/// An idle process takes about half of the minimum.
pub(crate) const MEMORY_BUDGET: Setting<Sizes> = size(
    "memory-budget",
    64 << 20..=1 << 40,
    "The [memory](../operations/memory.md) of one process, shared by its workers: {min} to {max}. Without a cgroup limit the default is 1GiB, or 128MiB per worker if that is more. Default: half of the cgroup's memory limit.",
);

pub(crate) const TOP: TableKeys = TableKeys {
    id: "topology",
    keys: &[
        required(
            "edition",
            Edition,
            "The version of the file's format. A deployment that has run without it needs an [upgrade step](../operations/editions.md).",
        ),
        required(
            "app",
            Text,
            "Prefix of redrive's topics, consumer groups and transactional ids: letters, digits, `-` and `_`.",
        ),
        MEMORY_BUDGET.key(),
        required("kafka", Table(&KAFKA), "The Kafka connection."),
        key(
            "http",
            Table(&HTTP),
            "Listeners for probes, metrics, the web UI and the admin API.",
        ),
        key("log", Table(&LOG), "The log level."),
        key("tracing", Table(&TRACING), "OpenTelemetry span export."),
        key(
            "schema-registry",
            Table(&REGISTRY),
            "The schema registry connection.",
        ),
        key(
            "defaults",
            Table(&DEFAULTS),
            "Default settings for all pipelines.",
        ),
        required(
            "pipeline",
            Map(&Table(&PIPELINE)),
            "One `[pipeline.NAME]` per pipeline. Names allow the same characters as `app`.",
        ),
    ],
};
pub(crate) const DEFAULTS: TableKeys = TableKeys {
    id: "defaults",
    keys: &[
        START_KEY,
        payload::DECODE.key(),
        payload::DECODE_KEY.key(),
        UNWRAP_KEY,
        HANDLER_KEY,
        IDENTITY_KEY,
        ORDER_TABLE_KEY,
        RETRY_KEY,
        FAILURE_KEY,
        LIMITS_KEY,
        DUE_KEY,
        pipeline::EXPIRES_AFTER.key(),
        DEAD_LETTER_KEY,
        TOPICS_KEY,
        WORKERS_KEY,
    ],
};
pub(crate) const PIPELINE: TableKeys = TableKeys {
    id: "pipeline",
    keys: &[
        key(
            "source",
            Text,
            "The topic to consume. Required without `sources`.",
        ),
        key(
            "sources",
            OneOrMore(&Text),
            "[Several topics](#several-sources) to consume instead of `source`: names, or globs in which `*` stands for any characters.",
        ),
        key(
            "exclude-sources",
            OneOrMore(&Text),
            "Names or globs of topics that `sources` does not match. Default: `[]`.",
        ),
        START_KEY,
        key(
            "output",
            Text,
            "The topic for the handler's results. Without it, results are discarded.",
        ),
        key(
            "outputs",
            Map(&Text),
            "Additional output topics by name, for [HTTP](http-handler.md#several-outputs) and [Rust](rust-handler.md) handlers. Default: empty.",
        ),
        key(
            "filter",
            Table(&FILTER),
            "Only records that match this condition reach the handler.",
        ),
        payload::DECODE.key(),
        payload::DECODE_KEY.key(),
        UNWRAP_KEY,
        key(
            "null-means-unchanged",
            OneOrMore(&Text),
            "Columns, as `column` or `table.column`, in which the null of a Debezium update [stands for an unchanged value](unwrap.md#columns-without-a-placeholder). Default: `[]`.",
        ),
        key(
            "decode-schemas",
            OneOrMore(&Text),
            r#"Avro schemas for single-object encoding: `[{ file = "order.avsc" }]`. Each may use the types of earlier ones. Default: `[]`."#,
        ),
        payload::SCHEMA_VALIDATION.key(),
        payload::AVRO_ROOT_BYTES.key(),
        payload::AVRO_UNION_NAMES.key(),
        payload::ENCODE.key(),
        key(
            "encode-schema",
            AnyOf(&[Words(&["latest"]), Table(&SCHEMA_ID), Text]),
            r#"The registered schema to encode with: the subject's latest version, a schema id, or the text of an Avro schema. Default: `"latest"`."#,
        ),
        key(
            "subject",
            Text,
            "The registry subject of that schema. Default: from `subject-strategy`.",
        ),
        payload::SUBJECT_STRATEGY.key(),
        HANDLER_KEY,
        IDENTITY_KEY,
        ORDER_TABLE_KEY,
        RETRY_KEY,
        FAILURE_KEY,
        LIMITS_KEY,
        key(
            "tenants",
            Table(&TENANTS),
            "Isolates the [tenants](tenants.md) that share the source from each other.",
        ),
        DUE_KEY,
        pipeline::EXPIRES_AFTER.key(),
        DEAD_LETTER_KEY,
        TOPICS_KEY,
        WORKERS_KEY,
    ],
};

// Keys that several tables have.
const START_KEY: Key = key(
    "start",
    AnyOf(&[Words(&["earliest", "latest"]), Timestamp, Table(&START)]),
    "Where to start if the group has no committed offset. Required.",
);
const UNWRAP_KEY: Key = key(
    "unwrap",
    Words(&["connect", "debezium", "off"]),
    r#"[Removes the envelope](unwrap.md) of Kafka Connect or Debezium, so that the handler receives the row as JSON. Default: `"off"`."#,
);
const HANDLER_KEY: Key = key(
    "handler",
    Table(&HANDLER),
    "The handler that processes each record: exactly one of `http`, `passthrough`, `rust` and `consumer`. Required.",
);
const IDENTITY_KEY: Key = key(
    "identity",
    Table(&IDENTITY),
    "Where a record's event id and operation id come from.",
);
const ORDER_TABLE_KEY: Key = key(
    "order",
    Table(&ORDER),
    "The order key and the version guard.",
);
const RETRY_KEY: Key = key(
    "retry",
    Table(&RETRY),
    "The retry schedule, the deadline and in-place retries. Required.",
);
const FAILURE_KEY: Key = key(
    "failure",
    List(&Table(&FAILURE)),
    "Rules that classify failures. The first matching rule applies. Default: `[]`.",
);
const LIMITS_KEY: Key = key(
    "limits",
    Table(&LIMITS),
    "The rate limit, the circuit breaker and the dead letter flood limit.",
);
const DUE_KEY: Key = key(
    "due",
    AnyOf(&[Table(&DUE), OFF]),
    r#"Delayed delivery: the record waits in the tiers until the time in this header, as text: epoch milliseconds, epoch seconds of ten digits, or RFC 3339. A missing or past time means no delay. Any other number below 13 digits, except 0, gives a [warning](../operations/lag.md#data-warnings). An invalid time, or one more than 366 days ahead, makes a dead letter `bad-control-header`. Default: `"off"`."#,
);
const DEAD_LETTER_KEY: Key = key(
    "dead-letter",
    Table(&DEAD_LETTER),
    "Settings of the dead letter topic (DLQ).",
);
const TOPICS_KEY: Key = key(
    "topics",
    Table(&TOPICS),
    "The replication, retention and names of the topics that redrive creates.",
);
const WORKERS_KEY: Key = key(
    "workers",
    Table(&WORKERS),
    "Threads, in-flight limits and Kafka timeouts.",
);
