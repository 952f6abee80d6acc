//! `forget-after`: which keys go, and everything that may happen to a key between the sweep and the commit of its tombstone.

use super::guarding::{Guarding, contiguous, echo, guarded, latest, versioned, word};
use super::*;
use redrive_core::expiry::{ExpiryFilter, ExpiryScan};
use redrive_core::policy::{Equal, Latest};

const AGE: u64 = 100_000;

/// Version 10 of the key was applied so long ago, and a sweep is asked for.
fn aged(mut policy: Policy, millis: u64) -> Guarding {
    policy.order.forget_after = Some(Duration::from_millis(AGE));
    let mut guarding = Guarding::new(policy);
    guarding.apply(10);
    guarding.worker.wait(millis);
    guarding
}

impl Guarding {
    fn asked_sweep(&mut self) -> Option<Box<ExpiryScan>> {
        match self
            .worker
            .others
            .extract_if(.., |action| matches!(action, Action::Sweep(_)))
            .next()?
        {
            Action::Sweep(sweep) => Some(sweep),
            _ => None,
        }
    }

    /// The answer to the pass that is asked for, by the log as it is now.
    fn pass(&mut self, backlog: &[Timestamp], room: usize) -> Event {
        let sweep = self.asked_sweep().unwrap();
        let mut sieve = ExpiryFilter::new(&sweep, backlog, room);
        for (offset, write) in (0..)
            .map(Offset)
            .zip(&self.state)
            .filter(|(at, _)| *at >= sweep.from)
        {
            sieve.take(offset, write.key.as_deref(), write.value.as_deref());
        }
        Event::Swept {
            partition: P,
            epoch: sweep.epoch,
            found: sieve.end(),
        }
    }

    /// Reads the log, lets something happen, and answers.
    fn sweep(&mut self, meanwhile: impl FnOnce(&mut Self)) {
        let found = self.pass(&[], usize::MAX);
        meanwhile(self);
        self.worker.tell(found);
    }

    fn handles(&mut self, version: i64, value: &str) -> &'static str {
        self.arrives(version, Some(value));
        self.run(echo);
        word(self.fates.last().unwrap())
    }

    /// How many keys each transaction has forgotten, once everything is committed.
    fn forgotten(&mut self) -> Vec<usize> {
        self.commit_all();
        let keys = |report: &Report| match report {
            Report::Forgotten { keys, .. } => Some(*keys),
            _ => None,
        };
        self.reports.iter().filter_map(keys).collect()
    }
}

#[test]
fn a_key_is_forgotten_after_its_time_and_not_before() {
    for (age, applied, verdict) in [(AGE - 1, Some(10), "STALE"), (AGE, None, "APPLIED")] {
        let mut guarding = aged(guarded(latest()), age);
        guarding.sweep(|_| {});
        guarding.commit_all();
        assert_eq!(
            (guarding.applied(), guarding.handles(9, "nine")),
            (applied, verdict)
        );
    }
}

#[test]
fn a_sweep_follows_a_take_over_one_at_a_time_and_only_where_keys_are_forgotten() {
    let mut guarding = aged(guarded(latest()), 5_000);
    assert!(guarding.asked_sweep().is_some());
    guarding.worker.wait(AGE);
    assert_eq!(guarding.asked_sweep(), None);
    guarding.policy.order.forget_after = None;
    guarding.take_over();
    guarding.worker.wait(AGE);
    assert_eq!(guarding.asked_sweep(), None);
}

#[test]
fn stale_records_and_duplicates_do_not_keep_a_key() {
    let mut guarding = aged(guarded(latest()), AGE);
    assert_eq!(
        [
            guarding.handles(9, "nine"),
            guarding.handles(10, "value-10")
        ],
        ["STALE", "DUPLICATE"]
    );
    guarding.sweep(|_| {});
    assert_eq!(guarding.forgotten(), [1]);
}

#[test]
fn a_key_does_not_age_beyond_the_oldest_record_that_has_no_fate() {
    let mut guarding = aged(guarded(latest()), 2 * AGE);
    let found = guarding.pass(
        &[guarding.worker.now().wall, Timestamp::from_millis(WALL + 1)],
        usize::MAX,
    );
    guarding.worker.tell(found);
    assert!(guarding.forgotten().is_empty());
}

#[test]
fn a_key_stays_that_has_gone_on_since_it_was_found() {
    let mut guarding = aged(guarded(latest()), AGE);
    guarding.sweep(|guarding| guarding.apply(11));
    assert!(guarding.forgotten().is_empty());
}

