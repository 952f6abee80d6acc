//! Topics on a real Kafka.

use std::time::Duration;

use super::*;
use crate::admin::plan::PlanVerdict;
use crate::fixture;
use redrive_testkit::kafka::{BROKER_TIMEOUT, Kafka};

fn verify(topology: &Topology) -> Result<Verified, VerifyError> {
    StartupCheck::of(topology)?.attempt(BROKER_TIMEOUT)
}

/// Creates only the source and output topics of a new pipeline.
fn fresh(broker: &Kafka) -> Topology {
    let topology = fixture::topology(
        broker.bootstrap(),
        fixture::pipeline(&broker.name("topics")),
    );
    let pipeline = &topology.pipelines[0];
    broker.create(
        pipeline.source.as_str(),
        4,
        &[("max.message.bytes", "500000")],
    );
    broker.create(
        pipeline.output().unwrap().as_str(),
        2,
        &[("max.message.bytes", "300000")],
    );
    topology
}

fn steps(plan: &TopicPlan) -> Vec<String> {
    plan.steps()
        .iter()
        .map(PlannedChange::format_summary)
        .collect()
}

#[test]
fn apply_executes_the_whole_plan() {
    let topology = fresh(Kafka::shared());
    let first = plan(&topology).unwrap();
    assert_eq!(first.verdict(), PlanVerdict::Changes, "{:?}", steps(&first));
    assert_eq!(plan(&topology).unwrap(), first, "planning changes nothing");
    assert!(metadata_timeout(&first) > METADATA_TIMEOUT);

    apply(&topology, &first).unwrap();

    let second = plan(&topology).unwrap();
    assert_eq!(
        second.verdict(),
        PlanVerdict::Nothing,
        "{:?}",
        steps(&second)
    );
    assert_eq!(metadata_timeout(&second), METADATA_TIMEOUT);
    let (own, shared) = second.steps()[2..].split_last_chunk::<3>().unwrap();
    assert!(
        own.iter()
            .all(|step| step.change == TopicAction::Keep { partitions: 4 })
    );
    assert!(
        shared
            .iter()
            .all(|step| step.change == TopicAction::Keep { partitions: 1 })
    );
    assert_eq!(
        second.warnings().len(),
        second.steps().len(),
        "one node has one replica of everything"
    );
}

#[test]
fn verification_returns_the_worker_settings() {
    let broker = Kafka::shared();
    let topology = fresh(broker);
    let name = &topology.pipelines[0].name;
    let refused = verify(&topology).unwrap_err().to_string();
    assert!(
        refused.contains(&format!("t.{name}.dlq"))
            && refused.contains("hint: redrive topics apply"),
        "{refused}"
    );

    apply(&topology, &plan(&topology).unwrap()).unwrap();

    let verified = verify(&topology).unwrap();
    assert_eq!(
        verified.offsets_retention,
        Some(Duration::from_secs(7 * 24 * 3600))
    );
    assert_eq!(
        verified.pipelines[name],
        VerifiedPipeline {
            output_bytes: Some(300_000),
            partitions: 4,
            batch_bytes: 300_000,
            session: None
        }
    );
}

#[test]
fn a_transaction_must_not_outlive_the_session_that_the_brokers_have() {
    let mut topology = fresh(Kafka::shared());
    topology.kafka.protocol = Protocol::Consumer;
    let name = topology.pipelines[0].name.clone();
    // The setting of the brokers that scripts/kafka starts.
    let session = Duration::from_secs(6);
    topology.pipelines[0].policy.flow.transaction_timeout = session / 2;
    apply(&topology, &plan(&topology).unwrap()).unwrap();
    assert_eq!(
        verify(&topology).unwrap().pipelines[&name].session,
        Some(session)
    );

    topology.pipelines[0].policy.flow.transaction_timeout = session;

    assert!(
        plan(&topology)
            .unwrap()
            .warnings()
            .iter()
            .any(|warning| warning.topic == format!("t.{name}"))
    );
    let refused = verify(&topology).unwrap_err().to_string();
    assert!(
        refused.contains(&format!("group `t.{name}`")) && refused.contains("`6s`"),
        "{refused}"
    );
}

#[test]
fn topics_follow_a_source_that_grew() {
    let broker = Kafka::shared();
    let topology = fresh(broker);
    apply(&topology, &plan(&topology).unwrap()).unwrap();
    let brokers = Brokers::connect(&topology).unwrap();
    brokers
        .grow(
            topology.pipelines[0].source.as_str(),
            6,
            brokers::ValidateOnly::No,
        )
        .unwrap()
        .unwrap();

    let grown = until_changed(&topology);
    assert!(
        grown
            .open()
            .all(|step| step.change == TopicAction::Grow { from: 4, to: 6 }),
        "{:?}",
        steps(&grown)
    );
    assert_eq!(grown.open().count(), 7);
    apply(&topology, &grown).unwrap();

    assert_eq!(
        verify(&topology).unwrap().pipelines[&topology.pipelines[0].name].partitions,
        6
    );
}

/// A broker may return stale metadata for a few milliseconds.
fn until_changed(topology: &Topology) -> TopicPlan {
    let clock = MonotonicTimer::start();
    loop {
        let plan = plan(topology).unwrap();
        if plan.verdict() == PlanVerdict::Changes && plan.open().count() == 7 {
            return plan;
        }
        assert!(clock.elapsed() < BROKER_TIMEOUT, "{:?}", steps(&plan));
    }
}

#[test]
fn a_misconfigured_topic_is_refused_and_nothing_changes() {
    let broker = Kafka::shared();
    let topology = fresh(broker);
    let tier = topology.pipelines[0].tiers[0].topic.name.as_str();
    broker.create(
        tier,
        4,
        &[("cleanup.policy", "compact"), ("retention.ms", "1000")],
    );

    let refused = plan(&topology).unwrap();
    assert_eq!(refused.verdict(), PlanVerdict::Refused);
    let text = steps(&refused).join("\n");
    assert!(
        text.contains("`cleanup.policy` is `compact`") && text.contains("`retention.ms` is `1000`"),
        "{text}"
    );

    apply(&topology, &refused).unwrap();
    assert_eq!(plan(&topology).unwrap(), refused);
}

#[test]
fn the_plan_refuses_changes_that_fail_validation() {
    let broker = Kafka::shared();
    let mut topology = fresh(broker);
    topology.pipelines[0].topics.replication = Some(3);

    let refused = plan(&topology).unwrap();

    assert_eq!(refused.verdict(), PlanVerdict::Refused);
    assert!(
        refused
            .open()
            .all(|step| matches!(step.change, TopicAction::Refuse(_)))
    );
}

#[test]
fn unreachable_brokers_are_reported() {
    let topology = fixture::topology("127.0.0.1:1", fixture::pipeline("p"));
    assert!(matches!(
        plan(&topology),
        Err(AdminError::Unreachable { .. })
    ));
}
