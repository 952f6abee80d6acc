//! Rebalances move tasks between processes, and every record still has exactly one fate.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use redrive::Delivery;
use redrive_core::failure::outcome::{Outcome, Output, OutputName};
use redrive_handler::{Handler, Handlers};
use redrive_topology::model::Topology;

use crate::group::{expel_members, members};
use crate::process::{Process, eventually};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// Writes the name of its process as the value.
struct Named(&'static str);

impl Handler for Named {
    async fn handle(&self, delivery: Delivery) -> Outcome {
        done(&delivery, self.0)
    }
}

fn done(delivery: &Delivery, value: &'static str) -> Outcome {
    let key = delivery.envelope.key.clone();
    Outcome::Done(vec![Output::new(
        OutputName::Main,
        key,
        Some(value.as_bytes().into()),
    )])
}

fn topology(kafka: &Kafka) -> Topology {
    TopologyBuilder::new(kafka, 4)
        .tiers(&["500ms"])
        .handler("test")
        .create(kafka)
}

fn start(topology: &Topology, instance: &'static str) -> Process {
    Process::start_with(
        topology,
        instance,
        Handlers::new().with("test", Named(instance)),
    )
}

/// Writes `count` records with new keys over all partitions.
fn write(kafka: &Kafka, source: &str, keys: &mut Vec<String>, count: usize) {
    let first = keys.len();
    keys.extend((first..first + count).map(|number| format!("key-{number}")));
    for (partition, part) in (0..4).zip(keys[first..].chunks(count.div_ceil(4))) {
        let records: Vec<_> = part
            .iter()
            .map(|key| (Some(key.as_bytes()), Some(&b"in"[..])))
            .collect();
        kafka.produce(source, Some(partition), &records);
    }
}

fn output_keys(kafka: &Kafka, output: &str) -> Vec<String> {
    let mut keys: Vec<_> = kafka
        .read(output)
        .into_iter()
        .map(|found| String::from_utf8(found.key.unwrap()).unwrap())
        .collect();
    keys.sort();
    keys
}

fn outputs_by(kafka: &Kafka, output: &str, instance: &str) -> usize {
    kafka
        .read(output)
        .iter()
        .filter(|found| found.value.as_deref() == Some(instance.as_bytes()))
        .count()
}

#[test]
fn tasks_go_to_a_second_process_and_come_back_when_it_leaves() {
    let kafka = Kafka::shared();
    let topology = topology(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let source = pipeline.source.as_str();
    let output = pipeline.output().unwrap().as_str();
    let mut keys = Vec::new();

    write(kafka, source, &mut keys, 200);
    let first = start(&topology, "first");
    eventually("the first handles everything", || {
        outputs_by(kafka, output, "first") == 200
    });

    let second = start(&topology, "second");
    eventually("the second handles its share", || {
        write(kafka, source, &mut keys, 40);
        outputs_by(kafka, output, "second") > 0
    });
    assert_eq!(members(kafka, &pipeline.group).len(), 2);
    second.end().expect("a graceful shutdown");
    eventually("the second process has left the group", || {
        members(kafka, &pipeline.group).len() == 1
    });

    write(kafka, source, &mut keys, 200);
    keys.sort();
    eventually("the first handles the rest", || {
        kafka.count(output) >= keys.len()
    });
    first.end().expect("a graceful shutdown");
    assert_eq!(output_keys(kafka, output), keys);
}

/// Counts deliveries and never completes the first.
struct Stuck(Arc<AtomicUsize>);

impl Handler for Stuck {
    async fn handle(&self, delivery: Delivery) -> Outcome {
        if self.0.fetch_add(1, Ordering::SeqCst) == 0 {
            std::future::pending::<()>().await;
        }
        done(&delivery, "done")
    }
}

#[test]
fn an_expelled_member_drops_its_tasks_and_rejoins() {
    let kafka = Kafka::shared();
    let topology = topology(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let source = pipeline.source.as_str();
    let output = pipeline.output().unwrap().as_str();
    let mut keys = Vec::new();
    let deliveries = Arc::new(AtomicUsize::new(0));
    let handlers = Handlers::new().with("test", Stuck(Arc::clone(&deliveries)));
    let process = Process::start_with(&topology, "a", handlers);
    write(kafka, source, &mut keys, 1);
    eventually("the record is being handled", || {
        deliveries.load(Ordering::SeqCst) == 1
    });

    expel_members(kafka, &pipeline.group);
    eventually("the record is delivered again", || {
        deliveries.load(Ordering::SeqCst) == 2
    });
    write(kafka, source, &mut keys, 100);
    keys.sort();
    eventually("everything is handled", || {
        kafka.count(output) >= keys.len()
    });
    process.end().expect("a graceful shutdown");
    assert_eq!(output_keys(kafka, output), keys);
}
