//! Under `guard = "latest"`, the handler's rows end at the newest version, whether the handler
//! overwrites them or deduplicates by idempotency key.

use std::collections::{BTreeMap, HashSet};

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::message::OwnedHeaders;
use rdkafka::{Offset, TopicPartitionList};
use redrive_core::record::position::{Lane, TierIndex};
use redrive_topology::model::Pipeline;

use crate::binary::Binary;
use crate::expired_offsets::committed_of;
use crate::fixture::{TestPipeline, origin_of, runtime};
use crate::guard::rev;
use crate::handler::Behaviour::{self, Fail, Hang, LoseResponse, Succeed};
use crate::handler::HttpHandler;
use crate::ledger::Model;
use crate::process::eventually;
use crate::support::FetchedRecord;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const ORDER: &str = "guard = 'latest'\nversion.header = 'rev'\ntombstone-without-version = 'next'";
const TIER: Lane = Lane::Tier(TierIndex(0));
const TOMBSTONE: Option<i64> = None;
/// A row that is updated, deleted and recreated.
const RECREATED: [Option<i64>; 4] = [Some(1000), Some(2000), TOMBSTONE, Some(3000)];

#[test]
fn a_retry_does_not_follow_a_newer_version_whose_response_was_lost() {
    let table = with_rows("500ms", &[(1, Fail), (2, LoseResponse)]);
    send(&table, [0], &[Some(1), Some(2)]);

    drain(&table, table.run(0));

    assert_rows(&table, &[2]);
}

#[test]
fn a_retry_does_not_follow_a_newer_version_whose_call_was_cut_by_a_kill() {
    const KEYS: usize = 20;
    let mut table = with_rows("10m", &[(1, Fail), (2, Hang)]);
    // All calls must be in flight at once.
    table.change(TopologyBuilder::without_adaptive_concurrency);
    send(&table, 0..KEYS, &[Some(1)]);
    let process = table.run(0);
    wait_until_consumed(&table, Lane::Source);
    send(&table, (0..KEYS).rev(), &[Some(2)]);
    eventually("version 2 has taken effect", || {
        table.handler().writes().len() >= 2 * KEYS
    });

    process.kill();
    // With a small window and opposite key orders, some retries are read before their version 2.
    table.change(|draft| draft.workers("window", "2"));
    drain(&table, table.run_with_clock_skew(0, 20 * 60 * 1000));

    assert_rows(&table, &[2; KEYS]);
}

#[test]
fn a_retry_does_not_restore_a_row_after_its_tombstone() {
    let table = with_rows("500ms", &[(1, Fail)]);
    send(&table, [0], &[Some(1), TOMBSTONE]);

    drain(&table, table.run(0));

    assert_rows(&table, &[]);
    assert_eq!(dead_letter_reasons(&table), [""; 0]);
}

#[test]
fn a_tombstone_that_the_producer_repeats_does_not_delete_the_recreated_row() {
    let table = with_rows("500ms", &[]);
    send(&table, [0], &RECREATED);
    send(&table, [0], &RECREATED[1..]);

    drain(&table, table.run(0));

    assert_rows(&table, &[3000]);
    assert_eq!(dead_letter_reasons(&table), ["no-version"]);
}

#[test]
fn a_tombstone_that_is_read_again_after_a_rewind_does_not_delete_the_recreated_row() {
    let table = with_rows("500ms", &[]);

    send(&table, [0], &RECREATED);
    send(&table, [1], &RECREATED);
    drain(&table, table.run(0));

    // The first key resumes at its tombstone, and the second at its first version.
    rewind(table.kafka, &table.pipeline, 2);
    drain(&table, table.run(0));

    assert_rows(&table, &[3000; 2]);
    assert_eq!(dead_letter_reasons(&table), ["no-version"; 2]);
}

