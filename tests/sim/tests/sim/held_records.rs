//! Held records: which plans hold records, and how the state topic stores them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::policy::{
    Contiguous, First, Guard, HeldBounds, OnExhausted, OrderPolicy, Source, WhileRetrying,
};
use redrive_core::record::position::{Epoch, Offset, Partition, TopicName};
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::state::guard::Version;
use redrive_core::state::{Held, Keys, StateEntry};
use redrive_core::worker::invariant::{Breach, Invariant};
use redrive_core::worker::read::LoadedHeld;
use redrive_engine::Input;

use super::cluster::log::Stored;
use super::cluster::{Cluster, Topic, TopicPartition};
use super::coverage::Situation;
use super::lineage;
use super::planted_bugs::Bug;
use super::random::{Random, mix};
use super::versions::VERSION;
use super::world::{WorkerStep, World};

/// Makes some plans hold records. Uses its own random stream, so the rest of the plan does not
/// change.
pub(crate) fn holding(order: OrderPolicy, seed: u64) -> OrderPolicy {
    let mut random = Random::new(mix(seed ^ 0x4e1d));
    let (bytes, per_worker) = [
        (0, 10_000),
        (20_000, 10_000),
        (20_000, 5),
        (64 << 20, 10_000),
    ][(mix(seed) % 4) as usize];
    let held = HeldBounds {
        per_key: *random.pick(&[2, 4, 10_000]),
        bytes,
        per_worker,
    };
    let on_exhausted = *random.pick(&[OnExhausted::Continue, OnExhausted::Follow]);
    let park = OrderPolicy {
        retrying: WhileRetrying::Park(on_exhausted),
        held,
        ..order.clone()
    };
    match &order.guard {
        Guard::None if random.chance(35) => {
            let stale = random
                .chance(50)
                .then(|| TopicName::new(&lineage::topic_name(Topic::StaleOutput)));
            let guard = Guard::Contiguous(Contiguous {
                version: vec![Source::Header(HeaderName::from_static(VERSION))],
                gap_timeout: if random.chance(70) {
                    random.millis(200, 20_000)
                } else {
                    random.millis(60_000, 180_000)
                },
                first: *random.pick(&[First::Any, First::Any, First::At(Version(1))]),
                stale_output: stale,
            });
            OrderPolicy {
                guard,
                held,
                ..order
            }
        }
        Guard::None if random.chance(50) => park,
        Guard::Latest(_) if random.chance(25) => park,
        Guard::None | Guard::Latest(_) | Guard::Contiguous(_) => order,
    }
}

/// The settings of a pipeline with contiguous versions.
pub(crate) fn count(order: &OrderPolicy) -> Option<&Contiguous> {
    match &order.guard {
        Guard::Contiguous(rules) => Some(rules),
        Guard::None | Guard::Latest(_) => None,
    }
}

/// The version counter of each key.
#[derive(Debug, Default)]
pub(crate) struct Counters(BTreeMap<(i32, Bytes), Counter>);

#[derive(Debug, Default)]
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

/// Decodes a state entry about a held record: the key, the position, and the record if the entry
/// contains it.
pub(crate) fn held_in(record: &Record) -> Option<(Vec<u8>, i64, Option<Held<'_>>)> {
    match StateEntry::read(record.key.as_deref(), record.value.as_deref()) {
        Ok(StateEntry::Held {
            key,
            position: place,
            held,
        }) => Some((key.to_vec(), place, held)),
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
    let (_, _, held) = held_in(&stored.record)?;
    let Held {
        record_key, value, ..
    } = held?;
    let mut whole = stored.clone();
    whole.record.key = record_key.map(Bytes::copy_from_slice);
    whole.record.value = value.map(Bytes::copy_from_slice);
    Some(Cow::Owned(whole))
}

/// Applies a planted bug to the state that a task's new owner restores.
pub(crate) fn apply_bug(keys: &mut Keys, bug: Option<Bug>) {
    match bug {
        Some(Bug::BlockerForgotten) => {
            keys.blockers
                .values_mut()
                .for_each(|blockers| blockers.waiting.clear());
        }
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

    /// Re-reads state entries, sometimes slowly. Aborted entries are treated as compacted away.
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
        let wait = if self.random.chance(10) {
            self.random.millis(100, 3_000)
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
