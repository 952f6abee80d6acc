//! Source topics that are deleted and recreated.

use redrive_topology::model::Pipeline;

use crate::binary::Binary;
use crate::expired_offsets::outputs;
use crate::process::{Process, eventually};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

fn write(kafka: &Kafka, pipeline: &Pipeline, values: std::ops::Range<usize>) {
    let values: Vec<String> = values.map(|number| format!("{number}")).collect();
    let records: Vec<_> = values
        .iter()
        .map(|value| (Some(value.as_bytes()), Some(value.as_bytes())))
        .collect();
    kafka.produce(pipeline.source.as_str(), Some(0), &records);
}

/// Deletes the source topic and recreates it as soon as the broker accepts the name.
fn recreate_source(kafka: &Kafka, pipeline: &Pipeline) {
    let source = pipeline.source.as_str();
    kafka.delete(source);
    kafka.create(source, 1, &[("retention.ms", "-1")]);
}

#[test]
fn a_source_recreated_while_stopped_is_read_from_the_beginning() {
    let kafka = Kafka::shared();
    let topology = TopologyBuilder::new(kafka, 1)
        .start("\"latest\"")
        .create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let process = Process::start(&topology, "a");
    let mut next = 0;
    eventually("records written after the start are handled", || {
        write(kafka, pipeline, next..next + 1);
        next += 1;
        outputs(kafka, pipeline).len() > 5
    });
    eventually("all records are handled", || {
        outputs(kafka, pipeline).contains(&(next - 1))
    });
    process.end().expect("a graceful shutdown");
    let before = outputs(kafka, pipeline);

    recreate_source(kafka, pipeline);
    write(kafka, pipeline, 1_000..1_200);
    let process = Process::start(&topology, "a");
    eventually("the last record is handled", || {
        outputs(kafka, pipeline).contains(&1_199)
    });
    process.end().expect("a graceful shutdown");
    assert_eq!(
        outputs(kafka, pipeline),
        before.into_iter().chain(1_000..1_200).collect::<Vec<_>>()
    );
}

#[test]
fn a_source_recreated_while_running_is_read_from_the_beginning() {
    let kafka = Kafka::shared();
    let topology = TopologyBuilder::new(kafka, 1).create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    write(kafka, pipeline, 0..20);
    let process = Process::start(&topology, "a");
    eventually("the first records are handled", || {
        outputs(kafka, pipeline).len() == 20
    });

    recreate_source(kafka, pipeline);
    // The new log is immediately longer than the old one.
    write(kafka, pipeline, 20..70);
    let all = || {
        let mut all = outputs(kafka, pipeline);
        all.dedup();
        all
    };
    eventually("all records of the new topic are handled", || {
        all().len() == 70
    });
    process.end().expect("a graceful shutdown");
    assert_eq!(all(), (0..70).collect::<Vec<_>>());
}

#[test]
fn a_deleted_source_is_reported_and_read_again_once_recreated() {
    let kafka = Kafka::shared();
    let draft =
        TopologyBuilder::new(kafka, 1).property("topic.metadata.refresh.interval.ms", "\"1000\"");
    let topology = draft.create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    write(kafka, pipeline, 0..20);
    let (process, log) = Binary::run_captured(&draft.text(kafka), 0);
    let logged = |what: &str| log.contents().contains(what);
    eventually("the first records are handled", || {
        outputs(kafka, pipeline).len() == 20
    });

    kafka.delete(pipeline.source.as_str());
    eventually("the log reports the deletion", || {
        logged("topic was deleted")
    });
    kafka.create(pipeline.source.as_str(), 1, &[("retention.ms", "-1")]);
    write(kafka, pipeline, 20..30);
    eventually("the new ones are handled", || {
        outputs(kafka, pipeline).len() >= 30
    });
    assert_eq!(process.end().code(), Some(0));
    assert_eq!(outputs(kafka, pipeline), (0..30).collect::<Vec<_>>());
}
