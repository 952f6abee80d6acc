//! Records that are deferred because the server of their route is down.

use super::guard_fixture::{GuardFixture, guarded, latest};
use super::*;
use redrive_core::config::limits::{BreakerPolicy, BreakerRule, Fraction};
use redrive_core::config::options::BreakerCounts;
use redrive_core::config::policy::{Latest, VersionSource};
use redrive_core::state::deferred::body_position;

/// The first record has an unknown outcome, which has opened the breaker of one of two servers.
fn after_unknown_outcome() -> GuardFixture {
    let mut policy = guarded(Latest {
        version: VersionSource::Offset,
        ..latest()
    });
    policy.commit_order = CommitOrder::Partition;
    policy.order.forget_after = Some(Duration::from_secs(100));
    policy.breaker_counts = BreakerCounts::Failures;
    policy.limits.breaker = Some(BreakerPolicy {
        rule: BreakerRule::Thresholds,
        failing: Fraction::new(0.5).unwrap(),
        over: Duration::from_secs(10),
        min: 1,
        probe_every: Duration::from_secs(3_600),
    });
    let mut fixture = GuardFixture::new(policy);
    fixture.servers = 2;
    fixture.reassign();
    assert_eq!(fixture.sends(1, fails(Class::Unknown)), [0]);
    fixture.source_end = Offset(1);
    fixture
}

/// The class, reason, detail and attempt of each record whose body is in the state topic.
fn stored(fixture: &GuardFixture) -> Vec<[String; 4]> {
    let has_body = |write: &&Write| write.key.as_deref().and_then(body_position).is_some();
    let failure = |write: &Write| {
        ["class", "reason", "detail", "attempt"]
            .map(|name| header(&write.headers, &format!("redrive-{name}")).unwrap())
    };
    fixture.state.iter().filter(has_body).map(failure).collect()
}

#[test]
fn a_postponed_retry_is_stored_with_its_last_failure() {
    let mut fixture = after_unknown_outcome();
    fixture.retry_arrives(0);
    assert!(fixture.calls(done()).is_empty());
    assert_eq!(stored(&fixture), [["unknown", "broken", "it broke", "1"]]);
    assert!(fixture.copies.is_empty());
}

#[test]
fn a_postponed_source_record_is_committed_without_a_copy() {
    let mut fixture = after_unknown_outcome();
    fixture.fetch(Lane::Source, record(1, "other"));
    assert!(fixture.calls(done()).is_empty());
    assert_eq!(fixture.offsets[&Lane::Source], Offset(2));
    assert!(stored(&fixture).is_empty() && !fixture.copies.contains_key("1"));
}

/// Without the entry, the retry would be stale when its server responds again.
#[test]
fn the_guard_entry_of_a_postponed_retry_outlasts_forget_after() {
    let mut fixture = after_unknown_outcome();
    fixture.retry_arrives(0);
    assert!(fixture.calls(done()).is_empty());
    for _ in 0..2 {
        fixture.sweep(|_| {});
        assert!(fixture.forgotten().is_empty());
        fixture.worker.wait(200_000);
    }
    assert_eq!(fixture.keys().latest.unwrap().attempts.len(), 1);
}
