//! Lets a pipeline follow its source when that gains partitions.
//!
//! In a *round*, all tasks are closed, and the state of each key moves to the task that must continue
//! with the key. The [`Planner`] decides when a round is due and what it does. This module reads the state
//! of all tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::num::{NonZeroU32, NonZeroU64};
use std::time::Duration;

use bytes::Bytes;

pub use barrier::{Barrier, KEYS_MOVED, KEYS_MOVED_KEY, STAGE_KEY, Stage};
pub use homes::Homes;
pub use moves::Move;
pub use offset_bases::{bases_above_all_tasks, bases_above_lost_state};
pub use partitioner::Partitioner;
pub use placed::{CLOSED_BY_TASK, Growth, Placed, Reads, closes_task};
pub use placement_check::{PlacementCheck, PlacementVerdict};
pub use planner::{Plan, Planner, PlannerOptions, Refusal, Step, Survey};
pub use returns::return_copies;
pub use round::{opening_entries, reopening_entry};
pub(super) use turn::entry_of;
pub use turn::{Access, KeyId, Turn, Turns};
pub use unfinished::{Logs, Progress, SourcePartition, SourceRecord};

mod barrier;
mod homes;
mod inference;
mod key_work;
mod moves;
mod offset_bases;
mod partitioner;
mod placed;
mod placement_check;
mod planner;
mod returns;
mod round;
mod turn;
mod unfinished;

use crate::config::policy::Policy;
use crate::record::Header;
use crate::record::position::{Lane, Offset, Partition, TopicName};
use crate::state::deferred::{
    KeyDigest, RestoredDeferrals, SourceId, StoredDeferrals, body_position, stored_record,
};
use crate::state::returns::StoredReturns;
use crate::state::{
    BadStateEntry, LanePosition, OFFSET_BASE_KEY, OffsetBase, PAUSE_KEY, Pause, PositionAccuracy,
    StateEntry, StoredAttempts, position_key, put_or_remove,
};
use crate::time::Timestamp;

/// How keys map to partitions.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// The partitioner that the source's producers use.
    pub partitioner: Partitioner,
    /// The target partition count.
    pub partitions: NonZeroU32,
}

impl Layout {
    pub const fn new(partitioner: Partitioner, partitions: NonZeroU32) -> Self {
        Self {
            partitioner,
            partitions,
        }
    }

    /// The partition of a record key. `None` if that is unknown.
    pub fn place(self, key: &[u8]) -> Option<Partition> {
        self.partitioner.place(key, self.partitions)
    }

    /// Every partition.
    pub fn all(self) -> impl Iterator<Item = Partition> {
        (0..self.partitions.get().cast_signed()).map(Partition)
    }
}

/// One record for the state topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Put {
    /// The destination partition.
    pub partition: Partition,
    /// The key of the entry.
    pub key: Bytes,
    /// The value. `None` deletes the entry.
    pub value: Option<Bytes>,
    /// The headers, for a held record.
    pub headers: Vec<Header>,
}

impl Put {
    /// An entry without headers.
    const fn new(partition: Partition, key: Bytes, value: Option<Bytes>) -> Self {
        Self {
            partition,
            key,
            value,
            headers: Vec::new(),
        }
    }
}

/// One of several parts of the order keys, so that no snapshot need have them all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeySlice {
    index: u64,
    count: NonZeroU64,
}

impl KeySlice {
    /// Includes no key.
    pub const NONE: Self = Self {
        index: 1,
        count: NonZeroU64::MIN,
    };

    /// Each key is in exactly one of them.
    pub fn all(count: NonZeroU64) -> impl Iterator<Item = Self> {
        (0..count.get()).map(move |index| Self { index, count })
    }

    fn includes(self, key: KeyId) -> bool {
        key.0 % self.count == self.index
    }
}

impl Default for KeySlice {
    /// Includes every key.
    fn default() -> Self {
        Self {
            index: 0,
            count: NonZeroU64::MIN,
        }
    }
}

