//! A pipeline with `sources`: origins, positions and joined keys.

use super::guard_fixture::{GuardFixture, contiguous, guarded, latest, parking, versioned};
use super::replay::copy_of;
use super::*;
use redrive_core::config::policy::{Latest, OrderKey, VersionSource};
use redrive_core::config::sources::{Sources, TopicList};
use redrive_core::ingest;
use redrive_core::record::decoded::DecodeError;
use redrive_core::record::headers::Packer;
use redrive_core::record::headers::input::{self, Copied};
use redrive_core::record::position::Origin;

const BORN: Timestamp = Timestamp::from_millis(WALL - 60_000);

fn with_sources(policy: Policy) -> GuardFixture {
    let sources = Sources::new(TopicList::default(), "g");
    GuardFixture::new(Policy {
        sources: Some(sources.into()),
        ..policy
    })
}

fn by_offset() -> GuardFixture {
    with_sources(guarded(Latest {
        version: VersionSource::Offset,
        ..latest()
    }))
}

pub(super) fn copy(origin: &str, record: Record, not_copied: Option<Reason>) -> Record {
    let copied = Copied {
        origin: Origin::read(origin).unwrap(),
        timestamp: BORN,
        not_copied,
    };
    let headers = copied.headers(&record.headers, &mut Packer::default());
    Record {
        headers: headers.to_vec(),
        value: record.value.filter(|_| copied.not_copied.is_none()),
        ..record
    }
}

/// Fetches the next record of the input topic, and returns the calls that follow.
fn send(task: &mut GuardFixture, origin: &str, version: i64, outcome: Outcome) -> Vec<Delivery> {
    let record = versioned(task.offsets[&Lane::Source].0, version, Some("v"));
    task.fetch(Lane::Source, copy(origin, record, None));
    calls(task, outcome)
}

fn calls(task: &mut GuardFixture, outcome: Outcome) -> Vec<Delivery> {
    let mut calls = Vec::new();
    task.run(|call| {
        calls.push(call.clone());
        outcome.clone()
    });
    calls
}

fn origins(calls: &[Delivery]) -> Vec<String> {
    Vec::from_iter(calls.iter().map(|call| call.envelope.origin.to_string()))
}

#[test]
fn a_handler_sees_the_real_origin_and_no_position() {
    let mut task = with_sources(guarded(latest()));
    let call = send(&mut task, "a/3/70", 1, done()).remove(0);
    let envelope = &call.envelope;
    assert_eq!(envelope.event_id(), "a/3/70-e3bd36a498103c86");
    assert_eq!(envelope.origin_timestamp, BORN);
    assert_eq!((envelope.foreign.len(), &envelope.order_key), (1, &None));
}

#[test]
fn equal_keys_of_two_topics_have_their_own_versions() {
    let mut task = with_sources(guarded(latest()));
    assert_eq!(send(&mut task, "a/0/7", 5, done()).len(), 1);
    task.reassign();
    assert_eq!(send(&mut task, "b/0/7", 1, done()).len(), 1);
    assert_eq!(send(&mut task, "a/0/8", 2, done()).len(), 0);
}

#[test]
fn a_retry_parks_only_its_own_topic_across_owners() {
    for key in [OrderKey::Record, OrderKey::Partition] {
        let mut policy = parking();
        policy.order.key = key;
        let mut task = with_sources(policy);
        send(&mut task, "a/2/70", 1, fails(Class::Transient));
        assert_eq!(task.copies["70"].key.as_deref(), Some(&b"k"[..]));
        assert_eq!(send(&mut task, "a/2/71", 2, done()).len(), 0);
        assert_eq!(send(&mut task, "b/2/71", 1, done()).len(), 1);
        assert_eq!((task.held().len(), task.keys().misfits()), (1, 0));
        task.reassign();
        task.retry_arrives(70);
        let calls = calls(&mut task, done());
        assert_eq!(origins(&calls), ["a/2/70", "a/2/71"]);
        let positions = calls.iter().map(|call| input::offset(&call.envelope).0);
        assert_eq!(Vec::from_iter(positions), [0, 1]);
        assert!(task.held().is_empty());
    }
}

