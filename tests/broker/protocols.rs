//! Both group protocols, with dynamic and static members. A record whose task moves between
//! processes has exactly one fate.

use crate::binary::Binary;
use crate::fixture::{Plan, TestPipeline};
use crate::probe::Probes;
use crate::process::eventually;
use crate::size;
use crate::stopwatch::Stopwatch;
use crate::stopwatch::assert_within;
use crate::topology::TopologyBuilder;
use crate::watermarks::Watermarks;

fn with_static_membership(draft: TopologyBuilder) -> TopologyBuilder {
    draft.workers("static-membership", "true")
}

/// Starts three processes under load, stops one gracefully, kills and restarts another, and audits
/// the ledger.
fn join_and_leave(kind: impl FnOnce(TopologyBuilder) -> TopologyBuilder) {
    let scene = TestPipeline::with(|draft| kind(draft.tiers(&["500ms"])));
    let first = scene.run(0);
    scene.send(size::records(2_000), Plan::mixed);
    scene.next_commit();
    let second = scene.run(1);
    scene.wait_under_load("two processes have tasks", |scene| {
        scene.writers().len() == 2
    });
    let third = scene.run(2);
    scene.wait_under_load("three processes have tasks", |scene| {
        scene.writers().len() == 3
    });

    assert_eq!(second.end().code(), Some(0));
    scene.wait_under_load("two processes have all tasks", |scene| {
        scene.writers().len() == 2
    });
    let before = scene.writers();
    third.kill();
    let third = scene.run(2);
    scene.wait_under_load("the restarted process has tasks", |scene| {
        let now = scene.writers();
        now.len() == 2 && now != before
    });

    scene.drain();
    scene.close([first, third]);
}

#[test]
fn dynamic_classic_protocol_members_join_and_leave() {
    join_and_leave(|draft| draft.dynamic().default_timeouts());
}

#[test]
fn static_classic_protocol_members_join_and_leave() {
    join_and_leave(|draft| draft);
}

#[test]
fn consumer_protocol_members_join_and_leave() {
    join_and_leave(|draft| draft.protocol("consumer").default_timeouts());
}

#[test]
fn static_consumer_protocol_members_join_and_leave() {
    join_and_leave(|draft| with_static_membership(draft.protocol("consumer").default_timeouts()));
}

/// Kills the only process under load and restarts it at once. Returns the seconds until the last
/// stable offset advanced and until the next output.
fn kill_and_restart(kind: impl FnOnce(TopologyBuilder) -> TopologyBuilder) -> (f64, f64) {
    let scene = TestPipeline::with(|draft| kind(draft.tiers(&["500ms"])));
    let process = scene.run(0);
    scene.send(size::records(2_000), Plan::mixed);
    scene.next_commit();
    let outputs = Watermarks::of(scene.kafka, scene.output());
    scene.freeze_within_a_transaction(&process, &outputs);
    let before = scene.kafka.count(scene.output());
    process.kill();

    let clock = Stopwatch::start();
    let process = scene.run(0);
    eventually("the last stable offset advances", || !outputs.is_open());
    let unpinned = clock.seconds();
    scene.send(size::records(500), Plan::mixed);
    eventually("a further output is committed", || {
        scene.kafka.count(scene.output()) > before
    });
    let resumed = clock.seconds();

    scene.drain();
    assert_eq!(process.end().code(), Some(0));
    let report = scene.audit();
    assert!(report.is_clean(), "{report}");
    (unpinned, resumed)
}

#[test]
fn a_killed_static_member_resumes_without_waiting_for_the_session_timeout() {
    // The session and transaction timeouts are longer than the waits of this test.
    let (unpinned, resumed) = kill_and_restart(|draft| draft);
    assert_within("the last stable offset advances", unpinned, 25.0);
    assert_within("output resumes", resumed, 30.0);
}

#[test]
fn a_killed_dynamic_member_resumes_after_the_session_timeout() {
    let (unpinned, resumed) = kill_and_restart(|draft| draft.dynamic().default_timeouts());
    println!("dynamic: unpinned after {unpinned:.2} s");
    assert_within(
        "output resumes after a session of 15 s",
        resumed,
        15.0 + 15.0,
    );
}

#[test]
fn a_killed_static_consumer_protocol_member_gets_its_instance_id_after_the_session_timeout() {
    let (unpinned, resumed) = kill_and_restart(|draft| {
        with_static_membership(draft.protocol("consumer").default_timeouts())
    });
    println!("consumer, static: unpinned after {unpinned:.2} s");
    assert_within(
        "output resumes after a session of 15 s",
        resumed,
        15.0 + 20.0,
    );
}

#[test]
fn an_instance_id_in_use_is_logged_once_and_reported_until_it_is_free() {
    let probes = Probes::on_free_port();
    let scene = TestPipeline::with(|draft| {
        with_static_membership(
            draft
                .tiers(&["500ms"])
                .protocol("consumer")
                .default_timeouts(),
        )
        .listen(probes.address())
    });
    let other_probes = Probes::on_free_port();
    let [own, other] = [&probes, &other_probes].map(|probes| probes.address().to_string());
    let first = Binary::run(&scene.text.replace(&own, &other), 0);
    scene.send(200, Plan::mixed);
    scene.drain();

    let (second, log) = scene.run_captured(0);
    let ready_message = "waits for its name in the group";
    eventually("/ready reports the wait", || {
        probes.responds_with("/ready", 503, ready_message)
    });
    // After an earlier kill, its session could expire before the second process tries to join.
    first.kill();
    scene.send(200, Plan::mixed);
    scene.drain();
    eventually("/ready reports no problem", || {
        probes
            .ask("/ready")
            .is_some_and(|response| response.text == "ok\n")
    });
    let metrics = probes.ask("/metrics").unwrap().text;
    let waited = |line: &str| line.contains("by=\"member-name\"") && !line.ends_with(" 0");
    assert!(metrics.lines().any(waited), "{metrics}");
    let log_message = "group instance id is in use";
    assert_eq!(
        log.contents().matches(log_message).count(),
        1,
        "{}",
        log.contents()
    );
    scene.close([second]);
}
