//! Turns source offsets into versions, for `version = "offset"`.
//!
//! A version is a task's *base* plus the offset. The base starts at 0. It rises above all earlier
//! versions whenever offsets start again or keys arrive from other partitions.
//!
//! If the earlier versions are unknown, as after the loss of the state topic or with a new source,
//! whose keys may have been in other tasks, the base is the time in microseconds. Later raises then
//! follow the clock too, so that it stays above them.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use super::{Attempts, LanePosition, PartReader, PositionAccuracy};
use crate::config::policy::{OrderKey, OrderPolicy};
use crate::record::envelope::Envelope;
use crate::record::headers::input;
use crate::record::position::{Offset, TopicName};
use crate::record::replay::ReplayKind;
use crate::state::guard::Version;
use crate::state::restored::{LaneStart, Restored};
use crate::time::Timestamp;

/// The key of the state entry.
pub const OFFSET_BASE_KEY: &[u8] = b"\0\0\0\x01o";
const FORMAT: u8 = 1;
/// The same fields, with a base from the clock. It stops 0.3.0, which would not recognise the
/// versions of its own retries, and drop them as stale.
const CLOCK_FORMAT: u8 = 2;

/// Bases from here on come from the clock. They stay below 2^53 until the year 2255.
const FIRST_CLOCK_BASE: i64 = 1_000 * STEP;
/// The versions per millisecond of the clock.
const TICK: i64 = 1_000;
/// Every other base is a multiple of this, so that the offset stays readable in a version.
const STEP: i64 = 1_000_000_000_000;
/// More offsets than a task reads between two checkpoints.
const MARGIN: i64 = 1_000_000_000;

/// The state entry. It is written only when it changes, so it is lost together with the entries of
/// the keys if the state topic is recreated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetBase {
    base: i64,
    /// The state covers all failed records from this version on.
    first: Version,
    /// The keys of earlier source records may have moved to other partitions.
    pub grown_at: Offset,
}

/// What a state partition says about the base.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffsetState {
    /// The stored entry.
    pub stored: Option<OffsetBase>,
    /// Whether repartitioning has run since it was written.
    pub has_grown: bool,
    pub(super) checkpoint: Option<LanePosition>,
    /// The highest version in any entry.
    pub(super) highest: Option<Version>,
    pub forgotten: super::Forgotten,
    pub(super) earlier: Option<super::EarlierBases>,
    /// Whether the handler may have versions even if no base is stored.
    pub has_history: bool,
}

/// Rewrites the value of a raised base for a mirror whose source ends at `end`. Its state covers no
/// earlier record, and the offset of an earlier dead letter does not show its place in this source.
pub fn base_on_mirror(value: &[u8], end: Offset) -> Option<Bytes> {
    let base = OffsetBase::read(value)?.base;
    let entry = OffsetBase {
        base,
        first: Version(base),
        grown_at: end,
    };
    Some(entry.to_bytes())
}

/// Returns a base above `highest`, and above the clock if one is given.
fn base_above(highest: Option<Version>, clock: Option<Timestamp>) -> i64 {
    let next = |number: i64, step: i64| (number / step + 1).saturating_mul(step);
    let highest = highest.map(|highest| highest.0.max(0));
    match clock {
        Some(now) => {
            let time = now.as_millis().saturating_mul(TICK).max(FIRST_CLOCK_BASE);
            next(time.max(highest.unwrap_or(0)), TICK)
        }
        None => highest.map_or(0, |highest| next(highest.saturating_add(MARGIN), STEP)),
    }
}

impl OffsetBase {
    /// Returns the version of a record of the current source.
    pub const fn version(self, offset: Offset) -> Version {
        Version(self.base.saturating_add(offset.0))
    }

