//! The released configuration of the engine, and the released functions that take it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::event::Target;
use super::order::OrderPolicy;
use super::position::Lane;
use super::tenant::TenantLimits;
use crate::config::batch::BatchLimits;
use crate::config::limits::Limits;
use crate::config::options::{self, BreakerCounts, BreakerRule, CommitOrder, OutOfOrderLimits};
use crate::config::policy::{
    self as internal, DeadLetterPolicy, FailurePolicy, Flow, IdentityPolicy, InPlace,
    RetrySchedule, UnknownOutcome,
};
use crate::failure::classify::Classified;
use crate::failure::outcome::OutputName;
use crate::ingest::{self, ReplayRecord};
use crate::record::class::Class;
use crate::record::envelope::Envelope;
use crate::record::headers::BadControlHeader;
use crate::record::position::TopicName;
use crate::record::{HeaderName, Record};
use crate::retry::{self, Next, Step};
use crate::state::guard::Precision;
use crate::state::repartition::{Layout, Put, StateSnapshot};
use crate::time::Timestamp;

/// The engine's configuration for one pipeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The pipeline name, for audit records.
    pub name: String,
    /// The source topic: the first part of every origin.
    pub source: TopicName,
    /// The control topic, which carries operator requests.
    pub control: TopicName,
    /// The replay topic.
    pub replay: TopicName,
    /// The topic of each tier in schedule order, followed by those of the draining tiers.
    pub tiers: Vec<TopicName>,
    /// The delays of tiers that were removed from the schedule but still hold records. They are
    /// read but never written.
    pub draining: Vec<Duration>,
    /// The output topics.
    pub outputs: Outputs,
    /// Where a source record's ids come from.
    pub identity: IdentityPolicy,
    /// The ordering settings.
    pub order: OrderPolicy,
    /// The retries within one delivery.
    pub in_place: InPlace,
    /// The retry schedule.
    pub ladder: RetrySchedule,
    /// The time limit from the first attempt. No retry is scheduled that could end later.
    pub deadline: Duration,
    /// How unknown outcomes are treated.
    pub unknown: UnknownOutcome,
    /// The timeout of one handler call, or zero for none.
    pub handler_timeout: Duration,
    /// The maximum concurrent handler calls per worker. With `None`, only the windows limit them.
    pub concurrency: Option<usize>,
    /// The failure classification settings.
    pub failure: FailurePolicy,
    /// The dead letter settings.
    pub dead_letters: DeadLetterPolicy,
    /// The limits that a worker starts with.
    pub limits: Limits,
    /// The source header that delays a record's first attempt.
    pub due: Option<HeaderName>,
    /// The limits on in-flight work.
    pub flow: Flow,
}

/// Further settings of a processor. The default turns all of them off.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// Whether the concurrency limit adapts to the handler, with `Policy::concurrency` as its
    /// ceiling.
    pub adaptive_concurrency: bool,
    /// Which failures open the circuit breaker.
    pub breaker_counts: BreakerCounts,
    /// When those failures open it.
    pub breaker_rule: BreakerRule,
    /// The event id of a record that has no configured one.
    pub default_id: DefaultId,
    /// Which earlier records a finished record waits for before it is committed.
    pub commit_order: CommitOrder,
    /// The precision of versions that are timestamps.
    pub version_precision: Precision,
    /// The bounds of [`CommitOrder::Key`].
    pub out_of_order: OutOfOrderLimits,
    /// The bytes that the worker's admitted records, results and held records may take.
    pub memory_bytes: Option<usize>,
    /// If set, executions are emitted as batches instead of one by one.
    pub batch: Option<BatchLimits>,
    /// Whether a value can be a change event that lacks unchanged columns.
    pub partial_rows: bool,
    /// If set, tenants are isolated from each other.
    #[doc(hidden)]
    pub tenants: Option<Arc<TenantLimits>>,
}

impl Options {
    /// Sets [`Self::adaptive_concurrency`].
    #[must_use]
    pub fn with_adaptive_concurrency(self, adaptive_concurrency: bool) -> Self {
        Self {
            adaptive_concurrency,
            ..self
        }
    }

    /// Sets [`Self::breaker_counts`].
    #[must_use]
    pub fn with_breaker_counts(self, breaker_counts: BreakerCounts) -> Self {
        Self {
            breaker_counts,
            ..self
        }
    }

    /// Sets [`Self::breaker_rule`].
    #[must_use]
    pub fn with_breaker_rule(self, breaker_rule: BreakerRule) -> Self {
        Self {
            breaker_rule,
            ..self
        }
    }

    /// Sets [`Self::default_id`].
    #[must_use]
    pub fn with_default_id(self, default_id: DefaultId) -> Self {
        Self { default_id, ..self }
    }

