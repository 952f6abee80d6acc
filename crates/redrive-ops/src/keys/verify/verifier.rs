//! Finds problems in a state topic in one pass, identifying each key by a 16-byte hash.

use std::collections::{BTreeMap, BTreeSet};

use foldhash::fast::RandomState;
use hashbrown::HashMap;

use crate::keys::collect::{attempted_version, key_of};
use redrive_core::config::policy::{Contiguous, First, OrderKey, OrderMode, OrderPolicy};
use redrive_core::record::position::{Offset, Partition};
use redrive_core::state::guard::{KeyHash, KeyHasher, Version};
use redrive_core::state::repartition::closes_task;
use redrive_core::state::{BadStateEntry, Held, StateEntry};
use redrive_kafka::operator::state_log::StateRecord;

/// The position of a record in the state topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryPosition {
    pub partition: Partition,
    pub offset: Offset,
}

/// An inconsistency in the state topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateProblem {
    /// A key has entries on several partitions. Lists the newest on each.
    Apart {
        key: KeyHash,
        places: Vec<(EntryPosition, Option<Version>)>,
    },
    /// An entry that cannot be read.
    Unreadable {
        place: EntryPosition,
        problem: String,
        /// The order key that `problem` quotes, if any.
        quoted: Vec<u8>,
    },
    /// A record whose key no version of redrive writes.
    Foreign { place: EntryPosition },
    /// A held record whose version is not above the applied version.
    Passed {
        key: KeyHash,
        place: EntryPosition,
        version: Version,
        applied: Version,
    },
    /// A record held under a different `order` setting.
    Misfit { key: KeyHash, place: EntryPosition },
    /// A stopped key, although the guard is not `strict`.
    Stopped { key: KeyHash, place: EntryPosition },
    /// An unfinished round of a growth.
    Growing { place: EntryPosition },
    /// A held record of a key whose version sequence has not started.
    Uncounted {
        key: KeyHash,
        place: EntryPosition,
        version: Version,
    },
}

impl StateProblem {
    /// The `kind` in JSON output.
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Apart { .. } => "two-partitions",
            Self::Unreadable { .. } => "unreadable",
            Self::Foreign { .. } => "foreign",
            Self::Misfit { .. } => "held-by-another-order",
            Self::Stopped { .. } => "stopped-by-another-order",
            Self::Growing { .. } => "growing",
            Self::Passed { .. } => "held-and-passed",
            Self::Uncounted { .. } => "held-and-uncounted",
        }
    }

    pub const fn key(&self) -> Option<KeyHash> {
        match self {
            Self::Apart { key, .. }
            | Self::Misfit { key, .. }
            | Self::Stopped { key, .. }
            | Self::Passed { key, .. }
            | Self::Uncounted { key, .. } => Some(*key),
            Self::Unreadable { .. } | Self::Foreign { .. } | Self::Growing { .. } => None,
        }
    }

    /// The suggested remedy.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::Apart { .. } => {
                "find out why records of this key are on several partitions of the source (another partitioner, or partitions \
                 that were added): the guard cannot order a key across partitions"
            }
            Self::Unreadable { .. } => {
                "this entry prevents its task from starting: run the newer redrive that wrote it, or rewrite the entry"
            }
            Self::Foreign { .. } => {
                "it is ignored; find out which other producer writes to this topic"
            }
            Self::Misfit { .. } => {
                "its task cannot start: run with the previous `order` until nothing is held"
            }
            Self::Stopped { .. } => {
                "its task cannot start: run with `guard = \"strict\"` until its case is replayed or closed"
            }
            Self::Growing { .. } => {
                "its task starts once a worker or `redrive topics grow` has moved the keys"
            }
            Self::Passed { .. } => {
                "it is resolved as stale or duplicate when its task runs; verify again after a worker has run"
            }
            Self::Uncounted { .. } => {
                "`redrive versions KEY` shows what is held behind it; it is dead-lettered when its gap times out"
            }
        }
    }
}

