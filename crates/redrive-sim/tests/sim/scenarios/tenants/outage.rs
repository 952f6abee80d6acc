//! Whether failures are taken for an outage of the handler, or for those of some tenants.

use std::ops::Range;

use super::history::History;
use super::isolation::{records, run};
use super::{Incident, Plan, Produced, Response};
use crate::random::Random;
use crate::scenarios::{MS, SECOND};

/// The trouble starts in this second.
const START: u64 = 10;

/// 250 records/s of 1,000 tenants, in random order.
fn traffic(seconds: u64) -> impl Iterator<Item = (u64, u32)> {
    let mut random = Random::new(7);
    (0..seconds * 250).map(move |n| (n * 4 * MS, (random.next() % 1_000) as u32))
}

/// From [`START`] on, the first `count` tenants get `trouble`. Other calls succeed after `latency`.
fn first_tenants(
    count: u32,
    trouble: Response,
    latency: u64,
) -> impl Fn(&Produced, u64) -> Response {
    move |record, now| match record.tenant < Some(count) && now >= START * SECOND {
        true => trouble,
        false => Response::Success(latency),
    }
}

/// The sorted latencies of the records that were produced in these seconds, from this tenant on.
fn latencies(plan: &Plan, history: &History, first: u32, seconds: Range<u64>) -> Vec<u64> {
    let all = plan.records.iter().zip(&history.records);
    let mut latencies: Vec<_> = all
        .filter(|(record, _)| {
            record.tenant >= Some(first) && seconds.contains(&(record.at / SECOND))
        })
        .map(|(record, seen)| seen.succeeded_at.unwrap_or(u64::MAX) - record.at)
        .collect();
    latencies.sort_unstable();
    latencies
}

fn p99(plan: &Plan, history: &History, first: u32, seconds: Range<u64>) -> u64 {
    let latencies = latencies(plan, history, first, seconds);
    latencies[latencies.len() * 99 / 100]
}

fn calls(history: &History, seconds: Range<u64>) -> usize {
    let times = history.calls.iter().map(|(at, _)| at / SECOND);
    times.filter(|at| seconds.contains(at)).count()
}

#[test]
fn healthy_tenants_keep_their_latency_when_1_30_or_500_of_1000_get_503() {
    let mut found = Vec::new();
    for (latency, burst) in [(10 * MS, 0), (100 * MS, 0), (10 * MS, 1)] {
        let p99_beside = |count| {
            let handler = first_tenants(count, Response::Unavailable(latency), latency);
            let burst = (0..count * burst).map(|n| (START * SECOND, n % count));
            let plan = Plan::new(records(traffic(70).chain(burst)), handler);
            p99(&plan, &run(&plan), count, START..70)
        };
        let usual = p99_beside(0);
        found.extend([1, 30, 500].map(|count| (count, p99_beside(count), usual)));
    }
    assert!(
        found.iter().all(|(_, p99, usual)| *p99 <= 2 * usual),
        "{found:?}"
    );
}

#[test]
fn a_burst_of_30_failing_tenants_delays_no_healthy_record_by_2_s() {
    let mut found = Vec::new();
    for (interval, were_healthy) in [(250, false), (250, true), (3_000, false), (3_000, true)] {
        let steady = (0..60_000 / interval).map(|n| (n * interval * MS, 30 + n as u32 % 5));
        let before = (0..30).filter(|_| were_healthy).map(|n| (SECOND, n));
        let burst = (0..600).map(|n| (20 * SECOND + 10 * MS, n % 30));
        let handler = first_tenants(30, Response::Unavailable(100 * MS), 100 * MS);
        let plan = Plan::new(records(steady.chain(before).chain(burst)), handler);
        let longest = latencies(&plan, &run(&plan), 30, START..60).pop().unwrap();
        found.push((interval, were_healthy, longest));
    }
    assert!(found.iter().all(|run| run.2 <= 2 * SECOND), "{found:?}");
}