    /// Returns whether the version of a retry or replay can have come from this task.
    pub fn has_assigned(self, envelope: &Envelope) -> bool {
        let offset = input::offset(envelope).0;
        let version = if offset >= 0 { envelope.version } else { None };
        let base = version.and_then(|version| version.0.checked_sub(offset));
        // The replay of a dead letter from before a failover has the version of its offset on the
        // mirror, and keeps its old origin.
        let mirrored = self.version(Offset(0))..self.version(self.grown_at);
        let is_mirrored = envelope
            .version
            .is_some_and(|version| mirrored.contains(&version));
        is_mirrored && self.is_from_clock() || base.is_some_and(|base| self.may_have_had(base))
    }

    /// Returns the version of a retry that was written without one of this task. The base may have
    /// risen since the key's `attempts` were told about it.
    pub fn version_of_retry(self, offset: Offset, attempts: Option<&Attempts>) -> Version {
        let current = self.version(offset);
        let is_own = |version: &Version| self.may_have_had(version.0.saturating_sub(offset.0));
        attempts
            .filter(|attempts| !attempts.is_pending(current))
            .and_then(|attempts| attempts.outstanding().find(is_own))
            .unwrap_or(current)
    }

    fn may_have_had(self, base: i64) -> bool {
        let step = if base < FIRST_CLOCK_BASE { STEP } else { TICK };
        (0..=self.base).contains(&base) && base % step == 0
    }

    /// Like `grown_at`, for offsets of a mirror. The failover has set that field too, but no key has
    /// moved unless the base has risen since.
    pub const fn grown_on_mirror_at(self) -> Offset {
        if self.first.0 == self.base {
            Offset(0)
        } else {
            self.grown_at
        }
    }

    /// Returns whether the state decides on a retry: it is pending, or else it was superseded.
    pub fn covers_retry(self, envelope: &Envelope, attempts: Option<&Attempts>) -> bool {
        self.has_assigned(envelope)
            && (envelope.version >= Some(self.first) || is_pending(envelope, attempts))
    }

    /// Like [`Self::covers_retry`] for a dead letter of this age. Its entry may have expired, or be
    /// under the key that the value had before an edit.
    pub fn covers_dead_letter(
        self,
        envelope: &Envelope,
        attempts: Option<&Attempts>,
        (age, kind): (Duration, &ReplayKind),
        order: &OrderPolicy,
    ) -> bool {
        let may_lack_entry = order.forget_after.is_some_and(|expiry| age >= expiry)
            || *kind == ReplayKind::Edit && matches!(order.key, OrderKey::Value(_));
        self.covers_retry(envelope, attempts) && (!may_lack_entry || is_pending(envelope, attempts))
    }

    /// Encodes the value of the state entry.
    pub fn to_bytes(self) -> Bytes {
        let mut value = BytesMut::new();
        value.put_u8(if self.is_from_clock() {
            CLOCK_FORMAT
        } else {
            FORMAT
        });
        for number in [self.base, self.first.0, self.grown_at.0] {
            value.put_i64(number);
        }
        value.freeze()
    }

    pub(super) fn read(value: &[u8]) -> Option<Self> {
        let [FORMAT | CLOCK_FORMAT, fields @ ..] = value else {
            return None;
        };
        let mut rest = PartReader(fields);
        let mut number = || rest.array().map(i64::from_be_bytes);
        let entry = Self {
            base: number()?,
            first: Version(number()?),
            grown_at: Offset(number()?),
        };
        rest.0.is_empty().then_some(entry)
    }

    /// The entry of a new task, which gets the state of its keys from the tasks with these entries.
    pub(super) fn covering_least(others: impl Iterator<Item = Self>) -> Option<Self> {
        let least = others.max_by_key(|other| other.first)?;
        Some(Self {
            grown_at: Offset(0),
            ..least
        })
    }

    pub(super) const fn is_from_clock(self) -> bool {
        self.base >= FIRST_CLOCK_BASE
    }

    /// Returns the highest version that a task can have reached since a checkpoint.
    pub(super) fn reach(self, checkpoint: &LanePosition, now: Timestamp) -> Version {
        let read = i64::try_from(now.since(checkpoint.at).as_micros());
        let read = read.unwrap_or(MARGIN).min(MARGIN);
        self.version(Offset(checkpoint.offset.0.saturating_add(read)))
    }