    /// Sets [`Self::version_precision`].
    #[must_use]
    pub fn with_version_precision(self, version_precision: Precision) -> Self {
        Self {
            version_precision,
            ..self
        }
    }

    /// Sets [`Self::commit_order`].
    #[must_use]
    pub fn with_commit_order(self, commit_order: CommitOrder) -> Self {
        Self {
            commit_order,
            ..self
        }
    }

    /// Sets [`Self::batch`].
    #[must_use]
    pub fn with_batch(self, batch: Option<BatchLimits>) -> Self {
        Self { batch, ..self }
    }

    /// Sets [`Self::memory_bytes`].
    #[must_use]
    pub fn with_memory_bytes(self, bytes: usize) -> Self {
        Self {
            memory_bytes: Some(bytes),
            ..self
        }
    }
}

/// The event id of a record that has no configured one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DefaultId {
    /// `topic/partition/offset`. It repeats when the topic is recreated, and in every pipeline that
    /// reads the topic.
    #[default]
    Origin,
    /// `topic/partition/offset-hash`, with a hash of the record's timestamp, key and value.
    Unique {
        /// Also hashed, so that pipelines on one source get different ids: `<app>.<pipeline>`.
        scope: String,
    },
}

impl DefaultId {
    /// Returns the default id of an unmodified source record. Returns `None` if it has an event id
    /// or its origin serves as one.
    pub fn of(&self, envelope: &Envelope) -> Option<Bytes> {
        options::DefaultId::from(self.clone()).of(envelope)
    }
}

impl From<DefaultId> for options::DefaultId {
    fn from(id: DefaultId) -> Self {
        match id {
            DefaultId::Origin => Self::Origin,
            DefaultId::Unique { scope } => Self::Unique { scope },
        }
    }
}

/// The released type has no content ids. A topology that is run keeps them from its file.
impl From<options::DefaultId> for DefaultId {
    fn from(id: options::DefaultId) -> Self {
        match id {
            options::DefaultId::Origin => Self::Origin,
            options::DefaultId::Unique { scope } | options::DefaultId::Content { scope, .. } => {
                Self::Unique { scope }
            }
        }
    }
}

/// The outputs of a pipeline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outputs {
    /// The main output topic.
    pub main: Option<TopicName>,
    /// Further outputs, by name.
    pub named: Vec<(String, TopicName)>,
}

twin! { struct Outputs = internal::Outputs { main, named } }

/// Builds the internal policy from its two released parts. Its other settings have their defaults.
pub fn join(policy: Policy, options: Options) -> internal::Policy {
    internal::Policy {
        adaptive_concurrency: options.adaptive_concurrency,
        breaker_counts: options.breaker_counts,
        breaker_rule: options.breaker_rule,
        default_id: options.default_id.into(),
        commit_order: options.commit_order,
        version_precision: options.version_precision,
        out_of_order: options.out_of_order,
        memory_bytes: options.memory_bytes,
        batch: options.batch,
        partial_rows: options.partial_rows,
        tenants: options
            .tenants
            .map(|it| Arc::new(Arc::unwrap_or_clone(it).into())),
        ..overlay(policy, internal::Policy::default())
    }
}

/// Takes the fields of the released `policy`, and all other settings from `base`.
pub fn overlay(policy: Policy, base: internal::Policy) -> internal::Policy {
    let mut order = internal::OrderPolicy::from(policy.order);
    // The released form of `strict` is `park` without a guard.
    order.is_strict = base.order.is_strict
        && order.guard == base.order.guard
        && order.retrying == base.order.retrying;
    internal::Policy {
        name: policy.name,
        source: policy.source,
        control: policy.control,
        replay: policy.replay,
        tiers: policy.tiers,
        draining: policy.draining,
        outputs: policy.outputs.into(),
        identity: policy.identity,
        order,
        in_place: policy.in_place,
        schedule: policy.ladder,
        deadline: policy.deadline,
        unknown: policy.unknown,
        handler_timeout: policy.handler_timeout,
        concurrency: policy.concurrency,
        failure: policy.failure,
        dead_letters: policy.dead_letters,
        limits: policy.limits,
        due: policy.due,
        flow: policy.flow,
        ..base
    }
}

