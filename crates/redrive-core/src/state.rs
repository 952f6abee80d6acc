//! What a task keeps across its owners. This module encodes and decodes the state topic's entries.
//!
//! A key is a list of length-prefixed binary parts, starting with the entry kind. A value starts
//! with a format byte. Unknown kinds are skipped. Every released format must stay readable, which
//! the test fixtures enforce.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};

pub use applied::{Applied, applied_key};
pub use attempts::{Attempts, EarlierFailure, Floor, GuardKey, StoredAttempts, late_value};
pub use blockers::{Blocker, Blockers, DeadPredecessor, GivenUp, blockers_key, retry_position};
pub use earlier_bases::{EARLIER_BASES_KEY, EarlierBases};
pub use failing::{FailedRetries, FailedRetry, failing_header};
pub use forgotten::{FORGOTTEN_KEY, Forgotten};
pub use held::{Held, TaskClock, clock_key, held_key, held_under, is_held_key};
pub use keys::{HeldEntry, Keys};
pub use latest::{LatestState, SourceOrder};
pub use offset_base::{OFFSET_BASE_KEY, OffsetBase, OffsetState, base_on_mirror};
pub use pause::{PAUSE_KEY, Pause};
pub use restored::has_unordered_retries;
pub use setting::Setting;
pub use stop::{Stop, stop_key};
pub use withdrawn::{Withdrawn, withdrawn_key, withdrawn_value};

pub(crate) mod case_floor;
pub mod commit_mark;
pub mod compact;
pub mod deferred;
pub mod expiry;
pub mod failover;
pub mod finished;
pub mod guard;
pub mod job_slots;
pub mod last_commit;
pub mod loss;
pub mod past_end;
pub mod provenance;
pub mod recovery;
pub mod repartition;
pub(crate) mod restored;
pub mod resume;
pub mod returns;
pub mod source_scan;
pub mod tail;
pub mod tier_counts;
pub mod trim;
pub mod write_log;

mod applied;
mod attempts;
mod blockers;
mod earlier_bases;
mod failing;
mod forgotten;
mod held;
mod keys;
mod latest;
mod offset_base;
mod pause;
mod setting;
mod stop;
mod withdrawn;

use crate::record::headers::report::HistoryId;
use crate::record::position::{InitialPartitionCount, Offset, TopicId, TopicName};
use crate::state::deferred::DeferredEntry;
use crate::state::guard::MICROSECONDS_KEY;
use crate::state::job_slots::JobSlotId;
use crate::state::repartition::{KEYS_MOVED_KEY, KeyId, STAGE_KEY, Turn};
use crate::time::Timestamp;
use applied::APPLIED;
use blockers::BLOCKERS;
use held::{CLOCK, HELD};
use tail::Tail;

/// The kind of a lane's position.
const POSITION: &[u8] = b"p";
/// The only format of a position so far.
const POSITION_FORMAT: u8 = 1;

