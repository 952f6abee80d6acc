//! `forget-after` against a real broker. Restarts with a skewed clock simulate the passing of time.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use rdkafka::message::{Header, OwnedHeaders};
use redrive_core::record::position::{Epoch, Offset, Partition};
use redrive_core::state::expiry::ExpiryScan;
use redrive_core::time::Timestamp;
use redrive_kafka::consumer::epochs::{Epochs, OwnedEpochs};
use redrive_kafka::restore::restorer::BackgroundResult;
use redrive_kafka::task_reader::expiry_scanner::ExpiryScanner;

use crate::binary::Binary;
use crate::control::redrive;
use crate::fixture::TestPipeline;
use crate::handler;
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;
use crate::versions::send;

const ORDER: &str = "guard = \"latest\"\nversion = { header = \"rev\" }\nforget-after = \"70m\"\n";
const MINUTE: i64 = 60_000;

fn forgetting(kafka: &Kafka) -> TopologyBuilder {
    TopologyBuilder::new(kafka, 1)
        .tiers(&["1s"])
        .order(ORDER)
        .retry("deadline", "'1h'")
        .key("dead-letter.retention", "\"1m\"")
}

/// How many keys a scan finds expired in two hours.
fn expired_keys(test: &TestPipeline) -> usize {
    let epochs = Arc::new(Epochs::default());
    OwnedEpochs::new(Arc::clone(&epochs)).set(Partition(0), Epoch(1));
    let (sender, results) = mpsc::channel();
    let answer = move |result| drop(sender.send(result));
    let pipeline = Arc::new(test.pipeline.clone());
    let scanner = ExpiryScanner::start(&test.topology.kafka, &pipeline, epochs, answer).unwrap();
    scanner.scan(ExpiryScan {
        partition: Partition(0),
        epoch: Epoch(1),
        from: Offset(0),
        at: Timestamp::from_millis(handler::now() + 120 * MINUTE),
        age: Duration::from_secs(70 * 60),
        lanes: Vec::new(),
    });
    let result = results.recv().unwrap();
    let BackgroundResult::Expiry(keys) = result else {
        panic!("{result:?}");
    };
    keys.found.old.len()
}

#[test]
fn no_key_expires_while_a_record_from_before_its_expiry_is_not_copied() {
    let kafka = Kafka::shared();
    let draft = forgetting(kafka);
    let topic = draft.one_of_sources("a");
    kafka.create(&topic, 2, &[]);
    let test = TestPipeline::of(&draft.sources());
    let send = |version: &str| {
        let headers = OwnedHeaders::new().insert(Header {
            key: "rev",
            value: Some(version),
        });
        let record = (Some(&b"k"[..]), Some(version.as_bytes()), headers);
        kafka.produce_with_headers(&topic, None, [record]);
    };
    send("10");
    let process = test.run(0);
    test.await_outputs(1);
    assert_eq!(process.end().code(), Some(0));
    assert_eq!(expired_keys(&test), 1);

    send("9");
    assert_eq!(expired_keys(&test), 0);
}

#[test]
fn a_key_with_an_open_case_does_not_expire() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 1)
        .order(&ORDER.replace("70m", "30d"))
        .fail("bad", None, "permanent");
    let test = TestPipeline::of(&draft);
    for key in ["bad", "good"] {
        send(kafka, &test.topology, key, &[10]);
    }
    let process = test.run(0);
    eventually("both have their fates", || test.fates() == 2);
    assert_eq!(expired_keys(&test), 1);

    let case = format!("{}/0/0", test.source());
    let close = [
        "dlq", "close", &case, "--as", "wont-fix", "--note", "no", "--yes",
    ];
    assert_eq!(redrive(&test.text, &close).0, Some(0));
    assert_eq!(process.end().code(), Some(0));
    assert_eq!(expired_keys(&test), 2);
}

#[test]
fn an_old_key_expires_permanently_while_recent_and_updated_keys_are_kept() {
    let kafka = Kafka::shared();
    let probes = Probes::on_free_port();
    let draft = forgetting(kafka).listen(probes.address());
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let effects = || -> Vec<i64> {
        let values = kafka
            .read(&draft.output_topic())
            .into_iter()
            .filter_map(|found| found.value);
        values
            .map(|value| String::from_utf8(value).unwrap().parse().unwrap())
            .collect()
    };
    let run_at = |minutes: i64, records: &[(&str, i64)]| {
        records
            .iter()
            .for_each(|(key, version)| send(kafka, &topology, key, &[*version]));
        let process = Binary::run_with_clock_skew(&text, 0, minutes * MINUTE);
        eventually("the last is applied", || {
            effects().last() == records.last().map(|(_, version)| version)
        });
        assert_eq!(process.end().code(), Some(0));
    };
    run_at(-50, &[("old", 10), ("live", 20)]);
    run_at(0, &[("old", 9), ("live", 21), ("young", 30)]);

    let process = Binary::run_with_clock_skew(&text, 0, 40 * MINUTE);
    eventually("one key is forgotten", || {
        let printed = probes
            .ask("/metrics")
            .map(|response| response.text)
            .unwrap_or_default();
        printed
            .lines()
            .any(|line| line.starts_with("redrive_keys_forgotten_total") && line.ends_with(" 1"))
    });
    assert_eq!(process.end().code(), Some(0));
    let (_, printed, _) = redrive(&text, &["versions", "old", "live"]);
    for expected in [
        "`old`  no state found; keys are forgotten after 70m",
        "kept     until 2",
        " -f ",
    ] {
        assert!(printed.contains(expected), "{printed}");
    }

    run_at(40, &[("live", 19), ("young", 29), ("old", 8)]);
    assert_eq!(effects(), [10, 20, 21, 30, 8]);
}
