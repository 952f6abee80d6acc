//! Replays and resends with `version = "offset"`, also after offsets have stopped being comparable.

use redrive_core::record::class::Class;
use redrive_topology::model::Pipeline;
use serde_json::{Value, json};

use super::incident::{Incident, NONE_FAILS, assert_contains, ends, spawn};
use crate::handler_data::rewind;
use crate::process::eventually;
use crate::support::Kafka;

/// Values that end with `!` are rejected.
fn begin(partitions: i32) -> Incident {
    let incident = Incident::begin(partitions, |draft| {
        draft
            .retry("unknown", "'dead-letter'")
            .order("guard = \"latest\"\nversion = \"offset\"\n")
    });
    incident.set_failures(|value| value.ends_with('!').then_some(Class::Permanent));
    incident
}

/// The key of a value is its first letter.
fn send(incident: &Incident, partition: i32, values: &str) {
    let records = values
        .split(' ')
        .map(|value| (Some(&value.as_bytes()[..1]), Some(value.as_bytes())));
    Kafka::shared().produce(
        incident.fixture.source(),
        Some(partition),
        &Vec::from_iter(records),
    );
}

/// Waits for these outputs, which are grouped by key.
#[track_caller]
fn assert_handled(incident: &Incident, values: &str) {
    eventually(values, || {
        incident.fixture.outputs().len() >= values.split(' ').count()
    });
    let mut outputs = incident.fixture.outputs();
    outputs.sort_by_key(|output| output.key.clone());
    let texts = outputs
        .iter()
        .map(|output| String::from_utf8_lossy(output.value.as_ref().unwrap()));
    assert_eq!(Vec::from_iter(texts).join(" "), values);
}

/// Checks that the preview predicts the stale records. Returns the results.
#[track_caller]
fn run(incident: &Incident, command: &str) -> Value {
    let preview = incident.json(0, command);
    let report = incident.json(0, &format!("{command} --ticket OPS-1 --yes"));
    assert_eq!(preview["foreseen"]["stale"], report["results"]["stale"]);
    assert_eq!(preview["overwrite_warning"], Value::Null);
    report["results"].clone()
}

#[test]
fn nothing_overwrites_a_later_record_across_a_rewind_and_a_recreated_source() {
    let mut incident = begin(1);
    let kafka = Kafka::shared();
    let pipeline = incident.fixture.pipeline.clone();
    let source = pipeline.source.as_str();
    send(&incident, 0, "a1 b1! c1! a2 d1 d2");
    assert_handled(&incident, "a1 a2 d1 d2");
    incident.restart_after(|_| rewind(kafka, &pipeline, 4));
    assert_handled(&incident, "a1 a2 d1 d2 d1 d2");

    let resend = format!("resend --origin {source}/0/0-4");
    assert_eq!(
        run(&incident, &resend),
        json!({ "recovered": 1, "stale": 1 })
    );
    assert_contains(
        &incident.run(0, &format!("{resend} --force-version")),
        &["can overwrite newer data"],
    );

    incident.restart_after(|_| {
        kafka.delete(source);
        kafka.create(source, 1, &[]);
    });
    send(&incident, 0, "c2");
    assert_handled(&incident, "a1 a2 a2 c2 d1 d2 d1 d2");
    incident.set_failures(NONE_FAILS);
    assert_eq!(
        run(&incident, "dlq replay --all"),
        json!({ "recovered": 1, "stale": 1 })
    );
    assert_handled(&incident, "a1 a2 a2 b1! c2 d1 d2 d1 d2");
}

#[test]
fn a_key_that_moves_to_a_new_partition_continues_at_lower_offsets() {
    let mut incident = begin(1);
    let kafka = Kafka::shared();
    let source = incident.fixture.pipeline.source.clone();
    let text = incident.fixture.text.clone();
    incident.set_failures(|value| (value == "d2").then_some(Class::Unknown));
    send(&incident, 0, "d1 d2");
    incident.await_dead_letters(1);
    incident.restart_after(|_| {
        kafka.grow(source.as_str(), 2);
        ends(&text, 0, "topics grow --partitioner java");
    });
    assert_eq!(
        incident.json(0, "dlq replay --all --verified")["left_out"],
        json!({})
    );
    send(&incident, 1, "d3");
    assert_handled(&incident, "d1 d3");
    assert_eq!(
        run(&incident, "dlq replay --all --verified"),
        json!({ "stale": 1 })
    );
    let preview = incident.json(1, &format!("resend --origin {source}/0/0-1"));
    assert_eq!(preview["left_out"], json!({ "unordered": 1 }));
}

#[test]
fn a_resend_skips_a_key_that_moved_before_the_pipeline_had_state() {
    let incident = begin(2);
    let source = incident.fixture.pipeline.source.clone();
    send(&incident, 0, "a1 b1");
    assert_handled(&incident, "a1 b1");
    send(&incident, 1, "a2");
    assert_handled(&incident, "a1 a2 b1");
    let resend = format!("resend --origin {source}/0/0-2");
    assert_eq!(
        incident.json(0, &resend)["left_out"],
        json!({ "unordered": 1 })
    );
    assert_eq!(run(&incident, &resend), json!({ "recovered": 1 }));
    assert_handled(&incident, "a1 a2 b1 b1");
}

