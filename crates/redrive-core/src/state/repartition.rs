//! Moves per-key state between partitions after the source topic has grown.
//!
//! The writes for a key depend only on the existing entries. A run that was interrupted between two
//! keys is therefore finished by running it again.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;

pub use backlog::{Backlog, NextStep};
pub use barrier::{Barrier, KEYS_MOVED, KEYS_MOVED_KEY, STAGE_KEY, Stage};
pub use offset_bases::{bases_above_all_tasks, bases_above_lost_state};
pub use partitioner::Partitioner;
pub use placed::{BETWEEN_ROUNDS, CLOSED_BY_TASK, Placed, Reads};
pub use placement_check::{PlacementCheck, PlacementVerdict};
pub use returns::return_copies;
pub use round::{opening_entries, reopening_entry};

mod backlog;
mod barrier;
mod offset_bases;
mod partitioner;
mod placed;
mod placement_check;
mod returns;
mod round;

use crate::config::policy::{OrderKey, OrderPolicy, Policy};
use crate::config::sources::Placement;
use crate::record::Header;
use crate::record::position::{Lane, Offset, Partition, TopicName};
use crate::state::deferred::{RestoredDeferrals, SourceId, StoredDeferrals};
use crate::state::returns::StoredReturns;
use crate::state::{
    Applied, BadStateEntry, Blockers, GuardKey, Held, LanePosition, OFFSET_BASE_KEY, OffsetBase,
    PAUSE_KEY, Pause, PositionAccuracy, StateEntry, StoredAttempts, applied_key, blockers_key,
    held_key, late_value, position_key, put_or_remove,
};

/// How keys map to partitions.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// The partitioner that the source's producers use.
    pub partitioner: Partitioner,
    /// The target partition count.
    pub partitions: NonZeroU32,
    /// The source's current partition count. It is higher if the topic has grown again.
    pub source: NonZeroU32,
}

impl Layout {
    /// Every partition.
    pub fn all(self) -> impl Iterator<Item = Partition> {
        (0..self.partitions.get().cast_signed()).map(Partition)
    }

    /// Returns whether an unread record on partition `on` was produced before the topic grew, and
    /// would be separated from its key's state.
    pub fn strands(self, key: &[u8], on: Partition) -> bool {
        !self.explains(key, on, self.partitions.get())
    }

    /// Returns whether no partition count puts the key on partition `on`.
    pub fn is_unexplained(self, key: &[u8], on: Partition) -> bool {
        !self.explains(key, on, 1)
    }

