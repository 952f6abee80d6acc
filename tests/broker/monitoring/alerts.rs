//! Unit tests of the alerts, run by `promtool`.
//!
//! Every case starts from one scrape of a real worker with one waiting record and one recent dead
//! letter. The values stay constant, except for the series that the case changes. An alert
//! therefore cannot pass by using a series or label that no process exports. All other alerts must
//! be silent at every minute of a case.

use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::prometheus::{promtool, samples};
use super::run::{Run, page_with_sources};
use super::{RULES, alerts_of, between, path, read};

/// `SELECTOR VALUES`, with one value per minute in `promtool` notation: `1x3` is four samples of 1,
/// and `0+60x20` rises by 60 a minute.
type Changes = &'static [&'static str];

/// The length of a case.
const MINUTES: u32 = 20;

/// The alert, the minute at which it starts firing, and the changes that cause it.
#[rustfmt::skip]
const FIRING: &[(&str, u32, Changes)] = &[
    ("RecordsLost", 3, &["pipeline_condition{state=LOST} 0x2 1x20"]),
    ("RetentionRisk", 2, &["pipeline_condition{state=RETENTION_RISK|PAUSED} 1x20"]),
    ("Stopped", 2, &["pipeline_condition{state=STOPPED|STALLED} 1x20"]),
    ("MetricsGone", 8, &["build_info 1x2 stale"]),
    ("Blocked", 5, &["pipeline_condition{state=BLOCKED|STALLED} 1x20"]),
    ("Stalled", 2, &["pipeline_condition{state=STALLED} 1x20"]),
    ("LsoStuck", 2, &["pipeline_condition{state=LSO_STUCK} 1x20"]),
    ("BreakerOpen", 3, &["breaker_state{state=failing} 1x20", "pipeline_condition{state=PAUSED} 1x20"]),
    ("BreakerOpen", 3, &["breaker_state{state=dead-letter-flood} 1x20", "pipeline_condition{state=PAUSED} 1x20"]),
    ("NothingSucceeds", 2, &["consecutive_failures 2000x20"]),
    ("NothingSucceeds", 7, &["consecutive_failures 0+2x20"]),
    ("InvariantBroken", 0, &["invariant_violations_total{id=R1} 1 stale"]),
    ("EvidenceExpires", 3, &["case_evidence_expires_seconds 172920-60x20"]),
    ("EvidenceExpires", 0, &["case_evidence_expires_seconds -60-60x20"]),
    ("EvidenceLost", 3, &["cases{state=evidence-lost} 0x2 1x20"]),
    ("CaseTooOld", 3, &["case_oldest_seconds{state=open} 259080+60x20"]),
    ("DueLagHigh", 5, &["due_lag_seconds{lane=replay} 121x20", "pipeline_condition{state=BEHIND} 1x20"]),
    ("DueLagHigh", 5, &["due_lag_seconds{lane=source} 121x20", "pipeline_condition{state=BEHIND} 1x20"]),
    ("SourceTrouble", 5, &["source_topics_in_trouble 1x20"]),
    ("SourceTrouble", 5, &["source_topics 0x20"]),
    ("PartyFailing", 2, &["problem{kind=tenant-failing} 1x20"]),
    ("HandlerDegraded", 10, &["problem{kind=failing} 1x20", "consecutive_failures 0x20"]),
    ("HandlerDegraded", 10, &["problem{kind=failing} 1x20", "consecutive_failures 0 2 0 1 0 3 0 2 0 1 0 2 0 1 0 3 0 2 0 1 0"]),
    ("HandlerDegraded", 10, &["problem{kind=handler-slow} 1x20", "problem{kind=failing} 0x20", "consecutive_failures 0x20"]),
    ("KeyStopped", 3, &["stopped_keys 0x2 1x20"]),
    ("LatenessHigh", 11, &[
        "delivery_lateness_seconds_bucket{lane=retry.30m,le=30} 0+98x20",
        "delivery_lateness_seconds_bucket{lane=retry.30m,le=300|3600|36000|+Inf} 0+100x20",
    ]),
    ("DeadLetterRate", 6, &["records_total{fate=emit} 0+98x20", "records_total{fate=dead-letter} 0+2x20"]),
    ("DeadLetterRate", 8, &["records_total{lane=source,fate=dead-letter} 0x2 1x20"]),
    ("WorkerNotReady", 5, &["ready 0x20"]),
    ("ProducerReinits", 8, &["producer_reinits_total{cause=fenced} 0x2 6x20"]),
    ("RestoreSlow", 5, &["tasks{state=restoring} 1x20"]),
    ("LagNotMeasured", 5, &["pipeline_condition{state=UNKNOWN} 1x20"]),
    ("LagNotMeasured", 8, &["lag_refreshed_timestamp_seconds 0x20"]),
    ("LagNotMeasured", 5, &["unacknowledged_lost_records stale"]),
];