/// The live entries of all partitions of a state topic.
#[derive(Debug, Default)]
pub struct StateSnapshot {
    /// The partitions where repartitioning is in progress.
    pub stages: BTreeMap<Partition, Stage>,
    /// The partitions that have received their keys.
    pub placed: BTreeSet<Partition>,
    /// The last recorded lane positions.
    pub positions: BTreeMap<(TopicName, Partition), LanePosition>,
    /// The keys of entries that cannot be read.
    pub unreadable: BTreeSet<(Partition, Vec<u8>)>,
    placements: BTreeMap<Partition, Placed>,
    /// Those of [`Self::stages`] that the task itself has closed.
    closed_by_task: BTreeSet<Partition>,
    pauses: BTreeMap<Partition, Option<Pause>>,
    bases: BTreeMap<Partition, OffsetBase>,
    clocks: BTreeMap<Partition, Duration>,
    deferrals: BTreeMap<Partition, StoredDeferrals>,
    returns: BTreeMap<Partition, StoredReturns>,
    /// The tasks that have not recorded a position since the last round.
    unstarted: BTreeSet<Partition>,
    turns: BTreeMap<Partition, Turns>,
    /// The record key of each held record and stop, by its order key. A stop has only the latter.
    waiting: BTreeMap<(KeyId, StateEntryKind, Partition), KeyId>,
    /// The record key and the due time of each deferred record that is stored in full, by position.
    bodies: BTreeMap<(Partition, Offset), (Bytes, Timestamp)>,
    withdrawn: BTreeMap<(Partition, Offset, String), ()>,
    /// The keys that `entries` has.
    slice: KeySlice,
    entries: BTreeMap<(Box<[u8]>, StateEntryKind, Partition), Stored>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum StateEntryKind {
    Applied,
    Held(i64),
    Blockers,
    Stop,
    Attempts,
    Late,
}

#[derive(Debug)]
struct Stored {
    value: Box<[u8]>,
    headers: Box<[Header]>,
}

/// The deferred records of `source` and the paused tenants, for each task.
pub fn deferrals_in<'a>(
    snapshot: &'a StateSnapshot,
    source: &TopicName,
) -> impl Iterator<Item = RestoredDeferrals> + use<'a> {
    let source = SourceId::new(source, None);
    let tasks = snapshot.deferrals.values();
    tasks.map(move |stored| stored.clone().restore(source, None))
}

impl StateSnapshot {
    /// An empty snapshot that can [move](Self::plan_moves) only these keys.
    pub fn of_keys(slice: KeySlice) -> Self {
        Self {
            slice,
            ..Self::default()
        }
    }

