//! The topology changes that the gate has no time for.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};

use super::*;
use crate::expired_offsets::committed;
use crate::group::{expel_members, set_session_timeout};

/// Creates the topics of the topology with this entry in `topics.names`, and returns its text.
fn with_name(test: &TestPipeline, role: &str, topic: &str) -> String {
    applied(with_topics(
        &test.text,
        &format!("names.'{role}' = '{topic}'"),
    ))
}

/// Commits the pipeline's offsets for `group` without their metadata, as Kafka's tools do.
fn copy_offsets_to(test: &TestPipeline, group: &str) {
    let pipeline = &test.pipeline;
    let mut list = TopicPartitionList::new();
    for (lane, offset) in pipeline
        .policy
        .topic_lanes()
        .zip(committed(test.kafka, pipeline))
    {
        let topic = pipeline.topic_of(lane);
        let offset = Offset::Offset(offset.unwrap());
        list.add_partition_offset(topic.as_str(), 0, offset)
            .unwrap();
    }
    let client: BaseConsumer = test.kafka.config().set("group.id", group).create().unwrap();
    eventually("the group is empty and takes the offsets", || {
        client.commit(&list, CommitMode::Sync).is_ok()
    });
}

fn with_renamed_app(topology: &str) -> String {
    topology.replace("app = \"", "app = \"renamed-")
}

#[test]
fn a_new_source_waits_under_the_consumer_protocol() {
    change_the_source_in_a_rolling_restart("consumer");
}

#[test]
fn of_two_processes_that_start_together_with_different_sources_only_one_runs() {
    for protocol in ["classic", "consumer"] {
        let test = deployment(|draft| draft.protocol(protocol));
        fill_tier(&test, &test.text, test.tier(0));
        let source = test.kafka.topic("source", 1);
        let topologies = [
            (test.text.clone(), 0),
            (test.changed(|draft| draft.source(&source)), 1),
        ];
        test.handler().hold();

        let workers = topologies.map(|(text, instance)| Worker::start(&text, instance));

        eventually("one waits, or both call the handler", || {
            workers.iter().any(|worker| worker.logged(OTHER_SOURCE))
                || test.handler().unanswered() == 2 * RETRIES
        });
        test.handler().release();
        test.await_outputs(RETRIES);
        drop(workers.map(Worker::stop));
        assert_eq!(test.outputs().len(), RETRIES, "{protocol}");
    }
}

/// A plain consumer joins without a check, like a worker that cannot describe the group.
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
        let test = deployment(|draft| draft.protocol(protocol));
        let worker = Worker::start(&test.text, 0);
        test.produce([("k", "first")]);
        test.await_outputs(1);
        let mut config = test.kafka.config();
        config
            .set("group.id", &test.pipeline.group)
            .set(property, value);
        let other: BaseConsumer = config.create().unwrap();

        other.subscribe(&[&new_source(&test)]).unwrap();

        eventually("the worker gives up its task", || {
            let _ = other.poll(Duration::from_millis(100));
            worker.logged(OTHER_SOURCE) && worker.logged("task left")
        });
        test.produce([("k", "second")]);
        assert_eq!(test.outputs().len(), 1);
        drop(other);
        test.await_outputs(2);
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
    let test = deployment(|draft| draft.drain("1s"));
    test.handler().hold_only("slow");
    for key in ["slow", "a", "b"] {
        test.produce([(key, key)]);
    }
    run_until(&test, &test.text, 2);
    test.handler().release();
    let source = new_source(&test);
    test.kafka
        .produce(&source, None, &[(None, Some(&b"more"[..])); 3]);

    let changed = test.changed(|draft| draft.source(&source));
    let abandoned = format!("abandoned = '{}'", test.source());
    run_until(&test, &with_topics(&changed, &abandoned), 2 + 4);
    run_until(&test, &test.text, 2 + 4 + 1);
}

#[test]
fn a_new_order_key_is_refused_even_after_a_run_without_the_guard() {
    let test = guarded();
    test.produce([("k", "{}")]);
    run_until(
        &test,
        &test.changed(|draft| draft.order("guard = 'none'")),
        2,
    );
    let order = format!("{BY_REV}\nkey.json = '/id'\nco-partitioned = true");
    assert_refused(
        &test,
        &test.changed(|draft| draft.order(&order)),
        "`order.key` has changed",
    );
}

