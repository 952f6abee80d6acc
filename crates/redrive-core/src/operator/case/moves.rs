//! Decides which cases a round of repartitioning moves, and builds the entries that move them.
//!
//! A case follows the record key of its dead letter, or else its stop. Each case moves in one transaction,
//! and the decision depends only on what is stored, so another round finishes an interrupted one.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{CaseId, CasePlacement, CasePlacements, Step};
use crate::config::policy::{OrderKey, Policy};
use crate::config::sources::Placement;
use crate::record::headers::name;
use crate::record::position::{Offset, Origin, Partition, TopicName};
use crate::record::{HeaderName, Record, source_key};
use crate::state::compact::CompactMap;
use crate::state::repartition::{Homes, KeyId, Layout, Put};
use crate::time::Timestamp;

/// The keys and the tasks of all cases, in about 25 bytes each. Later rounds with the same layout add
/// only the new records of both topics.
#[derive(Debug)]
pub struct CaseMoves {
    layout: Layout,
    /// By case and partition of the dead letter.
    letters: CompactMap<(CaseId, Partition), LetterKey>,
    /// The task that has opened each case whose dead letter is deleted.
    without_letter: CompactMap<CaseId, Partition>,
    placements: CasePlacements,
    /// The cases of stops, each with the task that has its stop after this round.
    stops: BTreeMap<CaseId, Partition>,
}

/// A case that is in the wrong task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaseMove {
    pub id: CaseId,
    /// The partition of its dead letter.
    pub letter: Partition,
    pub from: Partition,
    pub to: Partition,
}

/// Collects the steps of some cases that move.
#[derive(Debug)]
pub struct CaseBatch(BTreeMap<(CaseId, Partition), (CaseMove, StoredSteps)>);

/// The key and the value of each step, by claim version.
type StoredSteps = BTreeMap<u32, (Bytes, Bytes)>;

impl CaseMoves {
    pub fn new(layout: Layout) -> Self {
        Self {
            layout,
            letters: CompactMap::default(),
            without_letter: CompactMap::default(),
            placements: CasePlacements::default(),
            stops: BTreeMap::new(),
        }
    }

    /// Whether what it has read still holds for this layout.
    pub fn is_for(&self, layout: Layout) -> bool {
        (self.layout.partitioner, self.layout.partitions) == (layout.partitioner, layout.partitions)
    }

    /// Takes the [case](case_of) and the record key of a dead letter in the partition `on`.
    pub fn take_letter(&mut self, policy: &Policy, on: Partition, id: CaseId, key: Option<&[u8]>) {
        let key = placing_key(policy, &id.origin, key);
        let key = key.map(|key| (KeyId::of(&key), self.layout.place(&key)));
        self.letters.insert(&(id, on), &key);
    }

    /// Takes a record of the cases topic, after the dead letters.
    pub fn take_entry(&mut self, on: Partition, offset: Offset, key: &[u8], value: Option<&Bytes>) {
        if let Some(placement) = CasePlacement::read(key, value.map(|value| &value[..])) {
            if !self.has_letter(&placement.id) {
                self.without_letter.insert(&placement.id, &placement.letter);
            }
            self.placements.take(on, offset, placement);
        } else if let Some(Step { id, .. }) = Step::read(key, value)
            && !self.has_letter(&id)
            && !self.without_letter.contains_key(&id)
        {
            self.without_letter.insert(&id, &on);
        }
    }

    /// The task that has the record key of a case. `None` if that or its dead letter is unknown.
    pub fn home_of(&self, id: &CaseId, homes: &Homes) -> Option<Partition> {
        self.with_id(id).find_map(|(_, key)| home(key, homes))
    }

    /// The case stops a key that `task` has after this round. That overrides its record key.
    pub fn follow(&mut self, id: CaseId, task: Partition) {
        self.stops.insert(id, task);
    }

    /// Forgets the stops of the previous round.
    pub fn begin_round(&mut self) {
        self.stops.clear();
    }

