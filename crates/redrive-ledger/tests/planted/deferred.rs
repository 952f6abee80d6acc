//! Records that are deferred between two executions of their first attempt, which then has no copy.

use redrive_ledger::{Kind, Role};

use crate::planted;
use crate::run::{BROKEN, FIRST_TRY, Run};

/// The findings after a change, with and without an entry that stores the record after one attempt.
fn with_and_without_entry(origin: (i32, i64), change: fn(&mut Run)) -> (Vec<Kind>, Vec<Kind>) {
    let with_entry = planted(|run| {
        change(run);
        run.store(origin, 1, 95);
    });
    (with_entry, planted(change))
}

#[test]
fn a_stored_entry_accounts_for_the_first_attempt_before_an_output() {
    let kinds = with_and_without_entry((0, 0), |run| {
        run.start(FIRST_TRY, 2, None, 96);
        run.record(Role::Output, "first try").timestamp = 97;
    });
    assert_eq!(kinds, (vec![], vec![Kind::AttemptGap]));
}

#[test]
fn a_stored_entry_accounts_for_the_first_attempt_before_a_dead_letter() {
    let kinds = with_and_without_entry((1, 0), |run| {
        run.start(BROKEN, 2, None, 96);
        run.set(Role::DeadLetter, "broken", "redrive-attempt", "2");
    });
    assert_eq!(kinds, (vec![], vec![Kind::AttemptGap]));
}

#[test]
fn a_stored_entry_accounts_for_the_first_attempt_before_a_copy() {
    let kinds = with_and_without_entry((0, 1), |run| {
        run.history.starts = None;
        run.set(Role::Tier(0), "fails once", "redrive-attempt", "2");
    });
    assert_eq!(kinds, (vec![], vec![Kind::AttemptGap]));
}

#[test]
fn a_retry_that_is_stored_after_its_copy_has_used_one_attempt() {
    assert_eq!(planted(|run| run.store((0, 1), 1, 5_101)), []);
}

#[test]
fn an_entry_of_another_record_or_attempt_leaves_the_gap() {
    for (origin, attempt) in [((0, 1), 1), ((0, 0), 0), ((0, 0), 2)] {
        let kinds = planted(|run| {
            run.store(origin, attempt, 52);
            run.start(FIRST_TRY, 2, None, 55);
        });
        assert_eq!(kinds, [Kind::AttemptGap], "{origin:?} {attempt}");
    }
}

#[test]
fn a_stored_record_with_a_call_too_few_or_too_many_has_a_gap() {
    assert_eq!(planted(|run| run.store((0, 0), 1, 52)), [Kind::AttemptGap]);
    let kinds = planted(|run| {
        run.store((0, 0), 1, 52);
        run.start(FIRST_TRY, 2, None, 55);
        run.start(FIRST_TRY, 3, None, 57);
    });
    assert_eq!(kinds, [Kind::AttemptGap]);
}
