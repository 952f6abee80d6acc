//! Records that are deleted before they are read are counted exactly once, and processing continues
//! after them.

use std::collections::BTreeSet;

use redrive_core::record::position::Lane;
use redrive_topology::model::Pipeline;
use tokio::runtime::Runtime;

use crate::binary::Binary;
use crate::expired_offsets::{committed, outputs};
use crate::fixture::{Plan, TestPipeline};
use crate::found::FetchedRecord;
use crate::guard::answer;
use crate::handler::HttpHandler;
use crate::ledger::Role;
use crate::probe::Probes;
use crate::process::eventually;
use crate::readback;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// Longer than any test. Its records are due only for a process whose clock is [`AHEAD`].
const TIER: &str = "30m";
const AHEAD: i64 = 31 * 60_000;

/// Uses small fetches, so that most deleted records have not been fetched.
pub(crate) fn short_fetches(draft: TopologyBuilder) -> TopologyBuilder {
    draft
        .property("fetch.message.max.bytes", "10000")
        .property("batch.num.messages", "100")
}

/// The partitions of a lane that have lost records, each with their number in `/metrics`.
fn lost(probes: &Probes, lane: &str) -> Vec<(i32, i64)> {
    let metrics = probes.ask("/metrics").expect("a response").text;
    let lines = metrics.lines().filter(|line| {
        line.starts_with("redrive_lost_records_total{")
            && line.contains(&format!("lane=\"{lane}\""))
    });
    let number = |line: &str| {
        let partition = line
            .split_once("partition=\"")?
            .1
            .split_once('"')?
            .0
            .parse()
            .ok()?;
        Some((partition, line.rsplit_once(' ')?.1.parse().ok()?))
    };
    lines
        .map(|line| number(line).unwrap_or_else(|| panic!("{line}")))
        .filter(|(_, records)| *records > 0)
        .collect()
}

fn write(kafka: &Kafka, pipeline: &Pipeline, values: std::ops::Range<usize>) {
    let values: Vec<String> = values.map(|number| number.to_string()).collect();
    let records: Vec<_> = values
        .iter()
        .map(|value| (Some(value.as_bytes()), Some(value.as_bytes())))
        .collect();
    kafka.produce(pipeline.source.as_str(), Some(0), &records);
}

fn offset_of(kafka: &Kafka, pipeline: &Pipeline, lane: Lane) -> i64 {
    let place = pipeline
        .policy
        .topic_lanes()
        .position(|of| of == lane)
        .unwrap();
    committed(kafka, pipeline)[place].expect("an offset")
}

/// Starts a process whose handler stops responding while much of the source is unread. Also returns
/// all source records.
fn stalled_process(probes: &Probes) -> (TestPipeline, Binary, Vec<FetchedRecord>) {
    let scene = TestPipeline::with(|draft| short_fetches(draft.listen(probes.address())));
    let process = scene.run(0);
    // Commit an offset first: records deleted before the first commit do not count as lost.
    scene.send(400, |_| Plan::Succeeds);
    scene.drain();
    scene.handler().hold();
    // Produce in several batches, because a fetch returns a whole batch whatever its size.
    // The keys differ, because a worker reads far ahead of records that wait behind their keys.
    for _ in 0..12 {
        let numbers = (scene.sent()..).take(1_000);
        scene.produce(numbers.map(|number| (number.to_string(), format!("succeeds {number:500}"))));
    }
    eventually("some are being handled", || {
        scene.handler().unanswered() > 0
    });
    let all = scene.kafka.read(scene.pipeline.source.as_str());
    (scene, process, all)
}

/// The end offset of a partition, given all records of its topic.
fn end_of(all: &[FetchedRecord], partition: i32) -> i64 {
    i64::try_from(
        all.iter()
            .filter(|found| found.partition == partition)
            .count(),
    )
    .unwrap()
}