    /// Applies one record of the state topic.
    pub fn take(
        &mut self,
        on: Partition,
        key: &[u8],
        value: Option<&[u8]>,
        headers: impl FnOnce() -> Vec<Header>,
    ) {
        if !self.unreadable.is_empty() {
            self.unreadable.remove(&(on, key.to_vec()));
        }
        let deferrals = self.deferrals.entry(on).or_default();
        let (of, kind) = match StateEntry::read(Some(key), value) {
            Ok(StateEntry::Applied { key, .. }) => (key, StateEntryKind::Applied),
            Ok(StateEntry::Held {
                key,
                position,
                held,
            }) => {
                let kind = StateEntryKind::Held(position);
                let record_key = held.and_then(|held| held.record_key).map(KeyId::of);
                put_or_remove(&mut self.waiting, (KeyId::of(key), kind, on), record_key);
                (key, kind)
            }
            Ok(StateEntry::Blockers { key, .. }) => (key, StateEntryKind::Blockers),
            Ok(StateEntry::Stop { key, stop }) => {
                let id = KeyId::of(key);
                let kind = StateEntryKind::Stop;
                put_or_remove(&mut self.waiting, (id, kind, on), stop.and(Some(id)));
                (key, kind)
            }
            Ok(StateEntry::Turn(id, turn)) => {
                return self.turns.entry(on).or_default().set(id, turn);
            }
            Ok(StateEntry::Clock(clock)) => {
                self.clocks
                    .insert(on, clock.map_or(Duration::ZERO, |clock| clock.0));
                return;
            }
            Ok(StateEntry::Position { position, .. }) => {
                self.unstarted.remove(&on);
                return self
                    .positions
                    .extend(position.map(|position| ((position.topic.clone(), on), position)));
            }
            Ok(StateEntry::Pause(pause)) => return drop(self.pauses.insert(on, pause)),
            Ok(StateEntry::Attempts(_)) if value.map(StoredAttempts::read) == Some(None) => {
                self.unreadable.insert((on, key.to_vec()));
                return;
            }
            Ok(StateEntry::Attempts(key)) => (key, StateEntryKind::Attempts),
            Ok(StateEntry::Late(key)) => (key, StateEntryKind::Late),
            Ok(StateEntry::Deferred(_) | StateEntry::PausedTenants) => {
                if let Some(position) = body_position(key) {
                    put_or_remove(
                        &mut self.bodies,
                        (on, position),
                        value.and_then(stored_record),
                    );
                }
                // No body is loaded, so its offset does not matter.
                return deferrals.take(Offset(0), Some(key), value);
            }
            Ok(StateEntry::Return(id)) => {
                return self.returns.entry(on).or_default().set(id, value);
            }
            Ok(StateEntry::Placed) => return self.take_placed(on, value),
            Ok(StateEntry::Withdrawn(lane, offset)) => {
                return put_or_remove(
                    &mut self.withdrawn,
                    (on, offset, lane.to_owned()),
                    value.map(drop),
                );
            }
            Ok(StateEntry::Stage) => return self.take_stage(on, value),
            Ok(StateEntry::OffsetBase) if key == OFFSET_BASE_KEY => {
                return match value.map(OffsetBase::read) {
                    Some(Some(base)) => drop(self.bases.insert(on, base)),
                    Some(None) => drop(self.unreadable.insert((on, key.to_vec()))),
                    None => drop(self.bases.remove(&on)),
                };
            }
            Ok(
                StateEntry::OffsetBase
                | StateEntry::Forgotten(_)
                | StateEntry::Tail { .. }
                | StateEntry::Finished(_)
                | StateEntry::VersionPrecision
                | StateEntry::JobSlot(_)
                | StateEntry::Setting(_)
                | StateEntry::Unknown,
            )
            | Err(BadStateEntry::Key) => return,
            Err(_) => {
                self.unreadable.insert((on, key.to_vec()));
                return;
            }
        };
        self.take_of_key((of, kind, on), value, headers);
    }

    fn take_of_key(
        &mut self,
        (of, kind, on): (&[u8], StateEntryKind, Partition),
        value: Option<&[u8]>,
        headers: impl FnOnce() -> Vec<Header>,
    ) {
        if !self.slice.includes(KeyId::of(of)) {
            return;
        }
        let is_held = matches!(kind, StateEntryKind::Held(_));
        let stored = value.map(|value| Stored {
            value: value.into(),
            headers: if is_held {
                headers().into()
            } else {
                Box::default()
            },
        });
        put_or_remove(&mut self.entries, (of.into(), kind, on), stored);
    }

    fn take_placed(&mut self, on: Partition, value: Option<&[u8]>) {
        self.unstarted.insert(on);
        match value {
            Some(_) => self.placed.insert(on),
            None => self.placed.remove(&on),
        };
        put_or_remove(&mut self.placements, on, value.and_then(Placed::read));
    }

    fn take_stage(&mut self, on: Partition, value: Option<&[u8]>) {
        self.stages.remove(&on);
        self.closed_by_task.remove(&on);
        match value {
            None => {}
            Some(value) if !closes_task(value) => {}
            Some(CLOSED_BY_TASK) => {
                self.stages.insert(on, Stage::Closed);
                self.closed_by_task.insert(on);
            }
            Some(value) => match Stage::read(value) {
                Some(stage) => drop(self.stages.insert(on, stage)),
                None => drop(self.unreadable.insert((on, STAGE_KEY.to_vec()))),
            },
        }
    }

