//! Record positions (topic, partition, offset, lane), and the ids of assignments and commits.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;
use std::sync::Arc;

/// A partition number. It also identifies the task that owns this partition of the source and of every
/// tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Partition(pub i32);

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The offset of a record, or of the next record to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Offset(pub i64);

impl Offset {
    /// Returns the number of offsets since `earlier`, saturating at zero.
    pub fn since(self, earlier: Self) -> u64 {
        u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0)
    }

    /// Returns the following offset.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A Kafka topic name. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicName(Arc<str>);

impl TopicName {
    /// Creates a name without validating it. The topology compiler validates user input.
    pub fn new(name: &str) -> Self {
        Self(Arc::from(name))
    }

    /// Returns the name as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The index of a tier in the retry schedule, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TierIndex(pub u16);

impl TierIndex {
    /// Converts a list index. The topology limits the number of tiers to far below `u16::MAX`.
    pub fn at(index: usize) -> Self {
        Self(u16::try_from(index).unwrap_or(u16::MAX))
    }

    /// Returns the list index.
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// One of a task's inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// The source topic.
    Source,
    /// Operator requests to the task's owner.
    Control,
    /// Held records that were released, and deferred records that were read again. This lane has no
    /// topic. Its offsets count releases since the task started and are meaningless elsewhere.
    Held,
    /// Records that operators resubmit.
    Replay,
    /// One retry topic with one delay.
    Tier(TierIndex),
}

impl Lane {
    /// How many lanes come before the tiers.
    const BEFORE_TIERS: usize = 4;

    /// Returns the lane's index in a task: source, control, held, replay, then the tiers in
    /// schedule order.
    pub fn index(self) -> usize {
        match self {
            Self::Source => 0,
            Self::Control => 1,
            Self::Held => 2,
            Self::Replay => 3,
            Self::Tier(tier) => tier.index().saturating_add(Self::BEFORE_TIERS),
        }
    }

    /// The inverse of [`Lane::index`].
    pub fn at(index: usize) -> Self {
        match index.checked_sub(Self::BEFORE_TIERS) {
            None if index == 0 => Self::Source,
            None if index == 1 => Self::Control,
            None if index == 2 => Self::Held,
            None => Self::Replay,
            Some(tier) => Self::Tier(TierIndex::at(tier)),
        }
    }
}

/// The position of a record in the source topic. Retries, dead letters and replays all keep it.
/// Text form: `topic/partition/offset`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    /// The source topic.
    pub topic: TopicName,
    /// Its partition.
    pub partition: Partition,
    /// The record's offset there.
    pub offset: Offset,
}

impl Origin {
    /// Parses `topic/partition/offset`. Returns `None` if `text` is malformed.
    pub fn read(text: &str) -> Option<Self> {
        let (rest, offset) = text.rsplit_once('/')?;
        let (topic, partition) = rest
            .rsplit_once('/')
            .filter(|(topic, _)| !topic.is_empty())?;
        let partition = partition.parse().ok()?;
        let offset = offset.parse().ok()?;
        let origin = || Self {
            topic: TopicName::new(topic),
            partition: Partition(partition),
            offset: Offset(offset),
        };
        (partition >= 0 && offset >= 0).then(origin)
    }

    /// Passes the parts of the text form to `take`, without allocating.
    pub(crate) fn with_text_parts<T>(&self, take: impl FnOnce([&str; 5]) -> T) -> T {
        let mut partition = itoa::Buffer::new();
        let mut offset = itoa::Buffer::new();
        take([
            self.topic.as_str(),
            "/",
            partition.format(self.partition.0),
            "/",
            offset.format(self.offset.0),
        ])
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.with_text_parts(|parts| parts.into_iter().try_for_each(|part| f.write_str(part)))
    }
}

/// Numbers the assignments of a task. Never reused within a worker, and unrelated to Kafka's group
/// generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(pub u64);

impl Epoch {
    /// The epoch of the next assignment.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// Numbers a task's transactions. It is stored in the source offset's metadata and shows whether a
/// commit with an unknown result succeeded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sequence(pub u64);

impl Sequence {
    /// The number of the task's next transaction.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// Identifies the worker that wrote a commit. Chosen at random when the worker starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct WriterId(pub u64);

/// Numbers the transactions of a worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TransactionId(pub u64);

/// The source's partition count when the pipeline first started.
///
/// Every commit mark carries it forward. If a partition has no committed offset, `start` applies
/// only if it is one of the initial ones. A partition added later is read from the beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InitialPartitionCount(pub u32);

impl InitialPartitionCount {
    /// Whether a partition was there when the pipeline first started.
    pub fn includes(self, partition: Partition) -> bool {
        u32::try_from(partition.0).is_ok_and(|number| number < self.0)
    }
}

/// The broker's topic id, which changes when the topic is recreated. Text form: hexadecimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicId(pub [u8; 16]);

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl FromStr for TopicId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        u128::from_str_radix(text, 16).map(|id| Self(id.to_be_bytes()))
    }
}

/// A half-open range of offsets in one partition. Text form: `topic/partition/from-to`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OffsetRange {
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: Partition,
    /// The first offset.
    pub from: Offset,
    /// The end offset, exclusive.
    pub to: Offset,
}

impl fmt::Display for OffsetRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            topic,
            partition,
            from,
            to,
        } = self;
        write!(f, "{topic}/{partition}/{from}-{to}")
    }
}

/// The error for a malformed offset range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not an offset range of the form `topic/partition/from-to`")]
pub struct BadOffsetRange {
    /// The rejected text.
    pub text: String,
}

impl FromStr for OffsetRange {
    type Err = BadOffsetRange;

    fn from_str(text: &str) -> Result<Self, BadOffsetRange> {
        let parse = || {
            let (rest, range) = text.rsplit_once('/')?;
            let (topic, partition) = rest.rsplit_once('/')?;
            let (from, to) = range.split_once('-')?;
            let number = |digits: &str| {
                let plain = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
                plain.then(|| digits.parse().ok()).flatten()
            };
            let range = Self {
                topic: TopicName::new(topic),
                partition: Partition(i32::try_from(number(partition)?).ok()?),
                from: Offset(number(from)?),
                to: Offset(number(to)?),
            };
            (!topic.is_empty() && range.from < range.to).then_some(range)
        };
        parse().ok_or_else(|| BadOffsetRange {
            text: text.to_owned(),
        })
    }
}
