//! The topology changes that the gate has no time for.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};

use super::*;
use crate::control::redrive;
use crate::expired_offsets::committed;
use crate::group::{expel_members, set_session_timeout};

/// Creates the topics of the topology with this entry in `topics.names`, and returns its text.
fn with_name(it: &TestPipeline, role: &str, topic: &str) -> String {
    let names = format!(".topics]\nnames.'{role}' = '{topic}'\n");
    applied(it.text.replace(".topics]\n", &names))
}

/// Commits the pipeline's offsets for `group` without their metadata, as Kafka's tools do.
fn copy_offsets_to(it: &TestPipeline, group: &str) {
    let pipeline = &it.pipeline;
    let mut list = TopicPartitionList::new();
    for (lane, offset) in pipeline
        .policy
        .topic_lanes()
        .zip(committed(it.kafka, pipeline))
    {
        let topic = pipeline.topic_of(lane);
        let offset = Offset::Offset(offset.unwrap());
        list.add_partition_offset(topic.as_str(), 0, offset)
            .unwrap();
    }
    let client: BaseConsumer = it.kafka.config().set("group.id", group).create().unwrap();
    eventually("the group is empty and takes the offsets", || {
        client.commit(&list, CommitMode::Sync).is_ok()
    });
}

fn applied(topology: String) -> String {
    let (code, stdout, stderr) = redrive(&topology, &["topics", "apply"]);
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    topology
}

fn with_renamed_app(topology: &str) -> String {
    applied(topology.replace("app = \"", "app = \"renamed-"))
}

#[test]
fn a_new_source_waits_under_the_consumer_protocol() {
    change_the_source_in_a_rolling_restart("consumer");
}

#[test]
fn of_two_processes_that_start_together_with_different_sources_only_one_runs() {
    for protocol in ["classic", "consumer"] {
        let it = deployment(|draft| draft.protocol(protocol));
        fill_tier(&it, &it.text, it.tier(0));
        let source = it.kafka.topic("source", 1);
        let topologies = [
            (it.text.clone(), 0),
            (it.changed(|draft| draft.source(&source)), 1),
        ];
        it.handler().hold();

        let workers = topologies.map(|(text, instance)| Worker::start(&text, instance));

        eventually("one waits, or both call the handler", || {
            workers.iter().any(|it| it.logged(OTHER_SOURCE))
                || it.handler().unanswered() == 2 * RETRIES
        });
        it.handler().release();
        it.await_outputs(RETRIES);
        drop(workers.map(Worker::stop));
        assert_eq!(it.outputs().len(), RETRIES, "{protocol}");
    }
}

/// A plain consumer joins like a version before 0.3.0, without a check.
#[test]
fn a_running_worker_leaves_the_group_while_a_member_consumes_another_topic() {
    for (protocol, property, value) in [
        (
            "classic",
            "partition.assignment.strategy",
            "cooperative-sticky",
        ),
        ("consumer", "group.protocol", "consumer"),
    ] {
        let it = deployment(|draft| draft.protocol(protocol));
        let worker = Worker::start(&it.text, 0);
        it.produce([("k", "first")]);
        it.await_outputs(1);
        let mut config = it.kafka.config();
        config
            .set("group.id", &it.pipeline.group)
            .set(property, value);
        let other: BaseConsumer = config.create().unwrap();

        other.subscribe(&[&new_source(&it)]).unwrap();

        eventually("the worker gives up its task", || {
            let _ = other.poll(Duration::from_millis(100));
            worker.logged(OTHER_SOURCE) && worker.logged("task left")
        });
        it.produce([("k", "second")]);
        assert_eq!(it.outputs().len(), 1);
        drop(other);
        it.await_outputs(2);
        worker.stop();
    }
}

#[test]
fn a_worker_that_checks_its_group_survives_an_outage_and_stops_during_one() {
    let kafka = Kafka::start();
    let draft = TopologyBuilder::new(&kafka, 1)
        .default_timeouts()
        .protocol("consumer");
    draft.create(&kafka);
    let mut worker = Worker::start(&draft.text(&kafka), 0);
    for round in 1..=2 {
        if round > 1 {
            kafka.restart();
        }
        kafka.produce(&draft.source_topic(), None, &[(None, Some(b"value"))]);
        eventually("the record has its output", || {
            kafka.count(&draft.output_topic()) == round
        });
        let seen = worker.log.contents().len();
        kafka.kill();
        eventually("the outage is logged", || {
            worker.log.contents()[seen..].contains("no broker answers")
        });
    }
    worker.process.terminate();
    // Exit code 1 reports that the last checkpoint was not committed.
    assert!(matches!(worker.process.wait().code(), Some(0 | 1)));
    assert!(!worker.logged("-restorer"), "the thread was abandoned");
}

#[test]
fn each_source_keeps_its_own_position_and_finished_offsets() {
    let it = deployment(|draft| draft.drain("1s"));
    it.handler().hold_only("slow");
    for key in ["slow", "a", "b"] {
        it.produce([(key, key)]);
    }
    run_until(&it, &it.text, 2);
    it.handler().release();
    let source = new_source(&it);
    it.kafka
        .produce(&source, None, &[(None, Some(&b"more"[..])); 3]);

    run_until(&it, &it.changed(|draft| draft.source(&source)), 2 + 4);
    run_until(&it, &it.text, 2 + 4 + 1);
}

