//! `forget-after`: which keys expire, and what can happen to a key between the scan and the commit
//! of its tombstone.

use super::guard_fixture::{GuardFixture, contiguous, echo, guarded, latest, versioned, word};
use super::*;
use redrive_core::config::policy::{Equal, Latest};
use redrive_core::state::expiry::ExpiryScan;
use redrive_core::worker::read::{ExpiredKeys, RestoredTask};

const AGE: u64 = 100_000;

/// Version 10 of the key was applied this long ago, and a scan is requested.
fn aged(mut policy: Policy, millis: u64) -> GuardFixture {
    policy.order.forget_after = Some(Duration::from_millis(AGE));
    let mut fixture = GuardFixture::new(policy);
    fixture.apply(10);
    fixture.worker.wait(millis);
    fixture
}

impl GuardFixture {
    fn requested_scan(&mut self) -> Option<Box<ExpiryScan>> {
        match self
            .worker
            .others
            .extract_if(.., |action| matches!(action, Output::ScanExpiry(_)))
            .next()?
        {
            Output::ScanExpiry(sweep) => Some(sweep),
            _ => None,
        }
    }

    /// The result of the requested pass, from the current state topic.
    fn pass(&mut self, backlog: &[Timestamp], room: usize) -> Input {
        let sweep = self.requested_scan().unwrap();
        let mut sieve = sweep.filter(backlog, room);
        for (offset, write) in (0..)
            .map(Offset)
            .zip(&self.state)
            .filter(|(at, _)| *at >= sweep.from)
        {
            sieve.take(offset, write.key.as_deref(), write.value.as_deref());
        }
        Input::ExpiryScanned(ExpiredKeys {
            partition: P,
            epoch: sweep.epoch,
            found: sieve.end(),
        })
    }

    /// Scans the state topic, runs `meanwhile`, and delivers the result.
    pub(super) fn sweep(&mut self, meanwhile: impl FnOnce(&mut Self)) {
        let found = self.pass(&[], usize::MAX);
        meanwhile(self);
        self.worker.handle(found);
    }

    fn handles(&mut self, version: i64, value: &str) -> &'static str {
        self.arrives(version, Some(value));
        self.run(echo);
        word(self.fates.last().unwrap())
    }

    /// Commits everything, and returns how many keys each transaction has deleted.
    pub(super) fn forgotten(&mut self) -> Vec<usize> {
        self.commit_all();
        let keys = |report: &Report| match report {
            Report::KeysExpired { keys, .. } => Some(*keys),
            _ => None,
        };
        self.reports.iter().filter_map(keys).collect()
    }
}

#[test]
fn a_key_expires_after_forget_after_and_not_before() {
    for (age, applied, verdict) in [(AGE - 1, Some(10), "STALE"), (AGE, None, "APPLIED")] {
        let mut fixture = aged(guarded(latest()), age);
        fixture.sweep(|_| {});
        fixture.commit_all();
        assert_eq!(
            (fixture.applied(), fixture.handles(9, "nine")),
            (applied, verdict)
        );
    }
}

#[test]
fn scans_start_after_a_restore_run_one_at_a_time_and_need_forget_after() {
    let mut fixture = aged(guarded(latest()), 5_000);
    assert!(fixture.requested_scan().is_some());
    fixture.worker.wait(AGE);
    assert_eq!(fixture.requested_scan(), None);
    fixture.policy.order.forget_after = None;
    fixture.reassign();
    fixture.worker.wait(AGE);
    assert_eq!(fixture.requested_scan(), None);
}

#[test]
fn stale_records_and_duplicates_do_not_renew_a_key() {
    let mut fixture = aged(guarded(latest()), AGE);
    assert_eq!(
        [fixture.handles(9, "nine"), fixture.handles(10, "value-10")],
        ["STALE", "DUPLICATE"]
    );
    fixture.sweep(|_| {});
    assert_eq!(fixture.forgotten(), [1]);
}

#[test]
fn a_key_does_not_age_beyond_the_oldest_uncommitted_record() {
    let mut fixture = aged(guarded(latest()), 2 * AGE);
    let found = fixture.pass(
        &[fixture.worker.now().wall, Timestamp::from_millis(WALL + 1)],
        usize::MAX,
    );
    fixture.worker.handle(found);
    assert!(fixture.forgotten().is_empty());
}

#[test]
fn a_key_that_has_advanced_since_the_scan_is_kept() {
    let mut fixture = aged(guarded(latest()), AGE);
    fixture.sweep(|fixture| fixture.apply(11));
    assert!(fixture.forgotten().is_empty());
}

#[test]
fn a_key_whose_version_was_applied_again_since_the_scan_is_kept() {
    let mut fixture = aged(
        guarded(Latest {
            equal: Equal::Apply,
            ..latest()
        }),
        AGE,
    );
    fixture.sweep(|fixture| {
        assert_eq!(
            ["other", "value-10"].map(|value| fixture.handles(10, value)),
            ["APPLIED"; 2]
        )
    });
    assert!(fixture.forgotten().is_empty());
}