#[test]
fn a_version_moves_to_another_field_through_a_list_of_both() {
    let test = guarded();
    let both = "guard = 'latest'\nversion = [{ json = '/seq' }, { json = '/rev' }]";
    test.produce([("k", r#"{"seq":1001}"#)]);
    run_until(&test, &test.changed(|draft| draft.order(both)), 2);
    test.produce([("k", r#"{"seq":999}"#)]);
    test.produce([("k", r#"{"seq":1002}"#)]);
    run_until(&test, &test.changed(|draft| draft.order(BY_SEQ)), 3);
}

#[test]
fn a_renamed_state_topic_is_refused_even_after_a_reset_until_it_is_abandoned() {
    let test = guarded();
    let old = &test.pipeline.state.name;
    let name = format!("names.state = '{}'", test.kafka.name("state"));
    let renamed = with_topics(&test.text, &name);
    let line = format!("`topics.names.state = \"{old}\"`");
    assert_cannot_start(&renamed, &line);
    copy_offsets_to(&test, &test.pipeline.group);
    assert_cannot_start(&renamed, &line);

    test.produce([("k", r#"{"rev":1}"#)]);
    let confirmed = with_topics(&renamed, &format!("abandoned = '{old}'"));
    run_until(&test, &applied(confirmed), 2);
}

#[test]
fn a_tier_topic_cannot_leave_the_topology_until_it_is_drained() {
    let test = deployment(|draft| draft);
    let tier = test.kafka.name("tier");
    let named = with_name(&test, "retry.20m", &tier);
    fill_tier(&test, &named, &tier);
    let reason = format!("`{tier}` has unread records");
    assert_refused(&test, &test.text, &reason);
    test.kafka.delete(test.tier(0));
    let removed = test.changed(|draft| draft.tiers(&[]));
    assert_refused(&test, &removed, &reason);

    run_until(&test, &named, RETRIES);
    test.produce([("k", "later")]);
    run_until(&test, &removed, RETRIES + 1);
}

#[test]
fn a_new_group_does_not_read_the_tier_of_the_old_one() {
    let test = deployment(|draft| draft);
    fill_tier(&test, &test.text, test.tier(0));
    let renamed = with_renamed_app(&with_name(&test, "retry.20m", test.tier(0)));
    assert_refused(&test, &applied(renamed), "has no offset for it");
}

#[test]
fn a_new_group_gets_the_state_of_the_old_one_only_with_its_offsets() {
    let test = guarded();
    let renamed = with_renamed_app(&with_name(
        &test,
        "state",
        test.pipeline.state.name.as_str(),
    ));
    assert_cannot_start(&renamed, "keep `app = ");
    copy_offsets_to(&test, &format!("renamed-{}", test.pipeline.group));
    test.produce([("k", r#"{"rev":999}"#)]);
    test.produce([("k", r#"{"rev":1001}"#)]);
    let abandoned = format!(
        "abandoned = ['{}', '{}']",
        test.pipeline.cases.name,
        test.dlq()
    );
    run_until(&test, &applied(with_topics(&renamed, &abandoned)), 2);
}

#[test]
fn idempotency_keys_change_only_after_a_graceful_shutdown() {
    let test = deployment(|draft| draft);
    let origin_ids = test.changed(TopologyBuilder::origin_ids);
    test.handler().hold();
    test.produce([("k", "first")]);
    let worker = Worker::start(&origin_ids, 0);
    eventually("the call runs", || test.handler().unanswered() == 1);
    worker.process.kill();
    expel_members(test.kafka, &test.pipeline.group);
    test.handler().release();

    assert_refused(&test, &test.text, "has changed the idempotency keys");

    run_until(&test, &origin_ids, 1);
    test.produce([("k", "second")]);
    run_until(&test, &test.text, 2);
}

#[test]
fn threads_membership_protocol_start_and_commit_order_change_in_a_rolling_restart() {
    let test = deployment(|draft| draft);
    fill_tier(&test, &test.text, test.tier(0));
    let old = Worker::start(&test.text, 0);
    test.await_outputs(RETRIES);
    set_session_timeout(test.kafka, &test.pipeline.group, Duration::from_secs(300));
    // The broker applies its metadata in order, so it has the timeout once it has this topic.
    test.kafka.topic("later", 1);
    let changed = test.changed(|draft| {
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
    test.produce([("k", "later")]);
    test.await_outputs(RETRIES + 1);
    new.stop();
    assert_eq!(test.handler().starts().len(), 2 * RETRIES + 1);
}
