//! The offsets at which lanes start and resume: on the first start, after a stop, in new
//! partitions, after retention has deleted records, and in a recreated topic.

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use redrive_topology::model::Pipeline;
use tokio::runtime::Runtime;

use crate::binary::Binary;
use crate::expired_offsets::outputs;
use crate::guard::answer;
use crate::handler::{HttpHandler, now};
use crate::lost_records::short_fetches;
use crate::process::{Process, eventually};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

fn write(kafka: &Kafka, pipeline: &Pipeline, partition: i32, values: std::ops::Range<usize>) {
    let values: Vec<String> = values.map(|number| format!("{number}")).collect();
    let records: Vec<_> = values
        .iter()
        .map(|value| (Some(&b"key"[..]), Some(value.as_bytes())))
        .collect();
    kafka.produce(pipeline.source.as_str(), Some(partition), &records);
}

#[test]
fn latest_applies_only_to_the_first_start_and_new_partitions_start_at_earliest() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 1)
        .order("guard = 'none'")
        .start("\"latest\"");
    let topology = draft.create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    write(kafka, pipeline, 0, 0..100);

    let process = Process::start(&topology, "a");
    let mut next = 100;
    eventually("records written after the start are handled", || {
        write(kafka, pipeline, 0, next..next + 1);
        next += 1;
        !outputs(kafka, pipeline).is_empty()
    });
    process.end().expect("a graceful shutdown");
    let first = outputs(kafka, pipeline)[0];
    assert!(first >= 100, "{first} was there before the first start");

    // Produced while no process runs. The second half goes to a new partition.
    write(kafka, pipeline, 0, next..next + 10);
    kafka.grow(pipeline.source.as_str(), 2);
    draft.apply(kafka);
    write(kafka, pipeline, 1, next + 10..next + 20);

    let process = Process::start(&topology, "a");
    let expected: Vec<usize> = (first..next + 20).collect();
    eventually("all later records are handled", || {
        outputs(kafka, pipeline).len() >= expected.len()
    });
    process.end().expect("a graceful shutdown");
    assert_eq!(outputs(kafka, pipeline), expected);
}

#[test]
fn latest_applies_to_every_partition_of_the_first_start_whichever_worker_commits_it() {
    let kafka = Kafka::shared();
    let topology = TopologyBuilder::new(kafka, 2)
        .start("\"latest\"")
        .create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    write(kafka, pipeline, 0, 0..100);
    write(kafka, pipeline, 1, 100..200);
    // Another worker of the first start has committed partition 0. Partition 1 has no commit yet.
    commit(kafka, pipeline, 0, 100, "1 seq=1 by=00000000000000ab of=2");

    let process = Process::start(&topology, "a");
    let mut next = 200;
    eventually("records written after the start are handled", || {
        write(kafka, pipeline, 1, next..next + 1);
        next += 1;
        !outputs(kafka, pipeline).is_empty()
    });
    process.end().expect("a graceful shutdown");
    let first = outputs(kafka, pipeline)[0];
    assert!(first >= 200, "{first} was there before the first start");
}

/// Commits a source offset for the group, as a worker does.
fn commit(kafka: &Kafka, pipeline: &Pipeline, partition: i32, offset: i64, mark: &str) {
    let member: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", kafka.bootstrap())
        .set("group.id", &pipeline.group)
        .create()
        .unwrap();
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(pipeline.source.as_str(), partition, Offset::Offset(offset))
        .unwrap();
    list.find_partition(pipeline.source.as_str(), partition)
        .unwrap()
        .set_metadata(mark);
    member.commit(&list, CommitMode::Sync).expect("commit");
}

#[test]
fn a_pipeline_starts_at_the_offsets_of_another_group() {
    let kafka = Kafka::shared();
    let old = TopologyBuilder::new(kafka, 1).create(kafka);
    let old_pipeline = old.pipelines.first().unwrap();
    write(kafka, old_pipeline, 0, 0..50);
    let process = Process::start(&old, "old");
    eventually("the old group reads", || {
        outputs(kafka, old_pipeline).len() == 50
    });
    process.end().expect("a graceful shutdown");

    let new = TopologyBuilder::new(kafka, 1)
        .source(old_pipeline.source.as_str())
        .start(&format!("{{ group = \"{}\" }}", old_pipeline.group))
        .create(kafka);
    let pipeline = new.pipelines.first().unwrap();
    write(kafka, old_pipeline, 0, 50..60);
    let process = Process::start(&new, "new");
    eventually("the new group reads the rest", || {
        outputs(kafka, pipeline).len() >= 10
    });
    process.end().expect("a graceful shutdown");
    assert_eq!(outputs(kafka, pipeline), (50..60).collect::<Vec<_>>());
}