/// A record of the state topic.
///
/// A variant without a value names only the entry. The type that collects such entries decodes the
/// value, and decides what an unreadable one means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateEntry<'a> {
    /// A lane's recorded position.
    Position {
        /// The lane name: `source`, `control`, `retry.5s`.
        lane: String,
        /// The position, or `None` for a tombstone.
        position: Option<LanePosition>,
    },
    /// A key's applied version.
    Applied {
        /// The order key.
        key: &'a [u8],
        /// The applied version, or `None` for a tombstone.
        applied: Option<Applied<'a>>,
    },
    /// A record that is held behind its key.
    Held {
        /// The order key.
        key: &'a [u8],
        /// The record's position among the key's held records.
        position: i64,
        /// The record, or `None` if the entry was deleted.
        held: Option<Held<'a>>,
    },
    /// The records that block a key.
    Blockers {
        /// The order key.
        key: &'a [u8],
        /// The blockers, or `None` for a tombstone.
        blockers: Option<Blockers>,
    },
    /// The dead letter that stops a key.
    Stop {
        /// The order key.
        key: &'a [u8],
        /// `None` for a tombstone.
        stop: Option<Stop>,
    },
    /// The dead letters of a key that no success has followed.
    Tail {
        /// The order key.
        key: &'a [u8],
        /// `None` for a tombstone, or a value that cannot be read.
        tail: Option<Tail>,
    },
    /// The clock of the task.
    Clock(Option<TaskClock>),
    /// The task's pause, or `None` once it is resumed.
    Pause(Option<Pause>),
    /// The [`StoredAttempts`] of this order key.
    Attempts(&'a [u8]),
    /// The offset of a late record of this order key.
    Late(&'a [u8]),
    /// The task's [`OffsetBase`], or its [`EarlierBases`].
    OffsetBase,
    /// How far keys have expired.
    Forgotten(Forgotten),
    /// The finished offsets of the lane with this name.
    Finished(&'a str),
    /// An earlier release's marker that versions are in microseconds. Nothing depends on it.
    VersionPrecision,
    /// The record at this offset of the named tier was withdrawn.
    Withdrawn(&'a str, Offset),
    /// The [record of the returns](returns::ReturnEntry) of this history.
    Return(HistoryId),
    /// A part of the list of deferred records.
    Deferred(DeferredEntry),
    /// The slot of a job that may be open.
    JobSlot(JobSlotId),
    /// The list of paused tenants.
    PausedTenants,
    /// The stage of repartitioning.
    Stage,
    /// The marker that repartitioning has written the partition's keys.
    Placed,
    /// The turn of a record key whose records are in several tasks, or `None` for a tombstone.
    Turn(KeyId, Option<Turn>),
    /// A topology setting that the state depends on.
    Setting(Setting),
    /// Of a kind that this version does not know.
    Unknown,
}

/// A lane's position when it was recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LanePosition {
    /// The offset of the next record.
    pub offset: Offset,
    /// Whether the lane may have advanced since.
    pub standing: PositionAccuracy,
    /// The time of writing.
    pub at: Timestamp,
    /// The source's partition count at first start.
    pub founding: InitialPartitionCount,
    /// The topic of the lane.
    pub topic: TopicName,
    /// The topic id, if the broker reported one. It changes when the topic is recreated.
    pub id: Option<TopicId>,
}

/// How exact a recorded position is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PositionAccuracy {
    /// The position is exact. Any transaction that advances the lane also updates the entry.
    Exact,
    /// The position is a lower bound. The lane may have advanced without updating the entry.
    AtLeast,
}

/// The error for a state entry that is corrupt or in an unknown format.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadStateEntry {
    /// The key is malformed.
    #[error("the key is not a list of length-prefixed parts")]
    Key,
    /// A lane position is unreadable.
    #[error("the position in `{lane}` cannot be read: format `{format}`, `{length}` bytes")]
    Position {
        /// The lane name.
        lane: String,
        /// The format version.
        format: u8,
        /// The length of the value.
        length: usize,
    },
    /// A key's applied version is unreadable.
    #[error(
        "the applied version of the key `{}` cannot be read: format `{format}`, `{length}` bytes", key.escape_ascii()
    )]
    Applied {
        /// The order key.
        key: Vec<u8>,
        /// The format version.
        format: u8,
        /// The length of the value.
        length: usize,
    },
    /// The value or a header of a held record is unreadable.
    #[error("the record held at `{place}` behind the key `{}` cannot be read: {problem}", key.escape_ascii())]
    Held {
        /// The order key.
        key: Vec<u8>,
        /// The record's position among the key's held records.
        place: i64,
        /// What is wrong with it.
        problem: String,
    },
    /// A key's blockers are unreadable.
    #[error(
        "the list of retries and dead letters of the key `{}` cannot be read: format `{format}`, `{length}` bytes", key.escape_ascii()
    )]
    Blockers {
        /// The order key.
        key: Vec<u8>,
        /// The format version.
        format: u8,
        /// The length of the value.
        length: usize,
    },
    /// The task clock is unreadable.
    #[error("the clock of the task cannot be read: format `{format}`, `{length}` bytes")]
    Clock {
        /// The format version.
        format: u8,
        /// The length of the value.
        length: usize,
    },
}

impl BadStateEntry {
    /// The order key that the message quotes. Empty if it quotes none.
    pub fn quoted_key(&self) -> &[u8] {
        match self {
            Self::Applied { key, .. } | Self::Held { key, .. } | Self::Blockers { key, .. } => key,
            Self::Key | Self::Position { .. } | Self::Clock { .. } => &[],
        }
    }

    /// Makes the error for an unreadable entry about the versions of `key`, from its format and length.
    fn of_version(key: &[u8]) -> impl Fn(u8, usize) -> Self {
        move |format, length| Self::Applied {
            key: key.to_vec(),
            format,
            length,
        }
    }
}

