//! Finds the keys that have waited longest, in a state topic that can have millions.
//!
//! Any entry may be deleted later in the topic, so the oldest are known only at its end. Until then, an
//! entry takes about 25 bytes: a hash of its key, and its time. Only the oldest keys so far keep their
//! names. The topic is read again only if the page lacks one.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::time::Duration;

use redrive_core::record::position::Partition;
use redrive_core::state::compact::CompactMap;
use redrive_core::state::{Blockers, StateEntry, Stop, TaskClock};
use redrive_core::time::Timestamp;
use redrive_kafka::operator::state_log::StateRecord;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::collect::key_of;
use super::key_format::KeyTopics;
use super::report::millis;

/// Twenty times the largest page of the API, in 2 to 4 MB.
const MOST_NAMES: usize = 10_000;
const LONGEST_NAME: usize = 256;

const STOP: Slot = (0, 0);
const BLOCKERS: Slot = (1, 0);
const HELD: u32 = 2;

/// The hash of a key and its task. Two keys with one hash would share a row.
type KeyId = u64;
/// The kind of an entry, and the position of a held record.
type Slot = (u32, i64);

/// The first reading of the topic.
#[derive(Debug, Default)]
pub struct KeyTally {
    topics: KeyTopics,
    /// The keys that have waited since before this time are ignored.
    from: Option<Timestamp>,
    /// Since when each entry waits, and its number of retries or the due time of its gap.
    entries: CompactMap<(KeyId, Slot), (Timestamp, u64)>,
    /// Each with the time of the entry that has added it.
    names: BTreeMap<KeyId, (Timestamp, NamedKey)>,
    /// The keys of `names`, oldest first.
    named_since: BTreeSet<(Timestamp, KeyId)>,
    clocks: BTreeMap<Partition, Duration>,
}

/// The keys that have waited longest.
#[derive(Debug)]
pub struct KeyPage {
    pub(super) rows: BTreeMap<KeyId, (KeyTotals, Option<NamedKey>)>,
    /// Oldest first. A shorter page has a prefix of this order, also among keys with the same time.
    order: Vec<KeyId>,
    pub(super) left_off: usize,
    /// Each task's last recorded processing time.
    pub(super) clocks: BTreeMap<Partition, Duration>,
}

#[derive(Clone, Debug)]
pub(super) struct NamedKey {
    pub(super) key: Vec<u8>,
    pub(super) partition: Partition,
    pub(super) stop: Option<Stop>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyTotals {
    /// When the key stopped, or the oldest of its records began to be held or to wait.
    pub(super) since: Timestamp,
    pub(super) held: usize,
    pub(super) waiting: u64,
    /// When its first gap can time out, on the task's clock.
    pub(super) due: Option<Duration>,
    is_stopped: bool,
}

impl KeyTally {
    pub(super) fn new(topics: KeyTopics, from: Option<Timestamp>) -> Self {
        Self {
            topics,
            from,
            ..Self::default()
        }
    }

    /// Applies one state topic record.
    pub fn take(&mut self, logged: &StateRecord<'_>) {
        let Ok(entry) = StateEntry::read(logged.key, logged.value) else {
            return;
        };
        if let StateEntry::Clock(clock) = entry {
            let clock = clock.map_or(Duration::ZERO, |TaskClock(clock)| clock);
            self.clocks.insert(logged.partition, clock);
            return;
        }
        let Some((key, slot, value)) = wait_in(&entry, logged.at) else {
            return;
        };
        if !self.topics.includes(key) {
            return;
        }
        let id = id_of(key, logged.partition);
        self.entries.set(&(id, slot), value.as_ref());
        let is_named = self.names.contains_key(&id);
        if let Some((since, _)) = value
            && !is_named
            && key.len() <= LONGEST_NAME
            && self.make_room_for_name(since)
        {
            let named = NamedKey::new(key, logged.partition);
            self.names.insert(id, (since, named));
            self.named_since.insert((since, id));
        }
        if let Some((_, named)) = self.names.get_mut(&id) {
            named.take(&entry);
        }
        if value.is_none() && is_named {
            let next = self.entries.iter_from(&(id, STOP)).next();
            if next.is_none_or(|((of, _), _)| of != id) {
                self.forget_name(id);
            }
        }
    }

