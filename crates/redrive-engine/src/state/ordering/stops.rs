//! The keys of a task that dead letters have stopped, under `guard = "strict"`.
//!
//! A key stops when its dead letter is settled, and continues only when the end of the case is
//! committed. So no record is called because of a replay or a request that a crash could undo.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use redrive_core::operator::case::{CaseId, CaseIndex};
use redrive_core::record::envelope::Envelope;
use redrive_core::state::Stop;
use redrive_core::state::compact::CompactMap;
use redrive_core::state::guard::KeyHash;
use redrive_core::time::Timestamp;
use redrive_core::worker::status::StoppedKeys;

use crate::delivery::{LaneOffset, Settled, replayed_case};

/// So many of the oldest stops are listed, so that few snapshots have to search for them.
const OLDEST: usize = 100;
/// A snapshot visits so many stops on average, which takes a few milliseconds.
const VISITS_PER_SNAPSHOT: usize = 10_000;

#[derive(Debug, Default)]
pub(crate) struct Stops {
    /// As the state topic has them, with the bytes of each order key.
    committed: CompactMap<KeyHash, (Bytes, Stop)>,
    /// The [prefix](KeyHash::prefix) of each case's key.
    keys_by_case: CompactMap<CaseId, u32>,
    /// Up to [`OLDEST`] stops. All others are younger.
    oldest: BTreeSet<(Timestamp, KeyHash)>,
    /// The deferred records behind the stops when they were last counted.
    deferred: u64,
    snapshots_until_count: usize,
    /// The dead letters that are settled. Their cases have no numbers yet.
    uncommitted: BTreeMap<KeyHash, LaneOffset>,
}

/// The entries that one transaction writes. `None` releases a key.
pub(crate) type StopChanges = BTreeMap<KeyHash, Option<(Bytes, Stop)>>;

impl Stops {
    pub(crate) fn contains(&self, key: KeyHash) -> bool {
        self.committed.contains_key(&key) || self.uncommitted.contains_key(&key)
    }

    pub(crate) fn get(&self, key: KeyHash) -> Option<(Bytes, Stop)> {
        self.committed.get(&key)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.uncommitted.is_empty()
    }

    /// How many stops are committed.
    pub(crate) const fn count(&self) -> usize {
        self.committed.len()
    }

    /// About how much memory the stops take, with their cases.
    pub(crate) const fn bytes(&self) -> usize {
        self.committed.bytes()
            + self.keys_by_case.bytes()
            + self.count() * CaseIndex::BYTES_PER_CASE
    }

    /// The stops that a snapshot lists, from the oldest on.
    pub(crate) fn oldest(&mut self) -> Vec<(KeyHash, Bytes, Stop)> {
        if self.oldest.len() < self.count().min(StoppedKeys::LISTED) {
            for (key, (_, stop)) in self.committed.iter() {
                list(&mut self.oldest, (stop.since, key));
            }
        }
        let entry = |(_, key): &(Timestamp, KeyHash)| {
            let (name, stop) = self.get(*key)?;
            Some((*key, name, stop))
        };
        self.oldest
            .iter()
            .take(StoppedKeys::LISTED)
            .filter_map(entry)
            .collect()
    }

    /// The deferred records of all stopped keys. With very many stops, some snapshots repeat the count
    /// of an earlier one.
    pub(crate) fn count_deferred(&mut self, count_of_key: impl Fn(&[u8]) -> u64) -> u64 {
        let interval = self.count() / VISITS_PER_SNAPSHOT;
        if let Some(left) = self.snapshots_until_count.min(interval).checked_sub(1) {
            self.snapshots_until_count = left;
        } else {
            self.snapshots_until_count = interval;
            self.deferred = self
                .committed
                .values()
                .map(|(name, _)| count_of_key(&name))
                .sum();
        }
        self.deferred
    }

    /// The key that this case stops.
    pub(crate) fn key_of(&self, case: &CaseId) -> Option<KeyHash> {
        let prefix = self.keys_by_case.get(case)?;
        self.committed
            .iter_from(&KeyHash::first_with(prefix))
            .take_while(|(key, _)| key.prefix() == prefix)
            .find_map(|(key, (_, stop))| (stop.case == *case).then_some(key))
    }

    /// Whether a record is the replay of the dead letter that stops the key.
    pub(crate) fn is_replayed_by(&self, key: KeyHash, envelope: &Envelope) -> bool {
        !self.uncommitted.contains_key(&key)
            && replayed_case(envelope).is_some_and(|case| self.key_of(&case) == Some(key))
    }

    /// The key that a settled record stops, if it is such a dead letter.
    pub(crate) fn stopped_by(&self, settled: &Settled) -> Option<KeyHash> {
        let at = (settled.id.lane, settled.id.offset);
        settled
            .key
            .filter(|key| self.uncommitted.get(key) == Some(&at))
    }

    pub(crate) fn on_dead_letter(&mut self, key: KeyHash, at: LaneOffset) {
        self.uncommitted.insert(key, at);
    }

    /// Stores what the state topic now has for a key.
    pub(super) fn set(&mut self, key: KeyHash, entry: Option<(Bytes, Stop)>) {
        if let Some((_, before)) = self.committed.remove(&key) {
            self.keys_by_case.remove(&before.case);
            self.oldest.remove(&(before.since, key));
        }
        if let Some((name, stop)) = entry {
            self.uncommitted.remove(&key);
            self.keys_by_case.insert(&stop.case, &key.prefix());
            let age = (stop.since, key);
            if self.oldest.len() == self.count() || self.oldest.last() > Some(&age) {
                list(&mut self.oldest, age);
            }
            self.committed.insert(&key, &(name, stop));
        }
    }
}

fn list(oldest: &mut BTreeSet<(Timestamp, KeyHash)>, stop: (Timestamp, KeyHash)) {
    oldest.insert(stop);
    if oldest.len() > OLDEST {
        oldest.pop_last();
    }
}

#[cfg(test)]
mod tests {
    use redrive_core::state::guard::KeyHasher;

    use super::*;

    fn key(number: i64) -> KeyHash {
        KeyHasher::new(1).hash(&number.to_be_bytes())
    }

    fn stop(stops: &mut Stops, number: i64) {
        let stop = Stop {
            case: format!("orders/0/{number}#1").parse().unwrap(),
            since: Timestamp::from_millis(number),
        };
        stops.set(key(number), Some((Bytes::new(), stop)));
    }

    #[test]
    fn the_oldest_stops_are_found_after_all_listed_ones_have_ended() {
        let oldest = |stops: &mut Stops| {
            Vec::from_iter(
                stops
                    .oldest()
                    .iter()
                    .map(|(.., stop)| stop.since.as_millis()),
            )
        };
        let mut stops = Stops::default();
        (0..300).for_each(|number| stop(&mut stops, number * 7 % 300));
        assert_eq!(oldest(&mut stops), Vec::from_iter(0..10));
        (0..150).for_each(|number| stops.set(key(number), None));
        (300..320).for_each(|number| stop(&mut stops, number));
        assert_eq!(oldest(&mut stops), Vec::from_iter(150..160));
        let key_of = |case: &str| stops.key_of(&case.parse().unwrap());
        assert_eq!(
            (key_of("orders/0/149#1"), key_of("orders/0/150#1")),
            (None, Some(key(150)))
        );
    }
}
