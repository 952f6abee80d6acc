//! Records of every lane that wait for their tenant in the line of their key.

use redrive_core::record::Record;
use redrive_core::record::class::Class;
use redrive_core::record::position::TierIndex;
use redrive_core::state::deferred::read_body;

use super::run::Run;
use super::{Incident, Plan, Produced, Response};
use crate::cluster::Topic;
use crate::scenarios::{MS, SECOND};

const PARK: &str = "order.while-retrying = 'park'";

const fn record(at: u64, key: u32, version: i64, tenant: u32) -> Produced {
    Produced {
        at,
        partition: 0,
        key: Some(key),
        version,
        tenant: Some(tenant),
    }
}

/// Tenant 0 gets `how` until `healed`.
fn failing(how: Response, healed: u64) -> impl Fn(&Produced, u64) -> Response {
    move |record, now| match record.tenant {
        Some(0) if now < healed => how,
        _ => Response::USUAL,
    }
}

/// One record fails once, and its tenant is paused before the retry.
fn paused_retry(how: Response, settings: &str, resumed: u64) -> Plan {
    let mut plan = Plan::new(vec![record(0, 0, 1, 0)], failing(how, 3 * SECOND));
    plan.settings = settings.to_owned();
    plan.incidents = vec![
        (3 * SECOND, Incident::Pause(0)),
        (resumed, Incident::Resume(0)),
    ];
    plan.until = resumed + 100 * SECOND;
    plan
}

/// 300 changes of 97 rows.
fn resend() -> Plan {
    let changes = (0..300).map(|n| record(0, n % 97, (1 + n / 97).into(), 0));
    let mut plan = Plan::new(changes.collect(), |_, _| Response::USUAL);
    plan.is_resent = |_| true;
    plan.until = 60 * SECOND;
    plan.tenants = Some("rate = '20/s'".to_owned());
    plan
}

/// Runs a plan in which every record succeeds, and nothing stays deferred.
fn run_to_success(plan: &Plan) -> Run {
    let world = Run::new(plan);
    let failed = world.history.records.iter().enumerate();
    let failed = failed.filter(|(_, seen)| seen.succeeded_at.is_none() || !seen.has_ended);
    assert_eq!(failed.take(3).map(|(n, _)| n).collect::<Vec<_>>(), [0; 0]);
    assert_eq!(world.deferred(), None);
    world
}

#[test]
fn the_guard_entry_of_a_retry_outlasts_a_pause_of_its_tenant() {
    let settings = "retry.deadline = '1m'\nretry.tiers = ['5s']\ndead-letter.retention = '1h'\n\
                    order = { guard = 'latest', version = 'offset', forget-after = '2h' }";
    run_to_success(&paused_retry(
        Response::Status(503),
        settings,
        10_800 * SECOND,
    ));
}

#[test]
fn a_waiting_retry_keeps_its_last_failure_and_is_stored_once() {
    let plan = paused_retry(Response::Hang, "handler.http.timeout = '2s'", 100 * SECOND);
    let world = run_to_success(&plan);
    let seen = &world.history.records[0];
    assert_eq!(seen.last_class, Some(Class::Unknown));
    let stored = world.log(Topic::State).into_iter().filter_map(read_body);
    assert_eq!((stored.count(), world.tier_copies()), (1, 1));
}

#[test]
fn a_rate_keeps_the_order_of_a_resend() {
    let plan = resend();
    let world = run_to_success(&plan);
    let keys = world
        .log(Topic::Cases)
        .into_iter()
        .filter_map(|record| record.key);
    let receipts = keys.map(|key| String::from_utf8_lossy(&key).into_owned());
    assert_eq!(
        receipts
            .filter(|receipt| receipt.contains("recovered"))
            .count(),
        300
    );
}

#[test]
fn a_new_record_stays_behind_a_waiting_replay_of_its_key() {
    let records = vec![record(SECOND, 0, 1, 0), record(2 * SECOND, 0, 2, 1)];
    let mut plan = Plan::new(records, |_, _| Response::USUAL);
    plan.is_resent = |record| record.version == 1;
    plan.until = 60 * SECOND;
    plan.incidents = vec![
        (0, Incident::Pause(0)),
        (5 * SECOND, Incident::Kill(0)),
        (9 * SECOND, Incident::Resume(0)),
    ];
    run_to_success(&plan);
}

#[test]
fn replays_use_the_whole_rate_of_their_tenant_and_no_tier() {
    let replays = (0..1_000).map(|key| record(0, key, 1, 0));
    let mut plan = Plan::new(replays.collect(), |_, _| Response::USUAL);
    plan.is_resent = |_| true;
    plan.until = 22 * SECOND;
    plan.settings = "retry.deadline = '1h'\nretry.tiers = ['1m']".to_owned();
    plan.tenants = Some("rate = '50/s'".to_owned());
    assert_eq!(run_to_success(&plan).tier_copies(), 0);
}

