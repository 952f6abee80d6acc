//! Plans with the smallest bounds of each order mode: three keys, a window of 2, and room for one or
//! three held records of a key. They have crashes, aborts, replays and both commit orders.

use std::sync::Arc;

use redrive_core::config::policy::OrderPolicy;

use super::model::Fate;
use super::plan::Plan;
use super::run::{Passed, drive_plan};
use super::versions::{rules, version_of};
use super::{operators, out_of_order};

/// The plans with operators and out-of-order commits whose order satisfies `has_mode`.
fn plans(has_mode: fn(&OrderPolicy) -> bool) -> impl Iterator<Item = Plan> {
    let seeds = operators::FIRST_SEED + out_of_order::FIRST_SEED - 1..;
    let plans = seeds
        .map(Plan::new)
        .filter(move |plan| has_mode(&plan.policy.order));
    plans.zip([1, 3, 1, 3]).map(|(mut plan, per_key)| {
        let policy = Arc::make_mut(&mut plan.policy);
        policy.flow.window = 2;
        policy.adaptive_window = false;
        policy.order.held.per_key = per_key;
        Plan {
            keys: 3,
            records: 20,
            update: None,
            ..plan
        }
    })
}

fn run(plan: Plan) -> Passed {
    let policy = Arc::clone(&plan.policy);
    let passed = drive_plan(plan, None, None).unwrap_or_else(|failure| panic!("{failure}"));
    passed.journal.check(&policy).unwrap();
    passed
}

/// Whether the results of a key are committed in another order than that of `version`.
fn has_late_result(plan: Plan, version: fn(&redrive_core::record::Record) -> Option<i64>) -> bool {
    let order = plan.policy.order.clone();
    let journal = run(plan).journal;
    let mut lines = journal.lines(&order);
    lines.any(|line| {
        let mut handled = journal.endings_of(&line);
        handled.retain(|ending| ending.fate == Fate::Handled);
        handled.sort_by_key(|ending| ending.call);
        !handled
            .iter()
            .filter_map(|ending| version(&journal.records[&ending.root]))
            .is_sorted()
    })
}

#[test]
fn a_late_retry_follows_a_later_record_without_a_guard() {
    let late = plans(|order| !order.keeps_state())
        .map(|plan| has_late_result(plan, |record| Some(record.offset.0)));
    assert!(late.filter(|is_late| *is_late).count() > 0);
}

#[test]
fn no_late_retry_lowers_the_version_under_latest() {
    assert!(!plans(|order| rules(order).is_some()).any(|plan| has_late_result(plan, version_of)));
}

#[test]
fn contiguous_versions_hold_with_the_smallest_bounds() {
    let mut plans = plans(|order| order.mode.is_contiguous());
    assert!(!plans.any(|plan| has_late_result(plan, version_of)));
}

#[test]
fn parked_records_keep_their_order_with_the_smallest_bounds() {
    for plan in plans(|order| order.parks()) {
        run(plan);
    }
}
