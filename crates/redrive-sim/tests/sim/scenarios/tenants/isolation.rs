//! What each tenant gets while another is in trouble, judged at the handler.

use std::ops::Range;

use super::history::History;
use super::run::Run;
use super::{Incident, Plan, Produced, Response};
use crate::scenarios::{MS, SECOND};

/// Records with their own keys in three partitions, each with its time and tenant.
pub(super) fn records(all: impl IntoIterator<Item = (u64, u32)>) -> Vec<Produced> {
    let mut all: Vec<_> = all.into_iter().collect();
    all.sort_by_key(|(at, _)| *at);
    let produced = |((at, tenant), key): ((u64, u32), u32)| Produced {
        at,
        partition: (key % 3) as i32,
        key: Some(key),
        version: 1,
        tenant: Some(tenant),
    };
    all.into_iter().zip(0..).map(produced).collect()
}

/// 100 records/s for 80 s. Tenant 0 has a tenth of them, and 49 others have the rest.
fn traffic() -> impl Iterator<Item = (u64, u32)> {
    (0..8_000).map(|n| {
        (
            u64::from(n) * 10 * MS,
            if n % 10 == 0 { 0 } else { 1 + n % 49 },
        )
    })
}

pub(super) fn backlog(tenant: u32, count: usize) -> impl Iterator<Item = (u64, u32)> {
    std::iter::repeat_n((0, tenant), count)
}

fn first_tenant(how: Response) -> impl Fn(&Produced, u64) -> Response {
    move |record, _| {
        if record.tenant == Some(0) {
            how
        } else {
            Response::USUAL
        }
    }
}

pub(super) fn run(plan: &Plan) -> History {
    Run::new(plan).history
}

/// The p99 latency of the other tenants' records from this second on.
fn others_p99(plan: &Plan, from: u64) -> u64 {
    let history = run(plan);
    let others = plan.records.iter().zip(&history.records);
    let others =
        others.filter(|(record, _)| record.tenant != Some(0) && record.at >= from * SECOND);
    let latency = |(record, seen): (&Produced, &super::history::Seen)| {
        assert!(!seen.is_dead);
        seen.succeeded_at.unwrap_or(u64::MAX) - record.at
    };
    let mut latencies: Vec<_> = others.map(latency).collect();
    latencies.sort_unstable();
    latencies[latencies.len() * 99 / 100]
}

/// The highest latency of tenant 1 while all other tenants hang.
fn longest_wait_beside_hangs(all: impl Iterator<Item = (u64, u32)>, settings: &str) -> u64 {
    let mut plan = Plan::new(records(all), |record, _| match record.tenant {
        Some(1) => Response::USUAL,
        _ => Response::Hang,
    });
    plan.settings = settings.to_owned();
    let history = run(&plan);
    let all = plan.records.iter().zip(&history.records);
    all.filter(|(record, _)| record.tenant == Some(1))
        .map(|(record, seen)| seen.succeeded_at.unwrap_or(u64::MAX) - record.at)
        .max()
        .unwrap()
}

/// The calls per second of a tenant.
pub(super) fn rate(history: &History, tenant: u32, seconds: Range<u64>) -> f64 {
    let calls = history.calls.iter();
    let calls = calls.filter(|(at, of)| *of == Some(tenant) && seconds.contains(&(at / SECOND)));
    calls.count() as f64 / (seconds.end - seconds.start) as f64
}

#[test]
fn a_tenant_that_hangs_or_is_paused_does_not_delay_the_others() {
    assert_others_are_not_delayed("", 5, &[Response::Hang]);
}

/// From this second on, while the first tenant gets each of these responses, and while it is paused.
fn assert_others_are_not_delayed(settings: &str, from: u64, hows: &[Response]) {
    let plan = |how| Plan {
        settings: format!("{settings}\nhandler.http.timeout = '10s'"),
        ..Plan::new(records(traffic()), first_tenant(how))
    };
    let usual = others_p99(&plan(Response::USUAL), from);
    let paused = Plan {
        incidents: vec![(0, Incident::Pause(0))],
        ..plan(Response::USUAL)
    };
    let plans = hows.iter().map(|how| plan(*how)).chain([paused]);
    for (index, plan) in plans.enumerate() {
        let found = others_p99(&plan, from);
        assert!(
            found <= 2 * usual,
            "{settings}, case {index}: {found} µs, usually {usual}"
        );
    }
}

