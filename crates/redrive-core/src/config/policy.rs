//! A pipeline's validated configuration, as the engine uses it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::config::batch::BatchLimits;
use crate::config::jobs::JobLimits;
use crate::config::limits::{Bound, BreakerPolicy, Limits};
use crate::config::options::{
    BreakerCounts, CommitOrder, DefaultId, DeferralLimits, OutOfOrderLimits,
};
use crate::config::sources::Sources;
use crate::config::tenant::TenantLimits;
use crate::record::HeaderName;
use crate::record::envelope::Envelope;
use crate::record::headers::input::{InputCopy, JoinedKey};
use crate::record::pointer::Pointer;
use crate::record::position::{Lane, TierIndex, TopicName};
use crate::record::source_key;
use crate::record::version::{Precision, Version};
use crate::time::format_duration;

pub use dead_letter::DeadLetterPolicy;
pub use failure::{FailurePolicy, InPlace, RetrySchedule, UnknownOutcome};

mod dead_letter;
mod failure;

/// A concurrency limit passes this many calls only while a backlog waits. A fixed limit has this
/// value by default.
pub const USUAL_CONCURRENCY: usize = 64;

/// The largest window that a task can have.
pub const MAX_WINDOW: usize = 100_000;

/// The engine's configuration for one pipeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The pipeline's name in the topology file.
    pub name: String,
    /// The name under which the pipeline first ran, if that was another.
    pub renamed_from: Option<String>,
    /// The topic that the tasks read. Without `sources`, it is the first part of every origin.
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
    pub schedule: RetrySchedule,
    /// The time limit from the first attempt. No retry is scheduled that could end later.
    pub deadline: Duration,
    /// How unknown outcomes are treated.
    pub unknown: UnknownOutcome,
    /// The timeout of one handler call, or zero for none.
    pub handler_timeout: Duration,
    /// The maximum concurrent handler calls per worker. With `None`, only the windows limit them.
    pub concurrency: Option<usize>,
    /// What has set `concurrency`.
    pub concurrency_bound: Bound,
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
    /// Whether the concurrency limit adapts to the handler, with `concurrency` as its
    /// ceiling.
    pub adaptive_concurrency: bool,
    /// Whether the window grows with the concurrency limit, beyond that of `flow`.
    pub adaptive_window: bool,
    /// Whether transactions are less frequent under a backlog, because no `commit-interval` is written.
    pub adaptive_commit_interval: bool,
    /// Which failures open the circuit breaker.
    pub breaker_counts: BreakerCounts,
    /// The event id of a record that has no configured one.
    pub default_id: DefaultId,
    /// Which earlier records a finished record waits for before it is committed.
    pub commit_order: CommitOrder,
    /// The precision of versions that are timestamps.
    pub version_precision: Precision,
    /// The bounds of [`CommitOrder::Key`].
    pub out_of_order: OutOfOrderLimits,
    /// The thresholds of deferral.
    pub deferral: DeferralLimits,
    /// The bytes that the worker's admitted records, results and held records may take.
    pub memory_bytes: Option<usize>,
    /// If set, executions are emitted as batches instead of one by one.
    pub batch: Option<BatchLimits>,
    /// If set, the handler may accept a record as a job, which is then polled. It needs a tier and
    /// [`CommitOrder::Key`], and excludes `batch`.
    pub jobs: Option<JobLimits>,
    /// Whether a value can be a change event that lacks unchanged columns.
    pub partial_rows: bool,
    /// If set, tenants are isolated from each other.
    pub tenants: Option<Arc<TenantLimits>>,
    /// If set, `source` is the pipeline's input topic, into which these topics are copied.
    pub sources: Option<Arc<Sources>>,
    /// If set, the source topics hold the failures of this consumer, and the main output returns
    /// records to it.
    pub consumer: Option<OwnConsumer>,
}

