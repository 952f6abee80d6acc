//! Moves the versions, the held records and the stop of each key to the task that has the key.
//!
//! The writes for a key depend only on the existing entries. A round that was interrupted between two
//! keys is therefore finished by another round.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use super::{Homes, Put, StateEntryKind, StateSnapshot, Stored};
use crate::config::policy::{OrderKey, OrderPolicy};
use crate::config::sources::Placement;
use crate::record::Header;
use crate::record::case_id::CaseId;
use crate::record::position::{Offset, Partition};
use crate::state::{
    Applied, Blockers, GuardKey, Held, Stop, StoredAttempts, applied_key, blockers_key, held_key,
    late_value, stop_key,
};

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
    /// The cases that stop the key, each with the task that must have it afterwards.
    pub cases: Vec<(CaseId, Partition)>,
    /// With `sources`, the state does not show where the copier puts the key.
    pub is_unexplained: bool,
    /// Merging would lose or reorder held records. `puts` is empty.
    pub is_in_conflict: bool,
}

/// Where the state of each key goes.
struct Destinations<'a> {
    homes: &'a Homes,
    placement: Option<Placement>,
    case_home: &'a dyn Fn(&CaseId) -> Option<Partition>,
}

impl StateSnapshot {
    /// Plans the move of each key to its [home](Homes). With a `placement`, the keys are those of a
    /// pipeline with `sources`. `case_home` returns the home of a dead letter's record key, which a stop
    /// does not store.
    pub fn plan_moves<'a>(
        &'a self,
        order: &'a OrderPolicy,
        homes: &'a Homes,
        placement: Option<Placement>,
        case_home: &'a dyn Fn(&CaseId) -> Option<Partition>,
    ) -> impl Iterator<Item = Move<'a>> + use<'a> {
        let destinations = Destinations {
            homes,
            placement,
            case_home,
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
                    StateEntryKind::Stop => {
                        of.stops.extend(Stop::read(value).map(|stop| (*on, stop)))
                    }
                }
            }
            Some(self.decide(key, &of, order, &destinations))
        })
    }

    fn decide<'a>(
        &self,
        key: &'a [u8],
        of: &KeyEntries<'_>,
        order: &OrderPolicy,
        destinations: &Destinations<'_>,
    ) -> Move<'a> {
        let layout = destinations.homes.layout();
        let placement = destinations.placement;
        let mut plan = Move {
            key,
            cases: Vec::from_iter(of.stops.iter().map(|(on, stop)| (stop.case.clone(), *on))),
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
        let home = match order.key {
            OrderKey::Partition => return plan,
            OrderKey::Record => destinations.homes.of(key),
            OrderKey::Value(_) => match of.record_keys().next() {
                Some(record_key) => destinations.homes.of(record_key),
                None => {
                    let mut stops = of.stops.iter();
                    stops.find_map(|(_, stop)| (destinations.case_home)(&stop.case))
                }
            },
        };
        let put = Put::new;
        let version_for = |to| {
            let lacking = newest.filter(|(_, applied)| !of.applied.contains(&(to, *applied)));
            let applied = lacking.map(|(_, applied)| (applied_key(key), applied.to_bytes()));
            let entries = applied
                .into_iter()
                .chain(of.guard_entries_for(order, key, to));
            entries.map(move |(key, value)| put(to, key, Some(value)))
        };
        let Some(to) = home else {
            plan.puts.extend(layout.all().flat_map(version_for));
            if order.uses_offsets() {
                // A success deletes the pending versions. A later round would bring them back from a copy.
                let pending = GuardKey::Attempts(key).to_bytes();
                plan.puts.retain(|put| put.key != pending);
            }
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
        of.move_stops(to, &mut plan);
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

/// The entries of one key.
#[derive(Default)]
struct KeyEntries<'a> {
    applied: Vec<(Partition, Applied<'a>)>,
    /// Sorted by position.
    held: Vec<(Partition, i64, Held<'a>, &'a [Header])>,
    blockers: Vec<(Partition, &'a [u8])>,
    attempts: Vec<(Partition, StoredAttempts<'a>)>,
    late: Vec<Partition>,
    stops: Vec<(Partition, Stop)>,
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

    /// The record keys that the entries have, beginning with that of the newest version.
    fn record_keys(&self) -> impl Iterator<Item = &'a [u8]> {
        let applied = self.newest().into_iter().chain(&self.applied);
        let applied = applied.map(|(_, applied)| applied.record_key);
        let held = self.held.iter().map(|(_, _, held, _)| held.record_key);
        let attempted = self.attempts.iter().map(|(_, stored)| stored.record_key);
        applied.chain(held).chain(attempted).flatten()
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
        let mut waiting_in = BTreeSet::from_iter(self.held.iter().map(|(on, ..)| *on));
        waiting_in.extend(self.stops.iter().map(|(on, _)| *on));
        waiting_in.extend(self.retrying_in(to).map(|(on, _)| *on));
        collides || is_passed || !counts && waiting_in.len() > 1
    }

    fn move_stops(&self, to: Partition, plan: &mut Move<'_>) {
        let key = stop_key(plan.key);
        for (on, stop) in self.stops.iter().filter(|(on, _)| *on != to) {
            plan.puts
                .push(Put::new(to, key.clone(), Some(stop.to_bytes())));
            plan.puts.push(Put::new(*on, key.clone(), None));
        }
        for (_, task) in &mut plan.cases {
            *task = to;
        }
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
