//! Growing a pipeline with `sources`, failing it over, and moving to it.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, TryRecvError};
use std::thread;

use serde_json::Value;

use super::Scene;
use crate::binary::Binary;
use crate::failover::{commit, committed, run_command, write_to_partition};
use crate::fixture::{TestPipeline, runtime};
use crate::process::eventually;
use crate::server::{RecordedRequest, Server, answer};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const KEYS: usize = 12;
const TOPICS: [&str; 2] = ["a", "b"];
const BY_OFFSET: &str = "guard = \"latest\"\nversion = \"offset\"\nwhile-retrying = \"park\"";
const BY_REVISION: &str = "guard = \"latest\"\nversion = { json = \"/rev\" }";

fn scene_with(partitions: i32, order: &str) -> Scene {
    let draft = TopologyBuilder::new(Kafka::shared(), partitions).dynamic();
    let draft = draft.key("decode", "\"json\"").order(order);
    Scene::new(draft, &[("a", 1), ("b", 3)])
}

/// Sends one revision of every key to each topic.
fn send_revision(scene: &Scene, revision: usize) {
    for topic in TOPICS {
        let value = |key| format!(r#"{{"row":"{topic}{key}","rev":{revision}}}"#);
        let texts = Vec::from_iter((0..KEYS).map(|key| (key.to_string(), value(key))));
        let records = texts
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()));
        scene.send(topic, &Vec::from_iter(records));
    }
}

/// The revisions in the output, by row.
fn revisions(scene: &Scene) -> BTreeMap<String, Vec<u64>> {
    let mut rows: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for output in scene.test.kafka.read_stable(scene.test.output()) {
        let value: Value = serde_json::from_slice(&output.value.unwrap()).unwrap();
        let row = rows.entry(value["row"].to_string()).or_default();
        row.push(value["rev"].as_u64().unwrap());
    }
    rows
}

/// Runs a worker until every row ends at `revision`.
fn work_until(scene: &Scene, revision: u64) {
    let process = scene.test.run(0);
    eventually(&format!("every row is at revision {revision}"), || {
        let rows = revisions(scene);
        rows.len() == 2 * KEYS
            && rows
                .values()
                .all(|revisions| revisions.last() == Some(&revision))
    });
    assert_eq!(process.end().code(), Some(0));
}

#[track_caller]
fn assert_every_row_has(scene: &Scene, expected: &[u64]) {
    for (row, found) in revisions(scene) {
        assert_eq!(found, expected, "{row}");
    }
}

#[test]
fn growing_the_input_topic_moves_the_versions_of_its_keys() {
    let mut scene = scene_with(2, BY_REVISION);
    send_revision(&scene, 2);
    work_until(&scene, 2);
    scene.test.change(|mut draft| {
        draft.partitions = 5;
        draft
    });
    assert_eq!(scene.command("topics grow --dry-run").0, Some(1));
    let (code, report) = scene.command("topics grow");
    assert_eq!(code, Some(0), "{report}");

    send_revision(&scene, 1);
    send_revision(&scene, 3);
    work_until(&scene, 3);
    assert_every_row_has(&scene, &[2, 3]);
    let copies = scene.test.kafka.read(scene.test.source());
    assert!(copies.iter().any(|copy| copy.partition > 1));
}

#[test]
fn an_input_topic_with_unread_records_does_not_grow() {
    let mut scene = scene_with(1, "guard = 'none'");
    send_revision(&scene, 1);
    work_until(&scene, 1);
    let kafka = scene.test.kafka;
    let input = scene.test.source();
    write_to_partition(kafka, (input, 0), &kafka.read(input));
    scene.test.change(|mut draft| {
        draft.partitions = 3;
        draft
    });
    let (code, report) = scene.command("topics grow");
    assert!(
        code == Some(2) && report.contains("not drained"),
        "{report}"
    );
    // The copier would split the keys at once.
    let report = scene.command("topics plan --output=json").1;
    assert!(report.contains("\"hold\""), "{report}");
}

