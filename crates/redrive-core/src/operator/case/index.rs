//! In-memory index of a task's cases. Second precision and interned names keep each case at about
//! 40 bytes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{Case, CaseFloor, CaseId, CasePlacement, Holder, State, Step};
use crate::config::policy::DeadLetterPolicy;
use crate::record::position::{Origin, Partition};
use crate::state::case_floor::LEAST_FLOOR;
use crate::state::compact::{CompactMap, Pack, Reader, Unpack, Writer};
use crate::time::Timestamp;

/// The latest state of every case in one partition of the cases topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaseIndex {
    slots: CompactMap<CaseId, IndexedCase>,
    /// The cases that have left, each with its new task and the time of the move.
    departed: CompactMap<CaseId, (Partition, Timestamp)>,
    /// The cases whose dead letters are in other partitions, each with that and the time of the move.
    arrived: CompactMap<CaseId, (Partition, Timestamp)>,
    holders: Vec<Holder>,
    /// The count and earliest opening time per kind, so that a tally need not scan all cases.
    kinds: BTreeMap<CaseGroup, (u64, Seconds)>,
    floor: Option<CaseFloor>,
    /// The dead letters of the cases that were opened before this time are deleted.
    first_letter: Seconds,
}

/// Case counts and ages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// The count for each state that has cases.
    pub states: BTreeMap<State, Count>,
    /// The number of unfinished by-reference cases, by source timestamp (rounded down to the
    /// minute) and state.
    pub references: BTreeMap<(Timestamp, State), u64>,
}

/// The cases of one state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Count {
    /// The number of cases.
    pub cases: u64,
    /// When the oldest case was opened, up to a minute early. Not kept up to date for finished
    /// cases.
    pub oldest: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct IndexedCase {
    state: State,
    by_reference: bool,
    /// Its dead letter is in another partition.
    has_arrived: bool,
    version: u32,
    opened: Seconds,
    changed: Seconds,
    origin_timestamp: Seconds,
    /// Index into `holders`.
    holder: Option<usize>,
}

/// Seconds since the Unix epoch. Sufficient until 2106.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
struct Seconds(u32);

/// The key by which cases are grouped for counting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct CaseGroup {
    state: State,
    opened: Option<Seconds>,
    lease_end: Option<Timestamp>,
    reference: Option<Seconds>,
    is_letter_deleted: bool,
}

impl CaseIndex {
    /// About how much memory a case takes.
    pub const BYTES_PER_CASE: usize = 40;

    /// Takes the next record of the cases partition of `task`.
    pub fn take_entry(&mut self, task: Partition, key: &[u8], value: Option<&Bytes>) {
        let bytes = value.map(|value| &value[..]);
        if let Some(step) = Step::read(key, value) {
            // A renewed step can follow a later one.
            let is_outdated = self.slots.get(&step.id).is_some_and(|known| {
                known.opened == Seconds::of(step.case.opened) && known.version > step.case.version
            });
            // A worker of an earlier release does not know that a case has left.
            if self.moved_to(&step.id).is_none() && !is_outdated {
                self.set(&step.id, &step.case);
            }
        } else if let Some(placement) = CasePlacement::read(key, bytes) {
            self.place(task, &placement);
        } else if let Some(floor) = CaseFloor::read(Some(key), bytes) {
            self.raise_floor(floor);
        }
    }

    /// The task to which a case has moved from this one.
    pub fn moved_to(&self, id: &CaseId) -> Option<Partition> {
        self.departed.get(id).map(|(task, _)| task)
    }

    /// The tasks to which cases have moved from this one.
    pub fn destinations(&self) -> BTreeSet<Partition> {
        self.departed.values().map(|(task, _)| task).collect()
    }

    /// The partition of the dead letter of a case, unless that is this task's.
    pub fn letter_of(&self, id: &CaseId) -> Option<Partition> {
        self.arrived.get(id).map(|(letter, _)| letter)
    }

    /// Returns a case, with its timestamps truncated to seconds.
    pub fn case(&self, id: &CaseId) -> Option<Case> {
        self.slots.get(id).map(|slot| self.unpack(&slot))
    }

