//! `version = "offset"`: its state, resends, rewinds and partial rows.

use super::attempts::NONE;
use super::guard_fixture::{GuardFixture, PARTIAL, as_decoded, guarded, latest, word};
use super::replay::copy_of;
use super::*;
use redrive_core::config::policy::{Latest, OrderKey, VersionSource, WhileRetrying};
use redrive_core::record::HeaderName;
use redrive_core::record::decoded::{Decoded, Found};

const COMPLETE_AFTER_PARTIAL: &str =
    r#"{"before":{"note":"__debezium_unavailable_value"},"after":{"note":"x"}}"#;
const REBASED: i64 = 1_000_000_000_000;

/// A task and its source partition.
struct Scene {
    task: GuardFixture,
    source: Vec<Record>,
}

impl Scene {
    fn new(parks: bool) -> Self {
        let policy = guarded(Latest {
            version: VersionSource::Offset,
            retrying: if parks {
                WhileRetrying::Park
            } else {
                WhileRetrying::Overtake
            },
            ..latest()
        });
        let mut task = GuardFixture::new(policy);
        task.policy.partial_rows = true;
        task.reassign();
        Self {
            task,
            source: Vec::new(),
        }
    }

    fn arrives(&mut self, key: &'static str, value: Option<&'static str>) {
        let record = Record {
            value: value.map(Bytes::from),
            ..record(self.task.source_end.0, key)
        };
        self.task.source_end = record.offset.next();
        self.source.push(as_decoded(record.clone()));
        self.task.fetch(Lane::Source, record);
    }

    fn sends(&mut self, value: &'static str, outcome: Outcome) -> Vec<i64> {
        self.arrives("k", Some(value));
        self.task.calls(outcome)
    }

    fn resend(&mut self, index: usize, more: &[(&str, &str)]) {
        let mut copy = self.source[index].clone();
        let offset = copy.offset.to_string();
        let time = copy.timestamp.to_string();
        let own = [
            ("origin-topic", self.task.policy.source.as_str()),
            ("origin-partition", "0"),
            ("origin-offset", &offset),
            ("origin-timestamp", &time),
            ("replay-id", "r"),
            ("replays", "1"),
        ];
        let headers: BTreeMap<_, _> = own.iter().chain(more).copied().collect();
        copy.headers
            .extend(headers.into_iter().map(|(name, value)| Header {
                name: HeaderName::new(&format!("redrive-{name}")),
                value: Some(value.to_owned().into()),
            }));
        self.submit(copy);
    }

    fn replay(&mut self, letter: usize, more: &[(&str, &str)]) -> Vec<i64> {
        self.submit(copy_of(&self.task.letters[letter], "r", more));
        self.calls(done())
    }

    fn submit(&mut self, copy: Record) {
        let offset = self.task.offsets[&Lane::Replay];
        self.task.fetch(Lane::Replay, Record { offset, ..copy });
    }

    /// Reads the range of the pending scan, and returns the response.
    fn scan(&mut self) -> Option<Input> {
        let is_scan = |output: &mut Output| matches!(output, Output::ScanSource(_));
        let Output::ScanSource(mut scan) =
            self.task.worker.others.extract_if(.., is_scan).next()?
        else {
            unreachable!()
        };
        for record in &self.source {
            if scan.offsets.contains(&record.offset) {
                scan.take(&self.task.policy, record);
            }
        }
        Some(Input::SourceScanned(scan))
    }

    fn calls(&mut self, outcome: Outcome) -> Vec<i64> {
        while let Some(response) = self.scan() {
            self.task.worker.handle(response);
        }
        self.task.calls(outcome)
    }

    fn last_fate(&self) -> &str {
        word(self.task.fates.last().unwrap())
    }

    fn stored_keys(&self) -> usize {
        let keys = self.task.keys();
        keys.versions.len() + keys.latest.unwrap().attempts.len() + keys.blockers.len()
    }
}

#[test]
fn a_dead_letter_whose_entry_has_expired_is_replayed_whatever_forget_after_is_then() {
    let age = Duration::from_secs(100);
    for later in [Some(age), Some(age * 100), None] {
        let mut scene = Scene::new(false);
        scene.task.policy.order.forget_after = Some(age);
        scene.task.reassign();
        scene.sends("a", fails(Class::Permanent));
        scene.task.worker.wait(101_000);
        scene.task.sweep(|_| {});
        assert_eq!((scene.task.forgotten(), scene.stored_keys()), (vec![1], 0));
        scene.task.policy.order.forget_after = later;
        scene.task.reassign();
        assert_eq!(scene.replay(0, &[]), [0], "{later:?}");
    }
}