#[test]
fn an_outage_of_all_1000_tenants_opens_the_breaker_and_gets_few_calls() {
    for trouble in [Response::Unavailable(10 * MS), Response::Hang] {
        let mut plan = Plan::new(records(traffic(20)), move |_, now| match now / SECOND {
            START..70 => trouble,
            _ => Response::USUAL,
        });
        plan.settings = "handler.http.timeout = '5s'".to_owned();
        plan.until = 150 * SECOND;
        let history = run(&plan);
        assert!(history.breaker_opened, "{trouble:?}");
        let calls = calls(&history, START..70);
        assert!(calls <= 120, "{trouble:?}: {calls} calls");
        let mut all = history.records.iter();
        assert!(
            all.all(|seen| seen.has_ended && !seen.is_dead),
            "{trouble:?}"
        );
        let most = history.records.iter().map(|seen| seen.last_attempt).max();
        assert_eq!(most, Some(2), "{trouble:?}");
    }
}

#[test]
fn tenants_that_are_known_to_hang_leave_most_slots_and_are_called_again() {
    let plan = |count| {
        let hanging = first_tenants(count, Response::Hang, 10 * MS);
        let handler = move |record: &Produced, now| match record.tenant {
            Some(0..10) if now >= 60 * SECOND => Response::USUAL,
            _ => hanging(record, now),
        };
        Plan {
            settings: "handler.http.timeout = '5s'".to_owned(),
            until: 260 * SECOND,
            ..Plan::new(records(traffic(100)), handler)
        }
    };
    let usual = plan(0);
    let plan = plan(200);
    let usual = p99(&usual, &run(&usual), 0, START..100);
    let history = run(&plan);
    let found: Vec<_> = (START + 25..100)
        .step_by(5)
        .map(|from| p99(&plan, &history, 200, from..from + 5))
        .collect();
    assert!(
        found.iter().all(|p99| *p99 <= 2 * usual),
        "{found:?}, usually {usual}"
    );
    for (record, seen) in plan.records.iter().zip(&history.records) {
        assert!(record.tenant >= Some(10) || seen.has_ended, "{record:?}");
    }
}

#[test]
fn records_without_a_tenant_share_no_breaker_and_no_retry_after() {
    for trouble in [Response::RetryAfter(60), Response::Status(503)] {
        // Every second record has no tenant. Ten of those fail, and the later ones would succeed.
        let mut all = records((0..400).map(|n| (n * 50 * MS, 1)));
        all.iter_mut()
            .step_by(2)
            .for_each(|record| record.tenant = None);
        let is_bad = |record: &Produced| record.tenant.is_none() && record.at / SECOND == 2;
        let plan = Plan::new(all, move |record, _| match is_bad(record) {
            true => trouble,
            false => Response::USUAL,
        });
        let history = run(&plan);
        for (record, seen) in plan.records.iter().zip(&history.records) {
            let is_prompt = seen.succeeded_at.is_some_and(|at| at < record.at + 50 * MS);
            assert!(is_bad(record) || is_prompt, "{trouble:?}: {record:?}");
        }
    }
}

#[test]
fn an_outage_opens_the_breaker_while_only_records_without_a_tenant_arrive() {
    let mut all = records((0..3_000).map(|n| (n * 10 * MS, 1)));
    all.iter_mut()
        .skip(100)
        .for_each(|record| record.tenant = None);
    let history = run(&Plan::new(all, first_tenants(1, Response::Status(503), MS)));
    assert!(history.breaker_opened);
    assert!(calls(&history, START..30) <= 60);
}

#[test]
fn the_backlogs_of_2500_tenants_in_one_partition_delay_no_other_and_drain() {
    const LIMITED: u32 = 2_500;
    // The second record of each must wait for 30 s. Every other tenant has one record.
    let twice = (0..2 * LIMITED).map(|n| (u64::from(n) * MS, n / 2));
    let others = (0..100).map(|n| (u64::from(n) * 200 * MS, LIMITED + n));
    let mut all = records(twice.chain(others));
    all.iter_mut().for_each(|record| record.partition = 0);
    let without_table =
        [Incident::RemoveTable, Incident::Kill(0)].map(|incident| (25 * SECOND, incident));
    for incidents in [Vec::new(), without_table.to_vec()] {
        let plan = Plan {
            tenants: Some("rate = '1/30s'".to_owned()),
            incidents,
            until: 80 * SECOND,
            ..Plan::new(all.clone(), |_, _| Response::USUAL)
        };
        let history = run(&plan);
        let longest = |first| latencies(&plan, &history, first, 0..20).pop().unwrap();
        assert!(longest(LIMITED) <= 2 * SECOND, "{}", longest(LIMITED));
        assert!(longest(0) <= 35 * SECOND, "{}", longest(0));
    }
}
