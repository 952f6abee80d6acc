//! What the failure policy's keys compile to, directly and through `defaults`.

use std::time::Duration;

use redrive_core::config::limits::{
    BreakerPolicy, BreakerRule, ByShare, Fraction, Limits, Rate, Shares,
};
use redrive_core::config::policy::{FailurePolicy, Policy, UnknownOutcome};
use redrive_core::record::HeaderName;
use redrive_core::record::position::TierIndex;

use super::compiled::pipeline;

const DEFAULTS: &str = r#"
[defaults]
handler.http = { url = "http://a/", timeout = "3s", concurrency = 7, verify.url = "http://a/{operation-id}", verify.not-applied = 404 }
retry = { tiers = ["5s", "1m"], unknown = "dead-letter", crash-limit = 2 }
failure = [{ status = [429, "5xx"], class = "throttled", tiers = ["60s"] }]
limits = { rate = "10/m", group = "bank", shares.new = 5, breaker.min = 3, flood = "100/5m" }
due.header = "at"
expires-after = "1m"
"#;

fn with_defaults(own: &str) -> Policy {
    pipeline(&format!("{own}{DEFAULTS}")).policy
}

#[test]
fn only_the_crash_limit_and_the_circuit_breaker_are_enabled_by_default() {
    let policy = pipeline("handler.passthrough = {}\nretry.tiers = []").policy;
    assert_eq!(
        policy.failure,
        FailurePolicy {
            crash_limit: Some(5),
            ..FailurePolicy::default()
        }
    );
    let mut limits = policy.limits;
    assert!(limits.breaker.take().is_some());
    assert_eq!(
        (limits, policy.due, policy.concurrency),
        (Limits::default(), None, None)
    );
}

#[test]
fn defaults_give_the_whole_failure_policy() {
    let pipeline = pipeline(DEFAULTS);
    assert_eq!(
        pipeline.handler.verify().unwrap().timeout,
        Duration::from_secs(3)
    );
    let Policy {
        failure,
        unknown,
        due,
        concurrency,
        ..
    } = pipeline.policy;
    assert_eq!(
        (unknown, due, concurrency),
        (UnknownOutcome::Verify, Some(HeaderName::new("at")), Some(7))
    );
    assert_eq!(
        (failure.expires_after, failure.crash_limit),
        (Some(Duration::from_secs(60)), Some(2))
    );
    assert_eq!(failure.rules[0].when.status, [429..=429, 500..=599]);
    assert_eq!(failure.rules[0].tiers, Some(vec![TierIndex::at(1)]));
}

#[test]
fn limits_are_taken_key_by_key() {
    let own = "limits = { site-share = { env = 'UNSET', default = '0.25' }, shares.retry = 4, breaker.failing = '33.3%' }";
    let seconds = Duration::from_secs;
    let part = |part| Fraction::new(part).unwrap();
    let expected = Limits {
        rate: Some(Rate {
            count: 10,
            per: seconds(60),
        }),
        group: Some("bank".to_owned()),
        site_share: part(0.25),
        shares: Shares(ByShare {
            new: 5,
            retry: 4,
            replay: 10,
        }),
        breaker: Some(BreakerPolicy {
            rule: BreakerRule::Thresholds,
            failing: part(0.333),
            over: seconds(30),
            min: 3,
            probe_every: seconds(5),
        }),
        flood: Some(Rate {
            count: 100,
            per: seconds(300),
        }),
    };
    assert_eq!(with_defaults(own).limits, expected);
}

#[test]
fn a_pipeline_can_disable_settings_that_defaults_enable() {
    let policy = with_defaults(
        "failure = []\ndue = 'off'\nexpires-after = 'off'\nretry.crash-limit = 'off'\nhandler.http.verify = 'off'\n\
         retry.transient-statuses = []\n\
         limits = { rate = 'off', group = 'off', shares.new = 70, breaker = 'off', flood = 'off' }",
    );
    assert_eq!((policy.failure, policy.limits), Default::default());
    assert_eq!(
        (policy.due, policy.unknown),
        (None, UnknownOutcome::DeadLetter)
    );
}

#[test]
fn a_rule_of_defaults_need_not_fit_every_handler() {
    assert_eq!(
        with_defaults("handler.passthrough = {}")
            .failure
            .rules
            .len(),
        1
    );
}
