//! Workers and commands with a long round trip to the broker, over SASL_SSL.

use rdkafka::consumer::{CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};

use super::secured::SecuredBroker;
use crate::binary::{Binary, CapturedLog};
use crate::cluster::wait;
use crate::process::eventually;
use crate::topology::TopologyBuilder;
use std::time::Duration;

/// A pipeline that has never run.
fn draft(broker: &SecuredBroker) -> TopologyBuilder {
    TopologyBuilder::new(&broker.kafka, 1)
        .tiers(&["1s"])
        .workers("session-timeout", "'45s'")
}

fn start(broker: &SecuredBroker, draft: &TopologyBuilder, address: &str) -> (Binary, CapturedLog) {
    let draft = broker.with_login(draft.clone());
    Binary::run_captured(&draft.text_for(address), 0)
}

fn await_records(broker: &SecuredBroker, topic: &str, count: usize) {
    wait(topic, || Ok(broker.kafka.count(topic) >= count)).unwrap();
}

#[test]
fn a_first_start_at_a_round_trip_of_100_ms_processes_records() {
    let (broker, address) = &SecuredBroker::distant(Duration::from_millis(100));
    let draft = draft(broker).start("{ group = 'predecessor' }");
    // `topics apply` would refuse a start group that has no offsets yet.
    draft.clone().start("'earliest'").create(&broker.kafka);
    let record = (Some(&b"key"[..]), Some(&b"value"[..]));
    broker.kafka.produce(&draft.source_topic(), None, &[record]);
    let mut offsets = TopicPartitionList::new();
    offsets
        .add_partition_offset(&draft.source_topic(), 0, Offset::Offset(0))
        .unwrap();
    let predecessor = broker.kafka.group_client("predecessor");
    eventually("the start group has an offset", || {
        predecessor.commit(&offsets, CommitMode::Sync).is_ok()
    });

    let (process, log) = start(broker, &draft, address);

    await_records(broker, &draft.output_topic(), 1);
    assert_eq!(process.end().code(), Some(0));
    assert!(!log.contents().contains("no broker answers"));
}

mod soak {
    use std::thread;

    use super::*;
    use crate::connections::secured::redrive;

    /// Runs commands concurrently. Each must exit with 0 and print its text.
    fn succeed(topology: &str, commands: &[(&str, &str)]) {
        thread::scope(|scope| {
            for (command, expected) in commands {
                scope.spawn(move || {
                    let (code, output) = redrive(topology, command);
                    assert!(
                        code == 0 && output.contains(expected),
                        "{command}: {code}: {output}"
                    );
                });
            }
        });
    }

    #[test]
    fn a_worker_and_the_operator_commands_work_at_a_round_trip_of_300_ms() {
        let (broker, address) = &SecuredBroker::distant(Duration::from_millis(300));
        let draft = draft(broker)
            .fail("retried", Some(1), "transient")
            .fail("dead", None, "permanent")
            .order("while-retrying = 'park'");
        let topology = draft.create(&broker.kafka);
        let records =
            ["retried", "retried", "dead"].map(|key| (Some(key.as_bytes()), Some(&b"v"[..])));
        broker.kafka.produce(&draft.source_topic(), None, &records);
        let (process, log) = start(broker, &draft, address);
        await_records(broker, &draft.output_topic(), 2);
        await_records(broker, topology.pipelines[0].dead_letter.name.as_str(), 1);

        let text = broker.with_login(draft).text_for(address);
        let commands = [
            ("doctor", "failures: 0"),
            ("topics plan", "0 to create"),
            ("status", ""),
            ("lag", "expires in"),
            ("dlq ls", "made-up"),
            ("pending ls", ""),
            ("versions ls --held", ""),
            ("resume --by test --yes", ""),
        ];
        succeed(&text, &commands);
        let (_, replayed) = redrive(&text, "dlq replay --all --by test --ticket OPS-1 --yes");
        assert!(replayed.contains("results  1 failed"), "{replayed}");
        assert_eq!(process.end().code(), Some(0));
        assert!(!log.contents().contains("no broker answers"));
    }

    #[test]
    fn the_canary_creates_its_topics_and_passes_at_a_round_trip_of_300_ms() {
        let (broker, address) = &SecuredBroker::distant(Duration::from_millis(300));
        let text = broker.with_login(draft(broker)).text_for(address);
        succeed(&text, &[("canary --timeout 5m", "no lag is left")]);
    }
}