#[test]
fn a_record_of_a_recreated_topic_is_parked_behind_the_retry_with_its_origin() {
    let mut task = with_sources(parking());
    send(&mut task, "a/2/70", 1, fails(Class::Transient));
    assert_eq!(send(&mut task, "a/2/70", 2, done()).len(), 0);
    task.retry_arrives(70);
    let calls = calls(&mut task, done());
    let positions = calls.iter().map(|call| input::offset(&call.envelope).0);
    assert_eq!(Vec::from_iter(positions), [0, 1]);
}

#[test]
fn a_record_of_a_recreated_topic_that_ends_at_once_leaves_the_retry_with_its_origin_blocking() {
    let mut task = with_sources(parking());
    send(&mut task, "a/2/70", 1, fails(Class::Transient));
    task.reassign();
    let record = versioned(1, 2, Some("v"));
    task.fetch(
        Lane::Source,
        copy("a/2/70", record, Some(Reason::NoVersion)),
    );
    calls(&mut task, done());
    assert_eq!(send(&mut task, "a/2/71", 3, done()).len(), 0);
    let keys = task.keys();
    let waiting = keys.blockers.values().flat_map(|blockers| blockers.waiting);
    let places = waiting.map(|waiting| (waiting.origin.topic, waiting.origin.offset.0));
    assert_eq!(Vec::from_iter(places), [(task.policy.source.clone(), 0)]);
}

#[test]
fn a_gap_holds_only_its_own_topic() {
    let mut task = with_sources(contiguous(600));
    send(&mut task, "a/0/1", 1, done());
    assert_eq!(send(&mut task, "a/0/2", 3, done()).len(), 0);
    assert_eq!(origins(&send(&mut task, "b/0/1", 2, done())), ["b/0/1"]);
    let calls = send(&mut task, "a/0/3", 2, done());
    assert_eq!(origins(&calls), ["a/0/3", "a/0/2"]);
}

#[test]
fn offset_versions_follow_the_input_topic_above_the_clock() {
    let mut task = by_offset();
    let versions = ["a/0/900", "a/1/4"].map(|origin| {
        let calls = send(&mut task, origin, 0, done());
        calls[0].envelope.version.unwrap().0
    });
    assert!(versions[0] > WALL * 1_000);
    assert_eq!(versions[1], versions[0] + 1);
}

#[test]
fn a_replay_is_ordered_only_by_its_position() {
    for is_known in [true, false] {
        let mut task = by_offset();
        // Its real offset equals its position, so it would pass for one.
        send(&mut task, "a/0/0", 0, fails(Class::Permanent));
        let position = header(&task.letters[0].headers, "redrive-input").unwrap();
        assert_eq!(position, format!("{}/0/0", task.policy.source));
        let more = [("input", position.as_str())];
        let mut record = copy_of(&task.letters[0], "r", &more[..usize::from(is_known)]);
        record
            .headers
            .retain(|header| header.name.as_str() != "redrive-case");
        task.fetch(Lane::Replay, record);
        assert_eq!(calls(&mut task, done()).len(), usize::from(is_known));
        assert_eq!(task.dead().last().unwrap().0 == "no-version", !is_known);
    }
}

#[test]
fn a_record_that_was_not_copied_is_a_dead_letter_by_reference() {
    for mut task in [with_sources(guarded(latest())), by_offset()] {
        let record = copy("a/1/9", versioned(0, 5, None), Some(Reason::TooLarge));
        task.fetch(Lane::Source, record);
        assert!(calls(&mut task, done()).is_empty());
        assert_eq!(task.dead(), [("too-large".to_owned(), 9)]);
        let reference = header(&task.letters[0].headers, "redrive-payload-ref");
        assert_eq!(reference.unwrap(), "a/1/9");
        assert!(task.versions().is_empty());
    }
}

