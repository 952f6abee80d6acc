//! Parses `[pipeline.NAME.workers]`: threads, in-flight limits and timeouts.

use std::time::Duration;

use crate::code::Code;
use crate::model::{Membership, Protocol, Workers};
use crate::parser::Parser;
use crate::section::Section;
use crate::setting::{CustomKey, DurationKey, NumberKey, WordKey, custom, duration, number, word};
use crate::shape::{Shape, TableKeys};
use redrive_core::config::options::CommitOrder;
use redrive_core::config::policy::{DuplicateInstances, Flow, Policy};
use redrive_core::time::format_duration;

/// Offsets expire after the broker's `offsets.retention.minutes`, seven days by default.
const RECOMMIT: Duration = Duration::from_hours(1);

/// The broker default of `group.consumer.session.timeout.ms`.
const BROKER_SESSION_TIMEOUT: Duration = Duration::from_secs(45);

/// The values of `static-membership`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StaticMembership {
    Never,
    Always,
    /// Under the classic protocol, if the instance is named explicitly. A guessed name may be
    /// shared by two processes.
    IfNamed,
}

impl StaticMembership {
    fn to_toml(self) -> String {
        match self {
            Self::Never => "false",
            Self::Always => "true",
            Self::IfNamed => "\"if-named\"",
        }
        .to_owned()
    }
}

impl crate::model::Topology {
    /// Adapts the topology to a process whose instance name was derived, not set explicitly.
    pub fn for_unnamed_instance(mut self) -> Self {
        for pipeline in &mut self.pipelines {
            if pipeline.workers.static_needs_name {
                pipeline.workers.membership = Membership::Dynamic;
                pipeline.policy.flow.twins = DuplicateInstances::Fences;
            }
        }
        self
    }
}

