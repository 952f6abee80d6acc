//! Uses the commands and HTTP routes of a running deployment. Checks exit codes and status codes, and notes JSON fields
//! and metrics.

use std::collections::BTreeSet;
use std::path::Path;
use std::thread;
use std::time::Duration;

use super::customers;
use super::facts::{self, Facts};
use super::release::Release;
use super::scenario::{Scenario, TOKEN, Worker};
use crate::probe::Probes;

/// Some fields appear only after a worker's next heartbeats, which come once a second.
const RECORDING_ROUNDS: usize = 10;
/// A check ends as soon as it has seen every released fact, so only a failure takes this long.
const CHECKING_ROUNDS: usize = 60;
const BETWEEN_ROUNDS: Duration = Duration::from_secs(1);
const THREADS: usize = 4;

/// Commands that change nothing, with their exit codes.
const QUERIES: [(i32, &str); 32] = [
    (0, "check"),
    (0, "check --pipeline orders --explain status=429"),
    (0, "topics plan"),
    (0, "lag"),
    (0, "status"),
    (0, "lag ack orders"),
    (0, "pause accounts"),
    (0, "resume orders"),
    (0, "dlq ls --pipeline orders --state any --show-values"),
    (0, "dlq groups --pipeline orders"),
    (0, "dlq show @0 --pipeline orders --show-values"),
    (0, "dlq export --pipeline orders --state any --show-values"),
    (0, "dlq claim @7 --pipeline orders"),
    (0, "dlq replay @7 --pipeline orders"),
    (0, "dlq edit @7 --pipeline orders --value value.txt"),
    (0, "dlq import export.jsonl --pipeline orders"),
    (0, "dlq jobs ls --pipeline orders"),
    (0, "dlq jobs show finished --pipeline orders"),
    (0, "pending ls --pipeline orders"),
    (0, "pending show retry.1h/0/0 --pipeline orders"),
    (0, "trace shop-orders/0/2 --pipeline orders"),
    (0, "resend orders --origin shop-orders/1/0-2"),
    (0, "versions gap late whole --pipeline accounts"),
    (0, "versions ls --held --pipeline accounts"),
    (0, "versions verify --pipeline accounts"),
    (
        2,
        "topics grow --pipeline accounts --partitioner java --dry-run",
    ),
    (1, "dlq show shop-orders/0/999#1 --pipeline orders"),
    (1, "dlq jobs show missing --pipeline orders"),
    (2, "dlq export"),
    (2, "lag missing"),
    (2, "check -f tokens.toml"),
    (2, "check --no-such-flag"),
];

const QUERIES_SINCE_0_2: [(i32, &str); 8] = [
    (0, "check --partitions 2"),
    (0, "topics export --partitions 2"),
    (0, "acls --role worker,operator,provisioner"),
    (0, "doctor"),
    (
        0,
        "try --pipeline orders --key a --header b=c --value accept",
    ),
    (1, "try --pipeline orders --value retry"),
    (0, "try --pipeline orders --dead-letter @7"),
    (0, "dlq jobs ls orders"),
];

const QUERIES_SINCE_0_3: [(i32, &str); 5] = [
    (0, "resume customers --tenant acme"),
    (0, "dlq ls --pipeline customers --tenant globex"),
    (0, "pending ls --pipeline customers --tenant globex"),
    (0, "versions unknown dead --pipeline customers"),
    (0, "trace customers --key unknown --since 1h --limit 5"),
];

const QUERIES_SINCE_0_4: [(i32, &str); 3] = [
    (0, "failover --pipeline orders"),
    (0, "dlq ls --source-topic shop-customers"),
    (0, "pending ls --pipeline customers --lane deferred"),
];

/// Routes of `http.listen`, with their status codes.
const PUBLIC: [(u16, &str); 9] = [
    (200, "GET /live"),
    (200, "GET /ready"),
    (200, "GET /"),
    (200, "GET /lag"),
    (200, "HEAD /events"),
    (200, "GET /scale/orders"),
    (404, "GET /scale/missing"),
    (200, "GET /metrics"),
    (200, "GET /metrics/process"),
];

