//! What a pipeline's topology asks of the core, checked and in the core's own types.

use std::fmt;
use std::time::Duration;

use crate::envelope::Envelope;
use crate::event::Target;
use crate::guard::Version;
use crate::limits::Limits;
use crate::outcome::OutputName;
use crate::pointer::Pointer;
use crate::position::{Lane, TierIndex, TopicName};
use crate::record::HeaderName;
use crate::time::in_words;

pub use dead_letter::DeadLetterPolicy;
pub use failure::{FailurePolicy, InPlace, RetrySchedule, UnknownOutcome};

mod dead_letter;
mod failure;

/// Everything the core needs to know of one pipeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The name of the pipeline, for audits.
    pub name: String,
    /// The source topic: the first part of every origin.
    pub source: TopicName,
    /// The control lane: requests of operators.
    pub control: TopicName,
    /// The replay lane.
    pub replay: TopicName,
    /// The topic of each tier, in the ladder's order; then those of the tiers that are only drained.
    pub tiers: Vec<TopicName>,
    /// The delays of tiers that the ladder does not have and that still hold records: read, never written.
    pub draining: Vec<Duration>,
    /// Where handlers may write.
    pub outputs: Outputs,
    /// Where the identity of a source record comes from.
    pub identity: IdentityPolicy,
    /// What belongs together, and what may overtake what.
    pub order: OrderPolicy,
    /// The tries inside one delivery.
    pub in_place: InPlace,
    /// The tiers and how often the last is repeated.
    pub ladder: RetrySchedule,
    /// From the first attempt; nothing is scheduled that could end after it.
    pub deadline: Duration,
    /// What an unknown outcome becomes.
    pub unknown: UnknownOutcome,
    /// The longest that one execution may take; zero where the handler has no time limit.
    pub handler_timeout: Duration,
    /// The most calls that the handler of one worker has at a time; `None`: as many as the windows hold.
    pub concurrency: Option<usize>,
    /// What counts as which failure.
    pub failure: FailurePolicy,
    /// Whose its dead letters are, and what may be done with them.
    pub dead_letters: DeadLetterPolicy,
    /// The limits that a worker starts with.
    pub limits: Limits,
    /// The header of a source record that says when it is first handled.
    pub due: Option<HeaderName>,
    /// The bounds of what is in flight.
    pub flow: Flow,
}

impl Policy {
    /// Whether the handler can be asked if work was done.
    pub fn verifies(&self) -> bool {
        self.unknown == UnknownOutcome::Verify
    }

    /// Where it can: the most records of one lane that are executed and not committed. A window is in flight while the one
    /// before it is in its transaction.
    pub fn most_in_doubt(&self) -> Option<usize> {
        self.verifies().then(|| self.flow.window.saturating_mul(2))
    }

    /// The topic of a lane; of what was held the source, where it is from.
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
        self.all_lanes().filter(|lane| *lane != Lane::Held)
    }

    /// All lanes of a task, in the order of [`Lane::index`].
    pub fn all_lanes(&self) -> impl Iterator<Item = Lane> + use<> {
        let tiers = self.ladder.delays.len().saturating_add(self.draining.len());
        let first = Lane::Tier(TierIndex(0)).index();
        (0..first.saturating_add(tiers)).map(Lane::at)
    }

    /// How long a record waits in a lane; `None` where it does not.
    pub fn lane_delay(&self, lane: Lane) -> Option<Duration> {
        match lane {
            Lane::Source | Lane::Control | Lane::Held | Lane::Replay => None,
            Lane::Tier(tier) => self.ladder.delay(tier).or_else(|| {
                let place = tier.index().checked_sub(self.ladder.delays.len())?;
                self.draining.get(place).copied()
            }),
        }
    }

    /// Whether tasks wait for the topic of a lane where it is missing: not for requests and replays that nobody can make, nor for a tier
    /// that is only drained and so may be deleted.
    pub fn needs(&self, lane: Lane) -> bool {
        match lane {
            Lane::Source => true,
            Lane::Control | Lane::Held | Lane::Replay => false,
            Lane::Tier(tier) => self.ladder.delay(tier).is_some(),
        }
    }

    /// The word of a lane in headers, logs and metrics: `source`, `control`, `held`, `replay`, `retry.5s`.
    pub fn word(&self, lane: Lane) -> String {
        match lane {
            Lane::Source => "source".to_owned(),
            Lane::Control => "control".to_owned(),
            Lane::Held => "held".to_owned(),
            Lane::Replay => "replay".to_owned(),
            Lane::Tier(_) => format!(
                "retry.{}",
                in_words(self.lane_delay(lane).unwrap_or_default())
            ),
        }
    }
}

