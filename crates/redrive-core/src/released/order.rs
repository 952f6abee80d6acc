//! The released ordering settings, and the released functions that take them.

use std::time::Duration;

use crate::config::policy::{
    self as internal, Contiguous, Equal, HeldBounds, OnExhausted, OrderKey, Source,
    TombstoneVersion, VersionSource, WhileRetrying,
};
use crate::record::envelope::Envelope;
use crate::record::headers::name::ORIGIN_OFFSET;
use crate::record::position::TopicName;
use crate::state::guard::judge::{self, Judgement};
use crate::state::guard::{Entry, KeyHasher, Version};
use crate::state::repartition::{Layout, Move, StateSnapshot};
use crate::state::{Held, Keys};

/// The released form of [`VersionSource::Offset`]. A topology cannot name this header.
const OFFSET: Source = Source::Header(ORIGIN_OFFSET);

/// A pipeline's ordering settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OrderPolicy {
    /// The key within which records are ordered.
    pub key: OrderKey,
    /// The version check that stops an older version from following a newer one.
    pub guard: Guard,
    /// What happens to later records of a key while one of its records waits in a tier.
    pub retrying: WhileRetrying,
    /// The limits on held records.
    pub held: HeldBounds,
    /// How long after its last effect a key's state expires. `None` means never.
    pub forget_after: Option<Duration>,
}

twin! {
    struct OrderPolicy = internal::OrderPolicy { key, guard: Into::into, retrying, held, forget_after }
    without { is_strict }
}

/// The version check that stops an older version from following a newer one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Guard {
    /// Versions are ignored.
    #[default]
    None,
    /// Only a version newer than the newest applied one is handled.
    Latest(Latest),
    /// Only the version after the applied one is handled. Later ones are held until their turn.
    Contiguous(Contiguous),
}

twin! { enum Guard = internal::Guard { None, Latest(rules: Into::into), Contiguous(rules) } }

/// The settings of `guard = "latest"`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Latest {
    /// The locations of the version, a decimal integer or an RFC 3339 timestamp (as milliseconds).
    /// The first one present is used. Never empty.
    pub version: Vec<Source>,
    /// What happens to a record with the applied version but a different value.
    pub equal: Equal,
    /// How a tombstone without a version is treated.
    pub tombstone: TombstoneVersion,
    /// The topic that receives stale records, if any.
    pub stale_output: Option<TopicName>,
}

twin! { struct Latest = internal::Latest { version: Into::into, equal, tombstone, stale_output } }

impl From<Vec<Source>> for VersionSource {
    fn from(locations: Vec<Source>) -> Self {
        if locations == [OFFSET] {
            Self::Offset
        } else {
            Self::Fields(locations)
        }
    }
}

impl From<VersionSource> for Vec<Source> {
    fn from(version: VersionSource) -> Self {
        match version {
            VersionSource::Offset => vec![OFFSET],
            VersionSource::Fields(locations) => locations,
        }
    }
}

// A `const fn`, or one that returns a reference into `self`, cannot convert `self` and delegate.
impl OrderPolicy {
    /// Returns whether the pipeline has a guard.
    pub const fn is_guarded(&self) -> bool {
        !matches!(self.guard, Guard::None)
    }

    /// Returns whether the version is the source offset. Its location is then the header
    /// `redrive-origin-offset`, which a topology cannot name.
    pub fn uses_offsets(&self) -> bool {
        self.versions() == [OFFSET]
    }

    /// Whether records are held behind their key, by version or by arrival.
    pub const fn holds(&self) -> bool {
        self.parks().is_some() || self.gap_timeout().is_some()
    }

    /// If records are parked behind a retry, returns what happens to them when it is dead-lettered.
    pub const fn parks(&self) -> Option<OnExhausted> {
        match self.retrying {
            WhileRetrying::Overtake => None,
            WhileRetrying::Park(on_exhausted) => Some(on_exhausted),
        }
    }

    /// Returns how long a version waits for its predecessors under `guard = "contiguous"`.
    pub const fn gap_timeout(&self) -> Option<Duration> {
        match &self.guard {
            Guard::Contiguous(rules) => Some(rules.gap_timeout),
            Guard::None | Guard::Latest(_) => None,
        }
    }

    /// Returns whether per-key state is stored, and must be restored before records are handled.
    pub const fn keeps_state(&self) -> bool {
        self.is_guarded() || self.holds()
    }

    /// Returns the topic that receives stale records, if any.
    pub const fn stale_output(&self) -> Option<&TopicName> {
        match &self.guard {
            Guard::None => None,
            Guard::Latest(rules) => rules.stale_output.as_ref(),
            Guard::Contiguous(rules) => rules.stale_output.as_ref(),
        }
    }

    /// Returns a record's order key, if it has one.
    pub fn key_of<'a>(&self, envelope: &'a Envelope) -> Option<&'a [u8]> {
        self.internal().key_of(envelope)
    }

    /// Returns the locations of the version. Empty without a guard.
    pub fn versions(&self) -> &[Source] {
        match &self.guard {
            Guard::None => &[],
            Guard::Latest(rules) => &rules.version,
            Guard::Contiguous(rules) => &rules.version,
        }
    }

    fn internal(&self) -> internal::OrderPolicy {
        self.clone().into()
    }
}

impl Keys {
    /// See [`Self::for_order`].
    pub fn new(hasher: KeyHasher, order: &OrderPolicy) -> Self {
        Self::for_order(hasher, &order.internal())
    }
}

impl Held<'_> {
    /// See [`Self::is_releasable`].
    pub fn fits(&self, order: &OrderPolicy, entry: (&[u8], i64), envelope: &Envelope) -> bool {
        self.is_releasable(&order.internal(), entry, envelope)
    }
}

impl StateSnapshot {
    /// See [`Self::plan_moves`].
    pub fn moves<'a>(
        &'a self,
        order: &'a OrderPolicy,
        layout: Layout,
    ) -> impl Iterator<Item = Move<'a>> {
        self.plan_moves(&order.internal(), layout)
    }
}

/// See [`judge::latest`].
pub fn latest(
    rules: &Latest,
    applied: Option<Entry>,
    version: Option<Version>,
    value: Option<&[u8]>,
) -> Judgement {
    judge::latest(&rules.clone().into(), applied, version, value)
}
