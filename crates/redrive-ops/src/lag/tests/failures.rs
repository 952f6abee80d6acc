//! Failing calls, from the calls that workers count to the report.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use super::after;
use crate::lag::calls::{CallHistory, most_frequent, total};
use crate::lag::exposition::Exposition;
use crate::lag::heartbeat::{CallSummary, Heartbeat, WorkerReport};
use crate::lag::problems::{self, ProblemKind};
use crate::lag::report::{Cases, Lag, PipelineLag};
use crate::lag::state::{PipelineState, judge};
use crate::lag::workers::LiveWorkers;
use redrive_core::record::class::{Class, Reason};
use redrive_core::time::{Monotonic, Timestamp};
use redrive_core::worker::calls::{CallCounts, FailureKind, Failures, VERIFY_URL};
use redrive_kafka::admin::offsets::OffsetSnapshot;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

const URL: &str = "http://billing/pay";
const REJECTED: FailureKind = FailureKind {
    class: Class::Permanent,
    reason: Reason::Http(422),
    status: Some(422),
};
const DOWN: FailureKind = FailureKind {
    class: Class::Transient,
    reason: Reason::Connect,
    status: None,
};

/// For this many seconds, this many successes and failures per second.
type Phase = (u64, u64, u64, FailureKind);

const fn idle(seconds: u64) -> Phase {
    (seconds, 0, 0, DOWN)
}

/// What a worker reports after these phases.
fn worker(phases: &[Phase]) -> CallSummary {
    let mut history = CallHistory::default();
    let mut now = Monotonic::default();
    for (seconds, succeeded, count, kind) in phases {
        for _ in 0..*seconds {
            now = now.plus(Duration::from_secs(1));
            let failures = Failures {
                count: *count,
                detail: "no tax rate".to_owned(),
                origin: None,
                server: None,
            };
            let failed = (*count > 0)
                .then(|| (kind.clone(), failures))
                .into_iter()
                .collect();
            history.record(
                CallCounts {
                    succeeded: *succeeded,
                    failed,
                    ..CallCounts::default()
                },
                now,
            );
        }
    }
    history.summary(Some(URL), now)
}

/// The report after the `steps` of a timeline, with these workers and this many open dead letters.
fn report(steps: &str, workers: &[CallSummary], open: u64) -> PipelineLag {
    report_with("up", steps, workers, open)
}

/// The same if the first worker reports this health.
fn report_with(health: &str, steps: &str, workers: &[CallSummary], open: u64) -> PipelineLag {
    let mut world = after(steps);
    health.clone_into(&mut world.worker.health);
    world.worker.recent = workers.first().cloned();
    let mut lag = world.lag;
    lag.workers = vec![WorkerReport::new("0/0", vec![0, 1], &world.worker)];
    let workers = Vec::from_iter(workers);
    lag.recent_calls = total(&workers);
    lag.failure = most_frequent(&workers);
    lag.cases = Some(Cases {
        states: [("open", open), ("recovered", 5)].into(),
        ..Cases::default()
    });
    judge(&mut lag, None);
    lag
}

fn kind(lag: &PipelineLag) -> Option<ProblemKind> {
    Some(problems::of(lag).first()?.kind)
}

fn scrape(lag: PipelineLag) -> String {
    let lag = Lag::new("shop".to_owned(), 2.0, vec![lag]);
    Exposition {
        lag: &lag,
        own: None,
        compat: false,
    }
    .to_string()
}

#[test]
fn the_failure_of_a_route_to_another_server_names_that_server() {
    let mut history = CallHistory::default();
    let now = Monotonic::default();
    let failures = Failures {
        count: 9,
        detail: "route to stock:8081: tcp connect error: refused".to_owned(),
        origin: None,
        server: Some("stock:8081".into()),
    };
    let counts = CallCounts {
        failed: std::iter::once((DOWN, failures)).collect(),
        ..CallCounts::default()
    };
    history.record(counts, now);
    let failure = most_frequent(&[&history.summary(Some(URL), now)]).unwrap();
    assert_eq!(failure.url.as_deref(), Some("stock:8081"));
}

#[test]
fn a_404_of_a_verify_call_names_its_url_and_not_applied() {
    let mut history = CallHistory::default();
    let now = Monotonic::default();
    let kind = FailureKind {
        class: Class::Unknown,
        reason: Reason::Http(404),
        status: Some(404),
    };
    let mut counts = CallCounts::default();
    counts.add_failure(kind, "verify: 404 Not Found", None, Some(VERIFY_URL));
    history.record(counts, now);
    let failure = most_frequent(&[&history.summary(Some(URL), now)]).unwrap();
    assert_eq!(failure.url.as_deref(), Some("verify.url"));
    let hint = failure.hint.unwrap();
    assert!(hint.contains("`verify.url`") && hint.contains("not-applied"));
}