impl<'a> StateEntry<'a> {
    /// Reads one record of the state topic.
    pub fn read(key: Option<&'a [u8]>, value: Option<&'a [u8]>) -> Result<Self, BadStateEntry> {
        let whole = key.unwrap_or_default();
        let mut rest = PartReader(whole);
        match rest.part().ok_or(BadStateEntry::Key)? {
            POSITION if whole == MICROSECONDS_KEY => Ok(Self::VersionPrecision),
            POSITION => {
                if let Some(lane) = finished::lane_in(whole) {
                    return Ok(Self::Finished(lane));
                }
                let lane = rest.last_part().ok_or(BadStateEntry::Key)?;
                let lane = str::from_utf8(lane)
                    .map_err(|_| BadStateEntry::Key)?
                    .to_owned();
                let bad = |format, length| BadStateEntry::Position {
                    lane: lane.clone(),
                    format,
                    length,
                };
                let position = read_value(value, LanePosition::read, bad)?;
                Ok(Self::Position { lane, position })
            }
            APPLIED => {
                let key = rest.last_part().ok_or(BadStateEntry::Key)?;
                let applied = read_value(value, Applied::read, BadStateEntry::of_version(key))?;
                Ok(Self::Applied { key, applied })
            }
            HELD => {
                if let Some(entry) = deferred::entry_of(whole) {
                    return Ok(entry);
                }
                let key = rest.part().ok_or(BadStateEntry::Key)?;
                let position = rest
                    .last_part()
                    .and_then(|position| position.try_into().ok());
                let position = position.map(i64::from_be_bytes).ok_or(BadStateEntry::Key)?;
                let bad = |format, length| {
                    let problem = format!("format `{format}`, `{length}` bytes");
                    BadStateEntry::Held {
                        key: key.to_vec(),
                        place: position,
                        problem,
                    }
                };
                if position == stop::POSITION {
                    let stop = read_value(value, Stop::read, bad)?;
                    return Ok(Self::Stop { key, stop });
                }
                let held = read_value(value, Held::read, bad)?;
                Ok(Self::Held {
                    key,
                    position,
                    held,
                })
            }
            BLOCKERS => {
                let key = rest.last_part().ok_or(BadStateEntry::Key)?;
                let bad = |format, length| BadStateEntry::Blockers {
                    key: key.to_vec(),
                    format,
                    length,
                };
                let blockers = read_value(value, Blockers::read, bad)?;
                Ok(Self::Blockers { key, blockers })
            }
            CLOCK if rest.0.is_empty() => {
                let bad = |format, length| BadStateEntry::Clock { format, length };
                Ok(Self::Clock(read_value(value, TaskClock::read, bad)?))
            }
            CLOCK => Err(BadStateEntry::Key),
            _ => Ok(match whole {
                PAUSE_KEY => Self::Pause(value.map(Pause::read)),
                OFFSET_BASE_KEY | EARLIER_BASES_KEY => Self::OffsetBase,
                FORGOTTEN_KEY => Self::Forgotten(Forgotten::read(value)),
                STAGE_KEY => Self::Stage,
                KEYS_MOVED_KEY => Self::Placed,
                _ => match GuardKey::read(whole) {
                    Some(GuardKey::Attempts(key)) => Self::Attempts(key),
                    Some(GuardKey::Late(key)) => Self::Late(key),
                    None => withdrawn::entry_of(whole)
                        .or_else(|| tail::entry_of(whole, value))
                        .or_else(|| repartition::entry_of(whole, value))
                        .or_else(|| returns::entry_of(whole))
                        .or_else(|| deferred::entry_of(whole))
                        .or_else(|| JobSlotId::read(whole).map(Self::JobSlot))
                        .or_else(|| Setting::read(whole).map(Self::Setting))
                        .unwrap_or(Self::Unknown),
                },
            }),
        }
    }
}

/// Parses a value, or returns `None` for a tombstone. An error reports the format byte and the
/// length.
fn read_value<'a, T>(
    value: Option<&'a [u8]>,
    read: impl FnOnce(&'a [u8]) -> Option<T>,
    bad: impl FnOnce(u8, usize) -> BadStateEntry,
) -> Result<Option<T>, BadStateEntry> {
    let Some(value) = value else { return Ok(None) };
    let format = value.first().copied().unwrap_or_default();
    read(value)
        .map(Some)
        .ok_or_else(|| bad(format, value.len()))
}

/// Applies an entry to `map` as compaction does: a value replaces the last, and `None` deletes it.
fn put_or_remove<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

