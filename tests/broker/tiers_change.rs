//! Tiers that are removed from or added to the topology while records wait.

use std::time::Duration;

use redrive_topology::environment::Process as Environment;
use redrive_topology::model::Topology;

use crate::binary::Binary;
use crate::dead_letters::incident::ends;
use crate::handler::now;
use crate::process::{Process, eventually};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const RECORDS: usize = 40;
/// How long before a due time a process starts, in milliseconds. An early delivery falls in this
/// interval.
const LEAD: i64 = 5_000;

/// Compiles a changed topology without creating its topics.
fn compile(draft: &TopologyBuilder, kafka: &Kafka) -> Topology {
    Topology::compile(&draft.text(kafka), "test.toml", &Environment)
        .unwrap_or_else(|diagnostics| panic!("{diagnostics}"))
}

fn output(topology: &Topology) -> &str {
    topology.pipelines[0].output().unwrap().as_str()
}

fn send(kafka: &Kafka, topology: &Topology, prefix: &str) {
    let values: Vec<String> = (0..RECORDS)
        .map(|number| format!("{prefix}-{number}"))
        .collect();
    let records: Vec<_> = values
        .iter()
        .map(|value| (Some(value.as_bytes()), Some(value.as_bytes())))
        .collect();
    kafka.produce(topology.pipelines[0].source.as_str(), None, &records);
}

/// Runs until every produced record is in the first tier, then shuts down gracefully.
fn fill_first_tier(kafka: &Kafka, topology: &Topology) {
    let tier = topology.pipelines[0].tiers[0].topic.name.as_str();
    let process = Process::start(topology, "a");
    eventually("all records are in the tier", || {
        kafka.count(tier) == RECORDS
    });
    process.end().expect("a graceful shutdown");
    assert!(kafka.read(output(topology)).is_empty(), "none is due yet");
}

/// The value and due time of each record in a tier.
fn due(kafka: &Kafka, tier: &str) -> Vec<(Option<Vec<u8>>, i64)> {
    kafka
        .read(tier)
        .iter()
        .map(|found| (found.value.clone(), found.number("redrive-due")))
        .collect()
}

/// Starts a process whose clock is shortly before the last due time. Also returns the clock skew.
fn run_shortly_before(text: &str, due: &[(Option<Vec<u8>>, i64)]) -> (Binary, i64) {
    let last = due.iter().map(|(_, due)| *due).max().unwrap();
    let skew = last - LEAD - now();
    (Binary::run_with_clock_skew(text, 0, skew), skew)
}

/// Waits for all outputs, and asserts that each occurs once and not before its due time. The
/// process's clock is `skew` ahead, but output timestamps are not skewed.
fn assert_all_delivered(
    kafka: &Kafka,
    topology: &Topology,
    due: &[(Option<Vec<u8>>, i64)],
    skew: i64,
) {
    eventually("every record is delivered", || {
        kafka.count(output(topology)) >= RECORDS
    });
    let outputs = kafka.read(output(topology));
    assert_eq!(outputs.len(), RECORDS);
    for (value, due) in due {
        let [output] = &*outputs
            .iter()
            .filter(|output| output.value == *value)
            .collect::<Vec<_>>()
        else {
            panic!("{value:?} must have exactly one output")
        };
        assert!(
            output.timestamp.unwrap() + skew >= *due,
            "{value:?} is early"
        );
    }
}

fn plan(draft: &TopologyBuilder, kafka: &Kafka) -> String {
    let planned = draft.topics("plan", kafka);
    assert!(planned.status.success(), "{planned:?}");
    String::from_utf8(planned.stdout).unwrap()
}

#[test]
fn a_removed_tier_is_drained_when_due_and_gets_no_new_records() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 2)
        .tiers(&["20m", "30m"])
        .fail("old", Some(1), "transient")
        .fail("new", None, "transient");
    let before = draft.create(kafka);
    let tier = before.pipelines[0].tiers[0].topic.name.clone();
    send(kafka, &before, "old");
    fill_first_tier(kafka, &before);
    let due = due(kafka, tier.as_str());

    let draft = draft.tiers(&["30m"]);
    let after = compile(&draft, kafka);
    let planned = plan(&draft, kafka);
    assert!(planned.contains(&format!("drain   {tier}")), "{planned}");
    assert!(
        planned.contains("records wait") || planned.contains("1 record waits"),
        "{planned}"
    );
    let (listed, _) = ends(&draft.text(kafka), 0, "pending ls");
    assert!(listed.contains("retry.20m/"), "{listed}");
    let (process, skew) = run_shortly_before(&draft.text(kafka), &due);
    send(kafka, &after, "new");
    assert_all_delivered(kafka, &after, &due, skew);
    eventually("the new records wait in the remaining tier", || {
        kafka.count(after.pipelines[0].tiers[0].topic.name.as_str()) == RECORDS
    });
    assert_eq!(process.end().code(), Some(0));

    assert_eq!(
        kafka.count(tier.as_str()),
        RECORDS,
        "nothing is written to the removed tier"
    );
    assert!(
        kafka
            .read(after.pipelines[0].dead_letter.name.as_str())
            .is_empty()
    );
}

