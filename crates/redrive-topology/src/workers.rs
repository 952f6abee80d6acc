//! Parses `[pipeline.NAME.workers]`: threads, in-flight limits and timeouts.

use std::time::Duration;

use crate::code::Code;
use crate::key::{Key, Setting, key, table};
use crate::kind::{Durations, Numbers, Parsed};
use crate::model::{Membership, Protocol, Workers};
use crate::parser::ParseResult;
use crate::section::{Field, Section};
use crate::shape::{Shape, TableKeys};
use redrive_core::config::options::CommitOrder;
use redrive_core::config::policy::{DuplicateInstances, Flow, MAX_WINDOW, Policy};
use redrive_core::time::format_duration;

/// Offsets expire after the broker's `offsets.retention.minutes`, seven days by default.
const RECOMMIT: Duration = Duration::from_hours(1);

/// The broker default of `group.consumer.session.timeout.ms`.
const BROKER_SESSION_TIMEOUT: Duration = Duration::from_secs(45);

/// The default `drain` is this much longer than the handler's `timeout`. The Helm chart has the same rule.
const DRAIN_MARGIN: Duration = Duration::from_secs(5);

/// The values of `static-membership`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StaticMembership {
    Never,
    Always,
    /// Under the classic protocol, if the instance is named explicitly. A guessed name may be
    /// shared by two processes.
    IfNamed,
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
    pipeline: &Section<'_>,
    protocol: Option<Protocol>,
    policy: &mut Policy,
) -> Workers {
    let section = WORKERS.section(pipeline);
    let session_timeout = match (protocol, SESSION_TIMEOUT.field(&section)) {
        (Some(Protocol::Consumer), None) => BROKER_SESSION_TIMEOUT,
        (Some(Protocol::Consumer), Some(field)) => {
            let message = format!(
                "`{}` is set by the brokers with `protocol = \"consumer\"`",
                field.path
            );
            let hint =
                "leave it out, and set `consumer.session.timeout.ms` of the group at the brokers";
            field.report_key(Code::SessionOfBrokers, message, hint);
            BROKER_SESSION_TIMEOUT
        }
        (Some(Protocol::Classic) | None, _) => SESSION_TIMEOUT.read(&section),
    };
    let default = TRANSACTION_TIMEOUT.default().min(session_timeout * 2 / 3);
    let transaction_timeout = TRANSACTION_TIMEOUT.read_or(&section, default);
    // With the consumer protocol, the session timeout is not known at compile time.
    if protocol != Some(Protocol::Consumer)
        && transaction_timeout >= session_timeout
        && let Some(field) = TRANSACTION_TIMEOUT.field(&section)
    {
        let [transaction, session] = [transaction_timeout, session_timeout].map(format_duration);
        let message = format!(
            "`transaction-timeout` `{transaction}` is not shorter than `session-timeout` `{session}`"
        );
        let hint = "an evicted member must not keep a transaction open on its partitions";
        field.report(Code::TransactionTimeout, message, hint);
    }
    let static_membership = STATIC_MEMBERSHIP.read(&section);
    let workers = Workers {
        threads: THREADS.read(&section),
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
    let window = for_batches.max(WINDOW.default());
    policy.adaptive_window = WINDOW.field(&section).is_none();
    policy.adaptive_commit_interval = COMMIT_INTERVAL.field(&section).is_none();
    // A call that outlasts the drain overlaps with the next owner's call for the same key.
    let drain = DRAIN.default().max(policy.handler_timeout + DRAIN_MARGIN);
    policy.flow = Flow {
        window: WINDOW.read_or(&section, window),
        batch: BATCH.read(&section),
        commit_interval: COMMIT_INTERVAL.read(&section),
        drain: DRAIN.read_or(&section, drain),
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
    policy.commit_order = COMMIT_ORDER.read(&section);
    workers
}

fn static_membership(field: &Field<'_>) -> ParseResult<StaticMembership> {
    if field.is_word("if-named") {
        Ok(StaticMembership::IfNamed)
    } else if !field.may_be_switch() {
        Err(field.wrong_type("`true`, `false` or `\"if-named\"`"))
    } else if field.switch()? {
        Ok(StaticMembership::Always)
    } else {
        Ok(StaticMembership::Never)
    }
}

pub(crate) const WORKERS: Key = key(
    "workers",
    &Shape::Table(&WORKERS_TABLE),
    "Threads, in-flight limits and Kafka timeouts.",
);

table!(
    const WORKERS_TABLE: TableKeys = TableKeys::new("workers");

    const THREADS: Setting<usize> = key(
        "threads",
        &Numbers(1..=256),
        "Worker threads per process: {min} to {max}. Default: {default}.",
    )
    .with_default("1");

    const WINDOW: Setting<usize> = key(
        "window",
        &Numbers(1..=MAX_WINDOW),
        "The maximum number of records in flight per task: {min} to {max}. Default: twice the records that the present concurrency limit allows, but at least {default} and four times the handler's `batch.max-records`.",
    )
    .with_default("256");

    const BATCH: Setting<usize> = key(
        "batch",
        &Numbers(0..=10_000),
        "The number of finished records at which a worker starts a transaction: {min} to {max}. Up to this number, finished records do not count against `window`. With `0` or with `verify` they do, and a crash repeats at most twice `window` records per task. Default: {default}.",
    )
    .with_default("5000");

    const COMMIT_ORDER: Setting<CommitOrder> = key(
        "commit-order",
        &[
            ("partition", CommitOrder::Partition),
            ("key", CommitOrder::Key),
        ],
        r#"Whether a result is committed after all earlier records of its partition, or only after those of its key. With `"key"`, other keys pass [a slow call or a hot key](ordering.md#slow-calls-and-hot-keys). Default: {default}."#,
    )
    .with_default("key");

    const COMMIT_INTERVAL: Setting<Duration> = key(
        "commit-interval",
        &Durations(Duration::from_millis(1)..=Duration::from_secs(1)),
        "The longest time that a finished record waits for its transaction to start: {min} to {max}. Default: {default}, or 250ms while records wait for the concurrency limit.",
    )
    .with_default("50ms");

    const DRAIN: Setting<Duration> = key(
        "drain",
        &Durations(Duration::ZERO..=Duration::from_hours(1)),
        "How long a graceful shutdown or a rebalance waits for running calls: {min} to {max}. A rebalance allows at least a third of `session-timeout`. Default: {default}, and at least 5s more than the handler's `timeout`.",
    )
    .with_default("35s");

    /// The broker rejects values above `group.max.session.timeout.ms`, 30 minutes by default.
    const SESSION_TIMEOUT: Setting<Duration> = key(
        "session-timeout",
        &Durations(Duration::from_secs(1)..=Duration::from_mins(30)),
        r#"The consumer group's session timeout: {min} to {max}. Not allowed with `protocol = "consumer"`. Default: {default}."#,
    )
    .with_default("15s");

    /// The broker rejects values above `transaction.max.timeout.ms`, 15 minutes by default.
    const TRANSACTION_TIMEOUT: Setting<Duration> = key(
        "transaction-timeout",
        &Durations(Duration::from_secs(1)..=Duration::from_mins(15)),
        "Kafka's transaction timeout: {min} to {max}, and shorter than the session timeout. Default: {default}, or two thirds of a shorter `session-timeout`.",
    )
    .with_default("10s");

    const STATIC_MEMBERSHIP: Setting<StaticMembership> = key(
        "static-membership",
        &Parsed(Shape::AnyOf(&[Shape::Boolean, Shape::Words(&["if-named"])]), static_membership),
        r#"Static group membership (KIP-345). `"if-named"` means `true` under the classic protocol if `--instance`, `REDRIVE_INSTANCE` or a Rust program sets the instance. Default: {default}."#,
    )
    .with_default("if-named");
);
