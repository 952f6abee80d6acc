//! Tests that tiers are counted in records.

use super::after;
use crate::lag::report::{Accuracy, LaneLag};

/// Each record has its own transaction.
fn failures(records: usize, age: usize) -> String {
    vec![format!("write retry.1m 1 {age}, end retry.1m"); records].join(", ")
}

fn tier_after(steps: &str) -> LaneLag {
    after(steps).lag.lanes.remove(1)
}

#[test]
fn transaction_markers_are_not_counted_even_without_a_worker() {
    let tier = tier_after(&format!("stop, {}, wait 4", failures(30, 0)));
    assert_eq!((tier.numbers.waiting, tier.numbers.classic), (30, 60));
    assert_eq!((tier.retries, tier.waiting_records), (Some(30), Some(30)));
    assert_eq!(tier.numbers.waiting_accuracy, Accuracy::Exact);
}

#[test]
fn the_total_is_exact_and_its_parts_are_marked_while_some_records_are_due() {
    let steps = format!(
        "stop, {}, wait 40, {}, wait 30",
        failures(10, 0),
        failures(20, 0)
    );
    let LaneLag {
        numbers, retries, ..
    } = tier_after(&steps);
    assert_eq!((retries, numbers.due, numbers.waiting), (Some(30), 10, 20));
    let accuracies = [numbers.due_accuracy, numbers.waiting_accuracy];
    assert_eq!(accuracies, [Accuracy::Estimate; 2]);
}

#[test]
fn offsets_are_an_upper_bound_without_a_count_and_after_a_loss() {
    for (cause, offsets) in [("uncounted", 60), ("delete retry.1m 2", 58)] {
        let tier = tier_after(&format!("stop, {}, {cause}, wait 4", failures(30, 0)));
        assert_eq!((tier.retries, tier.numbers.waiting), (None, offsets));
        assert_eq!(tier.numbers.waiting_accuracy, Accuracy::AtMost);
    }
}

#[test]
fn polls_are_no_retries_with_or_without_a_count() {
    let steps = format!("jobs=25, {}, wait 4", failures(30, 0));
    let tier = tier_after(&steps);
    assert_eq!((tier.retries, tier.numbers.waiting), (Some(5), 5));
    assert_eq!(
        tier_after(&format!("uncounted, {steps}")).numbers.waiting,
        35
    );
}