#[test]
fn waiting_records_are_delivered_when_due_after_a_tier_is_added() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 2)
        .tiers(&["20m"])
        .fail("old", Some(1), "transient");
    let before = draft.create(kafka);
    let tier = before.pipelines[0].tiers[0].topic.name.clone();
    send(kafka, &before, "old");
    fill_first_tier(kafka, &before);
    let due = due(kafka, tier.as_str());

    let draft = draft.tiers(&["1s", "20m"]);
    let after = compile(&draft, kafka);
    let refused = Process::start(&after, "a")
        .wait()
        .expect_err("the tier's topic is missing")
        .to_string();
    assert!(
        refused.contains("retry.1s") && refused.contains("hint: redrive topics apply"),
        "{refused}"
    );
    draft.apply(kafka);
    let (process, skew) = run_shortly_before(&draft.text(kafka), &due);
    assert_all_delivered(kafka, &after, &due, skew);
    assert_eq!(process.end().code(), Some(0));
}

#[test]
fn a_removed_tier_can_be_deleted_once_it_is_empty() {
    let kafka = Kafka::shared();
    let draft =
        TopologyBuilder::new(kafka, 2)
            .tiers(&["1s", "10m"])
            .fail("old", Some(1), "transient");
    let before = draft.create(kafka);
    let tier = before.pipelines[0].tiers[0].topic.name.clone();
    let draft = draft.tiers(&["10m"]);
    assert!(plan(&draft, kafka).contains("no pending records: it can be deleted"));

    kafka.delete(tier.as_str());

    let after = compile(&draft, kafka);
    let process = Process::start(&after, "a");
    send(kafka, &after, "good");
    assert_all_delivered(kafka, &after, &[], 0);
    process.end().expect("a graceful shutdown");
    assert!(!plan(&draft, kafka).contains("drain"));
}

/// A topology with a short recommit interval, so that nearly every transaction commits all offsets
/// of a task.
fn with_short_recommit(draft: &TopologyBuilder, kafka: &Kafka) -> Topology {
    let mut topology = compile(draft, kafka);
    topology.pipelines[0].policy.flow.recommit = Duration::from_secs(4);
    topology
}

fn send_and_wait(kafka: &Kafka, topology: &Topology, prefix: &str) {
    let before = kafka.count(output(topology));
    send(kafka, topology, prefix);
    eventually("the produced records have outputs", || {
        kafka.count(output(topology)) >= before + RECORDS
    });
    assert_eq!(kafka.count(output(topology)), before + RECORDS, "each once");
}

/// Keeps handling records for longer than the recommit interval and the time it takes to notice a
/// topic change.
fn keep_working(kafka: &Kafka, topology: &Topology, rounds: &str) {
    let last = || {
        kafka
            .read(output(topology))
            .iter()
            .filter_map(|found| found.timestamp)
            .max()
            .unwrap_or(0)
    };
    let begun = last();
    let mut round = 0;
    while last() < begun + 8_000 {
        send_and_wait(kafka, topology, &format!("{rounds}{round}"));
        round += 1;
    }
}

/// Starts two processes, deletes `topic`, and stops one process so that the other gets its tasks.
fn run_with_deleted_topic(kafka: &Kafka, topology: &Topology, topic: &str) -> Process {
    let a = Process::start(topology, "a");
    let b = Process::start(topology, "b");
    send_and_wait(kafka, topology, "first");
    kafka.delete(topic);
    keep_working(kafka, topology, "gone");
    b.end().expect("a graceful shutdown");
    send_and_wait(kafka, topology, "taken-over");
    a
}

#[test]
fn a_removed_tier_can_be_deleted_while_processes_drain_it() {
    let kafka = Kafka::shared();
    let draft =
        TopologyBuilder::new(kafka, 2)
            .tiers(&["1s", "10m"])
            .fail("old", Some(1), "transient");
    let before = draft.create(kafka);
    let tier = before.pipelines[0].tiers[0].topic.name.clone();
    let draft = draft.tiers(&["10m"]);
    let process = run_with_deleted_topic(kafka, &with_short_recommit(&draft, kafka), tier.as_str());
    process.end().expect("a graceful shutdown");
}

#[test]
fn tasks_continue_while_their_control_topic_is_deleted_and_recreated() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 2);
    draft.create(kafka);
    let topology = with_short_recommit(&draft, kafka);
    let control = topology.pipelines[0].policy.control.clone();
    let process = run_with_deleted_topic(kafka, &topology, control.as_str());
    draft.apply(kafka);
    keep_working(kafka, &topology, "back");
    process.end().expect("a graceful shutdown");
}
