//! Replay jobs: dry runs, rate limits and stop conditions.

use std::thread::sleep;
use std::time::Duration;

use rdkafka::message::{Header, OwnedHeaders};
use redrive_core::record::class::Class;
use serde_json::{Value, json};

use super::incident::{Incident, NONE_FAILS, assert_contains, spawn};
use crate::fixture::origin_of;
use crate::handler::now;
use crate::process::eventually;
use crate::support::Kafka;

fn number(value: &Value) -> u64 {
    value
        .as_u64()
        .unwrap_or_else(|| panic!("no number: {value}"))
}

#[test]
fn a_replay_does_what_its_dry_run_showed() {
    let incident = Incident::begin(3, |draft| {
        draft
            .tiers(&["300ms"])
            .retry("unknown", "'dead-letter'")
            .key("dead-letter.max-replays", "1")
    });
    incident.set_failures(|value| {
        Some(if value == "order-1" {
            Class::Unknown
        } else {
            Class::Permanent
        })
    });
    incident.send_dead_letters(40);
    assert_contains(&incident.run(2, "dlq replay"), &["--all"]);
    assert_contains(
        &incident.run(1, "dlq replay --all"),
        &["`unknown`", "--verified"],
    );
    let dead_again = incident.json(1, "dlq replay --key order-2 --ticket OPS-1 --yes");
    assert_eq!(dead_again["results"], json!({ "failed": 1 }));
    incident.run(0, "dlq claim --key order-3 --by ada --yes");

    incident.set_failures(NONE_FAILS);
    let replay = "dlq replay --all --verified --limit 30 --to retry.300ms --ticket OPS-2";
    let dry = incident.json(0, replay);
    assert_eq!(
        (&dry["to_send"], &dry["left_out"]),
        (
            &json!(30),
            &json!({ "claimed": 1, "max-replays": 1, "limit": 8 })
        )
    );
    assert!(incident.calls().is_empty());
    let report = incident.json(0, &format!("{replay} --expect recovered=30 --yes"));
    assert_eq!(
        (&report["sent"], &report["left_out"]),
        (&dry["to_send"], &dry["left_out"])
    );
    assert_eq!(
        incident.states(),
        json!({ "recovered": 30, "failed": 1, "claimed": 1, "open": 9 })
    );
    assert_eq!(incident.fixture.outputs().len(), 30);
    assert_eq!(
        Kafka::shared().count(incident.fixture.pipeline.tiers[0].topic.name.as_str()),
        30
    );
    assert_eq!(
        Kafka::shared().count(incident.fixture.source()),
        40,
        "the source is not rewritten, so other groups see no duplicates"
    );

    let of_two = incident.lines(0, "dlq ls --key order-2 --state any");
    assert!(
        of_two[0]["case"].as_str().unwrap().ends_with("#2") && of_two[0]["replays"] == 1,
        "{of_two:?}"
    );
    let stable_headers = |line: &Value| {
        let is_stable = |header: &&Value| {
            [
                "event-id",
                "operation-id",
                "first-attempt-at",
                "first-failed-at",
            ]
            .iter()
            .any(|name| header[0] == format!("redrive-{name}"))
        };
        line["headers"]
            .as_array()
            .unwrap()
            .iter()
            .filter(is_stable)
            .cloned()
            .collect::<Vec<_>>()
    };
    assert_eq!(
        (
            stable_headers(&of_two[0]),
            stable_headers(&of_two[0]).len(),
            &of_two[0]["attempts"]
        ),
        (stable_headers(&of_two[1]), 4, &json!(1))
    );
    let unexpected = incident.run(
        1,
        "dlq replay --all --verified --ticket OPS-3 --expect recovered=9 --yes",
    );
    assert_contains(&unexpected, &["9 recovered were expected, and there are 8"]);
}