#[test]
fn a_lane_resumes_after_records_that_were_deleted_while_it_was_stopped() {
    let kafka = Kafka::shared();
    let topology = TopologyBuilder::new(kafka, 1).create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    write(kafka, pipeline, 0, 0..100);
    let process = Process::start(&topology, "a");
    eventually("the first records are handled", || {
        outputs(kafka, pipeline).len() == 100
    });
    process.end().expect("a graceful shutdown");

    write(kafka, pipeline, 0, 100..150);
    kafka.delete_before(pipeline.source.as_str(), 0, 120);
    let process = Process::start(&topology, "a");
    eventually("the remaining records are handled", || {
        outputs(kafka, pipeline).len() >= 130
    });
    process.end().expect("a graceful shutdown");
    assert_eq!(
        outputs(kafka, pipeline),
        (0..100).chain(120..150).collect::<Vec<_>>()
    );
}

#[test]
fn a_waiting_lane_resumes_after_records_that_were_deleted_while_it_ran() {
    let kafka = Kafka::shared();
    let draft = short_fetches(TopologyBuilder::new(kafka, 1))
        .tiers(&["30m"])
        .fail("", Some(1), "transient");
    let topology = draft.create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    // More than the lane's fetch queue holds, so that the deleted records have not been fetched.
    let filler = "x".repeat(4000);
    let values: Vec<String> = (0..2000)
        .map(|number| format!("{number:05}{filler}"))
        .collect();
    let records: Vec<_> = values
        .iter()
        .map(|value| (Some(value.as_bytes()[..5].as_ref()), Some(value.as_bytes())))
        .collect();
    kafka.produce(pipeline.source.as_str(), Some(0), &records);

    let process = Process::start(&topology, "a");
    let tier = pipeline.tiers.first().unwrap().topic.name.as_str();
    eventually("all wait in the tier", || kafka.count(tier) == 2000);
    process.end().expect("a graceful shutdown");
    let waiting = kafka.read(tier);
    let last = waiting[1999].offset;
    let kept = waiting[1900].offset;

    // The next process starts 5 s before the first record is due. If the deletion takes longer, the
    // lane waits for the handler instead.
    let runtime = Runtime::new().unwrap();
    let handler = runtime
        .block_on(HttpHandler::start("/work", answer))
        .unwrap();
    handler.hold();
    let draft = draft.http(&handler.url).workers("window", "64");
    // The call for this record shows that the task is running.
    write(kafka, pipeline, 0, 2000..2001);
    let skew = waiting[0].number("redrive-due") - now() - 5_000;
    let process = Binary::run_with_clock_skew(&draft.text(kafka), 0, skew);
    eventually("the task is running", || handler.unanswered() > 0);
    kafka.delete_before(tier, 0, kept);
    handler.release();
    let output = pipeline.output().unwrap().as_str();
    eventually("the last record is handled", || {
        kafka
            .read(output)
            .iter()
            .any(|found| found.key == Some(b"01999".to_vec()))
    });
    assert_eq!(process.end().code(), Some(0));

    let handled = kafka.read(output);
    let mut keys: Vec<_> = handled
        .iter()
        .map(|found| found.key.clone().unwrap())
        .collect();
    keys.sort();
    let distinct = keys.len();
    keys.dedup();
    assert_eq!(keys.len(), distinct, "no record is duplicated");
    assert!(
        handled.len() < 2000,
        "{} of {last} were deleted, none is missing",
        kept
    );
    for number in 1900..2000 {
        assert!(
            keys.contains(&format!("{number:05}").into_bytes()),
            "{number} is missing"
        );
    }
}

#[test]
fn a_tier_recreated_while_running_is_read_from_the_beginning() {
    let kafka = Kafka::shared();
    // The records share a key, and would otherwise pass through the tier one at a time.
    let draft = TopologyBuilder::new(kafka, 1)
        .order("guard = 'none'")
        .tiers(&["1s"])
        .fail("", Some(1), "transient");
    let topology = draft.create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let tier = pipeline.tiers.first().unwrap().topic.name.as_str();
    write(kafka, pipeline, 0, 0..50);
    let process = Process::start(&topology, "a");
    eventually("the first records have passed through the tier", || {
        outputs(kafka, pipeline).len() == 50
    });

    // The tier has no pending records. Deleting the topic also deletes the group's offset.
    kafka.delete(tier);
    draft.apply(kafka);
    // Produce one at a time, until the new log extends past the lane's old offset.
    for number in 50..150 {
        write(kafka, pipeline, 0, number..number + 1);
    }
    eventually("the last record is handled", || {
        outputs(kafka, pipeline).contains(&149)
    });
    process.end().expect("a graceful shutdown");
    assert_eq!(outputs(kafka, pipeline), (0..150).collect::<Vec<_>>());
}
