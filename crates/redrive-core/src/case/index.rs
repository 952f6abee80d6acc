//! The cases of one task, each in 40 bytes: times in seconds, names once.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::{Case, CaseId, Holder, State};
use crate::position::{Offset, Origin, Partition, TopicName};
use crate::time::Timestamp;

/// The last change of every case of one partition of the topic of cases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaseIndex {
    slots: BTreeMap<Key, Slot>,
    places: Vec<(TopicName, Partition)>,
    holders: Vec<Holder>,
    /// How many cases there are of each kind, and when the first was opened: counting does not go over all.
    kinds: BTreeMap<Kind, (u64, Seconds)>,
}

/// How many cases there are, and how old.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Of each state that has any.
    pub states: BTreeMap<State, Count>,
    /// How many unfinished cases only refer to their source record: by its timestamp, up to a minute early, and their state.
    pub references: BTreeMap<(Timestamp, State), u64>,
}

/// The cases of one state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Count {
    /// How many.
    pub cases: u64,
    /// When the oldest was opened, up to a minute early; of finished ones that is not followed.
    pub oldest: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    place: u32,
    offset: Offset,
    number: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Slot {
    state: State,
    by_reference: bool,
    version: u32,
    opened: Seconds,
    changed: Seconds,
    born: Seconds,
    /// Its place among the holders; beyond them where there is none.
    holder: u32,
}

/// Since 1970, until 2106.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Seconds(u32);

/// What cases have in common that are counted together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    state: State,
    opened: Option<Seconds>,
    lease_end: Option<Timestamp>,
    reference: Option<Seconds>,
}

impl CaseIndex {
    /// A case, with its times cut to seconds.
    pub fn case(&self, id: &CaseId) -> Option<Case> {
        let key = Key {
            place: self.place(&id.origin)?,
            offset: id.origin.offset,
            number: id.number,
        };
        self.slots.get(&key).map(|slot| self.unpack(slot))
    }

    /// The highest number of the cases of an origin; 0 where it has none.
    pub fn highest(&self, origin: &Origin) -> u32 {
        let last = self
            .keys_of(origin, 0)
            .and_then(|keys| self.slots.range(keys).next_back());
        last.map_or(0, |(key, _)| key.number)
    }

    /// Whether this case or a later one of its origin is that of a source record of this time.
    pub fn has_record(&self, id: &CaseId, born: Timestamp) -> bool {
        let is_it = |(_, slot): (&Key, &Slot)| slot.born == Seconds::of(born);
        self.keys_of(&id.origin, id.number)
            .is_some_and(|keys| self.slots.range(keys).any(is_it))
    }

