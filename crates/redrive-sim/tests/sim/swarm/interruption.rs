//! Runs a plan again with a failover, a growth of the source or a loss of the state topic.
//!
//! The second phase is a new world with all the usual checks. Its cluster has the source, the state
//! and the offsets that the event leaves, but no earlier outputs, dead letters or cases.

pub(crate) mod cuts;
mod failover;
mod mirror;

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::policy::OrderKey;
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, Partition};
use redrive_core::state::StateEntry;
use redrive_core::state::failover::Proof;
use redrive_core::state::repartition::{
    Homes, KEYS_MOVED, KEYS_MOVED_KEY, Layout, StateSnapshot, bases_above_all_tasks, return_copies,
};
use redrive_sim::swarm::interruption::{Event, Interruption};

use self::mirror::Mirror;
use crate::cluster::log::Isolation;
use crate::cluster::transactions::TxnNumber;
use crate::cluster::{Topic, TopicPartition};
use crate::coverage::Situation;
use crate::lineage::RecordOrigin;
use crate::model::{Finding, found};
use crate::plan::Plan;
use crate::planted_bugs::Bug;
use crate::run::{End, Failure, Passed, advance, as_end, drive, run_world, wrong};
use crate::world::World;

/// The live entries of the state topic with their partitions, in the order of their last writes.
#[derive(Default)]
struct State(Vec<(i32, Bytes, Bytes)>);

/// The group's offsets with their metadata.
type Offsets = Vec<(TopicPartition, i64, String)>;

/// The position on the mirror and the proof of each mirrored source record, by its old position.
pub(crate) type MirroredRoots = BTreeMap<RecordOrigin, (RecordOrigin, Proof)>;

pub(crate) fn run(
    interruption: &Interruption,
    bug: Option<Bug>,
    lines: Option<usize>,
) -> Result<Passed, Failure> {
    let event = interruption.event;
    let mut old = World::new(interruption.plan.clone(), bug, lines);
    run_world(&mut old, |old| match event {
        Event::Failover(at) => advance(old, Duration::MAX, |world| world.now >= at),
        Event::Growth(_) | Event::StateLoss => drive(old),
    })?;
    let mut new = World::new(interruption.next_plan(old.now), bug, lines);
    new.log_line(format_args!("the workers continue after {event:?}"));
    new.counters = old.counters.clone();
    if let Some((sources, earlier)) = new.sources.as_mut().zip(old.sources.as_ref()) {
        sources.inherit(earlier);
    }
    new.consumer = old.consumer.after(event);
    run_world(&mut new, |new| {
        new.publish_late_failures();
        let (name, state) = match event {
            Event::Failover(_) => {
                new.reached.insert(Situation::Swarm("failover"));
                let mirror = Mirror::of(&old);
                let (state, offsets, displaced) = failover::plan(&mirror, new);
                start(&old, new, state, offsets)?;
                drive(new)?;
                return mirror.check(&old, new, &displaced).map_err(wrong);
            }
            Event::Growth(_) => ("growth", grown_state(&old, new).map_err(wrong)?),
            Event::StateLoss => ("state loss", State::default()),
        };
        new.reached.insert(Situation::Swarm(name));
        let mut offsets = Offsets::new();
        for lane in old.cluster.lanes() {
            for partition in 0..old.plan.partitions {
                let place = TopicPartition::lane(lane, partition);
                new.cluster.pad(place, old.cluster.log(place).end());
                let committed = old.cluster.committed(place);
                offsets.extend(
                    committed
                        .map(|committed| (place, committed.offset, committed.metadata.clone())),
                );
            }
        }
        start(&old, new, state, offsets)?;
        drive(new)
    })
}

/// Fails over in a run that only the handler's rows judge.
pub(crate) fn continue_on_mirror(old: &World, new: &mut World) -> MirroredRoots {
    let mirror = Mirror::of(old);
    let (state, offsets, _) = failover::plan(&mirror, new);
    commit(new, state, offsets);
    let mut mirrored = MirroredRoots::new();
    for (root, source) in &mirror.source {
        new.checker.root_written(*root, &new.plan, new.now);
        mirrored.insert(source.origin, (*root, mirror.proof(source.origin)));
    }
    mirrored
}

fn start(old: &World, new: &mut World, state: State, offsets: Offsets) -> Result<(), End> {
    let serial = commit(new, state, offsets);
    new.checker.note_earlier_cases(&old.checker);
    new.checker.inherit_handler_data(&old.checker, &new.plan);
    as_end(new.checker.inherit(&new.cluster, serial, &new.plan))
}

