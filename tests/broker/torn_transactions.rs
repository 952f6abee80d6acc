//! Transactions that commit in some partitions and abort in others. A late EndTxn request must not
//! tear one. What an outdated coordinator tears is repaired, or blocks its task.

mod killed;
mod late_end_txn;
mod late_requests;
mod living;
mod outdated_coordinator;

use std::collections::{BTreeMap, BTreeSet};

use redrive_testkit::wire::{self, INIT_PRODUCER_ID, Request};

use crate::binary::Binary;
use crate::fixture::{Plan, TestPipeline, serve};
use crate::guard::rev;
use crate::process::eventually;
use crate::proxy::{Intercepting, Interceptor, Proxy};
use crate::support::FetchedRecord;
use crate::topology::TopologyBuilder;
use crate::transaction_log::transactional_ids;

/// The roles in the client ids of the transactional producers.
const WORKER: &str = "transactional-producer";
const COPIER: &str = "copier-producer";
const OPERATOR: &str = "ops-producer";

/// A pipeline on the proxied broker.
struct Scene {
    test: TestPipeline,
}

impl Scene {
    /// A pipeline whose handler follows each record's [`Plan`].
    fn new(partitions: i32, add: impl FnOnce(TopologyBuilder) -> TopologyBuilder) -> Self {
        let kafka = &Proxy::shared().kafka;
        let handler = serve(Plan::respond);
        let draft = Plan::draft(kafka, partitions, &handler.url);
        let test = TestPipeline::on(kafka, &add(draft)).served_by(handler);
        Self { test }
    }

    fn intercept<T: Interceptor>(&self, role: &str, interceptor: T) -> Intercepting<T> {
        let client = format!("{}-{role}", self.test.pipeline.group);
        Proxy::shared().intercept(&client, interceptor)
    }

    /// Sends records that succeed, each with a key of its own and version 1.
    fn send_distinct(&self) {
        let numbers = (self.test.sent()..).take(20);
        let texts = numbers.map(|number| format!("succeeds {number}"));
        self.test
            .produce_with(rev("1"), texts.map(|text| (text.clone(), text)));
    }

    /// Calls `send` whenever the pipeline has drained, until the fault has happened.
    fn load_until(&self, has_happened: impl Fn() -> bool, send: impl Fn()) {
        eventually("the fault happens", || {
            if !has_happened() && self.test.is_drained() {
                send();
            }
            has_happened()
        });
    }

    /// Asserts that every record has one fate, and that no handler call was repeated.
    fn close(&self, process: Binary) {
        self.test.drain();
        let report = self.test.close([process]);
        assert_eq!(report.repeated, 0, "no handler call is repeated");
    }
}

impl Drop for Scene {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let test = &self.test;
        // An open transaction would block the other tests that read the broker's offset log.
        let broker = test.kafka.bootstrap().parse().unwrap();
        for id in transactional_ids(test) {
            let _failed = fence(&format!("{}.{id}", test.pipeline.group)).send_to(broker);
        }
        let fates = [test.outputs(), test.dead_letters()].concat();
        println!(
            "{} records, {} outputs and dead letters, {} distinct ones",
            test.kafka.count(test.source()),
            fates.len(),
            values(&fates).len()
        );
    }
}

/// A pipeline with `sources`, and one source topic.
struct CopierScene {
    scene: Scene,
    topic: String,
}

impl CopierScene {
    fn new() -> Self {
        let kafka = &Proxy::shared().kafka;
        let draft = TopologyBuilder::new(kafka, 2).sources();
        let topic = draft.one_of_sources("a");
        kafka.create(&topic, 1, &[]);
        let test = TestPipeline::on(kafka, &draft);
        Self {
            scene: Scene { test },
            topic,
        }
    }

    /// Sends the next numbers, for ten keys in turn.
    fn send(&self) {
        let kafka = self.scene.test.kafka;
        let numbers = (kafka.count(&self.topic)..).take(20);
        let texts = Vec::from_iter(
            numbers.map(|number| [number % 10, number].map(|part| part.to_string())),
        );
        let records = texts
            .iter()
            .map(|[key, value]| (Some(key.as_bytes()), Some(value.as_bytes())));
        kafka.produce(&self.topic, None, &Vec::from_iter(records));
    }

    /// Like [`Scene::load_until`].
    fn load_until(&self, has_happened: impl Fn() -> bool) {
        let test = &self.scene.test;
        eventually("the fault happens", || {
            if !has_happened() && test.fates() >= test.kafka.count(&self.topic) {
                self.send();
            }
            has_happened()
        });
    }

    /// Asserts that every record has one output, in the order of its key.
    fn close(&self, process: Binary) {
        let test = &self.scene.test;
        // Each key gets a last record, which follows any duplicate.
        self.send();
        let sent = test.kafka.read(&self.topic);
        let last = values(&sent[sent.len() - 10..]);
        eventually("the last records have outputs", || {
            last.is_subset(&values(&test.outputs()))
        });
        assert_eq!(process.end().code(), Some(0));
        let outputs = test.kafka.read_stable(test.output());
        assert_eq!(outputs.len(), sent.len(), "outputs and source records");
        assert_eq!(by_key(outputs), by_key(sent));
    }
}

/// An InitProducerId request. Like a timeout, it aborts the open transaction and raises the epoch.
fn fence(transactional_id: &str) -> Request {
    let timeout = 60_000_i32.to_be_bytes();
    let body = [&wire::string(transactional_id).unwrap()[..], &timeout].concat();
    Request::new(INIT_PRODUCER_ID, 0, &body).unwrap()
}

fn values(records: &[FetchedRecord]) -> BTreeSet<Vec<u8>> {
    let values = records.iter().map(|record| record.value.clone());
    values.flatten().collect()
}

fn by_key(records: Vec<FetchedRecord>) -> BTreeMap<Vec<u8>, Vec<Vec<u8>>> {
    let mut keys = BTreeMap::<_, Vec<_>>::new();
    for record in records {
        let of_key = keys.entry(record.key.unwrap()).or_default();
        of_key.extend(record.value);
    }
    keys
}
