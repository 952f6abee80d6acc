//! A process stays within its memory budget while very many keys are blocked or stopped.

use redrive_core::record::position::Lane;
use redrive_testkit::load::{Record, Sender};
use redrive_testkit::process::status_kib;
use redrive_testkit::wait::until_count_reaches;
use serde_json::json;

use crate::admin_api::AdminPort;
use crate::binary::Binary;
use crate::control::redrive;
use crate::expired_offsets::committed_of;
use crate::fixture::TestPipeline;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// Stands for the code of a release build. It is what the budget reserves for a whole idle process.
const RELEASE_CODE_MIB: u32 = 32;

/// One partition, whose records all fail and then wait for longer than the test.
struct Outage {
    test: TestPipeline,
    port: AdminPort,
    budget_mib: u32,
}

impl Outage {
    fn new(order: &str, class: &str, budget_mib: u32) -> Self {
        let port = AdminPort::new();
        let draft = TopologyBuilder::new(Kafka::shared(), 1)
            .tiers(&["1h"])
            .fail("0", None, class)
            .order(order);
        let test = TestPipeline::of(&port.add_to(draft));
        Self {
            test,
            port,
            budget_mib,
        }
    }

    /// One record for each of these keys.
    fn produce(&self, keys: i64, key_length: usize) {
        let sender = Sender::new(&mut self.test.kafka.config()).unwrap();
        for number in 0..keys {
            let key = format!("{number:0key_length$}").into_bytes();
            let record = Record::to(self.test.source()).partition(0).key(&key);
            sender.send(record.payload(&key)).unwrap();
        }
        sender.flush(std::time::Duration::from_secs(120)).unwrap();
    }

    fn start(&self) -> Binary {
        let text = format!(
            "memory-budget = '{}MiB'\n{}",
            self.budget_mib, self.test.text
        );
        let process = Binary::run(&text, 0);
        self.port.await_ready();
        process
    }

    fn committed(&self) -> i64 {
        committed_of(self.test.kafka, &self.test.pipeline, Lane::Source)
    }

    /// Lists the keys as the web UI does, and checks the peak RSS. Returns their number.
    fn list_within_budget(&self, process: &Binary) -> i64 {
        let request = format!(
            "POST /api/v1/pipelines/{}/keys/list",
            self.test.pipeline.name
        );
        let (status, list) = self.port.call("ada", &request, &json!({ "rows": 50 }));
        assert_eq!(status, 200, "{list}");
        assert_eq!(list["keys"].as_array().unwrap().len(), 50);
        let mut keys = list["keys"].as_array().unwrap().iter();
        assert!(keys.all(|key| key["blocker"].is_object()), "{list}");
        let mib = |field| status_kib(process.id(), field).unwrap().expect(field) >> 10;
        // The code of a debug build alone takes more than a quarter of the budget.
        let data_mib = mib("VmHWM:") - mib("RssFile:");
        println!("peak RSS without code: {data_mib} MiB");
        assert!(data_mib + RELEASE_CODE_MIB <= self.budget_mib * 6 / 5);
        50 + list["more"].as_i64().unwrap()
    }
}

/// Each key is as long as a UUID, and has one record behind its first.
fn half_a_million_keys_fit(order: &str, class: &str) {
    const KEYS: i64 = 500_000;
    let outage = Outage::new(order, class, 256);
    outage.produce(KEYS, 36);
    outage.produce(KEYS, 36);
    for run in 1..=2 {
        outage.test.produce([("healthy", "value")]);
        let process = outage.start();
        until_count_reaches("the source is read", 2 * KEYS, || outage.committed());
        outage.test.await_outputs(run);
        assert_eq!(outage.list_within_budget(&process), KEYS);
        assert_eq!(process.end().code(), Some(0));
    }
}

#[test]
fn half_a_million_blocked_keys_fit_into_256_mib_also_after_a_restart() {
    half_a_million_keys_fit("", "transient");
}

#[test]
fn half_a_million_stopped_keys_fit_into_256_mib_also_after_a_restart() {
    half_a_million_keys_fit("guard = 'strict'\n", "permanent");
}

#[test]
fn beyond_the_limit_the_partition_pauses_and_status_says_why() {
    const KEYS: i64 = 150_000;
    let outage = Outage::new("", "transient", 256);
    outage.produce(KEYS, 1_000);
    let process = outage.start();
    until_count_reaches("the source is read", 60_000, || outage.committed());
    eventually("the pause is reported", || {
        format!("{:?}", redrive(&outage.test.text, &["status"])).contains("too many blocked keys")
    });
    assert!(outage.list_within_budget(&process) < KEYS);
}
