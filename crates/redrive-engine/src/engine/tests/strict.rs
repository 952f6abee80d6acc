//! `guard = "strict"`: a dead letter stops its key until its case is finished.

use super::cases::{change, close, request};
use super::guard_fixture::{GuardFixture, as_resend, parking};
use super::orphan_check::{copy_is_deleted, run_orphan_check};
use super::park::{arrive, echo_offset};
use super::replay::copy_of;
use super::tenants::task;
use super::*;
use redrive_core::config::policy::{OrderMode, Source};
use redrive_core::config::tenant::Tenant;
use redrive_core::record::HeaderName;
use redrive_core::state::guard::KeyHasher;
use redrive_core::state::{Keys, Stop};

pub(super) fn strict() -> Policy {
    let mut policy = parking();
    policy.order.mode = OrderMode::Strict;
    policy
}

/// The record at offset 0 is a dead letter, and three more are held.
pub(super) fn stopped(policy: Policy) -> GuardFixture {
    let mut fixture = GuardFixture::new(policy);
    arrive(&mut fixture, 4, |_| fails(Class::Permanent));
    fixture
}

pub(super) fn stops(fixture: &GuardFixture) -> Vec<String> {
    let stops = fixture.keys().stops.into_entries();
    stops.map(|(_, stop)| stop.case.to_string()).collect()
}

fn replay_last(fixture: &mut GuardFixture, answer: impl FnMut(&Delivery) -> Outcome) {
    let offset = fixture.offsets[&Lane::Replay];
    let copy = copy_of(fixture.letters.last().unwrap(), &format!("r{offset}"), &[]);
    fixture.fetch(Lane::Replay, Record { offset, ..copy });
    fixture.run(answer);
}

fn close_first_case(fixture: &mut GuardFixture) {
    fixture.fetch(Lane::Control, request(0, "ada", change(1, close())));
}

fn with_header(offset: i64, name: &'static str, value: impl ToString) -> Record {
    let header = Header {
        name: HeaderName::from_static(name),
        value: Some(value.to_string().into()),
    };
    Record {
        headers: vec![header],
        ..record(offset, "k")
    }
}

#[test]
fn a_rejected_record_stops_its_key_across_owners_until_its_replay_succeeds() {
    let mut fixture = stopped(strict());
    fixture.reassign();
    fixture.fetch(Lane::Source, record(4, "other"));
    fixture.run(echo_offset);
    assert_eq!(
        (fixture.effects(), fixture.held()),
        (vec![4], vec![0, 1, 2])
    );
    replay_last(&mut fixture, echo_offset);
    assert_eq!(fixture.effects(), [4, 0, 1, 2, 3]);
    assert_eq!((stops(&fixture), fixture.letters.len()), (vec![], 1));
}

#[test]
fn a_failed_replay_leaves_the_key_to_the_next_case_and_keeps_its_age() {
    let mut fixture = stopped(strict());
    let before = fixture.keys().stops.values().next().unwrap();
    replay_last(&mut fixture, |_| fails(Class::Permanent));
    let case = "orders/0/0#2".parse().unwrap();
    assert_eq!(
        fixture.keys().stops.values().next().unwrap(),
        Stop { case, ..before }
    );
    let now = fixture.worker.now();
    let stopped = fixture.worker.engine.stats(now).stopped;
    assert_eq!((stopped.count, stopped.waiting), (1, 3));
    assert_eq!(stopped.oldest[0].case.number, 2);
}

#[test]
fn a_closed_case_releases_its_key_only_once_that_is_committed() {
    let mut fixture = stopped(strict());
    close_first_case(&mut fixture);
    fixture.worker.wait(100);
    fixture.worker.end(passing());
    assert!(fixture.worker.deliveries.is_empty());
    fixture.worker.wait(1_000);
    fixture.run(echo_offset);
    assert_eq!(
        (fixture.effects(), stops(&fixture)),
        (vec![1, 2, 3], vec![])
    );
}

#[test]
fn records_behind_a_stopped_key_use_no_attempt_and_no_deadline_and_have_no_limit_per_key() {
    let mut policy = strict();
    policy.order.held.per_key = 1;
    let mut fixture = stopped(policy);
    assert_eq!(fixture.held(), [0, 1, 2]);
    fixture.worker.millis += 400 * 86_400_000;
    fixture.reassign();
    close_first_case(&mut fixture);
    fixture.run(|call| {
        assert_eq!(call.attempt, 1);
        fails(Class::Transient)
    });
    assert_eq!((fixture.letters.len(), fixture.copies.len()), (1, 1));
}

