//! The threads and sockets that idle pipelines keep.

use std::thread;

use redrive_testkit::process::Footprint;

use crate::binary::Binary;
use crate::fixture::{Plan, TestPipeline};
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const PIPELINES: u32 = 5;

/// With the clients of the lag report. Tokio adds a thread per core.
const PROCESS: Footprint = Footprint {
    threads: 18 + 6,
    sockets: 15,
};

/// The counts in docs/operations/platform.md, plus the client that describes the group, so that the test need
/// not wait for it to close. One more consumer exceeds them even without that client.
const PIPELINE: Footprint = Footprint {
    threads: 13 + 3,
    sockets: 6 + 1,
};

#[test]
fn an_idle_pipeline_keeps_only_the_documented_threads_and_sockets() {
    let kafka = Kafka::shared();
    let probes = Probes::on_free_port();
    let mut drafts: Vec<_> = (0..PIPELINES)
        .map(|_| TopologyBuilder::new(kafka, 1).default_timeouts())
        .map(|draft| draft.listen(probes.address()))
        .collect();
    let app = kafka.name("app");
    let mut topology = String::new();
    for draft in &mut drafts {
        draft.app.clone_from(&app);
        draft.create(kafka);
        let text = draft.text(kafka);
        let (_, pipeline) = text.split_at(text.find("[pipeline.").unwrap());
        topology.push_str(if topology.is_empty() { &text } else { pipeline });
    }
    let process = Binary::run(&topology, 0);
    eventually("every task runs", || {
        let is_running = |line: &&str| {
            line.starts_with("redrive_tasks{")
                && line.contains("\"running\"")
                && line.ends_with(" 1")
        };
        probes
            .ask("/metrics/process")
            .is_some_and(|metrics| metrics.text.lines().filter(is_running).count() == drafts.len())
    });

    let cores = u32::try_from(thread::available_parallelism().unwrap().get()).unwrap();
    eventually("the clients of the restore close", || {
        let found = Footprint::of(process.id()).unwrap();
        println!("{found:?}");
        found.threads <= PROCESS.threads + cores + PIPELINES * PIPELINE.threads
            && found.sockets <= PROCESS.sockets + PIPELINES * PIPELINE.sockets
    });
    assert_eq!(process.end().code(), Some(0));
}

fn has_producer(process: &Binary) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{}/task", process.id())).unwrap();
    threads.flatten().any(|thread| {
        let name = std::fs::read_to_string(thread.path().join("comm"));
        name.is_ok_and(|name| name.trim_end() == "producer-poll")
    })
}

#[test]
fn only_a_static_member_closes_its_idle_producer_and_it_commits_the_next_records() {
    let of_dynamic = TestPipeline::with(|draft| draft.default_timeouts().dynamic());
    let dynamic = of_dynamic.run(0);
    of_dynamic.send(1, |_| Plan::Succeeds);
    of_dynamic.drain();
    let test = TestPipeline::with(|draft| draft.default_timeouts().tiers(&["500ms"]));
    let (process, log) = test.run_captured(0);
    test.send(100, Plan::mixed);
    test.drain();

    eventually("the producer closes", || !has_producer(&process));
    assert!(has_producer(&dynamic));
    test.send(100, Plan::mixed);
    test.drain();

    of_dynamic.close([dynamic]);
    test.close([process]);
    assert!(!log.contents().contains("recreated"), "{}", log.contents());
}
