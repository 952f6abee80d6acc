//! The valid keys of each table in a topology file.

/// The keys of one table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TableKeys {
    /// The table's heading in `docs/topology.md`.
    #[cfg_attr(
        not(test),
        expect(dead_code, reason = "only the documentation test reads it")
    )]
    pub(crate) table: &'static str,
    pub(crate) names: &'static [&'static str],
}

pub(crate) const TOP: TableKeys = TableKeys {
    table: "top level",
    names: &[
        "edition",
        "app",
        "kafka",
        "http",
        "log",
        "tracing",
        "schema-registry",
        "defaults",
        "pipeline",
    ],
};
pub(crate) const KAFKA: TableKeys = TableKeys {
    table: "kafka",
    names: &["bootstrap", "protocol", "properties"],
};
pub(crate) const HTTP: TableKeys = TableKeys {
    table: "http",
    names: &["listen", "admin-listen", "tokens-file", "compat"],
};
pub(crate) const DEFAULTS: TableKeys = TableKeys {
    table: "defaults",
    names: &[
        "handler",
        "identity",
        "order",
        "retry",
        "failure",
        "limits",
        "due",
        "expires-after",
        "dead-letter",
        "topics",
        "workers",
    ],
};
pub(crate) const PIPELINE: TableKeys = TableKeys {
    table: "pipeline.NAME",
    names: &[
        "source",
        "start",
        "output",
        "outputs",
        "decode",
        "decode-key",
        "decode-schemas",
        "schema-validation",
        "encode",
        "encode-schema",
        "subject",
        "subject-strategy",
        "handler",
        "identity",
        "order",
        "retry",
        "failure",
        "limits",
        "due",
        "expires-after",
        "dead-letter",
        "topics",
        "workers",
    ],
};
pub(crate) const START: TableKeys = TableKeys {
    table: "pipeline.NAME",
    names: &["group"],
};
pub(crate) const SCHEMA_ID: TableKeys = TableKeys {
    table: "pipeline.NAME",
    names: &["id"],
};
pub(crate) const DUE: TableKeys = TableKeys {
    table: "pipeline.NAME",
    names: &["header"],
};
pub(crate) const HANDLER: TableKeys = TableKeys {
    table: "pipeline.NAME.handler",
    names: &["http", "passthrough", "rust"],
};
pub(crate) const HANDLER_HTTP: TableKeys = TableKeys {
    table: "pipeline.NAME.handler.http",
    names: &[
        "url",
        "timeout",
        "concurrency",
        "adaptive-concurrency",
        "max-connection-age",
        "max-response-size",
        "cloudevents",
        "output-headers",
        "protocol",
        "headers",
        "token",
        "ca-file",
        "forward-headers",
        "trace-context",
        "body",
        "code",
        "verify",
    ],
};
pub(crate) const VERIFY: TableKeys = TableKeys {
    table: "pipeline.NAME.handler.http.verify",
    names: &[
        "url",
        "method",
        "timeout",
        "applied",
        "not-applied",
        "pending",
    ],
};
pub(crate) const HANDLER_PASSTHROUGH: TableKeys = TableKeys {
    table: "pipeline.NAME.handler.passthrough",
    names: &["fail", "body"],
};
pub(crate) const FAIL: TableKeys = TableKeys {
    table: "pipeline.NAME.handler.passthrough",
    names: &["key-prefix", "attempts", "class", "reason", "after"],
};
pub(crate) const HANDLER_RUST: TableKeys = TableKeys {
    table: "pipeline.NAME.handler.rust",
    names: &["name", "body"],
};
pub(crate) const IDENTITY: TableKeys = TableKeys {
    table: "pipeline.NAME.identity",
    names: &["event-id", "operation-id", "default-id"],
};
pub(crate) const IDENTITY_SOURCE: TableKeys = TableKeys {
    table: "pipeline.NAME.identity",
    names: &["header", "json", "avro"],
};
pub(crate) const ORDER: TableKeys = TableKeys {
    table: "pipeline.NAME.order",
    names: &[
        "key",
        "co-partitioned",
        "version",
        "guard",
        "equal",
        "tombstone-without-version",
        "stale-output",
        "gap-timeout",
        "first",
        "while-retrying",
        "on-exhausted",
        "held-per-key",
        "held-bytes",
        "forget-after",
    ],
};
pub(crate) const ORDER_KEY: TableKeys = TableKeys {
    table: "pipeline.NAME.order",
    names: &["json", "avro"],
};
pub(crate) const VERSION_SOURCE: TableKeys = TableKeys {
    table: "pipeline.NAME.order",
    names: &["header", "json", "avro"],
};
pub(crate) const RETRY: TableKeys = TableKeys {
    table: "pipeline.NAME.retry",
    names: &[
        "tiers",
        "last-tier-repeats",
        "deadline",
        "unknown",
        "transient-statuses",
        "in-place",
        "crash-limit",
    ],
};
pub(crate) const IN_PLACE: TableKeys = TableKeys {
    table: "pipeline.NAME.retry.in-place",
    names: &["executions", "base", "cap", "budget"],
};
pub(crate) const FAILURE: TableKeys = TableKeys {
    table: "pipeline.NAME.failure",
    names: &[
        "status", "code", "stage", "sent", "header", "class", "reason", "tiers",
    ],
};
pub(crate) const LIMITS: TableKeys = TableKeys {
    table: "pipeline.NAME.limits",
    names: &["rate", "group", "site-share", "shares", "breaker", "flood"],
};
pub(crate) const SHARES: TableKeys = TableKeys {
    table: "pipeline.NAME.limits",
    names: &["new", "retry", "replay"],
};
pub(crate) const BREAKER: TableKeys = TableKeys {
    table: "pipeline.NAME.limits.breaker",
    names: &["failing", "over", "min", "probe-every", "counts"],
};
pub(crate) const DEAD_LETTER: TableKeys = TableKeys {
    table: "pipeline.NAME.dead-letter",
    names: &[
        "retention",
        "owner",
        "runbook",
        "mask",
        "allow-edit",
        "max-replays",
    ],
};
pub(crate) const TOPICS: TableKeys = TableKeys {
    table: "pipeline.NAME.topics",
    names: &["replication", "min-isr", "tier-retention", "names"],
};
pub(crate) const WORKERS: TableKeys = TableKeys {
    table: "pipeline.NAME.workers",
    names: &[
        "threads",
        "window",
        "batch",
        "commit-interval",
        "drain",
        "session-timeout",
        "transaction-timeout",
        "static-membership",
    ],
};
pub(crate) const REGISTRY: TableKeys = TableKeys {
    table: "schema-registry",
    names: &[
        "urls",
        "auth",
        "ca-file",
        "timeout",
        "unknown-schema-after",
        "auto-register",
    ],
};
pub(crate) const AUTH: TableKeys = TableKeys {
    table: "schema-registry",
    names: &["user", "password", "token"],
};
pub(crate) const LOG: TableKeys = TableKeys {
    table: "log",
    names: &["level"],
};
pub(crate) const TRACING: TableKeys = TableKeys {
    table: "tracing",
    names: &["endpoint", "headers", "ca-file", "sample", "parent-based"],
};
pub(crate) const TEXT: TableKeys = TableKeys {
    table: "strings",
    names: &["env", "default", "file"],
};

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [TableKeys; 31] = [
        REGISTRY,
        AUTH,
        SCHEMA_ID,
        TOP,
        KAFKA,
        HTTP,
        DEFAULTS,
        PIPELINE,
        START,
        HANDLER,
        HANDLER_HTTP,
        HANDLER_PASSTHROUGH,
        FAIL,
        HANDLER_RUST,
        IDENTITY,
        IDENTITY_SOURCE,
        ORDER,
        VERSION_SOURCE,
        RETRY,
        IN_PLACE,
        DUE,
        VERIFY,
        FAILURE,
        LIMITS,
        SHARES,
        BREAKER,
        DEAD_LETTER,
        TOPICS,
        WORKERS,
        LOG,
        TRACING,
    ];

    #[test]
    fn every_key_is_in_the_document_under_its_table() {
        let document = include_str!("../../../docs/topology.md");
        for TableKeys { table, names } in ALL.into_iter().chain([TEXT]) {
            let section = document.split("\n### ").find(|section| {
                section.starts_with(&format!("`{table}`\n"))
                    || section.starts_with(&format!("{table}\n"))
            });
            let section = section.unwrap_or_else(|| panic!("no section `{table}`"));
            for name in names {
                assert!(
                    section.contains(&format!("`{name}`")),
                    "`{name}` is missing in section `{table}`"
                );
            }
        }
    }
}
