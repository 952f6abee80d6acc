//! Editions only select defaults.

use redrive_core::failure::classify::classify;
use redrive_core::failure::outcome::{Cause, Failure};
use redrive_core::record::class::Class;
use redrive_core::retry::{Step, after_attempt};
use redrive_core::time::Timestamp;
use redrive_topology::environment::Process;
use redrive_topology::model::{Membership, Topology};

const PIPELINE: &str = "app = 'shop'\nkafka.bootstrap = ['a:1']\n[pipeline.orders]\nsource = 'in'\nstart = 'latest'\n\
                        retry.tiers = ['5s', '1m']\nhandler.http.url = 'http://localhost/'\n";

fn compiled(top: &str, keys: &str) -> Topology {
    Topology::compile(&format!("{top}\n{PIPELINE}{keys}"), "t.toml", &Process)
        .unwrap_or_else(|told| panic!("{told}"))
}

fn effective(topology: &Topology) -> String {
    format!(
        "{:#?} {:#?}",
        topology.pipelines[0],
        redrive_topology::config::PipelineConfig::of(topology, &topology.pipelines[0])
    )
}

fn failure(status: u16) -> Failure {
    Failure {
        cause: Cause::status(status),
        detail: String::new(),
        retry_after: None,
    }
}

#[test]
fn each_edition_equals_the_other_with_its_defaults_spelled_out() {
    let keys = [
        ("handler.http.timeout", "'5s'", "'30s'"),
        ("handler.http.cloudevents", "'wrap'", "'forward'"),
        (
            "handler.http.output-headers",
            "'copy'",
            "'describe-response'",
        ),
        ("identity.default-id", "'origin'", "'unique'"),
        ("retry.unknown", "'dead-letter'", "'retry'"),
        (
            "retry.transient-statuses",
            "[]",
            "[401, 403, 404, 405, 409, 415]",
        ),
        ("limits.breaker", "'off'", "{ counts = 'outages' }"),
        ("workers.commit-order", "'partition'", "'key'"),
        ("workers.drain", "'20s'", "'35s'"),
        ("workers.static-membership", "false", "'if-named'"),
    ];
    let [one, two] = [
        keys.map(|(key, one, _)| (key, one)),
        keys.map(|(key, _, two)| (key, two)),
    ]
    .map(|keys| {
        keys.map(|(key, value)| format!("{key} = {value}\n"))
            .concat()
    });
    assert_eq!(
        effective(&compiled("", &two)),
        effective(&compiled("edition = 2", ""))
    );
    // The circuit breaker's settings are kept while it is off, since SIGHUP can turn it on.
    let turned_back = effective(&compiled("edition = 2", &one)).replace("Outages", "Failures");
    assert_eq!(turned_back, effective(&compiled("", "")));
}

#[test]
fn edition_2_retries_the_statuses_of_a_wrong_deployment_unless_a_rule_says_otherwise() {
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
    let topology = compiled("", "retry.last-tier-repeats = 'until-deadline'");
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

#[test]
fn an_edition_that_does_not_exist_is_refused() {
    for edition in ["3", "0", "'two'", "2.0"] {
        let told = Topology::compile(
            &format!("edition = {edition}\n{PIPELINE}"),
            "t.toml",
            &Process,
        )
        .unwrap_err();
        assert!(told.to_string().contains("has editions 1 and 2"), "{told}");
    }
}
