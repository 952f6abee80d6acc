//! Records that go to a tier without a call, because the server of their route is down.

use super::guard_fixture::{GuardFixture, guarded, latest};
use super::*;
use redrive_core::config::limits::{BreakerPolicy, Fraction};
use redrive_core::config::options::CommitOrder;
use redrive_core::config::policy::{Latest, UnknownOutcome, VersionSource};

/// The first record has an unknown outcome, which has opened the breaker of one of two servers.
fn after_unknown_outcome() -> GuardFixture {
    let mut policy = guarded(Latest {
        version: VersionSource::Offset,
        ..latest()
    });
    policy.unknown = UnknownOutcome::Retry;
    policy.commit_order = CommitOrder::Partition;
    policy.order.forget_after = Some(Duration::from_secs(100));
    policy.limits.breaker = Some(BreakerPolicy {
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

fn retry_header(fixture: &GuardFixture, origin: &str, name: &str) -> String {
    let headers = fixture.copies[origin].headers.clone().into();
    header(&headers, &format!("redrive-{name}")).unwrap()
}

#[test]
fn a_postponed_retry_keeps_its_last_failure() {
    let mut fixture = after_unknown_outcome();
    for _ in 0..2 {
        fixture.retry_arrives(0);
        assert!(fixture.calls(done()).is_empty());
        assert_eq!(
            ["class", "reason", "detail", "attempt"].map(|name| retry_header(&fixture, "0", name)),
            ["unknown", "broken", "it broke", "1"]
        );
    }
    assert!(retry_header(&fixture, "0", "history").contains("breaker-open 2 "));
}

#[test]
fn a_postponed_record_that_has_not_failed_has_the_reason_breaker_open() {
    let mut fixture = after_unknown_outcome();
    fixture.fetch(Lane::Source, record(1, "other"));
    assert!(fixture.calls(done()).is_empty());
    assert_eq!(
        ["class", "reason", "attempt"].map(|name| retry_header(&fixture, "1", name)),
        ["transient", "breaker-open", "0"]
    );
}

#[test]
fn a_retry_that_is_postponed_beyond_forget_after_is_still_called() {
    let mut fixture = after_unknown_outcome();
    for _ in 0..25 {
        fixture.retry_arrives(0);
        assert!(fixture.calls(done()).is_empty());
        fixture.sweep(|_| {});
        fixture.commit_all();
    }
    fixture.reassign();
    fixture.retry_arrives(0);
    assert_eq!(fixture.calls(done()), [0]);
}
