//! The state entry for the records that block a key: pending retries and a dead-lettered
//! predecessor. It also marks a backlog that an operator has given up.

use bytes::{BufMut, Bytes, BytesMut};
use rangemap::RangeInclusiveSet;

use super::{PartReader, put_part};
use crate::record::position::{Offset, Origin, Partition, TopicName};
use crate::state::compact::{Pack, Reader, Unpack, Writer};
use crate::state::guard::Version;
use crate::state::{key_of, put_optional};

/// The entry kind.
pub(super) const BLOCKERS: &[u8] = b"b";
/// The format without `aside`.
const FORMAT_V1: u8 = 1;
/// The format with the trailing version ranges of `aside`.
const FORMAT_V2_OVERFLOW: u8 = 2;
/// The format in which `unlisted` follows those.
const FORMAT_V3_UNLISTED: u8 = 3;
/// The format in which `given_up` follows that. With an order, releases up to 0.5.0 refuse the task
/// instead of calling the handler with those records.
const FORMAT_V4_GIVEN_UP: u8 = 4;

/// Parked records count from 0. No source has this many offsets.
const RETRY_POSITIONS: i64 = 1 << 60;

/// The records that block a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Blockers {
    /// The key's records that are waiting for a retry, in order of first attempt.
    pub waiting: Vec<Blocker>,
    /// The key's last record that was dead-lettered with others held behind it. Kept while it
    /// affects them.
    pub dead: Option<DeadPredecessor>,
    /// The versions that wait in a tier because there was no room to hold them. If there are very
    /// many ranges, the last ones are merged.
    pub aside: RangeInclusiveSet<i64>,
    /// How many more retries wait. Only a key that has had no order can have too many to list.
    pub unlisted: u32,
    /// Present until the last of those records is a dead letter.
    pub given_up: Option<GivenUp>,
}

/// The records of a key that an operator has given up. Each becomes a dead letter in its turn, without
/// a call. Later arrivals are beyond both bounds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GivenUp {
    /// The record that they waited for.
    pub behind: Origin,
    /// The position of the last one that is held.
    pub last_held: Option<i64>,
    /// The source offset of the last one that is deferred.
    pub last_deferred: Option<Offset>,
}

impl GivenUp {
    /// `None` if it covers no record.
    pub fn unless_finished(self) -> Option<Self> {
        (self.last_held.is_some() || self.last_deferred.is_some()).then_some(self)
    }
}

/// A record that waits in a tier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocker {
    /// The source record. With `sources`, this is its position in the input topic, because a
    /// recreated source topic reuses origins.
    pub origin: Origin,
    /// Its version, where the pipeline has a guard.
    pub version: Option<Version>,
}

/// A dead-lettered record with others held behind it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadPredecessor {
    /// The source record.
    pub origin: Origin,
    /// Its version, where the pipeline has a guard.
    pub version: Option<Version>,
    /// Only releases up to 0.5.0 set this, for `on-exhausted = "follow"`. The task that restores
    /// such a marker deletes it.
    pub followed_to: Option<i64>,
}

/// Encodes the entry key for an order key.
pub fn blockers_key(order_key: &[u8]) -> Bytes {
    key_of(&[BLOCKERS, order_key])
}

/// The position of a retry that is held behind an older one of its key. Such retries are in source
/// order, before all other held records.
pub fn retry_position(offset: Offset) -> i64 {
    offset.0.clamp(-1, RETRY_POSITIONS / 2) - RETRY_POSITIONS
}

impl Blockers {
    /// Returns whether nothing blocks the key.
    pub fn is_empty(&self) -> bool {
        !self.in_tiers() && self.dead.is_none() && self.given_up.is_none()
    }

    /// Whether any record of the key is in a tier.
    pub fn in_tiers(&self) -> bool {
        self.has_retries() || !self.aside.is_empty()
    }

    /// Whether any record of the key waits for its retry.
    pub const fn has_retries(&self) -> bool {
        !self.waiting.is_empty() || self.unlisted > 0
    }

    /// Whether the record that is parked at this position must wait for a retry.
    pub fn precede(&self, position: i64) -> bool {
        let precedes = |blocker: &Blocker| retry_position(blocker.origin.offset) <= position;
        self.unlisted > 0 || self.waiting.iter().any(precedes)
    }

    /// Whether this record waits for its retry.
    pub fn waits(&self, origin: &Origin) -> bool {
        self.waiting.iter().any(|blocker| blocker.origin == *origin)
    }

