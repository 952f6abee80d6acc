//! Decides whether a transaction sends its offsets while its records are in flight.
//!
//! In sequence, a transaction takes five round trips: `AddPartitionsToTxn`, `Produce`,
//! `AddOffsetsToTxn`, `TxnOffsetCommit` and `EndTxn`. The first two are independent of the next
//! two, so three are enough. Only distant brokers are worth it:
//!
//! - The transactor cannot flush while it sends offsets, so records wait for `linger.ms`. If the
//!   offsets take less time than that, the records are still sent after them.
//! - A nearby broker may still be writing the markers of the producer's last transaction.
//!   librdkafka then retries `AddOffsetsToTxn` after 100 ms, but `AddPartitionsToTxn` after 20 ms.
//! - Refused offsets purge the records that are still queued, and the producer must be recreated.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use crate::client::config::LINGER;
use crate::transaction::TransactorSettings;
use crate::transaction::execute::explicit_partition;
use redrive_core::record::position::{Partition, TopicName};
use redrive_core::state::repartition::Partitioner;
use redrive_core::worker::event::{Target, Write};

/// This many slow commits in a row indicate distant brokers. A single one may be a pause.
pub(super) const SLOW_COMMITS: u8 = 3;

/// Tracks the duration of commits. A commit is one round trip.
#[derive(Debug, Default)]
pub(super) struct Overlap {
    slow_commits: u8,
    /// The partition count of each output, if the brokers have told it since the last failure.
    partitions: RefCell<BTreeMap<Target, Option<NonZeroU32>>>,
}

impl Overlap {
    pub(super) const fn is_enabled(&self) -> bool {
        self.slow_commits >= SLOW_COMMITS
    }

    pub(super) fn on_commit(&mut self, round_trip: Duration) {
        // Sending offsets takes two round trips.
        self.slow_commits = if round_trip * 2 >= LINGER {
            self.slow_commits.saturating_add(1)
        } else {
            0
        };
    }

    /// Retries run in sequence. Otherwise, during the outage of an output topic, offsets would be
    /// pending most of the time, and pending offsets block every stable fetch of committed offsets.
    pub(super) fn on_failure(&mut self) {
        *self = Self::default();
    }

    /// The partition that each write will get, so that the offsets can name it before its delivery.
    /// An output without a key goes to a random one. `count` fetches a topic's partition count.
    pub(super) fn places(
        &self,
        writes: &[Write],
        settings: &TransactorSettings,
        count: impl Fn(&TopicName) -> Option<NonZeroU32>,
    ) -> Vec<Option<Partition>> {
        let mut known = self.partitions.borrow_mut();
        let place = |write: &Write| {
            explicit_partition(write).or_else(|| {
                let key = write.key.as_deref().filter(|key| !key.is_empty())?;
                let fetch = || count(settings.topic(write.target)?);
                let partitions = (*known.entry(write.target).or_insert_with(fetch))?;
                Partitioner::Java.place(key, partitions)
            })
        };
        writes.iter().map(place).collect()
    }
}

/// Whether each write with an expected partition was delivered to it.
pub(super) fn were_right(expected: &[Option<Partition>], placed: &[Option<Partition>]) -> bool {
    let mut both = expected.iter().zip(placed);
    both.all(|(expected, placed)| expected.is_none() || expected == placed)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAR: Duration = Duration::from_millis(20);

    #[test]
    fn only_consecutive_slow_commits_enable_the_overlap() {
        let mut overlap = Overlap::default();
        for round_trip in [FAR, FAR, Duration::from_millis(1), FAR, FAR] {
            overlap.on_commit(round_trip);
            assert!(!overlap.is_enabled());
        }
        overlap.on_commit(FAR);
        assert!(overlap.is_enabled());
        overlap.on_failure();
        assert!(!overlap.is_enabled());
    }
}