    /// Makes room by forgetting the newest name, if that is newer than `since`. Returns whether there is
    /// room.
    fn make_room_for_name(&mut self, since: Timestamp) -> bool {
        if self.names.len() >= MOST_NAMES
            && let Some(&(newest, id)) = self.named_since.last()
            && since < newest
        {
            self.forget_name(id);
        }
        self.names.len() < MOST_NAMES
    }

    fn forget_name(&mut self, id: KeyId) {
        if let Some((since, _)) = self.names.remove(&id) {
            self.named_since.remove(&(since, id));
        }
    }

    pub fn into_page(self, limit: usize) -> KeyPage {
        let mut oldest = BinaryHeap::new();
        let mut left_off = 0;
        let mut entries = self.entries.into_entries().peekable();
        while let Some(((id, slot), value)) = entries.next() {
            let mut totals = KeyTotals {
                since: value.0,
                held: 0,
                waiting: 0,
                due: None,
                is_stopped: false,
            };
            totals.add(slot, value);
            while let Some(((_, slot), value)) = entries.next_if(|((of, _), _)| *of == id) {
                totals.add(slot, value);
            }
            if self.from.is_some_and(|from| totals.since < from) {
                continue;
            }
            // One transaction gives thousands of keys the same time. Those with names go first.
            let name = self
                .names
                .get(&id)
                .map(|(_, named)| (&named.key, named.partition));
            oldest.push((totals.since, name.is_none(), name, id, totals));
            if oldest.len() > limit {
                oldest.pop();
                left_off += 1;
            }
        }
        let oldest = oldest.into_sorted_vec();
        let order = oldest.iter().map(|(.., id, _)| *id).collect();
        let rows = oldest.into_iter().map(|(.., id, totals)| {
            let named = self.names.get(&id).map(|(_, named)| named.clone());
            (id, (totals, named))
        });
        KeyPage {
            rows: rows.collect(),
            order,
            left_off,
            clocks: self.clocks,
        }
    }
}

impl KeyPage {
    /// Whether it has every name and stop. If not, it must [take](Self::take) the topic again.
    pub fn is_complete(&self) -> bool {
        self.rows.values().all(|(totals, named)| {
            named
                .as_ref()
                .is_some_and(|named| named.stop.is_some() == totals.is_stopped)
        })
    }

    pub fn take(&mut self, logged: &StateRecord<'_>) {
        let entry = StateEntry::read(logged.key, logged.value);
        if let (Some(key), Ok(entry)) = (key_of(&entry), &entry)
            && let Some((_, named)) = self.rows.get_mut(&id_of(key, logged.partition))
        {
            named
                .get_or_insert_with(|| NamedKey::new(key, logged.partition))
                .take(entry);
        }
    }

    /// Oldest first. A key whose entries were compacted between the two readings is left out.
    pub(super) fn named(&self) -> impl Iterator<Item = (&NamedKey, &KeyTotals)> {
        self.order
            .iter()
            .filter_map(|id| self.rows.get(id))
            .filter_map(|(totals, named)| Some((named.as_ref()?, totals)))
    }
}

impl NamedKey {
    fn new(key: &[u8], partition: Partition) -> Self {
        Self {
            key: key.to_vec(),
            partition,
            stop: None,
        }
    }

    fn take(&mut self, entry: &StateEntry<'_>) {
        if let StateEntry::Stop { stop, .. } = entry {
            self.stop.clone_from(stop);
        }
    }
}

impl KeyTotals {
    fn add(&mut self, slot: Slot, (since, number): (Timestamp, u64)) {
        self.since = self.since.min(since);
        match slot {
            STOP => self.is_stopped = true,
            BLOCKERS => self.waiting = number,
            _ => {
                self.held += 1;
                let due = Duration::from_millis(number);
                self.due = Some(self.due.map_or(due, |first| first.min(due)));
            }
        }
    }
}

/// The key of an entry that can make it wait, and the entry's place and value in the tally.
type Wait<'a> = (&'a [u8], Slot, Option<(Timestamp, u64)>);

fn wait_in<'a>(entry: &StateEntry<'a>, at: Timestamp) -> Option<Wait<'a>> {
    if let StateEntry::Held {
        key,
        position,
        held,
    } = entry
    {
        return Some((
            *key,
            (HELD, *position),
            held.map(|held| (at, millis(held.due))),
        ));
    }
    if let StateEntry::Stop { key, stop } = entry {
        return Some((*key, STOP, stop.as_ref().map(|stop| (stop.since, 0))));
    }
    let StateEntry::Blockers { key, blockers } = entry else {
        return None;
    };
    let in_tiers = blockers.as_ref().filter(|blockers| blockers.in_tiers());
    Some((
        *key,
        BLOCKERS,
        in_tiers.map(|blockers| (at, count_in_tiers(blockers))),
    ))
}