    /// Encodes the value of the state entry.
    pub fn to_bytes(&self) -> Bytes {
        let mut to = BytesMut::new();
        let format = if self.given_up.is_some() {
            FORMAT_V4_GIVEN_UP
        } else if self.unlisted > 0 {
            FORMAT_V3_UNLISTED
        } else if self.aside.is_empty() {
            FORMAT_V1
        } else {
            FORMAT_V2_OVERFLOW
        };
        to.put_u8(format);
        to.put_u32(u32::try_from(self.waiting.len()).unwrap_or(u32::MAX));
        for Blocker { origin, version } in &self.waiting {
            put_origin(&mut to, origin);
            put_optional(&mut to, version.map(|version| version.0));
        }
        to.put_u8(u8::from(self.dead.is_some()));
        if let Some(DeadPredecessor {
            origin,
            version,
            followed_to,
        }) = &self.dead
        {
            put_origin(&mut to, origin);
            put_optional(&mut to, version.map(|version| version.0));
            put_optional(&mut to, *followed_to);
        }
        if format >= FORMAT_V2_OVERFLOW {
            to.put_u32(u32::try_from(self.aside.len()).unwrap_or(u32::MAX));
            for run in self.aside.iter() {
                to.put_i64(*run.start());
                to.put_i64(*run.end());
            }
        }
        if format >= FORMAT_V3_UNLISTED {
            to.put_u32(self.unlisted);
        }
        if let Some(given_up) = &self.given_up {
            put_origin(&mut to, &given_up.behind);
            put_optional(&mut to, given_up.last_held);
            put_optional(&mut to, given_up.last_deferred.map(|offset| offset.0));
        }
        to.freeze()
    }

    pub(crate) fn read(value: &[u8]) -> Option<Self> {
        let mut rest = PartReader(value);
        let [format @ FORMAT_V1..=FORMAT_V4_GIVEN_UP] = rest.array()? else {
            return None;
        };
        let count = u32::from_be_bytes(rest.array()?);
        let mut waiting = Vec::new();
        for _ in 0..count {
            let origin = read_origin(&mut rest)?;
            let version = rest.optional(PartReader::i64)?.map(Version);
            waiting.push(Blocker { origin, version });
        }
        let dead = rest.optional(|rest| {
            Some(DeadPredecessor {
                origin: read_origin(rest)?,
                version: rest.optional(PartReader::i64)?.map(Version),
                followed_to: rest.optional(PartReader::i64)?,
            })
        })?;
        let runs = if format >= FORMAT_V2_OVERFLOW {
            u32::from_be_bytes(rest.array()?)
        } else {
            0
        };
        let run = |_| {
            let first = rest.i64()?;
            let last = rest.i64()?;
            (first <= last).then_some(first..=last)
        };
        let aside = (0..runs).map(run).collect::<Option<_>>()?;
        let unlisted = if format >= FORMAT_V3_UNLISTED {
            u32::from_be_bytes(rest.array()?)
        } else {
            0
        };
        let given_up = if format >= FORMAT_V4_GIVEN_UP {
            Some(GivenUp {
                behind: read_origin(&mut rest)?,
                last_held: rest.optional(PartReader::i64)?,
                last_deferred: rest.optional(PartReader::i64)?.map(Offset),
            })
        } else {
            None
        };
        rest.0.is_empty().then_some(Self {
            waiting,
            dead,
            aside,
            unlisted,
            given_up,
        })
    }
}

impl Pack for Blockers {
    fn pack(&self, to: &mut Writer<'_>) {
        let Self {
            waiting,
            dead,
            aside,
            unlisted,
            given_up,
        } = self;
        let runs = Vec::from_iter(aside.iter().map(|run| (*run.start(), *run.end())));
        to.put(waiting)
            .put(dead)
            .put(&runs)
            .put(unlisted)
            .put(given_up);
    }
}

impl Unpack for Blockers {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        let (waiting, dead) = from.take()?;
        let runs: Vec<(i64, i64)> = from.take()?;
        let aside = runs.into_iter().map(|(first, last)| first..=last).collect();
        Some(Self {
            waiting,
            dead,
            aside,
            unlisted: from.take()?,
            given_up: from.take()?,
        })
    }
}

impl Pack for GivenUp {
    fn pack(&self, to: &mut Writer<'_>) {
        to.put(&self.behind)
            .put(&self.last_held)
            .put(&self.last_deferred);
    }
}

impl Unpack for GivenUp {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            behind: from.take()?,
            last_held: from.take()?,
            last_deferred: from.take()?,
        })
    }
}

impl Pack for Blocker {
    fn pack(&self, to: &mut Writer<'_>) {
        to.put(&self.origin).put(&self.version);
    }
}

impl Unpack for Blocker {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            origin: from.take()?,
            version: from.take()?,
        })
    }
}

impl Pack for DeadPredecessor {
    fn pack(&self, to: &mut Writer<'_>) {
        to.put(&self.origin)
            .put(&self.version)
            .put(&self.followed_to);
    }
}

impl Unpack for DeadPredecessor {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            origin: from.take()?,
            version: from.take()?,
            followed_to: from.take()?,
        })
    }
}

fn put_origin(to: &mut BytesMut, origin: &Origin) {
    put_part(to, origin.topic.as_str().as_bytes());
    to.put_i32(origin.partition.0);
    to.put_i64(origin.offset.0);
}

fn read_origin(rest: &mut PartReader<'_>) -> Option<Origin> {
    Some(Origin {
        topic: TopicName::new(str::from_utf8(rest.part()?).ok()?),
        partition: Partition(i32::from_be_bytes(rest.array()?)),
        offset: Offset(rest.i64()?),
    })
}