/// The state accumulated while scanning the topic.
#[derive(Debug)]
pub(super) struct StateVerifier {
    hasher: KeyHasher,

    order: OrderPolicy,
    /// Each key's state on the first partition where it was seen.
    keys: HashMap<KeyHash, PartitionKeyState, RandomState>,
    /// The state of keys on any other partitions.
    apart: BTreeMap<(KeyHash, Partition), PartitionKeyState>,
    held: BTreeMap<(KeyHash, Partition, i64), Offset>,
    /// Entries that prevent their task from starting, by key hash. A later record may replace them.
    unusable: BTreeMap<(Partition, KeyHash), (EntryPosition, StateProblem)>,
    foreign: Vec<EntryPosition>,
}

/// The state of a key on one partition.
#[derive(Clone, Copy, Debug)]
struct PartitionKeyState {
    partition: Partition,
    /// The number of held records.
    held: u32,
    blocked: bool,
    stopped: bool,
    /// Whether a version may have taken effect without a committed success.
    attempted: bool,
    /// Whether `version` is applied.
    applies: bool,
    version: Version,
    /// The offset of the newest entry that is not a tombstone.
    newest: Offset,
}

/// The bytes stored per key, excluding its hash.
#[cfg(test)]
pub(super) const BYTES_OF_KEY: usize = size_of::<PartitionKeyState>();

impl PartitionKeyState {
    const fn is_live(&self) -> bool {
        self.held > 0 || self.blocked || self.stopped || self.attempted || self.applies
    }

    fn applied(&self) -> Option<Version> {
        self.applies.then_some(self.version)
    }

    const fn place(&self) -> EntryPosition {
        EntryPosition {
            partition: self.partition,
            offset: self.newest,
        }
    }
}

impl StateVerifier {
    pub(super) fn new(hasher: KeyHasher, order: &OrderPolicy) -> Self {
        Self {
            hasher,
            order: order.clone(),
            keys: HashMap::default(),
            apart: BTreeMap::new(),
            held: BTreeMap::new(),
            unusable: BTreeMap::new(),
            foreign: Vec::new(),
        }
    }

    /// Applies one state topic record.
    pub(super) fn take(&mut self, logged: &StateRecord<'_>) {
        let StateRecord {
            partition,
            offset,
            key,
            value,
            ..
        } = *logged;
        let of_entry = (partition, self.hasher.hash(key.unwrap_or_default()));
        if !self.unusable.is_empty() {
            self.unusable.remove(&of_entry);
        }
        let here = EntryPosition { partition, offset };
        let mut found = None;
        match StateEntry::read(key, value) {
            Ok(StateEntry::Applied { key, applied }) => {
                let known = self.known(key, logged, applied.is_some());
                known.applies = applied.is_some();
                known.version = applied.map_or(known.version, |applied| applied.version);
            }
            Ok(StateEntry::Blockers { key, blockers }) => {
                self.known(key, logged, blockers.is_some()).blocked = blockers.is_some();
            }
            Ok(StateEntry::Held {
                key,
                position,
                held,
            }) => found = self.take_held(logged, key, position, held),
            Ok(StateEntry::Attempts(key)) if matches!(self.order.mode, OrderMode::Latest(_)) => {
                match attempted_version(key, value) {
                    Ok(version) => {
                        self.known(key, logged, version.is_some()).attempted = version.is_some()
                    }
                    Err(problem) => {
                        found = Some(StateProblem::Unreadable {
                            place: here,
                            problem,
                            quoted: key.to_vec(),
                        })
                    }
                }
            }
            Ok(StateEntry::Stop { key, stop }) => {
                self.known(key, logged, stop.is_some()).stopped = stop.is_some();
                found =
                    (stop.is_some() && !self.order.is_strict()).then(|| StateProblem::Stopped {
                        key: self.hasher.hash(key),
                        place: here,
                    });
            }
            Ok(StateEntry::Stage) => {
                found = value
                    .is_some_and(closes_task)
                    .then_some(StateProblem::Growing { place: here })
            }
            Ok(
                StateEntry::Position { .. }
                | StateEntry::Clock(_)
                | StateEntry::Pause(_)
                | StateEntry::Attempts(_)
                | StateEntry::Late(_)
                | StateEntry::OffsetBase
                | StateEntry::Forgotten(_)
                | StateEntry::Tail { .. }
                | StateEntry::Finished(_)
                | StateEntry::VersionPrecision
                | StateEntry::JobSlot(_)
                | StateEntry::Withdrawn(..)
                | StateEntry::Return(_)
                | StateEntry::Deferred(_)
                | StateEntry::PausedTenants
                | StateEntry::Placed
                | StateEntry::Turn(..)
                | StateEntry::Setting(_)
                | StateEntry::Unknown,
            ) => {}
            // A tombstone with an unknown key is harmless.
            Err(BadStateEntry::Key) if value.is_none() => {}
            Err(BadStateEntry::Key) => self.foreign.push(here),
            Err(bad) => found = Some(unreadable(here, &bad)),
        }
        self.unusable
            .extend(found.map(|problem| (of_entry, (here, problem))));
    }

