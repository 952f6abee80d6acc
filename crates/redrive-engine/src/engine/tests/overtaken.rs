//! Replays that a later record of their key has overtaken.

use super::cases::step_summaries;
use super::guard_fixture::{GuardFixture, as_resend, parking};
use super::replay::{copy_of, results};
use super::*;
use redrive_core::config::policy::OrderMode;
use redrive_core::record::HeaderName;

const NONE: [i64; 0] = [];

/// A task, and its source partition with the records of one key.
struct Scene {
    task: GuardFixture,
    source: Vec<Record>,
    next_replay: Offset,
}

impl Scene {
    fn new() -> Self {
        Self::with(parking())
    }

    fn with(policy: Policy) -> Self {
        Self {
            task: GuardFixture::new(policy),
            source: Vec::new(),
            next_replay: Offset(0),
        }
    }

    /// Record 0 is delayed, record 1 is rejected, and then record 0 is called.
    fn with_delayed_after_dead_letter(outcome: Outcome) -> Self {
        let name = HeaderName::from_static("at");
        let mut policy = parking();
        policy.due = Some(name.clone());
        let mut scene = Self::with(policy);
        let value = Some((WALL + 4_000).to_string().into());
        let mut delayed = record(0, "k");
        delayed.headers.push(Header { name, value });
        scene.task.source_end = Offset(1);
        scene.task.fetch(Lane::Source, delayed);
        assert_eq!(scene.calls(done()), NONE);
        assert_eq!(scene.sends(fails(Class::Permanent)), [1]);
        scene.task.retry_arrives(0);
        assert_eq!(scene.calls(outcome), [0]);
        scene
    }

    fn arrives(&mut self) {
        let record = record(self.task.source_end.0, "k");
        self.task.source_end = record.offset.next();
        self.source.push(record.clone());
        self.task.fetch(Lane::Source, record);
    }

    fn sends(&mut self, outcome: Outcome) -> Vec<i64> {
        self.arrives();
        self.calls(outcome)
    }

    /// The next record fails with a transient error until it is a dead letter.
    fn exhausts(&mut self) {
        let offset = self.task.source_end.0;
        self.sends(fails(Class::Transient));
        self.task.retry_arrives(offset);
        self.calls(fails(Class::Transient));
    }

    fn submit(&mut self, mut copy: Record, more: &[(&str, &str)]) {
        copy.offset = self.next_replay;
        self.next_replay = copy.offset.next();
        copy.headers.extend(more.iter().map(|(name, value)| Header {
            name: HeaderName::new(&format!("redrive-{name}")),
            value: Some(value.to_string().into()),
        }));
        self.task.fetch(Lane::Replay, copy);
    }

    fn replay(&mut self, letter: usize, more: &[(&str, &str)]) -> Vec<i64> {
        self.submit(copy_of(&self.task.letters[letter], "r", &[]), more);
        self.calls(done())
    }

    fn resend(&mut self, index: usize, more: &[(&str, &str)]) -> Vec<i64> {
        let copy = as_resend(self.source[index].clone(), &index.to_string());
        self.submit(copy, more);
        self.calls(done())
    }

    /// Serves scans and calls until nothing is left to do. Returns the source offsets that were called.
    fn calls(&mut self, outcome: Outcome) -> Vec<i64> {
        let is_scan = |output: &Output| matches!(output, Output::ScanSource(_));
        while let Some(index) = self.task.worker.others.iter().position(is_scan)
            && let Output::ScanSource(mut scan) = self.task.worker.others.remove(index)
        {
            for record in &self.source {
                if scan.offsets.contains(&record.offset) {
                    scan.take(&self.task.policy, record);
                }
            }
            self.task.worker.handle(Input::SourceScanned(scan));
        }
        self.task.worker.wait(1_000);
        let mut called = Vec::new();
        self.task.run(|delivery| {
            called.push(delivery.envelope.origin.offset.0);
            outcome.clone()
        });
        called
    }

    fn crashes(&mut self) {
        self.task.found_mark = self.task.last_mark;
        self.task.reassign();
    }

    fn results(&self) -> Vec<&'static str> {
        results(&self.task.case_writes, "r")
    }
}