/// The outputs of a pipeline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outputs {
    /// The topic of its output.
    pub main: Option<TopicName>,
    /// Further outputs, by name.
    pub named: Vec<(String, TopicName)>,
}

impl Outputs {
    /// Where a handler's output goes; `None` where the topology has no such output.
    pub fn target(&self, name: &OutputName) -> Option<Target> {
        match name {
            OutputName::Main => self.main.as_ref().map(|_| Target::Output),
            OutputName::Named(name) => {
                let place = self.named.iter().position(|(named, _)| named == name)?;
                u16::try_from(place).ok().map(Target::Named)
            }
        }
    }
}

/// Where event id and operation id are read from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdentityPolicy {
    /// Where the event id stands; absent (here or on the record): the origin is the event id.
    pub event_id: Option<Source>,
    /// Where the operation id stands. Absent here: the event id. Absent on the record: `no-operation-id`.
    pub operation_id: Option<Source>,
}

/// Where a record says something of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// In a header.
    Header(HeaderName),
    /// At this place of its value.
    Value(Pointer),
}

/// For people.
impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Header(name) => write!(f, "header `{}`", name.as_str()),
            Self::Value(pointer) => write!(f, "`{pointer}` of its value"),
        }
    }
}

/// What belongs together, and what may overtake what.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OrderPolicy {
    /// What the records of one order have in common.
    pub key: OrderKey,
    /// What keeps an older version from following a newer one.
    pub guard: Guard,
    /// What becomes of later records of a key of which one waits in a tier.
    pub retrying: WhileRetrying,
    /// How much is held behind keys.
    pub held: HeldBounds,
    /// How long after its last effect a key is forgotten; `None`: never.
    pub forget_after: Option<Duration>,
}

impl OrderPolicy {
    /// Whether versions decide what has an effect.
    pub const fn is_guarded(&self) -> bool {
        match self.guard {
            Guard::None => false,
            Guard::Latest(_) | Guard::Contiguous(_) => true,
        }
    }

    /// Whether records are held behind their key, by version or by arrival.
    pub const fn holds(&self) -> bool {
        self.parks().is_some() || matches!(self.guard, Guard::Contiguous(_))
    }

    /// Whether later records of a key are held while one of it waits in a tier, and what becomes of them when that one dies.
    pub const fn parks(&self) -> Option<OnExhausted> {
        match self.retrying {
            WhileRetrying::Overtake => None,
            WhileRetrying::Park(on_exhausted) => Some(on_exhausted),
        }
    }

    /// How long a version waits for those before it, where versions are counted.
    pub const fn gap_timeout(&self) -> Option<Duration> {
        match &self.guard {
            Guard::Contiguous(rules) => Some(rules.gap_timeout),
            Guard::None | Guard::Latest(_) => None,
        }
    }

    /// Whether what is known of keys is kept in the state topic, and must be known before a record is handled.
    pub const fn keeps_state(&self) -> bool {
        self.is_guarded() || self.holds()
    }

    /// Where records go that are stale, beside being dropped.
    pub const fn stale_output(&self) -> Option<&TopicName> {
        match &self.guard {
            Guard::Latest(Latest { stale_output, .. })
            | Guard::Contiguous(Contiguous { stale_output, .. }) => stale_output.as_ref(),
            Guard::None => None,
        }
    }

    /// The key of a record's order; `None` where it has none.
    pub fn key_of<'a>(&self, envelope: &'a Envelope) -> Option<&'a [u8]> {
        match &self.key {
            OrderKey::Record => envelope.key.as_deref(),
            OrderKey::Partition => Some(&[]),
            OrderKey::Value(_) => envelope.order_key.as_deref(),
        }
    }

    /// Where versions stand; nowhere without a guard.
    pub fn versions(&self) -> &[Source] {
        match &self.guard {
            Guard::None => &[],
            Guard::Latest(Latest { version, .. })
            | Guard::Contiguous(Contiguous { version, .. }) => version,
        }
    }
}

/// What the records of one order have in common.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum OrderKey {
    /// The key of the record.
    #[default]
    Record,
    /// The partition: everything in it is one order.
    Partition,
    /// What stands in the value, which is JSON.
    Value(Pointer),
}

/// What keeps an older version from following a newer one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Guard {
    /// Nothing: versions are not looked at.
    #[default]
    None,
    /// Only a version newer than the newest applied one is handled.
    Latest(Latest),
    /// Only the version after the applied one is handled; later ones are held until it is theirs.
    Contiguous(Contiguous),
}