/// The base of every policy, so that a new setting needs a value only here and where it is parsed.
/// It has no topics, tiers or handler. Otherwise it has the defaults of the topology keys, except
/// that the crash limit is off.
impl Default for Policy {
    fn default() -> Self {
        let unnamed = TopicName::new("");
        Self {
            name: String::new(),
            renamed_from: None,
            source: unnamed.clone(),
            control: unnamed.clone(),
            replay: unnamed,
            tiers: Vec::new(),
            draining: Vec::new(),
            outputs: Outputs::default(),
            identity: IdentityPolicy::default(),
            order: OrderPolicy::default(),
            in_place: InPlace {
                executions: 1,
                base: Duration::from_millis(100),
                cap: Duration::from_secs(2),
                budget: Duration::from_secs(10),
            },
            schedule: RetrySchedule {
                delays: Vec::new(),
                last_tier_repeats: 1,
            },
            deadline: Duration::from_hours(24),
            unknown: UnknownOutcome::Retry,
            handler_timeout: Duration::ZERO,
            concurrency: None,
            concurrency_bound: Bound::Concurrency,
            failure: FailurePolicy::default(),
            dead_letters: DeadLetterPolicy::default(),
            limits: Limits {
                breaker: Some(BreakerPolicy::default()),
                ..Limits::default()
            },
            due: None,
            flow: Flow {
                window: 256,
                batch: 5_000,
                commit_interval: Duration::from_millis(50),
                drain: Duration::from_secs(35),
                revoke: Duration::from_secs(5),
                transaction_timeout: Duration::from_secs(10),
                recommit: Duration::from_hours(1),
                twins: DuplicateInstances::Fences,
            },
            adaptive_concurrency: false,
            adaptive_window: true,
            adaptive_commit_interval: true,
            breaker_counts: BreakerCounts::default(),
            default_id: DefaultId::Unique {
                scope: String::new(),
            },
            commit_order: CommitOrder::Key,
            version_precision: Precision::default(),
            out_of_order: OutOfOrderLimits::default(),
            deferral: DeferralLimits::default(),
            memory_bytes: None,
            batch: None,
            jobs: None,
            partial_rows: false,
            tenants: None,
            sources: None,
            consumer: None,
        }
    }
}

impl Policy {
    /// The pipeline's name in everything that Kafka or a handler stores. A rename does not change it.
    pub fn stored_name(&self) -> &str {
        self.renamed_from.as_deref().unwrap_or(&self.name)
    }

    /// Whether a record's source topic is its tenant, for scheduling only.
    pub const fn topics_take_turns(&self) -> bool {
        self.sources.is_some() && self.tenants.is_none() && self.consumer.is_none()
    }

    /// Whether a source record can be deferred without its schema. That takes its tenant and its
    /// order key.
    pub const fn defers_undecoded(&self) -> bool {
        self.topics_take_turns() && !matches!(self.order.key, OrderKey::Value(_))
    }

    /// Whether a record waits for the turn of its tenant or its topic.
    pub const fn has_turns(&self) -> bool {
        self.tenants.is_some() || self.topics_take_turns()
    }

    /// Whether a source record is deferred if it fits neither in memory nor among the held records.
    /// Otherwise its lane pauses.
    pub fn defers_overflow(&self) -> bool {
        let has_other_keys = self.order.key != OrderKey::Partition || self.sources.is_some();
        // A consumer's failure is matched with its return when it is first read.
        has_other_keys && self.consumer.is_none()
    }

    /// Whether an order key, as the state topic has it, is that of records whose own key is empty.
    /// Only releases up to 0.5.0 store anything under it.
    pub fn is_empty_key(&self, stored: &[u8]) -> bool {
        let own = match self.sources {
            Some(_) => source_key::split(stored).map(|(_, own)| own),
            None => Some(stored),
        };
        self.order.key != OrderKey::Partition && own.is_some_and(<[u8]>::is_empty)
    }

    /// The topic through which records return to a team's own consumer, if that is the handler.
    pub fn return_to(&self) -> Option<&TopicName> {
        self.consumer.as_ref().and(self.outputs.main.as_ref())
    }