#[test]
fn records_deleted_while_stopped_are_counted_once_per_lane() {
    let kafka = Kafka::shared();
    let probes = Probes::on_free_port();
    let succeeding = TopologyBuilder::new(kafka, 1)
        .tiers(&[TIER])
        .listen(probes.address());
    let draft = succeeding.clone().fail("", Some(1), "transient");
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let source = pipeline.source.as_str();
    let tier = pipeline.tiers[0].topic.name.as_str();
    let process = Binary::run(&text, 0);
    write(kafka, pipeline, 0..100);
    eventually("all records are in the tier", || kafka.count(tier) == 100);
    assert_eq!(process.end().code(), Some(0));
    assert!(outputs(kafka, pipeline).is_empty(), "none is due yet");

    let waiting = kafka.read(tier);
    let from = offset_of(
        kafka,
        pipeline,
        pipeline.policy.topic_lanes().last().unwrap(),
    );
    write(kafka, pipeline, 100..150);
    kafka.delete_before(source, 0, 120);
    kafka.delete_before(tier, 0, waiting[60].offset);
    // The new source records must succeed, or they would wait for the whole delay.
    let process = Binary::run_with_clock_skew(&succeeding.text(kafka), 0, AHEAD);
    eventually("the remaining records are handled", || {
        outputs(kafka, pipeline).len() >= 70
    });
    // Transaction markers occupy offsets in a tier and are included in the count.
    assert_eq!(lost(&probes, "source"), [(0, 20)]);
    assert_eq!(lost(&probes, "retry.30m"), [(0, waiting[60].offset - from)]);
    assert_eq!(process.end().code(), Some(0));
    let kept: BTreeSet<usize> = (120..150).chain(waiting[60..].iter().map(number)).collect();
    assert_eq!(
        outputs(kafka, pipeline),
        kept.into_iter().collect::<Vec<_>>()
    );
}

#[test]
fn a_source_emptied_while_stopped_is_counted_once_without_a_later_record() {
    let kafka = Kafka::shared();
    let probes = Probes::on_free_port();
    // No tier, because committing a tier's offset would also commit the source's.
    let draft = TopologyBuilder::new(kafka, 1).listen(probes.address());
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let process = Binary::run(&text, 0);
    write(kafka, pipeline, 0..10);
    eventually("the first records are handled", || {
        outputs(kafka, pipeline).len() == 10
    });
    assert_eq!(process.end().code(), Some(0));

    write(kafka, pipeline, 10..40);
    kafka.delete_before(pipeline.source.as_str(), 0, 40);
    let process = Binary::run(&text, 0);
    eventually("the loss is counted", || {
        probes.are_healthy() && lost(&probes, "source") == [(0, 30)]
    });
    eventually("the committed offset is past the deleted records", || {
        offset_of(kafka, pipeline, Lane::Source) == 40
    });
    process.kill();
    let process = Binary::run(&text, 0);
    write(kafka, pipeline, 40..41);
    eventually("new records are handled", || {
        outputs(kafka, pipeline).contains(&40)
    });
    assert_eq!(lost(&probes, "source"), [], "the loss is not counted again");
    assert_eq!(process.end().code(), Some(0));
}

fn number(found: &FetchedRecord) -> usize {
    String::from_utf8(found.value.clone().unwrap())
        .unwrap()
        .parse()
        .unwrap()
}

#[test]
fn source_records_deleted_while_running_are_counted_per_partition() {
    let probes = Probes::on_free_port();
    let (scene, process, all) = stalled_process(&probes);
    let source = scene.pipeline.source.to_string();
    let partitions: BTreeSet<i32> = all.iter().map(|found| found.partition).collect();
    for partition in &partitions {
        scene
            .kafka
            .delete_before(&source, *partition, end_of(&all, *partition) - 10);
    }
    scene.handler().release();
    let last = |found: &&FetchedRecord| found.offset + 1 == end_of(&all, found.partition);
    let last: BTreeSet<_> = all
        .iter()
        .filter(last)
        .map(|found| found.value.clone())
        .collect();
    let handled = || -> BTreeSet<_> {
        scene
            .kafka
            .read(scene.output())
            .into_iter()
            .map(|found| found.value)
            .collect()
    };
    eventually("the last of each partition is handled", || {
        handled().is_superset(&last)
    });
    let handled = handled();
    let missing = |partition: i32| {
        let own = all.iter().filter(|found| found.partition == partition);
        i64::try_from(own.filter(|found| !handled.contains(&found.value)).count()).unwrap()
    };
    let missing: Vec<(i32, i64)> = partitions
        .iter()
        .map(|partition| (*partition, missing(*partition)))
        .collect();
    assert!(
        missing.iter().all(|(_, count)| *count > 0),
        "something is deleted unread: {missing:?}"
    );
    assert_eq!(lost(&probes, "source"), missing);
    assert_eq!(
        scene.kafka.count(scene.output()),
        handled.len(),
        "no record is duplicated"
    );
    assert_eq!(process.end().code(), Some(0));
}