/// Parses the table for a consumer group that uses `protocol`, and sets its part of `policy`, which
/// must have the handler's limits.
pub(crate) fn read(
    parser: &Parser<'_>,
    pipeline: &Section<'_>,
    protocol: Option<Protocol>,
    policy: &mut Policy,
) -> Workers {
    let section = pipeline.section(parser, "workers", WORKERS);
    let session_timeout = match (protocol, section.field(SESSION_TIMEOUT.name())) {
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
        (Some(Protocol::Classic) | None, _) => SESSION_TIMEOUT.read(parser, &section),
    };
    let default = TRANSACTION_TIMEOUT.default().min(session_timeout * 2 / 3);
    let transaction_timeout = TRANSACTION_TIMEOUT.read_or(parser, &section, default);
    // With the consumer protocol, the session timeout is not known at compile time.
    if protocol != Some(Protocol::Consumer)
        && transaction_timeout >= session_timeout
        && let Some(field) = section.field(TRANSACTION_TIMEOUT.name())
    {
        let [transaction, session] = [transaction_timeout, session_timeout].map(format_duration);
        let message = format!(
            "`transaction-timeout` `{transaction}` is not shorter than `session-timeout` `{session}`"
        );
        let hint = "an evicted member must not keep a transaction open on its partitions";
        parser.report_with_hint(Code::TransactionTimeout, &field.at, message, hint);
    }
    let static_membership = STATIC_MEMBERSHIP.read_with(&section, |field| {
        if field.is_word("if-named") {
            Ok(StaticMembership::IfNamed)
        } else if field.may_be_switch() {
            field.switch(parser, StaticMembership::Never, StaticMembership::Always)
        } else {
            Err(field.wrong_type(parser, "`true`, `false` or `\"if-named\"`"))
        }
    });
    let workers = Workers {
        threads: THREADS.read(parser, &section),
        session_timeout,
        membership: match (static_membership, protocol) {
            (StaticMembership::Never, _)
            | (StaticMembership::IfNamed, Some(Protocol::Consumer)) => Membership::Dynamic,
            (StaticMembership::Always | StaticMembership::IfNamed, _) => Membership::Static,
        },
        static_needs_name: static_membership == StaticMembership::IfNamed,
    };
    // One partition can then fill a batch while two are in flight.
    let for_batches = policy.batch.map_or(0, |batch| batch.max_records * 4);
    // The calls of a tenant that hangs then leave room to read past its records.
    let for_tenants = pipeline
        .field("tenants")
        .and(policy.concurrency)
        .unwrap_or(0)
        * 2;
    let window = for_batches.max(for_tenants).max(WINDOW.default());
    policy.flow = Flow {
        window: WINDOW.read_or(parser, &section, window),
        batch: BATCH.read(parser, &section),
        commit_interval: COMMIT_INTERVAL.read(parser, &section),
        drain: DRAIN.read(parser, &section),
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
    policy.commit_order = COMMIT_ORDER.read(parser, &section);
    workers
}

const THREADS: NumberKey<usize> = number(
    "threads",
    1..=256,
    "Worker threads per process: {min} to {max}. Default: {default}.",
)
.with_default(1);

const WINDOW: NumberKey<usize> = number(
    "window",
    1..=100_000,
    "The maximum number of records in flight per task: {min} to {max}. Default: {default}, and at least four times the handler's `batch.max-records`; with `tenants`, at least twice the handler's `concurrency`.",
)
.with_default(256);

const BATCH: NumberKey<usize> = number(
    "batch",
    0..=10_000,
    "The number of finished records at which a worker starts a transaction: {min} to {max}. Up to this number, finished records do not count against `window`. With `0` or with `verify` they do, and a crash repeats at most two windows. Default: {default}.",
)
.with_default(5_000);

const COMMIT_ORDER: WordKey<CommitOrder> = word(
    "commit-order",
    &[
        ("partition", CommitOrder::Partition),
        ("key", CommitOrder::Key),
    ],
    r#"Whether a result is committed after all earlier records of its partition, or only after those of its key. With `"key"`, other keys pass [a slow call or a hot key](ordering.md#slow-calls-and-hot-keys). Default: {default}."#,
)
.with_default(CommitOrder::Key);

const COMMIT_INTERVAL: DurationKey = duration(
    "commit-interval",
    Duration::from_millis(1)..=Duration::from_secs(1),
    "The longest time that a finished record waits for its transaction to start: {min} to {max}. Default: {default}.",
)
.with_default(Duration::from_millis(50));

const DRAIN: DurationKey = duration(
    "drain",
    Duration::ZERO..=Duration::from_hours(1),
    "How long a graceful shutdown or a rebalance waits for running calls: {min} to {max}. A rebalance allows at least a third of `session-timeout`. Keep it above the handler's `timeout`. Default: {default}.",
)
.with_default(Duration::from_secs(35));

/// The broker rejects values above `group.max.session.timeout.ms`, 30 minutes by default.
const SESSION_TIMEOUT: DurationKey = duration(
    "session-timeout",
    Duration::from_secs(1)..=Duration::from_mins(30),
    r#"The consumer group's session timeout: {min} to {max}. Not allowed with `protocol = "consumer"`. Default: {default}."#,
)
.with_default(Duration::from_secs(15));

/// The broker rejects values above `transaction.max.timeout.ms`, 15 minutes by default.
const TRANSACTION_TIMEOUT: DurationKey = duration(
    "transaction-timeout",
    Duration::from_secs(1)..=Duration::from_mins(15),
    "Kafka's transaction timeout: {min} to {max}, and shorter than the session timeout. Default: {default}, or two thirds of a shorter `session-timeout`.",
)
.with_default(Duration::from_secs(10));

const STATIC_MEMBERSHIP: CustomKey<StaticMembership> = custom(
    "static-membership",
    Shape::AnyOf(&[Shape::Boolean, Shape::Words(&["if-named"])]),
    StaticMembership::to_toml,
    r#"Static group membership (KIP-345). `"if-named"` means `true` under the classic protocol if `--instance`, `REDRIVE_INSTANCE` or a Rust program sets the instance. Default: {default}."#,
)
.with_default(StaticMembership::IfNamed);

pub(crate) const WORKERS: TableKeys = TableKeys {
    id: "workers",
    keys: &[
        THREADS.key(),
        WINDOW.key(),
        BATCH.key(),
        COMMIT_ORDER.key(),
        COMMIT_INTERVAL.key(),
        DRAIN.key(),
        SESSION_TIMEOUT.key(),
        TRANSACTION_TIMEOUT.key(),
        STATIC_MEMBERSHIP.key(),
    ],
};
