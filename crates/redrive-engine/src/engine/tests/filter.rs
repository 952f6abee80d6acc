//! Records that the filter excludes.

use super::guard_fixture::{
    GuardFixture, KEY, contiguous, echo, guarded, latest, parking, versioned,
};
use super::*;
use redrive_core::config::limits::Rate;
use redrive_core::config::policy::Source;
use redrive_core::failure::unsettled::Unsettled;
use redrive_core::record::HeaderName;
use redrive_core::record::decoded::{Decoded, Undecodable};
use redrive_core::worker::fate::Fate;

impl Worker {
    fn exclude(&mut self, offsets: impl IntoIterator<Item = i64>) {
        self.excluded.extend(offsets.into_iter().map(Offset));
    }

    fn filtered(&mut self) -> u64 {
        std::mem::take(&mut self.filtered)
    }
}

/// The next source record arrives, and the filter excludes it.
fn arrives_filtered(fixture: &mut GuardFixture, version: impl ToString) {
    let offset = fixture.offsets[&Lane::Source].0;
    fixture.worker.exclude([offset]);
    fixture.fetch(Lane::Source, versioned(offset, version, Some("filtered")));
    assert!(fixture.worker.deliveries.is_empty());
    fixture.run(echo);
}

#[test]
fn a_filtered_record_is_counted_at_its_commit_and_needs_no_token() {
    let mut policy = policy(&[5]);
    policy.limits.rate = Some(Rate {
        count: 1,
        per: Duration::from_secs(3_600),
    });
    let mut worker = Worker::running(policy);
    worker.exclude(0..3);
    worker.fetch(
        Lane::Source,
        (0..3).map(|offset| record(offset, "a")).collect(),
    );
    assert_eq!((worker.deliveries.len(), worker.filtered()), (0, 0));

    let transaction = worker.end(TransactionResult::Committed);
    assert_eq!(
        (source_offset(&transaction), transaction.writes.len()),
        (Offset(3), 0)
    );
    assert_eq!(worker.filtered(), 3);
    let fates = worker.others.iter().filter_map(|action| match action {
        Output::Committed(committed) => Some(committed.counts.keys()),
        _ => None,
    });
    assert_eq!(
        Vec::from_iter(fates.flatten()),
        [&(P, Lane::Source, Fate::Filtered)]
    );
}

#[test]
fn a_filtered_record_may_have_a_header_name_that_is_not_utf_8() {
    let mut worker = Worker::running(policy(&[5]));
    worker.exclude([0]);
    let record = Record {
        unnamed_headers: 1,
        ..record(0, "a")
    };
    worker.fetch(Lane::Source, vec![record]);

    let transaction = worker.end(TransactionResult::Committed);
    assert_eq!((transaction.writes.len(), worker.filtered()), (0, 1));
}

#[test]
fn with_park_a_filtered_record_does_not_delay_an_earlier_record_of_its_key() {
    let mut worker = GuardFixture::new(parking()).worker;
    worker.exclude([2]);
    worker.fetch(
        Lane::Source,
        vec![record(0, "a"), record(1, "slow"), record(2, "a")],
    );
    worker.answer(done());
    worker.wait(1_000);

    let transaction = worker.end(TransactionResult::Committed);
    assert_eq!(source_offset(&transaction), Offset(1));
}

#[test]
fn with_latest_a_filtered_record_needs_no_version_and_makes_no_other_stale() {
    let mut fixture = GuardFixture::new(guarded(latest()));
    fixture.apply(10);
    arrives_filtered(&mut fixture, 20);
    arrives_filtered(&mut fixture, "none");
    contiguous::arrive(&mut fixture, [11]);
    assert_eq!((fixture.effects(), fixture.dead()), (vec![11], vec![]));
    assert_eq!(
        (fixture.applied(), fixture.worker.filtered()),
        (Some(11), 2)
    );
}

#[test]
fn with_contiguous_a_filtered_version_counts_as_passed() {
    let mut fixture = GuardFixture::new(contiguous(60));
    fixture.apply(10);
    contiguous::arrive(&mut fixture, [12]);
    let offset = fixture.offsets[&Lane::Source].0;
    fixture.worker.exclude([offset]);
    contiguous::arrive(&mut fixture, [11]);
    arrives_filtered(&mut fixture, 13);
    fixture.reassign();
    contiguous::arrive(&mut fixture, [14]);
    assert_eq!((fixture.effects(), fixture.held()), (vec![12, 14], vec![]));
}

