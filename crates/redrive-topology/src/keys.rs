//! The valid keys of each table in a topology file, with their value shapes and descriptions.
//!
//! The compiler checks key names against these tables, and [`crate::schema`] and the key tables of
//! `docs/topology.md` are generated from them. The parsers apply the defaults and the ranges.

use crate::shape::Shape::{
    AnyOf, Boolean, Choice, ClientProperties, Duration, Edition, Fraction, Integer, List, Literal,
    Map, OneOrMore, OpenTable, Rate, Recursive, Size, Table, TableWithTiers, Text, Timestamp,
    Words,
};
use crate::shape::{Key, Shape, TableKeys, key, required};

pub(crate) const TOP: TableKeys = TableKeys {
    id: "topology",
    keys: &[
        key(
            "edition",
            Edition,
            "Selects a set of defaults. Use 2 for new topologies. Default: `1`.",
        ),
        required(
            "app",
            Text,
            "Prefix of redrive's topics, consumer groups and transactional ids: letters, digits, `-` and `_`.",
        ),
        key(
            "memory-budget",
            Size,
            "The [memory](memory.md) of one process, shared by its workers: 64MiB to 1024GiB. Without a cgroup limit the default is 1GiB, or 128MiB per worker if that is more. Default: half of the cgroup's memory limit.",
        ),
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
pub(crate) const KAFKA: TableKeys = TableKeys {
    id: "kafka",
    keys: &[
        required(
            "bootstrap",
            OneOrMore(&Text),
            "The bootstrap servers, each as `host:port`. One string may hold several, separated by commas. A prefix such as `SASL_SSL://` must agree with `security.protocol`.",
        ),
        key(
            "protocol",
            Words(&["classic", "consumer"]),
            r#"The consumer group protocol. `"consumer"` is KIP-848 and needs Kafka 4.0 or later. A rolling restart migrates a running group. Default: `"classic"`."#,
        ),
        key(
            "properties",
            ClientProperties,
            r#"librdkafka properties, with quoted names: `"security.protocol" = "SASL_SSL"`. For TLS and SASL, see [security.md](security.md). Default: empty."#,
        ),
    ],
};
pub(crate) const HTTP: TableKeys = TableKeys {
    id: "http",
    keys: &[
        key(
            "listen",
            Text,
            r#"The address that serves `/live`, `/ready`, `/metrics` and the [web UI](lag.md). Default: `"0.0.0.0:9400"`."#,
        ),
        key(
            "admin-listen",
            AnyOf(&[Text, OFF]),
            r#"The address of the [admin API](admin-http.md), which reads and replays dead letters. A non-loopback address needs `tokens-file`. Default: `"127.0.0.1:9401"`, if that port is free."#,
        ),
        key(
            "tokens-file",
            Text,
            "The path of the file with the tokens and roles for the admin API.",
        ),
        key(
            "compat",
            Boolean,
            "Also exports the lag of due records as `kafka_consumergroup_group_lag` and `kafka_consumergroup_group_lag_seconds`, for existing dashboards and autoscalers. Default: `false`.",
        ),
    ],
};
pub(crate) const DEFAULTS: TableKeys = TableKeys {
    id: "defaults",
    keys: &[
        START_KEY,
        DECODE_KEY,
        DECODE_KEY_KEY,
        UNWRAP_KEY,
        HANDLER_KEY,
        IDENTITY_KEY,
        ORDER_TABLE_KEY,
        RETRY_KEY,
        FAILURE_KEY,
        LIMITS_KEY,
        DUE_KEY,
        EXPIRES_AFTER_KEY,
        DEAD_LETTER_KEY,
        TOPICS_KEY,
        WORKERS_KEY,
    ],
};
pub(crate) const PIPELINE: TableKeys = TableKeys {
    id: "pipeline",
    keys: &[
        required("source", Text, "The topic to consume."),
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
        DECODE_KEY,
        DECODE_KEY_KEY,
        UNWRAP_KEY,
        key(
            "decode-schemas",
            OneOrMore(&Text),
            r#"Avro schemas for single-object encoding: `[{ file = "order.avsc" }]`. Each may use the types of earlier ones. Default: `[]`."#,
        ),
        key(
            "schema-validation",
            Boolean,
            r#"`false` reads `"json-schema"` keys and values without fetching their schemas or validating them. Default: `true`."#,
        ),
        key(
            "encode",
            Words(&["raw", "avro"]),
            r#"`"avro"` [converts the handler's JSON response to Avro](payloads.md#avro-for-the-output). Default: `"raw"`."#,
        ),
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
        key(
            "subject-strategy",
            Words(&["topic", "record", "topic-record"]),
            r#"The subject is `<output>-value`, `<record>` or `<output>-<record>`, where `<record>` is the full record name in `encode-schema`. Default: `"topic"`."#,
        ),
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
        EXPIRES_AFTER_KEY,
        DEAD_LETTER_KEY,
        TOPICS_KEY,
        WORKERS_KEY,
    ],
};
pub(crate) const START: TableKeys = TableKeys {
    id: "start",
    keys: &[required(
        "group",
        Text,
        "Starts at the committed offsets of this consumer group.",
    )],
};
pub(crate) const SCHEMA_ID: TableKeys = TableKeys {
    id: "schema-id",
    keys: &[required("id", Integer, "The schema's id in the registry.")],
};
pub(crate) const DUE: TableKeys = TableKeys {
    id: "due",
    keys: &[required(
        "header",
        Text,
        "The header with the due time, in epoch milliseconds or RFC 3339.",
    )],
};
pub(crate) const HANDLER: TableKeys = TableKeys {
    id: "handler",
    keys: &[
        key(
            "http",
            Table(&HANDLER_HTTP),
            "Sends each record to an [HTTP endpoint](http-handler.md).",
        ),
        key(
            "passthrough",
            Table(&HANDLER_PASSTHROUGH),
            "Returns the record's value as the result, for tests and demos.",
        ),
        key(
            "rust",
            Table(&HANDLER_RUST),
            "Calls a [Rust handler](rust-handler.md).",
        ),
    ],
};
pub(crate) const HANDLER_HTTP: TableKeys = TableKeys {
    id: "handler-http",
    keys: &[
        key(
            "url",
            Text,
            "The handler's URL: `http://` or `https://`, without a user or password. Required.",
        ),
        key(
            "timeout",
            Duration,
            r#"The timeout of one call: 1ms to 1h. Default: `"5s"`; edition 2: `"30s"`."#,
        ),
        key(
            "concurrency",
            Integer,
            "The maximum number of concurrent calls per worker: 1 to 10000. Default: `64`.",
        ),
        key(
            "adaptive-concurrency",
            Boolean,
            "[Adapts the limit](backpressure.md#adaptive-concurrency) to the handler, up to `concurrency`. `false` fixes it at `concurrency`. Default: `true`.",
        ),
        key(
            "max-connection-age",
            AnyOf(&[Duration, OFF]),
            r#"A connection is replaced after 50% to 100% of this time: 1ms to 1h. Default: `"20s"`."#,
        ),
        key(
            "max-response-size",
            Size,
            "The largest response body after decompression: up to 95MiB. Default: 16 times the output topic's `max.message.bytes` at startup, and at least 1 MiB.",
        ),
        key(
            "cloudevents",
            Words(&["wrap", "forward"]),
            r#"Whether a record that is already a [CloudEvent](http-handler.md#cloudevents) is sent with redrive's attributes or its own. Default: `"wrap"`; edition 2: `"forward"`."#,
        ),
        key(
            "output-headers",
            Words(&["copy", "describe-response"]),
            r#"The [headers of the output record](http-handler.md#output-records). Default: `"copy"`; edition 2: `"describe-response"`."#,
        ),
        key(
            "protocol",
            Words(&["http1", "http2"]),
            r#"HTTP/1.1 with keep-alive, or [HTTP/2](performance.md#http2) on one connection. There is no negotiation, so the servers of `url` and `verify` must support it. Default: `"http1"`."#,
        ),
        key(
            "headers",
            Map(&Text),
            "Headers for every call. Default: empty.",
        ),
        key(
            "token",
            Text,
            "A bearer token for `Authorization`, from `env` or `file`. A token from a `file` is read again when the handler returns 401.",
        ),
        CA_FILE_KEY,
        CERT_FILE_KEY,
        KEY_FILE_KEY,
        OAUTH2_KEY,
        PROXY_KEY,
        key(
            "signing-secrets",
            OneOrMore(&Text),
            "Secrets for [Standard Webhooks signatures](handler-logins.md#signatures), from `env` or `file`.",
        ),
        BATCH_KEY,
        key(
            "routes",
            List(&Table(&ROUTE)),
            "Methods and URLs by condition. The first match applies; other records go to `url`. Default: `[]`.",
        ),
        key(
            "forward-headers",
            List(&Text),
            r#"Record headers to send as HTTP headers, case-insensitive. `"x-*"` and `"*"` match by prefix. Default: `[]`."#,
        ),
        key(
            "trace-context",
            Boolean,
            "Sends [`traceparent` and `tracestate`](tracing.md). Default: `true`.",
        ),
        key(
            "body",
            AnyOf(&[Words(&["raw", "json"]), Choice(&BODY_PART)]),
            r#"Whether the handler receives the value's bytes, the [decoded value as JSON](payloads.md#json-for-the-handler), or [a part of it](routing.md#sending-a-part-of-the-value). Default: `"raw"`."#,
        ),
        key(
            "code",
            Text,
            "A JSON pointer to a business code (a string or a number) in the response body. [Failure rules](#pipelinenamefailure) match it, and `redrive-detail` shows it. A body that is not JSON or exceeds `max-response-size` has no code.",
        ),
        key(
            "verify",
            AnyOf(&[Table(&VERIFY), OFF]),
            r#"An endpoint that reports whether a call with an unknown outcome took effect. Default: `"off"`."#,
        ),
    ],
};
pub(crate) const BATCH: TableKeys = TableKeys {
    id: "batch",
    keys: &[
        key(
            "max-records",
            Integer,
            "The most records in one call: 1 to 10000. Default: `100`.",
        ),
        key(
            "max-bytes",
            Size,
            r#"The size limit of one request: 1KiB to 256MiB. A larger record is sent alone. Default: `"1MiB"`."#,
        ),
        key(
            "max-wait",
            Duration,
            r#"How long a record waits for its batch to fill: 0ms to 1m. Default: `"10ms"`."#,
        ),
    ],
};
pub(crate) const BODY_PART: TableKeys = TableKeys {
    id: "body-part",
    keys: &[JSON_KEY],
};
pub(crate) const ROUTE: TableKeys = TableKeys {
    id: "route",
    keys: &[
        key(
            "when",
            Table(&FILTER),
            "Which records take this route. Default: every record.",
        ),
        key(
            "method",
            Words(&METHODS),
            r#"The HTTP method. GET and DELETE send no body. Default: `"POST"`."#,
        ),
        required(
            "url",
            Text,
            "A URL or a path, which may have placeholders such as `{key}`, `{key:/id}`, `{header:NAME}` and `{json:/id}`. A path replaces the path and query of the handler's `url`.",
        ),
        key(
            "success-statuses",
            OneOrMore(&Integer),
            "Statuses from 300 to 499 that count as a success without an output.",
        ),
    ],
};
pub(crate) const FILTER: TableKeys = TableKeys {
    id: "filter",
    keys: &[
        key(
            "exact",
            Table(&OPERANDS),
            "Each part of the record equals its text.",
        ),
        key(
            "prefix",
            Table(&OPERANDS),
            "Each part of the record starts with its text.",
        ),
        key(
            "suffix",
            Table(&OPERANDS),
            "Each part of the record ends with its text.",
        ),
        key("tombstone", Boolean, "Whether the value is null."),
        key(
            "all",
            List(&Recursive("filter")),
            "All of these conditions hold.",
        ),
        key(
            "any",
            List(&Recursive("filter")),
            "At least one of these conditions holds.",
        ),
        key("not", Recursive("filter"), "This condition does not hold."),
    ],
};
pub(crate) const OPERANDS: TableKeys = TableKeys {
    id: "operands",
    keys: &[
        key(
            "key",
            AnyOf(&[OPERAND, Map(&OPERAND)]),
            "The text for the record key, or texts by JSON pointer into the decoded key. A list matches any of its texts.",
        ),
        key("header", Map(&OPERAND), "Texts by header name."),
        key(
            "json",
            Map(&OPERAND),
            "Texts by JSON pointer, such as `\"/status\"`.",
        ),
        key(
            "avro",
            Map(&OPERAND),
            "Texts by Avro path, such as `\"order.status\"`.",
        ),
    ],
};
pub(crate) const OAUTH2: TableKeys = TableKeys {
    id: "oauth2",
    keys: &[
        key(
            "token-url",
            Text,
            "The URL of the token endpoint. Required.",
        ),
        key("client-id", Text, "The client's id. Required."),
        key(
            "client-secret",
            Text,
            r#"The client's secret, as `{ env = "…" }` or `{ file = "…" }`. Required without `cert-file`."#,
        ),
        key(
            "client-auth",
            Words(&["basic", "body"]),
            r#"Whether the id and the secret are sent in the `Authorization` header or in the form. Default: `"basic"`."#,
        ),
        key("scopes", OneOrMore(&Text), "The requested scopes."),
        key(
            "parameters",
            Map(&Text),
            "Further form parameters, such as `audience`. Default: empty.",
        ),
    ],
};
pub(crate) const PROXY: TableKeys = TableKeys {
    id: "proxy",
    keys: &[
        required("url", Text, "The proxy's URL, such as `http://proxy:3128`."),
        key("user", Text, "The user name for basic authentication."),
        key(
            "password",
            Text,
            "The password for basic authentication, as `{ env = \"…\" }` or `{ file = \"…\" }`.",
        ),
    ],
};
pub(crate) const VERIFY: TableKeys = TableKeys {
    id: "verify",
    keys: &[
        key(
            "url",
            Text,
            "The endpoint's URL, which must have `{operation-id}` in its path or query. The id is percent-encoded, except for letters, digits and `-._~`. Required.",
        ),
        key(
            "method",
            Words(&["GET", "POST"]),
            r#"The HTTP method. No body is sent. Default: `"GET"`."#,
        ),
        key(
            "timeout",
            Duration,
            "The timeout of one request: 1ms to 1h. Default: the handler's.",
        ),
        key(
            "applied",
            OneOrMore(&Integer),
            "Statuses that mean that the call took effect. This response replaces the call's response: its body is the output, and rules for 2xx apply to it. Default: `[200, 204]`.",
        ),
        key(
            "not-applied",
            OneOrMore(&Integer),
            "Statuses that mean that the call did not take effect and never will, so redrive may repeat it. Default: `[404]`.",
        ),
        key(
            "pending",
            OneOrMore(&Integer),
            "Statuses that mean that the outcome is not decided yet. redrive asks again after the first tier's delay, until the deadline. This does not count as an attempt. Default: `[202]`.",
        ),
    ],
};
pub(crate) const HANDLER_PASSTHROUGH: TableKeys = TableKeys {
    id: "handler-passthrough",
    keys: &[
        key(
            "fail",
            List(&Table(&FAIL)),
            "Injects failures. The first matching rule applies. Default: `[]`.",
        ),
        BODY_KEY,
    ],
};
pub(crate) const FAIL: TableKeys = TableKeys {
    id: "fail",
    keys: &[
        key(
            "key-prefix",
            Text,
            r#"Matches records whose key starts with this. An empty prefix matches all. Default: `""`."#,
        ),
        key(
            "attempts",
            Integer,
            "Fails up to and including this attempt. Default: all.",
        ),
        key(
            "class",
            CLASS,
            r#"The failure class. Default: `"transient"`."#,
        ),
        required(
            "reason",
            Text,
            "The failure reason: 1 to 64 characters from `a-z`, `0-9` and `-`.",
        ),
        key(
            "after",
            Duration,
            r#"The delay before the failure: 0ms to 1h. Default: `"0ms"`."#,
        ),
    ],
};
pub(crate) const HANDLER_RUST: TableKeys = TableKeys {
    id: "handler-rust",
    keys: &[
        key(
            "name",
            Text,
            "The name under which the program registers the handler. Required.",
        ),
        BATCH_KEY,
        BODY_KEY,
    ],
};
pub(crate) const IDENTITY: TableKeys = TableKeys {
    id: "identity",
    keys: &[
        key(
            "event-id",
            Choice(&IDENTITY_SOURCE),
            "The header, JSON pointer or [Avro path](payloads.md#places) of the id that identifies the record. A record without a value there gets the default id. Default: the default id.",
        ),
        key(
            "operation-id",
            Choice(&IDENTITY_SOURCE),
            "The location of the id that identifies the business operation. It is the idempotency key of every attempt. A record without a value there becomes a dead letter `no-operation-id`. Default: the event id.",
        ),
        key(
            "default-id",
            Words(&["origin", "unique"]),
            r#"`"origin"` is `topic/partition/offset`. `"unique"` adds a [hash of the record](http-handler.md#idempotency-keys). Default: `"origin"`; edition 2: `"unique"`."#,
        ),
    ],
};
pub(crate) const IDENTITY_SOURCE: TableKeys = TableKeys {
    id: "identity-source",
    keys: &[HEADER_KEY, JSON_KEY, AVRO_KEY],
};
pub(crate) const ORDER: TableKeys = TableKeys {
    id: "order",
    keys: &[
        key(
            "key",
            AnyOf(&[Words(&["record-key", "partition"]), Choice(&ORDER_KEY)]),
            r#"The ordering key, which can come from a JSON pointer or an Avro path. Records with the same key are handled one at a time. `"partition"` treats a whole partition as one key. Default: `"record-key"`."#,
        ),
        key(
            "co-partitioned",
            Boolean,
            "Confirms that all records of an ordering key are in one source partition. Required if `key` comes from the value, because redrive cannot check it and does not order across partitions. Default: `false`.",
        ),
        key(
            "version",
            AnyOf(&[Words(&["offset"]), OneOrMore(&Choice(&VERSION_SOURCE))]),
            "[`\"offset\"`](ordering.md#the-offset-as-the-version), or the header, JSON pointer or [Avro path](payloads.md#places) of the record's version. With a list of up to 32, the first location that the record has is used. Required with a guard.",
        ),
        key(
            "version-precision",
            Words(&["milliseconds", "microseconds"]),
            r#"The precision of versions that are timestamps, with `guard = "latest"`. Read [how to change it](topology-changes.md#change-the-precision-of-versions) first. Default: `"milliseconds"`."#,
        ),
        key(
            "guard",
            Words(&["none", "latest", "contiguous"]),
            r#"`"latest"` handles only versions newer than the applied one. `"contiguous"` handles only the next version, and holds later ones. Default: `"none"`."#,
        ),
        key(
            "equal",
            Words(&["conflict", "apply", "drop"]),
            r#"Under `"latest"`, a record with the applied version but another value becomes a dead letter `version-conflict`, is handled, or is dropped. An identical value is always dropped. Default: `"conflict"`."#,
        ),
        key(
            "tombstone-without-version",
            Words(&["dead-letter", "next"]),
            r#"Under `"latest"`, a tombstone without a version becomes a dead letter `no-version`, or [takes the next version](ordering.md#tombstones-without-a-version). Default: `"dead-letter"`."#,
        ),
        key(
            "stale-output",
            Text,
            "The topic for the records that are dropped as older than the applied or attempted version, but not duplicates. They have `redrive-version` and the [headers](#headers) of a dead letter, except class, reason and case.",
        ),
        key(
            "gap-timeout",
            Duration,
            r#"How long a held version waits for earlier ones before it becomes a dead letter `version-gap`: 1ms to 366d. Only time in which the task is processing counts. Required with `"contiguous"`."#,
        ),
        key(
            "first",
            AnyOf(&[Words(&["any"]), Integer]),
            r#"The first version of a key under `"contiguous"`. `"any"` takes the first that arrives. Default: `"any"`."#,
        ),
        key(
            "while-retrying",
            Words(&["overtake", "park"]),
            r#"While a record waits in a tier, later records of its key are handled (`"overtake"`) or held in arrival order (`"park"`). `"park"` cannot be combined with `"contiguous"`. Default: `"overtake"`."#,
        ),
        key(
            "on-exhausted",
            Words(&["continue", "follow"]),
            r#"When a record becomes a dead letter, the records parked behind it are handled (`"continue"`) or become dead letters `predecessor-dead` (`"follow"`). Default: `"continue"`."#,
        ),
        key(
            "held-per-key",
            Integer,
            "The maximum number of held records per key: 1 to 1000000. See [limits on held records](#limits-on-held-records). Default: `10000`.",
        ),
        key(
            "held-bytes",
            Size,
            r#"The memory for held records per worker, shared equally by its tasks: 1MiB to 1024GiB. Other held records are read back from the state topic on release. Default: `"64MiB"`."#,
        ),
        key(
            "forget-after",
            AnyOf(&[Duration, Words(&["never"])]),
            r#"A guard [forgets a key](operations.md#forgetting-keys) this long after its last applied or attempted version. Must exceed `retry.deadline` plus `dead-letter.retention`. Default: `"never"`; with offsets, that sum plus 7 days."#,
        ),
    ],
};
pub(crate) const ORDER_KEY: TableKeys = TableKeys {
    id: "order-key",
    keys: &[JSON_KEY, AVRO_KEY],
};
pub(crate) const VERSION_SOURCE: TableKeys = TableKeys {
    id: "version-source",
    keys: &[HEADER_KEY, JSON_KEY, AVRO_KEY],
};
pub(crate) const RETRY: TableKeys = TableKeys {
    id: "retry",
    keys: &[
        key(
            "tiers",
            List(&Duration),
            "The retry schedule: up to 32 increasing delays of 1ms to 365d, each with its own retry topic. With `[]`, a record is retried only in place. Required.",
        ),
        key(
            "last-tier-repeats",
            AnyOf(&[Integer, Words(&["until-deadline"])]),
            "How many times the last tier is used: 1 to 1000, or until `deadline` (at most 999,000 times). With a number, retries can end long before the deadline. Default: `1`.",
        ),
        key(
            "deadline",
            Duration,
            r#"How long a record can be retried, counted from the first attempt: 1ms to 365d. No retry is scheduled that could end after it. Must be at least the first tier plus the handler's timeout. Default: `"24h"`."#,
        ),
        key(
            "unknown",
            Words(&["dead-letter", "retry"]),
            r#"What to do when a request was sent and its outcome is unknown. `"retry"` requires an idempotent handler. Not allowed with `verify`, which also overrides a value from `defaults`. Default: `"dead-letter"`; edition 2: `"retry"`."#,
        ),
        key(
            "transient-statuses",
            OneOrMore(&Integer),
            "Statuses from 300 to 499 that are retried like 500, unless a failure rule matches. Default: `[]`; edition 2: `[401, 403, 404, 405, 409, 415]`.",
        ),
        key(
            "in-place",
            Table(&IN_PLACE),
            "Retries with exponential backoff within one attempt, before a tier is used.",
        ),
        key(
            "crash-limit",
            AnyOf(&[Integer, OFF]),
            "Poison pill detection: 1 to 1000. After this many [crashes in a row](failure.md#poison-pills), a task handles records one at a time. With a limit above 2, a graceful restart or rebalance directly before them counts as one. A record that crashes the process becomes a dead letter `lethal`. Default: `5`.",
        ),
    ],
};
pub(crate) const IN_PLACE: TableKeys = TableKeys {
    id: "in-place",
    keys: &[
        key(
            "executions",
            Integer,
            "The maximum number of calls per attempt: 1 to 100. Default: `1`.",
        ),
        key(
            "base",
            Duration,
            r#"The backoff after call *k* is random, up to `base` × 2^*k*: 1ms to 1h. Default: `"100ms"`."#,
        ),
        key(
            "cap",
            Duration,
            r#"The maximum backoff: `base` to 1h. Default: `"2s"`."#,
        ),
        key(
            "budget",
            Duration,
            r#"The time for in-place retries, counted from the start of the attempt: 1ms to 1h. No backoff starts that would end after it. Default: `"10s"`."#,
        ),
    ],
};
pub(crate) const FAILURE: TableKeys = TableKeys {
    id: "failure",
    keys: &[
        key(
            "status",
            OneOrMore(&AnyOf(&[Integer, Words(&["2xx", "3xx", "4xx", "5xx"])])),
            "Matches a response with one of these statuses: 200 to 599.",
        ),
        key(
            "code",
            OneOrMore(&AnyOf(&[Text, Literal("integer")])),
            r#"Matches a response with one of these values at `handler.http.code`; `51` equals `"51"`. For a Rust or passthrough handler, the reason that it returns."#,
        ),
        key(
            "stage",
            Words(&["decode", "connect", "send", "response", "verify"]),
            r#"Matches an undecodable value or an unroutable record (`"decode"`), a failed connection or TLS handshake (`"connect"`), a missing or incomplete response (`"send"`), a complete response (`"response"`) or an inconclusive verification (`"verify"`)."#,
        ),
        key(
            "sent",
            Boolean,
            r#"Matches on whether a side effect is possible. It is false at the stages `"decode"` and `"connect"`."#,
        ),
        key(
            "header",
            Map(&Text),
            "Matches a response that has all these headers. Names are case-insensitive, and values must match exactly.",
        ),
        required(
            "class",
            CLASS,
            r#"The class that matching failures get. The stage `"decode"` allows only permanent and poison."#,
        ),
        key(
            "reason",
            Text,
            "The reason that matching failures get: 1 to 64 characters from `a-z`, `0-9` and `-`, and not one of [redrive's reasons](#reasons). Default: the built-in reason.",
        ),
        key(
            "tiers",
            List(&Duration),
            "The retry schedule for these failures: an increasing subset of `retry.tiers`, or `[]` for none. `last-tier-repeats` applies to its last tier. Default: all tiers.",
        ),
    ],
};
pub(crate) const TENANTS: TableKeys = TableKeys {
    id: "tenants",
    keys: &[
        required(
            "key",
            AnyOf(&[Words(&["record-key"]), Choice(&TENANT_KEY)]),
            "The part of a record that names its tenant. Records without a string or a whole number there share one tenant, whose name is empty.",
        ),
        key(
            "rate",
            AnyOf(&[Rate, OFF]),
            r#"The rate limit of each tenant, across all processes. It is divided among the workers like `limits.rate`. Default: `"off"`."#,
        ),
        key(
            "partitioned",
            Boolean,
            "Confirms that all records of a tenant are in one source partition. Its owner then gets the tenant's whole rate. Default: `false`.",
        ),
        key(
            "overrides",
            Map(&Table(&TENANT_OVERRIDE)),
            "The limits of single tenants, by name.",
        ),
        key(
            "expose-names",
            Boolean,
            "Whether metrics and the other responses that need no login show the names of tenants. Default: `false`.",
        ),
    ],
};
pub(crate) const TENANT_KEY: TableKeys = TableKeys {
    id: "tenant-key",
    keys: &[
        HEADER_KEY,
        JSON_KEY,
        AVRO_KEY,
        key("key", Text, "A JSON pointer into the decoded record key."),
    ],
};
pub(crate) const TENANT_OVERRIDE: TableKeys = TableKeys {
    id: "tenant-override",
    keys: &[
        key(
            "rate",
            AnyOf(&[Rate, OFF]),
            "The tenant's rate limit. Default: `tenants.rate`.",
        ),
        key(
            "weight",
            Integer,
            "The tenant's share of the handler's slots while others wait too: 1 to 1000. Default: `1`.",
        ),
    ],
};
pub(crate) const LIMITS: TableKeys = TableKeys {
    id: "limits",
    keys: &[
        key(
            "rate",
            AnyOf(&[Rate, OFF]),
            r#"The rate limit for calls and verifications, across all processes. Each worker's share is proportional to its tasks, so a hot partition cannot use another worker's spare rate. Default: `"off"`."#,
        ),
        key(
            "group",
            AnyOf(&[Text, OFF]),
            r#"Pipelines in this file with the same group name share one rate limit. They must have the same `rate` and `site-share`. Default: `"off"`."#,
        ),
        key(
            "site-share",
            Fraction,
            "This deployment's fraction of `rate`, if several deployments call the same service. Default: `1`.",
        ),
        key(
            "shares",
            Table(&SHARES),
            "Weights of 1 to 10000 that divide the calls when demand exceeds the limit. An unused share goes to the others. Default: 70, 20, 10.",
        ),
        key(
            "breaker",
            AnyOf(&[Table(&BREAKER), OFF]),
            r#"The circuit breaker. `{}` turns it on with its defaults. Default: `"off"`; edition 2: `{}`."#,
        ),
        key(
            "flood",
            AnyOf(&[Rate, OFF]),
            r#"A higher rate of dead letters opens the circuit breaker. Each worker's share is proportional to its tasks, and at least 5 dead letters. Default: `"off"`."#,
        ),
    ],
};
pub(crate) const SHARES: TableKeys = TableKeys {
    id: "shares",
    keys: &[
        key("new", Integer, "The weight of new records."),
        key("retry", Integer, "The weight of retries."),
        key("replay", Integer, "The weight of replays."),
    ],
};
pub(crate) const BREAKER: TableKeys = TableKeys {
    id: "breaker",
    keys: &[
        key(
            "failing",
            Fraction,
            r#"A worker's circuit breaker opens when this fraction of its calls fails. Default: `"50%"`."#,
        ),
        key(
            "over",
            Duration,
            r#"The time window for `failing`: 1ms to 1d. Default: `"30s"`."#,
        ),
        key(
            "min",
            Integer,
            "The minimum number of calls in that window: 1 to 1000000. Default: `20`.",
        ),
        key(
            "probe-every",
            Duration,
            r#"The longest interval at which an open circuit breaker lets one record through: 1ms to 1d. Default: `"5s"`."#,
        ),
        key(
            "counts",
            Words(&["failures", "outages"]),
            r#"Which calls count as failed: all transient, throttled and unknown ones, or only [signs of an outage](backpressure.md#which-failures-count). A change needs a restart. Default: `"failures"`; edition 2: `"outages"`."#,
        ),
    ],
};
pub(crate) const DEAD_LETTER: TableKeys = TableKeys {
    id: "dead-letter",
    keys: &[
        key(
            "retention",
            Duration,
            r#"The retention of the DLQ: at least 1m. Default: `"14d"`."#,
        ),
        key("owner", Text, "The responsible team, shown with each case."),
        key(
            "runbook",
            Text,
            "A link to the team's runbook, shown with each case.",
        ),
        key(
            "mask",
            List(&Text),
            r#"Data that is [never displayed](dead-letters.md#values-and-masks): header and field names such as `"card"`, or paths such as `"/items/*/card"` and `"$.card.number"`. Default: `[]`."#,
        ),
        key(
            "allow-edit",
            Boolean,
            "Allows `redrive dlq edit` to replay a dead letter with a corrected value. Default: `false`.",
        ),
        key(
            "max-replays",
            Integer,
            "The maximum number of replays per record: 0 to 1000. Default: `3`.",
        ),
    ],
};
pub(crate) const TOPICS: TableKeys = TableKeys {
    id: "topics",
    keys: &[
        key(
            "replication",
            AnyOf(&[Integer, Words(&["broker"])]),
            r#"The replication factor of redrive's topics. `"broker"` uses the broker's default. Default: `"broker"`."#,
        ),
        key(
            "min-isr",
            AnyOf(&[Integer, Words(&["broker"])]),
            r#"The `min.insync.replicas` of redrive's topics: at most `replication`. Default: `"broker"`."#,
        ),
        key(
            "tier-retention",
            Duration,
            r#"A tier's retention in addition to its delay: at least 1m. A deployment that is down for longer loses its waiting records. Default: `"7d"`."#,
        ),
        key(
            "names",
            TableWithTiers(&TOPIC_NAMES),
            r#"Overrides topic names. A tier's key looks like `"retry.5s"`, and may name a removed tier that still has records. Default: empty."#,
        ),
        key(
            "config",
            OpenTable(&TOPIC_CONFIG, &TOPIC_SETTING),
            r#"[Overrides Kafka settings](platform.md#override-topic-settings) of all of redrive's topics, or in a subtable those of some. Put each name in quotes. `"broker"` omits a setting. Default: empty."#,
        ),
    ],
};
pub(crate) const TOPIC_CONFIG: TableKeys = TableKeys {
    id: "topic-config",
    keys: &[
        key(
            "tiers",
            Map(&TOPIC_SETTING),
            "Settings for the retry topics.",
        ),
        key(
            "dlq",
            Map(&TOPIC_SETTING),
            "Settings for the dead letter topic.",
        ),
        key(
            "state",
            Map(&TOPIC_SETTING),
            "Settings for the state topic.",
        ),
        key(
            "control",
            Map(&TOPIC_SETTING),
            "Settings for the control topic.",
        ),
        key(
            "cases",
            Map(&TOPIC_SETTING),
            "Settings for the cases topic.",
        ),
        key(
            "replay",
            Map(&TOPIC_SETTING),
            "Settings for the replay topic.",
        ),
        key(
            "audit",
            Map(&TOPIC_SETTING),
            "Settings for the audit topic. Only in `defaults`.",
        ),
        key(
            "bulletins",
            Map(&TOPIC_SETTING),
            "Settings for the heartbeat topic. Only in `defaults`.",
        ),
        key(
            "jobs",
            Map(&TOPIC_SETTING),
            "Settings for the jobs topic. Only in `defaults`.",
        ),
    ],
};
const TOPIC_SETTING: Shape = AnyOf(&[
    Text,
    Literal("number"),
    Literal("boolean"),
    Words(&["broker"]),
]);
pub(crate) const TOPIC_NAMES: TableKeys = TableKeys {
    id: "topic-names",
    keys: &[
        key("dlq", Text, "The name of the dead letter topic."),
        key("state", Text, "The name of the state topic."),
        key("control", Text, "The name of the control topic."),
        key("cases", Text, "The name of the cases topic."),
        key("replay", Text, "The name of the replay topic."),
    ],
};
pub(crate) const WORKERS: TableKeys = TableKeys {
    id: "workers",
    keys: &[
        key(
            "threads",
            Integer,
            "Worker threads per process: 1 to 256. Default: `1`.",
        ),
        key(
            "window",
            Integer,
            "The maximum number of records in flight per task: 1 to 100000. Default: `256`, and at least four times the handler's `batch.max-records`; with `tenants`, at least twice the handler's `concurrency`.",
        ),
        key(
            "batch",
            Integer,
            "The number of finished records at which a worker starts a transaction: 0 to 10000. Up to this number, finished records do not count against `window`. With `0` or with `verify` they do, and a crash repeats at most two windows. Default: `5000`.",
        ),
        key(
            "commit-order",
            Words(&["partition", "key"]),
            r#"Whether a result is committed after all earlier records of its partition, or only after those of its key. With `"key"`, [a slow call or a hot key](ordering.md#slow-calls-and-hot-keys) delays no other key. Default: `"partition"`; edition 2: `"key"`."#,
        ),
        key(
            "commit-interval",
            Duration,
            r#"The longest time that a finished record waits for its transaction to start: 1ms to 1s. Default: `"50ms"`."#,
        ),
        key(
            "drain",
            Duration,
            r#"How long a graceful shutdown or a rebalance waits for running calls: 0ms to 1h. A rebalance allows at least a third of `session-timeout`. Keep it above the handler's `timeout`. Default: `"20s"`; edition 2: `"35s"`."#,
        ),
        key(
            "session-timeout",
            Duration,
            r#"The consumer group's session timeout: 1s to 30m. Not allowed with `protocol = "consumer"`. Default: `"15s"`."#,
        ),
        key(
            "transaction-timeout",
            Duration,
            r#"Kafka's transaction timeout: 1s to 15m, and shorter than the session timeout. Default: `"10s"`, or two thirds of a shorter `session-timeout`."#,
        ),
        key(
            "static-membership",
            AnyOf(&[Boolean, Words(&["if-named"])]),
            r#"Static group membership (KIP-345). `"if-named"` means `true` under the classic protocol if `--instance`, `REDRIVE_INSTANCE` or a Rust program sets the instance. Default: `false`; edition 2: `"if-named"`."#,
        ),
    ],
};
pub(crate) const REGISTRY: TableKeys = TableKeys {
    id: "schema-registry",
    keys: &[
        required(
            "urls",
            OneOrMore(&Text),
            "Base URLs; one string may hold several, separated by commas. redrive tries all, starting with the last one that responded. For Apicurio, end the URL with `/apis/ccompat/v7`.",
        ),
        key(
            "auth",
            Table(&AUTH),
            "`user` and `password` for basic authentication, or a bearer `token`. A password or token from a `file` is read again for each request.",
        ),
        CA_FILE_KEY,
        CERT_FILE_KEY,
        KEY_FILE_KEY,
        OAUTH2_KEY,
        PROXY_KEY,
        key(
            "headers",
            Map(&Text),
            "Headers for every request, such as Confluent Cloud's `target-sr-cluster`. Default: empty.",
        ),
        key(
            "timeout",
            Duration,
            r#"The timeout of one request: 1ms to 1h. Default: `"5s"`."#,
        ),
        key(
            "unknown-schema-after",
            Duration,
            r#"How long the registry must report a schema as missing before its records become dead letters `unknown-schema`: 0s to 1d. Default: `"60s"`."#,
        ),
        key(
            "auto-register",
            Boolean,
            "Registers an `encode-schema` that is given as text, if its subject does not have it. Default: `false`.",
        ),
    ],
};
pub(crate) const AUTH: TableKeys = TableKeys {
    id: "auth",
    keys: &[
        key("user", Text, "The user name for basic authentication."),
        key(
            "password",
            Text,
            "The password for basic authentication, as `{ env = \"…\" }` or `{ file = \"…\" }`.",
        ),
        key(
            "token",
            Text,
            "A bearer token, as `{ env = \"…\" }` or `{ file = \"…\" }`.",
        ),
    ],
};
pub(crate) const LOG: TableKeys = TableKeys {
    id: "log",
    keys: &[key(
        "level",
        Words(&["error", "warn", "info", "debug", "trace"]),
        "The log level. It overrides `--log-level`, and is reloaded on SIGHUP. See [tracing.md](tracing.md#logs). Default: the value of `--log-level`.",
    )],
};
pub(crate) const TRACING: TableKeys = TableKeys {
    id: "tracing",
    keys: &[
        required(
            "endpoint",
            Text,
            "The URL of an OTLP/HTTP collector. `/v1/traces` is appended if it is missing. An empty string turns spans off.",
        ),
        key(
            "headers",
            Map(&Text),
            "Headers for every export request. They are never printed. Default: empty.",
        ),
        CA_FILE_KEY,
        key(
            "sample",
            AnyOf(&[Fraction, OFF]),
            r#"The fraction of traces that get spans, such as `"1%"`. Default: `1`."#,
        ),
        key(
            "parent-based",
            Boolean,
            "A record with a `traceparent` follows its sampled flag, and `sample` applies only to other records. Default: `true`.",
        ),
    ],
};
pub(crate) const TEXT: TableKeys = TableKeys {
    id: "reference",
    keys: &[
        key(
            "env",
            Literal("string"),
            r#"`{ env = "X" }` is the value of the environment variable `X`."#,
        ),
        key(
            "default",
            AnyOf(&[Literal("string"), Literal("number"), Literal("boolean")]),
            "The value to use if the variable is not set.",
        ),
        key(
            "file",
            Literal("string"),
            r#"`{ file = "/run/secrets/x" }` is the file's content without its final newline. A relative path starts at the working directory."#,
        ),
    ],
};

// Keys that several tables have.
const START_KEY: Key = key(
    "start",
    AnyOf(&[Words(&["earliest", "latest"]), Timestamp, Table(&START)]),
    "Where to start if the group has no committed offset. Required.",
);
const DECODE_KEY: Key = key(
    "decode",
    FORMAT,
    r#"The [format](payloads.md) of source values. Retries and dead letters always keep the original bytes. Default: `"bytes"`."#,
);
const DECODE_KEY_KEY: Key = key(
    "decode-key",
    FORMAT,
    r#"The format of source keys. Default: `"bytes"`; with `unwrap`: as `decode`."#,
);
const UNWRAP_KEY: Key = key(
    "unwrap",
    Words(&["connect", "debezium", "off"]),
    r#"[Removes the envelope](unwrap.md) of Kafka Connect or Debezium, so that the handler receives the row as JSON. Default: `"off"`."#,
);
const HANDLER_KEY: Key = key(
    "handler",
    Table(&HANDLER),
    "The handler that processes each record: exactly one of `http`, `passthrough` and `rust`. Required.",
);
const IDENTITY_KEY: Key = key(
    "identity",
    Table(&IDENTITY),
    "Where a record's event id and operation id come from.",
);
const ORDER_TABLE_KEY: Key = key(
    "order",
    Table(&ORDER),
    "The ordering key and the version guard.",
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
    r#"Delayed delivery: the record waits in the tiers until the time in this header, in epoch milliseconds or RFC 3339. A missing or past time means no delay. An invalid time, or one more than 366 days ahead, makes a dead letter `bad-control-header`. Default: `"off"`."#,
);
const EXPIRES_AFTER_KEY: Key = key(
    "expires-after",
    AnyOf(&[Duration, OFF]),
    r#"A record that is older than this when its turn comes becomes a dead letter `expired`. Age counts from the source record's timestamp, even with `due`. Default: `"off"`."#,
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
const BODY_KEY: Key = key(
    "body",
    Words(&["raw", "json"]),
    r#"Whether the handler receives the value's bytes or the [decoded value as JSON](payloads.md#json-for-the-handler). Default: `"raw"`."#,
);
const CA_FILE_KEY: Key = key(
    "ca-file",
    Text,
    "The path of a PEM file with certificate authorities to trust in addition to the system's.",
);
const HEADER_KEY: Key = key("header", Text, "The name of a record header.");
const CERT_FILE_KEY: Key = key(
    "cert-file",
    Text,
    "The path of a PEM file with the client certificate and its chain, for [mutual TLS](handler-logins.md#mutual-tls).",
);
const KEY_FILE_KEY: Key = key(
    "key-file",
    Text,
    "The path of a PEM file with the private key of `cert-file`.",
);
const OAUTH2_KEY: Key = key(
    "oauth2",
    AnyOf(&[Table(&OAUTH2), OFF]),
    r#"Gets bearer tokens from an OAuth 2.0 token server. It excludes a handler's `token` and the registry's `auth`. Default: `"off"`."#,
);
const PROXY_KEY: Key = key(
    "proxy",
    AnyOf(&[Text, Table(&PROXY)]),
    r#"An [HTTP proxy](handler-logins.md#proxy), as `http://host:port`. Proxy variables of the environment are ignored. Default: `"off"`."#,
);
const BATCH_KEY: Key = key(
    "batch",
    AnyOf(&[Table(&BATCH), OFF]),
    r#"Sends several records in one call. Each record still gets its own outcome. Default: `"off"`."#,
);
const JSON_KEY: Key = key(
    "json",
    Text,
    "A JSON pointer into the value, such as `/order/id`.",
);
const AVRO_KEY: Key = key(
    "avro",
    Text,
    "A path into an Avro value, such as `order.id`.",
);

pub(crate) const METHODS: [&str; 5] = ["POST", "PUT", "PATCH", "DELETE", "GET"];
const OPERAND: Shape = OneOrMore(&AnyOf(&[Text, Literal("number"), Literal("boolean")]));
const OFF: Shape = Words(&["off"]);
const FORMAT: Shape = Words(&["bytes", "json", "avro", "json-schema", "protobuf"]);
const CLASS: Shape = Words(&["permanent", "transient", "throttled", "unknown", "poison"]);

#[cfg(test)]
mod tests;