    /// Returns whether the key maps to `on` for some partition count of at least `least`.
    fn explains(self, key: &[u8], on: Partition, least: u32) -> bool {
        let mut counts = (least..=self.source.get())
            .rev()
            .filter_map(NonZeroU32::new);
        counts.any(|count| self.partitioner.explains(key, on, count))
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

/// The plan for one order key.
#[derive(Debug, Default)]
pub struct Move<'a> {
    /// The order key.
    pub key: &'a [u8],
    /// The records to write in one transaction. Empty if the key stays.
    pub puts: Vec<Put>,
    /// The number of held records that move.
    pub held: usize,
    /// Several partitions have a version of the key. The highest wins.
    pub is_merged: bool,
    /// The key's partition is unknown, so its version is copied to all partitions.
    pub is_copied: bool,
    /// The partitioner cannot have put the key on its current partition.
    pub is_unexplained: bool,
    /// Merging would lose or reorder held records. `puts` is empty.
    pub is_in_conflict: bool,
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

/// The entries of one key.
#[derive(Default)]
struct KeyEntries<'a> {
    applied: Vec<(Partition, Applied<'a>)>,
    /// Sorted by position.
    held: Vec<(Partition, i64, Held<'a>, &'a [Header])>,
    blockers: Vec<(Partition, &'a [u8])>,
    attempts: Vec<(Partition, StoredAttempts<'a>)>,
    late: Vec<Partition>,
    stops: Vec<Partition>,
}

impl<'a> KeyEntries<'a> {
    /// The attempts entry and the late mark that `to` lacks, merged from all partitions.
    fn guard_entries_for(
        &self,
        order: &OrderPolicy,
        key: &[u8],
        to: Partition,
    ) -> Vec<(Bytes, Bytes)> {
        let all = self.attempts.iter().map(|(_, stored)| stored.clone());
        let merged = all.reduce(|mut merged, other| {
            merged.attempts.merge(&other.attempts, order.uses_offsets());
            merged.at = merged.at.max(other.at);
            merged
        });
        let attempts = merged
            .filter(|merged| !self.attempts.contains(&(to, merged.clone())))
            .map(|merged| (GuardKey::Attempts(key).to_bytes(), merged.to_bytes()));
        let late = (!self.late.is_empty() && !self.late.contains(&to))
            .then(|| (GuardKey::Late(key).to_bytes(), late_value(Offset(0))));
        attempts.into_iter().chain(late).collect()
    }

    fn newest(&self) -> Option<&(Partition, Applied<'a>)> {
        self.applied
            .iter()
            .max_by_key(|(_, applied)| (applied.version, applied.at))
    }

    /// The partition and the record key of each entry, beginning with the newest version.
    fn record_keys(&self) -> impl Iterator<Item = (Partition, Option<&'a [u8]>)> {
        let applied = self
            .newest()
            .into_iter()
            .chain(&self.applied)
            .map(|(on, applied)| (*on, applied.record_key));
        let held = self
            .held
            .iter()
            .map(|(on, _, held, _)| (*on, held.record_key));
        let attempted = self
            .attempts
            .iter()
            .map(|(on, attempts)| (*on, attempts.record_key));
        let late = self.late.iter().map(|on| (*on, None));
        applied.chain(held).chain(attempted).chain(late)
    }

    /// The blockers in `task`, if a record of the key is in its tiers.
    fn retrying_in(&self, task: Partition) -> Option<&(Partition, &'a [u8])> {
        self.blockers.iter().find(|(on, value)| {
            *on == task && Blockers::read(value).is_some_and(|blockers| blockers.in_tiers())
        })
    }

    /// Whether the entries cannot be merged in `to`.
    fn is_in_conflict(&self, order: &OrderPolicy, to: Partition) -> bool {
        let counts = order.mode.is_contiguous();
        let mut neighbours = self.held.iter().zip(self.held.iter().skip(1));
        // Each task numbers its parked records independently.
        let collides = neighbours.any(|((on, position, ..), (other, next, ..))| {
            on != other && (!counts || position == next)
        });
        // A held version before the start of the sequence would never be applied.
        // One within the sequence is a duplicate.
        let is_passed = self.newest().is_some_and(|(at, applied)| {
            counts
                && self.held.iter().any(|(on, position, ..)| {
                    on != at && *position < applied.first.unwrap_or(applied.version).0
                })
        });
        let is_blocked = self.retrying_in(to).is_some() || !self.stops.is_empty();
        let is_overtaken = !counts && is_blocked && self.held.iter().any(|(on, ..)| *on != to);
        // The case stays in its task, and its end must release the key in the same transaction.
        let leaves_case = self.stops.iter().any(|on| *on != to);
        collides || is_passed || is_overtaken || leaves_case
    }

    fn move_blockers(&self, to: Partition, plan: &mut Move<'_>) {
        let key = plan.key;
        // The tiers that the key leaves are empty. Blockers there only matter to the records held
        // in the same partition.
        let beside = self.held.first().map(|(on, ..)| *on);
        let kept = self
            .blockers
            .iter()
            .find(|(on, _)| beside.is_none_or(|beside| beside == *on));
        let kept = self.retrying_in(to).or(kept);
        let moved = kept.filter(|(on, _)| *on != to);
        plan.puts.extend(moved.map(|(_, value)| {
            Put::new(to, blockers_key(key), Some(Bytes::copy_from_slice(value)))
        }));
        let ended = self
            .blockers
            .iter()
            .filter(|(on, _)| *on != to || kept.is_none());
        plan.puts
            .extend(ended.map(|(on, _)| Put::new(*on, blockers_key(key), None)));
    }
}

/// Where the state of each key goes.
struct Destinations {
    layout: Layout,
    placement: Option<Placement>,
    homes: BTreeMap<Bytes, Partition>,
}

impl Destinations {
    fn of(&self, record_key: &[u8]) -> Option<Partition> {
        let Layout {
            partitioner,
            partitions,
            ..
        } = self.layout;
        let home = self.homes.get(record_key).copied();
        home.or_else(|| partitioner.place(record_key, partitions))
    }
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
        let (of, kind, headers) = match StateEntry::read(Some(key), value) {
            Ok(StateEntry::Applied { key, .. }) => (key, StateEntryKind::Applied, Vec::new()),
            Ok(StateEntry::Held { key, position, .. }) => {
                (key, StateEntryKind::Held(position), headers())
            }
            Ok(StateEntry::Blockers { key, .. }) => (key, StateEntryKind::Blockers, Vec::new()),
            Ok(StateEntry::Stop { key, .. }) => (key, StateEntryKind::Stop, Vec::new()),
            Ok(StateEntry::Clock(clock)) => {
                self.clocks
                    .insert(on, clock.map_or(Duration::ZERO, |clock| clock.0));
                return;
            }
            Ok(StateEntry::Position { position, .. }) => {
                return self
                    .positions
                    .extend(position.map(|position| ((position.topic.clone(), on), position)));
            }
            Ok(StateEntry::Pause(pause)) => return drop(self.pauses.insert(on, pause)),
            Ok(StateEntry::Attempts(_)) if value.map(StoredAttempts::read) == Some(None) => {
                self.unreadable.insert((on, key.to_vec()));
                return;
            }
            Ok(StateEntry::Attempts(key)) => (key, StateEntryKind::Attempts, Vec::new()),
            Ok(StateEntry::Late(key)) => (key, StateEntryKind::Late, Vec::new()),
            // No body is read, so its offset does not matter.
            Ok(StateEntry::Deferred(_) | StateEntry::PausedTenants) => {
                return deferrals.take(Offset(0), Some(key), value);
            }
            Ok(StateEntry::Return(id)) => {
                return self.returns.entry(on).or_default().set(id, value);
            }
            Ok(StateEntry::Placed) => {
                match value {
                    Some(_) => self.placed.insert(on),
                    None => self.placed.remove(&on),
                };
                put_or_remove(&mut self.placements, on, value.and_then(Placed::read));
                return;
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
                | StateEntry::Withdrawn(..)
                | StateEntry::Setting(_)
                | StateEntry::Unknown,
            )
            | Err(BadStateEntry::Key) => return,
            Err(_) => {
                self.unreadable.insert((on, key.to_vec()));
                return;
            }
        };
        let stored = value.map(|value| Stored {
            value: value.into(),
            headers: headers.into(),
        });
        put_or_remove(&mut self.entries, (of.into(), kind, on), stored);
    }

    fn take_stage(&mut self, on: Partition, value: Option<&[u8]>) {
        self.stages.remove(&on);
        self.closed_by_task.remove(&on);
        match value {
            None | Some(BETWEEN_ROUNDS) => {}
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

    /// Plans the move of each key. The keys with [`Backlog::homes`] go there. With a `placement`, the
    /// keys are those of a pipeline with `sources`, and a key is unexplained if its state does not show
    /// where the copier puts it.
    pub fn plan_moves<'a>(
        &'a self,
        order: &OrderPolicy,
        layout: Layout,
        placement: Option<Placement>,
        homes: BTreeMap<Bytes, Partition>,
    ) -> impl Iterator<Item = Move<'a>> + use<'a> {
        let order = order.clone();
        let destinations = Destinations {
            layout,
            placement,
            homes,
        };
        let mut entries = self.entries.iter().peekable();
        std::iter::from_fn(move || {
            let ((key, ..), _) = *entries.peek()?;
            let mut of = KeyEntries::default();
            while let Some(((_, kind, on), Stored { value, headers })) =
                entries.next_if(|(id, _)| id.0 == *key)
            {
                match kind {
                    StateEntryKind::Applied => of
                        .applied
                        .extend(Applied::read(value).map(|applied| (*on, applied))),
                    StateEntryKind::Held(position) => of
                        .held
                        .extend(Held::read(value).map(|held| (*on, *position, held, &**headers))),
                    StateEntryKind::Blockers => of.blockers.push((*on, value)),
                    StateEntryKind::Attempts => of
                        .attempts
                        .extend(StoredAttempts::read(value).map(|stored| (*on, stored))),
                    StateEntryKind::Late => of.late.push(*on),
                    StateEntryKind::Stop => of.stops.push(*on),
                }
            }
            Some(self.decide(key, &of, &order, &destinations))
        })
    }

    fn decide<'a>(
        &self,
        key: &'a [u8],
        of: &KeyEntries<'_>,
        order: &OrderPolicy,
        destinations: &Destinations,
    ) -> Move<'a> {
        let layout = destinations.layout;
        let placement = destinations.placement;
        let mut plan = Move {
            key,
            ..Move::default()
        };
        let newest = of.newest();
        // The copier hashes a joined record key as the Java partitioner does.
        if placement
            .is_some_and(|placement| placement != Placement::Key || order.key != OrderKey::Record)
        {
            plan.is_unexplained = true;
            return plan;
        }
        let mut record_keys = of.record_keys();
        let seen = match order.key {
            OrderKey::Partition => return plan,
            OrderKey::Record => record_keys
                .next()
                .map(|(on, _)| on)
                .or(of.blockers.first().map(|(on, _)| *on))
                .or(of.stops.first().copied())
                .zip(Some(key)),
            OrderKey::Value(_) => record_keys.find_map(|(on, key)| Some((on, key?))),
        };
        plan.is_unexplained =
            placement.is_none() && seen.is_some_and(|(on, key)| layout.is_unexplained(key, on));
        let put = Put::new;
        let version_for = |to| {
            let lacking = newest.filter(|(_, applied)| !of.applied.contains(&(to, *applied)));
            let applied = lacking.map(|(_, applied)| (applied_key(key), applied.to_bytes()));
            let entries = applied
                .into_iter()
                .chain(of.guard_entries_for(order, key, to));
            entries.map(move |(key, value)| put(to, key, Some(value)))
        };
        let Some(to) = seen.and_then(|(_, key)| destinations.of(key)) else {
            plan.puts.extend(layout.all().flat_map(version_for));
            plan.is_copied = !plan.puts.is_empty();
            return plan;
        };
        if of.is_in_conflict(order, to) {
            return Move {
                is_in_conflict: true,
                ..plan
            };
        }
        plan.is_merged = of.applied.len() > 1;
        plan.puts.extend(version_for(to));
        plan.puts.extend(
            of.applied
                .iter()
                .filter(|(on, _)| *on != to)
                .map(|(on, _)| put(*on, applied_key(key), None)),
        );
        let attempts = of
            .attempts
            .iter()
            .map(|(on, _)| (*on, GuardKey::Attempts(key)));
        let late = of.late.iter().map(|on| (*on, GuardKey::Late(key)));
        let left = attempts.chain(late).filter(|(on, _)| *on != to);
        plan.puts
            .extend(left.map(|(on, key)| put(on, key.to_bytes(), None)));
        self.move_held(of, to, &mut plan);
        of.move_blockers(to, &mut plan);
        plan
    }

    /// Moves the held records of a key to `to`, with their gap deadlines on its clock.
    fn move_held(&self, of: &KeyEntries<'_>, to: Partition, plan: &mut Move<'_>) {
        let key = plan.key;
        let clock = |of| self.clocks.get(&of).copied().unwrap_or_default();
        for (on, position, held, headers) in of.held.iter().filter(|(on, ..)| *on != to) {
            // A parked record is recognized by having no gap deadline, so zero must stay zero.
            let left = held
                .due
                .saturating_sub(clock(*on))
                .max(Duration::from_millis(1));
            let due = if held.due.is_zero() {
                held.due
            } else {
                clock(to).saturating_add(left)
            };
            let value = Some(Held { due, ..*held }.to_bytes());
            plan.puts.push(Put {
                headers: headers.to_vec(),
                ..Put::new(to, held_key(key, *position), value)
            });
            plan.puts
                .push(Put::new(*on, held_key(key, *position), None));
            plan.held = plan.held.saturating_add(1);
        }
    }
}

#[cfg(test)]
mod tests;
