//! What a commit stores about itself, so that the next owner of its task can tell whether Kafka has
//! [torn](crate::worker::tear) it, and an operator can undo it.
//!
//! | place | content | shows |
//! |---|---|---|
//! | offset metadata of the source | `took=`, the [`CommitScope`] | that the [write log](WriteLog) names records to look for |
//! | offset metadata of the source | `entry` | that there is also a [`CommitEntry`] to look for |
//! | offset metadata of each lane | `before=`, the previous offset with its metadata | where the lane repeats from |
//! | state topic | [`CommitEntry`] | that the state is a commit ahead of the offsets |

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use crate::record::Record;
use crate::record::position::{
    Lane, Offset, Partition, Sequence, TopicName, TransactionId, WriterId,
};
use crate::state::commit_mark::CommitMark;
use crate::state::write_log::{CommitSummary, Digest, WriteLog};
use crate::state::{Setting, field, value_of};
use crate::time::Timestamp;

pub use undo::{Undo, UndoneEntries};

mod undo;

/// The length that the words add to a lane's metadata, besides the previous metadata: 7 numbers of up
/// to 20 digits, and their names.
pub const WORD_BYTES: usize = 160;

const TOOK: &str = "took=";
pub(crate) const HAS_ENTRY: &str = "entry";
const BEFORE: &str = "before=";
/// Replaces the spaces of the previous metadata. No word of redrive's metadata has it.
const SPACE: &str = "|";
/// The first byte of the value of the state entry.
const FORMAT: u8 = 1;
/// An output topic can stamp its records with the broker's clock, which may be this far behind.
const OUTPUT_CLOCK_SKEW: Duration = Duration::from_millis(100);

/// The part of a transaction that belongs to one task. Text form: `17:1700000000000:11:1200:1350`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitScope {
    pub transaction: TransactionId,
    /// The timestamp of its records in redrive's own topics. No output has an earlier one.
    pub at: Timestamp,
    /// The number of records whose fate it has.
    pub records: usize,
    /// The smallest range of the source that has these records.
    pub source: Range<Offset>,
}

/// The last record that a commit writes to its task's state partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitEntry {
    /// The mark that the commit replaces.
    pub follows: (WriterId, Sequence),
    pub scope: CommitScope,
}

/// The last record of a commit in each partition, as far as the offset metadata names it.
#[derive(Clone, Debug)]
pub struct NamedRecords {
    pub scope: CommitScope,
    log: WriteLog,
    entry: Option<CommitEntry>,
}

/// The last record of a commit in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NamedRecord {
    digest: Digest,
    stamp: Stamp,
}

/// What is known of a record's timestamp. The copies of a retry have one digest, and after a clock
/// has stepped back, an earlier copy can have the later timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stamp {
    Exactly(Timestamp),
    NotBefore(Timestamp),
}

/// The committed offset of each lane, with its metadata up to the write log.
pub type LaneCommits = BTreeMap<Lane, (Offset, String)>;

/// What a task has committed so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitHistory {
    pub log: WriteLog,
    pub lanes: LaneCommits,
}

impl CommitScope {
    pub const fn new(transaction: TransactionId, summary: &CommitSummary) -> Self {
        Self {
            transaction,
            at: summary.at,
            records: summary.records,
            source: summary.source_from..summary.source_to,
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split(':');
        Some(Self {
            transaction: TransactionId(numbers.next()?.parse().ok()?),
            at: Timestamp::from_millis(numbers.next()?.parse().ok()?),
            records: numbers.next()?.parse().ok()?,
            source: Offset(numbers.next()?.parse().ok()?)..Offset(numbers.next()?.parse().ok()?),
        })
    }
}

impl fmt::Display for CommitScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            transaction: TransactionId(transaction),
            at,
            records,
            source: Range { start, end },
        } = self;
        let at = at.as_millis();
        write!(f, "{transaction}:{at}:{records}:{start}:{end}")
    }
}

impl CommitEntry {
    /// The key and the value of the state entry.
    pub fn encode(&self) -> (Bytes, Bytes) {
        let (WriterId(writer), Sequence(sequence)) = self.follows;
        let text = format!("{writer:x}:{sequence}:{}", self.scope);
        let value = value_of(FORMAT, text);
        (Bytes::from_static(Setting::Commit.key()), value)
    }

    pub fn from_value(value: &[u8]) -> Option<Self> {
        let text = str::from_utf8(value.strip_prefix(&[FORMAT])?).ok()?;
        let (writer, rest) = text.split_once(':')?;
        let (sequence, scope) = rest.split_once(':')?;
        let writer = WriterId(u64::from_str_radix(writer, 16).ok()?);
        Some(Self {
            follows: (writer, Sequence(sequence.parse().ok()?)),
            scope: CommitScope::parse(scope)?,
        })
    }

