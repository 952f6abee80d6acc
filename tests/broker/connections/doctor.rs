//! `redrive doctor` on a cluster that it can log in to.

use std::io::Read;
use std::net::{Ipv4Addr, TcpListener};

use serde_json::Value;

use super::secured::{SecuredBroker, redrive};
use crate::binary::Binary;
use crate::port;
use crate::process::eventually;
use crate::topology::TopologyBuilder;
use redrive_registry_testkit::{Fault, Stub};

/// Returns the exit code, and each finding as `status check: message; hint`.
fn doctor(broker: &SecuredBroker, draft: &TopologyBuilder) -> (i32, Vec<String>) {
    let text = broker
        .with_login(draft.clone())
        .text_for(&broker.address("LOGIN"));
    let (code, output) = redrive(&text, "doctor --output json");
    let report: Value = serde_json::from_str(&output).expect(&output);
    assert_eq!(report["ok"], code == 0);
    let line = |finding: &Value| {
        let [status, check, message, hint] = ["status", "check", "message", "hint"]
            .map(|field| finding[field].as_str().unwrap_or_default());
        format!("{status} {check}: {message}; {hint}")
    };
    (
        code,
        report["findings"]
            .as_array()
            .unwrap()
            .iter()
            .map(line)
            .collect(),
    )
}

#[track_caller]
fn assert_finding(findings: &[String], start: &str, words: &str) {
    let is_it = |finding: &String| finding.starts_with(start) && finding.contains(words);
    assert!(findings.iter().any(is_it), "{start} {words}: {findings:#?}");
}

#[test]
fn a_working_setup_passes_every_check_without_a_request_to_the_handler() {
    let broker = SecuredBroker::shared();
    let registry = Stub::start();
    let handler = TcpListener::bind("127.0.0.1:0").unwrap();
    let draft = TopologyBuilder::new(&broker.kafka, 1)
        .http(&format!("http://{}/work", handler.local_addr().unwrap()))
        .registry(&registry.url, "")
        .key("decode", "'avro'");
    draft.create(&broker.kafka);

    let (code, findings) = doctor(broker, &draft);

    assert_eq!(code, 0, "{findings:#?}");
    for check in [
        "connection",
        "tls",
        "login",
        "acls",
        "topics",
        "transaction",
        "registry",
        "handler",
    ] {
        assert_finding(&findings, &format!("ok {check}:"), "");
    }
    assert_finding(&findings, "ok transaction:", "bytes of offset metadata");
    assert_finding(&findings, "ok version:", "Kafka 4.0 or later");
    assert_finding(&findings, "warning topics:", "replication factor is 1");
    let mut received = Vec::new();
    handler
        .accept()
        .unwrap()
        .0
        .read_to_end(&mut received)
        .unwrap();
    assert_eq!(received, b"");
}

#[test]
fn missing_topics_a_refusing_registry_and_a_stopped_handler_are_reported_together() {
    let broker = SecuredBroker::shared();
    let registry = Stub::start();
    registry.fails(Fault::Status(401));
    let closed = port::reserve(Ipv4Addr::LOCALHOST);
    let draft = TopologyBuilder::new(&broker.kafka, 1)
        .http(&format!("http://{}/work", closed.local_addr().unwrap()))
        .registry(&registry.url, "")
        .key("decode", "'avro'");
    broker.kafka.create(&draft.source_topic(), 1, &[]);

    let (code, findings) = doctor(broker, &draft);

    assert_eq!(code, 1, "{findings:#?}");
    assert_finding(
        &findings,
        "failed topics:",
        "the output topic does not exist",
    );
    assert_finding(
        &findings,
        "failed topics:",
        "does not exist; run `redrive topics apply`",
    );
    assert_finding(&findings, "failed registry:", "401");
    assert_finding(&findings, "failed handler:", "Connection refused");
}

#[test]
fn a_connection_to_a_forwarding_proxy_is_not_reported_as_one_to_the_handler() {
    let broker = SecuredBroker::shared();
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let key = format!("proxy = 'http://{}'", proxy.local_addr().unwrap());
    let draft =
        TopologyBuilder::new(&broker.kafka, 1).http_with("http://orders.invalid", "5s", &[&key]);

    let (_, findings) = doctor(broker, &draft);

    assert_finding(&findings, "ok handler:", "only a request would show");
}

#[test]
fn a_running_worker_is_not_disturbed_and_the_test_record_is_aborted() {
    let broker = SecuredBroker::shared();
    let kafka = &broker.kafka;
    let draft = TopologyBuilder::new(&broker.kafka, 1);
    let topology = draft.create(kafka);
    let (process, log) = Binary::run_captured_with(&draft.text(kafka), 0, "info", &[]);
    // Two transactions use both of the worker's producers.
    let handle = |counts: [usize; 2]| {
        for count in counts {
            kafka.produce(&draft.source_topic(), None, &[(None, Some(b"value"))]);
            eventually("the record is handled", || {
                kafka.count(&draft.output_topic()) == count
            });
        }
    };
    handle([1, 2]);
    let before = log.contents();

    let (code, findings) = doctor(broker, &draft);
    assert_eq!(code, 0);
    assert_finding(&findings, "ok transaction:", "bytes of offset metadata");

    handle([3, 4]);
    assert_eq!(
        log.contents(),
        before,
        "no rebalance and no fenced producer"
    );
    assert_eq!(process.end().code(), Some(0));
    let topic = topology.bulletins.name.as_str();
    let key = format!("{}.doctor-", topology.pipelines[0].group);
    let counts = [kafka.read_uncommitted(topic), kafka.read(topic)].map(|records| {
        let keys = records.iter().filter_map(|record| record.key.as_deref());
        keys.filter(|found| found.starts_with(key.as_bytes()))
            .count()
    });
    assert_eq!(counts, [1, 0]);
}

mod soak {
    use super::*;
    use crate::support::Kafka;

    #[test]
    fn a_low_limit_on_offset_metadata_fails_only_for_commits_out_of_order() {
        let kafka = Kafka::start_with(&["offset.metadata.max.bytes=1000"]);
        for (order, expected) in [("'key'", 1), ("'partition'", 0)] {
            let draft = TopologyBuilder::new(&kafka, 1).workers("commit-order", order);
            draft.create(&kafka);
            let (code, output) = redrive(&draft.text(&kafka), "doctor");
            assert_eq!(code, expected, "{output}");
            assert!(output.contains("`offset.metadata.max.bytes`"), "{output}");
            assert_eq!(output.contains("`--since`"), code == 0, "{output}");
        }
    }
}
