//! Parses `[pipeline.NAME.workers]`: threads, in-flight limits and timeouts.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::code::Code;
use crate::config::PipelineConfig;
use crate::model::{Membership, Protocol, Workers};
use crate::parser::Parser;
use crate::section::Section;
use crate::shape::{Shape, TableKeys, key};
use crate::value::or;
use redrive_core::batch::BatchLimits;
use redrive_core::options::CommitOrder;
use redrive_core::policy::{DuplicateInstances, Flow};
use redrive_core::time::format_duration;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
/// Offsets expire after the broker's `offsets.retention.minutes`, seven days by default.
const RECOMMIT: Duration = HOUR;

/// The broker default of `group.consumer.session.timeout.ms`.
const BROKER_SESSION_TIMEOUT: Duration = Duration::from_secs(45);

/// The values of `static-membership`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StaticMembership {
    Never,
    Always,
    /// Under the classic protocol, if the instance is named explicitly. A guessed name may be
    /// shared by two processes.
    IfNamed,
}

impl crate::model::Topology {
    /// Adapts the topology to a process whose instance name was derived, not set explicitly.
    pub fn for_unnamed_instance(mut self) -> Self {
        let mut pipelines = std::mem::take(&mut self.pipelines);
        for pipeline in &mut pipelines {
            if PipelineConfig::of(&self, pipeline).static_needs_name {
                (pipeline.workers.membership, pipeline.policy.flow.twins) =
                    (Membership::Dynamic, DuplicateInstances::Fences);
            }
        }
        Self { pipelines, ..self }
    }
}

/// Parses the table for a consumer group that uses `protocol`.
pub(crate) fn read(
    parser: &Parser<'_>,
    pipeline: &Section<'_>,
    protocol: Option<Protocol>,
    batch: Option<BatchLimits>,
    concurrency: Option<usize>,
) -> (Workers, Flow, StaticMembership, CommitOrder) {
    let section = pipeline.section(parser, "workers", WORKERS);
    let time = |name: &str, default: Duration, bounds: &RangeInclusive<Duration>| {
        or(section.field(name), default, |field| {
            field.duration(parser, bounds)
        })
    };
    let session_timeout = match (protocol, section.field("session-timeout")) {
        (Some(Protocol::Consumer), None) => BROKER_SESSION_TIMEOUT,
        (Some(Protocol::Consumer), Some(field)) => {
            let message = format!(
                "`{}` is set by the brokers with `protocol = \"consumer\"`",
                field.path
            );
            let hint =
                "leave it out, and set `consumer.session.timeout.ms` of the group at the brokers";
            parser.report_with_hint(Code::SessionOfBrokers, &field.key_at, message, hint);
            BROKER_SESSION_TIMEOUT
        }
        // The broker rejects values above `group.max.session.timeout.ms`, 30 minutes by default.
        (Some(Protocol::Classic) | None, _) => {
            time("session-timeout", SECOND * 15, &(SECOND..=MINUTE * 30))
        }
    };
    // The broker rejects values above `transaction.max.timeout.ms`, 15 minutes by default.
    let default = (SECOND * 10).min(session_timeout * 2 / 3);
    let transaction_timeout = time("transaction-timeout", default, &(SECOND..=MINUTE * 15));
    // With the consumer protocol, the session timeout is not known at compile time.
    if protocol != Some(Protocol::Consumer)
        && transaction_timeout >= session_timeout
        && let Some(field) = section.field("transaction-timeout")
    {
        let [transaction, session] = [transaction_timeout, session_timeout].map(format_duration);
        let message = format!(
            "`transaction-timeout` `{transaction}` is not shorter than `session-timeout` `{session}`"
        );
        let hint = "an evicted member must not keep a transaction open on its partitions";
        parser.report_with_hint(Code::TransactionTimeout, &field.at, message, hint);
    }
    let defaults = parser.edition.defaults();
    let static_membership = or(
        section.field("static-membership"),
        defaults.static_membership,
        |field| {
            if field.is_word("if-named") {
                Ok(StaticMembership::IfNamed)
            } else if field.may_be_switch() {
                field.switch(parser, StaticMembership::Never, StaticMembership::Always)
            } else {
                Err(field.wrong_type(parser, "`true`, `false` or `\"if-named\"`"))
            }
        },
    );
    let workers = Workers {
        threads: or(section.field("threads"), 1, |field| {
            field.number(parser, &(1..=256))
        }),
        session_timeout,
        membership: match (static_membership, protocol) {
            (StaticMembership::Never, _)
            | (StaticMembership::IfNamed, Some(Protocol::Consumer)) => Membership::Dynamic,
            (StaticMembership::Always | StaticMembership::IfNamed, _) => Membership::Static,
        },
    };
    // One partition can then fill a batch while two are in flight.
    let for_batches = batch.map_or(0, |batch| batch.max_records * 4);
    // The calls of a tenant that hangs then leave room to read past its records.
    let for_tenants = pipeline.field("tenants").and(concurrency).unwrap_or(0) * 2;
    let window = for_batches.max(for_tenants).max(256);
    let flow = Flow {
        window: or(section.field("window"), window, |field| {
            field.number(parser, &(1..=100_000))
        }),
        batch: or(section.field("batch"), 5_000, |field| {
            field.number(parser, &(0..=10_000))
        }),
        commit_interval: time(
            "commit-interval",
            Duration::from_millis(50),
            &(Duration::from_millis(1)..=SECOND),
        ),
        drain: time("drain", defaults.drain, &(Duration::ZERO..=HOUR)),
        revoke: session_timeout / 3,
        transaction_timeout,
        recommit: RECOMMIT,
        twins: match (workers.membership, protocol) {
            (Membership::Dynamic, _) => DuplicateInstances::Fences,
            (Membership::Static, Some(Protocol::Classic) | None) => {
                DuplicateInstances::GroupWithin(session_timeout)
            }
            (Membership::Static, Some(Protocol::Consumer)) => DuplicateInstances::Group,
        },
    };
    let commit_order = or(
        section.field("commit-order"),
        defaults.commit_order,
        |field| {
            field.word(
                parser,
                &[
                    ("partition", CommitOrder::Partition),
                    ("key", CommitOrder::Key),
                ],
            )
        },
    );
    (workers, flow, static_membership, commit_order)
}