    /// Applies the entry of a held record, or its tombstone. Returns the problem that it has.
    fn take_held(
        &mut self,
        logged: &StateRecord<'_>,
        key: &[u8],
        place: i64,
        held: Option<Held<'_>>,
    ) -> Option<StateProblem> {
        let StateRecord {
            partition, offset, ..
        } = *logged;
        let hash = self.hasher.hash(key);
        let at = (hash, partition, place);
        let (before, now) = match held {
            Some(_) => (self.held.insert(at, offset), 1),
            None => (self.held.remove(&at), 0),
        };
        let known = self.known(key, logged, held.is_some());
        known.held = known
            .held
            .saturating_add(now)
            .saturating_sub(u32::from(before.is_some()));
        let held = held?;
        let here = EntryPosition { partition, offset };
        match held.envelope((logged.headers)()) {
            Ok(envelope) if held.is_releasable(&self.order, (key, place), &envelope) => None,
            Ok(_) => Some(StateProblem::Misfit {
                key: hash,
                place: here,
            }),
            Err(problem) => {
                let bad = BadStateEntry::Held {
                    key: key.to_vec(),
                    place,
                    problem: problem.to_string(),
                };
                Some(unreadable(here, &bad))
            }
        }
    }

    fn known(
        &mut self,
        key: &[u8],
        logged: &StateRecord<'_>,
        is_write: bool,
    ) -> &mut PartitionKeyState {
        let hash = self.hasher.hash(key);
        let partition = logged.partition;
        let none = PartitionKeyState {
            partition,
            held: 0,
            blocked: false,
            stopped: false,
            attempted: false,
            applies: false,
            version: Version(0),
            newest: logged.offset,
        };
        let first = self.keys.entry(hash).or_insert(none);
        let known = match first.partition == partition {
            true => first,
            false => self.apart.entry((hash, partition)).or_insert(none),
        };
        if is_write {
            known.newest = logged.offset;
        }
        known
    }

    /// The number of distinct live keys.
    pub(super) fn keys(&self) -> usize {
        let apart = self
            .apart
            .iter()
            .filter(|((key, _), known)| known.is_live() && !self.is_live(*key));
        let apart: BTreeSet<KeyHash> = apart.map(|((key, _), _)| *key).collect();
        self.keys
            .values()
            .filter(|known| known.is_live())
            .count()
            .saturating_add(apart.len())
    }

    fn is_live(&self, key: KeyHash) -> bool {
        self.keys.get(&key).is_some_and(PartitionKeyState::is_live)
    }