    /// The cases that move, in the order of their origins.
    pub fn moves<'a>(&'a self, homes: &'a Homes) -> impl Iterator<Item = CaseMove> {
        let with_letter = self.letters.iter().filter_map(move |((id, letter), key)| {
            let stop = self.stops.get(&id).copied();
            let to = stop.or_else(|| home(key, homes))?;
            self.move_to(id, letter, to)
        });
        // A stop outlives its dead letter.
        let without_letter = self.stops.iter().filter_map(move |(id, to)| {
            if self.has_letter(id) {
                return None;
            }
            self.move_to(id.clone(), self.without_letter.get(id)?, *to)
        });
        with_letter.chain(without_letter)
    }

    /// `None` if the case is there, or if another one with its id may be. A recreated source topic has
    /// its old origins again.
    fn move_to(&self, id: CaseId, letter: Partition, to: Partition) -> Option<CaseMove> {
        let task_of = |letter| self.placements.task_of(&id, letter).unwrap_or(letter);
        let from = task_of(letter);
        if from == to {
            return None;
        }
        // Of several cases with one id, only the first moves.
        let is_taken = self.with_id(&id).any(|(other, _)| {
            other < letter || other > letter && (other == to || task_of(other) == to)
        });
        (!is_taken).then_some(CaseMove {
            id,
            letter,
            from,
            to,
        })
    }

    fn has_letter(&self, id: &CaseId) -> bool {
        self.with_id(id).next().is_some()
    }

    fn with_id(&self, id: &CaseId) -> impl Iterator<Item = (Partition, LetterKey)> {
        let onwards = self.letters.iter_from(&(id.clone(), Partition(0)));
        onwards
            .take_while(move |((other, _), _)| other == id)
            .map(|((_, letter), key)| (letter, key))
    }
}

impl FromIterator<CaseMove> for CaseBatch {
    fn from_iter<I: IntoIterator<Item = CaseMove>>(moves: I) -> Self {
        let entry = |moved: CaseMove| ((moved.id.clone(), moved.from), (moved, StoredSteps::new()));
        Self(moves.into_iter().map(entry).collect())
    }
}

impl CaseBatch {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The partitions of the cases topic that have the steps.
    pub fn tasks(&self) -> BTreeSet<Partition> {
        self.0.keys().map(|(_, from)| *from).collect()
    }

    /// Takes a record of the cases topic.
    pub fn take_entry(&mut self, on: Partition, key: &[u8], value: Option<&Bytes>) {
        if let Some((step, value)) = Step::read(key, value).zip(value)
            && let Some((_, steps)) = self.0.get_mut(&(step.id, on))
        {
            // A slice would keep the buffer of its whole fetch alive.
            let stored = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            steps.insert(step.case.version, stored);
        }
    }

    /// The records for the cases topic. Those of one case belong into one transaction.
    pub fn into_puts(self, now: Timestamp) -> impl Iterator<Item = Vec<Put>> {
        self.0.into_values().map(move |(moved, steps)| {
            let CaseMove {
                id,
                letter,
                from,
                to,
            } = moved;
            let placement = CasePlacement {
                id,
                letter,
                task: to,
                at: now,
            };
            let put = |partition, (key, value)| Put {
                partition,
                key,
                value: Some(value),
                headers: Vec::new(),
            };
            let entry = (placement.key(), placement.to_bytes());
            let tasks = BTreeSet::from([letter, from, to]).into_iter();
            let placements = tasks.map(|task| put(task, entry.clone()));
            let copies = steps.into_values().map(|step| put(to, step));
            placements.chain(copies).collect()
        })
    }
}

/// The record key of a dead letter, and where the partitioner puts it.
type LetterKey = Option<(KeyId, Option<Partition>)>;

fn home(key: LetterKey, homes: &Homes) -> Option<Partition> {
    let (key, placed) = key?;
    homes.keeper(key).or(placed)
}

/// The bytes by which [`Homes`] finds the task of a record. `None` if its key does not decide that.
pub fn placing_key<'a>(
    policy: &Policy,
    origin: &Origin,
    key: Option<&'a [u8]>,
) -> Option<Cow<'a, [u8]>> {
    match &policy.sources {
        None if policy.order.key == OrderKey::Partition => None,
        None => policy.order.key.placed_by(key).map(Cow::Borrowed),
        Some(sources) => match sources.placement {
            Placement::Key => Some(
                source_key::join(origin.topic.as_str(), key?)
                    .to_vec()
                    .into(),
            ),
            Placement::Failure | Placement::SourcePartition => None,
        },
    }
}

/// The case of a dead letter. One from before cases has the first case of its origin.
pub fn case_of(topic: &TopicName, on: Partition, letter: &Record) -> CaseId {
    let text = |name: &HeaderName| {
        let mut headers = letter.headers.iter().rev();
        let header = headers.find(|header| header.name == *name)?;
        str::from_utf8(header.value.as_deref()?).ok()
    };
    let origin = || {
        Some(Origin {
            topic: TopicName::new(text(&name::ORIGIN_TOPIC)?),
            partition: Partition(text(&name::ORIGIN_PARTITION)?.parse().ok()?),
            offset: Offset(text(&name::ORIGIN_OFFSET)?.parse().ok()?),
        })
    };
    let own = || Origin {
        topic: topic.clone(),
        partition: on,
        offset: letter.offset,
    };
    let id = text(&name::CASE).and_then(|id| id.parse().ok());
    id.unwrap_or_else(|| CaseId {
        origin: origin().unwrap_or_else(own),
        number: 1,
    })
}

#[cfg(test)]
mod tests;