#[test]
fn failures_stop_a_replay_within_one_batch_or_after_the_canary() {
    let incident = Incident::begin(2, |draft| draft);
    incident.send_dead_letters(1_000);
    let canary = incident.json(1, "dlq replay --all --canary 10 --ticket OPS-1 --yes");
    assert_eq!(
        (&canary["state"], &canary["sent"]),
        (&json!("stopped"), &json!(10))
    );
    assert_eq!(
        Kafka::shared().count(incident.fixture.pipeline.replay.name.as_str()),
        10
    );

    for (id, threshold, failures) in [
        ("count", "--stop-after-failures 5", 5),
        ("rate", "--stop-at-failure-rate 3%", 3),
    ] {
        incident.set_failures(|value| value.ends_with('0').then_some(Class::Permanent));
        let before = incident.fixture.outputs().len();
        let report = incident.json(
            1,
            &format!(
                "dlq replay --all {threshold} --batch 20 --replay-id {id} --ticket OPS-2 --yes"
            ),
        );
        let sent = number(&report["sent"]);
        let failed = number(&report["results"]["failed"]);
        let copies = Kafka::shared().read(incident.fixture.pipeline.replay.name.as_str());
        let mut copies: Vec<_> = copies
            .into_iter()
            .filter(|copy| copy.text("redrive-replay-id") == id)
            .collect();
        copies.sort_by_key(|copy| copy.timestamp);
        let mut failing = copies
            .iter()
            .filter(|copy| copy.value.as_ref().unwrap().ends_with(b"0"));
        let decisive = failing
            .nth(failures - 1)
            .expect("the threshold was reached")
            .timestamp;
        let later = copies
            .iter()
            .filter(|copy| copy.timestamp > decisive)
            .count();
        assert!(
            report["state"] == "stopped" && later <= 20,
            "{later} were sent later: {report}"
        );
        let count = |count: usize| u64::try_from(count).unwrap();
        assert_eq!(
            (
                count(copies.len()),
                count(incident.fixture.outputs().len() - before)
            ),
            (sent, sent - failed)
        );
        let not_sent = format!(
            "{}, in {}/",
            number(&report["planned"]) - sent,
            incident.fixture.pipeline.dead_letter.name
        );
        assert_contains(
            &incident.run(1, &format!("dlq jobs show {id}")),
            &["have failed", "not sent", &not_sent],
        );
    }

    incident.set_failures(NONE_FAILS);
    incident.run(0, "dlq replay --all --canary 10 --ticket OPS-3 --yes");
    assert_eq!(incident.fixture.outputs().len(), 1_000);
    assert_eq!(incident.lines(0, "dlq jobs ls").len(), 4);
}

/// The times at which the copies of a replay were sent.
fn sent_at(incident: &Incident) -> Vec<i64> {
    let copies = Kafka::shared().read(incident.fixture.pipeline.replay.name.as_str());
    copies
        .into_iter()
        .map(|copy| copy.timestamp.unwrap())
        .collect()
}

/// A slow machine can only lower the rate, so this checks that it is never exceeded. The unit tests
/// of the throttle check that it is reached.
#[test]
fn a_replay_stays_within_its_rate_and_can_be_controlled_from_another_process() {
    let incident = Incident::begin(2, |draft| draft);
    incident.send_dead_letters(1_500);
    incident.set_failures(NONE_FAILS);

    let mut replay = spawn(
        &incident.fixture.text,
        "ada",
        "dlq replay --all --rate 1/h --replay-id steered --ticket OPS-1 --yes",
    );
    eventually("the first copy is sent", || sent_at(&incident).len() == 1);
    let changed = now();
    incident.run(0, "dlq jobs rate steered 20/s");
    eventually("more copies are sent", || sent_at(&incident).len() > 60);
    let times = Vec::from_iter(sent_at(&incident).into_iter().filter(|at| *at >= changed));
    let millis = times.iter().max().unwrap() - changed;
    // The throttle catches up on at most half a second.
    let most = usize::try_from(20 * (millis + 500) / 1_000 + 1).unwrap();
    assert!(times.len() <= most, "{} copies in {millis} ms", times.len());

    incident.run(0, "dlq jobs pause steered");
    let show = || incident.run(0, "dlq jobs show steered");
    eventually("the job is paused", || show().contains("has paused it"));
    let times = sent_at(&incident);
    sleep(Duration::from_secs(1));
    assert_eq!(
        sent_at(&incident),
        times,
        "nothing is sent while the job is paused"
    );

    incident.run(0, "dlq jobs resume steered");
    eventually("the job resumes", || sent_at(&incident).len() > times.len());
    incident.run(0, "dlq jobs cancel steered");
    assert_eq!(replay.wait().code(), Some(1));
    let report = incident.json(1, "dlq jobs show steered");
    assert_eq!(
        (&report["state"], &report["sent"]),
        (
            &json!("cancelled"),
            &json!(incident.fixture.outputs().len())
        )
    );
    assert_contains(
        &incident.run(1, "dlq replay --replay-id steered --yes"),
        &["is cancelled"],
    );
}