#[test]
fn tenants_that_start_to_hang_one_after_another_leave_a_slot() {
    let bursts =
        (1..=4).flat_map(|n| std::iter::repeat_n((u64::from(n) * 2 * SECOND, 100 + n), 300));
    let steady = (0..200).map(|n| (n * 100 * MS, 1));
    for settings in ["", "handler.http.adaptive-concurrency = false"] {
        let found = longest_wait_beside_hangs(bursts.clone().chain(steady.clone()), settings);
        assert!(found < SECOND, "{settings}: {found} µs");
    }
}

#[test]
fn a_burst_that_hangs_at_a_high_concurrency_leaves_room_in_the_window() {
    let burst = std::iter::repeat_n((2 * SECOND, 100), 3_000);
    let steady = (0..100).map(|n| (n * 100 * MS, 1));
    for adaptive in ["", "handler.http.adaptive-concurrency = false"] {
        let settings = format!("handler.http.concurrency = 1000\n{adaptive}");
        let found = longest_wait_beside_hangs(burst.clone().chain(steady.clone()), &settings);
        assert!(found < SECOND, "{settings}: {found} µs");
    }
}

#[test]
fn tenants_that_hang_when_a_worker_starts_do_not_block_the_others_until_the_timeout() {
    for (hanging, from, settings) in [
        (1, 0, "handler.http.timeout = '10s'"),
        (1, 8, ""),
        (2, 8, ""),
        (3, 0, ""),
        (5, 0, ""),
    ] {
        let backlogs = (0..hanging).flat_map(|n| backlog(100 + n, 100));
        let steady = (1..100).map(|n| (from * SECOND + n * 100 * MS, 1));
        let found = longest_wait_beside_hangs(backlogs.chain(steady), settings);
        assert!(
            found <= u64::from(hanging + 1) * SECOND,
            "{hanging} hang, others from {from} s: {found} µs"
        );
    }
}

#[test]
fn a_tenant_that_arrives_after_only_hanging_ones_were_called_waits_for_no_timeout() {
    // After a round of timeouts, a waiting tenant gets a call within an eighth of `timeout`: 3.75 s.
    // Two that hang alone open the pipeline's breaker, which probes every 5 s.
    for (hanging, most) in [(1, 4 * SECOND), (2, 11 * SECOND)] {
        for (successes, from) in [(0, 70), (0, 100), (1, 35), (1, 70)] {
            let bursts = (0..hanging * 100).map(|n| (SECOND, 100 + n / 100));
            let steady = (1..60).map(|n| (from * SECOND + n * 200 * MS, 1));
            let all = backlog(1, successes).chain(bursts).chain(steady);
            let found = longest_wait_beside_hangs(all, "");
            assert!(
                found <= most,
                "{hanging} hang after {successes} successes, others from {from} s: {found} µs"
            );
        }
    }
}

#[test]
fn a_handler_that_has_never_responded_gets_few_calls_however_many_tenants_wait() {
    for (tenants, calls) in [(1, 5), (2, 5), (50, 11)] {
        let all = (0..300).map(|n| (0, n % tenants));
        let mut plan = Plan::new(records(all), |_, _| Response::Hang);
        plan.until = 29 * SECOND;
        assert_eq!(run(&plan).calls.len(), calls, "{tenants} tenants");
    }
}

#[test]
fn without_a_breaker_waiting_tenants_let_an_unresponsive_handler_catch_up() {
    let all = (0..600).map(|n| (u64::from(n) * 200 * MS, n % 50));
    let mut plan = Plan::new(records(all), |_, now| match now / SECOND {
        0 => Response::USUAL,
        _ => Response::Hang,
    });
    plan.settings = "limits.breaker = 'off'".to_owned();
    let history = run(&plan);
    let found: f64 = (0..50).map(|tenant| rate(&history, tenant, 90..120)).sum();
    assert!((0.03..0.3).contains(&found), "{found} calls/s");
}

#[test]
fn a_new_record_passes_its_tenants_retry_while_only_retries_keep_the_breaker_open() {
    // Each tenant has a good and a bad record. One more arrives while the bad ones are retried.
    let pairs = (0..80).map(|n| (u64::from(n) * 20 * MS, n / 2));
    for tenant in [19, 29, 39] {
        let all = records(pairs.clone().chain([(20 * SECOND, tenant)]));
        let plan = Plan::new(all, |record, _| match record.key.unwrap() % 2 {
            0 => Response::USUAL,
            _ => Response::Status(503),
        });
        let history = run(&plan);
        assert!(history.breaker_opened);
        let at = history.records[80].succeeded_at;
        assert!(at.is_some_and(|at| at < 21 * SECOND), "{tenant}: {at:?}");
    }
}

