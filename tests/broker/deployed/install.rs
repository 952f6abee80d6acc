//! From an empty Kafka to a tested release.

use std::thread;

use serde_json::{Value, json};

use super::release::{Release, text};
use crate::ledger::Role;
use crate::process::eventually;
use crate::readback;
use crate::scene::{Plan, Scene};

use crate::source_grows::grow;
use crate::support::Kafka;
use crate::topology::Draft;

/// With its source and output, and no topic of redrive's.
fn draft(kafka: &Kafka) -> Draft {
    let draft = Draft::new(kafka, 2)
        .tiers(&["10m"])
        .fail("later", Some(1), "transient");
    for topic in [draft.source_topic(), draft.output_topic()] {
        kafka.create(&topic, 2, &[]);
    }
    draft
}

#[test]
fn no_pod_starts_before_the_hook_has_made_the_topics_and_a_dry_run_makes_none() {
    let kafka = Kafka::shared();
    let topology = draft(kafka).text(kafka);
    Release::of(&topology, &[], json!({ "topics": { "dryRun": true } }))
        .hook()
        .is(1, "retry.10m");
    let release = Release::of(&topology, &[], json!({}));
    release
        .init_containers()
        .is(1, "hint: redrive topics apply");
    release.hook().is(0, "done");
    release.hook().is(0, "0 to create");
    let pod = release.start(0);
    release.until_ready(&pod);
    assert_eq!(
        ["startupProbe", "livenessProbe"].map(|probe| release.probe(&pod, probe)),
        [Some(200); 2]
    );
    assert!(
        pod.words.said().lines().all(|line| line.starts_with('{')),
        "{}",
        pod.words.said()
    );
}

#[test]
fn a_bad_topology_fails_the_hook_and_the_first_init_container_with_its_place() {
    let topology = Draft::new(Kafka::shared(), 1)
        .key("outptu", "\"x\"")
        .text_for("localhost:1");
    let release = Release::of(&topology, &[], json!({}));
    release.hook().is(2, "topology.toml:");
    release.init_containers().is(2, "outptu");
}

#[test]
fn a_source_that_has_grown_keeps_no_pod_from_starting() {
    let kafka = Kafka::shared();
    let draft = draft(kafka).order("guard = \"latest\"\nversion.header = \"rev\"");
    let release = Release::of(&draft.text(kafka), &[], json!({}));
    release.hook().is(0, "done");
    grow(kafka, &draft.source_topic(), 4);
    eventually("the plan is not empty", || {
        release.exec(&["topics", "plan"]).code != 0
    });
    release.until_ready(&release.start(0));
}

#[test]
fn the_scaler_reads_what_is_due_and_nothing_that_waits() {
    let kafka = Kafka::shared();
    let draft = draft(kafka);
    let release = Release::of(
        &draft.text(kafka),
        &[],
        json!({ "keda": { "enabled": true } }),
    );
    release.hook().is(0, "done");
    let pod = release.start(0);
    let trigger = &release.object("ScaledObject")["spec"]["triggers"][0]["metadata"];
    let (_, path) = text(&trigger["url"]).split_once(".svc:9400").unwrap();
    let until = |what, due: u64, waiting: u64| {
        eventually(what, || {
            let said = pod
                .probes
                .ask(path)
                .and_then(|said| serde_json::from_str::<Value>(&said.text).ok());
            said.is_some_and(|said| {
                said[text(&trigger["valueLocation"])] == due
                    && said["waiting"].as_u64() >= Some(waiting)
            })
        });
    };
    kafka.produce(
        &draft.source_topic(),
        None,
        &[(Some(&b"later"[..]), Some(&b""[..])); 30],
    );
    until("what waits is not due", 0, 30);
    release.exec(&["pause", "--by", "test", "--yes"]).is(0, "");
    kafka.produce(
        &draft.source_topic(),
        None,
        &[(Some(&b"now"[..]), Some(&b""[..])); 50],
    );
    until("a backlog is due", 50, 30);
    assert!(pod.probes.says("/scale/other", 404, "hint: there are"));
}

#[test]
fn canaries_come_through_a_tier_leave_no_lag_and_call_no_handler() {
    let mut scene = Scene::set("500ms");
    let app = scene.kafka.name("app");
    scene.send(10, |_| Plan::Succeeds);
    let release = Release::of(
        &scene.text().replace("\"test\"", &format!("{app:?}")),
        &[],
        json!({}),
    );
    // It would fail by itself after 55 s.
    release.test().is(0, "worker shut down gracefully");

    thread::scope(|scope| {
        (0..2).for_each(|_| drop(scope.spawn(|| release.test().is(0, "no lag is left"))))
    });

    let group = format!("{app}.redrive-canary");
    let [source, tier, output] =
        ["source", "retry.1s", "output"].map(|role| format!("{group}.{role}"));
    assert_eq!(
        [&source, &tier, &output].map(|topic| scene.kafka.read(topic).len()),
        [3; 3]
    );
    let lanes = [(Role::Source, source), (Role::Tier(0), tier)];
    readback::committed_to_the_ends(scene.kafka.bootstrap(), &group, &lanes).unwrap();
    assert_eq!(scene.handler.calls(), 0);
}

#[test]
fn a_canary_without_brokers_says_in_time_how_far_it_has_come() {
    let topology = Draft::new(Kafka::shared(), 1).text_for("localhost:1");
    let release = Release::of(&topology, &[], json!({ "canary": { "timeoutSeconds": 2 } }));
    release
        .test()
        .is(1, "did not reach this step within 2 s: topics exist");
}