#[test]
fn a_replay_gets_its_share_of_the_rate_beside_new_records() {
    // The new records have the keys of the dead letters, and would overtake them.
    let mut incident = Incident::begin(1, |draft| draft.order("guard = 'none'"));
    incident.send_dead_letters(1_000);
    incident
        .fixture
        .change(|draft| draft.key("limits.rate", "'200/s'"));
    incident.restart();
    incident.set_failures(NONE_FAILS);
    assert_eq!(incident.json(0, "dlq replay --all")["rate"], 20.0);
    incident.send(10_000);
    let _replay = spawn(
        &incident.fixture.text,
        "ada",
        "dlq replay --all --rate 1000/s --ticket OPS-1 --yes",
    );
    let kinds = || {
        incident
            .fixture
            .outputs()
            .iter()
            .map(|found| found.text("redrive-event-id"))
            .map(|id| {
                origin_of(&id)
                    .rsplit('/')
                    .next()
                    .unwrap()
                    .parse::<u32>()
                    .unwrap()
                    < 1_000
            })
            .collect::<Vec<_>>()
    };
    eventually("all copies are sent and one is handled", || {
        sent_at(&incident).len() == 1_000 && kinds().contains(&true)
    });
    let from = kinds().len();
    eventually("enough to measure", || kinds().len() >= from + 800);
    // Nothing is retried, so the weights are 70 to 10.
    let replayed = kinds()[from..from + 800]
        .iter()
        .filter(|is_replayed| **is_replayed)
        .count();
    assert!(
        (50..=150).contains(&replayed),
        "{replayed} of 800 were replayed"
    );
}

#[test]
fn a_source_range_is_resent_only_to_this_pipeline() {
    let incident = Incident::begin(1, |draft| draft);
    incident.set_failures(NONE_FAILS);
    incident.send(20);
    eventually("all are handled", || incident.fixture.outputs().len() == 20);
    let source = &incident.fixture.pipeline.source;
    assert_contains(&incident.run(2, "resend --until 1h"), &["no range"]);
    eventually("the group has committed them", || {
        incident
            .run(0, &format!("resend --origin {source}/0/0-30"))
            .contains("20 to ")
    });
    assert_contains(
        &incident.run(0, "resend --since 1h"),
        &["20 to ", "a handler that deduplicates"],
    );
    assert_contains(
        &incident.run(0, "resend --since 1h --until 0s"),
        &["20 to ", "is handled again"],
    );

    incident.set_failures(|value| (value == "order-6").then_some(Class::Permanent));
    let report = incident.json(
        0,
        &format!(
            "resend --origin {source}/0/5-8 --ticket OPS-1 --expect recovered=2,failed=1 --yes"
        ),
    );
    assert_eq!(report["sent"], 3);
    let again: Vec<String> = incident.fixture.outputs()[20..]
        .iter()
        .map(|found| origin_of(&found.text("redrive-event-id")).to_owned())
        .collect();
    assert_eq!(again, [5, 7].map(|offset| format!("{source}/0/{offset}")));
    assert_eq!(incident.json(0, "dlq ls")["case"], incident.case(6, 1));
    assert_eq!(Kafka::shared().count(source.as_str()), 20);
    let with_a_case = incident.json(0, &format!("resend --origin {source}/0/5-8"));
    assert_eq!(
        (&with_a_case["to_send"], &with_a_case["left_out"]),
        (&json!(2), &json!({ "dead-letter": 1 }))
    );
    assert_contains(
        &incident.run(2, &format!("resend --origin {source}/0")),
        &["--all"],
    );

    Kafka::shared().delete_before(source.as_str(), 0, 10);
    assert_contains(
        &incident.run(
            1,
            &format!("resend --origin {source}/0/5-15 --ticket OPS-2 --yes"),
        ),
        &["retention has deleted"],
    );
    assert_eq!(
        incident.audit(),
        ["resend obeyed", "end obeyed", "resend refused"]
    );
}

