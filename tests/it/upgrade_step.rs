//! The documented upgrade step from edition 1.

use std::time::Duration;

use redrive_core::config::limits::BreakerRule;
use redrive_core::config::options::{BreakerCounts, CommitOrder, DefaultId};
use redrive_core::config::policy::UnknownOutcome;
use redrive_testkit::compat::upgraded;
use redrive_topology::environment::Process;
use redrive_topology::model::{CloudEvents, Membership, OutputHeaders, Pipeline, Topology};

const PIPELINE: &str = "app = 'shop'\nkafka.bootstrap = ['a:1']\n[pipeline.orders]\nsource = 'in'\nstart = 'latest'\n\
                        retry.tiers = ['5s', '1m']\nhandler.http.url = 'http://localhost/'\n";

/// The pipelines of an edition 1 file after the documented upgrade step.
fn after_upgrade(top: &str, keys: &str) -> Vec<Pipeline> {
    let text = upgraded(&format!("{top}\n{PIPELINE}{keys}"));
    let topology = Topology::compile(&text, "t.toml", &Process);
    topology
        .unwrap_or_else(|problems| panic!("{problems}"))
        .pipelines
}

#[test]
fn the_documented_block_gives_the_values_of_edition_1() {
    for top in ["", "edition = 1"] {
        let pipeline = after_upgrade(top, "").remove(0);
        let http = pipeline.handler.http().unwrap();
        let policy = pipeline.policy;
        assert_eq!(policy.handler_timeout, Duration::from_secs(5));
        assert_eq!(http.cloudevents, CloudEvents::Wrap);
        assert_eq!(http.output_headers, OutputHeaders::Copy);
        assert_eq!(policy.default_id, DefaultId::Origin);
        assert_eq!(policy.unknown, UnknownOutcome::DeadLetter);
        assert_eq!(policy.failure.rules, []);
        assert_eq!(policy.limits.breaker, None);
        assert_eq!(policy.commit_order, CommitOrder::Partition);
        assert_eq!(policy.flow.drain, Duration::from_secs(20));
        assert_eq!(pipeline.workers.membership, Membership::Dynamic);
    }
}

#[test]
fn the_upgrade_keeps_the_keys_that_a_file_sets() {
    let pipelines = after_upgrade("defaults.workers.drain = '1m'", "retry.unknown = 'retry'");
    let policy = &pipelines[0].policy;
    assert_eq!(policy.flow.drain, Duration::from_secs(60));
    assert_eq!(policy.unknown, UnknownOutcome::Retry);
}

#[test]
fn after_the_upgrade_a_circuit_breaker_still_counts_all_failures() {
    for (top, keys) in [
        ("", "limits.breaker = {}"),
        ("defaults.limits.breaker = {}", ""),
        ("defaults.limits.breaker = 'off'", "limits.breaker.min = 5"),
    ] {
        let policy = after_upgrade(top, keys).remove(0).policy;
        assert!(policy.limits.breaker.is_some(), "{top}{keys}");
        assert_eq!(policy.breaker_counts, BreakerCounts::Failures);
        assert_eq!(policy.limits.breaker.unwrap().rule, BreakerRule::Thresholds);
    }
}

#[test]
fn after_the_upgrade_tenants_and_jobs_still_commit_in_key_order() {
    for keys in ["tenants.key = 'record-key'", "handler.http.accepted = {}"] {
        let policy = after_upgrade("", keys).remove(0).policy;
        assert_eq!(policy.commit_order, CommitOrder::Key, "{keys}");
    }
}

#[test]
fn the_upgrade_suits_every_handler() {
    let others = "handler.http.verify.url = 'http://localhost/?id={operation-id}'
        [pipeline.own]
        source = 'failures'
        handler.consumer = { group = 'billing', return-to = 'back' }
        [pipeline.library]
        source = 'in'
        handler.rust.name = 'library'
        [pipeline.copy]
        source = 'in'";
    let shared = "defaults.start = 'latest'\ndefaults.retry.tiers = ['5s']";
    for (top, copy) in [
        (shared.to_owned(), "handler.passthrough = {}"),
        (format!("{shared}\ndefaults.handler.passthrough = {{}}"), ""),
    ] {
        let pipelines = after_upgrade(&top, &format!("{others}\n{copy}"));
        let policies = Vec::from_iter(pipelines.iter().map(|pipeline| &pipeline.policy));
        let names = Vec::from_iter(policies.iter().map(|policy| &policy.name));
        assert_eq!(names, ["orders", "own", "library", "copy"]);
        assert_eq!(policies[0].handler_timeout, Duration::from_secs(5));
        assert_eq!(policies[0].unknown, UnknownOutcome::Verify);
        for policy in policies {
            assert_eq!(policy.default_id, DefaultId::Origin, "{}", policy.name);
        }
    }
}