    /// Returns the highest case number of an origin, or 0 if it has no case. After a failover, it
    /// is at least the floor of the task.
    pub fn highest(&self, origin: &Origin) -> u32 {
        let first = CaseId {
            origin: origin.clone(),
            number: 0,
        };
        let last = self.of_origin_from(&first).last();
        let floor = self.floor.map_or(0, |floor| floor.0);
        let departed = self.departed.iter_from(&first).map(|(id, _)| id);
        let departed = departed.take_while(|id| id.origin == *origin).last();
        let ids = last.map(|(id, _)| id).into_iter().chain(departed);
        ids.map(|id| id.number).fold(floor, u32::max)
    }

    /// Returns whether this case, or a later one of the same origin, has the source timestamp
    /// `origin_timestamp`.
    pub fn has_record(&self, id: &CaseId, origin_timestamp: Timestamp) -> bool {
        self.of_origin_from(id)
            .any(|(_, slot)| slot.origin_timestamp == Seconds::of(origin_timestamp))
    }

    /// Iterates over all cases with their ids.
    pub fn cases(&self) -> impl Iterator<Item = (CaseId, Case)> + '_ {
        self.slots.iter().map(|(id, slot)| (id, self.unpack(&slot)))
    }

    /// Inserts or updates a case.
    pub fn set(&mut self, id: &CaseId, case: &Case) {
        if id.number > LEAST_FLOOR {
            // The entry of the floor expires before the cases that follow it.
            self.raise_floor(CaseFloor(id.number - 1));
        }
        let slot = IndexedCase {
            state: case.state,
            by_reference: case.by_reference,
            has_arrived: self.arrived.contains_key(id),
            version: case.version,
            opened: Seconds::of(case.opened),
            changed: Seconds::of(case.changed),
            origin_timestamp: Seconds::of(case.born),
            holder: case
                .holder
                .as_ref()
                .map(|holder| interned(&mut self.holders, holder)),
        };
        if let Some(before) = self.slots.get(id) {
            self.uncount(&before);
        }
        self.slots.insert(id, &slot);
        self.count(&slot);
    }

    /// Notes that the dead letter topic has nothing older than `time`.
    pub fn set_first_letter(&mut self, time: Timestamp) {
        let time = Seconds::of(time);
        let before = std::mem::replace(&mut self.first_letter, time);
        let mut unfinished = self.kinds.iter().filter(|(kind, _)| kind.opened.is_some());
        if time != before && unfinished.any(|(_, (_, first))| *first < time.max(before)) {
            self.kinds.clear();
            let slots = std::mem::take(&mut self.slots);
            slots.values().for_each(|slot| self.count(&slot));
            self.slots = slots;
        }
    }

    /// Removes the cases that the topic no longer has at `now`.
    pub fn forget(&mut self, policy: &DeadLetterPolicy, now: Timestamp) {
        let before = now.minus(policy.cases_retention());
        let mut slots = std::mem::take(&mut self.slots);
        slots.retain(|_, slot| {
            let is_kept = slot.changed >= Seconds::of(before)
                || !(policy.open_cases_expire || slot.state.is_finished());
            if !is_kept {
                self.uncount(slot);
            }
            is_kept
        });
        // Only the other task knows whether a case that has left is finished.
        self.departed
            .retain(|_, (_, moved)| *moved >= before || !policy.open_cases_expire);
        self.arrived
            .retain(|id, (_, moved)| *moved >= before || slots.contains_key(id));
        self.slots = slots;
    }

    /// When the oldest unfinished case was opened, up to a minute early.
    pub fn oldest_unfinished(&self) -> Option<Timestamp> {
        let opened = self.kinds.keys().filter_map(|kind| kind.opened);
        opened.min().map(Seconds::time)
    }

    /// Makes all later cases of the task have higher numbers than `floor`.
    pub fn raise_floor(&mut self, floor: CaseFloor) {
        self.floor = self.floor.max(Some(floor));
    }

    /// Counts the cases as of `now`. Dead letters older than `kept_since` are assumed deleted, even if
    /// the topic still has them.
    pub fn tally(&self, kept_since: Timestamp, now: Timestamp) -> Tally {
        let mut tally = Tally::default();
        for (kind, (cases, first)) in &self.kinds {
            let oldest = first.time();
            let state = if kind.lease_end.is_some_and(|end| end <= now) {
                State::Open
            } else {
                kind.state
            };
            let is_lost = state.awaits_person() && (kind.is_letter_deleted || oldest < kept_since);
            let state = if is_lost { State::EvidenceLost } else { state };
            let count = tally
                .states
                .entry(state)
                .or_insert(Count { cases: 0, oldest });
            *count = Count {
                cases: count.cases.saturating_add(*cases),
                oldest: count.oldest.min(oldest),
            };
            if let Some(origin_timestamp) = kind.reference
                && state != State::EvidenceLost
            {
                let referring = tally
                    .references
                    .entry((origin_timestamp.time(), state))
                    .or_default();
                *referring = referring.saturating_add(*cases);
            }
        }
        tally
    }

    /// The steps of a case that arrives follow its placement.
    fn place(&mut self, own: Partition, placement: &CasePlacement) {
        let CasePlacement {
            id,
            letter,
            task,
            at,
        } = placement;
        let known = self.case(id);
        if let Some(slot) = self.slots.remove(id) {
            self.uncount(&slot);
        }
        let is_here = *task == own;
        let departure = (!is_here).then_some((*task, *at));
        self.departed.set(id, departure.as_ref());
        let arrival = (is_here && *letter != own).then_some((*letter, *at));
        self.arrived.set(id, arrival.as_ref());
        // A renewed placement can follow a step that is later than the renewed ones.
        if is_here && let Some(case) = known {
            self.set(id, &case);
        }
    }

    /// This case and the later ones of its origin.
    fn of_origin_from(&self, first: &CaseId) -> impl Iterator<Item = (CaseId, IndexedCase)> {
        let onwards = self.slots.iter_from(first);
        onwards.take_while(move |(id, _)| id.origin == first.origin)
    }

    fn unpack(&self, slot: &IndexedCase) -> Case {
        Case {
            state: slot.state,
            version: slot.version,
            opened: slot.opened.time(),
            changed: slot.changed.time(),
            born: slot.origin_timestamp.time(),
            by_reference: slot.by_reference,
            holder: slot
                .holder
                .and_then(|index| self.holders.get(index))
                .cloned(),
        }
    }

    fn kind(&self, slot: &IndexedCase) -> CaseGroup {
        let awaits = !slot.state.is_finished();
        CaseGroup {
            state: slot.state,
            opened: awaits.then(|| slot.opened.minute()),
            lease_end: self.unpack(slot).lease_end(),
            reference: (awaits && slot.by_reference).then(|| slot.origin_timestamp.minute()),
            is_letter_deleted: awaits && !slot.has_arrived && slot.opened < self.first_letter,
        }
    }

    fn count(&mut self, slot: &IndexedCase) {
        let kind = self.kind(slot);
        let (count, first) = self.kinds.entry(kind).or_insert((0, slot.opened));
        *count = count.saturating_add(1);
        *first = slot.opened.min(*first);
    }

    fn uncount(&mut self, slot: &IndexedCase) {
        let kind = self.kind(slot);
        match self.kinds.get_mut(&kind) {
            Some((count @ 2.., _)) => *count -= 1,
            Some(_) | None => drop(self.kinds.remove(&kind)),
        }
    }
}

