//! Random mixes of causes, and what a reader without a history of its own sees.

use std::collections::BTreeSet;

use serde_json::json;

use super::after;
use super::traffic::Random;
use super::world::World;
use crate::lag::problems::{Problem, ProblemKind, Severity, rank};

const SEEDS: u64 = 60;

/// 100 calls a second, of which 1% fail.
fn busy(seed: u64) -> World {
    after(&format!(
        "timeout 30, arrive 10, traffic, load 100 1 {seed}, wait 60"
    ))
}

fn problems(world: &World) -> Vec<Problem> {
    rank(std::slice::from_ref(&world.lag))
}

fn cards(world: &World) -> BTreeSet<String> {
    let causes = problems(world)
        .into_iter()
        .filter(|problem| problem.caused_by.is_none());
    causes.map(|problem| problem.id).collect()
}

/// The step that starts a cause, and the id of its card. Each affects at least 10% of the calls.
fn cause(kind: u64, random: &mut Random) -> (String, String) {
    let mut party = |kind: &str, parties: u64| {
        let number = random.below(parties);
        let share = 10 * parties + random.below(101 - 10 * parties);
        let id = match kind {
            "server" => number.to_string(),
            _ => format!("{kind}-{number}"),
        };
        (
            format!("fail {kind}-{number} {share} 503"),
            format!("pay/{kind}-failing/{id}"),
        )
    };
    match kind {
        0 => party("tenant", 6),
        1 => party("topic", 4),
        2 => party("server", 4),
        3 => (
            format!("fail all {} 502", 10 + random.below(51)),
            "pay/failing".to_owned(),
        ),
        _ => (
            format!("latency {}", 200 + random.below(3_000)),
            "pay/handler-slow".to_owned(),
        ),
    }
}

/// The id of a server has a hash of its index.
fn without_server(ids: BTreeSet<String>) -> Vec<String> {
    let shorten = |id: String| match id.rsplit_once('/') {
        Some((kind @ "pay/server-failing", _)) => kind.to_owned(),
        _ => id,
    };
    ids.into_iter().map(shorten).collect()
}

#[test]
fn each_cause_has_one_steady_card_from_soon_after_its_start_until_soon_after_its_end() {
    for seed in 1..=SEEDS {
        let mut random = Random(seed);
        let kinds = BTreeSet::from_iter((0..=random.below(3)).map(|_| random.below(5)));
        let (steps, ids): (Vec<_>, BTreeSet<_>) = kinds
            .into_iter()
            .map(|kind| cause(kind, &mut random))
            .unzip();
        let steps = steps.join(", ");
        let mut world = busy(seed);
        world.play(&format!("{steps}, wait 30"));
        let named = cards(&world);
        assert_eq!(
            without_server(named.clone()),
            without_server(ids),
            "seed {seed}: {steps}"
        );
        for _ in 0..45 {
            world.play("wait 2");
            assert_eq!(cards(&world), named, "seed {seed}: {steps}");
        }
        world.play("heal, wait 60");
        assert_eq!(cards(&world), BTreeSet::new(), "seed {seed}: {steps}");
    }
}

#[test]
fn hours_with_bursts_deploys_and_retries_raise_nothing() {
    let mut world = busy(1);
    for round in 0..12 {
        let calls = [2, 20, 400][round % 3];
        let latency = [20, 25, 50][round % 3];
        let phases = [
            (format!("load {calls} 1 {round}, latency {latency}"), 120),
            (format!("load 10 1 {round}, latency 20"), 480),
            ("go-on".to_owned(), 10),
        ];
        for (steps, seconds) in phases {
            world.play(&steps);
            for _ in 0..seconds / 2 {
                world.play("wait 2");
                assert_eq!(cards(&world), BTreeSet::new(), "round {round}: {steps}");
            }
        }
    }
}

#[test]
fn a_minority_of_failed_calls_is_a_problem_with_its_share_and_changes_no_exit_code() {
    let mut world = busy(1);
    world.play("fail all 30 503, wait 40");
    let problem = problems(&world).remove(0);
    assert!(problem.severity == Severity::Warning && world.lag.exit_code == 0);
    assert_eq!(problem.example.unwrap().reason, "http-503");
    let explanation = problem.explanation.unwrap();
    assert!(
        explanation.contains("% of the last 3000 calls failed"),
        "{explanation}"
    );
}

#[test]
fn a_slow_handler_has_its_latency_before_and_now_and_explains_the_backlog() {
    let mut world = busy(1);
    world.play("latency 2500, handle 2, wait 90");
    let all = problems(&world);
    assert_eq!(
        all[0].explanation.as_deref(),
        Some("a call takes 2.5 s, and usually 20 ms; check the handler and its dependencies")
    );
    assert_eq!(all[1].kind, ProblemKind::Behind);
    assert_eq!(all[1].caused_by.as_ref(), Some(&all[0].id));
}