#[test]
fn a_record_that_cannot_be_called_becomes_a_dead_letter_only_in_its_turn() {
    let mut policy = strict();
    policy.identity.operation_id = Some(Source::Header(HeaderName::from_static("op")));
    let mut fixture = GuardFixture::new(policy);
    for record in [
        with_header(0, "op", "a"),
        record(1, "k"),
        with_header(2, "op", "b"),
    ] {
        fixture.fetch(Lane::Source, record);
        fixture.run(|_| fails(Class::Permanent));
    }
    assert_eq!(fixture.dead(), [("broken".to_owned(), 0)]);
    fixture.reassign();
    replay_last(&mut fixture, echo_offset);
    assert_eq!(fixture.dead()[1..], [("no-operation-id".to_owned(), 1)]);
    assert!(
        header(&fixture.letters[1].headers, "redrive-detail")
            .unwrap()
            .contains("`op`")
    );
    assert_eq!(
        (fixture.effects(), stops(&fixture)),
        (vec![0], vec!["orders/0/1#1".to_owned()])
    );
}

/// Two delayed records of one key, of which the second is due later, and one without a due time.
#[test]
fn a_held_record_that_could_not_be_read_is_called_once_the_topology_is_corrected() {
    let id_in = |name| Some(Source::Header(HeaderName::from_static(name)));
    let mut policy = strict();
    policy.identity.operation_id = id_in("wrong");
    let mut fixture = GuardFixture::new(policy);
    for (offset, id) in [(0, "a"), (1, "b"), (2, "c")] {
        fixture.fetch(Lane::Source, with_header(offset, "op", id));
        fixture.run(echo_offset);
    }
    fixture.policy.identity.operation_id = id_in("op");
    fixture.reassign();
    close_first_case(&mut fixture);
    let mut ids = Vec::new();
    fixture.run(|call| {
        ids.extend(call.envelope.identity.operation_id.clone());
        echo_offset(call)
    });
    assert_eq!(
        (ids, fixture.letters.len()),
        (vec!["b".into(), "c".into()], 1)
    );
}

fn delayed() -> GuardFixture {
    let mut policy = strict();
    policy.due = Some(HeaderName::from_static("at"));
    let mut fixture = GuardFixture::new(policy);
    let [first, second] =
        [(0, 6_000), (1, 18_000)].map(|(at, due)| with_header(at, "at", WALL + due));
    for record in [first, second, record(2, "k")] {
        fixture.fetch(Lane::Source, record);
        fixture.run(echo_offset);
    }
    fixture
}

#[test]
fn a_delayed_record_holds_its_key_and_keeps_its_due_time_while_it_is_held() {
    let mut fixture = delayed();
    fixture.reassign();
    fixture.retry_arrives(0);
    fixture.run(echo_offset);
    assert_eq!(fixture.effects(), [0]);
    fixture.retry_arrives(1);
    fixture.run(echo_offset);
    assert_eq!(fixture.effects(), [0, 1, 2]);
}

#[test]
fn park_cannot_continue_with_a_stopped_key_or_a_held_fate() {
    let restored = |fixture: &GuardFixture| {
        let order = parking().order;
        let mut keys = Keys::for_order(KeyHasher::new(1), &order);
        for write in &fixture.state {
            let headers = || write.headers.to_vec();
            keys.take_record(
                Offset(0),
                write.key.as_deref(),
                write.value.as_deref(),
                headers,
            )
            .unwrap();
        }
        (keys.ignored_stops(), keys.misfits())
    };
    assert_eq!(restored(&stopped(strict())), (1, 0));
    assert_eq!(restored(&delayed()), (0, 1));
}

#[test]
fn a_refused_output_stops_its_key_and_takes_back_the_later_results_and_the_running_call() {
    let mut fixture = GuardFixture::new(strict());
    fixture.worker.fetch(
        Lane::Source,
        (0..4).map(|offset| record(offset, "k")).collect(),
    );
    for _ in 0..2 {
        let outcome = echo_offset(&fixture.worker.deliveries[0]);
        fixture.worker.answer(outcome);
    }
    fixture.worker.wait(100);
    fixture.refuse_the_output();
    fixture.worker.answer(fails(Class::Permanent));
    fixture.run(echo_offset);
    assert_eq!(fixture.dead(), [("too-large".to_owned(), 0)]);
    assert_eq!((fixture.effects(), fixture.held()), (vec![], vec![0, 1, 2]));
    replay_last(&mut fixture, echo_offset);
    assert_eq!(fixture.effects(), [0, 1, 2, 3]);
}