#[test]
fn a_resumed_job_sends_only_what_it_planned() {
    let incident = Incident::begin(1, |draft| draft);
    incident.send_dead_letters(5);
    incident.set_failures(NONE_FAILS);
    let claimed = incident.case(2, 1);
    incident.run(0, &format!("dlq claim {claimed} --yes"));
    let replay = spawn(
        &incident.fixture.text,
        "ada",
        "dlq replay --all --rate 1/h --replay-id goes-on --ticket OPS-1 --yes",
    );
    eventually("the first is handled", || {
        incident.fixture.outputs().len() == 1
    });
    assert_eq!(replay.end().code(), Some(1));
    incident.run(0, &format!("dlq release {claimed} --yes"));
    assert_contains(
        &incident.run(0, "dlq jobs rate goes-on 100/s"),
        &[
            "interrupted",
            "next: redrive dlq replay --replay-id goes-on --yes",
        ],
    );
    assert_contains(
        &incident.run(1, "dlq replay --key order-4 --replay-id goes-on"),
        &["another filter"],
    );
    let rest = incident.json(0, "dlq replay --replay-id goes-on");
    assert_eq!(rest["forecast"]["to_handler"], 3);
    incident.run(0, "dlq replay --replay-id goes-on --yes");
    assert_eq!(
        (
            incident.fixture.outputs().len(),
            &incident.json(0, "dlq ls")["case"]
        ),
        (4, &json!(claimed))
    );
}

#[test]
fn a_referenced_payload_is_fetched_from_the_source_until_retention_deletes_it() {
    let kafka = Kafka::shared();
    let incident = Incident::begin(1, |draft| draft);
    let large = kafka.name("large");
    let source = &incident.fixture.pipeline.source;
    kafka.create(&large, 1, &[]);
    kafka.produce(
        &large,
        None,
        &[(Some(b"gone"), Some(b"1")), (Some(b"kept"), Some(b"2"))],
    );
    let foreign = kafka.topic("foreign", 1);
    for offset in ["0", "1"] {
        let names = [
            ("topic", large.as_str()),
            ("partition", "0"),
            ("offset", offset),
            ("group", source.as_str()),
        ];
        let header = |all: OwnedHeaders, (name, value)| {
            all.insert(Header {
                key: &format!("__dlq.errors.{name}"),
                value: Some(value),
            })
        };
        kafka.produce_with_headers(
            &foreign,
            None,
            [(
                None,
                None,
                names.into_iter().fold(OwnedHeaders::new(), header),
            )],
        );
    }
    incident.run(
        0,
        &format!("dlq import-from {foreign} --as share-group --yes"),
    );
    kafka.delete_before(&large, 0, 1);
    incident.set_failures(NONE_FAILS);
    assert_eq!(
        incident.json(0, "dlq replay --all --send-overtaken")["left_out"],
        json!({ "evidence-lost": 1 })
    );
    let lost = incident.json(0, "dlq ls --state evidence-lost");
    assert_eq!(
        (&lost["case"], &lost["state"]),
        (&json!(format!("{large}/0/0#1")), &json!("evidence-lost"))
    );
    assert!(incident.run(0, "dlq groups").contains("evidence-lost"));
    assert!(
        incident
            .run(0, &format!("dlq show {large}/0/0#1"))
            .contains("dlq close")
    );
    // The record is of another topic, so no search can tell what has followed it.
    let replay = "dlq replay --all --ticket OPS-1 --expect recovered=1 --yes";
    assert_contains(&incident.run(1, replay), &["1 evidence-lost, 1 overtaken"]);
    incident.run(0, &format!("{replay} --send-overtaken"));
    let output = incident.fixture.outputs().remove(0);
    assert_eq!(
        (output.key.unwrap(), output.value.unwrap()),
        (b"kept".to_vec(), b"2".to_vec())
    );
    incident.run(
        0,
        "dlq close --state evidence-lost --as failed --note gone --ticket OPS-1 --yes",
    );
    assert_eq!(
        incident.json(0, "dlq ls --state failed")["case"],
        lost["case"]
    );
}

#[test]
fn a_claim_holds_against_a_replay_that_was_planned_before_it() {
    let incident = Incident::begin(1, |draft| draft);
    incident.send_dead_letters(3);
    incident.set_failures(NONE_FAILS);
    let mut replay = spawn(
        &incident.fixture.text,
        "ada",
        "dlq replay --all --rate 1/h --replay-id overtaken --ticket OPS-1 --yes",
    );
    eventually("the first is handled", || {
        incident.fixture.outputs().len() == 1
    });
    incident.run(0, "dlq claim --key order-1 --yes");
    incident.run(0, "dlq claim --key order-2 --by ada --yes");
    incident.run(0, "dlq jobs rate overtaken 100/s");
    assert!(replay.wait().success());
    assert_contains(
        &incident.run(0, "dlq jobs show overtaken"),
        &["1 dropped, 2 recovered", "claimed by `grace`"],
    );
    assert_eq!(incident.states(), json!({ "recovered": 2, "claimed": 1 }));
}