#[test]
fn healthy_keys_have_no_state() {
    for mut scene in [false, true].map(Scene::new) {
        scene.arrives("a", Some("v"));
        scene.arrives("a", None);
        scene.arrives("b", None);
        assert_eq!(scene.calls(done()), [0, 2, 1]);
        assert_eq!(scene.task.state.len(), 1, "only the base");
    }
}

#[test]
fn a_retry_and_a_dead_letter_are_stale_after_a_tombstone_although_the_state_is_deleted() {
    let mut scene = Scene::new(false);
    scene.sends("a", fails(Class::Transient));
    scene.sends("b", fails(Class::Permanent));
    assert_eq!(scene.stored_keys(), 1);
    scene.arrives("k", None);
    assert_eq!(scene.calls(done()), [2]);
    assert_eq!(scene.stored_keys(), 0);
    // More than the entry of a key lists.
    for _ in 0..12 {
        scene.sends("c", fails(Class::Permanent));
    }
    scene.source.clear();
    scene.task.reassign();
    scene.task.retry_arrives(0);
    assert_eq!((scene.calls(done()), scene.last_fate()), (vec![], "STALE"));
    assert_eq!((scene.replay(0, &[]), scene.last_fate()), (vec![], "STALE"));
    assert_eq!(scene.replay(3, &[]), [5]);
    assert_eq!(scene.replay(1, &[("forced", "true")]), [3]);
    assert_eq!(scene.replay(2, &[]), NONE);
}

#[test]
fn a_retry_is_handled_after_the_state_topic_is_lost() {
    let mut scene = Scene::new(false);
    scene.sends("a", fails(Class::Transient));
    scene.task.state.clear();
    scene.task.reassign();
    scene.task.retry_arrives(0);
    scene.calls(done());
    assert_eq!(scene.last_fate(), "APPLIED");
}

#[test]
fn only_the_last_record_of_a_key_is_resent() {
    for mut scene in [false, true].map(Scene::new) {
        scene.sends("a", done());
        scene.task.source_end = Offset(120_000);
        scene.sends("b", done());
        scene.resend(0, &[]);
        assert_eq!((scene.calls(done()), scene.last_fate()), (vec![], "STALE"));
        scene.resend(1, &[]);
        assert_eq!(scene.calls(done()), [120_000]);
        assert_eq!(scene.stored_keys(), 0);
    }
}

#[test]
fn a_resend_does_not_follow_a_compacted_tombstone_of_its_ordered_partition() {
    let mut scene = Scene::new(false);
    scene.task.policy.order.key = OrderKey::Partition;
    scene.task.reassign();
    scene.sends("a", done());
    scene.resend(0, &[]);
    assert_eq!(scene.calls(done()), [0]);
    scene.arrives("other", None);
    assert_eq!(scene.calls(done()), [1]);
    scene.source.pop();
    scene.task.reassign();
    scene.resend(0, &[]);
    assert_eq!(scene.calls(done()), NONE);
    assert_eq!(scene.task.dead()[0].0, "no-version");
}

#[test]
fn a_record_that_arrives_during_any_scan_supersedes_a_resend() {
    for scans_before in 0..3 {
        let mut scene = Scene::new(false);
        scene.sends("a", done());
        scene.task.source_end = Offset(120_000);
        scene.arrives("other", None);
        scene.calls(done());
        scene.resend(0, &[]);
        for _ in 0..scans_before {
            let response = scene.scan().unwrap();
            scene.task.worker.handle(response);
        }
        let response = scene.scan().unwrap();
        assert_eq!(scene.sends("b", done()), [120_001]);
        scene.task.worker.handle(response);
        assert_eq!((scene.calls(done()), scene.last_fate()), (vec![], "STALE"));
    }
}