/// Situations that come close to an alert but must fire none.
#[rustfmt::skip]
const SILENT: &[(&str, Changes)] = &[
    ("a restart", &[
        "pipeline_condition{state=STOPPED|STALLED|LSO_STUCK} 0 1 1 0x20", "build_info 1 stale _ _ 1x20",
        "ready 0x3 1x20", "tasks{state=restoring} 1x3 0x20",
    ]),
    ("a short outage of the brokers", &[
        "pipeline_condition{state=BLOCKED|UNKNOWN} 1x3 0x20", "producer_reinits_total{cause=unknown} 0x2 4x20",
    ]),
    ("a wait for max-open", &["due_lag_seconds{lane=source} 9000x20", "jobs_full_tasks 1x20"]),
    ("a pause", &["pipeline_condition{state=PAUSED|STALLED} 1x20"]),
    ("a long call within its timeout", &["due_lag_seconds 0+60x20"]),
    ("a burst", &["due_lag_seconds 600x3 119x20", "pipeline_condition{state=BEHIND} 1x20", "pipeline_condition{state=RETENTION_RISK|STALLED} 1 1 0x20"]),
    ("the breaker of a worker without tasks", &["breaker_state{state=failing} 1x20"]),
    ("a breaker that closes", &[
        "breaker_state{state=failing} 1 1 0x20", "breaker_state{state=closing} 0 0 1x20",
        "pipeline_condition{state=PAUSED} 1x20",
    ]),
    ("a short outage of the handler", &["consecutive_failures 0 500 900 0x20", "problem{kind=failing} 0 1 1 1 0x20"]),
    ("one record that keeps failing", &["consecutive_failures 9x20"]),
    ("few dead letters", &["records_total{fate=emit} 0+995x20", "records_total{fate=dead-letter} 0+5x20"]),
    ("many young cases", &["cases{state=open|claimed|replaying} 1000+1000x20", "case_oldest_seconds 258000+60x20"]),
    ("evidence that lasts", &["case_evidence_expires_seconds 174000-60x20"]),
    ("finished cases", &[
        "cases{state=recovered|failed|compensated|duplicate|stale|wont-fix|cancelled} 0+100x20", "cases{state=open} 1 0x20",
        "case_oldest_seconds 259200 stale", "case_evidence_expires_seconds 172800 stale",
    ]),
    ("few late retries", &[
        "delivery_lateness_seconds_bucket{lane=retry.30m,le=30} 0+995x20",
        "delivery_lateness_seconds_bucket{lane=retry.30m,le=300|3600|36000|+Inf} 0+1000x20",
    ]),
];

/// Alerts that fire from the start, keep firing through a rebalance in minutes 3 to 7, and resolve
/// when the case is closed in minute 9.
#[rustfmt::skip]
const BRIDGED: &[(&str, Changes)] = &[
    ("EvidenceExpires", &["case_evidence_expires_seconds 9000x2 stale _x4 9000 stale"]),
    ("EvidenceLost", &["cases{state=evidence-lost} 1x2 stale _x4 1 0x20"]),
    ("CaseTooOld", &["case_oldest_seconds 300000x2 stale _x4 300000 stale"]),
    ("KeyStopped", &["stopped_keys 1x2 0x4 1 0x20"]),
];

const A_DAY_OF_WAITING: Changes = &[
    "waiting_records{lane=retry.30m} 1000+1000x1440",
    "classic_lag_records{lane=retry.30m} 1000+1000x1440",
    "records_total{lane=source,fate=retry} 0+1000x1440",
    "next_due_seconds 90000-60x1440",
    "expires_in_seconds 90000-60x1440",
];