#[test]
fn the_retries_of_a_stopped_tenant_delay_no_other_and_leave_memory() {
    // The successes in between keep the tenant's breaker closed until its retries are due.
    let stopped = (0..12_000).map(|key| record(0, key, 1, 0));
    let others = (0..20).map(|n| {
        record(
            8 * SECOND + n * 10 * MS,
            12_000 + 2 * n as u32,
            1,
            1 + n as u32,
        )
    });
    let mut plan = Plan::new(stopped.chain(others).collect(), |record, now| {
        match (record.tenant, now < 10 * SECOND) {
            (_, true) if record.key.unwrap() % 2 == 0 => Response::Status(500),
            (Some(0), false) => Response::Status(503),
            _ => Response::Success(MS),
        }
    });
    plan.settings =
        "retry.deadline = '1h'\nretry.tiers = ['10s']\nlimits.breaker = 'off'".to_owned();
    plan.until = 60 * SECOND;
    let world = Run::new(&plan);
    assert!(world.log(Topic::Tier(TierIndex(0))).len() >= 6_020);
    for seen in &world.history.records[12_000..] {
        assert!(
            seen.succeeded_at.is_some_and(|at| at < 20 * SECOND),
            "{seen:?}"
        );
    }
    assert!(world.history.most_held_bytes < 6_000 * 120);
}

#[test]
fn the_backlog_of_a_parked_key_delays_no_other_key_of_its_tenant() {
    let parked = (1..=3_001).map(|version| record(0, 0, version, 0));
    let others = (1..=20).map(|key| record(5 * SECOND, key, 1, 0));
    let mut plan = Plan::new(parked.chain(others).collect(), |record, now| {
        match (record.key, now < SECOND) {
            (Some(0), true) => Response::Status(500),
            _ => Response::USUAL,
        }
    });
    plan.settings =
        "retry.deadline = '1h'\nretry.tiers = ['1m']\norder.while-retrying = 'park'".to_owned();
    plan.until = 300 * SECOND;
    for seen in &run_to_success(&plan).history.records[3_001..] {
        assert!(seen.succeeded_at < Some(7 * SECOND), "{seen:?}");
    }
}

#[test]
fn a_reference_costs_at_most_200_bytes_of_state_at_any_rate() {
    for (interval, rate) in [(200 * MS, "5/s"), (20 * MS, "50/s"), (2 * MS, "500/s")] {
        let records = (0..1_200).map(|key| record(SECOND + u64::from(key) * interval, key, 1, 0));
        let mut plan = Plan::new(records.collect(), |_, _| Response::USUAL);
        let resumed = plan.until;
        plan.incidents = vec![(0, Incident::Pause(0)), (resumed, Incident::Resume(0))];
        plan.tenants = Some(format!("rate = '{rate}'"));
        plan.until = 3 * resumed;
        let size = |record: &Record| {
            [&record.key, &record.value]
                .into_iter()
                .flatten()
                .flatten()
                .count()
        };
        let world = run_to_success(&plan);
        let bytes: usize = world.log(Topic::State).iter().map(size).sum();
        assert!(bytes / 1_200 <= 200, "{rate}: {}", bytes / 1_200);
    }
}

#[test]
fn a_deferred_tombstone_survives_the_compaction_of_the_source() {
    let tombstone = |key| Produced {
        tenant: None,
        ..record(2 * SECOND, key, 2, 0)
    };
    let rows = (0..10).map(|key| record(SECOND, key, 1, 0));
    let records = rows.chain((0..10).map(tombstone)).collect();
    let mut plan = Plan::new(records, |_, _| Response::USUAL);
    plan.incidents = vec![
        (0, Incident::Pause(0)),
        (3 * SECOND, Incident::Compaction),
        (4 * SECOND, Incident::Kill(0)),
        (5 * SECOND, Incident::Resume(0)),
    ];
    plan.until = 20 * SECOND;
    run_to_success(&plan);
}

#[test]
fn a_replay_behind_a_deferred_record_blocks_no_other_replay() {
    let records = vec![
        record(SECOND, 0, 1, 0),
        record(3 * SECOND, 0, 2, 1),
        record(3 * SECOND, 1, 1, 1),
    ];
    let mut plan = Plan::new(records, |_, _| Response::USUAL);
    plan.settings = "order = { guard = 'latest', version = { header = 'rev' } }".to_owned();
    plan.is_resent = |record| record.tenant == Some(1);
    plan.until = 60 * SECOND;
    plan.incidents = vec![
        (0, Incident::Pause(0)),
        (2 * SECOND, Incident::Kill(0)),
        (10 * SECOND, Incident::Kill(0)),
        (20 * SECOND, Incident::Resume(0)),
    ];
    let world = run_to_success(&plan);
    assert!(world.history.records[2].succeeded_at < Some(4 * SECOND));
}