#[test]
fn with_contiguous_a_filtered_version_is_passed_even_if_its_value_cannot_be_decoded() {
    let mut fixture = GuardFixture::new(contiguous(60));
    fixture.apply(10);
    let offset = fixture.offsets[&Lane::Source].0;
    let undecodable = Undecodable {
        detail: "not JSON".to_owned(),
        reason: Reason::DecodeFailed,
        schema_id: None,
    };
    let record = Record {
        decoded: Some(Box::new(Err(undecodable.into()))),
        ..versioned(offset, 11, Some("filtered"))
    };
    fixture.worker.exclude([offset]);
    fixture.fetch(Lane::Source, record);
    fixture.run(echo);
    contiguous::arrive(&mut fixture, [12]);
    assert_eq!((fixture.effects(), fixture.dead()), (vec![12], vec![]));
}

#[test]
fn a_filtered_version_behind_a_gap_is_held_and_passed_in_its_turn() {
    let mut fixture = GuardFixture::new(contiguous(60));
    fixture.apply(10);
    arrives_filtered(&mut fixture, 12);
    contiguous::arrive(&mut fixture, [13]);
    assert_eq!(
        (fixture.applied(), fixture.held()),
        (Some(10), vec![12, 13])
    );

    fixture.reassign();
    fixture.arrives(11, Some("eleven"));
    // The codec stops the call, as it does for a released record.
    fixture.run_filtering(|delivery| {
        (delivery.envelope.value.as_deref() != Some(b"filtered")).then(|| echo(delivery))
    });
    assert_eq!((fixture.effects(), fixture.dead()), (vec![11, 13], vec![]));
    assert_eq!(
        (fixture.applied(), fixture.worker.filtered()),
        (Some(13), 1)
    );
}

/// The record as the codec passes it if the filter may be meant to keep it.
fn unsettled(record: Record) -> Record {
    let decoded = Decoded {
        unsettled: Some(Unsettled::new("doubt", "remedy")),
        ..Decoded::default()
    };
    Record {
        decoded: Some(Box::new(Ok(decoded))),
        ..record
    }
}

/// Stands in for the codec before a call.
fn echo_unless_unsettled(delivery: &Delivery) -> Outcome {
    match Unsettled::of(&delivery.envelope) {
        Some(why) => Outcome::Failed(why.before_call()),
        None => echo(delivery),
    }
}

#[test]
fn an_unsettled_record_keeps_its_key_whatever_it_lacks_and_others_continue() {
    let mut identified = guarded(latest());
    identified.identity.operation_id = Some(Source::Header(HeaderName::new("rev")));
    let mut expiring = parking();
    expiring.failure.expires_after = Some(Duration::from_millis(1));
    for (policy, others) in [
        (identified, 1),
        (contiguous(5), 1),
        (parking(), 1),
        (expiring, 0),
    ] {
        let mut fixture = GuardFixture::new(policy);
        fixture.worker.wait(1_000);
        let lacking = Record {
            unnamed_headers: 1,
            ..record(0, KEY)
        };
        fixture.fetch(Lane::Source, unsettled(lacking));
        fixture.fetch(Lane::Source, versioned(1, 2, Some("2")));
        if others > 0 {
            let key = Some("other".into());
            fixture.fetch(
                Lane::Source,
                Record {
                    key,
                    ..versioned(2, 7, Some("7"))
                },
            );
        }
        for _ in 0..3 {
            fixture.run(echo_unless_unsettled);
            fixture.worker.wait(10_000);
        }
        assert_eq!(fixture.effects(), vec![7; others]);
        assert_eq!(
            (fixture.fates.len(), fixture.offsets[&Lane::Source]),
            (others, Offset(0))
        );
    }
}

#[test]
fn an_unsettled_record_supersedes_no_retry() {
    let mut fixture = GuardFixture::new(guarded(latest()));
    fixture.arrives(1, Some("1"));
    fixture.run(|_| fails(Class::Transient));
    fixture.fetch(Lane::Source, unsettled(versioned(1, 2, Some("2"))));
    fixture.run(echo_unless_unsettled);

    fixture.reassign();
    arrives_filtered(&mut fixture, 2);
    fixture.retry_arrives(0);
    fixture.run(echo);
    assert_eq!(fixture.effects(), [1]);
}
