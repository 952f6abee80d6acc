//! The source of a pipeline without an order gains partitions, and a worker adds them to redrive's topics.

use redrive_topology::model::Pipeline;

use crate::binary::Binary;
use crate::expired_offsets::outputs;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// Writes to one partition; every second record fails once.
fn write(kafka: &Kafka, pipeline: &Pipeline, partition: i32, numbers: std::ops::Range<usize>) {
    let pairs: Vec<(String, String)> = numbers
        .map(|number| {
            (
                format!("{}{number}", if number % 2 == 0 { "fails" } else { "" }),
                number.to_string(),
            )
        })
        .collect();
    let records: Vec<_> = pairs
        .iter()
        .map(|(key, value)| (Some(key.as_bytes()), Some(value.as_bytes())))
        .collect();
    kafka.produce(pipeline.source.as_str(), Some(partition), &records);
}

fn draft(kafka: &Kafka) -> TopologyBuilder {
    TopologyBuilder::new(kafka, 2)
        .order("guard = 'none'")
        .tiers(&["1s"])
        .fail("fails", Some(1), "transient")
        .property("topic.metadata.refresh.interval.ms", "\"1000\"")
}

#[track_caller]
fn assert_outputs(kafka: &Kafka, pipeline: &Pipeline, count: usize) {
    eventually("the records are handled", || {
        outputs(kafka, pipeline).len() >= count
    });
    assert_eq!(outputs(kafka, pipeline), Vec::from_iter(0..count));
}

#[test]
fn a_running_worker_adds_the_partitions_and_handles_the_new_one() {
    let kafka = Kafka::shared();
    let draft = draft(kafka);
    let topology = draft.create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let (process, log) = Binary::run_captured(&draft.text(kafka), 0);
    write(kafka, pipeline, 0, 0..10);
    assert_outputs(kafka, pipeline, 10);

    kafka.grow(pipeline.source.as_str(), 3);
    write(kafka, pipeline, 2, 10..30);
    write(kafka, pipeline, 1, 30..40);

    assert_outputs(kafka, pipeline, 40);
    assert_eq!(process.end().code(), Some(0), "{}", log.contents());
}

#[test]
fn a_process_that_starts_on_a_grown_source_adds_the_partitions() {
    let kafka = Kafka::shared();
    let draft = draft(kafka);
    let topology = draft.create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    write(kafka, pipeline, 0, 0..10);
    kafka.grow(pipeline.source.as_str(), 3);
    write(kafka, pipeline, 2, 10..30);
    assert_eq!(draft.topics("plan", kafka).status.code(), Some(1));

    let process = Binary::run(&draft.text(kafka), 0);

    assert_outputs(kafka, pipeline, 30);
    assert_eq!(draft.topics("plan", kafka).status.code(), Some(0));
    assert_eq!(process.end().code(), Some(0));
}