#[test]
fn the_dead_letters_of_a_key_are_replayed_in_order_after_a_failed_replay() {
    let mut incident = begin(1);
    send(&incident, 0, "a1! a2!");
    incident.await_dead_letters(2);
    assert_contains(
        &incident.run(1, "versions a c"),
        &[
            "failed   version 0",
            "failed   version 1",
            "only a key with a failed record has state",
        ],
    );
    let first = incident.case(0, 1);
    incident.run(1, &format!("dlq replay {first} --ticket OPS-1 --yes"));
    send(&incident, 0, "c1!");
    incident.await_dead_letters(4);
    incident.set_failures(NONE_FAILS);

    // The job is interrupted after its first record, and resumed before a worker has read that.
    let text = incident.fixture.text.clone();
    let replays = incident.fixture.pipeline.replay.name.clone();
    let jobs = incident.fixture.topology.jobs.name.clone();
    let mut resumed = None;
    let replay = "dlq replay --replay-id r --ticket OPS-1 --yes=force-version";
    incident.restart_after(|_| {
        let count = |topic: &str| Kafka::shared().count(topic);
        let first = spawn(
            &text,
            "ada",
            &format!("{replay} --all --force-version --batch 1"),
        );
        eventually("a record is sent", || count(replays.as_str()) == 2);
        first.kill();
        let entries = count(jobs.as_str());
        resumed = Some(spawn(&text, "ada", replay));
        eventually("the job is resumed", || count(jobs.as_str()) > entries);
    });
    let mut job = Value::Null;
    eventually("the job is done", || {
        job = incident.json(0, "dlq jobs show r");
        job["state"] == "done"
    });
    assert_eq!(job["results"], json!({ "recovered": 3 }), "{job}");
    assert_handled(&incident, "a1! a2! c1!");
}

/// Sends values that are rejected, and asserts that a handler that writes only higher versions would
/// take the last one. A dead letter has the version of its call.
#[track_caller]
fn assert_newest(incident: &Incident, partition: i32, values: &str) {
    let topic = incident.fixture.pipeline.dead_letter.name.as_str();
    let last = values.rsplit(' ').next().unwrap().as_bytes();
    send(incident, partition, values);
    let mut newest = Vec::new();
    let mut earlier = Vec::new();
    eventually(values, || {
        let letters = Kafka::shared().read(topic).into_iter();
        (newest, earlier) = letters.partition(|letter| letter.value.as_deref() == Some(last));
        !newest.is_empty()
    });
    let version = newest[0].number("redrive-version");
    assert!(version < 1 << 53);
    for letter in earlier {
        let before = letter.number("redrive-version");
        assert!(before < version, "{values}: {version} follows {before}");
    }
}

#[test]
fn the_versions_of_a_key_rise_when_it_moves_to_a_new_partition() {
    let mut incident = begin(1);
    let kafka = Kafka::shared();
    let pipeline = incident.fixture.pipeline.clone();
    let text = incident.fixture.text.clone();
    // The key has no state when it moves: its last record succeeds.
    assert_newest(&incident, 0, "d1 d2!");
    send(&incident, 0, "d3");
    assert_handled(&incident, "d1 d3");
    incident.restart_after(|_| rewind(kafka, &pipeline, 2));
    assert_newest(&incident, 0, "d4!");
    send(&incident, 0, "d5");
    assert_handled(&incident, "d1 d3 d3 d5");
    incident.restart_after(|_| {
        kafka.grow(pipeline.source.as_str(), 2);
        ends(&text, 0, "topics grow --partitioner java");
    });
    assert_newest(&incident, 1, "d6!");
}

/// Raises the versions by a rewind, and then loses them with the state topic. `also` runs while the
/// pipeline is stopped.
#[track_caller]
fn assert_newest_after_state_loss(also: impl Fn(&Pipeline)) {
    let mut incident = begin(1);
    let kafka = Kafka::shared();
    let pipeline = incident.fixture.pipeline.clone();
    let state = pipeline.state.name.as_str();
    assert_newest(&incident, 0, "d1!");
    incident.restart_after(|_| rewind(kafka, &pipeline, 0));
    assert_newest(&incident, 0, "d2!");
    incident.restart_after(|_| {
        also(&pipeline);
        kafka.delete(state);
        kafka.create(state, 1, &[("cleanup.policy", "compact")]);
    });
    assert_newest(&incident, 0, "d3!");
}

#[test]
fn the_versions_of_a_key_rise_when_the_state_topic_is_recreated() {
    assert_newest_after_state_loss(|_| ());
}

#[test]
fn the_versions_of_a_key_rise_when_a_recreated_source_has_it_in_another_partition() {
    let mut incident = begin(2);
    let kafka = Kafka::shared();
    let pipeline = incident.fixture.pipeline.clone();
    send(&incident, 1, "c1");
    assert_handled(&incident, "c1");
    assert_newest(&incident, 0, "d1 d2!");
    incident.restart_after(|_| rewind(kafka, &pipeline, 1));
    assert_newest(&incident, 0, "d3!");
    incident.restart_after(|_| {
        kafka.delete(pipeline.source.as_str());
        kafka.create(pipeline.source.as_str(), 2, &[]);
    });
    assert_newest(&incident, 1, "d4!");
}

#[test]
fn the_versions_of_a_key_rise_when_the_group_and_the_state_topic_are_deleted() {
    assert_newest_after_state_loss(|pipeline| {
        eventually("the group is deleted", || {
            Kafka::shared().delete_group(&pipeline.group)
        });
    });
}
