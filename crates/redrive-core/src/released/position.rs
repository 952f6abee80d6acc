//! The released lane and commit mark.

use std::fmt;
use std::str::FromStr;

use crate::record::position as internal;
use crate::record::position::{InitialPartitionCount, Sequence, TierIndex, TopicId, WriterId};
use crate::released::recovery::Custody;
use crate::state::commit_mark::{self, BadCommitMark, ResumeState};
use crate::state::loss::Lost;

/// One of a task's inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// The source topic.
    Source,
    /// Operator requests to the task's owner.
    Control,
    /// Held records that were released. This lane has no topic. Its offsets count releases since
    /// the task started and are meaningless elsewhere.
    Held,
    /// Records that operators resubmit.
    Replay,
    /// One retry topic with one delay.
    Tier(TierIndex),
}

impl Lane {
    /// Returns the lane's index in a task: source, control, held, replay, then the tiers in
    /// schedule order.
    pub fn index(self) -> usize {
        self.internal().index()
    }

    /// The inverse of [`Lane::index`].
    pub fn at(index: usize) -> Self {
        internal::Lane::at(index).into()
    }

    /// Unlike `From`, a `const fn` can call this.
    pub(super) const fn internal(self) -> internal::Lane {
        match self {
            Self::Source => internal::Lane::Source,
            Self::Control => internal::Lane::Control,
            Self::Held => internal::Lane::Held,
            Self::Replay => internal::Lane::Replay,
            Self::Tier(tier) => internal::Lane::Tier(tier),
        }
    }
}

impl From<Lane> for internal::Lane {
    fn from(lane: Lane) -> Self {
        lane.internal()
    }
}

impl From<internal::Lane> for Lane {
    fn from(lane: internal::Lane) -> Self {
        match lane {
            internal::Lane::Source => Self::Source,
            internal::Lane::Control => Self::Control,
            internal::Lane::Held => Self::Held,
            internal::Lane::Replay => Self::Replay,
            internal::Lane::Tier(tier) => Self::Tier(tier),
        }
    }
}

/// The metadata of a task's committed source offset. Text form:
/// `1 seq=17 by=00000000000000ab of=6`. Format 2 has the same fields, and says that records above
/// the committed offsets may be finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitMark {
    /// The number of the transaction that wrote it.
    pub sequence: Sequence,
    /// The worker that wrote it.
    pub writer: WriterId,
    /// The source's partition count at first start.
    pub founding: InitialPartitionCount,
    /// The source's topic id, if the broker reported one.
    pub topic: Option<TopicId>,
    /// Whether the task may resume from this offset.
    pub going: ResumeState,
    /// Whether the task is paused. The details are in the state topic.
    pub paused: bool,
    /// Whether the tiers may have records to skip. The state topic lists them.
    pub withdraws: bool,
    /// The calls that the owner may have made, for crash recovery.
    pub custody: Custody,
    /// Unacknowledged data loss.
    pub lost: Option<Lost>,
}

twin! {
    struct CommitMark = commit_mark::CommitMark {
        sequence, writer, founding as initial_partitions, topic, going as resume, paused,
        withdraws as has_withdrawals, custody as recovery: Into::into, lost,
    } without { has_unordered_retries, has_entries, deferred, jobs }
}

impl fmt::Display for CommitMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        commit_mark::CommitMark::from(*self).fmt(f)
    }
}

impl FromStr for CommitMark {
    type Err = BadCommitMark;

    /// Parses the text form, ignoring unknown fields that later versions may add.
    fn from_str(text: &str) -> Result<Self, BadCommitMark> {
        commit_mark::CommitMark::from_str(text).map(Self::from)
    }
}
