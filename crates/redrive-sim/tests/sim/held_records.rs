//! Held records: which plans hold records, and how the state topic stores them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::record::position::{Epoch, Offset, Partition};
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::state::deferred::{Section, body_position, read_body};
use redrive_core::state::{Held, Keys, StateEntry};
use redrive_core::worker::invariant::{Breach, Invariant};
use redrive_core::worker::read::LoadedHeld;
use redrive_engine::Input;

use super::cluster::log::Stored;
use super::cluster::{Cluster, Topic, TopicPartition};
use super::coverage::Situation;
use super::planted_bugs::Bug;
use super::random::Random;
use super::versions::VERSION;
use super::world::{WorkerStep, World};

pub(crate) use redrive_sim::held_records::count;

/// The version counter of each key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counters(BTreeMap<(i32, Bytes), Counter>);

#[derive(Clone, Debug, Default)]
struct Counter {
    last: i64,
    missing: Vec<i64>,
}

impl Counters {
    /// Gives a source record the next version of its key. Some versions come early, late or twice,
    /// and some records have none.
    pub(crate) fn add(&mut self, partition: i32, record: &mut Record, random: &mut Random) {
        let key = (partition, record.key.clone().unwrap_or_default());
        let counter = self.0.entry(key).or_default();
        let version = match random.below(20) {
            0..=3 => {
                counter.last += 2;
                counter.missing.push(counter.last - 1);
                counter.last
            }
            4..=10 if !counter.missing.is_empty() => {
                let place = random.below(counter.missing.len() as u64) as usize;
                counter.missing.remove(place)
            }
            11..=12 => (counter.last - random.below(3) as i64).max(0),
            13 => counter.last + 1,
            14 => return,
            _ => {
                counter.last += 1;
                counter.last
            }
        };
        if random.chance(80) && record.value.is_some() {
            record.value = Some(Bytes::from(format!("v{version}")));
        }
        let value = Some(Bytes::from(version.to_string()));
        record.headers.push(Header {
            name: HeaderName::from_static(VERSION),
            value,
        });
    }
}

/// The key under which the checker tracks the retries and replays among the deferred records.
pub(crate) const STORED: &[u8] = b"\0stored";

/// Decodes a state entry about a held record, or about a stored retry or replay: the key, the
/// position, and whether the entry contains the record.
pub(crate) fn held_in(record: &Record) -> Option<(Vec<u8>, i64, bool)> {
    if let Some(position) = record.key.as_deref().and_then(body_position) {
        let is_copy = Section::of(position) != Section::Source;
        return is_copy.then(|| (STORED.to_vec(), position.0, record.value.is_some()));
    }
    match StateEntry::read(record.key.as_deref(), record.value.as_deref()) {
        Ok(StateEntry::Held {
            key,
            position,
            held,
        }) => Some((key.to_vec(), position, held.is_some())),
        Ok(_) => None,
        Err(error) => panic!("{record:?}: {error}"),
    }
}

/// The record at an offset. A held record is returned with its own key and value.
pub(crate) fn stored(
    cluster: &Cluster,
    place: TopicPartition,
    offset: i64,
) -> Option<Cow<'_, Stored>> {
    let stored = cluster.log(place).at(offset)?;
    if place.topic != Topic::State {
        return Some(Cow::Borrowed(stored));
    }
    if let Some(record) = read_body(stored.record.clone()) {
        return Some(Cow::Owned(Stored {
            record,
            ..stored.clone()
        }));
    }
    let entry = StateEntry::read(stored.record.key.as_deref(), stored.record.value.as_deref());
    let Ok(StateEntry::Held {
        held: Some(Held {
            record_key, value, ..
        }),
        ..
    }) = entry
    else {
        return None;
    };
    let mut whole = stored.clone();
    whole.record.key = record_key.map(Bytes::copy_from_slice);
    whole.record.value = value.map(Bytes::copy_from_slice);
    Some(Cow::Owned(whole))
}

/// Applies a planted bug to the state that a task's new owner restores.
pub(crate) fn apply_bug(keys: &mut Keys, bug: Option<Bug>) {
    match bug {
        Some(Bug::BlockerForgotten) => {
            for (key, mut blockers) in keys.blockers.clone().into_entries() {
                blockers.waiting.clear();
                keys.blockers.insert(&key, &blockers);
            }
        }
        Some(Bug::StopsForgotten) => keys.stops.clear(),
        Some(Bug::TailsForgotten) => keys.tails.clear(),
        Some(Bug::FloorsForgotten) => keys.tails.values_mut().for_each(|tail| tail.floor = None),
        Some(Bug::ClockWhileStopped) => keys.clock += Duration::from_secs(3_600),
        _ => {}
    }
}

impl World {
    /// The write at `index` of a slot's transaction has just been appended.
    pub(crate) fn note_stored(&mut self, slot: usize, index: usize, place: TopicPartition) {
        let offset = self.cluster.log(place).end() - 1;
        if place.topic == Topic::State
            && stored(&self.cluster, place, offset).is_some()
            && let Some(job) = &mut self.slots[slot].job
        {
            job.stored.push((index, Offset(offset)));
        }
    }

    /// Re-reads state entries, sometimes slowly unless the run is calm. Aborted entries are treated as
    /// compacted away.
    pub(crate) fn recall(
        &mut self,
        slot: usize,
        partition: Partition,
        epoch: Epoch,
        offsets: &[Offset],
    ) {
        self.reached.insert(Situation::Recalled);
        let log = self.cluster.log(TopicPartition {
            topic: Topic::State,
            partition: partition.0,
        });
        let entry = |offset: &Offset| {
            let stored = log
                .at(offset.0)
                .filter(|stored| self.cluster.counts(stored.by))?;
            Some(Record {
                offset: *offset,
                ..stored.record.clone()
            })
        };
        let event = Input::HeldLoaded(LoadedHeld {
            partition,
            epoch,
            entries: offsets.iter().filter_map(entry).collect(),
        });
        let wait = if !self.plan.is_calm() && self.random.chance(10) {
            self.delay(100, 3_000)
        } else {
            self.latency()
        };
        self.worker_after(slot, wait, WorkerStep::Deliver(Box::new(event)));
    }

    /// Fails the run if the engine reports a lost record, because this cluster loses none.
    pub(crate) fn fail_on_reported_loss(&mut self, said: &dyn std::fmt::Debug) {
        if self.bug.is_none() {
            self.check(Err(Breach {
                id: Invariant::EVERY_RECORD_ACCOUNTED_FOR,
                detail: format!("the engine reports a loss, but nothing is lost: {said:?}"),
            }));
        }
    }
}