    /// All problems, ordered by partition and offset.
    pub(super) fn problems(&self) -> Vec<StateProblem> {
        let mut problems: Vec<(EntryPosition, StateProblem)> = Vec::new();
        if self.order.key != OrderKey::Partition {
            let apart: BTreeSet<KeyHash> = self.apart.keys().map(|(key, _)| *key).collect();
            problems.extend(apart.into_iter().filter_map(|key| self.apart(key)));
        }
        problems.extend(self.unusable.values().cloned());
        problems.extend(
            self.foreign
                .iter()
                .map(|place| (*place, StateProblem::Foreign { place: *place })),
        );
        // Only this guard has versions as the positions of held records.
        if let OrderMode::Contiguous(rules) = &self.order.mode {
            let problem = |(held, offset): (&_, &_)| self.held_problem(rules, *held, *offset);
            problems.extend(self.held.iter().filter_map(problem));
        }
        problems.sort_by_key(|(place, _)| *place);
        problems.into_iter().map(|(_, problem)| problem).collect()
    }

    /// Compares a held version with the applied version of its key.
    fn held_problem(
        &self,
        rules: &Contiguous,
        (key, partition, version): (KeyHash, Partition, i64),
        offset: Offset,
    ) -> Option<(EntryPosition, StateProblem)> {
        let version = Version(version);
        let place = EntryPosition { partition, offset };
        let first = self
            .keys
            .get(&key)
            .filter(|known| known.partition == partition);
        let known = first.or_else(|| self.apart.get(&(key, partition)));
        let problem = match known.and_then(PartitionKeyState::applied) {
            Some(applied) if version <= applied => StateProblem::Passed {
                key,
                place,
                version,
                applied,
            },
            None if rules.first == First::Any => StateProblem::Uncounted {
                key,
                place,
                version,
            },
            Some(_) | None => return None,
        };
        Some((place, problem))
    }

    fn apart(&self, key: KeyHash) -> Option<(EntryPosition, StateProblem)> {
        let of_key = self
            .apart
            .range((key, Partition(i32::MIN))..=(key, Partition(i32::MAX)));
        let all = self
            .keys
            .get(&key)
            .into_iter()
            .chain(of_key.map(|(_, known)| known));
        let live = all.filter(|known| known.is_live());
        let mut places: Vec<_> = live.map(|known| (known.place(), known.applied())).collect();
        places.sort_unstable();
        if places.len() < 2 {
            return None;
        }
        let (first, _) = *places.first()?;
        Some((first, StateProblem::Apart { key, places }))
    }
}

fn unreadable(place: EntryPosition, bad: &BadStateEntry) -> StateProblem {
    StateProblem::Unreadable {
        place,
        problem: bad.to_string(),
        quoted: bad.quoted_key().to_vec(),
    }
}

/// Maps the key hashes in problems back to keys.
#[derive(Debug)]
pub struct KeyNames {
    hasher: KeyHasher,
    names: BTreeMap<KeyHash, Option<Vec<u8>>>,
}

impl KeyNames {
    pub(super) fn of<'a>(
        hasher: KeyHasher,
        problems: impl Iterator<Item = &'a StateProblem>,
    ) -> Self {
        Self {
            hasher,
            names: problems
                .filter_map(StateProblem::key)
                .map(|key| (key, None))
                .collect(),
        }
    }

    /// Whether every hash has been resolved.
    pub(super) fn is_complete(&self) -> bool {
        self.names.values().all(Option::is_some)
    }

    /// Applies one state topic record.
    pub(super) fn take(&mut self, logged: &StateRecord<'_>) {
        let entry = StateEntry::read(logged.key, logged.value);
        let Some(key) = key_of(&entry) else {
            return;
        };
        if let Some(name @ None) = self.names.get_mut(&self.hasher.hash(key)) {
            *name = Some(key.to_vec());
        }
    }

    /// Looks up a key. Empty if it was deleted between the two passes.
    pub fn get(&self, key: KeyHash) -> &[u8] {
        self.names
            .get(&key)
            .and_then(Option::as_deref)
            .unwrap_or_default()
    }
}