    /// All cases, by their ids.
    pub fn cases(&self) -> impl Iterator<Item = (CaseId, Case)> + '_ {
        self.slots.iter().filter_map(|(key, slot)| {
            let (topic, partition) = self.places.get(usize::try_from(key.place).ok()?)?.clone();
            let origin = Origin {
                topic,
                partition,
                offset: key.offset,
            };
            Some((
                CaseId {
                    origin,
                    number: key.number,
                },
                self.unpack(slot),
            ))
        })
    }

    /// Notes a change of a case.
    pub fn set(&mut self, id: &CaseId, case: &Case) {
        let place = interned(
            &mut self.places,
            &(id.origin.topic.clone(), id.origin.partition),
        );
        let slot = Slot {
            state: case.state,
            by_reference: case.by_reference,
            version: case.version,
            opened: Seconds::of(case.opened),
            changed: Seconds::of(case.changed),
            born: Seconds::of(case.born),
            holder: case
                .holder
                .as_ref()
                .map_or(u32::MAX, |holder| interned(&mut self.holders, holder)),
        };
        if let Some(before) = self.slots.insert(
            Key {
                place,
                offset: id.origin.offset,
                number: id.number,
            },
            slot,
        ) {
            self.uncount(&before);
        }
        let (count, first) = self
            .kinds
            .entry(self.kind(&slot))
            .or_insert((0, slot.opened));
        (*count, *first) = (count.saturating_add(1), slot.opened.min(*first));
    }

    /// Forgets the cases that were last changed before a time, as their topic does.
    pub fn forget(&mut self, before: Timestamp) {
        let gone: Vec<_> = self
            .slots
            .extract_if(.., |_, slot| slot.changed < Seconds::of(before))
            .collect();
        gone.iter().for_each(|(_, slot)| self.uncount(slot));
    }

    /// Counts the cases as they are `now`; dead letters from before `kept_since` are taken to be deleted.
    pub fn tally(&self, kept_since: Timestamp, now: Timestamp) -> Tally {
        let mut tally = Tally::default();
        for (kind, (cases, first)) in &self.kinds {
            let oldest = first.time();
            let state = if kind.lease_end.is_some_and(|end| end <= now) {
                State::Open
            } else {
                kind.state
            };
            let is_lost = state.awaits_person() && oldest < kept_since;
            let state = if is_lost { State::EvidenceLost } else { state };
            let count = tally
                .states
                .entry(state)
                .or_insert(Count { cases: 0, oldest });
            *count = Count {
                cases: count.cases.saturating_add(*cases),
                oldest: count.oldest.min(oldest),
            };
            if let Some(born) = kind.reference.filter(|_| state != State::EvidenceLost) {
                let referring = tally.references.entry((born.time(), state)).or_default();
                *referring = referring.saturating_add(*cases);
            }
        }
        tally
    }

    fn place(&self, origin: &Origin) -> Option<u32> {
        let is_it = |(topic, partition): &(TopicName, Partition)| {
            *partition == origin.partition && *topic == origin.topic
        };
        u32::try_from(self.places.iter().position(is_it)?).ok()
    }

    fn keys_of(&self, origin: &Origin, from: u32) -> Option<RangeInclusive<Key>> {
        let first = Key {
            place: self.place(origin)?,
            offset: origin.offset,
            number: from,
        };
        Some(
            first..=Key {
                number: u32::MAX,
                ..first
            },
        )
    }

    fn unpack(&self, slot: &Slot) -> Case {
        Case {
            state: slot.state,
            version: slot.version,
            opened: slot.opened.time(),
            changed: slot.changed.time(),
            born: slot.born.time(),
            by_reference: slot.by_reference,
            holder: usize::try_from(slot.holder)
                .ok()
                .and_then(|place| self.holders.get(place))
                .cloned(),
        }
    }

    fn kind(&self, slot: &Slot) -> Kind {
        let awaits = !slot.state.is_finished();
        Kind {
            state: slot.state,
            opened: awaits.then(|| slot.opened.minute()),
            lease_end: self.unpack(slot).lease_end(),
            reference: (awaits && slot.by_reference).then(|| slot.born.minute()),
        }
    }

    fn uncount(&mut self, slot: &Slot) {
        let kind = self.kind(slot);
        match self.kinds.get_mut(&kind) {
            Some((count @ 2.., _)) => *count -= 1,
            Some(_) | None => drop(self.kinds.remove(&kind)),
        }
    }
}

impl Seconds {
    fn of(time: Timestamp) -> Self {
        Self(u32::try_from(time.as_millis().max(0) / 1000).unwrap_or(u32::MAX))
    }

    fn time(self) -> Timestamp {
        Timestamp::from_millis(i64::from(self.0) * 1000)
    }

    const fn minute(self) -> Self {
        Self(self.0 / 60 * 60)
    }
}

/// The place of a value in a short list, of which the last is mostly meant.
fn interned<T: Clone + PartialEq>(list: &mut Vec<T>, value: &T) -> u32 {
    let place = list
        .iter()
        .rposition(|known| known == value)
        .unwrap_or_else(|| {
            list.push(value.clone());
            list.len() - 1
        });
    u32::try_from(place).unwrap_or(u32::MAX)
}