    /// A task that has deferred records or paused tenants. Neither can move to another task.
    pub fn task_with_deferrals(&self) -> Option<Partition> {
        let mut tasks = self.deferrals.iter();
        tasks.find_map(|(task, stored)| (!stored.is_empty()).then_some(*task))
    }

    /// What the last round has stored for a task.
    pub fn placement_of(&self, task: Partition) -> Option<Placed> {
        self.placements.get(&task).copied()
    }

    /// Which task has which key. `None` if the source has never grown, or its partitioner is unknown.
    pub fn homes(&self) -> Option<Homes> {
        let placed = self.placements.values().next()?;
        let layout = Layout::new(placed.known_partitioner()?, placed.partitions);
        let kept = self
            .turns()
            .filter(|(.., turn)| turn.access != Access::Awaited);
        Some(Homes::new(layout).with_kept(kept.map(|(task, key, _)| (key, task)).collect()))
    }

    /// Whether an operator has expedited or cancelled a record that is still in the tier with this name.
    pub fn is_withdrawn(&self, task: Partition, lane: &str, offset: Offset) -> bool {
        !self.withdrawn.is_empty()
            && self
                .withdrawn
                .contains_key(&(task, offset, lane.to_owned()))
    }

    fn turns(&self) -> impl Iterator<Item = (Partition, KeyId, Turn)> {
        let tasks = self.turns.iter();
        tasks.flat_map(|(task, turns)| turns.iter().map(|(key, turn)| (*task, key, turn)))
    }

    /// The order keys that have deferred records of `source`, each with its task.
    fn deferred_keys(&self, source: &TopicName) -> BTreeSet<(KeyDigest, Partition)> {
        let mut keys = BTreeSet::new();
        for (task, deferred) in self.deferrals.keys().zip(deferrals_in(self, source)) {
            let records = deferred.records.iter();
            keys.extend(records.filter_map(|record| Some((record.key?, *task))));
        }
        keys
    }

    /// Whether a task has committed that it is closed, so that it commits nothing more.
    pub fn has_closed_itself(&self, task: Partition) -> bool {
        self.closed_by_task.contains(&task)
    }

    /// Returns the partitioner and partition count of an interrupted run.
    pub fn unfinished(&self) -> Option<(Partitioner, NonZeroU32)> {
        self.stages.values().find_map(|stage| match *stage {
            Stage::Closed => None,
            Stage::Moving(by, to) => Some((by, to)),
        })
    }

    /// Returns start positions for the partitions added since the pipeline first started.
    ///
    /// These partitions are then read from the beginning, even if the group's offsets are lost and
    /// `start` would apply. If the pipeline is paused, they are paused too.
    pub fn start_positions(&self, policy: &Policy, layout: Layout) -> Vec<Put> {
        let Some(old) = self
            .positions
            .values()
            .find(|position| position.topic == policy.source)
        else {
            return Vec::new();
        };
        let value = LanePosition {
            offset: Offset(0),
            standing: PositionAccuracy::Exact,
            ..old.clone()
        }
        .to_bytes();
        let key = position_key(&policy.name_of(Lane::Source));
        let is_new = |on: &Partition| {
            !old.founding.includes(*on) && !self.positions.contains_key(&(old.topic.clone(), *on))
        };
        let pause = self
            .pauses
            .values()
            .flatten()
            .next()
            .map(|pause| (Bytes::from_static(PAUSE_KEY), pause.to_bytes()));
        let entries = pause.into_iter().chain([(key, value)]);
        let puts = |partition| {
            entries
                .clone()
                .map(move |(key, value)| Put::new(partition, key, Some(value)))
        };
        layout.all().filter(is_new).flat_map(puts).collect()
    }
}

#[cfg(test)]
mod tests;