#[test]
fn a_new_order_key_is_refused_even_after_a_run_without_the_guard() {
    let it = guarded();
    it.produce([("k", "{}")]);
    run_until(&it, &it.changed(|draft| draft.order("")), 2);
    let order = format!("{BY_REV}\nkey.json = '/id'\nco-partitioned = true");
    assert_refused(
        &it,
        &it.changed(|draft| draft.order(&order)),
        "`order.key` has changed",
    );
}

#[test]
fn a_version_moves_to_another_field_through_a_list_of_both() {
    let it = guarded();
    let both = "guard = 'latest'\nversion = [{ json = '/seq' }, { json = '/rev' }]";
    it.produce([("k", r#"{"seq":1001}"#)]);
    run_until(&it, &it.changed(|draft| draft.order(both)), 2);
    it.produce([("k", r#"{"seq":999}"#)]);
    it.produce([("k", r#"{"seq":1002}"#)]);
    run_until(&it, &it.changed(|draft| draft.order(BY_SEQ)), 3);
}

#[test]
fn a_renamed_state_topic_is_refused_until_the_offsets_are_reset() {
    let it = guarded();
    let renamed = with_name(&it, "state", &it.kafka.name("state"));
    it.produce([("k", r#"{"rev":1}"#)]);
    assert_refused(&it, &renamed, "`topics.names` has changed");
    copy_offsets_to(&it, &it.pipeline.group);
    run_until(&it, &renamed, 2);
}

#[test]
fn a_tier_topic_cannot_leave_the_topology_until_it_is_drained() {
    let it = deployment(|draft| draft);
    let tier = it.kafka.name("tier");
    let named = with_name(&it, "retry.20m", &tier);
    fill_tier(&it, &named, &tier);
    let reason = format!("`{tier}` has unread records");
    assert_refused(&it, &it.text, &reason);
    it.kafka.delete(it.tier(0));
    let removed = it.changed(|draft| draft.tiers(&[]));
    assert_refused(&it, &removed, &reason);

    run_until(&it, &named, RETRIES);
    it.produce([("k", "later")]);
    run_until(&it, &removed, RETRIES + 1);
}

#[test]
fn a_new_group_does_not_read_the_tier_of_the_old_one() {
    let it = deployment(|draft| draft);
    fill_tier(&it, &it.text, it.tier(0));
    let renamed = with_renamed_app(&with_name(&it, "retry.20m", it.tier(0)));
    assert_refused(&it, &renamed, "has no offset for it");
}

#[test]
fn a_new_group_gets_the_state_of_the_old_one_only_with_its_offsets() {
    let it = guarded();
    let renamed = with_renamed_app(&with_name(&it, "state", it.pipeline.state.name.as_str()));
    assert_refused(&it, &renamed, "copy its offsets to the new group");
    copy_offsets_to(&it, &format!("renamed-{}", it.pipeline.group));
    it.produce([("k", r#"{"rev":999}"#)]);
    it.produce([("k", r#"{"rev":1001}"#)]);
    run_until(&it, &renamed, 2);
}

#[test]
fn idempotency_keys_change_only_after_a_graceful_shutdown() {
    let it = deployment(|draft| draft);
    let edition_1 = it.changed(TopologyBuilder::edition_1);
    it.handler().hold();
    it.produce([("k", "first")]);
    let worker = Worker::start(&edition_1, 0);
    eventually("the call runs", || it.handler().unanswered() == 1);
    worker.process.kill();
    expel_members(it.kafka, &it.pipeline.group);
    it.handler().release();

    assert_refused(&it, &it.text, "has changed the idempotency keys");

    run_until(&it, &edition_1, 1);
    it.produce([("k", "second")]);
    run_until(&it, &it.text, 2);
}

#[test]
fn threads_membership_protocol_start_and_commit_order_change_in_a_rolling_restart() {
    let it = deployment(|draft| draft);
    fill_tier(&it, &it.text, it.tier(0));
    let old = Worker::start(&it.text, 0);
    it.await_outputs(RETRIES);
    set_session_timeout(it.kafka, &it.pipeline.group, Duration::from_secs(300));
    // The broker applies its metadata in order, so it has the timeout once it has this topic.
    it.kafka.topic("later", 1);
    let changed = it.changed(|draft| {
        let draft = draft
            .protocol("consumer")
            .start("'latest'")
            .workers("threads", "2");
        draft
            .workers("commit-order", "'partition'")
            .workers("static-membership", "false")
    });
    let new = Worker::start(&changed, 1);
    eventually("the new process joins", || new.logged("worker started"));
    old.stop();
    it.produce([("k", "later")]);
    it.await_outputs(RETRIES + 1);
    new.stop();
    assert_eq!(it.handler().starts().len(), 2 * RETRIES + 1);
}
