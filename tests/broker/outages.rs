//! During a broker outage a process waits and reports the outage. It resumes when the brokers
//! return.
#![expect(clippy::disallowed_methods, reason = "measures outages")]

use std::thread;
use std::time::Instant;

use crate::binary::Binary;
use crate::fixture::{Plan, TestPipeline};
use crate::probe::Probes;
use crate::process::eventually;
use crate::size;
use crate::small_disk::SmallDisk;
use crate::stopwatch::{Stopwatch, assert_within};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// A passthrough pipeline on a gracefully stopped broker, and the probe address for its process.
fn stopped_broker() -> (Kafka, TopologyBuilder, Probes) {
    let kafka = Kafka::start();
    let probes = Probes::on_free_port();
    let draft = TopologyBuilder::new(&kafka, 1).listen(probes.address());
    draft.create(&kafka);
    kafka.stop();
    (kafka, draft, probes)
}

fn lines<'a>(log: &'a str, what: &str) -> Vec<&'a str> {
    log.lines().filter(|line| line.contains(what)).collect()
}

#[test]
fn without_brokers_at_startup_a_process_logs_once_and_waits_for_them() {
    let (kafka, draft, probes) = stopped_broker();
    let topology = draft.text(&kafka);
    let (process, log) = Binary::run_captured(&topology, 0);
    eventually("the log reports the outage", || {
        log.contents().contains("no broker answers")
    });
    assert!(
        probes.responds_with("/live", 200, ""),
        "{:?}",
        probes.ask("/live")
    );
    assert!(
        probes.responds_with("/ready", 503, "reaches no broker"),
        "{:?}",
        probes.ask("/ready")
    );

    kafka.restart();
    eventually("the process is ready", || probes.are_healthy());
    kafka.produce(
        &draft.source_topic(),
        None,
        &[(Some(b"key"), Some(b"value"))],
    );
    eventually("the record is handled", || {
        kafka.count(&draft.output_topic()) == 1
    });
    assert_eq!(process.end().code(), Some(0));
    let logged = log.contents();
    assert_eq!(lines(&logged, "no broker answers").len(), 1, "{logged}");
    assert!(
        logged.contains("Connection refused"),
        "the log gives the cause: {logged}"
    );
}

#[test]
fn sigterm_before_any_broker_has_responded_exits_at_once() {
    let kafka = Kafka::shared();
    let unused = Probes::on_free_port();
    // A process that waited for the drain timeout would outlast the test.
    let topology = TopologyBuilder::new(kafka, 1).drain("1h").text(kafka);
    let topology = topology.replace(kafka.bootstrap(), unused.address());
    let (process, log) = Binary::run_captured(&topology, 0);
    eventually("the log reports the outage", || {
        log.contents().contains("no broker answers")
    });
    let signalled = Stopwatch::start();
    assert_eq!(process.end().code(), Some(0), "no work had started");
    assert_within("the process exits", signalled.seconds(), 5.0);
}

#[test]
fn an_outage_under_load_is_reported_and_nothing_is_lost_or_duplicated() {
    let kafka = Kafka::start().leak();
    let probes = Probes::on_free_port();
    let scene = TestPipeline::with_broker(kafka, |draft| {
        draft
            .default_timeouts()
            .tiers(&["1s"])
            .listen(probes.address())
    });
    let (mut process, log) = scene.run_captured(0);
    let outage_lines = || lines(&log.contents(), "no broker answers").len();
    for outage in 1..=size::repetitions() {
        scene.send(size::records(2_000), Plan::mixed);
        scene.next_commit();
        // Not a graceful stop: while a single node shuts down, it acknowledges commits whose
        // markers it never writes (docs/reference/limits.md).
        kafka.kill();
        let outage_start = Instant::now();
        let logged_before = outage_lines();
        eventually("/ready reports the outage", || {
            probes.responds_with("/ready", 503, "reaches no broker")
        });
        // The length of the outage is part of the scenario.
        thread::sleep(size::outage().saturating_sub(outage_start.elapsed()));
        assert!(
            probes.responds_with("/live", 200, ""),
            "{:?}",
            probes.ask("/live")
        );
        assert!(
            probes.responds_with("/ready", 503, "reaches no broker"),
            "{:?}",
            probes.ask("/ready")
        );
        assert!(process.is_running(), "{}", log.contents());
        eventually("the log reports the outage", || outage_lines() >= outage);
        // Checked before the restart: a client may report the outage again while it reconnects.
        assert!(outage_lines() <= logged_before + 1, "{}", log.contents());
        kafka.restart();
        eventually("the process is ready", || probes.are_healthy());
        scene.drain();
    }
    scene.close([process]);
    kafka.kill();
}

#[test]
fn sigterm_during_an_outage_exits_in_time_and_reports_uncommitted_work() {
    let kafka = Kafka::start().leak();
    let scene = TestPipeline::with_broker(kafka, |draft| {
        draft.default_timeouts().tiers(&["1s"]).drain("2s")
    });
    let (process, log) = scene.run_captured(0);
    scene.send(400, Plan::mixed);
    scene.next_commit();
    scene.handler().hold();
    scene.send(400, Plan::mixed);
    eventually("calls are in flight", || scene.handler().unanswered() > 0);
    kafka.kill();
    scene.handler().release();
    eventually("the calls are answered", || {
        scene.handler().unanswered() == 0
    });

    let signalled = Stopwatch::start();
    assert_eq!(process.end().code(), Some(1), "{}", log.contents());
    // Broker requests that are in flight end after the drain and transaction timeouts.
    assert_within("the process exits", signalled.seconds(), 60.0);
    assert!(
        log.contents().contains("nothing is lost"),
        "{}",
        log.contents()
    );

    kafka.restart();
    let next = scene.run(0);
    scene.drain();
    scene.close([next]);
    kafka.kill();
}

#[test]
fn a_full_broker_disk_stalls_the_process_and_nothing_is_lost_or_duplicated() {
    let disk = SmallDisk::of_megabytes(256);
    let data = format!("log.dirs={}", disk.path().join("data").display());
    let kafka: &'static Kafka = Box::leak(Box::new(Kafka::start_within(disk.prefix(), &[&data])));
    let probes = Probes::on_free_port();
    let scene = TestPipeline::with_broker(kafka, |draft| {
        draft
            .default_timeouts()
            .tiers(&["1s"])
            .listen(probes.address())
            .property("compression.type", "'none'")
    });
    let (mut process, log) = scene.run_captured(0);
    scene.send(400, Plan::mixed);
    scene.drain();
    scene.handler().hold();
    scene.send(4_000, Plan::mixed);
    // Too little space for the results of these records.
    disk.fill_up_to(512);
    scene.handler().release();
    eventually("/ready reports the outage", || {
        probes.responds_with("/ready", 503, "reaches no broker")
    });
    assert!(process.is_running(), "{}", log.contents());
    assert!(
        probes.responds_with("/live", 200, ""),
        "{:?}",
        probes.ask("/live")
    );

    disk.make_room();
    kafka.restart();
    eventually("the process is ready", || probes.are_healthy());
    scene.drain();
    scene.close([process]);
    kafka.kill();
}