    /// The main output, the named outputs and the stale output.
    pub fn output_topics(&self) -> impl Iterator<Item = &TopicName> {
        self.outputs.topics().chain(self.order.stale_output())
    }

    /// Returns whether unknown outcomes are verified.
    pub fn verifies(&self) -> bool {
        self.unknown == UnknownOutcome::Verify
    }

    /// The size that the window of a task never exceeds, in any worker.
    pub const fn largest_window(&self) -> usize {
        if self.adaptive_window {
            MAX_WINDOW
        } else {
            self.flow.window
        }
    }

    /// With verification, returns the maximum number of handled but uncommitted records per lane.
    /// One window is in flight while the previous one is being committed.
    pub fn most_in_doubt(&self) -> Option<usize> {
        self.verifies().then(|| self.flow.window.saturating_mul(2))
    }

    /// Returns a lane's topic. The held lane maps to the source topic.
    pub fn topic_of(&self, lane: Lane) -> &TopicName {
        match lane {
            Lane::Source | Lane::Held => &self.source,
            Lane::Control => &self.control,
            Lane::Replay => &self.replay,
            Lane::Tier(tier) => self.tiers.get(tier.index()).unwrap_or(&self.source),
        }
    }

    /// The lanes of a task that are read from a topic, in the order of [`Lane::index`].
    pub fn topic_lanes(&self) -> impl Iterator<Item = Lane> + use<> {
        self.task_lanes().filter(|lane| *lane != Lane::Held)
    }

    /// All lanes of a task, in the order of [`Lane::index`].
    pub fn task_lanes(&self) -> impl Iterator<Item = Lane> + use<> {
        let tiers = self
            .schedule
            .delays
            .len()
            .saturating_add(self.draining.len());
        let first = Lane::Tier(TierIndex(0)).index();
        (0..first.saturating_add(tiers)).map(Lane::at)
    }

    /// Returns a tier's delay, or `None` for other lanes.
    pub fn delay_of(&self, lane: Lane) -> Option<Duration> {
        match lane {
            Lane::Source | Lane::Control | Lane::Held | Lane::Replay => None,
            Lane::Tier(tier) => self.schedule.delay(tier).or_else(|| {
                let place = tier.index().checked_sub(self.schedule.delays.len())?;
                self.draining.get(place).copied()
            }),
        }
    }

    /// Returns whether tasks must wait if the lane's topic is missing.
    ///
    /// They do not wait for the control or replay topic, since nobody can write to a missing one,
    /// or for a draining tier, which may be deleted.
    pub fn requires(&self, lane: Lane) -> bool {
        match lane {
            Lane::Source => true,
            Lane::Control | Lane::Held | Lane::Replay => false,
            Lane::Tier(tier) => self.schedule.delay(tier).is_some(),
        }
    }

    /// Returns the lane name used in headers, logs and metrics: `source`, `control`, `held`,
    /// `replay` or `retry.5s`.
    pub fn name_of(&self, lane: Lane) -> String {
        match lane {
            Lane::Source => "source".to_owned(),
            Lane::Control => "control".to_owned(),
            Lane::Held => "held".to_owned(),
            Lane::Replay => "replay".to_owned(),
            Lane::Tier(_) => format!(
                "retry.{}",
                format_duration(self.delay_of(lane).unwrap_or_default())
            ),
        }
    }
}

/// A team's own consumer, whose failures a pipeline retries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnConsumer {
    /// Its consumer group.
    pub group: String,
    /// Further headers in which two failures of one record may differ.
    pub ignored_headers: Vec<String>,
}

impl OwnConsumer {
    pub const fn new(group: String) -> Self {
        Self {
            group,
            ignored_headers: Vec::new(),
        }
    }
}

/// The outputs of a pipeline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outputs {
    /// The main output topic.
    pub main: Option<TopicName>,
    /// Further outputs, sorted by name.
    pub named: Vec<(String, TopicName)>,
}