#[test]
fn a_resend_is_stale_after_a_call_that_the_previous_owner_did_not_commit() {
    for is_retried in [false, true] {
        let mut scene = Scene::new(false);
        scene.sends("a", done());
        if is_retried {
            scene.resend(0, &[]);
            assert_eq!(scene.calls(fails(Class::Transient)), [0]);
        }
        scene.arrives("k", Some("b"));
        scene.task.commit_all();
        assert_eq!(scene.task.worker.deliveries.len(), 1);
        scene.task.reassign();
        if is_retried {
            scene.task.retry_arrives(0);
        } else {
            scene.resend(0, &[]);
        }
        assert_eq!((scene.calls(done()), scene.last_fate()), (vec![], "STALE"));
    }
}

#[test]
fn a_resend_of_a_held_record_does_not_supersede_the_retry_before_it() {
    let mut scene = Scene::new(true);
    scene.sends("a", fails(Class::Transient));
    scene.sends(PARTIAL, done());
    for index in 0..2 {
        scene.resend(index, &[]);
        assert_eq!(scene.calls(done()), NONE);
    }
    scene.task.retry_arrives(0);
    assert_eq!(scene.calls(done()), [0, 1]);
    assert_eq!(scene.stored_keys(), 0);
}

#[test]
fn a_dead_letter_of_another_topic_needs_force_and_makes_nothing_stale() {
    for foreign in [
        ("origin-topic", "old"),
        ("origin-offset", "900"),
        ("origin-timestamp", "77000"),
    ] {
        let mut scene = Scene::new(false);
        scene.sends("a", done());
        let case = ("case", "old/0/0#1");
        scene.resend(
            0,
            &[
                foreign,
                case,
                ("version", "900"),
                ("errand", "import"),
                ("class", "permanent"),
                ("reason", "bad"),
            ],
        );
        scene.calls(done());
        assert_eq!(scene.task.dead()[0].0, "bad");
        scene.replay(0, &[]);
        assert_eq!(scene.task.dead()[1].0, "no-version");
        scene.replay(1, &[("forced", "true")]);
        assert_eq!(scene.last_fate(), "APPLIED");
        assert_eq!(scene.sends("b", done()), [1]);
    }
}

#[test]
fn a_rewind_handles_every_record_again_in_order() {
    for mut scene in [false, true].map(Scene::new) {
        scene.sends("a", done());
        scene.sends("b", fails(Class::Transient));
        scene.task.offsets.insert(Lane::Source, Offset(0));
        scene.task.is_reset = true;
        scene.task.reassign();
        scene.task.worker.fetch(Lane::Source, scene.source.clone());
        assert_eq!(scene.calls(done()), [REBASED, REBASED + 1]);
        scene.task.is_reset = false;
        scene.task.reassign();
        assert_eq!(scene.sends("c", done()), [REBASED + 2]);
        scene.task.retry_arrives(1);
        assert_eq!((scene.calls(done()), scene.last_fate()), (vec![], "STALE"));
    }
}

#[test]
fn partial_rows_follow_a_dead_letter_and_are_replayed_in_order() {
    let mut scene = Scene::new(true);
    scene.sends("insert", fails(Class::Permanent));
    for _ in 0..11 {
        assert_eq!(scene.sends(PARTIAL, done()), NONE);
    }
    assert_eq!(scene.task.dead()[11], ("partial-row".to_owned(), 11));
    for letter in 0..12 {
        scene.task.reassign();
        assert_eq!(scene.replay(letter, &[]), [i64::try_from(letter).unwrap()]);
    }
    scene.task.reassign();
    assert_eq!(scene.sends(PARTIAL, done()), [12]);
}

#[test]
fn a_complete_row_supersedes_a_dead_letter_whatever_its_old_row_has() {
    for mut scene in [false, true].map(Scene::new) {
        scene.sends("insert", fails(Class::Permanent));
        assert_eq!(scene.sends(COMPLETE_AFTER_PARTIAL, done()), [1]);
    }
}

#[test]
fn a_held_row_is_still_partial_or_complete_for_the_next_owner() {
    let mut scene = Scene::new(true);
    scene.sends("insert", fails(Class::Transient));
    scene.sends(PARTIAL, done());
    scene.sends(COMPLETE_AFTER_PARTIAL, done());
    scene.task.reassign();
    scene.task.retry_arrives(0);
    assert_eq!(scene.calls(fails(Class::Permanent)), [0, 2]);
    assert_eq!(scene.task.dead()[1], ("partial-row".to_owned(), 1));
}