#[test]
fn tier_records_deleted_while_running_are_counted() {
    let kafka = Kafka::shared();
    let probes = Probes::on_free_port();
    let draft = short_fetches(TopologyBuilder::new(kafka, 1).listen(probes.address()));
    let draft = draft.tiers(&[TIER]).fail("", Some(1), "transient");
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let tier = pipeline.tiers[0].topic.name.as_str();
    // More than the window and the largest fetch queue of a lane (2,000 records) hold.
    write(kafka, pipeline, 0..4_000);
    let process = Binary::run(&text, 0);
    eventually("all records are in the tier", || kafka.count(tier) == 4_000);
    assert_eq!(process.end().code(), Some(0));
    let waiting = kafka.read(tier);
    let kept = waiting[3_900].offset;

    // The records are due for the next process, but its handler does not respond until they are
    // deleted.
    let runtime = Runtime::new().unwrap();
    let handler = runtime
        .block_on(HttpHandler::start("/work", answer))
        .unwrap();
    handler.hold();
    let draft = draft.http(&handler.url).workers("window", "64");
    let process = Binary::run_with_clock_skew(&draft.text(kafka), 0, AHEAD);
    eventually("some are being handled", || handler.unanswered() > 0);
    kafka.delete_before(tier, 0, kept);
    handler.release();
    let last = number(&waiting[3_999]);
    eventually("the last record is handled", || {
        outputs(kafka, pipeline).contains(&last)
    });
    let handled = outputs(kafka, pipeline);
    let gone: Vec<i64> = waiting
        .iter()
        .filter(|found| handled.binary_search(&number(found)).is_err())
        .map(|found| found.offset)
        .collect();
    let first = gone[0];
    let before = waiting
        .iter()
        .rfind(|found| found.offset < gone[0])
        .map_or(0, |f| f.offset + 1);
    let [(0, count)] = lost(&probes, "retry.30m")[..] else {
        panic!("{:?}", lost(&probes, "retry.30m"))
    };
    // Transaction markers count too. Whether the lane had passed the marker before the first lost
    // record depends on timing.
    assert!(
        (kept - first..=kept - before).contains(&count),
        "{count} of {before}, {first} to {kept}"
    );
    assert_eq!(handled.len() + gone.len(), 4_000, "no record is duplicated");
    assert_eq!(process.end().code(), Some(0));
}

#[test]
fn a_source_emptied_while_running_is_committed_at_its_end() {
    let probes = Probes::on_free_port();
    let (scene, process, all) = stalled_process(&probes);
    let source = scene.pipeline.source.to_string();
    let partitions: BTreeSet<i32> = all.iter().map(|found| found.partition).collect();
    for partition in &partitions {
        scene
            .kafka
            .delete_before(&source, *partition, end_of(&all, *partition));
    }
    scene.handler().release();
    eventually("every committed offset is at the end", || {
        let commits = readback::commits(
            scene.kafka.bootstrap(),
            &scene.pipeline.group,
            &source,
            Role::Source,
        );
        let commits = commits.expect("the group's offsets");
        partitions.iter().all(|partition| {
            commits.iter().any(|commit| {
                commit.partition == *partition && commit.offset == end_of(&all, *partition)
            })
        })
    });
    let reported: i64 = lost(&probes, "source").iter().map(|(_, count)| count).sum();
    let handled = i64::try_from(scene.kafka.count(scene.output())).unwrap();
    assert_eq!((reported > 0, reported + handled), (true, 12_400));
    process.kill();

    let process = scene.run(0);
    eventually("the restarted process is ready", || probes.are_healthy());
    scene.send(40, |_| Plan::Succeeds);
    eventually("new records are handled", || {
        scene.kafka.count(scene.output()) >= usize::try_from(handled).unwrap() + 40
    });
    assert_eq!(lost(&probes, "source"), [], "the loss is not counted again");
    assert_eq!(process.end().code(), Some(0));
}