#[test]
fn each_alert_fires_alone_in_its_case_and_a_day_of_waiting_fires_none() {
    let scrape = healthy_scrape();
    let rules = read(RULES);
    let mut cases = vec![case(&scrape, "a day of waiting", 24 * 60, A_DAY_OF_WAITING)];
    cases.extend(
        SILENT
            .iter()
            .map(|(name, changes)| case(&scrape, name, MINUTES, changes)),
    );
    for (name, rule) in alerts_of(&rules) {
        let before = cases.len();
        // The alert must have the labels that its annotations use.
        let labels: String = between(rule, "$labels.", " ")
            .flat_map(|label| [",", label, "!=''"])
            .collect();
        let fires = format!("count(ALERTS{{alertstate='firing',alertname='{name}'{labels}}})");
        for (_, from, changes) in FIRING
            .iter()
            .filter(|(of, ..)| name.strip_prefix("Redrive") == Some(of))
        {
            let mut case = case(&scrape, name, MINUTES, changes);
            let checks = case["promql_expr_test"].as_array_mut().unwrap();
            checks.push(check(
                &fires,
                *from,
                &[json!({ "labels": "{}", "value": 1 })],
            ));
            checks.extend(from.checked_sub(1).map(|minute| check(&fires, minute, &[])));
            cases.push(case);
        }
        assert!(cases.len() > before, "{name} has no case in which it fires");
    }
    assert_eq!(
        cases.len(),
        1 + SILENT.len() + FIRING.len(),
        "a case names no alert"
    );

    for (name, changes) in BRIDGED {
        let mut case = case(&scrape, &format!("Redrive{name}"), MINUTES, changes);
        let checks = case["promql_expr_test"].as_array_mut().unwrap();
        let fires = "count(ALERTS{alertstate='firing'})";
        checks.extend(
            (0..9).map(|minute| check(fires, minute, &[json!({ "labels": "{}", "value": 1 })])),
        );
        checks.push(check(fires, MINUTES, &[]));
        cases.push(case);
    }

    let file = NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        json!({ "rule_files": [path(RULES)], "tests": cases }).to_string(),
    )
    .unwrap();
    promtool(
        &[
            "check",
            "rules",
            "--lint-fatal",
            path(RULES).to_str().unwrap(),
        ],
        "",
    );
    promtool(&["test", "rules", file.path().to_str().unwrap()], "");
}

fn healthy_scrape() -> String {
    let run = Run::new();
    run.send([("down", "1", "waits"), ("bad", "1", "is a dead letter")]);
    let _worker = run.work();
    let mut scrape = run.scrape_with(&[
        "pipeline_state{state=WAITING}",
        "next_due_seconds{lane=retry.30m}",
        "expires_in_seconds{lane=retry.30m}",
        "case_oldest_seconds{state=open}",
        "case_evidence_expires_seconds",
        "tasks{state=running}",
        "breaker_state",
        "consecutive_failures",
        "ready",
        "problem{kind=dead-letters}",
    ]);
    // A healthy worker has no series for these problems, so they get the labels of another problem.
    let is_problem =
        |line: &&str| line.starts_with("redrive_problem{") && line.contains("dead-letters");
    let problem = scrape.lines().find(is_problem).unwrap();
    let problems = ["tenant-failing", "handler-slow"].map(|kind| {
        problem
            .replace("dead-letters", kind)
            .replace("} 1", "} 0\n")
    });
    scrape.extend(problems);
    // Only a pipeline with `sources` has these series.
    let (.., of_sources) = page_with_sources(&[]);
    let lines = of_sources.split_inclusive('\n');
    scrape.extend(lines.filter(|line| line.starts_with("redrive_source_topics")));
    scrape
}

/// A `promtool` test in which no alert fires except the one called `name`.
fn case(scrape: &str, name: &str, minutes: u32, changes: Changes) -> Value {
    let clock = format!("0+60x{minutes}");
    let mut changes: Vec<_> = changes
        .iter()
        .map(|change| change.split_once(' ').unwrap())
        .collect();
    changes.push(("lag_refreshed_timestamp_seconds", &clock));
    for (selector, _) in &changes {
        assert!(
            samples(scrape).any(|(series, _)| series.is(selector)),
            "{name}: a worker has no {selector}"
        );
    }
    let rules = read(RULES);
    let input = samples(scrape).filter(|(series, _)| rules.contains(series.name)).map(|(series, value)| {
        let changed = changes.iter().find(|(selector, _)| series.is(selector));
        let values = changed.map_or_else(|| format!("{value}x{minutes}"), |(_, values)| (*values).to_owned());
        let labels: String =
            series.labels.iter().flat_map(|(name, value)| [",", name, "='", value, "'"]).collect();
        json!({ "series": format!("{}{{instance='host:9400',pod='shop-0'{labels}}}", series.name), "values": values })
    });
    let others = format!("count_over_time(ALERTS{{alertstate='firing',alertname!='{name}'}}[2d])");
    json!({
        "name": name, "interval": "1m", "input_series": input.collect::<Vec<_>>(),
        "promql_expr_test": [check(&others, minutes, &[])],
    })
}

fn check(expr: &str, minute: u32, samples: &[Value]) -> Value {
    json!({ "expr": expr, "eval_time": format!("{minute}m"), "exp_samples": samples })
}