#[test]
fn dead_letters_without_a_call_are_no_failed_calls_but_name_their_cause() {
    let mut history = CallHistory::default();
    let mut counts = CallCounts {
        succeeded: 10,
        uncalled: 90,
        ..CallCounts::default()
    };
    let no_key = FailureKind {
        class: Class::Poison,
        reason: Reason::NoKey,
        status: None,
    };
    (0..90).for_each(|_| counts.add_failure(no_key.clone(), "", None, None));
    history.record(counts, Monotonic::default());
    let lag = report("wait 2", &[history.summary(None, Monotonic::default())], 90);
    assert_eq!(lag.error_share, Some(0.0));
    assert_eq!(kind(&lag), Some(ProblemKind::DeadLetters));
    assert_eq!(lag.failure.unwrap().reason, "no-key");
}

#[test]
fn a_dead_lettered_backlog_is_an_outage_until_a_minute_after_the_last_call() {
    let rejected = |seconds| {
        report_with(
            "rejecting",
            "wait 2",
            &[worker(&[(2, 0, 1_000, REJECTED), idle(seconds)])],
            2_000,
        )
    };
    let later = rejected(60);
    assert_eq!(
        (kind(&later), later.exit_code),
        (Some(ProblemKind::DeadLetters), 0)
    );
    let lag = rejected(50);
    assert_eq!(
        lag.reason,
        "the last 2000 calls failed: http-422 (permanent)"
    );
    assert_eq!((lag.state, lag.exit_code), (PipelineState::Failing, 1));
    assert_eq!(lag.next, "redrive dlq groups --pipeline pay");
    let scrape = scrape(lag);
    assert!(
        scrape.contains("kind=\"FAILING\"} 1\n") && scrape.contains("kind=\"DEAD_LETTERS\"} 0\n")
    );
    assert!(scrape.contains("redrive_consecutive_failures{app=\"shop\",pipeline=\"pay\"} 2000\n"));
}

#[test]
fn a_few_rejected_records_are_only_open_cases() {
    let lag = report("wait 2", &[worker(&[(1, 0, 3, REJECTED)])], 3);
    assert_eq!(
        (kind(&lag), lag.exit_code),
        (Some(ProblemKind::DeadLetters), 0)
    );
}

#[test]
fn the_problem_ends_when_the_dead_letters_are_closed() {
    let lag = report_with(
        "rejecting",
        "wait 2",
        &[worker(&[(2, 0, 1_000, REJECTED), idle(3_600)])],
        0,
    );
    assert_eq!((kind(&lag), &lag.failure), (None, &None));
    assert!(
        scrape(lag).contains("redrive_consecutive_failures{app=\"shop\",pipeline=\"pay\"} 0\n")
    );
}

#[test]
fn open_dead_letters_remain_a_problem_with_their_cause_after_calls_recover() {
    let lag = report(
        "wait 2",
        &[worker(&[(2, 0, 1_000, REJECTED), (600, 5, 0, DOWN)])],
        2_000,
    );
    assert_eq!(
        (kind(&lag), lag.nothing_succeeds),
        (Some(ProblemKind::DeadLetters), false)
    );
    assert_eq!(lag.next, "redrive dlq groups --pipeline pay");
    assert_eq!(
        lag.failure.map(|failure| (failure.status, failure.count)),
        Some((Some(422), 2_000))
    );
}

#[test]
fn a_few_failures_are_shown_without_a_problem() {
    let lag = report("wait 2", &[worker(&[(60, 97, 3, DOWN)])], 0);
    assert_eq!(
        (kind(&lag), lag.failure.unwrap().summary.as_str()),
        (None, "connect (transient)")
    );
}

#[test]
fn a_majority_of_failures_is_failing_although_some_calls_succeed() {
    let lag = report_with("failing", "wait 2", &[worker(&[(60, 4, 6, DOWN)])], 0);
    assert!(!lag.nothing_succeeds);
    assert!(
        lag.reason
            .starts_with("60% of the last 300 calls failed: connect (transient)")
    );
}

#[test]
fn earlier_successes_do_not_hide_the_start_of_an_outage() {
    let lag = report_with(
        "failing",
        "wait 2",
        &[worker(&[(60, 5_000, 0, DOWN), (1, 0, 64, DOWN)])],
        3,
    );
    assert!(
        lag.reason
            .starts_with("the last 64 calls failed: connect (transient)")
    );
    assert!(problems::of(&lag)[0].hint.as_ref().unwrap().ends_with(URL));
}

