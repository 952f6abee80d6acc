//! Hand-written plans without injected faults. They run in the simulated world under its checker,
//! and assert what the handler has seen.

mod handlers;
mod tenants;
mod topics;

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::policy::Policy;
use redrive_core::record::position::{Lane, Offset, TierIndex, TopicName};
use redrive_core::record::{Header, Record};
use redrive_sim::features::Features;
use redrive_sim::swarm::Swarm;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

use crate::cluster::{Topic, TopicPartition};
use crate::lineage::topic_name;
use crate::model::Journal;
use crate::out_of_order::{CommitOrders, OutOfOrder, SlowCalls};
use crate::plan::{Identities, Plan};
use crate::random::Random;
use crate::run::advance;
use crate::script::SharedScript;
use crate::slot::Slot;
use crate::world::World;

/// Times are in microseconds since the start of a run.
const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;

/// With more records, the checks that read all open records run only at the end.
const MAX_SCANNED_RECORDS: usize = 300;

/// The seed of Kafka's latencies. Every scenario must hold with any seed.
fn latency_seed() -> u64 {
    crate::number_from("REDRIVE_SIM_LATENCIES").unwrap_or(1)
}

/// The policy of a topology's first pipeline, with the topics of the simulated cluster.
fn compile(topology: &str) -> Policy {
    let topology = Topology::compile(topology, "topology.toml", &Process);
    let topology = topology.unwrap_or_else(|problems| panic!("{problems}"));
    let mut policy = topology.pipelines[0].policy.clone();
    let name = |topic| TopicName::new(&topic_name(topic));
    policy.control = name(Topic::Control);
    policy.replay = name(Topic::Replay);
    for (index, tier) in policy.tiers.iter_mut().enumerate() {
        *tier = name(Topic::Tier(TierIndex::at(index)));
    }
    // The checker reads the order of a guarded key from its outputs.
    policy.outputs.main = policy.order.keeps_state().then(|| name(Topic::Output));
    policy
}

/// A plan that draws no records and no faults.
fn empty_plan(policy: Policy, seed: u64, workers: usize, partitions: i32) -> Plan {
    Plan {
        // Other last digits make the runtime batch outcomes.
        seed: seed * 10,
        // The first seed has none.
        features: Features::of(1),
        update: None,
        workers,
        partitions,
        records: 0,
        keys: 0,
        faults_end: Duration::from_hours(24),
        faults: Vec::new(),
        slow: 0,
        has_history: false,
        external_records: 0,
        identities: Identities::Each,
        requests: Vec::new(),
        out_of_order: Some(OutOfOrder {
            orders: CommitOrders::All(policy.commit_order),
            limits: policy.out_of_order,
            memory_bytes: policy.memory_bytes,
            hot: 0,
            slow_calls: SlowCalls::Percent(0),
            tail: Duration::ZERO,
            burst_period: Duration::ZERO,
            first_arrival: Duration::ZERO,
            crash_delay: Duration::ZERO,
            undisturbed: true,
            idles: false,
            max_delay: None,
        }),
        swarm: Some(Swarm {
            is_calm: true,
            failing: 0,
            doomed: 0,
            forgets: policy.order.forget_after.is_some(),
            tenants: None,
            actions: Vec::new(),
            burst: None,
            partitioner: None,
            starts_at: Duration::ZERO,
            change: None,
        }),
        policy: Arc::new(policy),
    }
}

/// A world whose workers start at once. `REDRIVE_SIM_LINES` shows that much trace with a failure.
fn start(plan: Plan, script: SharedScript, records: usize, latency_seed: u64) -> World {
    let lines = crate::number_from("REDRIVE_SIM_LINES").unwrap_or(0);
    let mut world = World::new(plan, None, Some(lines as usize));
    world.random = Random::new(latency_seed);
    world.script = Some(script);
    world.checker.skips_scans = records > MAX_SCANNED_RECORDS;
    (0..world.slots.len()).for_each(|slot| world.start(slot));
    world
}

/// Runs until a time, or until `is_done` holds. Returns false in the latter case.
fn run_until(world: &mut World, time: u64, is_done: impl Fn(&World) -> bool) -> bool {
    let until = Duration::from_micros(time);
    world.wake_readers();
    let instant = Cell::new((world.now, 0));
    let ended = advance(world, Duration::MAX, |world| {
        let (at, steps) = instant.get();
        instant.set((world.now, (steps + 1) * u32::from(at == world.now)));
        assert!(steps < 1_000_000, "a worker spins at {at:?}");
        world.is_idle_until(until) || is_done(world)
    });
    if let Err((kind, detail)) = ended {
        panic!("{}{kind} at {:?}: {detail}", world.trace.tail(), world.now);
    }
    let goes_on = !is_done(world);
    if goes_on {
        world.now = world.now.max(until);
    }
    goes_on
}

/// The checks at the end of a run, which may have open records.
fn check_end(world: &World) {
    world.checker.check_conservation(&world.cluster).unwrap();
    if world.checker.is_finished() {
        world.checker.check_handler_data().unwrap();
    }
    println!("{}", crate::exemption::Uses::take());
}

fn journal(world: &World) -> Journal {
    world.checker.journal(&world.cluster)
}

fn source(partition: i32) -> TopicPartition {
    TopicPartition::lane(Lane::Source, partition)
}

fn record(at: u64, key: Option<Bytes>, value: Option<Bytes>, headers: Vec<Header>) -> Record {
    Record {
        offset: Offset(0),
        timestamp: Slot::new(0).wall(Duration::from_micros(at)),
        key,
        value,
        headers,
        unnamed_headers: 0,
        decoded: None,
    }
}

const fn micros(time: Duration) -> u64 {
    time.as_micros() as u64
}
