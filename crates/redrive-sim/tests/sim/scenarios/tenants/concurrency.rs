//! `tenants.concurrency`, judged at the handler.

use std::ops::Range;

use super::history::History;
use super::isolation::{backlog, rate, records, run};
use super::{Incident, Plan, Produced, Response};
use crate::scenarios::{MS, SECOND};

const LATENCY: u64 = 200 * MS;

fn plan(records: Vec<Produced>, keys: &str) -> Plan {
    Plan {
        tenants: Some(keys.to_owned()),
        until: 25 * SECOND,
        ..Plan::new(records, |_, _| Response::Success(LATENCY))
    }
}

/// The most calls that a tenant had in flight in these seconds.
fn most_in_flight(history: &History, tenant: u32, seconds: Range<u64>) -> usize {
    let calls = history.calls.iter();
    let calls = calls.filter(|(at, of)| *of == Some(tenant) && seconds.contains(&(at / SECOND)));
    let starts: Vec<_> = calls.map(|(at, _)| *at).collect();
    let in_flight =
        |(n, at): (usize, &u64)| n + 1 - starts.partition_point(|start| start + LATENCY <= *at);
    starts.iter().enumerate().map(in_flight).max().unwrap()
}

#[test]
fn a_tenant_uses_its_concurrency_and_never_exceeds_it() {
    let all = backlog(0, 300)
        .chain(backlog(1, 500))
        .chain(backlog(2, 900));
    let keys = "concurrency = 3\noverrides.t1.concurrency = 5\noverrides.t2.concurrency = 'off'";
    let history = run(&plan(records(all), keys));
    let most = [0, 1, 2].map(|tenant| most_in_flight(&history, tenant, 0..25));
    assert!(matches!(most, [3, 5, (30..)]), "{most:?}");
    let ended = history
        .records
        .iter()
        .map(|seen| seen.succeeded_at.unwrap());
    let last = ended.max().unwrap();
    assert!(last < 22 * SECOND, "{last} µs");
}

#[test]
fn the_backlogs_of_tenants_at_their_concurrency_do_not_delay_another() {
    let backlogs = (0..10_000).map(|n| (0, 1 + n % 10));
    let steady = (30..200).map(|n| (n * 100 * MS, 0));
    let plan = plan(records(backlogs.chain(steady)), "concurrency = 3");
    let history = run(&plan);
    for (record, seen) in plan.records.iter().zip(&history.records) {
        let is_prompt = seen
            .succeeded_at
            .is_some_and(|at| at < record.at + 2 * LATENCY);
        assert!(record.tenant != Some(0) || is_prompt, "{record:?}");
    }
}

#[test]
fn the_concurrency_is_divided_among_three_workers_unless_it_is_partitioned() {
    for (keys, is_partitioned, expected) in [
        ("concurrency = 6", false, 6),
        ("concurrency = 8", false, 6),
        ("concurrency = 2", false, 3),
        ("concurrency = 8\npartitioned = true", true, 8),
    ] {
        let mut plan = plan(records(backlog(0, 1_500)), keys);
        plan.workers = 3;
        for record in plan.records.iter_mut().filter(|_| is_partitioned) {
            record.partition = 1;
        }
        assert_eq!(most_in_flight(&run(&plan), 0, 0..25), expected, "{keys}");
    }
}

#[test]
fn a_reloaded_concurrency_applies_to_a_backlog() {
    let mut plan = plan(records(backlog(0, 1_000)), "concurrency = 2");
    plan.incidents = vec![
        (8 * SECOND, Incident::Reload("concurrency = 8")),
        (16 * SECOND, Incident::Reload("concurrency = 1")),
    ];
    let history = run(&plan);
    for (seconds, limit) in [(1..8, 2), (9..16, 8), (17..24, 1)] {
        assert_eq!(most_in_flight(&history, 0, seconds.clone()), limit);
        let found = rate(&history, 0, seconds);
        assert!(found >= 4.5 * limit as f64, "{found} calls/s at {limit}");
    }
}