/// How `guard = "contiguous"` judges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contiguous {
    /// Where the version stands; the first that exists counts. Never empty.
    pub version: Vec<Source>,
    /// How long a version may wait for the one before it, in time in which its task processes.
    pub gap_timeout: Duration,
    /// With which version the count of a key starts.
    pub first: First,
    /// Where records go that are stale, beside being dropped.
    pub stale_output: Option<TopicName>,
}

/// With which version the count of a key starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum First {
    /// With the first one that is admitted.
    #[default]
    Any,
    /// With this one.
    At(Version),
}

impl First {
    /// The first version of a count that this one is admitted to, or waits for.
    pub const fn or(self, version: Version) -> Version {
        match self {
            Self::Any => version,
            Self::At(first) => first,
        }
    }
}

/// What becomes of later records of a key of which one waits in a tier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WhileRetrying {
    /// They are handled.
    #[default]
    Overtake,
    /// They are held in the order in which they arrived.
    Park(OnExhausted),
}

/// What becomes of records that are held behind one that ends as a dead letter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnExhausted {
    /// They are handled.
    #[default]
    Continue,
    /// They are dead letters too, `predecessor-dead`.
    Follow,
}

/// How much is held behind keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldBounds {
    /// The most records of one key, at least 1.
    pub per_key: usize,
    /// The most bytes of held records that a worker keeps in memory; the rest is read again when it is released.
    pub bytes: usize,
    /// The most records of all tasks of a worker: each takes memory in the index.
    pub per_worker: usize,
}

impl HeldBounds {
    /// With an index that grows with `bytes`, and is never smaller than by default.
    pub fn new(per_key: usize, bytes: usize) -> Self {
        /// About what the index takes for a record, its gap included.
        const INDEXED: usize = 256;
        Self {
            per_key,
            bytes,
            per_worker: bytes.max(HELD_BYTES) / INDEXED,
        }
    }
}

/// `held-bytes` by default.
const HELD_BYTES: usize = 64 << 20;

impl Default for HeldBounds {
    fn default() -> Self {
        Self::new(10_000, HELD_BYTES)
    }
}

/// How `guard = "latest"` judges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Latest {
    /// Where the version stands, as a decimal number or as an RFC 3339 time, which counts in milliseconds; the first that exists
    /// counts. Never empty.
    pub version: Vec<Source>,
    /// What becomes of another value under the version that is applied.
    pub equal: Equal,
    /// What a tombstone without a version counts as.
    pub tombstone: TombstoneVersion,
    /// Where records that are stale go, beside being dropped.
    pub stale_output: Option<TopicName>,
}

/// What becomes of another value under the version that is applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Equal {
    /// It is a dead letter, `version-conflict`.
    #[default]
    Conflict,
    /// It is handled.
    Apply,
    /// It is dropped as a duplicate.
    Drop,
}

/// What a tombstone without a version counts as.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TombstoneVersion {
    /// A dead letter, `no-version`.
    #[default]
    DeadLetter,
    /// The version after the applied one.
    Next,
}

/// Who tells two living workers with one name apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DuplicateInstances {
    /// They themselves, by the fences that they deal each other.
    Fences,
    /// The group, which knows its members by name and turns the older of two away at once. One that is still fenced after a
    /// session is fenced by somebody whom the group does not know by this name: then they themselves.
    GroupWithin(Duration),
    /// The group, which turns the newer of two away for as long as the older one lives.
    Group,
}

/// The bounds of what is in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    /// Records of one task that are being handled or wait for their commit to begin, but see `batch`.
    pub window: usize,
    /// Settled records of a worker that are enough for a transaction. Until there are so many they may leave their room in the
    /// windows to others; with 0 they never do.
    pub batch: usize,
    /// The oldest settled record waits no longer than this for others to share its transaction.
    pub commit_interval: Duration,
    /// How long running calls may take to end at a shutdown or a revocation.
    pub drain: Duration,
    /// A third of the session timeout. A revocation waits at least this long for running calls.
    pub revoke: Duration,
    /// The broker gives up a transaction that is older than this.
    pub transaction_timeout: Duration,
    /// Offsets of idle lanes are committed again this often, so that the broker never expires them.
    pub recommit: Duration,
    /// Who tells two living workers with one name apart.
    pub twins: DuplicateInstances,
}

#[cfg(any(test, feature = "test-util"))]
pub mod fixture;