/// Requests to `http.admin-listen` that change nothing.
const ADMIN: [(u16, &str, &str); 16] = [
    (200, "GET /", ""),
    (200, "GET /lag", ""),
    (200, "HEAD /events", ""),
    (200, "GET /session", ""),
    (
        200,
        "POST /session",
        r#"{"token": "compatibility-test-token"}"#,
    ),
    (200, "DELETE /session", ""),
    (
        200,
        "POST /dlq/orders/ls",
        r#"{"filter": {"state": "any"}, "rows": 20, "values": true}"#,
    ),
    (200, "POST /dlq/orders/groups", r#"{"filter": {}}"#),
    (
        200,
        "POST /dlq/orders/show",
        r#"{"case": "@0", "values": true}"#,
    ),
    (
        200,
        "POST /dlq/orders/claim",
        r#"{"filter": {"cases": ["@7"]}, "lease": "1h"}"#,
    ),
    (
        200,
        "POST /dlq/orders/replay",
        r#"{"filter": {"cases": ["@7"]}, "options": {"rate": "20/s"}}"#,
    ),
    (
        200,
        "POST /dlq/orders/edit",
        r#"{"case": "@7", "value": "corrected"}"#,
    ),
    (200, "GET /dlq/orders/jobs", ""),
    (200, "GET /dlq/orders/jobs/finished", ""),
    (404, "GET /dlq/orders/jobs/missing", ""),
    (400, "POST /dlq/orders/ls", r#"{"rows": "many"}"#),
];

const ADMIN_SINCE_0_2: [(u16, &str, &str); 3] = [
    (200, "POST /dlq/orders/select", r#"{"filter": {}}"#),
    (200, "POST /dlq/orders/export", r#"{"filter": {}}"#),
    (200, "POST /dlq/orders/ls", r#"{"filter": {}, "rows": 1}"#),
];

/// A sample of `/api/v1`. The offline test compares all its routes with the released OpenAPI document.
#[rustfmt::skip]
const ADMIN_SINCE_0_3: [(u16, &str, &str); 9] = [
    (200, "HEAD /api/v1/openapi.json", ""),
    (200, "HEAD /api/v1/lag", ""),
    (200, "GET /api/v1/session", ""),
    (200, "GET /api/v1/pipelines/customers/tenants", ""),
    (200, "POST /api/v1/pipelines/customers/pause", r#"{"tenant": "globex"}"#),
    (200, "POST /api/v1/pipelines/customers/search", r#"{"text": "dead"}"#),
    (200, "POST /api/v1/pipelines/customers/waiting/list", r#"{"filter": {"tenant": "globex"}}"#),
    (200, "POST /api/v1/pipelines/accounts/keys/list", "{}"),
    (404, "GET /api/v1/pipelines/missing/history", ""),
];

const ADMIN_SINCE_0_4: [(u16, &str, &str); 1] =
    [(200, "POST /api/v1/pipelines/customers/audit/list", "{}")];

/// Creates the pipelines that [`exercise`] needs for `release`.
pub fn scenario(release: Release, binary: &Path, app: &str) -> Scenario {
    if release >= Release::V0_3 {
        Scenario::edited(binary, app, "1h", customers::added_to)
    } else {
        Scenario::new(binary, app, "1h")
    }
}

/// Runs the whole scenario with the commands and routes that `release` has.
///
/// A query is repeated until it shows the `released` facts, or for all rounds when there are none yet.
/// `snapshot` is called twice, at points where the topics and offsets hold the most kinds of state.
pub fn exercise(
    scenario: &Scenario,
    release: Release,
    released: Option<&Facts>,
    mut snapshot: impl FnMut(),
) -> Facts {
    let worker = scenario.start_worker(0);
    scenario.process_first_records();
    thread::scope(|scope| {
        if release >= Release::V0_3 {
            scope.spawn(|| customers::leave_work(scenario, &worker));
        }
        scenario.work_on_cases();
    });
    let _replay = scenario.start_unfinished_replay();
    scenario.leave_records_waiting();
    change_cases(scenario, &worker.admin);
    let pause = scenario.run(0, "pause orders --ticket OPS-3 --yes");

    let export = scenario
        .command("dlq export @7 --pipeline orders --show-values")
        .output()
        .unwrap();
    std::fs::write(
        scenario.directory.path().join("export.jsonl"),
        export.stdout,
    )
    .unwrap();
    std::fs::write(scenario.directory.path().join("value.txt"), "corrected").unwrap();
    query(scenario, &worker, release, released);
    snapshot();

    let request = pause[0]["answers"][0]["request"]
        .as_str()
        .expect("the id of a request");
    let answer = scenario
        .command(&format!("answer {request} --pipeline orders --output json"))
        .output()
        .unwrap();
    assert!(answer.status.success(), "{answer:?}");
    scenario.note_json("answer", &String::from_utf8(answer.stdout).unwrap());
    scenario.run(0, "resume orders --yes");
    scenario.run(0, "pending expedite retry.1h/0/0 --pipeline orders --yes");
    scenario.run(0, "pending cancel retry.1h/1/0 --pipeline orders --yes");
    scenario.run(0, "versions skip gap --to 2 --pipeline accounts --yes");
    steer_job(scenario, &worker.admin);
    note_stored(scenario);
    snapshot();
    assert_eq!(worker.process.stop().unwrap().code(), Some(0));
    scenario.facts.lock().unwrap().clone()
}

fn change_cases(scenario: &Scenario, admin: &Probes) {
    thread::scope(|scope| {
        scope.spawn(|| {
            scenario.run(0, "dlq claim @8 --pipeline orders --yes");
            scenario.run(1, "dlq claim @8 --pipeline orders --by grace --yes");
            scenario.run(0, "dlq release @8 --pipeline orders --yes");
        });
        scope.spawn(|| {
            scenario.run(
                0,
                "dlq close @9 --pipeline orders --as failed --note mistake --yes",
            );
            scenario.run(0, "dlq reopen @9 --pipeline orders --yes");
        });
        let close = r#""as": "failed", "note": "mistake", "#;
        for (action, more) in [
            ("claim", ""),
            ("release", ""),
            ("close", close),
            ("reopen", ""),
        ] {
            let body = format!(r#"{{"filter": {{"cases": ["@10"]}}, {more}"yes": true}}"#);
            request(
                scenario,
                admin,
                200,
                &format!("POST /dlq/orders/{action}"),
                &body,
            );
        }
    });
}

fn steer_job(scenario: &Scenario, admin: &Probes) {
    let job = "POST /dlq/orders/jobs/unfinished";
    scenario.run(0, "dlq jobs rate unfinished 1/2m --pipeline orders");
    request(
        scenario,
        admin,
        200,
        &format!("{job}/rate"),
        r#"{"rate": "1/3m"}"#,
    );
    scenario.run(0, "dlq jobs resume unfinished --pipeline orders");
    request(scenario, admin, 200, &format!("{job}/pause"), "{}");
    request(scenario, admin, 200, &format!("{job}/resume"), "{}");
    request(scenario, admin, 200, &format!("{job}/cancel"), "{}");
    request(scenario, admin, 409, &format!("{job}/go-on"), "{}");
}

fn query(scenario: &Scenario, worker: &Worker, release: Release, released: Option<&Facts>) {
    let mut queries = QUERIES.to_vec();
    let mut admin = ADMIN.to_vec();
    if release >= Release::V0_2 {
        queries.extend(QUERIES_SINCE_0_2);
        admin.extend(ADMIN_SINCE_0_2);
    }
    if release >= Release::V0_3 {
        queries.extend(QUERIES_SINCE_0_3);
        admin.extend(ADMIN_SINCE_0_3);
    }
    if release >= Release::V0_4 {
        queries.extend(QUERIES_SINCE_0_4);
        admin.extend(ADMIN_SINCE_0_4);
    }
    for round in 0..released.map_or(RECORDING_ROUNDS, |_| CHECKING_ROUNDS) {
        let is_open = |subject: &str| match released {
            _ if round == 0 => true,
            None => matches!(subject, "lag" | "status") || subject.starts_with("GET /"),
            Some(released) => {
                let seen = scenario.facts.lock().unwrap();
                released
                    .get(subject)
                    .is_some_and(|facts| !facts.is_subset(&seen[subject]))
            }
        };
        let commands: Vec<_> = queries.iter().filter(|(_, line)| is_open(line)).collect();
        let public = PUBLIC
            .iter()
            .map(|&(status, line)| (&worker.public, status, line, ""));
        let admin = admin
            .iter()
            .map(|&(status, line, body)| (&worker.admin, status, line, body));
        let requests: Vec<_> = public
            .chain(admin)
            .filter(|(.., line, body)| is_open(&subject(line, body)))
            .collect();
        if commands.is_empty() && requests.is_empty() {
            return;
        }
        if round > 0 {
            thread::sleep(BETWEEN_ROUNDS);
        }
        // Commands mostly wait for the broker, so several run at once.
        thread::scope(|scope| {
            for first in 0..THREADS {
                let share = commands.iter().skip(first).step_by(THREADS);
                scope
                    .spawn(move || share.for_each(|(code, line)| run_query(scenario, *code, line)));
            }
            requests
                .iter()
                .for_each(|(to, status, line, body)| request(scenario, to, *status, line, body));
        });
    }
}

fn run_query(scenario: &Scenario, code: i32, line: &str) {
    if matches!((code, line), (0, "lag" | "status")) {
        scenario.run_report(line);
    } else if line.starts_with("topics grow") {
        // Releases up to 0.4.0 refuse beside any worker. All refuse this count.
        scenario.run_with(code, line, &["--partitions=9"]);
    } else {
        scenario.run(code, line);
    }
}

fn subject(line: &str, body: &str) -> String {
    format!("{line} {body}").trim_end().to_owned()
}

fn request(scenario: &Scenario, listener: &Probes, status: u16, line: &str, body: &str) {
    let headers = format!("Authorization: Bearer {TOKEN}\r\nContent-Type: application/json\r\n");
    let response = listener
        .call(line, &headers, &scenario.expand(body))
        .expect(line);
    let subject = subject(line, body);
    assert_eq!(
        response.status, status,
        "status of `{subject}`: {}",
        response.text
    );
    if response.text.starts_with('{') {
        scenario.note_json(&subject, &response.text);
    } else if line.contains("/metrics") {
        scenario
            .facts
            .lock()
            .unwrap()
            .entry(subject)
            .or_default()
            .extend(facts::of_metrics(&response.text));
    }
}

/// Other programs read the audit topic, and the headers of outputs and dead letters.
fn note_stored(scenario: &Scenario) {
    for line in scenario.kafka.read(scenario.topology.audit.name.as_str()) {
        scenario.note_json("audit topic", str::from_utf8(&line.value.unwrap()).unwrap());
    }
    let orders = scenario.pipeline("orders");
    let topics = [
        ("output", orders.output.as_ref().unwrap()),
        ("dead letter", &orders.dead_letter.name),
    ];
    for (kind, topic) in topics {
        let headers = scenario
            .kafka
            .read(topic.as_str())
            .into_iter()
            .flat_map(|record| record.headers);
        let names: BTreeSet<_> = headers.map(|(name, _)| name).collect();
        scenario
            .facts
            .lock()
            .unwrap()
            .insert(format!("{kind} headers"), names);
    }
}
