//! The key `edition`, and defaults that the upgrade step from edition 1 turns off.

use crate::environment::Process;
use crate::model::{Membership, Topology};
use redrive_core::failure::classify::classify;
use redrive_core::failure::outcome::{Cause, Failure};
use redrive_core::record::class::Class;
use redrive_core::retry::{Step, after_attempt};
use redrive_core::time::Timestamp;

const PIPELINE: &str = "app = 'shop'\nkafka.bootstrap = ['a:1']\n[pipeline.orders]\nsource = 'in'\nstart = 'latest'\n\
                        retry.tiers = ['5s', '1m']\nhandler.http.url = 'http://localhost/'\n";

fn compiled(top: &str, keys: &str) -> Topology {
    Topology::compile(&format!("{top}\n{PIPELINE}{keys}"), "t.toml", &Process)
        .unwrap_or_else(|told| panic!("{told}"))
}

fn refusal(top: &str) -> String {
    let refused = Topology::compile(&format!("{top}\n{PIPELINE}"), "t.toml", &Process);
    refused.unwrap_err().to_string()
}

fn failure(status: u16) -> Failure {
    Failure::new(Cause::status(status), "")
}

#[test]
fn a_file_of_edition_1_is_refused_with_the_line_for_a_new_file_and_the_upgrade_step() {
    for (top, problem) in [
        ("", "missing key `edition`"),
        ("edition = 1", "edition 1 is no longer supported"),
        ("edition = '1'", "edition 1 is no longer supported"),
    ] {
        let refusal = refusal(top);
        for part in [
            problem,
            "in a new file, write `edition = 2`",
            "a running deployment must first follow the upgrade step in docs/guide/upgrade.md",
            "has 1 problem",
        ] {
            assert!(refusal.contains(part), "{refusal}");
        }
    }
}

#[test]
fn an_edition_that_does_not_exist_is_refused() {
    for edition in ["3", "0", "'two'", "2.0"] {
        let refusal = refusal(&format!("edition = {edition}"));
        assert!(refusal.contains("reads only edition 2"), "{refusal}");
    }
}

#[test]
fn the_statuses_of_a_wrong_deployment_are_retried_unless_a_rule_says_otherwise() {
    let topology = compiled(
        "edition = '2'",
        "failure = [{ status = 403, class = 'permanent' }]",
    );
    let class = |status| {
        classify(
            &topology.pipelines[0].policy.failure.rules,
            &failure(status),
        )
        .verdict
        .class
    };
    assert_eq!([401, 404, 405, 409, 415].map(class), [Class::Transient; 5]);
    assert_eq!([400, 403, 422].map(class), [Class::Permanent; 3]);
}

#[test]
fn the_consumer_protocol_gets_no_static_membership_by_default() {
    let membership = |top| compiled(top, "").pipelines[0].workers.membership;
    assert_eq!(membership("edition = 2"), Membership::Static);
    assert_eq!(
        membership("edition = 2\nkafka.protocol = 'consumer'"),
        Membership::Dynamic
    );
}

#[test]
fn until_deadline_repeats_the_last_tier_for_the_whole_deadline() {
    let topology = compiled("edition = 2", "retry.last-tier-repeats = 'until-deadline'");
    let policy = &topology.pipelines[0].policy;
    let mut now = Timestamp::from_millis(0);
    let mut attempt = 1;
    let deadline = now.plus(policy.deadline);
    let reason = loop {
        match after_attempt(
            policy,
            &classify(&[], &failure(500)),
            attempt,
            now,
            Some(deadline),
        ) {
            Step::Tier { wait, .. } => (now, attempt) = (now.plus(wait), attempt + 1),
            Step::DeadLetter(reason) => break reason,
        }
    };
    assert_eq!(
        (reason.to_string().as_str(), attempt),
        ("deadline", 24 * 60 + 1)
    );
}