/// Commits the state and the offsets that the second phase begins with.
fn commit(new: &mut World, state: State, offsets: Offsets) -> TxnNumber {
    let topic = Topic::State;
    let timestamp = new.wall(0);
    let writes = state.0.into_iter().map(|(partition, key, value)| {
        let record = Record {
            offset: Offset(0),
            timestamp,
            key: Some(key),
            value: Some(value),
            headers: Vec::new(),
            unnamed_headers: 0,
            decoded: None,
        };
        (TopicPartition { topic, partition }, record)
    });
    new.cluster.commit_as_operator(writes.collect(), offsets)
}

/// Writes what a round does in a drained pipeline.
fn grown_state(old: &World, new: &World) -> Result<State, Finding> {
    let mut state = State::default();
    for partition in 0..old.plan.partitions {
        state.take(partition, &committed(old, Topic::State, partition));
    }
    // These refer to cases and to records in tiers.
    state.retain(|_, entry| {
        !matches!(
            entry,
            StateEntry::Blockers { .. } | StateEntry::Withdrawn(..)
        )
    });
    let snapshot = state.snapshot();
    let policy = &new.plan.policy;
    let partitions = NonZeroU32::new(new.plan.partitions as u32).unwrap();
    let layout = Layout {
        partitioner: new.plan.partitioner().expect("keys are placed"),
        partitions,
    };
    let mut puts = Vec::new();
    let homes = Homes::new(layout);
    for of_key in snapshot.plan_moves(&policy.order, &homes, None, &|_| None) {
        assert!(!of_key.is_unexplained && !of_key.is_in_conflict);
        if new.bug != Some(Bug::KeysNotMoved) {
            puts.extend(of_key.puts);
        }
    }
    puts.extend(return_copies(&snapshot, partitions));
    puts.extend(snapshot.start_positions(policy, layout));
    if policy.order.uses_offsets() {
        puts.extend(bases_above_all_tasks(&snapshot, partitions, new.wall(0)));
    }
    let before = State(state.0.clone());
    for put in puts {
        state.put(put.partition.0, put.key, put.value);
    }
    for partition in layout.all() {
        state.put(partition.0, KEYS_MOVED_KEY.into(), Some(KEYS_MOVED.into()));
    }
    check_versions_moved(&before, &state, &new.plan)?;
    Ok(state)
}

/// The second phase takes the stored versions for the truth, so each must be where its key is.
fn check_versions_moved(before: &State, after: &State, plan: &Plan) -> Result<(), Finding> {
    let is_by_record = plan.policy.order.key == OrderKey::Record;
    for (from, key, value) in &before.0 {
        let known = entry(key, value);
        let StateEntry::Applied { key, .. } = known else {
            continue;
        };
        let to = plan.partition_of(Some(key).filter(|_| is_by_record));
        if !after
            .entries(to.unwrap_or(*from))
            .any(|entry| entry == known)
        {
            return found("moved version", format!("{to:?} lacks {known:?}"));
        }
    }
    Ok(())
}

fn committed(world: &World, topic: Topic, partition: i32) -> Vec<Record> {
    let cluster = &world.cluster;
    let place = TopicPartition { topic, partition };
    let start = cluster.log(place).start();
    cluster.read(place, start, usize::MAX, Isolation::Committed)
}

impl State {
    fn take(&mut self, partition: i32, records: &[Record]) {
        for record in records {
            self.put(partition, record.key.clone().unwrap(), record.value.clone());
        }
    }

    fn put(&mut self, partition: i32, key: Bytes, value: Option<Bytes>) {
        self.0
            .retain(|stored| (stored.0, &stored.1) != (partition, &key));
        self.0.extend(value.map(|value| (partition, key, value)));
    }

    fn entries(&self, partition: i32) -> impl Iterator<Item = StateEntry<'_>> {
        let of_task = self.0.iter().filter(move |stored| stored.0 == partition);
        of_task.map(|(_, key, value)| entry(key, value))
    }

    fn retain(&mut self, keeps: impl Fn(i32, &StateEntry<'_>) -> bool) {
        self.0
            .retain(|stored| keeps(stored.0, &entry(&stored.1, &stored.2)));
    }

    fn snapshot(&self) -> StateSnapshot {
        let mut snapshot = StateSnapshot::default();
        for (partition, key, value) in &self.0 {
            snapshot.take(Partition(*partition), key, Some(&value[..]), Vec::new);
        }
        snapshot
    }
}

fn entry<'a>(key: &'a [u8], value: &'a [u8]) -> StateEntry<'a> {
    StateEntry::read(Some(key), Some(value)).expect("a readable entry")
}