fn count_in_tiers(blockers: &Blockers) -> u64 {
    let aside = blockers.aside.iter().map(|run| run.size_hint().0);
    let count = aside.fold(blockers.waiting.len(), usize::saturating_add);
    u64::try_from(count).map_or(u64::MAX, |count| {
        count.saturating_add(blockers.unlisted.into())
    })
}

fn id_of(key: &[u8], partition: Partition) -> KeyId {
    xxh3_64_with_seed(key, partition.0.cast_unsigned().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::collect::StateCollector;
    use crate::keys::fixture::{Log, strict, without_mask};
    use crate::keys::list::HeldKeyList;

    #[test]
    fn a_page_of_keys_whose_names_were_not_kept_gets_them_from_a_second_reading() {
        let early = || (0..MOST_NAMES).map(|number| number.to_string());
        let log = early()
            .fold(Log::default(), |log, key| {
                log.stopped(0, &key, "orders/0/1#1")
            })
            .stopped(0, "late", "orders/0/2#1")
            .blocked(1, "later", &[4], None);
        let log = early()
            .fold(log, |log, key| log.stopped(0, &key, ""))
            .held(0, "late", 0, 0);
        let mut tally = KeyTally::default();
        log.read(|logged| tally.take(logged));
        assert_eq!(tally.names.len(), 1);

        let mut page = tally.into_page(1);
        assert!(!page.is_complete());
        log.read(|logged| page.take(logged));
        let (named, totals) = page.named().next().unwrap();
        assert_eq!(
            (named.key.as_slice(), totals.held, page.left_off),
            (&b"late"[..], 1, 1)
        );
        assert_eq!(
            named.stop.as_ref().unwrap().case.to_string(),
            "orders/0/2#1"
        );
    }

    #[test]
    fn the_oldest_keys_need_no_second_reading_although_their_task_is_read_last() {
        // Held records are stamped a second apart, and a stop has the time of the first.
        let log = (0..=MOST_NAMES)
            .fold(Log::default().clock(0, 0), |log, key| {
                log.held(0, &key.to_string(), 0, 0)
            })
            .stopped(1, "oldest", "orders/1/1#1");
        let mut tally = KeyTally::default();
        log.read(|logged| tally.take(logged));
        assert_eq!(tally.names.len(), MOST_NAMES);

        let page = tally.into_page(2);
        assert!(page.is_complete());
        let keys = page.named().map(|(named, _)| named.key.as_slice());
        assert_eq!(Vec::from_iter(keys), [&b"oldest"[..], b"0"]);
    }

    fn listed(log: &Log, from: Option<Timestamp>, limit: usize) -> Vec<(Vec<u8>, i64)> {
        let mut tally = KeyTally::new(KeyTopics::default(), from);
        log.read(|logged| tally.take(logged));
        let mut page = tally.into_page(limit);
        log.read(|logged| page.take(logged));
        let names = StateCollector::new(BTreeSet::new());
        let list = HeldKeyList::of("p", &strict(), &page, &names, &without_mask());
        let rows = list.keys.into_iter();
        rows.map(|row| (row.key_bytes, row.since)).collect()
    }

    #[test]
    fn a_shorter_page_is_a_prefix_also_of_long_keys_with_the_same_time() {
        let keys = (0..10).map(|number| number.to_string().repeat(LONGEST_NAME + 1));
        let log = keys.fold(Log::default(), |log, key| {
            log.stopped(0, &key, "orders/0/1#1")
        });
        let all = listed(&log, None, 10);
        assert!(all.iter().all(|(_, since)| *since == all[0].1));
        for limit in 1..10 {
            assert_eq!(listed(&log, None, limit), all[..limit]);
        }
    }

    #[test]
    fn a_later_page_ignores_the_older_keys() {
        let log = Log::default().held(0, "a", 1, 0).held(0, "b", 1, 0);
        let all = listed(&log, None, 2);
        let from = Timestamp::from_millis(all[1].1);
        assert_eq!(listed(&log, Some(from), 1), all[1..]);
    }
}