/// Recreates all topics, and copies as many records of each partition as `keep` returns for its topic,
/// number and length. Source offsets change, and the copier's group loses its offsets.
fn mirror(scene: &mut Scene, prefix: &str, keep: impl Fn(&str, i32, usize) -> usize) {
    let test = &scene.test;
    let kafka = scene.test.kafka;
    let pipeline = &scene.test.pipeline;
    let sources = [(scene.topic("a"), 1), (scene.topic("b"), 3)];
    let own = [&pipeline.state, &pipeline.cases, &pipeline.control];
    let own = own.into_iter().chain([&pipeline.replay]);
    let topics = own
        .map(|topic| topic.name.as_str())
        .chain([test.source(), test.dlq(), test.output()])
        .chain(pipeline.tiers.iter().map(|tier| tier.topic.name.as_str()))
        .chain(sources.iter().map(|(topic, _)| topic.as_str()));
    let old = Vec::from_iter(topics.map(|topic| {
        let offsets = (0..test.draft.partitions).map(|task| committed(test, (topic, task)));
        (
            topic.to_owned(),
            kafka.read_stable(topic),
            Vec::from_iter(offsets),
        )
    }));
    old.iter().for_each(|(topic, ..)| kafka.delete(topic));
    for (topic, partitions) in &sources {
        for topic in BTreeSet::from([topic.clone(), format!("{prefix}{topic}")]) {
            kafka.create(&topic, *partitions, &[]);
            kafka.produce(&topic, Some(0), &[(None, Some(b"expired"))]);
            kafka.delete_before(&topic, 0, 1);
        }
    }
    if !prefix.is_empty() {
        kafka.create(
            &format!("{prefix}{}", test.output()),
            test.draft.partitions,
            &[],
        );
        scene.test.change(|draft| draft.topic_prefix(prefix));
    }
    scene.test.draft.create(kafka);
    for (topic, all, offsets) in &old {
        let mirrored = format!("{prefix}{topic}");
        for partition in 0..3 {
            let records = all.iter().filter(|record| record.partition == partition);
            let mut records = Vec::from_iter(records.cloned());
            if !records.is_empty() {
                records.truncate(keep(topic, partition, records.len()));
                write_to_partition(kafka, (&mirrored, partition), &records);
            }
            if let Some(Some((offset, metadata))) = offsets.get(usize::try_from(partition).unwrap())
            {
                let read = records
                    .iter()
                    .filter(|record| record.offset < *offset)
                    .count();
                commit(
                    &scene.test,
                    (&mirrored, partition),
                    read.try_into().unwrap(),
                    metadata,
                );
            }
        }
    }
}

#[track_caller]
fn fail_over(scene: &Scene, flags: &str, outcome: &str) -> Value {
    let line = format!("failover --output=json --mirror-stopped --quiet-for=1ms --yes {flags}");
    let report: Value = serde_json::from_str(&scene.command(&line).1).unwrap();
    assert_eq!(report["outcome"], outcome, "{report}");
    report
}

#[test]
fn a_failover_copies_only_what_a_lagging_input_partition_lacks() {
    const LAG: usize = 5;
    for (order, prefix) in [(BY_REVISION, ""), (BY_OFFSET, ""), (BY_OFFSET, "main.")] {
        let mut scene = scene_with(2, order);
        (1..=3).for_each(|revision| send_revision(&scene, revision));
        work_until(&scene, 3);
        let input = scene.test.source().to_owned();
        mirror(&mut scene, prefix, |topic, partition, all| {
            all - LAG * usize::from(topic == input && partition == 1)
        });
        let (process, log) = Binary::run_captured_with(&scene.test.text, 0, "info", &[]);
        eventually("the tasks are blocked", || {
            log.contents().contains("redrive failover")
        });
        assert_eq!(process.end().code(), Some(0));
        assert!(!log.contents().contains("copier started"));

        assert_eq!(fail_over(&scene, "", "refused")["new_keys_at_most"], LAG);
        let report = fail_over(&scene, "--accept-new-keys", "done");
        assert_eq!(report["copied_again_at_most"], LAG, "{report}");
        assert_eq!(report["repeats_at_most"], LAG, "{report}");
        send_revision(&scene, 4);
        work_until(&scene, 4);
        assert_eq!(
            scene.test.kafka.read(scene.test.source()).len(),
            4 * 2 * KEYS
        );
        // The guard has not dropped the records that were copied again.
        let revisions = if prefix.is_empty() { 4 } else { 1 };
        assert_eq!(
            scene.test.outputs().len(),
            revisions * 2 * KEYS + LAG,
            "{order}"
        );
    }
}