impl Outputs {
    /// The main output topic, followed by the named ones.
    pub fn topics(&self) -> impl Iterator<Item = &TopicName> {
        let named = self.named.iter().map(|(_, topic)| topic);
        self.main.iter().chain(named)
    }
}

/// Where event id and operation id are read from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdentityPolicy {
    /// The location of the event id. If it is not configured or not on the record, the origin is
    /// used.
    pub event_id: Option<Source>,
    /// The location of the operation id. If it is not configured, the event id is used. A record
    /// without the configured id fails with `no-operation-id`.
    pub operation_id: Option<Source>,
}

/// The location of a field in a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// In a header.
    Header(HeaderName),
    /// At this path in the value.
    Value(Pointer),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Header(name) => write!(f, "header `{}`", name.as_str()),
            Self::Value(pointer) => write!(f, "`{pointer}` in the value"),
        }
    }
}

/// A pipeline's ordering settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OrderPolicy {
    /// The key within which records are ordered.
    pub key: OrderKey,
    /// What the order guarantees.
    pub mode: OrderMode,
    /// The limits on held records.
    pub held: HeldBounds,
    /// How long after its last effect a key's state expires. `None` means never.
    pub forget_after: Option<Duration>,
}

impl From<OrderMode> for OrderPolicy {
    fn from(mode: OrderMode) -> Self {
        Self {
            mode,
            ..Self::default()
        }
    }
}

impl OrderPolicy {
    /// Returns whether records have versions that are compared.
    pub const fn is_guarded(&self) -> bool {
        matches!(self.mode, OrderMode::Latest(_) | OrderMode::Contiguous(_))
    }

    /// Returns whether a dead letter stops its key, and a delayed record holds it.
    pub const fn is_strict(&self) -> bool {
        matches!(self.mode, OrderMode::Strict)
    }

    /// Whether a replay needs the operator's word once a later record of its key may have taken effect.
    pub const fn stops_overtaken_replays(&self) -> bool {
        matches!(self.mode, OrderMode::Key | OrderMode::Strict)
    }

    /// Returns whether the version is the source offset.
    pub const fn uses_offsets(&self) -> bool {
        matches!(
            self.mode,
            OrderMode::Latest(Latest {
                version: VersionSource::Offset,
                ..
            })
        )
    }

    /// Whether records are held behind their key, by version or by arrival.
    pub const fn holds(&self) -> bool {
        self.mode.holds()
    }

    /// Returns whether records are held behind a retry of their key, in arrival order.
    pub const fn parks(&self) -> bool {
        self.mode.parks()
    }

    /// Returns how long a version waits for its predecessors under `guard = "contiguous"`.
    pub const fn gap_timeout(&self) -> Option<Duration> {
        match &self.mode {
            OrderMode::Contiguous(rules) => Some(rules.gap_timeout),
            OrderMode::None | OrderMode::Key | OrderMode::Strict | OrderMode::Latest(_) => None,
        }
    }

    /// Returns whether per-key state is stored, and must be restored before records are handled.
    pub const fn keeps_state(&self) -> bool {
        self.is_guarded() || self.holds()
    }

    /// Returns whether a record without an order key is a dead letter. Otherwise it has no order.
    pub const fn needs_key(&self) -> bool {
        self.is_guarded() || self.is_strict()
    }

    /// Returns the topic that receives stale records, if any.
    pub const fn stale_output(&self) -> Option<&TopicName> {
        match &self.mode {
            OrderMode::Latest(Latest { stale_output, .. })
            | OrderMode::Contiguous(Contiguous { stale_output, .. }) => stale_output.as_ref(),
            OrderMode::None | OrderMode::Key | OrderMode::Strict => None,
        }
    }