#[test]
fn without_the_table_a_tenant_that_hangs_can_take_the_whole_ceiling() {
    let plan = Plan {
        settings: "handler.http.concurrency = 64".to_owned(),
        tenants: None,
        ..Plan::new(records(traffic()), first_tenant(Response::Hang))
    };
    assert!(others_p99(&plan, 5) > 5 * SECOND);
}

#[test]
fn a_burst_is_read_past_and_keeps_most_slots_busy() {
    let traffic = || traffic().take(1_000);
    let usual = others_p99(&Plan::new(records(traffic()), |_, _| Response::USUAL), 3);
    let slow = first_tenant(Response::Success(200 * MS));
    let plan = Plan::new(records(traffic().chain(backlog(0, 20_000))), slow);
    let found = others_p99(&plan, 3);
    assert!(found <= 2 * usual, "{found} µs, usually {usual}");
    let history = run(&plan);
    assert!(
        rate(&history, 0, 3..8) * 0.2 >= 48.0,
        "{}",
        rate(&history, 0, 3..8)
    );
    assert!(history.records.iter().all(|seen| seen.calls <= 1));
}

#[test]
fn a_backlog_with_few_keys_does_not_stop_the_source() {
    let park = "order.while-retrying = 'park'";
    for (settings, how) in [
        ("", Response::Success(200 * MS)),
        (park, Response::Status(500)),
    ] {
        let mut all = records(traffic().take(1_000).chain(backlog(0, 25_000)));
        for (record, version) in all
            .iter_mut()
            .filter(|record| record.tenant == Some(0))
            .zip(1..)
        {
            record.partition = 0;
            record.key = Some(1_000_002);
            record.version = version;
        }
        let mut plan = Plan::new(all, first_tenant(how));
        plan.settings = settings.to_owned();
        let found = others_p99(&plan, 3);
        assert!(found <= 40 * MS, "{settings}: {found} µs");
    }
}

#[test]
fn the_retry_after_of_a_mixed_batch_stops_only_the_tenant_that_causes_it() {
    let mut plan = Plan::new(
        records(traffic().take(3_000)),
        first_tenant(Response::BatchRetryAfter(60)),
    );
    plan.settings = "handler.http.batch.max-records = 100".to_owned();
    let found = others_p99(&plan, 5);
    assert!(found <= 60 * MS, "{found} µs");
}

#[test]
fn with_verify_a_backlog_keeps_its_rate_after_a_graceful_handover() {
    let mut plan = Plan::new(records(backlog(0, 3_000)), |_, _| Response::USUAL);
    plan.settings =
        "handler.http.verify = { url = 'http://localhost:8080/{operation-id}', not-applied = 410 }"
            .to_owned();
    plan.incidents = vec![(0, Incident::Pause(0)), (6 * SECOND, Incident::Resume(0))];
    plan.incidents.push((5 * SECOND, Incident::Revoke));
    plan.tenants = Some("rate = '60/s'".to_owned());
    plan.until = 20 * SECOND;
    let found = rate(&run(&plan), 0, 8..20);
    assert!(found >= 55.0, "{found}");
}

#[test]
fn slots_are_shared_by_time_and_weight() {
    let all = (0..15_000).map(|n| (0, n % 3));
    let mut plan = Plan::new(records(all), |record, _| {
        Response::Success(if record.tenant == Some(0) {
            1_000 * MS
        } else {
            200 * MS
        })
    });
    plan.settings = "handler.http.concurrency = 32".to_owned();
    plan.tenants = Some("overrides.t2.weight = 2".to_owned());
    plan.until = 30 * SECOND;
    let history = run(&plan);
    let slots =
        [(0, 1.0), (1, 0.2), (2, 0.2)].map(|(tenant, time)| rate(&history, tenant, 10..30) * time);
    for (found, fair) in slots.into_iter().zip([7.5, 7.5, 15.0]) {
        assert!((found / fair - 1.0).abs() < 0.2, "{slots:?}");
    }
}