/// A pipeline with one partition and one tier, whose handler keeps a row per key.
///
/// `first_calls` decides the first call for these versions of each key. All other calls succeed.
fn with_rows(delay: &str, first_calls: &'static [(i64, Behaviour)]) -> TestPipeline {
    let mut called = HashSet::new();
    let script = move |value: &[u8]| {
        let planned = first_calls
            .iter()
            .find(|(version, _)| value.starts_with(format!("{version} ").as_bytes()));
        match planned {
            Some((_, behaviour)) if called.insert(value.to_vec()) => *behaviour,
            _ => Succeed,
        }
    };
    let handler = runtime().block_on(HttpHandler::scripted(script)).unwrap();
    let draft = TopologyBuilder::new(Kafka::shared(), 1)
        .http(&handler.url)
        .tiers(&[delay])
        .order(ORDER);
    TestPipeline::of(&draft).served_by(handler)
}

fn send(test: &TestPipeline, keys: impl IntoIterator<Item = usize>, versions: &[Option<i64>]) {
    let mut records = Vec::new();
    for key in keys {
        for version in versions {
            let value = version.map(|version| format!("{version} of key {key}"));
            records.push((key.to_string(), value, version));
        }
    }
    let records = records.iter().map(|(key, value, version)| {
        let headers = version.map_or_else(OwnedHeaders::new, |version| rev(&version.to_string()));
        (
            Some(key.as_bytes()),
            value.as_deref().map(str::as_bytes),
            headers,
        )
    });
    test.kafka
        .produce_with_headers(test.pipeline.source.as_str(), None, records);
}

fn wait_until_consumed(test: &TestPipeline, lane: Lane) {
    let records = test
        .kafka
        .read_stable(test.pipeline.topic_of(lane).as_str());
    let end = records.last().map_or(0, |last| last.offset + 1);
    eventually("the lane is consumed", || {
        committed_of(test.kafka, &test.pipeline, lane) >= end
    });
}

fn drain(test: &TestPipeline, process: Binary) {
    wait_until_consumed(test, Lane::Source);
    wait_until_consumed(test, TIER);
    assert_eq!(process.end().code(), Some(0));
}

/// Checks the versions of the live rows in both models.
fn assert_rows(test: &TestPipeline, expected: &[i64]) {
    let writes = test.handler().writes();
    let row = |record: FetchedRecord| {
        (
            record.key.clone(),
            record.value.as_ref().map(|_| record.number("rev")),
        )
    };
    let sent = Vec::from_iter(test.kafka.read(test.source()).into_iter().map(row));
    for model in Model::ALL {
        let mut applies = model.filter();
        let applied: Vec<_> = writes
            .iter()
            .filter(|write| applies(write))
            .map(|write| {
                let offset = origin_of(&write.event_id).rsplit('/').next().unwrap();
                sent[offset.parse::<usize>().unwrap()].clone()
            })
            .collect();
        let mut rows = BTreeMap::new();
        rows.extend(applied.iter().cloned());
        let live: Vec<_> = rows.into_values().flatten().collect();
        assert_eq!(live, expected, "{model:?} applied {applied:?}");
    }
}

fn dead_letter_reasons(test: &TestPipeline) -> Vec<String> {
    let letters = test
        .kafka
        .read_stable(test.pipeline.dead_letter.name.as_str());
    letters
        .iter()
        .map(|letter| letter.text("redrive-reason"))
        .collect()
}

/// Sets the group's offset in the first source partition, as an operator's tool does.
pub(crate) fn rewind(kafka: &Kafka, Pipeline { group, source, .. }: &Pipeline, offset: i64) {
    let client: BaseConsumer = kafka.config().set("group.id", group).create().unwrap();
    let mut offsets = TopicPartitionList::new();
    offsets
        .add_partition_offset(source.as_str(), 0, Offset::Offset(offset))
        .unwrap();
    eventually("the group is rewound", || {
        client.commit(&offsets, CommitMode::Sync).is_ok()
    });
}
