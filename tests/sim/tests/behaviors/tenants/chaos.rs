//! Seeded runs in every order mode, with failing tenants, keys that change tenants, tombstones, pauses,
//! kills, rebalances and aborted transactions. `REDRIVE_SIM_SEED` runs one seed.

use std::collections::BTreeMap;
use std::ops::Range;

use redrive_core::record::position::Partition;

use super::world::World;
use super::{Bug, Incident, Plan, Produced, Response};
use crate::pinned;
use crate::random::{Random, mix};
use crate::scenario::{MS, SECOND};

/// All failures and incidents have ended by then.
const HEALED: u64 = 30 * SECOND;

/// The seeds that the gate runs: six for each order mode.
const IN_GATE: u64 = 36;

const ORDERS: [&str; 6] = [
    "",
    "order = { while-retrying = 'park', held-per-key = 20 }",
    "order = { guard = 'latest', version = { header = 'rev' } }",
    "order = { guard = 'latest', version = 'offset' }",
    "order = { guard = 'latest', version = 'offset', while-retrying = 'park' }",
    "order = { guard = 'contiguous', version = { header = 'rev' }, first = 1, gap-timeout = '2s' }",
];

fn plan(seed: u64) -> Plan {
    let mut random = Random::new(seed);
    let order = ORDERS[seed as usize % ORDERS.len()];
    let records = records(&mut random, order);
    let hows = [
        Response::Hang,
        Response::RetryAfter(3),
        Response::Status(503),
        Response::Status(500),
    ];
    let troubles = [0, 1].map(|_| {
        (
            *random.pick(&hows),
            random.below(5 * SECOND)..random.below(HEALED),
        )
    });
    let mut plan = Plan::new(records, move |record, now| {
        let trouble = record
            .tenant
            .and_then(|tenant| troubles.get(tenant as usize));
        match trouble.filter(|(_, during)| during.contains(&now)) {
            Some((how, _)) => *how,
            None if now < HEALED && mix(now).is_multiple_of(50) => Response::Status(503),
            None => Response::Success(MS + mix(now) % (20 * MS)),
        }
    });
    let calls = [
        "",
        "handler.http.batch.max-records = 20",
        "handler.http.verify.url = 'http://localhost:8080/{operation-id}'",
        "handler.http.concurrency = 2",
        "limits.rate = '100/s'",
    ];
    let window = random.pick(&[32, 256]);
    let calls = random.pick(&calls);
    plan.settings =
        format!("{order}\n{calls}\nhandler.http.timeout = '2s'\nworkers.window = {window}");
    plan.tenants =
        Some((*random.pick(&["", "rate = '20/s'", "overrides.t2.rate = '5/s'"])).to_owned());
    (plan.seed, plan.workers, plan.aborts) = (seed, 2, *random.pick(&[0, 10]));
    plan.memory = *random.pick(&[4_000, 100_000, 1 << 30]);
    for _ in 0..random.below(8) {
        let incident = match random.below(3) {
            0 => Incident::Kill(random.index(2)),
            1 => Incident::Move(random.index(plan.partitions as usize) as i32),
            _ => Incident::Pause(random.below(4) as u32),
        };
        plan.incidents
            .push((random.below(HEALED - SECOND), incident));
    }
    if random.chance(20) {
        let restart = [Incident::RemoveTable, Incident::Kill(0), Incident::Kill(1)];
        plan.incidents
            .extend(restart.map(|incident| (HEALED, incident)));
    } else {
        plan.incidents
            .extend((0..4).map(|tenant| (HEALED, Incident::Resume(tenant))));
    }
    // Replays that find no room behind a parked key go to a tier, with or without tenants.
    if random.chance(40) && !order.contains("offset") && !order.contains("park") {
        plan.is_resent = |record| record.key.is_none_or(|key| key % 3 == 0);
    }
    if random.chance(30) {
        plan.settings += "\nretry.in-place = { executions = 3 }";
    }
    plan.until = 600 * SECOND;
    plan
}