#[test]
fn a_recreated_key_does_not_expire_for_its_old_entry() {
    let mut fixture = aged(guarded(latest()), AGE);
    fixture.sweep(|_| {});
    fixture.commit_all();
    fixture.apply(10);
    fixture.worker.wait(AGE / 10);
    fixture.sweep(|_| {});
    assert_eq!(
        (fixture.forgotten(), fixture.applied()),
        (vec![1], Some(10))
    );
}

#[test]
fn a_key_with_a_call_in_flight_is_kept() {
    let mut fixture = aged(guarded(latest()), AGE);
    fixture.sweep(|fixture| fixture.arrives(11, None));
    assert!(fixture.forgotten().is_empty());
}

#[test]
fn a_key_with_an_uncommitted_effect_is_kept() {
    let mut fixture = aged(guarded(latest()), AGE);
    fixture.sweep(|fixture| {
        fixture.arrives(11, None);
        fixture.worker.answer(done());
        fixture.worker.end(passing());
    });
    assert_eq!((fixture.forgotten(), fixture.applied()), (vec![], Some(11)));
}

#[test]
fn a_key_with_a_retry_or_a_held_record_is_kept() {
    for version in [11, 12] {
        let mut fixture = aged(contiguous(3_600), AGE);
        fixture.arrives(version, None);
        fixture.run(|_| fails(Class::Transient));
        fixture.sweep(|_| {});
        assert!(fixture.forgotten().is_empty(), "{version}");
    }
}

#[test]
fn a_record_that_arrives_after_a_tombstone_is_evaluated_once_its_result_is_known() {
    for (result, verdict) in [
        (TransactionResult::Committed, "APPLIED"),
        (passing(), "DEFERRED"),
    ] {
        let mut fixture = aged(contiguous(3_600), AGE);
        fixture.sweep(|_| {});
        fixture.arrives(12, None);
        fixture.worker.end(result);
        fixture.run(echo);
        assert_eq!(
            fixture.fates.iter().map(word).collect::<Vec<_>>(),
            [verdict]
        );
    }
}

#[test]
fn an_aborted_tombstone_is_left_to_the_next_scan() {
    let mut fixture = aged(guarded(latest()), AGE);
    fixture.sweep(|_| {});
    fixture.worker.end(passing());
    assert_eq!(fixture.handles(9, "nine"), "STALE");
    fixture.worker.wait(AGE / 10);
    fixture.sweep(|_| {});
    assert_eq!(fixture.forgotten(), [1]);
}

#[test]
fn the_scan_result_of_a_lost_task_expires_nothing() {
    let mut fixture = aged(guarded(latest()), AGE);
    fixture.sweep(|fixture| {
        fixture.worker.handle(Input::Assigned(vec![P]));
        let lanes = fixture
            .offsets
            .values()
            .copied()
            .map(LaneStart::Committed)
            .collect();
        let keys = Some(Box::new(fixture.keys()));
        let found = Restored {
            mark: None,
            initial_partitions: InitialPartitionCount(1),
            lanes,
            topics: Vec::new(),
            keys,
            ..Restored::default()
        };
        fixture.worker.handle(Input::Restored(RestoredTask {
            partition: P,
            epoch: fixture.worker.epoch(),
            found: Box::new(found),
        }));
        fixture.worker.wait(5_000);
    });
    assert!(fixture.forgotten().is_empty());
}

#[test]
fn many_keys_expire_in_several_passes_and_transactions() {
    let mut fixture = aged(guarded(latest()), 0);
    let of = |offset| Record {
        key: Some(format!("{offset:020}").into()),
        ..versioned(offset, 1, None)
    };
    fixture
        .worker
        .fetch(Lane::Source, (1..1_500).map(of).collect());
    fixture.run(echo);
    fixture.worker.wait(AGE);
    for _ in 0..2 {
        let found = fixture.pass(&[], 120_000);
        fixture.worker.handle(found);
        fixture.commit_all();
    }
    assert_eq!(
        (fixture.forgotten(), fixture.requested_scan()),
        (vec![1_000, 201, 299], None)
    );
    assert!(fixture.versions().is_empty());
}

#[test]
fn a_key_expires_with_its_attempted_versions_counted_from_the_last_attempt() {
    for is_applied in [true, false] {
        let mut fixture = aged(guarded(latest()), AGE);
        if !is_applied {
            fixture.state.clear();
            fixture.reassign();
            fixture.worker.wait(5_000);
        }
        fixture.sweep(|fixture| drop(fixture.sends(20, fails(Class::Unknown))));
        assert!(fixture.forgotten().is_empty());
        fixture.worker.wait(AGE);
        fixture.sweep(|_| {});
        assert_eq!(fixture.forgotten(), [1]);
        assert_eq!(fixture.keys().latest, Some(Default::default()));
        assert_eq!(fixture.handles(9, "nine"), "APPLIED");
    }
}