#[test]
fn a_failover_does_not_copy_a_record_again_whose_case_is_closed() {
    let mut scene = scene_with(1, "guard = 'none'");
    scene
        .test
        .change(|draft| draft.fail("bad", None, "permanent"));
    send_revision(&scene, 1);
    work_until(&scene, 1);
    let process = scene.test.run(0);
    scene.send("a", &[("bad", "{}")]);
    eventually("the record fails", || scene.test.dead_letters().len() == 1);
    let (code, printed) = scene.command("dlq close --all --as wont-fix --note test --yes");
    assert_eq!(code, Some(0), "{printed}");
    assert_eq!(process.end().code(), Some(0));
    let input = scene.test.source().to_owned();
    mirror(&mut scene, "", |topic, _, all| {
        all - usize::from(topic == input)
    });

    assert_eq!(fail_over(&scene, "", "done")["repeats_at_most"], 0);
    send_revision(&scene, 2);
    work_until(&scene, 2);
    assert_eq!(scene.test.kafka.read_stable(&input).len(), 2 * 2 * KEYS);
}

#[test]
fn without_internal_topics_a_pipeline_that_parks_is_copied_from_the_beginning() {
    let scene = scene_with(2, BY_OFFSET);
    (1..=2).for_each(|revision| send_revision(&scene, revision));
    fail_over(&scene, "--accept-new-keys", "refused");

    let report = fail_over(&scene, "--accept-new-keys --since=1ms", "done");
    assert_eq!(report["copied_again_at_most"], 2 * 2 * KEYS);
    work_until(&scene, 2);
    assert_every_row_has(&scene, &[1, 2]);
}

#[test]
fn after_a_failover_a_record_is_traced_once_and_a_resend_warns_of_its_new_key() {
    let mut scene = scene_with(1, "guard = 'none'");
    send_revision(&scene, 1);
    work_until(&scene, 1);
    mirror(&mut scene, "", |_, _, all| all);
    fail_over(&scene, "--accept-new-keys", "done");

    let traced = scene.command("trace --key=0 --output=json").1;
    assert_eq!(
        traced
            .lines()
            .filter(|line| !line.contains("\"verdict\":null"))
            .count(),
        2,
        "{traced}"
    );
    let preview = scene
        .command(&format!("resend --origin={}/0/12-13", scene.topic("a")))
        .1;
    assert!(
        preview.contains("can have a new idempotency key"),
        "{preview}"
    );
}