/// The key of a lane's position.
pub fn position_key(lane: &str) -> Bytes {
    key_of(&[POSITION, lane.as_bytes()])
}

/// The inverse of [`position_key`].
pub(crate) fn position_name(key: &[u8]) -> Option<&str> {
    let mut rest = PartReader::of_kind(key, POSITION)?;
    str::from_utf8(rest.last_part()?).ok()
}

impl LanePosition {
    /// Encodes the value of the state entry.
    pub fn to_bytes(&self) -> Bytes {
        let mut value = BytesMut::new();
        value.put_u8(POSITION_FORMAT);
        value.put_u8(match self.standing {
            PositionAccuracy::Exact => 1,
            PositionAccuracy::AtLeast => 0,
        });
        value.put_i64(self.offset.0);
        value.put_i64(self.at.as_millis());
        value.put_u32(self.founding.0);
        put_part(&mut value, self.topic.as_str().as_bytes());
        put_part(&mut value, self.id.as_ref().map_or(&[], |id| &id.0));
        value.freeze()
    }

    fn read(value: &[u8]) -> Option<Self> {
        let mut rest = PartReader::of_format(value, POSITION_FORMAT)?;
        let standing = match rest.array()? {
            [0] => PositionAccuracy::AtLeast,
            [1] => PositionAccuracy::Exact,
            [_] => return None,
        };
        let offset = Offset(rest.i64()?);
        let at = Timestamp::from_millis(rest.i64()?);
        let founding = InitialPartitionCount(u32::from_be_bytes(rest.array()?));
        let topic = TopicName::new(str::from_utf8(rest.part()?).ok()?);
        let id = match rest.part()? {
            [] => None,
            id => Some(TopicId(id.try_into().ok()?)),
        };
        rest.0.is_empty().then_some(Self {
            offset,
            standing,
            at,
            founding,
            topic,
            id,
        })
    }
}

/// Encodes a key from length-prefixed parts.
pub(crate) fn key_of(parts: &[&[u8]]) -> Bytes {
    let mut key =
        BytesMut::with_capacity(parts.iter().map(|part| part.len().saturating_add(4)).sum());
    parts.iter().for_each(|part| put_part(&mut key, part));
    key.freeze()
}

/// Encodes a value: its format byte, and then `body`.
pub(crate) fn value_of(format: u8, body: impl AsRef<[u8]>) -> Bytes {
    [&[format], body.as_ref()].concat().into()
}

/// Writes a flag, and then the number if there is one.
pub(crate) fn put_optional(to: &mut BytesMut, number: Option<i64>) {
    to.put_u8(u8::from(number.is_some()));
    if let Some(number) = number {
        to.put_i64(number);
    }
}

/// The value of the first word of offset metadata that starts with `name`.
pub(crate) fn field<'a>(metadata: &'a str, name: &str) -> Option<&'a str> {
    metadata.split(' ').find_map(|word| word.strip_prefix(name))
}

pub(crate) fn put_part(to: &mut BytesMut, part: &[u8]) {
    // The client cannot send a record long enough to overflow this.
    to.put_u32(u32::try_from(part.len()).unwrap_or(u32::MAX));
    to.extend_from_slice(part);
}

/// A cursor over the bytes not parsed yet.
pub(crate) struct PartReader<'a>(pub(crate) &'a [u8]);

impl<'a> PartReader<'a> {
    /// The rest of a key, if its first part is `kind`.
    pub(crate) fn of_kind(key: &'a [u8], kind: &[u8]) -> Option<Self> {
        let mut rest = Self(key);
        (rest.part()? == kind).then_some(rest)
    }

    /// The rest of a value, if its first byte is `format`.
    pub(crate) fn of_format(value: &'a [u8], format: u8) -> Option<Self> {
        value.strip_prefix(&[format]).map(Self)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (first, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*first)
    }

    pub(crate) fn i64(&mut self) -> Option<i64> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads a flag, and then a value if the flag is set.
    pub(crate) fn optional<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Option<T>,
    ) -> Option<Option<T>> {
        match self.array()? {
            [0] => Some(None),
            [1] => read(self).map(Some),
            [_] => None,
        }
    }

    pub(crate) fn part(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(u32::from_be_bytes(self.array()?)).ok()?;
        let (part, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(part)
    }

    /// The next part, if no bytes follow it.
    pub(crate) fn last_part(&mut self) -> Option<&'a [u8]> {
        let part = self.part()?;
        self.0.is_empty().then_some(part)
    }
}

#[cfg(test)]
mod tests;
