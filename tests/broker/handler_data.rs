//! Under `guard = "latest"`, the handler's rows end at the newest version, whether the handler
//! overwrites them or deduplicates by idempotency key.

use std::collections::{BTreeMap, HashSet};

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::message::OwnedHeaders;
use rdkafka::{Offset, TopicPartitionList};
use redrive_core::position::{Lane, TierIndex};
use redrive_topology::model::Pipeline;
use tokio::runtime::Runtime;

use crate::binary::Binary;
use crate::expired::committed_of;
use crate::guard::rev;
use crate::handler::Behaviour::{self, Fail, Hang, LoseResponse, Succeed};
use crate::handler::HttpHandler;
use crate::ledger::Model;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const ORDER: &str = "guard = 'latest'\nversion.header = 'rev'\ntombstone-without-version = 'next'";
const TIER: Lane = Lane::Tier(TierIndex(0));
const TOMBSTONE: Option<i64> = None;
/// A row that is updated, deleted and recreated.
const RECREATED: [Option<i64>; 4] = [Some(1000), Some(2000), TOMBSTONE, Some(3000)];

#[test]
fn a_retry_does_not_follow_a_newer_version_whose_response_was_lost() {
    let mut table = Table::new("500ms", &[(1, Fail), (2, LoseResponse)]);
    table.send([0], &[Some(1), Some(2)]);

    table.drain(table.run());

    table.assert_rows(&[2]);
}

#[test]
fn a_retry_does_not_follow_a_newer_version_whose_call_was_cut_by_a_kill() {
    const KEYS: usize = 20;
    let mut table = Table::new("10m", &[(1, Fail), (2, Hang)]);
    // All calls must be in flight at once.
    table.draft =
        table
            .draft
            .http_with(&table.handler.url, "2m", &["adaptive-concurrency = false"]);
    table.send(0..KEYS, &[Some(1)]);
    let process = table.run();
    table.wait_until_consumed(Lane::Source);
    table.send((0..KEYS).rev(), &[Some(2)]);
    eventually("version 2 has taken effect", || {
        table.handler.writes().len() >= 2 * KEYS
    });

    process.kill();
    // With a small window and opposite key orders, some retries are read before their version 2.
    table.draft = table.draft.workers("window", "2");
    table.drain(Binary::run_with_clock_skew(
        &table.topology(),
        0,
        20 * 60 * 1000,
    ));

    table.assert_rows(&[2; KEYS]);
}

#[test]
fn a_retry_does_not_restore_a_row_after_its_tombstone() {
    let mut table = Table::new("500ms", &[(1, Fail)]);
    table.send([0], &[Some(1), TOMBSTONE]);

    table.drain(table.run());

    table.assert_rows(&[]);
    assert_eq!(table.dead_letters(), [""; 0]);
}

#[test]
fn a_tombstone_that_the_producer_repeats_does_not_delete_the_recreated_row() {
    let mut table = Table::new("500ms", &[]);
    table.send([0], &RECREATED);
    table.send([0], &RECREATED[1..]);

    table.drain(table.run());

    table.assert_rows(&[3000]);
    assert_eq!(table.dead_letters(), ["no-version"]);
}

#[test]
fn a_tombstone_that_is_read_again_after_a_rewind_does_not_delete_the_recreated_row() {
    let mut table = Table::new("500ms", &[]);
    // A static member would block the offset reset until its session times out.
    table.draft = table.draft.workers("static-membership", "false");
    table.send([0], &RECREATED);
    table.send([1], &RECREATED);
    table.drain(table.run());

    // The first key resumes at its tombstone, and the second at its first version.
    table.rewind(2);
    table.drain(table.run());

    table.assert_rows(&[3000; 2]);
    assert_eq!(table.dead_letters(), ["no-version"; 2]);
}

/// A pipeline of edition 2 with one partition and one tier, whose handler keeps a row per key.
struct Table {
    kafka: &'static Kafka,
    draft: TopologyBuilder,
    pipeline: Pipeline,
    handler: HttpHandler,
    /// The key and version of each source record, by offset.
    sent: Vec<(usize, Option<i64>)>,
    _runtime: Runtime,
}

impl Table {
    /// `first_calls` decides the first call for these versions of each key. All other calls succeed.
    fn new(delay: &str, first_calls: &'static [(i64, Behaviour)]) -> Self {
        let (kafka, runtime) = (Kafka::shared(), Runtime::new().unwrap());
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
        let handler = runtime.block_on(HttpHandler::scripted(script)).unwrap();
        let draft = TopologyBuilder::new(kafka, 1)
            .http(&handler.url)
            .tiers(&[delay])
            .order(ORDER);
        let pipeline = draft.create(kafka).pipelines.remove(0);
        Self {
            kafka,
            draft,
            pipeline,
            handler,
            sent: Vec::new(),
            _runtime: runtime,
        }
    }

    fn send(&mut self, keys: impl IntoIterator<Item = usize>, versions: &[Option<i64>]) {
        let mut records = Vec::new();
        for key in keys {
            for version in versions {
                self.sent.push((key, *version));
                let value = version.map(|version| format!("{version} of key {key}"));
                records.push((key.to_string(), value, version));
            }
        }
        let records = records.iter().map(|(key, value, version)| {
            let headers =
                version.map_or_else(OwnedHeaders::new, |version| rev(&version.to_string()));
            (
                Some(key.as_bytes()),
                value.as_deref().map(str::as_bytes),
                headers,
            )
        });
        self.kafka
            .produce_with_headers(self.pipeline.source.as_str(), None, records);
    }

    fn topology(&self) -> String {
        format!("edition = 2\n{}", self.draft.text(self.kafka))
    }

    fn run(&self) -> Binary {
        Binary::run(&self.topology(), 0)
    }

    fn wait_until_consumed(&self, lane: Lane) {
        let records = self
            .kafka
            .read_stable(self.pipeline.lane_topic(lane).as_str());
        let end = records.last().map_or(0, |last| last.offset + 1);
        eventually("the lane is consumed", || {
            committed_of(self.kafka, &self.pipeline, lane) >= end
        });
    }

    fn drain(&self, process: Binary) {
        self.wait_until_consumed(Lane::Source);
        self.wait_until_consumed(TIER);
        assert_eq!(process.end().code(), Some(0));
    }

    fn rewind(&self, offset: i64) {
        rewind(self.kafka, &self.pipeline, offset);
    }

    /// Checks the versions of the live rows in both models.
    fn assert_rows(&self, expected: &[i64]) {
        let writes = self.handler.writes();
        for model in Model::ALL {
            let mut applies = model.filter();
            let applied: Vec<_> = writes
                .iter()
                .filter(|write| applies(write))
                .map(|write| {
                    // The event id ends with `/OFFSET-HASH`.
                    let offset = write.event_id.rsplit(['/', '-']).nth(1).unwrap();
                    self.sent[offset.parse::<usize>().unwrap()]
                })
                .collect();
            let mut rows = BTreeMap::new();
            rows.extend(applied.iter().copied());
            let live: Vec<_> = rows.into_values().flatten().collect();
            assert_eq!(live, expected, "{model:?} applied {applied:?}");
        }
    }

    fn dead_letters(&self) -> Vec<String> {
        let letters = self
            .kafka
            .read_stable(self.pipeline.dead_letter.name.as_str());
        letters
            .iter()
            .map(|letter| letter.text("redrive-reason"))
            .collect()
    }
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