pub(crate) const WORKERS: TableKeys = TableKeys {
    id: "workers",
    keys: &[
        key(
            "threads",
            Shape::Integer,
            "Worker threads per process: 1 to 256. Default: `1`.",
        ),
        key(
            "window",
            Shape::Integer,
            "The maximum number of records in flight per task: 1 to 100000. Default: `256`, and at least four times the handler's `batch.max-records`; with `tenants`, at least twice the handler's `concurrency`.",
        ),
        key(
            "batch",
            Shape::Integer,
            "The number of finished records at which a worker starts a transaction: 0 to 10000. Up to this number, finished records do not count against `window`. With `0` or with `verify` they do, and a crash repeats at most two windows. Default: `5000`.",
        ),
        key(
            "commit-order",
            Shape::Words(&["partition", "key"]),
            r#"Whether a result is committed after all earlier records of its partition, or only after those of its key. With `"key"`, [a slow call or a hot key](ordering.md#slow-calls-and-hot-keys) delays no other key. Default: `"partition"`; edition 2: `"key"`."#,
        ),
        key(
            "commit-interval",
            Shape::Duration,
            r#"The longest time that a finished record waits for its transaction to start: 1ms to 1s. Default: `"50ms"`."#,
        ),
        key(
            "drain",
            Shape::Duration,
            r#"How long a graceful shutdown or a rebalance waits for running calls: 0ms to 1h. A rebalance allows at least a third of `session-timeout`. Keep it above the handler's `timeout`. Default: `"20s"`; edition 2: `"35s"`."#,
        ),
        key(
            "session-timeout",
            Shape::Duration,
            r#"The consumer group's session timeout: 1s to 30m. Not allowed with `protocol = "consumer"`. Default: `"15s"`."#,
        ),
        key(
            "transaction-timeout",
            Shape::Duration,
            r#"Kafka's transaction timeout: 1s to 15m, and shorter than the session timeout. Default: `"10s"`, or two thirds of a shorter `session-timeout`."#,
        ),
        key(
            "static-membership",
            Shape::AnyOf(&[Shape::Boolean, Shape::Words(&["if-named"])]),
            r#"Static group membership (KIP-345). `"if-named"` means `true` under the classic protocol if `--instance`, `REDRIVE_INSTANCE` or a Rust program sets the instance. Default: `false`; edition 2: `"if-named"`."#,
        ),
    ],
};
