//! How a process stops when it cannot continue, and how it recovers.

use redrive::Ended;

use crate::process::{Process, eventually};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

fn write(kafka: &Kafka, topic: &str, keys: &mut usize) {
    for partition in 0..4 {
        let key = format!("key-{keys}");
        kafka.produce(
            topic,
            Some(partition),
            &[(Some(key.as_bytes()), Some(b"value"))],
        );
        *keys += 1;
    }
}

#[test]
fn a_process_without_its_topics_does_not_start_and_names_them() {
    let kafka = Kafka::shared();
    let topology = TopologyBuilder::new(kafka, 1).create(kafka);
    let missing = topology
        .pipelines
        .first()
        .unwrap()
        .dead_letter
        .name
        .as_str();
    kafka.delete(missing);
    let error = Process::start(&topology, "a")
        .wait()
        .expect_err("it must not start");
    assert_eq!(error.ended, Ended::NeedsPerson);
    assert!(error.to_string().contains(missing), "{error}");
}

#[test]
fn two_processes_with_one_identity_exit_as_fatal_and_nothing_is_duplicated() {
    let kafka = Kafka::shared();
    let topology = TopologyBuilder::new(kafka, 4)
        .dynamic()
        .default_timeouts()
        .create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let source = pipeline.source.as_str();
    let output = pipeline.output().unwrap().as_str();
    let mut keys = 0;
    let twins = ["same", "same"].map(|instance| Process::start(&topology, instance));
    eventually("one process exits", || {
        write(kafka, source, &mut keys);
        twins.iter().any(Process::has_ended)
    });
    // The processes fence each other in turn. The other one may also exit, or may survive once it
    // is alone.
    let ends = twins.map(Process::end);
    let fatal = ends
        .into_iter()
        .filter_map(Result::err)
        .inspect(|error| assert_eq!(error.ended, Ended::Fatal));
    assert!(fatal.count() > 0);

    let process = Process::start(&topology, "same");
    eventually("everything is done", || kafka.count(output) >= keys);
    process.end().expect("a graceful shutdown");
    assert_eq!(kafka.count(output), keys);
}

#[test]
fn processing_resumes_after_a_broker_restart() {
    let kafka = Kafka::start();
    let topology = TopologyBuilder::new(&kafka, 4)
        .default_timeouts()
        .create(&kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let source = pipeline.source.as_str();
    let output = pipeline.output().unwrap().as_str();
    let mut keys = 0;
    write(&kafka, source, &mut keys);
    let process = Process::start(&topology, "a");
    eventually("the first records are handled", || {
        kafka.count(output) == keys
    });

    kafka.kill();
    kafka.restart();
    write(&kafka, source, &mut keys);
    eventually("the remaining records are handled", || {
        kafka.count(output) >= keys
    });
    process.end().expect("a graceful shutdown");
    assert_eq!(kafka.count(output), keys);
}

#[test]
fn a_missing_dead_letter_topic_blocks_its_tasks_and_nothing_is_skipped() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 1).fail("dead", None, "permanent");
    let topology = draft.create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let source = pipeline.source.as_str();
    let output = pipeline.output().unwrap().as_str();
    let dead = pipeline.dead_letter.name.as_str();
    let process = Process::start(&topology, "a");
    kafka.produce(source, Some(0), &[(Some(b"good-1"), Some(b""))]);
    eventually("the first is handled", || kafka.count(output) == 1);

    kafka.delete(dead);
    kafka.produce(
        source,
        Some(0),
        &[(Some(b"dead-2"), Some(b"")), (Some(b"good-3"), Some(b""))],
    );
    eventually("the transaction with the dead letter is aborted", || {
        kafka.read_uncommitted(output).len() > 1
    });
    assert_eq!(
        kafka.count(output),
        1,
        "no record overtakes the unwritten dead letter"
    );

    draft.apply(kafka);
    eventually("the dead letter is written", || kafka.count(dead) == 1);
    eventually("the next record is handled", || kafka.count(output) == 2);
    process.end().expect("a graceful shutdown");
    assert_eq!((kafka.count(dead), kafka.count(output)), (1, 2));
}
