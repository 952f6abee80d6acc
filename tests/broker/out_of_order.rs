//! With the default `commit-order = "key"`, results are committed past a slow call, and no later owner writes
//! them again.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::StatusCode;
use rdkafka::consumer::{CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use redrive_core::record::position::Offset as Position;
use redrive_core::state::finished::FinishedOffsets;
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::binary::Binary;
use crate::control::redrive;
use crate::expired_offsets::delete_group;
use crate::fixture::{TestPipeline, origin_of, serve};
use crate::handler::{HttpHandler, text_response};
use crate::probe::Probes;
use crate::process::eventually;
use crate::size;
use crate::support::{BROKER_TIMEOUT, Kafka};
use crate::topology::TopologyBuilder;

/// One partition, whose handler holds the calls for the key `slow`. It has `pairs` records of that
/// key, each followed by a record of another key.
fn with_slow_key(pairs: usize) -> TestPipeline {
    let handler = serve(|_, value| text_response(StatusCode::OK, value));
    handler.hold_only("slow");
    let draft = TopologyBuilder::new(Kafka::shared(), 1).http(&handler.url);
    let test = TestPipeline::of(&draft).served_by(handler);
    let pair = |n| {
        let other = format!("other {n}");
        [
            ("slow".to_owned(), format!("slow {n}")),
            (other.clone(), other),
        ]
    };
    test.produce((0..pairs).flat_map(pair));
    test
}

fn run_until(test: &TestPipeline, outputs: usize) -> Binary {
    let process = test.run(0);
    test.await_outputs(outputs);
    process
}

fn source_at(test: &TestPipeline, offset: Offset) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(test.pipeline.source.as_str(), 0, offset)
        .unwrap();
    list
}

/// The group's offset and its metadata.
pub(crate) fn committed(test: &TestPipeline) -> (Offset, String) {
    let list = source_at(test, Offset::Invalid);
    let found = test
        .kafka
        .group_client(&test.pipeline.group)
        .committed_offsets(list, BROKER_TIMEOUT)
        .unwrap();
    let element = &found.elements()[0];
    (element.offset(), element.metadata().to_owned())
}

/// Lets the slow calls end and audits the run. Returns the offsets that were called twice.
fn finish(test: &TestPipeline, process: Binary, outputs: usize) -> Vec<String> {
    test.handler().release();
    test.drain();
    assert_eq!(test.close([process]).output, outputs);

    let mut calls = BTreeMap::<_, usize>::new();
    for start in test.handler().starts() {
        let offset = origin_of(&start.event_id)
            .rsplit('/')
            .next()
            .unwrap()
            .to_owned();
        *calls.entry(offset).or_default() += 1;
    }
    calls.retain(|_, count| *count > 1);
    calls.into_keys().collect()
}

/// Runs a command and returns the values that it prints.
fn json(topology: &str, arguments: &[&str]) -> Vec<Value> {
    let (code, stdout, stderr) = redrive(topology, &[arguments, &["--output", "json"]].concat());
    assert_eq!(code, Some(0), "{arguments:?}: {stdout}{stderr}");
    let values = serde_json::Deserializer::from_str(&stdout).into_iter();
    values.map(Result::unwrap).collect()
}

/// The list of finished offsets is too long for the offset metadata, so it uses the state topic.
#[test]
fn a_kill_during_a_slow_call_repeats_only_that_call_and_a_hot_key_delays_no_other() {
    let pairs = if size::is_full() { 10_000 } else { 700 };
    let test = with_slow_key(pairs);
    run_until(&test, pairs).kill();
    let (offset, metadata) = committed(&test);
    assert_eq!(offset, Offset::Offset(0));
    let field = format!(" finished={pairs}:");
    assert!(
        metadata.starts_with("2 ") && metadata.contains(&field),
        "{metadata}"
    );
    let required = metadata.split(" writes=").next().unwrap();
    assert!(required.len() < 1_400, "{metadata}");

    let in_order = Binary::run(
        &test.changed(|draft| draft.workers("commit-order", "'partition'")),
        0,
    );

    assert_eq!(finish(&test, in_order, 2 * pairs), ["0"]);
    let (_, metadata) = committed(&test);
    assert!(
        metadata.starts_with("1 ") && !metadata.contains("finished"),
        "{metadata}"
    );
}

#[test]
fn after_a_graceful_shutdown_finished_records_are_skipped_despite_expired_offsets() {
    let test = with_slow_key(10);
    let process = run_until(&test, 10);
    let topology = &test.text;
    // The pause leaves nine records unfinished and no call in flight.
    json(topology, &["pause", "--yes"]);
    test.handler().release();
    test.await_outputs(11);
    assert_eq!(process.end().code(), Some(0));
    assert!(committed(&test).1.contains(" finished=9:"));
    delete_group(test.kafka, &test.pipeline);

    let process = test.run(0);
    // The command waits just 10 s for a response, and the worker may take longer to start.
    eventually("the worker applies the resume", || {
        redrive(topology, &["resume", "--yes"]).0 == Some(0)
    });

    assert_eq!(finish(&test, process, 20), [""; 0]);
}

