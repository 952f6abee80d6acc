//! Records that wait in a tier: during downtime, across many rebalances, and in large numbers.

use redrive_topology::model::Topology;

use crate::binary::Binary;
use crate::found::FetchedRecord;
use crate::handler::now;
use crate::process::{Process, eventually};
use crate::size;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

fn output(topology: &Topology) -> &str {
    topology.pipelines[0].output().unwrap().as_str()
}

fn tier(topology: &Topology) -> &str {
    topology.pipelines[0].tiers[0].topic.name.as_str()
}

fn send(kafka: &Kafka, topology: &Topology, count: usize) {
    let values: Vec<String> = (0..count).map(|number| format!("{number}")).collect();
    let records: Vec<_> = values
        .iter()
        .map(|value| (Some(value.as_bytes()), Some(value.as_bytes())))
        .collect();
    kafka.produce(topology.pipelines[0].source.as_str(), None, &records);
}

/// The values of a topic by partition, in order.
fn by_partition(found: &[FetchedRecord]) -> Vec<Vec<Option<Vec<u8>>>> {
    let most = found.iter().map(|found| found.partition).max().unwrap_or(0);
    let of = |partition| {
        found
            .iter()
            .filter(move |found| found.partition == partition)
    };
    (0..=most)
        .map(|partition| of(partition).map(|found| found.value.clone()).collect())
        .collect()
}

#[test]
fn after_downtime_longer_than_the_delay_overdue_records_run_once_in_lane_order() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 2)
        .tiers(&["30m"])
        .fail("", Some(1), "transient");
    let topology = draft.create(kafka);
    let count = size::records(400);
    send(kafka, &topology, count);
    let process = Process::start(&topology, "a");
    eventually("all records are in the tier", || {
        kafka.count(tier(&topology)) >= count
    });
    process.end().expect("a graceful shutdown");
    assert!(kafka.read(output(&topology)).is_empty(), "none is due yet");
    let waiting = kafka.read(tier(&topology));

    // By this process's clock, the downtime has lasted 31 minutes.
    let process = Binary::run_with_clock_skew(&draft.text(kafka), 0, 31 * 60_000);
    eventually("all records are handled", || {
        kafka.count(output(&topology)) >= count
    });
    assert_eq!(process.end().code(), Some(0));

    let outputs = kafka.read(output(&topology));
    assert_eq!(outputs.len(), count, "none runs twice");
    assert_eq!(
        by_partition(&outputs),
        by_partition(&waiting),
        "in lane order"
    );
}

#[test]
fn a_record_whose_task_moves_while_it_waits_is_delivered_once_and_not_early() {
    const MOVES: usize = 5;
    let kafka = Kafka::shared();
    // The delay is longer than any test. The last owner runs with its clock ahead.
    let draft = TopologyBuilder::new(kafka, 1)
        .tiers(&["30m"])
        .fail("waits", Some(1), "transient");
    let topology = draft.create(kafka);
    let produce = |key: &str| {
        let record = (Some(key.as_bytes()), Some(key.as_bytes()));
        kafka.produce(&draft.source_topic(), Some(0), &[record]);
    };
    let outputs_of = |key: &str| {
        let outputs = kafka.read(output(&topology));
        outputs
            .iter()
            .filter(|found| found.key.as_deref() == Some(key.as_bytes()))
            .count()
    };
    produce("waits");
    let mut owner = Process::start(&topology, "0");
    eventually("the record is in the tier", || {
        kafka.count(tier(&topology)) == 1
    });
    let due = kafka.read(tier(&topology))[0].number("redrive-due");

    for number in 1..=MOVES {
        let next = Process::start(&topology, &number.to_string());
        owner.end().expect("a graceful shutdown");
        owner = next;
        produce("marker");
        eventually("the next process has the task", || {
            outputs_of("marker") == number
        });
    }
    owner.end().expect("a graceful shutdown");
    assert_eq!(outputs_of("waits"), 0, "the record is not due yet");

    let skew = due - now() - 5_000;
    let process = Binary::run_with_clock_skew(&draft.text(kafka), 0, skew);
    eventually("the record is delivered", || outputs_of("waits") > 0);
    assert!(now() + skew >= due, "the record is early");
    assert_eq!(process.end().code(), Some(0));
    assert_eq!(outputs_of("waits"), 1);
}

/// These tests need a machine that keeps up, or more records than the gate has time for.
mod soak {
    use super::*;

    /// The extra memory allowed for 100 times as many waiting records.
    const MORE_MEMORY: u64 = 10 << 20;

    #[test]
    fn a_record_whose_task_moves_repeatedly_while_it_waits_is_delivered_once_and_on_time() {
        let kafka = Kafka::shared();
        let (moves, delay) = size::either((5, "25s"), (50, "4m"));
        let topology = TopologyBuilder::new(kafka, 1)
            .tiers(&[delay])
            .fail("", Some(1), "transient")
            .create(kafka);
        send(kafka, &topology, 1);
        let mut owner = Process::start(&topology, "0");
        eventually("the record is in the tier", || {
            kafka.count(tier(&topology)) == 1
        });
        let due = kafka.read(tier(&topology))[0].number("redrive-due");

        for number in 1..=moves {
            let next = Process::start(&topology, &format!("{number}"));
            owner.end().expect("a graceful shutdown");
            owner = next;
        }
        assert!(now() < due, "it moved {moves} times while it waited");
        eventually("it is delivered", || {
            !kafka.read(output(&topology)).is_empty()
        });
        owner.end().expect("a graceful shutdown");

        let outputs = kafka.read(output(&topology));
        let lateness = outputs[0].timestamp.unwrap() - due;
        println!("after {moves} moves it was delivered {lateness} ms after it was due");
        assert_eq!(outputs.len(), 1);
        // A rebalance takes a few hundred milliseconds, and longer on a busy machine.
        assert!(
            (0..10_000).contains(&lateness),
            "{lateness} ms after it was due"
        );
    }

    /// The memory of a new process while `waiting` records are in a tier and none is due.
    fn memory_with(waiting: usize) -> u64 {
        let kafka = Kafka::shared();
        let draft = TopologyBuilder::new(kafka, 4)
            .tiers(&["30m"])
            .fail("", Some(1), "transient");
        let topology = draft.create(kafka);
        send(kafka, &topology, waiting);
        let text = draft.text(kafka);
        let first = Binary::run(&text, 0);
        eventually("all records are in the tier", || {
            kafka.count(tier(&topology)) >= waiting
        });
        assert_eq!(first.end().code(), Some(0));

        let process = Binary::run(&text, 0);
        // Wait until prefetching has finished.
        let mut memory = 0;
        let mut steady = 0;
        eventually("its memory is steady", || {
            let now = process.memory();
            // The allocator releases and reacquires pages.
            (memory, steady) = if now.abs_diff(memory) < MORE_MEMORY / 10 && now > 0 {
                (memory, steady + 1)
            } else {
                (now, 0)
            };
            steady >= 40
        });
        assert_eq!(process.end().code(), Some(0));
        memory
    }

    #[test]
    fn a_hundred_times_as_many_waiting_records_take_no_more_memory() {
        let many = size::records(10_000);
        let few = memory_with(many / 100);
        let many = memory_with(many);
        println!(
            "{} KiB with few waiting, {} KiB with a hundred times as many",
            few >> 10,
            many >> 10
        );
        assert!(many < few + MORE_MEMORY, "{many} bytes instead of {few}");
    }
}
