//! Pod restarts under load.

use std::thread;
use std::time::Duration;

use serde_json::json;

use super::release::{Pod, Release};
use crate::fixture::origin_of;
use crate::fixture::{KEYS, Plan, TestPipeline};
use crate::group::members;
use crate::process::eventually;
use crate::stopwatch::{Stopwatch, assert_within};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;
use crate::transaction_log::transactional_ids;
use crate::watermarks::Watermarks;

/// The longest time that a record waited for the handler: since it was produced for the source, or
/// since it was due for a tier.
fn longest_stall(scene: &TestPipeline) -> f64 {
    let source = scene.kafka.read(scene.pipeline.source.as_str());
    let written = |id: &str| {
        let mut numbers = origin_of(id)
            .rsplit('/')
            .map(|number| number.parse::<i64>().unwrap());
        let offset = numbers.next().unwrap();
        let partition = numbers.next().unwrap();
        let place = source.binary_search_by_key(&(partition, offset), |found| {
            (found.partition.into(), found.offset)
        });
        source[place.unwrap()].timestamp.unwrap()
    };
    let starts = scene.handler().starts();
    let firsts = starts.iter().filter(|start| start.execution == 1);
    let millis = firsts
        .map(|start| start.at - start.due.unwrap_or_else(|| written(&start.event_id)))
        .max()
        .unwrap();
    Duration::from_millis(millis.unsigned_abs()).as_secs_f64()
}

/// Performs a rolling restart like the StatefulSet controller.
fn roll(release: &Release, pods: &mut Vec<Pod>, has_left: impl Fn() -> bool) {
    for ordinal in (0..3).rev() {
        let old = pods.remove(0);
        let clock = Stopwatch::start();
        assert_eq!(old.process.end().code(), Some(0), "{}", old.log.contents());
        assert_within("a pod shuts down", clock.seconds(), release.grace_seconds());
        assert!(has_left(), "the pod has left its group");
        pods.push(release.start(ordinal));
        release.until_ready(&pods[2]);
        let ready = release.object("StatefulSet")["spec"]["minReadySeconds"]
            .as_u64()
            .unwrap();
        thread::sleep(Duration::from_secs(ready));
    }
}

fn rolls_without_a_stall(files: &[&str], membership: fn(TopologyBuilder) -> TopologyBuilder) {
    let scene = TestPipeline::with(|draft| membership(draft.tiers(&["500ms"])));
    let release = Release::of(&scene.text, files, json!({}));
    let mut pods: Vec<Pod> = (0..3).rev().map(|ordinal| release.start(ordinal)).collect();
    pods.iter().for_each(|pod| release.until_ready(pod));
    let kafka = scene.kafka;
    let group = scene.pipeline.group.clone();
    let has_left = || members(kafka, &group).len() == 2;
    thread::scope(|scope| {
        let rolling = scope.spawn(|| roll(&release, &mut pods, has_left));
        while !rolling.is_finished() {
            scene.send(KEYS, Plan::mixed);
            thread::sleep(Duration::from_millis(100));
        }
    });
    scene.drain();
    pods.into_iter()
        .for_each(|pod| assert_eq!(pod.process.end().code(), Some(0)));

    let report = scene.audit();
    assert!(report.is_clean() && report.repeated == 0, "{report}");
    let ids = ["0.0.0", "0.0.1", "1.0.0", "1.0.1", "2.0.0", "2.0.1"];
    assert_eq!(transactional_ids(&scene), ids.map(str::to_owned).into());
    assert_within(
        &format!("the longest stall with {files:?}"),
        longest_stall(&scene),
        3.0,
    );
}

#[test]
fn sigterm_under_load_aborts_no_transaction_and_leaves_the_group() {
    let scene = TestPipeline::set("500ms");
    let release = Release::of(&scene.text, &[], json!({}));
    let kafka = scene.kafka;
    let pod = release.start(0);
    scene.send(20_000, Plan::mixed);
    eventually("records are being processed", || {
        scene.handler().calls() > 2_000
    });
    let clock = Stopwatch::start();
    assert_eq!(pod.process.end().code(), Some(0), "{}", pod.log.contents());
    assert_within(
        "the pod shuts down",
        clock.seconds(),
        release.grace_seconds(),
    );
    assert!(!scene.is_drained());
    assert!(members(kafka, &scene.pipeline.group).is_empty());
    for topic in [scene.output(), scene.tier(0), scene.dlq()] {
        assert_eq!(
            kafka.read_uncommitted(topic).len(),
            kafka.count(topic),
            "nothing in {topic} is aborted"
        );
    }
}

/// The other pods may abort a transaction, because the broker rejects offsets from the previous
/// generation. Its records are written again without new handler calls.
#[test]
fn a_rolling_restart_of_dynamic_members_repeats_nothing_and_stalls_no_lane() {
    rolls_without_a_stall(&[], TopologyBuilder::dynamic);
}

#[test]
fn a_rolling_restart_of_static_members_repeats_nothing_and_stalls_no_lane() {
    rolls_without_a_stall(&["values-ha.yaml"], |draft| draft);
}

#[test]
fn a_restarted_container_aborts_the_transaction_that_its_kill_left_open() {
    let scene = TestPipeline::set("500ms");
    let release = Release::of(&scene.text, &["values-ha.yaml"], json!({}));
    let pod = release.start(1);
    let outputs = Watermarks::of(scene.kafka, scene.output());
    scene.freeze_within_a_transaction(&pod.process, &outputs);
    pod.process.kill();

    let clock = Stopwatch::start();
    let pod = release.start(1);
    eventually("the last stable offset advances", || !outputs.is_open());
    assert_within("the open transaction is aborted", clock.seconds(), 5.0);
    scene.drain();
    assert_eq!(pod.process.end().code(), Some(0));
    let report = scene.audit();
    assert!(report.is_clean(), "{report}");
}

#[test]
fn a_killed_container_resumes_without_waiting_for_the_session_timeout() {
    let payments = TestPipeline::of(&TopologyBuilder::new(Kafka::shared(), 1));
    let release = Release::of(&payments.text, &[], json!({}));
    let pod = release.start(0);
    payments.produce([("first", "order")]);
    payments.await_outputs(1);
    pod.process.kill();
    let clock = Stopwatch::start();
    let pod = release.start(0);
    payments.produce([("second", "order")]);
    payments.await_outputs(2);
    assert_within("output resumes", clock.seconds(), 5.0);
    assert_eq!(pod.process.end().code(), Some(0));
}