    /// Whether the group still has the mark that this entry's commit should have replaced.
    pub fn is_ahead_of(&self, mark: &CommitMark) -> bool {
        self.follows == mark.id()
    }
}

impl NamedRecords {
    /// Reads the metadata of a source offset. Returns `None` if its commit wrote nothing to look for.
    pub fn read(metadata: &str) -> Option<Self> {
        let scope = CommitScope::parse(field(metadata, TOOK)?)?;
        let mut entry = None;
        if metadata.split(' ').any(|word| word == HAS_ENTRY) {
            let (_, previous) = before(metadata, &scope)?;
            let follows = previous.parse::<CommitMark>().ok()?.id();
            let scope = scope.clone();
            entry = Some(CommitEntry { follows, scope });
        }
        let log = WriteLog::read(metadata)?;
        Some(Self { scope, log, entry })
    }

    pub fn in_output(&self, topic: &TopicName) -> BTreeMap<Partition, NamedRecord> {
        let earliest = self.scope.at.minus(OUTPUT_CLOCK_SKEW);
        self.in_topic(topic, Stamp::NotBefore(earliest))
    }

    /// For a tier, the replay topic or the DLQ.
    pub fn in_own_topic(&self, topic: &TopicName) -> BTreeMap<Partition, NamedRecord> {
        self.in_topic(topic, Stamp::Exactly(self.scope.at))
    }

    /// The write log leaves out some entries of the state topic, so the commit's own entry comes first.
    pub fn in_state(&self, topic: &TopicName, task: Partition) -> BTreeMap<Partition, NamedRecord> {
        let Some((key, value)) = self.entry.as_ref().map(CommitEntry::encode) else {
            return self.in_own_topic(topic);
        };
        let entry = NamedRecord {
            digest: Digest::of(Some(&key), Some(&value), None),
            // Its value names the transaction, so it is found even if the broker has stamped it.
            stamp: Stamp::NotBefore(self.scope.at),
        };
        BTreeMap::from([(task, entry)])
    }

    fn in_topic(&self, topic: &TopicName, stamp: Stamp) -> BTreeMap<Partition, NamedRecord> {
        let digests = self.log.written_by_last_commit(topic).into_iter();
        digests
            .map(|(partition, digest)| (partition, NamedRecord { digest, stamp }))
            .collect()
    }
}

impl NamedRecord {
    /// The timestamp from which to search.
    pub const fn earliest(&self) -> Timestamp {
        let (Stamp::Exactly(at) | Stamp::NotBefore(at)) = self.stamp;
        at
    }

    pub fn matches(&self, record: &Record) -> bool {
        let has_stamp = match self.stamp {
            Stamp::Exactly(at) => record.timestamp == at,
            Stamp::NotBefore(at) => record.timestamp >= at,
        };
        has_stamp && Digest::of_record(record) == self.digest
    }
}

impl CommitHistory {
    /// The last committed mark.
    pub fn mark(&self) -> Option<CommitMark> {
        self.lanes.get(&Lane::Source)?.1.parse().ok()
    }

    /// Notes an offset that the group has. Another client's metadata is not kept.
    pub fn set_committed(&mut self, lane: Lane, offset: Offset, metadata: &str) {
        let is_own = matches!(metadata.split(' ').next(), Some("1" | "2"));
        let kept = if is_own { metadata } else { "" };
        let kept = WriteLog::removed_from(kept).to_owned();
        self.lanes.insert(lane, (offset, kept));
    }

    /// The words that follow the write log in a lane's metadata, if the commit of `scope` comes next.
    pub fn words(&self, lane: Lane, scope: &CommitScope) -> String {
        let mut words = String::new();
        if let Some((offset, metadata)) = self.lanes.get(&lane) {
            let at = scope.at.as_millis();
            words = format!(" {BEFORE}{at}:{offset}:{}", metadata.replace(' ', SPACE));
            if lane == Lane::Source {
                words = format!("{words} {TOOK}{scope}");
            }
        }
        words
    }
}

/// The offset from which a lane would be read again if the task's last commit turned out to be torn.
/// `None` if that commit, which `source_metadata` describes, has not moved the lane.
pub fn repeats_from(source_metadata: &str, lane_metadata: &str) -> Option<Offset> {
    let scope = CommitScope::parse(field(source_metadata, TOOK)?)?;
    before(lane_metadata, &scope).map(|(offset, _)| offset)
}

/// The offset and metadata that a lane had before the commit of `scope`. Returns `None` if that commit
/// did not write `metadata`.
fn before(metadata: &str, scope: &CommitScope) -> Option<(Offset, String)> {
    let (at, rest) = field(metadata, BEFORE)?.split_once(':')?;
    let (offset, previous) = rest.split_once(':')?;
    let offset = Offset(offset.parse().ok()?);
    (at.parse() == Ok(scope.at.as_millis())).then(|| (offset, previous.replace(SPACE, " ")))
}

#[cfg(test)]
mod tests;