#[test]
fn a_task_stops_if_its_log_ends_before_its_finished_offsets() {
    let test = with_slow_key(2);
    let listed: FinishedOffsets = std::iter::once(Position(1)..Position(9)).collect();
    let offsets = source_at(&test, Offset::Offset(0));
    let metadata = format!("2 seq=1 by=01 of=1 finished=8:{listed}");
    offsets.elements()[0].set_metadata(metadata);
    test.kafka
        .group_client(&test.pipeline.group)
        .commit(&offsets, CommitMode::Sync)
        .unwrap();

    let (_process, log) = Binary::run_captured(&test.text, 0);

    eventually("the task reports the truncation", || {
        log.contents().contains("past the log end")
    });
    assert_eq!(test.handler().calls(), 0);
}

#[test]
fn retries_that_are_committed_past_a_slow_one_are_neither_lag_nor_pending() {
    let kafka = Kafka::shared();
    let runtime = Runtime::new().unwrap();
    let fails_once = |attempt, value| match attempt {
        1 => text_response(StatusCode::INTERNAL_SERVER_ERROR, "try later"),
        _ => text_response(StatusCode::OK, value),
    };
    let latency = |attempt, value: &[u8]| {
        (attempt == 2 && value == b"slow").then_some(Duration::from_secs(600))
    };
    let handler = runtime.block_on(HttpHandler::with_latency("/", fails_once, latency));
    let draft = TopologyBuilder::new(kafka, 1)
        .http(&handler.unwrap().url)
        .tiers(&["100ms"]);
    let pipeline = draft.create(kafka).pipelines.remove(0);
    let topology = draft.text(kafka);
    let send = |keys: &[&str]| {
        let records: Vec<_> = keys
            .iter()
            .map(|key| (Some(key.as_bytes()), Some(key.as_bytes())))
            .collect();
        kafka.produce(pipeline.source.as_str(), Some(0), &records);
    };
    let _process = Binary::run(&topology, 0);
    send(&["slow"]);
    eventually("the slow record is first in its tier", || {
        !kafka.read(pipeline.tiers[0].topic.name.as_str()).is_empty()
    });
    send(&["a", "b", "c"]);
    eventually("the later retries are committed", || {
        kafka.count(&draft.output_topic()) == 3
    });

    let pending = json(&topology, &["pending", "ls"]);
    assert_eq!(pending.len(), 1, "{pending:?}");
    assert_eq!(pending[0]["key"], "slow");
    let lag = &json(&topology, &["lag"])[0]["pipelines"][0];
    assert!(lag["total"]["finished"].as_u64() >= Some(3), "{lag}");
    // The marker after the last retry counts as an offset too.
    assert!(
        lag["total"]["due"]
            .as_u64()
            .is_some_and(|due| (1..=2).contains(&due)),
        "{lag}"
    );
}

#[test]
fn a_task_stops_if_its_finished_offsets_are_lost_and_continues_after_an_offset_reset() {
    let mut test = with_slow_key(700);
    test.change(|draft| draft.drain("1s"));
    assert_eq!(run_until(&test, 700).end().code(), Some(0));
    test.handler().release();
    test.kafka.delete(test.pipeline.state.name.as_str());
    test.draft.apply(test.kafka);

    let (process, log) = Binary::run_captured(&test.text, 0);
    eventually("the task names the cause and the remedy", || {
        let log = log.contents();
        log.contains("counts 700 finished offsets") && log.contains("reset the offset of group")
    });
    assert_eq!(process.end().code(), Some(0));
    assert_eq!(test.handler().calls(), 701);

    let reset = source_at(&test, Offset::Offset(0));
    test.kafka
        .group_client(&test.pipeline.group)
        .commit(&reset, CommitMode::Sync)
        .unwrap();
    assert_eq!(run_until(&test, 700 + 1_400).end().code(), Some(0));
}

#[test]
fn finished_records_that_retention_deletes_are_not_counted_as_lost() {
    let mut test = with_slow_key(1);
    let probes = Probes::on_free_port();
    test.change(|draft| draft.drain("1s"));
    let source = test.pipeline.source.as_str();
    test.kafka
        .produce(source, None, &[(None, Some(&b"other"[..])); 48]);
    assert_eq!(run_until(&test, 49).end().code(), Some(0));
    test.kafka.delete_before(source, 0, 50);
    test.change(|draft| draft.listen(probes.address()));

    let _process = Binary::run(&test.text, 0);

    let lost = || {
        let metrics = probes.ask("/metrics")?.text;
        let lines = metrics
            .lines()
            .filter(|line| line.starts_with("redrive_lost_records_total"));
        lines
            .filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok())
            .max()
    };
    eventually("the loss is counted", || lost() > Some(0));
    assert_eq!(lost(), Some(1));
}