/// Returns the two released parts of a policy. Settings that neither has are left out.
pub fn split(policy: internal::Policy) -> (Policy, Options) {
    (
        Policy {
            name: policy.name,
            source: policy.source,
            control: policy.control,
            replay: policy.replay,
            tiers: policy.tiers,
            draining: policy.draining,
            outputs: policy.outputs.into(),
            identity: policy.identity,
            order: policy.order.into(),
            in_place: policy.in_place,
            ladder: policy.schedule,
            deadline: policy.deadline,
            unknown: policy.unknown,
            handler_timeout: policy.handler_timeout,
            concurrency: policy.concurrency,
            failure: policy.failure,
            dead_letters: policy.dead_letters,
            limits: policy.limits,
            due: policy.due,
            flow: policy.flow,
        },
        Options {
            adaptive_concurrency: policy.adaptive_concurrency,
            breaker_counts: policy.breaker_counts,
            breaker_rule: policy.breaker_rule,
            default_id: policy.default_id.into(),
            commit_order: policy.commit_order,
            version_precision: policy.version_precision,
            out_of_order: policy.out_of_order,
            memory_bytes: policy.memory_bytes,
            batch: policy.batch,
            partial_rows: policy.partial_rows,
            tenants: policy
                .tenants
                .map(|it| Arc::new(Arc::unwrap_or_clone(it).into())),
        },
    )
}

impl Policy {
    /// Returns whether unknown outcomes are verified.
    pub fn verifies(&self) -> bool {
        self.internal().verifies()
    }

    /// With verification, returns the maximum number of handled but uncommitted records per lane.
    /// One window is in flight while the previous one is being committed.
    pub fn most_in_doubt(&self) -> Option<usize> {
        self.internal().most_in_doubt()
    }

    /// Returns a lane's topic. The held lane maps to the source topic.
    pub fn topic(&self, lane: Lane) -> &TopicName {
        match lane {
            Lane::Source | Lane::Held => &self.source,
            Lane::Control => &self.control,
            Lane::Replay => &self.replay,
            Lane::Tier(tier) => self.tiers.get(tier.index()).unwrap_or(&self.source),
        }
    }

    /// The lanes of a task that are read from a topic, in the order of [`Lane::index`].
    pub fn lanes(&self) -> impl Iterator<Item = Lane> + use<> {
        self.internal().topic_lanes().map(Lane::from)
    }

    /// All lanes of a task, in the order of [`Lane::index`].
    pub fn all_lanes(&self) -> impl Iterator<Item = Lane> + use<> {
        self.internal().task_lanes().map(Lane::from)
    }

    /// Returns a tier's delay, or `None` for other lanes.
    pub fn lane_delay(&self, lane: Lane) -> Option<Duration> {
        self.internal().delay_of(lane.into())
    }

    /// Returns whether tasks must wait if the lane's topic is missing.
    ///
    /// They do not wait for the control or replay topic, since nobody can write to a missing one,
    /// or for a draining tier, which may be deleted.
    pub fn needs(&self, lane: Lane) -> bool {
        self.internal().requires(lane.into())
    }

    /// Returns the lane name used in headers, logs and metrics: `source`, `control`, `held`,
    /// `replay` or `retry.5s`.
    pub fn word(&self, lane: Lane) -> String {
        self.internal().name_of(lane.into())
    }

    fn internal(&self) -> internal::Policy {
        join(self.clone(), Options::default())
    }
}

impl Outputs {
    /// Resolves an output name. Returns `None` if the topology has no such output.
    pub fn target(&self, name: &OutputName) -> Option<Target> {
        let outputs = internal::Outputs::from(self.clone());
        outputs.target_of(name).map(Target::from)
    }

    /// Returns the topic of a target, or `None` if the target is not an output.
    pub fn topic(&self, target: Target) -> Option<&TopicName> {
        let outputs = internal::Outputs::from(self.clone());
        let topic = outputs.topic_of(target.into())?;
        let named = self.named.iter().map(|(_, topic)| topic);
        self.main.iter().chain(named).find(|own| *own == topic)
    }
}

impl StateSnapshot {
    /// Returns start positions for the partitions added since the pipeline first started.
    pub fn beginnings(&self, policy: &Policy, layout: Layout) -> Vec<Put> {
        self.start_positions(&policy.internal(), layout)
    }
}

/// See [`ingest::read_replay_record`].
pub fn read_copy(record: &Record, policy: &Policy) -> Result<ReplayRecord, BadControlHeader> {
    ingest::read_replay_record(record, &policy.internal())
}

/// See [`retry::after_execution`].
pub fn after_execution(policy: &Policy, class: Class, executions: u32) -> Next {
    retry::after_execution(&policy.internal(), class, executions)
}

/// See [`retry::after_attempt`].
pub fn after_attempt(
    policy: &Policy,
    failure: &Classified,
    attempt: u32,
    now: Timestamp,
    deadline_at: Option<Timestamp>,
) -> Step {
    retry::after_attempt(&policy.internal(), failure, attempt, now, deadline_at)
}

/// See [`retry::after_pending`].
pub fn after_pending(policy: &Policy, now: Timestamp, deadline_at: Option<Timestamp>) -> Step {
    retry::after_pending(&policy.internal(), now, deadline_at)
}

/// See [`retry::most_attempts`].
pub fn most_attempts(policy: &Policy, failure: &Classified) -> u32 {
    retry::most_attempts(&policy.internal(), failure)
}
