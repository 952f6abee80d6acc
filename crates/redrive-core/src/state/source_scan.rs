//! Finds the last record of each key in a range of the source, for `version = "offset"`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use crate::config::policy::{OrderKey, Policy};
use crate::ingest;
use crate::record::Record;
use crate::record::completeness::Completeness;
use crate::record::envelope::Envelope;
use crate::record::headers::input::{self, Copied};
use crate::record::headers::name;
use crate::record::position::{Epoch, Offset, Origin, Partition};
use crate::state::guard::{KeyHash, KeyHasher};
use crate::time::Timestamp;

/// A request to read the committed records in a range of a task's source partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceScan {
    /// The task's partition.
    pub partition: Partition,
    /// The task's epoch.
    pub epoch: Epoch,
    /// The offsets to read.
    pub offsets: Range<Offset>,
    /// The hasher for the keys of the result.
    pub hasher: KeyHasher,
    /// The result, which the reader fills with [`Self::take`].
    pub last: BTreeMap<KeyHash, LastRecord>,
    /// Set by the reader if retention has deleted the start of the range.
    pub is_truncated: bool,
}

/// The last known source record of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LastRecord {
    /// Its offset.
    pub offset: Offset,
    /// Its timestamp.
    pub timestamp: Timestamp,
}

/// Where a replayed record stands among the source records of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceRank {
    /// It is the last one.
    Last,
    /// A later record follows it.
    Superseded,
    /// The source does not show it.
    Unknown,
}

/// Where a mirror's source has the record of a dead letter, whose origin may be an offset of the old
/// cluster. The replay command finds it, and stores it in `redrive-source-place`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourcePlace {
    /// The record has this offset.
    At(Offset),
    /// It was not found, but a newer record of its key was.
    Superseded,
    /// Neither was found.
    Unknown,
}

impl SourcePlace {
    /// Reads the header of a record of the replay lane.
    pub fn of(record: &Record) -> Option<Self> {
        let header = record
            .headers
            .iter()
            .find(|header| header.name == name::SOURCE_PLACE)?;
        let text = str::from_utf8(header.value.as_deref()?).unwrap_or_default();
        Some(match text.parse() {
            Ok(offset @ 0..) => Self::At(Offset(offset)),
            _ if text == "superseded" => Self::Superseded,
            _ => Self::Unknown,
        })
    }
}

impl fmt::Display for SourcePlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At(offset) => write!(f, "{offset}"),
            Self::Superseded => f.write_str("superseded"),
            Self::Unknown => f.write_str("unknown"),
        }
    }
}

impl SourceScan {
    /// Processes the next record of the range.
    pub fn take(&mut self, policy: &Policy, record: &Record) {
        if let Some((key, last)) = scanned(policy, record) {
            self.last.insert(self.hasher.hash(&key), last);
        }
    }
}

/// Returns the order key of a record in the topic that the tasks read, unless it is in the value.
/// With `sources`, the key is joined, and the timestamp is that of the source record.
pub fn scanned<'a>(policy: &Policy, record: &'a Record) -> Option<(Cow<'a, [u8]>, LastRecord)> {
    let key = policy.order.key.select(record.key.as_deref(), None)?;
    if policy.sources.is_none() {
        return Some((key.into(), record.into()));
    }
    let Copied {
        origin, timestamp, ..
    } = Copied::read(&record.headers).ok()?;
    let key = ingest::key_at(&origin, &policy.order.key, key);
    let offset = record.offset;
    Some((Vec::from(key).into(), LastRecord { offset, timestamp }))
}

impl From<&Record> for LastRecord {
    fn from(
        &Record {
            offset, timestamp, ..
        }: &Record,
    ) -> Self {
        Self { offset, timestamp }
    }
}

impl From<&Envelope> for LastRecord {
    fn from(envelope: &Envelope) -> Self {
        Self {
            offset: input::offset(envelope),
            timestamp: envelope.origin_timestamp,
        }
    }
}

impl SourceRank {
    /// Compares a record with the last one of its key. A dead letter may come from another topic of
    /// the same name, so its timestamp must agree with its offset.
    pub fn of(own: LastRecord, last: Option<LastRecord>, is_dead_letter: bool) -> Self {
        // A case has its timestamp in seconds.
        let time = |of: LastRecord| is_dead_letter.then(|| of.timestamp.as_millis() / 1_000);
        match last {
            Some(last) if last.offset == own.offset && time(last) == time(own) => Self::Last,
            Some(last) if last.offset > own.offset && time(last) >= time(own) => Self::Superseded,
            Some(_) | None => Self::Unknown,
        }
    }

    /// Adjusts the rank of a dead letter in a pipeline with partial rows. A later row may lack its
    /// columns, and its own row may lack those of an earlier dead letter.
    #[must_use]
    pub const fn among_partial_rows(self, own: Completeness) -> Self {
        match (self, own) {
            (Self::Last, Completeness::Complete) => self,
            (Self::Last | Self::Superseded | Self::Unknown, _) => Self::Unknown,
        }
    }
}

/// Returns whether a scan of a task's source partition finds all later records of a record's key.
/// `origin` is its [position](input::position).
pub fn is_scannable(origin: &Origin, policy: &Policy, task: Partition, grown_at: Offset) -> bool {
    let is_whole = match policy.order.key {
        OrderKey::Partition if policy.sources.is_none() => true,
        OrderKey::Record | OrderKey::Partition => origin.offset >= grown_at,
        OrderKey::Value(_) => false,
    };
    is_whole && origin.partition == task && origin.topic == policy.source
}

/// Returns whether such a scan finds every record that can have overtaken the one at `position`.
pub fn finds_overtaking(position: &Origin, policy: &Policy, task: Partition) -> bool {
    is_in_offset_order(policy) && is_scannable(position, policy, task, Offset(0))
}

/// Returns whether the records of a key have their turns in the order of their offsets.
///
/// Except under `strict`, a delayed record joins its key when it is due. The source may have deleted it
/// before then, so a scan of lower offsets would prove nothing either.
pub fn is_in_offset_order(policy: &Policy) -> bool {
    policy.due.is_none() || policy.order.is_strict()
}
