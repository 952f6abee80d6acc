//! The ACLs of a pipeline with `sources`.

use super::assert_sufficient;
use super::trial::{Trial, succeeds};
use crate::authorizer::{AclOperation, deny, grant, locked_broker, remove_acls};
use crate::binary::Binary;
use crate::process::eventually;

#[test]
fn no_role_needs_another_acl() {
    assert_sufficient(Trial::with_sources("worker", |_| true));
    assert_sufficient(Trial::with_sources("operator", |_| true));

    let trial = Trial::with_sources("provisioner", |_| true);
    let applied = succeeds(&trial.text("provisioner"), "topics apply").unwrap();
    assert!(applied.contains(&trial.topic("-named")), "{applied}");
    assert_eq!(trial.denials(), [""; 0]);
}

#[test]
fn forbidden_topics_are_named_and_stop_no_other_and_lose_nothing() {
    let kafka = locked_broker();
    let trial = Trial::with_sources("worker", |_| false);
    // The worker may describe the first, and does not even see the second.
    let unreadable = trial.topic("-in2");
    let hidden = trial.topic("-named");
    let (withheld, granted): (Vec<_>, Vec<_>) = trial
        .acls()
        .into_iter()
        .partition(|acl| acl["name"] == hidden.as_str());
    granted.iter().for_each(|acl| grant(kafka, "worker", acl));
    kafka.create(&unreadable, 1, &[]);
    deny(kafka, AclOperation::ReadTopic, &unreadable);
    succeeds(&trial.text("admin"), "topics apply").unwrap();
    for topic in [&unreadable, &hidden, &trial.topic("-in")] {
        kafka.produce(topic, None, &[(None, Some(&b"{}"[..])); 2]);
    }

    let (process, log) = Binary::run_captured(&trial.text("worker"), 0);
    for (topic, cause) in [(&unreadable, "ACL Read"), (&hidden, "ACL Describe")] {
        eventually(&format!("the log names {topic} and the {cause}"), || {
            log.contents()
                .lines()
                .any(|line| line.contains(topic) && line.contains(cause))
        });
    }
    eventually("the allowed topic is read", || trial.count("-out") >= 2);
    assert_eq!(trial.count("-out"), 2);

    remove_acls(kafka, AclOperation::ReadTopic, &unreadable);
    withheld.iter().for_each(|acl| grant(kafka, "worker", acl));
    eventually("the earlier records are read", || trial.count("-out") >= 6);
    assert_eq!(process.end().code(), Some(0));
    assert_eq!(trial.count("-out"), 6);
}

#[test]
fn lag_names_the_missing_acl_on_the_group_of_the_copier() {
    let trial = Trial::with_sources("operator", |_| false);
    for mut acl in trial.acls() {
        // The prefix would cover the copier's group too.
        if acl["resource_type"] == "group" {
            acl["name"] = trial.topic(".p").into();
            acl["pattern_type"] = "literal".into();
        }
        grant(locked_broker(), "operator", &acl);
    }
    succeeds(&trial.text("admin"), "topics apply").unwrap();
    let failure = format!("{:?}", succeeds(&trial.text("operator"), "lag"));
    assert!(
        failure.contains("how far its sources are copied"),
        "{failure}"
    );
}