#[test]
fn a_key_stays_whose_version_and_value_were_applied_again_since_it_was_found() {
    let mut guarding = aged(
        guarded(Latest {
            equal: Equal::Apply,
            ..latest()
        }),
        AGE,
    );
    guarding.sweep(|guarding| {
        assert_eq!(
            ["other", "value-10"].map(|value| guarding.handles(10, value)),
            ["APPLIED"; 2]
        )
    });
    assert!(guarding.forgotten().is_empty());
}

#[test]
fn a_key_that_has_come_back_is_not_forgotten_for_its_old_entry() {
    let mut guarding = aged(guarded(latest()), AGE);
    guarding.sweep(|_| {});
    guarding.commit_all();
    guarding.apply(10);
    guarding.worker.wait(AGE / 10);
    guarding.sweep(|_| {});
    assert_eq!(
        (guarding.forgotten(), guarding.applied()),
        (vec![1], Some(10))
    );
}

#[test]
fn a_key_stays_of_which_a_record_is_with_the_handler() {
    let mut guarding = aged(guarded(latest()), AGE);
    guarding.sweep(|guarding| guarding.arrives(11, None));
    assert!(guarding.forgotten().is_empty());
}

#[test]
fn a_key_stays_of_which_an_effect_is_settled_and_not_committed() {
    let mut guarding = aged(guarded(latest()), AGE);
    guarding.sweep(|guarding| {
        guarding.arrives(11, None);
        guarding.worker.answer(done());
        guarding.worker.end(passing());
    });
    assert_eq!(
        (guarding.forgotten(), guarding.applied()),
        (vec![], Some(11))
    );
}

#[test]
fn a_key_stays_of_which_a_record_waits_in_a_tier_or_is_held() {
    for version in [11, 12] {
        let mut guarding = aged(contiguous(3_600), AGE);
        guarding.arrives(version, None);
        guarding.run(|_| fails(Class::Transient));
        guarding.sweep(|_| {});
        assert!(guarding.forgotten().is_empty(), "{version}");
    }
}

#[test]
fn a_record_that_arrives_behind_the_tombstone_is_judged_by_what_becomes_of_that() {
    for (result, verdict) in [
        (TransactionResult::Committed, "APPLIED"),
        (passing(), "DEFERRED"),
    ] {
        let mut guarding = aged(contiguous(3_600), AGE);
        guarding.sweep(|_| {});
        guarding.arrives(12, None);
        guarding.worker.end(result);
        guarding.run(echo);
        assert_eq!(
            guarding.fates.iter().map(word).collect::<Vec<_>>(),
            [verdict]
        );
    }
}

#[test]
fn an_aborted_tombstone_is_left_to_the_next_sweep() {
    let mut guarding = aged(guarded(latest()), AGE);
    guarding.sweep(|_| {});
    guarding.worker.end(passing());
    assert_eq!(guarding.handles(9, "nine"), "STALE");
    guarding.worker.wait(AGE / 10);
    guarding.sweep(|_| {});
    assert_eq!(guarding.forgotten(), [1]);
}

#[test]
fn what_was_found_for_a_task_that_was_lost_since_forgets_nothing() {
    let mut guarding = aged(guarded(latest()), AGE);
    guarding.sweep(|guarding| {
        guarding.worker.tell(Event::Assigned(vec![P]));
        let lanes = guarding
            .offsets
            .values()
            .copied()
            .map(LaneStart::Committed)
            .collect();
        let keys = Some(Box::new(guarding.keys()));
        let found = Restored {
            mark: None,
            founding: InitialPartitionCount(1),
            lanes,
            topics: Vec::new(),
            keys,
            ..Restored::default()
        };
        guarding.worker.tell(Event::Restored {
            partition: P,
            epoch: guarding.worker.epoch(),
            found: Box::new(found),
        });
        guarding.worker.wait(5_000);
    });
    assert!(guarding.forgotten().is_empty());
}

#[test]
fn many_keys_go_in_several_passes_and_transactions() {
    let mut guarding = aged(guarded(latest()), 0);
    let of = |offset| Record {
        key: Some(format!("{offset:020}").into()),
        ..versioned(offset, 1, None)
    };
    guarding
        .worker
        .fetch(Lane::Source, (1..1_500).map(of).collect());
    guarding.run(echo);
    guarding.worker.wait(AGE);
    for _ in 0..2 {
        let found = guarding.pass(&[], 120_000);
        guarding.worker.tell(found);
        guarding.commit_all();
    }
    assert_eq!(
        (guarding.forgotten(), guarding.asked_sweep()),
        (vec![1_000, 201, 299], None)
    );
    assert!(guarding.versions().is_empty());
}