#[test]
fn a_record_that_the_copier_did_not_write_is_a_dead_letter() {
    let mut task = with_sources(guarded(latest()));
    task.arrives(1, Some("v"));
    assert!(calls(&mut task, done()).is_empty());
    assert_eq!(task.dead(), [("bad-control-header".to_owned(), 0)]);
}

#[test]
fn the_producer_of_a_plain_source_cannot_set_a_position() {
    let mut task = GuardFixture::new(guarded(latest()));
    let mut record = copy("a/1/9", versioned(0, 1, Some("v")), None);
    record.headers.push(Header {
        name: input::POSITION,
        value: Some("a/0/5".into()),
    });
    task.fetch(Lane::Source, record);
    let call = calls(&mut task, fails(Class::Permanent)).remove(0);
    assert_eq!(input::position(&call.envelope).topic, task.policy.source);
    assert_eq!(header(&task.letters[0].headers, "redrive-input"), None);
}

#[test]
fn content_ids_differ_between_topics() {
    let mut policy = once(policy(&[5]));
    let scope = "t.p".to_owned();
    policy.default_id = DefaultId::Content {
        scope,
        ignored: Vec::new(),
    };
    let mut task = with_sources(policy);
    let [a, b, again] = ["a/0/1", "b/0/1", "a/4/2"]
        .map(|origin| send(&mut task, origin, 1, done())[0].envelope.event_id());
    assert_ne!(a, b);
    assert_eq!(a, again);
}

#[test]
fn a_scan_finds_the_key_and_the_timestamp_of_the_envelope() {
    let mut policy = by_offset().policy;
    for (by, joined) in [(OrderKey::Record, "a/k"), (OrderKey::Partition, "a/3")] {
        policy.order.key = by;
        let record = copy("a/3/70", record(4, "k"), None);
        let (key, last) = redrive_core::state::source_scan::scanned(&policy, &record).unwrap();
        let position = Origin::read("input/0/4").unwrap();
        let (envelope, _) = ingest::envelope(record.clone(), None, position, &policy);
        assert_eq!(&*key, joined.as_bytes());
        assert_eq!(policy.order.key_of(&envelope), Some(&*key));
        assert_eq!(last, (&envelope).into());
    }
}

#[test]
fn a_copy_is_due_since_it_was_written_to_its_source_topic() {
    let sources = Sources::new(TopicList::default(), "g");
    let mut worker = Worker::running(Policy {
        sources: Some(sources.into()),
        ..policy(&[5])
    });
    let mut record = copy("a/0/0", record(0, "k"), None);
    record.timestamp = Timestamp::from_millis(WALL);
    worker.fetch(Lane::Source, vec![record]);
    let (_, status) = worker.engine.task_statuses(worker.now()).next().unwrap();
    let (_, head) = status.heads[0];
    assert_eq!((head.due, head.stamp.as_millis()), (BORN, WALL));
}

/// The copier stops such a topic, so the missing version may be in the source topic.
#[test]
fn a_gap_does_not_time_out_while_its_topic_has_a_long_backlog() {
    for (limit, dead_letters) in [(2, 0), (4, 1)] {
        let mut policy = super::guard_fixture::contiguous(10);
        policy.deferral.topic_backlog = limit;
        let mut task = with_sources(policy);
        send(&mut task, "db.a/0/0", 1, done());
        send(&mut task, "db.a/0/1", 3, done());
        for offset in [2, 3] {
            let undecoded = Record {
                decoded: Some(Box::new(Err(DecodeError::NotYet))),
                ..copy(&format!("db.a/0/{offset}"), record(offset, "other"), None)
            };
            task.fetch(Lane::Source, undecoded);
        }
        for _ in 0..3 {
            calls(&mut task, done());
            task.worker.wait(10_000);
        }
        assert_eq!(task.dead().len(), dead_letters);
    }
}
