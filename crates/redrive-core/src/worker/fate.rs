//! What happens to a consumed record.

use std::collections::BTreeMap;

use crate::record::class::Verdict;
use crate::record::position::{Lane, Partition};
use crate::worker::event::Dropped;

/// How many records of each lane were committed with each fate.
pub type FateCounts = BTreeMap<(Partition, Lane, Fate), u64>;

/// A fate as it is counted. The engine's `Disposition` adds what the transaction must write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    /// Handled successfully. Any output is written.
    Emit,
    /// Written to the return topic of a team's own consumer. Its result there is unknown.
    Returned,
    /// Excluded by the filter, without a call.
    Filtered,
    /// Sent to a tier after a failed attempt.
    Retry(Verdict),
    /// Copied to another tier without an attempt.
    Hop,
    /// Its job is open, and it waits in a tier for the next poll.
    InProgress,
    /// Held behind its key.
    Hold,
    /// Left in the source until its tenant can take calls.
    Defer,
    DeadLetter(Verdict),
    Drop(Dropped),
    /// An operator's request that was applied or refused. The metric label is `obeyed`.
    Answered,
}
