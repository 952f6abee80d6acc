//! Why a replayed record does not reach the handler, in the words of previews and reports.

use std::fmt;

use redrive_core::record::class::Reason;
use redrive_core::record::replay::ReplayResult;
use redrive_core::worker::event::Dropped;

/// Why a record of a replay gets no handler call, or may get none.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NoCall {
    Stale,
    Duplicate,
    Filtered,
    /// The record, or its key, waits for a retry.
    Retrying,
    Expired,
    /// It becomes a dead letter with this reason.
    Rejected(Reason),
    /// It waits for earlier versions of its key.
    Gap,
    /// It waits behind the dead letter or the retry of its key.
    Held,
    /// The replay topic rejects it.
    TooLarge,
    /// Its referenced payload is deleted.
    PayloadLost,
    /// Nothing is known, because its schema is unavailable.
    Undecoded,
}

impl NoCall {
    /// The result in the job's report. `None` if it is not known, or the record is not sent.
    pub(super) const fn result(&self) -> Option<ReplayResult> {
        match self {
            Self::Stale => Some(ReplayResult::Stale),
            Self::Duplicate => Some(ReplayResult::Duplicate),
            Self::Retrying => Some(ReplayResult::Dropped),
            Self::Expired | Self::Rejected(_) => Some(ReplayResult::Failed),
            Self::Filtered => Some(ReplayResult::Filtered),
            Self::Gap | Self::Held | Self::TooLarge | Self::PayloadLost | Self::Undecoded => None,
        }
    }

    pub(super) const fn explanation(&self) -> &'static str {
        match self {
            Self::Stale => "the guard drops them, because their key has a newer version",
            Self::Duplicate => "the guard drops them, because their version is applied already",
            Self::Filtered => "the pipeline's filter excludes them, so they end without a call",
            Self::Retrying => "they are dropped, because they still wait for a retry",
            Self::Expired => {
                "they are older than `expires-after`, and become dead letters; --ignore-expiry sends them to the handler"
            }
            Self::Rejected(_) => "they become dead letters with this reason",
            Self::Gap => {
                "they wait for earlier versions of their key, and become dead letters if those do not arrive"
            }
            Self::Held => {
                "they wait until an earlier dead letter or retry of their key is resolved"
            }
            Self::TooLarge => {
                "they exceed `max.message.bytes` of the replay topic, and are not sent"
            }
            Self::PayloadLost => "their source records are deleted, so they are not sent",
            Self::Undecoded => "their schema is unavailable, so their result cannot be predicted",
        }
    }
}

impl From<Dropped> for NoCall {
    fn from(why: Dropped) -> Self {
        match why {
            // The planner leaves out overtaken records, so none reaches a forecast.
            Dropped::Stale | Dropped::Overtaken => Self::Stale,
            Dropped::Duplicate => Self::Duplicate,
            Dropped::Withdrawn => Self::Retrying,
        }
    }
}

impl fmt::Display for NoCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stale => f.write_str("stale"),
            Self::Duplicate => f.write_str("duplicate"),
            Self::Filtered => f.write_str("filtered"),
            Self::Retrying => f.write_str("retrying"),
            Self::Expired => Reason::Expired.fmt(f),
            Self::Rejected(reason) => reason.fmt(f),
            Self::Gap => Reason::VersionGap.fmt(f),
            Self::Held => f.write_str("held"),
            Self::TooLarge => Reason::TooLarge.fmt(f),
            Self::PayloadLost => f.write_str("evidence-lost"),
            Self::Undecoded => f.write_str("schema-unavailable"),
        }
    }
}