#[test]
fn a_record_that_the_state_topic_refuses_keeps_its_place_and_refers_to_its_origin() {
    let mut fixture = stopped(strict());
    fixture.fetch(Lane::Source, record(4, "k"));
    fixture.worker.wait(100);
    fixture.refuse(Target::State);
    fixture.run(echo_offset);
    arrive(&mut fixture, 1, echo_offset);
    fixture.reassign();
    replay_last(&mut fixture, echo_offset);
    assert_eq!(fixture.effects(), [0, 1, 2, 3]);
    let reference = header(&fixture.letters[1].headers, "redrive-payload-ref");
    assert_eq!(reference.as_deref(), Some("orders/0/4"));
    assert_eq!(stops(&fixture), ["orders/0/4#1"]);
}

#[test]
fn a_lost_retry_becomes_a_dead_letter_that_stops_its_key() {
    let mut fixture = GuardFixture::new(strict());
    arrive(&mut fixture, 3, |_| fails(Class::Transient));
    run_orphan_check(&mut fixture);
    copy_is_deleted(&mut fixture);
    fixture.run(echo_offset);
    assert_eq!(
        (fixture.dead(), fixture.effects()),
        (vec![("retry-lost".to_owned(), 0)], vec![])
    );
    assert!(fixture.keys().blockers.is_empty());
    close_first_case(&mut fixture);
    fixture.run(echo_offset);
    assert_eq!(fixture.effects(), [1, 2]);
}

#[test]
fn a_record_that_is_read_again_does_not_take_the_place_of_its_retry() {
    let mut fixture = GuardFixture::new(strict());
    arrive(&mut fixture, 2, |_| fails(Class::Transient));
    fixture.offsets.insert(Lane::Source, Offset(0));
    fixture.reassign();
    arrive(&mut fixture, 2, echo_offset);
    assert_eq!(fixture.effects(), [0; 0]);
    fixture.retry_arrives(0);
    fixture.run(echo_offset);
    assert_eq!(fixture.effects(), [0, 1, 0, 1]);
}

#[test]
fn a_case_does_not_get_the_id_of_a_stop_that_has_outlived_its_source_and_its_cases() {
    let mut fixture = stopped(strict());
    fixture.offsets.insert(Lane::Source, Offset(0));
    fixture.reassign();
    fixture.fetch(Lane::Source, record(0, "other"));
    fixture.run(|_| fails(Class::Permanent));
    assert_eq!(stops(&fixture), ["orders/0/0#1", "orders/0/0#2"]);
    close_first_case(&mut fixture);
    fixture.run(echo_offset);
    assert_eq!(fixture.effects(), [1, 2, 3]);
}

#[test]
fn the_source_pauses_when_one_key_holds_too_much_and_resumes_with_the_key() {
    let mut policy = strict();
    policy.memory_bytes = Some(2_048);
    let mut fixture = GuardFixture::new(policy);
    while !task(&mut fixture.worker).is_at_held_limit() {
        assert!(fixture.held().len() < 50, "the source never pauses");
        arrive(&mut fixture, 1, |_| fails(Class::Permanent));
    }
    let end = fixture.offsets[&Lane::Source].0;
    arrive(&mut fixture, 1, echo_offset);
    assert_eq!(fixture.held(), Vec::from_iter(0..end - 1));
    assert_eq!(
        fixture.reports.last(),
        Some(&Report::HeldLimitReached { partition: P })
    );
    close_first_case(&mut fixture);
    fixture.run(echo_offset);
    assert_eq!(fixture.effects(), Vec::from_iter(1..=end));
}

#[test]
fn a_resend_that_is_delayed_or_unreadable_waits_behind_the_deferred_records_of_its_key() {
    for at in [(WALL + 6_000).to_string(), "soon".to_owned()] {
        let mut fixture = GuardFixture::new(Policy {
            tenants: Some(Arc::default()),
            due: Some(HeaderName::from_static("at")),
            ..strict()
        });
        assert!(task(&mut fixture.worker).deferral.pause(Tenant::default()));
        fixture.fetch(Lane::Source, record(0, "k"));
        fixture.run(echo_offset);
        let resend = as_resend(with_header(0, "at", &at), "1");
        fixture.fetch(Lane::Replay, resend);
        fixture.run(echo_offset);
        assert_eq!(
            (fixture.copies.len(), fixture.letters.len()),
            (0, 0),
            "{at}"
        );
        assert_eq!(task(&mut fixture.worker).deferral.count_of_key(b"k"), 2);
    }
}