#[test]
fn the_cause_stays_visible_between_the_probes_of_an_open_breaker() {
    let probes = worker(&[(1, 0, 64, DOWN), idle(299), (1, 0, 1, DOWN), idle(299)]);
    let lag = report_with(
        "failing",
        "trip failing, write source 9 0, wait 2",
        &[probes],
        0,
    );
    assert_eq!(
        (lag.state, kind(&lag)),
        (PipelineState::BreakerOpen, Some(ProblemKind::Failing))
    );
    assert_eq!(lag.failure.unwrap().reason, "connect");
}

#[test]
fn the_old_failures_of_an_idle_worker_do_not_outweigh_the_calls_of_another() {
    let workers = [
        worker(&[(1, 0, 9_000, REJECTED), idle(120)]),
        worker(&[(60, 9, 1, DOWN)]),
    ];
    let lag = report("write retry.2d 5 0, wait 2", &workers, 0);
    assert_eq!(
        (lag.exit_code, lag.failure.unwrap().reason.as_str()),
        (0, "connect")
    );
}

#[test]
fn the_most_frequent_failure_is_that_of_all_workers_together() {
    let both = worker(&[(1, 0, 5, DOWN), (1, 0, 4, REJECTED)]);
    let one = worker(&[(1, 0, 3, REJECTED)]);
    let failure = most_frequent(&[&both, &one]).unwrap();
    assert_eq!((failure.reason.as_str(), failure.count), ("http-422", 7));
}

#[test]
fn a_redacted_report_has_neither_the_text_nor_the_url_of_the_handler() {
    let pipelines = vec![report_with(
        "failing",
        "wait 2",
        &[worker(&[(1, 0, 20, DOWN)])],
        0,
    )];
    let lag = Lag::new("shop".to_owned(), 2.0, pipelines);
    let has = |lag: &Lag| {
        ["no tax rate", URL, "connect"].map(|text| json!(lag).to_string().contains(text))
    };
    assert_eq!(has(&lag), [true, true, true]);
    assert_eq!(has(&lag.redacted()), [false, false, true]);
}

#[test]
fn a_breaker_is_off_only_if_its_worker_reports_none_and_it_is_closed() {
    let topology = Topology::compile(
        include_str!("../../../../../topology/minimal.toml"),
        "f",
        &Process,
    )
    .unwrap();
    let is_off = |heartbeat| {
        let live = [(
            "0/0".to_owned(),
            Arc::new(serde_json::from_value::<Heartbeat>(heartbeat).unwrap()),
        )];
        let lag = LiveWorkers::of(&live).report(
            &topology.pipelines[0],
            &OffsetSnapshot::default(),
            Timestamp::from_millis(0),
        );
        lag.workers[0].breaker_off
    };
    assert!(is_off(json!({ "breaker": "closed", "has_breaker": false })));
    assert!(!is_off(json!({ "breaker": "closed", "has_breaker": true })));
    assert!(!is_off(
        json!({ "breaker": "token-unreadable", "open": true, "has_breaker": false })
    ));
}

#[test]
fn a_worker_that_keeps_up_by_retrying_every_record_is_failing() {
    let mut calls = worker(&[(20, 0, 50, DOWN)]);
    calls.failures[0].url = None;
    let lag = report_with(
        "failing",
        "write retry.2d 5 0, arrive 50, failing, wait 20",
        &[calls],
        0,
    );
    assert_eq!(
        (lag.state, lag.nothing_succeeds),
        (PipelineState::Failing, true)
    );
    assert_eq!(lag.next, "redrive pending ls --pipeline pay");
}

#[test]
fn an_inherited_outage_is_critical_while_retries_wait() {
    let outage = |steps| {
        let mut lag = after(steps).lag;
        let heartbeat = serde_json::from_value(json!({ "outage": true })).unwrap();
        lag.workers = vec![WorkerReport::new("0/0", vec![0], &heartbeat)];
        judge(&mut lag, None);
        (lag.exit_code == 1).then_some(lag.reason)
    };
    let reason = outage("write retry.2d 5 0, wait 2").unwrap();
    assert!(reason.ends_with("records keep their attempts until calls succeed"));
    assert_eq!(outage("wait 2"), None);
}

#[test]
fn the_failures_of_a_teams_own_consumer_are_no_problem() {
    let failures = [worker(&[(60, 0, 5, DOWN)])];
    let lag = report_with(
        "failing",
        "consumer, write retry.2d 5 0, wait 2",
        &failures,
        0,
    );
    assert_eq!((kind(&lag), lag.nothing_succeeds), (None, false));
}