#[test]
fn a_healthy_key_has_no_state() {
    let mut scene = Scene::new();
    assert_eq!([scene.sends(done()), scene.sends(done())], [[0], [1]]);
    assert_eq!(scene.task.state.len(), 0);
}

#[test]
fn the_last_record_of_a_key_is_replayed_after_a_restart_although_the_source_has_lost_it() {
    let mut scene = Scene::new();
    scene.sends(fails(Class::Permanent));
    scene.source.clear();
    scene.crashes();
    assert_eq!(scene.replay(0, &[]), [0]);
}

#[test]
fn a_replay_after_a_later_success_leaves_its_case_open_unless_it_is_forced() {
    let mut scene = Scene::new();
    scene.sends(fails(Class::Permanent));
    assert_eq!(scene.sends(done()), [1]);
    assert!(scene.task.keys().tails.is_empty());
    assert_eq!(scene.replay(0, &[]), NONE);
    assert_eq!(scene.replay(0, &[("errand", "edit")]), NONE);
    assert_eq!(step_summaries(&scene.task.case_writes), ["#1 1 open"]);
    assert_eq!(scene.replay(0, &[("forced", "true")]), [0]);
    assert_eq!(scene.results(), ["overtaken", "overtaken", "recovered"]);
}

#[test]
fn a_forced_replay_is_called_although_it_arrives_before_the_commit_of_an_overtaken_one_has_a_result()
 {
    let mut scene = Scene::new();
    scene.sends(fails(Class::Permanent));
    scene.sends(done());
    scene.submit(copy_of(&scene.task.letters[0], "r", &[]), &[]);
    scene.task.worker.wait(1_000);
    assert_eq!(scene.task.worker.transactions.len(), 1);
    assert_eq!(scene.replay(0, &[("forced", "true")]), [0]);
    assert_eq!(scene.results(), ["overtaken", "recovered"]);
}

#[test]
fn a_later_record_that_was_rejected_overtakes_nothing_until_its_replay_succeeds() {
    let mut scene = Scene::new();
    for _ in 0..3 {
        scene.sends(fails(Class::Permanent));
    }
    assert_eq!(scene.replay(0, &[]), [0]);
    assert_eq!(scene.replay(2, &[]), [2]);
    assert_eq!(scene.replay(1, &[]), NONE);
}

#[test]
fn a_later_record_that_may_have_taken_effect_overtakes_unless_the_job_sends_it_too() {
    let mut scene = Scene::new();
    scene.exhausts();
    scene.exhausts();
    assert_eq!(scene.replay(0, &[]), NONE);
    assert_eq!(scene.replay(0, &[("sent-through", "1")]), [0]);
    assert_eq!(scene.replay(1, &[]), [1]);
}

#[test]
fn a_delayed_record_overtakes_the_dead_letter_that_it_follows_although_its_offset_is_lower() {
    for (outcome, expected) in [
        (done(), vec![]),
        (fails(Class::Transient), vec![]),
        (fails(Class::Permanent), vec![1]),
    ] {
        let mut scene = Scene::with_delayed_after_dead_letter(outcome);
        assert_eq!(scene.replay(0, &[]), expected);
        let result = if expected.is_empty() {
            "overtaken"
        } else {
            "recovered"
        };
        assert_eq!(scene.results(), [result]);
    }
}

#[test]
fn with_delays_the_last_source_record_of_a_key_is_not_replayed_on_the_word_of_a_search() {
    let mut scene = Scene::with_delayed_after_dead_letter(done());
    // An owner that keeps no tails has written the mark.
    scene.task.reassign();
    assert_eq!(scene.replay(0, &[]), NONE);
    assert_eq!(scene.replay(0, &[("forced", "true")]), [1]);
    assert_eq!(scene.results(), ["overtaken", "recovered"]);
}

#[test]
fn a_later_call_overtakes_although_its_owner_dies_before_the_commit() {
    let mut scene = Scene::new();
    scene.sends(fails(Class::Permanent));
    scene.arrives();
    assert!(scene.task.worker.deliveries.is_empty());
    scene.task.commit_floor();
    assert_eq!(scene.task.worker.deliveries.len(), 1);
    scene.crashes();
    assert_eq!(scene.replay(0, &[]), NONE);
}