    /// Returns a record's order key, if it has one. With `sources`, it is
    /// [joined](crate::ingest::join_key) with the topic.
    pub fn key_of<'a>(&self, envelope: &'a Envelope) -> Option<&'a [u8]> {
        if let Some(JoinedKey::Joined(key)) = InputCopy::of(envelope).map(|copy| &copy.key) {
            return key.as_deref();
        }
        self.key
            .select(envelope.key.as_deref(), envelope.order_key.as_deref())
    }

    /// Returns the locations of the version. Empty without a guard, and for offsets.
    pub fn versions(&self) -> &[Source] {
        match &self.mode {
            OrderMode::None | OrderMode::Key | OrderMode::Strict => &[],
            OrderMode::Latest(rules) => rules.version.fields(),
            OrderMode::Contiguous(rules) => &rules.version,
        }
    }
}

/// The key within which records are ordered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum OrderKey {
    /// The key of the record.
    #[default]
    Record,
    /// The partition: all its records are ordered.
    Partition,
    /// A field of the JSON value.
    Value(Pointer),
}

impl OrderKey {
    /// Returns the order key of a record with this key and this field in its value. An empty one is no
    /// key, because many producers write it where they have none. Only a partition has the empty key.
    pub fn select<'a>(
        &self,
        record_key: Option<&'a [u8]>,
        in_value: Option<&'a [u8]>,
    ) -> Option<&'a [u8]> {
        let key = match self {
            Self::Record => record_key,
            Self::Partition => return Some(&[]),
            Self::Value(_) => in_value,
        };
        key.filter(|key| !key.is_empty())
    }

    /// Returns the record key whose partition must not change while its order key has state.
    pub fn placed_by<'a>(&self, record_key: Option<&'a [u8]>) -> Option<&'a [u8]> {
        match self {
            Self::Record => self.select(record_key, None),
            // A partitioner may hash the empty key, whose records have any order key.
            Self::Partition | Self::Value(_) => record_key,
        }
    }
}

/// What a pipeline guarantees for the records of one key. In every mode they are handled one at a
/// time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum OrderMode {
    /// Later records overtake a retry.
    None,
    /// Later records wait behind a retry, and continue after its dead letter.
    #[default]
    Key,
    /// Later records wait behind a retry, a delayed record and a dead letter.
    Strict,
    /// Only a version newer than the newest applied one is handled.
    Latest(Latest),
    /// Only the version after the applied one is handled. Later ones are held until their turn.
    Contiguous(Contiguous),
}

impl OrderMode {
    /// Returns the mode's name in the topology.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Key => "key",
            Self::Strict => "strict",
            Self::Latest(_) => "latest",
            Self::Contiguous(_) => "contiguous",
        }
    }

    /// Returns whether records are held behind a retry of their key, in arrival order.
    pub const fn parks(&self) -> bool {
        match self {
            Self::Key | Self::Strict => true,
            Self::Latest(rules) => matches!(rules.retrying, WhileRetrying::Park),
            Self::None | Self::Contiguous(_) => false,
        }
    }

    /// Returns whether records are held behind their key by version.
    pub const fn is_contiguous(&self) -> bool {
        matches!(self, Self::Contiguous(_))
    }

    /// Returns whether records are held behind their key, by version or by arrival.
    pub const fn holds(&self) -> bool {
        self.parks() || self.is_contiguous()
    }
}

/// The settings of `guard = "contiguous"`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contiguous {
    /// The locations of the version. The first one present is used. Never empty.
    pub version: Vec<Source>,
    /// How long a version may wait for its predecessor, measured on the task clock.
    pub gap_timeout: Duration,
    /// The version at which a key's sequence starts.
    pub first: First,
    /// The topic that receives stale records, if any.
    pub stale_output: Option<TopicName>,
}

/// The version at which a key's sequence starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum First {
    /// The first version that is admitted.
    #[default]
    Any,
    /// This version.
    At(Version),
}

impl First {
    /// Returns the configured first version, or else `version`.
    pub const fn or(self, version: Version) -> Version {
        match self {
            Self::Any => version,
            Self::At(first) => first,
        }
    }
}