    /// Returns the entry that replaces `stored`, with a base above `highest` and the clock, if given.
    pub(super) fn raised(
        stored: Option<Self>,
        highest: Option<Version>,
        clock: Option<Timestamp>,
    ) -> Self {
        let base = base_above(highest, clock);
        Self {
            base,
            first: stored.map_or(Version(base), |stored| stored.first),
            grown_at: stored.map_or(Offset(0), |stored| stored.grown_at),
        }
    }
}

pub(super) fn is_pending(envelope: &Envelope, attempts: Option<&Attempts>) -> bool {
    let both = attempts.zip(envelope.version);
    both.is_some_and(|(attempts, version)| attempts.is_pending(version))
}

/// Whether the checkpoint is that of another source topic.
pub(super) fn is_replaced(found: &Restored, state: &OffsetState, source: &TopicName) -> bool {
    let id = found.topics.first().copied().flatten();
    state.checkpoint.as_ref().is_some_and(|old| {
        old.topic != *source || old.id.zip(id).is_some_and(|(old, new)| old != new)
    })
}

impl Restored {
    /// Returns the base of a task that starts like this. Without `now`, it rises in fixed steps.
    pub fn offset_base(
        &self,
        state: &OffsetState,
        source: &TopicName,
        now: Option<Timestamp>,
    ) -> OffsetBase {
        let lane = self.lanes.first().copied();
        let start = lane.map_or(Offset(0), LaneStart::offset);
        let checkpoint = state.checkpoint.as_ref();
        let is_replaced = is_replaced(self, state, source);
        let read_to = checkpoint.map_or(Offset(0), |old| old.offset);
        // A tool that sets the group's offsets removes the commit mark. Only an exact checkpoint shows
        // that it has not set them back.
        let is_exact = checkpoint.is_some_and(|old| old.standing == PositionAccuracy::Exact);
        let may_be_rewound = match lane {
            Some(LaneStart::Committed(_)) => true,
            Some(LaneStart::Fresh(_)) => checkpoint.is_some() && !is_exact,
            Some(LaneStart::Stale { .. } | LaneStart::Absent) | None => false,
        };
        let is_reset = start < read_to || self.is_mark_missing && may_be_rewound;
        if let Some(stored) = state.stored
            && !(is_replaced || is_reset || state.has_grown)
        {
            return stored;
        }
        let uses_clock = is_replaced
            || state
                .stored
                .map_or(state.has_history, OffsetBase::is_from_clock);
        let clock = if uses_clock { now } else { None };
        // A fixed margin would take the versions ahead of the clock.
        let reached = state.stored.map(|stored| match (clock, checkpoint) {
            (None, _) => stored.version(read_to),
            (Some(now), Some(old)) if is_replaced => stored.reach(old, now),
            (Some(_), _) => {
                stored.version(self.ends.first().map_or(read_to, |end| read_to.max(*end)))
            }
        });
        let base = base_above(state.highest.max(reached), clock);
        // Retries from before the state get their versions from this base, too.
        let covers_retries = self.has_unordered_retries && state.has_history;
        let first = Version(base.saturating_add(if covers_retries { 0 } else { start.0 }));
        OffsetBase {
            base,
            first: state.stored.map_or(first, |stored| stored.first),
            grown_at: match state.stored {
                _ if is_replaced => Offset(0),
                _ if state.has_grown => start.max(read_to),
                Some(stored) => stored.grown_at,
                None => Offset(0),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::position::{InitialPartitionCount, TopicId};
    use crate::state::StateEntry;

    const NOW: i64 = 1_800_000_000_000_000;
    const STORED: OffsetBase = OffsetBase {
        base: 0,
        first: Version(2),
        grown_at: Offset(3),
    };

    /// The base and `grown_at` of a task that has checkpointed offset 50 and committed offset 60.
    fn resume(change: impl FnOnce(&mut OffsetState, &mut Restored)) -> (i64, i64) {
        let topic = TopicName::new("in");
        let id = Some(TopicId([1; 16]));
        let mut state = OffsetState {
            stored: Some(STORED),
            checkpoint: Some(LanePosition {
                offset: Offset(50),
                standing: PositionAccuracy::AtLeast,
                at: Timestamp::from_millis(0),
                founding: InitialPartitionCount(1),
                topic: topic.clone(),
                id,
            }),
            ..OffsetState::default()
        };
        let mut found = Restored {
            lanes: vec![LaneStart::Committed(Offset(60))],
            topics: vec![id],
            ..Restored::default()
        };
        change(&mut state, &mut found);
        let resumed = found.offset_base(&state, &topic, Some(Timestamp::from_millis(NOW / TICK)));
        (resumed.base, resumed.grown_at.0)
    }

    #[test]
    fn the_base_rises_only_when_offsets_stop_being_comparable() {
        assert_eq!(resume(|_, _| {}), (0, 3));
        assert_eq!(resume(|state, _| state.stored = None), (0, 0));
        assert_eq!(resume(|_, found| found.is_mark_missing = true), (STEP, 3));
        let rewound = vec![LaneStart::Committed(Offset(49))];
        assert_eq!(resume(|_, found| found.lanes = rewound), (STEP, 3));
        let recreated = vec![Some(TopicId([2; 16]))];
        assert_eq!(resume(|_, found| found.topics = recreated), (NOW + TICK, 0));
        let replaced = resume(|state, _| {
            state.checkpoint.as_mut().unwrap().topic = TopicName::new("old");
        });
        assert_eq!(replaced, (NOW + TICK, 0));
        let grown = resume(|state, _| {
            state.has_grown = true;
            state.highest = Some(Version(4 * STEP + 7));
        });
        assert_eq!(grown, (5 * STEP, 60));
    }

    #[test]
    fn an_offset_from_a_tool_keeps_the_base_only_at_or_after_an_exact_checkpoint() {
        let set_to = |offset, standing| {
            let (base, _) = resume(|state, found| {
                state.checkpoint.as_mut().unwrap().standing = standing;
                found.lanes = vec![LaneStart::Fresh(Offset(offset))];
                found.is_mark_missing = true;
            });
            base
        };
        let exact = [49, 50, 60].map(|offset| set_to(offset, PositionAccuracy::Exact));
        assert_eq!(exact, [STEP, 0, 0]);
        assert_eq!(set_to(60, PositionAccuracy::AtLeast), STEP);
    }

    #[test]
    fn the_clock_stands_in_for_a_lost_base() {
        let at = |base: Option<i64>, has_history, is_reset| {
            let resumed = resume(|state, found| {
                state.stored = base.map(|base| OffsetBase { base, ..STORED });
                state.has_history = has_history;
                found.is_mark_missing = is_reset;
                found.ends = vec![Offset(5_000)];
            });
            resumed.0
        };
        assert_eq!(at(None, false, false), 0);
        assert_eq!(at(None, true, false), NOW + TICK);
        assert_eq!(at(Some(STEP), true, false), STEP);
        assert_eq!(at(Some(STEP), true, true), 2 * STEP);
        assert_eq!(at(Some(NOW - STEP), true, false), NOW - STEP);
        assert_eq!(at(Some(NOW - STEP), true, true), NOW + TICK);
        // The clock has gone back.
        assert_eq!(at(Some(NOW + STEP), true, true), NOW + STEP + 6_000);

        let entry = OffsetBase {
            base: NOW + TICK,
            ..STORED
        };
        assert_eq!(entry.to_bytes()[0], 2);
        assert_eq!(OffsetBase::read(&entry.to_bytes()), Some(entry));
    }

    #[test]
    fn the_stored_format_is_fixed() {
        let value = [&[1], [0_i64, 2, 3].map(i64::to_be_bytes).as_flattened()].concat();
        assert_eq!(STORED.to_bytes(), value);
        assert_eq!(OffsetBase::read(&value), Some(STORED));
        assert_eq!(OffsetBase::read(&value[..24]), None);
        let entry = StateEntry::read(Some(OFFSET_BASE_KEY), Some(&value));
        assert_eq!(entry, Ok(StateEntry::OffsetBase));
    }
}