#[test]
fn a_topic_that_is_created_after_a_failover_starts_at_its_beginning() {
    let mut scene = scene_with(1, BY_REVISION);
    send_revision(&scene, 1);
    work_until(&scene, 1);
    mirror(&mut scene, "", |_, _, all| all);
    fail_over(&scene, "--accept-new-keys", "done");
    scene.test.kafka.create(&scene.topic("c"), 1, &[]);
    scene.send("c", &[("0", r#"{"row":"c0","rev":1}"#)]);
    let _process = scene.test.run(0);
    scene.test.await_outputs(2 * KEYS + 1);
}

#[test]
fn a_start_group_with_a_waiting_retry_is_refused() {
    let kafka = Kafka::shared();
    let handler = runtime().block_on(Server::start(|_| ready(answer(500, &[], b""))));
    let draft = || TopologyBuilder::new(kafka, 1).dynamic();
    let mut scene = Scene::new(draft(), &[("a", 1)]);
    let old = draft().tiers(&["1h"]).http(&handler.url);
    let old = TestPipeline::of(&old.source(&scene.topic("a")));
    scene.send("a", &[("k", "1")]);
    let process = old.run(0);
    let tier = old.pipeline.tiers[0].topic.name.as_str();
    eventually("the retry waits", || kafka.count(tier) == 1);
    assert_eq!(process.end().code(), Some(0));
    let start = format!("{{ group = {:?} }}", old.pipeline.group);
    scene.test.change(|draft| draft.start(&start));
    let (_process, log) = scene.test.run_captured(0);
    eventually("the group is refused", || log.contents().contains(tier));
}

/// Fails the first attempt of every tenth revision while `FAILS` is set.
fn flaky_handler() -> Server {
    runtime().block_on(Server::start(|call: RecordedRequest| {
        let is_first = call.header("redrive-attempt") == Some("1");
        let fails = FAILS.load(Ordering::SeqCst) && is_first && call.body.ends_with(b"0}");
        if !fails {
            WRITES.lock().unwrap().push(call);
        }
        ready(answer(if fails { 500 } else { 200 }, &[], b""))
    }))
}

static FAILS: AtomicBool = AtomicBool::new(true);
static WRITES: Mutex<Vec<RecordedRequest>> = Mutex::new(Vec::new());

/// The revisions of each row that a handler has written, if it writes only higher versions.
fn written() -> BTreeMap<String, Vec<u64>> {
    let mut rows: BTreeMap<String, (u64, Vec<u64>)> = BTreeMap::new();
    for call in WRITES.lock().unwrap().iter() {
        let value: Value = serde_json::from_slice(&call.body).unwrap();
        let version: u64 = call.header("redrive-version").unwrap().parse().unwrap();
        let (stored, revisions) = rows.entry(value["row"].to_string()).or_default();
        if revisions.is_empty() || version > *stored {
            *stored = version;
            revisions.push(value["rev"].as_u64().unwrap());
        }
    }
    rows.into_iter()
        .map(|(row, (_, revisions))| (row, revisions))
        .collect()
}

/// Steps 3 to 5 of `docs/reference/sources.md#move-to-sources`.
fn stop_cleanly(old: &TestPipeline, mut process: Binary) {
    let is_clean = || {
        let report = run_command(&old.text, "lag --output=json", None).1;
        let report: Value = serde_json::from_str(&report).unwrap();
        let lanes = report["pipelines"][0]["lanes"].as_array().unwrap();
        let held = report["pipelines"][0]["held"].as_array();
        let holds_nothing = held.into_iter().flatten().all(|task| task["records"] == 0);
        holds_nothing
            && lanes.iter().all(|lane| {
                let may_be_due = lane["lane"] == "source";
                lane["waiting"] == 0 && lane["finished"] == 0 && (may_be_due || lane["due"] == 0)
            })
    };
    loop {
        eventually("no record waits", is_clean);
        assert_eq!(process.end().code(), Some(0));
        if is_clean() {
            return;
        }
        process = old.run(0);
    }
}

#[test]
fn two_pipelines_move_to_sources_under_load() {
    let kafka = Kafka::shared();
    let handler = flaky_handler();
    let draft = || {
        let draft = TopologyBuilder::new(kafka, 2).dynamic().without_output();
        let draft = draft.order(BY_OFFSET).tiers(&["1s"]).http(&handler.url);
        draft.workers("commit-order", "\"key\"")
    };
    let mut scene = Scene::new(draft(), &[("a", 1), ("b", 3)]);
    let old = TOPICS.map(|name| TestPipeline::of(&draft().source(&scene.topic(name))));
    let groups = old.each_ref().map(|test| test.pipeline.group.as_str());
    scene
        .test
        .change(|draft| draft.start(&format!("{{ group = {groups:?} }}")));

    let sent = AtomicUsize::new(0);
    let await_revision = |revision: usize| {
        eventually(&format!("every row reaches revision {revision}"), || {
            let rows = written();
            rows.len() == 2 * KEYS && rows.values().all(|revisions| revisions.len() >= revision)
        });
    };
    let process = thread::scope(|scope| {
        // The producer stops when this closure ends, also by a panic.
        let (_running, stop) = mpsc::channel::<()>();
        let scene = &scene;
        let sent = &sent;
        scope.spawn(move || {
            while stop.try_recv() == Err(TryRecvError::Empty) {
                send_revision(scene, sent.fetch_add(1, Ordering::SeqCst) + 1);
            }
        });
        let processes = old.each_ref().map(|test| test.run(0));
        await_revision(11);
        FAILS.store(false, Ordering::SeqCst);
        for (old, process) in old.iter().zip(processes) {
            stop_cleanly(old, process);
        }
        let process = scene.test.run(0);
        let stopped_at = sent.load(Ordering::SeqCst);
        await_revision(stopped_at + 1);
        process
    });
    let sent = sent.into_inner();
    await_revision(sent);
    assert_eq!(process.end().code(), Some(0));

    let expected = Vec::from_iter(1..=u64::try_from(sent).unwrap());
    assert!(written().values().all(|revisions| *revisions == expected));
    assert_eq!(WRITES.lock().unwrap().len(), sent * 2 * KEYS);
}
