//! A process that lacks an ACL blocks the affected work and reports it. It skips nothing, and
//! resumes once the ACL is granted.

use crate::authorizer::{AclOperation, deny, remove_acls};
use crate::binary::Binary;
use crate::connections::secured::SecuredBroker;
use crate::fixture::{Plan, TestPipeline};
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// A broker that enforces ACLs.
pub(crate) fn acl_broker() -> &'static Kafka {
    &SecuredBroker::shared().kafka
}

/// Every cause for which blocked time has been counted.
fn blocked_by(probes: &Probes) -> Vec<String> {
    let metrics = probes.ask("/metrics").unwrap().text;
    let seconds = metrics.lines().filter_map(|line| {
        let (labels, seconds) = line
            .strip_prefix("redrive_blocked_seconds_total{")?
            .split_once("} ")?;
        let (_, by) = labels.split_once("by=\"")?;
        let (by, _) = by.split_once('"')?;
        (seconds.parse::<f64>().unwrap() > 0.0).then(|| by.to_owned())
    });
    seconds.collect()
}

/// Denies writes to a topic. `/ready` must name it and the task must wait. Once writes are allowed,
/// every record must get its fate.
fn denied_write(role: &str, plan: Plan, topic: impl Fn(&TestPipeline) -> String) {
    let probes = Probes::on_free_port();
    let scene = TestPipeline::with_broker(acl_broker(), |draft| {
        draft.tiers(&["300ms"]).listen(probes.address())
    });
    let process = scene.run(0);
    scene.send(200, Plan::mixed);
    scene.drain();
    let topic = topic(&scene);
    deny(scene.kafka, AclOperation::WriteTopic, &topic);
    // Each of these records is followed by others in its partition.
    scene.send(40, |_| plan);
    scene.send(200, Plan::mixed);
    let waits = format!("has tasks that wait: `{role}` cannot be written");
    eventually("/ready names the topic", || {
        probes.responds_with("/ready", 200, &waits)
    });
    assert!(!scene.is_drained(), "nothing is skipped");
    assert!(probes.responds_with("/live", 200, ""));

    remove_acls(scene.kafka, AclOperation::WriteTopic, &topic);
    scene.drain();
    eventually("no task is blocked", || {
        probes
            .ask("/ready")
            .is_some_and(|response| response.text == "ok\n")
    });
    assert_eq!(blocked_by(&probes), [role], "no other topic is blamed");
    scene.close([process]);
}

#[test]
fn a_denied_output_write_blocks_its_tasks_until_granted() {
    denied_write("output", Plan::Succeeds, |scene| scene.output().to_owned());
}

#[test]
fn a_denied_tier_write_blocks_its_tasks_until_granted() {
    denied_write("tier", Plan::FailsOnce, |scene| scene.tier(0).to_owned());
}

#[test]
fn a_denied_dead_letter_write_blocks_its_tasks_until_granted() {
    denied_write("dlq", Plan::FailsForEver, |scene| scene.dlq().to_owned());
}

/// When an ACL is revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum When {
    BeforeStart,
    WhileRunning,
}

/// Denies reading a topic or joining the group. The process must log that and keep running. Once
/// access is allowed, every record must get its fate.
fn denied_read(
    when: When,
    right: AclOperation,
    message: &str,
    name: impl Fn(&TestPipeline) -> String,
) {
    let probes = Probes::on_free_port();
    let scene = TestPipeline::with_broker(acl_broker(), |draft| {
        draft.tiers(&["300ms"]).listen(probes.address())
    });
    let name = name(&scene);
    if when == When::BeforeStart {
        deny(scene.kafka, right, &name);
    }
    let (mut process, log) = scene.run_captured(0);
    if when == When::WhileRunning {
        scene.send(200, Plan::mixed);
        scene.drain();
        deny(scene.kafka, right, &name);
    }
    scene.send(200, Plan::mixed);
    eventually("the log reports the denial", || {
        log.contents().contains(message)
    });
    assert!(!scene.is_drained());
    assert!(process.is_running());
    assert!(probes.responds_with("/live", 200, ""));

    remove_acls(scene.kafka, right, &name);
    scene.drain();
    scene.close([process]);
}

/// Logged when reading a topic or joining the group is denied.
const REFUSED: &str = "the brokers refuse access";
/// Logged when an offset commit is denied.
const NOT_COMMITTED: &str = "Topic authorization failed";

#[test]
fn a_revoked_source_read_is_logged_and_resumes_once_granted() {
    denied_read(
        When::WhileRunning,
        AclOperation::ReadTopic,
        REFUSED,
        |scene| scene.pipeline.source.to_string(),
    );
}

#[test]
fn a_revoked_tier_read_is_logged_and_resumes_once_granted() {
    denied_read(
        When::WhileRunning,
        AclOperation::ReadTopic,
        REFUSED,
        |scene| scene.tier(0).to_owned(),
    );
}

/// A task commits its start offsets before it reads, and the commit needs the same ACL.
#[test]
fn a_source_read_denied_at_startup_is_logged_and_starts_once_granted() {
    denied_read(
        When::BeforeStart,
        AclOperation::ReadTopic,
        NOT_COMMITTED,
        |scene| scene.pipeline.source.to_string(),
    );
}

#[test]
fn a_denied_group_join_is_logged_and_succeeds_once_granted() {
    denied_read(
        When::BeforeStart,
        AclOperation::JoinGroup,
        REFUSED,
        |scene| scene.pipeline.group.clone(),
    );
}

#[test]
fn a_denied_transactional_id_is_fatal_and_named_in_the_error() {
    let draft = TopologyBuilder::new(acl_broker(), 1);
    let topology = draft.create(acl_broker());
    let id = format!("{}.0.0.0", topology.pipelines.first().unwrap().group);
    deny(acl_broker(), AclOperation::UseTransactionalId, &id);
    let (code, log) = Binary::fails(&draft.text(acl_broker()));
    assert_eq!(code, Some(3), "{log}");
    assert!(
        log.contains(&format!("the transactional id `{id}` cannot be used")),
        "{log}"
    );
    assert!(
        log.contains("hint: it needs WRITE and DESCRIBE on transactional ids"),
        "{log}"
    );
}

#[test]
fn a_revoked_transactional_id_is_fatal_and_nothing_is_lost() {
    let scene = TestPipeline::with_broker(acl_broker(), |draft| draft.tiers(&["300ms"]));
    let (mut process, log) = scene.run_captured(0);
    scene.send(200, Plan::mixed);
    scene.drain();
    let ids = [0, 1].map(|slot| format!("{}.0.0.{slot}", scene.pipeline.group));
    ids.iter()
        .for_each(|id| deny(scene.kafka, AclOperation::UseTransactionalId, id));
    scene.send(200, Plan::mixed);
    assert_eq!(process.wait().code(), Some(3), "{}", log.contents());
    assert!(
        log.contents().contains("cannot be used"),
        "{}",
        log.contents()
    );

    ids.iter()
        .for_each(|id| remove_acls(scene.kafka, AclOperation::UseTransactionalId, id));
    let next = scene.run(0);
    scene.drain();
    scene.close([next]);
}