#[test]
fn a_replay_that_is_overtaken_while_it_waits_opens_its_case_again() {
    let mut scene = Scene::new();
    scene.sends(fails(Class::Permanent));
    let due = scene.task.worker.now().wall.plus(Duration::from_secs(5));
    let mut copy = copy_of(&scene.task.letters[0], "r", &[("due", &due.to_string())]);
    copy.timestamp = scene.task.worker.now().wall;
    scene.submit(copy, &[]);
    assert_eq!(scene.calls(done()), NONE);
    assert_eq!(scene.sends(done()), [1]);
    scene.task.retry_arrives(0);
    assert_eq!(scene.calls(done()), NONE);
    assert_eq!(scene.results(), ["waiting", "overtaken"]);
    let steps = step_summaries(&scene.task.case_writes);
    assert_eq!(steps, ["#1 1 open", "#1 2 replaying", "#1 3 open"]);
}

#[test]
fn a_dead_letter_of_an_earlier_epoch_is_replayed_only_if_the_source_shows_it_as_the_last() {
    let mut scene = Scene::new();
    scene.sends(fails(Class::Permanent));
    scene.sends(fails(Class::Permanent));
    // An owner that keeps no tails has written the mark.
    scene.task.reassign();
    assert_eq!(scene.replay(0, &[]), NONE);
    let source = std::mem::take(&mut scene.source);
    scene.task.reassign();
    assert_eq!(scene.replay(1, &[]), NONE);
    scene.source = source;
    scene.task.reassign();
    assert_eq!(scene.replay(1, &[]), [1]);
}

#[test]
fn a_resend_reaches_the_handler_only_with_the_later_records_of_its_key() {
    for mode in [OrderMode::Key, OrderMode::Strict] {
        let mut policy = parking();
        policy.order.mode = mode;
        let mut scene = Scene::with(policy);
        for _ in 0..3 {
            scene.sends(done());
        }
        assert_eq!(scene.resend(0, &[]), NONE);
        assert_eq!(scene.resend(0, &[("sent-through", "1")]), NONE);
        assert_eq!(scene.resend(0, &[("sent-through", "2")]), [0]);
        assert_eq!(scene.sends(done()), [3]);
        assert_eq!(scene.resend(1, &[("sent-through", "2")]), NONE);
        assert_eq!(scene.resend(3, &[]), [3]);
    }
}

#[test]
fn a_rejected_record_during_a_resend_does_not_leave_its_key_at_the_older_record() {
    let mut scene = Scene::new();
    for _ in 0..2 {
        scene.sends(done());
    }
    assert_eq!(scene.resend(0, &[("sent-through", "1")]), [0]);
    assert_eq!(scene.sends(fails(Class::Permanent)), [2]);
    assert_eq!(scene.resend(1, &[]), [1]);
}

#[test]
fn a_success_whose_output_is_refused_is_overtaken_by_the_record_that_was_called_after_it() {
    for (later, expected) in [(0, vec![0]), (1, vec![])] {
        let mut scene = Scene::new();
        for _ in 0..=later {
            scene.arrives();
            scene.task.worker.answer(done());
        }
        scene.task.worker.wait(100);
        scene.task.refuse_the_output();
        scene.calls(done());
        assert_eq!(scene.replay(0, &[]), expected);
    }
}

#[test]
fn a_tail_is_deleted_when_its_cases_have_expired() {
    let mut policy = parking();
    policy.dead_letters.retention = Duration::from_secs(60);
    policy.dead_letters.open_cases_expire = true;
    let mut scene = Scene::with(policy);
    scene.sends(fails(Class::Permanent));
    assert_eq!(scene.task.keys().tails.len(), 1);
    scene.task.worker.wait(3_600_000);
    scene.calls(done());
    assert!(scene.task.keys().tails.is_empty());
}

#[test]
fn the_tail_of_an_open_case_outlasts_the_retention() {
    let mut policy = parking();
    policy.dead_letters.retention = Duration::from_secs(60);
    let mut scene = Scene::with(policy);
    scene.sends(fails(Class::Permanent));
    scene.task.worker.wait(3_600_000);
    scene.calls(done());
    assert_eq!(scene.task.keys().tails.len(), 1);
}