#[test]
fn without_its_state_a_complete_row_is_replayed_if_it_is_the_last_of_its_key() {
    let mut scene = Scene::new(true);
    scene.sends(COMPLETE_AFTER_PARTIAL, fails(Class::Permanent));
    scene.task.state.clear();
    scene.task.reassign();
    scene.replay(0, &[]);
    assert_eq!(scene.last_fate(), "APPLIED");
}

#[test]
fn a_held_complete_row_is_delivered_after_a_restore() {
    let mut scene = Scene::new(true);
    scene.sends("insert", fails(Class::Transient));
    scene.sends("full", done());
    scene.task.reassign();
    scene.task.retry_arrives(0);
    assert_eq!(scene.calls(fails(Class::Permanent)), [0, 1]);
}

#[test]
fn a_resent_partial_row_does_not_supersede_a_dead_letter() {
    for is_filtered in [false, true] {
        let mut scene = Scene::new(false);
        scene.sends("insert", fails(Class::Permanent));
        scene
            .task
            .worker
            .excluded
            .extend(is_filtered.then_some(Offset(1)));
        assert_eq!(scene.sends(PARTIAL, done()), NONE);
        scene.resend(1, &[]);
        assert_eq!(scene.calls(done()), NONE, "{is_filtered}");
        let last = scene.task.dead().pop();
        assert_eq!(last, Some(("partial-row".to_owned(), 1)));
        assert_eq!(scene.replay(0, &[]), [0]);
    }
}

#[test]
fn only_a_full_row_overtakes_a_retry() {
    let mut scene = Scene::new(false);
    scene.sends("insert", fails(Class::Transient));
    assert_eq!(scene.sends(PARTIAL, done()), NONE);
    scene.arrives("k", Some("full"));
    assert_eq!(scene.sends(PARTIAL, done()), [2, 3]);
}

#[test]
fn a_partial_row_is_not_replayed_before_any_earlier_one() {
    let mut scene = Scene::new(true);
    scene.sends("insert", fails(Class::Permanent));
    for _ in 0..20 {
        scene.sends(PARTIAL, done());
    }
    assert_eq!(scene.replay(0, &[]), [0]);
    assert_eq!(scene.replay(2, &[]), NONE);
    assert_eq!(scene.replay(1, &[]), [1]);
}

#[test]
fn without_their_state_an_insert_and_its_partial_row_need_an_operator() {
    let mut scene = Scene::new(true);
    scene.sends("insert", fails(Class::Permanent));
    scene.sends(PARTIAL, done());
    scene.task.state.clear();
    scene.task.reassign();
    assert_eq!([scene.replay(0, &[]), scene.replay(1, &[])], [NONE; 2]);
    assert_eq!(
        scene.task.dead()[2..],
        [0, 1].map(|offset| ("no-version".to_owned(), offset))
    );
}

#[test]
fn a_last_record_that_was_a_dead_letter_can_be_resent() {
    for mut scene in [false, true].map(Scene::new) {
        scene.sends("a", fails(Class::Permanent));
        scene.resend(0, &[]);
        assert_eq!(scene.calls(done()), [0]);
        assert_eq!(scene.stored_keys(), 0);
    }
}

#[test]
fn a_dead_letter_is_not_stale_because_its_key_was_unknown_or_is_edited() {
    let with_key = |record, key: Option<&'static str>| Record {
        decoded: Some(Box::new(Ok(Decoded {
            order_key: key.map(|key| Found::Text(key.into())),
            ..Decoded::default()
        }))),
        ..record
    };
    for (key, errand) in [(None, "replay"), (Some("wrong"), "edit")] {
        let mut scene = Scene::new(false);
        scene.task.policy.order.key = OrderKey::Value("/id".parse().unwrap());
        scene.task.reassign();
        scene
            .task
            .fetch(Lane::Source, with_key(record(0, "k"), key));
        scene.calls(fails(Class::Permanent));
        let copy = copy_of(&scene.task.letters[0], "r", &[("errand", errand)]);
        scene.submit(with_key(copy, Some("right")));
        scene.calls(done());
        let reasons: Vec<_> = scene
            .task
            .dead()
            .into_iter()
            .map(|letter| letter.0)
            .collect();
        assert_eq!(reasons[1..], ["no-version"], "{errand}");
    }
}