impl Pack for IndexedCase {
    fn pack(&self, to: &mut Writer<'_>) {
        let state = State::ALL.iter().position(|state| *state == self.state);
        to.put(&state.unwrap_or_default())
            .put(&(u32::from(self.by_reference) | (u32::from(self.has_arrived) << 1)))
            .put(&self.version);
        to.put(&self.opened.0)
            .put(&self.changed.0)
            .put(&self.origin_timestamp.0);
        to.put(&self.holder);
    }
}

impl Unpack for IndexedCase {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        let state = *State::ALL.get(from.take::<usize>()?)?;
        let flags: u32 = from.take()?;
        Some(Self {
            state,
            by_reference: flags & 1 != 0,
            has_arrived: flags & 2 != 0,
            version: from.take()?,
            opened: Seconds(from.take()?),
            changed: Seconds(from.take()?),
            origin_timestamp: Seconds(from.take()?),
            holder: from.take()?,
        })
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

/// Returns the index of `value`, appending it if needed. Searches from the end, where most hits
/// are.
fn interned<T: Clone + PartialEq>(list: &mut Vec<T>, value: &T) -> usize {
    list.iter()
        .rposition(|known| known == value)
        .unwrap_or_else(|| {
            list.push(value.clone());
            list.len() - 1
        })
}