#[test]
fn a_tenant_that_recovers_drains_at_its_rate_while_another_stays_down() {
    let all = (0..8_000).map(|n| (0, n % 2));
    let mut plan = Plan::new(records(all), |record, now| match record.tenant {
        Some(1) if now > 20 * SECOND => Response::USUAL,
        _ => Response::Status(503),
    });
    plan.tenants = Some("rate = '100/s'".to_owned());
    plan.until = 50 * SECOND;
    let history = run(&plan);
    assert!(
        rate(&history, 1, 30..50) >= 80.0,
        "{}",
        rate(&history, 1, 30..50)
    );
    assert!(rate(&history, 0, 30..50) < 1.0);
}

#[test]
fn a_rate_holds_over_three_workers_for_a_spread_and_for_a_partitioned_tenant() {
    for (keys, is_partitioned) in [
        ("rate = '60/s'", false),
        ("rate = '60/s'\npartitioned = true", true),
    ] {
        let mut plan = Plan::new(records(backlog(0, 3_000)), |_, _| Response::USUAL);
        for record in plan.records.iter_mut().filter(|_| is_partitioned) {
            record.partition = 1;
        }
        plan.tenants = Some(keys.to_owned());
        plan.workers = 3;
        plan.until = 20 * SECOND;
        let found = rate(&run(&plan), 0, 2..20);
        assert!((57.0..=61.0).contains(&found), "{keys}: {found}");
    }
}

#[test]
fn a_reloaded_rate_applies_to_a_backlog() {
    let mut plan = Plan::new(records(backlog(0, 2_000)), |_, _| Response::USUAL);
    plan.tenants = Some("rate = '30/s'".to_owned());
    plan.until = 20 * SECOND;
    plan.incidents = vec![(10 * SECOND, Incident::Reload("rate = '90/s'"))];
    let history = run(&plan);
    for (seconds, limit) in [(2..10, 30.0), (12..20, 90.0)] {
        let found = rate(&history, 0, seconds);
        assert!((found / limit - 1.0).abs() < 0.05, "{found} at {limit}/s");
    }
}

#[test]
fn a_tenant_gets_no_call_until_its_retry_after_has_passed() {
    let plan = Plan::new(records(traffic().take(3_000)), |record, now| {
        match record.tenant {
            Some(0) if now < SECOND / 2 => Response::RetryAfter(10),
            _ => Response::USUAL,
        }
    });
    let history = run(&plan);
    assert_eq!(rate(&history, 0, 1..10), 0.0);
    assert!(
        history
            .records
            .iter()
            .all(|seen| seen.has_ended && seen.calls <= 2)
    );
}

#[test]
fn only_a_total_outage_opens_the_breaker_of_the_pipeline() {
    let traffic = || records(traffic().take(2_000));
    assert!(!run(&Plan::new(traffic(), first_tenant(Response::Status(503)))).breaker_opened);
    let mut plan = Plan::new(traffic(), |_, now| match now / SECOND {
        5..15 => Response::Status(503),
        _ => Response::USUAL,
    });
    plan.until = 60 * SECOND;
    let history = run(&plan);
    assert!(history.breaker_opened);
    assert!(
        history
            .calls
            .iter()
            .filter(|(at, _)| (7..15).contains(&(at / SECOND)))
            .count()
            < 40
    );
    assert!(
        history
            .records
            .iter()
            .all(|seen| seen.has_ended && !seen.is_dead)
    );
}

#[test]
fn the_list_of_deferred_records_stays_within_its_memory() {
    let mut plan = Plan::new(records(backlog(0, 30_000)), |_, _| Response::USUAL);
    plan.incidents = vec![(0, Incident::Pause(0)), (10 * SECOND, Incident::Resume(0))];
    plan.memory = 200_000;
    plan.until = 200 * SECOND;
    let history = run(&plan);
    assert!(
        (300_000..420_000).contains(&history.most_held_bytes),
        "{}",
        history.most_held_bytes
    );
    assert!(history.records.iter().all(|seen| seen.has_ended));
}

mod full {
    use super::{Response, SECOND, assert_others_are_not_delayed};

    #[test]
    fn a_tenant_that_fails_or_is_slow_does_not_delay_the_others() {
        let hows = [
            Response::Hang,
            Response::RetryAfter(5),
            Response::Status(429),
            Response::Success(9 * SECOND),
        ];
        assert_others_are_not_delayed("", 5, &hows[1..]);
        // A batch takes as long as its slowest record, which does not fail.
        assert_others_are_not_delayed("handler.http.batch.max-records = 100", 40, &hows[..3]);
    }
}
