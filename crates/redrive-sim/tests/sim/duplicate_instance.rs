//! Two running workers with the same transactional ids: exactly one exits, and the other does all
//! the work.

use std::ops::Range;

use super::plan::Plan;
use super::planted_bugs::Bug;
use super::run::{FailureKind, drive_plan};
use super::{SEEDS, SEEDS_PER_BUG, suite};

/// One seed runs for this many plain seeds.
const DIVISOR: u64 = 10;
const IN_GATE: u64 = 10;

/// The seeds are counted from 0.
fn assert_one_exits(numbers: Range<u64>) {
    for seed in numbers.map(|number| number + 1) {
        match drive_plan(Plan::twins(seed), None, None) {
            Ok(passed) => assert_eq!(passed.duplicates_exited, 1, "seed {seed}"),
            Err(failure) => panic!("{failure}"),
        }
    }
}

#[test]
fn exactly_one_duplicate_instance_exits_and_every_record_has_a_fate() {
    assert_one_exits(suite::selected(DIVISOR).unwrap_or(0..IN_GATE));
}

#[test]
fn fencing_the_duplicate_before_exiting_stops_both_workers() {
    let ended = |seed| drive_plan(Plan::twins(seed), Some(Bug::TwinTakesIdBack), None);
    let nobody_is_left =
        |seed| ended(seed).is_err_and(|failure| failure.kind == FailureKind::Stalled);
    assert!(
        (1..=SEEDS_PER_BUG).any(nobody_is_left),
        "the planted bug has no effect"
    );
}

#[test]
fn a_suspect_that_is_held_again_is_not_bisected() {
    if let Err(failure) = drive_plan(Plan::twins(317), None, None) {
        panic!("{failure}");
    }
}

mod full {
    use super::*;

    #[test]
    fn the_remaining_seeds_pass() {
        assert_one_exits(IN_GATE..SEEDS / DIVISOR);
    }
}