#[test]
fn a_backlog_without_a_cause_says_so_with_the_numbers() {
    let mut world = busy(1);
    world.play("handle 2, wait 90");
    let explanation = problems(&world).remove(0).explanation.unwrap();
    assert!(
        explanation.contains("no known cause fits (10.0 records/s arrive")
            && explanation.ends_with("20 ms for a call)"),
        "{explanation}"
    );
}

#[test]
fn deferred_records_behind_a_predecessor_explain_a_backlog_and_held_ones_do_not() {
    let mut world = busy(1);
    world.play("handle 2, wait 90");
    for (place, cause) in [
        ("held", "no known cause"),
        ("deferred", "behind an earlier"),
    ] {
        let reasons = json!({ place: { "predecessor": 4 } });
        world.lag.wait_reasons = serde_json::from_value(reasons).unwrap();
        let explanation = problems(&world).remove(0).explanation.unwrap();
        assert!(explanation.contains(cause), "{explanation}");
    }
}

#[test]
fn an_open_circuit_breaker_is_an_effect_of_the_failures_which_keep_their_advice() {
    let mut world = busy(1);
    world.play("fail all 100 401, wait 4, trip failing, wait 60");
    let all = problems(&world);
    assert_eq!(cards(&world), BTreeSet::from(["pay/failing".to_owned()]));
    let hint = all[0].hint.as_ref().unwrap();
    assert!(
        hint.contains("check the credentials; check the handler at "),
        "{hint}"
    );
    assert_eq!(all[1].kind, ProblemKind::BreakerOpen);
}

#[test]
fn a_failing_tenant_that_is_paused_has_only_the_card_of_the_pause() {
    let mut world = busy(1);
    world.play("fail tenant-2 100 503, wait 30, paused-tenant tenant-2 40, wait 4");
    let paused = "pay/tenant-paused/tenant-2".to_owned();
    assert_eq!(cards(&world), BTreeSet::from([paused]));
}

#[test]
fn a_reader_that_has_just_started_shows_the_same_problems_with_the_same_times() {
    for steps in [
        "peer, wait 60",
        "fail all 20 503, wait 40, heal, fail all 3 503, wait 40",
        "fail tenant-1 60 503, wait 60",
        "sources a, write a 5 0, wait 4, open a, write a 100 0, wait 70",
    ] {
        let mut world = busy(2);
        world.play(steps);
        let seen = |world: &World| {
            Vec::from_iter(
                problems(world)
                    .into_iter()
                    .map(|problem| (problem.id, problem.since)),
            )
        };
        let watched = seen(&world);
        assert!(!watched.is_empty(), "{steps}");
        world.play("new-reader, wait 2");
        assert_eq!(seen(&world), watched, "{steps}");
    }
}

#[test]
fn an_open_transaction_in_a_source_topic_has_its_records_and_its_topic() {
    let world = after("sources a, write a 5 0, wait 4, open a, write a 100 0, wait 70");
    let problem = problems(&world).remove(0);
    assert_eq!(problem.records, Some(100));
    assert_eq!(problem.actions[0].source_topic.as_deref(), Some("a"));
}

/// Successes and failures.
type Calls = [u64; 2];

/// The kinds of the problems of workers, each with its calls and those of its parties.
fn of_workers(workers: &[(Calls, &[(&str, Calls)])]) -> Vec<String> {
    let mut world = after("wait 4");
    for (number, ([succeeded, failed], parties)) in workers.iter().enumerate() {
        let party = |(name, [succeeded, failed]): &(&str, [u64; 2])| {
            let (kind, name) = name.split_once(' ').unwrap();
            json!({ "subject": { kind: name }, "succeeded": succeeded, "failed": failed })
        };
        let heartbeat = json!({
            "recent": { "succeeded": succeeded, "failed": failed, "age": 0 },
            "parties": Vec::from_iter(parties.iter().map(party)),
        });
        world.hear(&format!("pay/{}/0", number + 1), &heartbeat);
    }
    world.play("wait 2");
    Vec::from_iter(
        problems(&world)
            .iter()
            .map(|problem| problem.kind.as_str().to_owned()),
    )
}

#[test]
fn failures_of_a_party_that_has_nearly_all_calls_are_the_pipelines() {
    let parties = [("tenant a", [2_079, 891])];
    assert_eq!(of_workers(&[([2_109, 891], &parties)]), ["failing"]);
}

#[test]
fn the_failures_of_one_worker_are_not_blamed_on_its_parties() {
    let parties = [("tenant a", [525, 225]), ("tenant b", [525, 225])];
    let workers = [([1_050, 450], &parties[..]), ([1_500, 0], &[])];
    assert_eq!(of_workers(&workers), ["failing"]);
}

#[test]
fn a_tenant_with_its_own_topic_hides_no_second_cause() {
    let parties = [("tenant a", [0, 900]), ("topic a", [0, 900])];
    let kinds = of_workers(&[([1_680, 1_320], &parties)]);
    assert_eq!(kinds.last().unwrap(), "failing");
}