#[test]
fn a_stored_retry_blocks_its_parked_key_and_is_no_orphan() {
    let mut plan = paused_retry(Response::Status(503), PARK, 200 * SECOND);
    plan.records.push(record(2 * SECOND, 0, 2, 1));
    plan.incidents.push((50 * SECOND, Incident::Kill(0)));
    run_to_success(&plan);
}

/// The retry of a paused tenant ends as a dead letter, and its key continues.
fn assert_key_is_freed(mut plan: Plan) {
    plan.records.push(record(2 * SECOND, 0, 2, 1));
    plan.records.push(record(8 * SECOND, 0, 3, 1));
    plan.has_dead_predecessor = true;
    let world = Run::new(&plan);
    let [first, second, third] = &world.history.records[..] else {
        panic!()
    };
    assert!(first.is_dead && second.succeeded_at.is_some());
    assert!(second.succeeded_at < third.succeeded_at && third.succeeded_at < Some(20 * SECOND));
    let found = world.restore();
    assert!(found.records.is_empty() && found.records.bodies().is_empty());
}

#[test]
fn an_operator_cancels_a_stored_retry() {
    let mut plan = paused_retry(Response::Status(503), PARK, 200 * SECOND);
    plan.incidents.push((10 * SECOND, Incident::CancelStored));
    plan.incidents.push((10 * SECOND, Incident::CancelStored));
    assert_key_is_freed(plan);
}

#[test]
fn a_retry_that_the_state_topic_refuses_is_a_dead_letter() {
    let mut plan = paused_retry(Response::Status(503), PARK, 200 * SECOND);
    plan.refuses_bodies = true;
    assert_key_is_freed(plan);
}

#[test]
fn a_resend_keeps_its_order_across_kills_aborts_and_the_removal_of_the_table() {
    let verify =
        "handler.http.verify = { url = 'http://localhost:8080/{operation-id}', not-applied = 410 }";
    let latest = "order = { guard = 'latest', version = { header = 'rev' } }";
    for (seed, settings) in (0..12).zip(["", PARK, latest, verify].into_iter().cycle()) {
        let mut plan = resend();
        plan.seed = seed;
        plan.settings = settings.to_owned();
        plan.memory = [20_000, 1 << 30, 1 << 30][seed as usize % 3];
        let kills = (1..8).map(|n| (n * SECOND + seed * 7 * MS, Incident::Kill(0)));
        // About every fifth transaction.
        let aborts = (0..40).map(|n| (n * 470 * MS, Incident::Abort(0)));
        plan.incidents = kills.chain(aborts).collect();
        plan.incidents.push((6_500 * MS, Incident::RemoveTable));
        run_to_success(&plan);
    }
}

#[test]
fn the_next_owner_finds_the_source_records_in_chunks_and_journals() {
    let records = (0..600).map(|key| record(SECOND + u64::from(key) * 20 * MS, key, 1, 0));
    let mut plan = Plan::new(records.collect(), |_, _| Response::USUAL);
    for incident in [Incident::Kill(0), Incident::Revoke] {
        plan.incidents = vec![(0, Incident::Pause(0)), (15 * SECOND, incident)];
        let world = Run::new(&plan);
        let found = world.restore();
        assert_eq!((found.records.len(), found.lost), (600, 0));
        assert!(!found.journals.is_empty());
    }
}

#[test]
fn the_backlog_of_one_key_does_not_delay_another_key_of_its_tenant() {
    // First the number of loaded records is the limit, and then their bytes.
    for (count, memory) in [(1_000, 200 << 20), (100, 20_000)] {
        let busy = (1..=count).map(|version| record(SECOND, 0, version, 0));
        let records = busy.chain([record(SECOND, 1, 1, 0)]).collect();
        let mut plan = Plan::new(records, |_, _| Response::Success(50 * MS));
        plan.incidents = vec![(0, Incident::Pause(0)), (10 * SECOND, Incident::Resume(0))];
        plan.memory = memory;
        plan.until = 100 * SECOND;
        let seen = Run::new(&plan).history.records;
        assert!(seen.iter().all(|seen| seen.succeeded_at.is_some()));
        let at = seen.last().unwrap().succeeded_at.unwrap();
        assert!(at < 12 * SECOND, "behind {count} records: {at} µs");
    }
}