/// What happens to later records of a key while one of its records waits in a tier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WhileRetrying {
    /// They are handled.
    #[default]
    Overtake,
    /// They are held in arrival order.
    Park,
}

/// The limits on held records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldBounds {
    /// The maximum number of held records per key, at least 1.
    pub per_key: usize,
    /// The maximum bytes of held records in a worker's memory. The rest are re-read on release.
    pub bytes: usize,
    /// The maximum number of held records per worker. Each takes memory in the index.
    pub per_worker: usize,
}

impl HeldBounds {
    /// Creates limits in which `per_worker` scales with `bytes` but is never below its default.
    pub fn new(per_key: usize, bytes: usize) -> Self {
        Self {
            per_key,
            bytes,
            per_worker: bytes.max(HELD_BYTES) / HELD_INDEX_BYTES,
        }
    }
}

/// The approximate index size per held record, including its gap.
const HELD_INDEX_BYTES: usize = 256;

/// `held-bytes` by default.
const HELD_BYTES: usize = 64 << 20;

impl Default for HeldBounds {
    fn default() -> Self {
        Self::new(10_000, HELD_BYTES)
    }
}

/// The settings of `guard = "latest"`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Latest {
    /// Where a record's version comes from.
    pub version: VersionSource,
    /// What happens to a record with the applied version but a different value.
    pub equal: Equal,
    /// How a tombstone without a version is treated.
    pub tombstone: TombstoneVersion,
    /// What happens to later records of a key while one of its records waits in a tier.
    pub retrying: WhileRetrying,
    /// The topic that receives stale records, if any.
    pub stale_output: Option<TopicName>,
}

/// Where a record's version comes from under `guard = "latest"`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VersionSource {
    /// The record's offset in the source topic.
    Offset,
    /// The locations of a decimal integer or an RFC 3339 timestamp. The first one present is used.
    /// Never empty.
    Fields(Vec<Source>),
}

impl VersionSource {
    /// Returns the locations of the version. Empty for offsets.
    pub fn fields(&self) -> &[Source] {
        match self {
            Self::Offset => &[],
            Self::Fields(fields) => fields,
        }
    }
}

/// What happens to a record with the applied version but a different value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Equal {
    /// It is dead-lettered with the reason `version-conflict`.
    #[default]
    Conflict,
    /// It is handled.
    Apply,
    /// It is dropped as a duplicate.
    Drop,
}

/// How a tombstone without a version is treated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TombstoneVersion {
    /// It is dead-lettered with the reason `no-version`.
    #[default]
    DeadLetter,
    /// It gets the version after the applied one.
    Next,
}

/// How two live workers with the same name are detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DuplicateInstances {
    /// The workers detect it by fencing each other.
    Fences,
    /// The group knows its members by name and immediately fences the older one. A worker that is
    /// still being fenced after this session timeout has a duplicate unknown to the group, and
    /// falls back to [`Self::Fences`].
    GroupWithin(Duration),
    /// The group rejects the newer worker while the older one is alive.
    Group,
}

/// Limits and timeouts for in-flight work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    /// The maximum records per task that are being handled or waiting for a transaction. See also
    /// `batch`.
    pub window: usize,
    /// The number of finished records per worker that triggers a transaction. Below it, finished
    /// records may free their window slots. With 0 they never do.
    pub batch: usize,
    /// The longest that a finished record waits for others to share its transaction.
    pub commit_interval: Duration,
    /// How long running calls may take to finish on shutdown or revocation.
    pub drain: Duration,
    /// A third of the session timeout. A revocation waits at least this long for running calls.
    pub revoke: Duration,
    /// The broker aborts a transaction that is older than this.
    pub transaction_timeout: Duration,
    /// Offsets of idle lanes are committed again this often, so that the broker never expires them.
    pub recommit: Duration,
    /// How two live workers with the same name are detected.
    pub twins: DuplicateInstances,
}

#[cfg(any(test, feature = "test-util"))]
pub mod fixture;