fn records(random: &mut Random, order: &str) -> Vec<Produced> {
    let (keys, mut versions) = (*random.pick(&[6, 60, 600]), BTreeMap::<u32, i64>::new());
    let (mut records, mut at): (Vec<Produced>, _) = (Vec::new(), 0);
    while records.len() < 600 {
        at += if random.chance(10) {
            random.below(400 * MS)
        } else {
            0
        };
        let key = random.below(keys) as u32;
        // Under a contiguous guard, a pair arrives in the wrong order.
        let is_swapped = order.contains("contiguous") && random.chance(10);
        let last = versions.entry(key).or_default();
        for step in if is_swapped { &[2, 1][..] } else { &[1] } {
            let tenant = if random.chance(10) {
                random.below(5) as u32
            } else {
                key % 5
            };
            records.push(Produced {
                at,
                partition: (key % 2) as i32,
                key: Some(key).filter(|key| !order.is_empty() || key % 7 > 0),
                version: *last + step,
                tenant: (!random.chance(5)).then_some(tenant),
            });
        }
        *last += 1 + i64::from(is_swapped);
    }
    records
}

/// Returns the number of deferrals.
fn check(plan: &Plan) -> Result<usize, String> {
    let mut world = World::new(plan);
    world.run()?;
    world.history.finish(&plan.records, &world.policy)?;
    let mut tasks = (0..plan.partitions).map(Partition);
    let is_left = |task: &Partition| {
        let finished = world.kafka.restore(*task, &world.policy).finished;
        world.kafka.deferred(*task).is_some() || !finished.deferrals.records.is_empty()
    };
    match tasks.find(is_left) {
        Some(task) => Err(format!("left: task {task} still lists deferred records")),
        None => Ok(world.history.deferrals),
    }
}

fn check_seeds(seeds: Range<u64>) {
    #[expect(clippy::disallowed_methods, reason = "it configures the test")]
    let one = std::env::var("REDRIVE_SIM_SEED").map(|seed| seed.parse().unwrap());
    let seeds = one.map_or(seeds, |seed: u64| seed..seed + 1);
    let results: Vec<_> = seeds.map(|seed| (seed, check(&plan(seed)))).collect();
    let failed = results.iter().filter_map(|(seed, result)| {
        Some(format!(
            "seed {seed}: {}\n{}\n",
            result.as_ref().err()?,
            plan(*seed).settings
        ))
    });
    let failed: Vec<_> = failed.collect();
    assert!(
        failed.is_empty(),
        "{} fail:\n{}",
        failed.len(),
        failed[..failed.len().min(5)].concat()
    );
    let deferring = results
        .iter()
        .filter(|(_, result)| result.as_ref().is_ok_and(|n| *n > 10));
    assert!(deferring.count() * 2 >= results.len());
}

#[test]
fn every_record_ends_once_and_in_the_order_of_its_key() {
    check_seeds(0..IN_GATE);
}

#[test]
fn a_held_record_above_the_committed_offset_is_verified_after_a_crash() {
    for seed in [1829, 2579] {
        check(&plan(seed)).unwrap();
    }
}

/// One tenant is paused, loses its backlog to retention, and is resumed.
fn retention_plan(seed: u64) -> Plan {
    let mut plan = Plan::new(records(&mut Random::new(seed), ""), |_, _| Response::USUAL);
    plan.incidents = vec![
        (0, Incident::Pause(1)),
        (5 * SECOND, Incident::Retention),
        (6 * SECOND, Incident::Resume(1)),
    ];
    plan
}

#[test]
fn deferred_records_that_retention_deletes_are_reported_as_lost() {
    let plan = retention_plan(1);
    let mut world = World::new(&plan);
    world.run().unwrap();
    world.history.finish(&plan.records, &world.policy).unwrap();
    assert!(world.history.lost > 10);
}

#[test]
fn each_planted_bug_is_found() {
    let bugs = [
        Bug::EntryNotWritten,
        Bug::EntryNotRemoved,
        Bug::KeysNotRestored,
        Bug::PauseNotRestored,
        Bug::RecordSkipped,
        Bug::LossNotReported,
    ];
    pinned::assert_revealed("tenants", bugs.map(|bug| (bug, 0..120)), |bug, seed| {
        let (mut plan, finding) = match bug {
            Bug::EntryNotWritten | Bug::RecordSkipped => (plan(seed), "missing"),
            Bug::EntryNotRemoved => (plan(seed), "repeated"),
            Bug::KeysNotRestored => (plan(seed), "order"),
            Bug::PauseNotRestored => (plan(seed), "paused"),
            Bug::LossNotReported => (retention_plan(seed), "missing"),
        };
        (plan.bug, plan.until) = (Some(*bug), plan.until.min(100 * SECOND));
        check(&plan).is_err_and(|found| found.starts_with(finding))
    });
}

mod full {
    #[test]
    fn the_remaining_seeds_pass() {
        super::check_seeds(super::IN_GATE..120);
    }
}

mod soak {
    #[test]
    fn many_more_seeds() {
        super::check_seeds(0..3_000);
    }
}
