//! Plans with a hot key whose queue is many windows long: it delays no other key, the calls beyond
//! it are in doubt after a crash, and records that are deleted beyond it are counted as lost.

use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::options::{CommitOrder, OutOfOrderLimits};
use redrive_core::config::policy::{HeldBounds, OrderKey, OrderMode, Policy, UnknownOutcome};
use redrive_core::worker::invariant::Invariant;

use super::coverage::Situation;
use super::failure_policy;
use super::offset_expiry::Shutdown;
use super::out_of_order::{self, CommitOrders, OutOfOrder, SlowCalls};

use super::plan::{Fault, Plan, WorkerFault};
use super::planted_bugs::Bug;
use super::run::{FailureKind, drive_plan};

/// A few quick calls of the record's own key, and a few transactions.
const MAX_DELAY: Duration = Duration::from_secs(2);

/// The hot key has many windows of records, and each of its calls takes up to 30 s.
fn plan(number: u64, order: CommitOrder) -> Plan {
    // Odd seeds have no poison pills.
    let plan = Plan::new(failure_policy::FIRST_SEED - 1 + out_of_order::FIRST_SEED + 2 * number);
    let mut policy = Policy {
        unknown: [UnknownOutcome::Retry, UnknownOutcome::Verify][number as usize % 2],
        handler_timeout: Duration::from_millis(100),
        concurrency: None,
        limits: Default::default(),
        ..Policy::clone(&plan.policy)
    };
    policy.flow.window = 16;
    policy.adaptive_window = false;
    policy.in_place.executions = 1;
    policy.order.key = OrderKey::Record;
    policy.order.held = HeldBounds::default();
    let out_of_order = plan.out_of_order.clone().map(|drawn| OutOfOrder {
        orders: CommitOrders::All(order),
        limits: OutOfOrderLimits::default(),
        memory_bytes: None,
        hot: 70,
        slow_calls: SlowCalls::OfHotKey,
        tail: Duration::from_secs(30),
        burst_period: Duration::from_secs(1),
        // The worker has joined by then.
        first_arrival: Duration::from_secs(10),
        undisturbed: true,
        max_delay: Some(MAX_DELAY),
        ..drawn
    });
    Plan {
        policy: Arc::new(policy),
        workers: 1,
        partitions: 1,
        records: 150,
        keys: 40,
        slow: 0,
        external_records: 0,
        faults: Vec::new(),
        requests: Vec::new(),
        out_of_order,
        ..plan
    }
}

/// With `verify`, all records arrive at once, and the fault fires before any has its fate.
fn interrupted(fault: Fault) -> Plan {
    let mut plan = plan(1, CommitOrder::Key);
    let policy = Arc::make_mut(&mut plan.policy);
    (policy.order, policy.identity, policy.due) = Default::default();
    policy.handler_timeout = Duration::from_secs(120);
    policy.failure.expires_after = None;
    policy.flow.window = 8;
    policy.adaptive_window = false;
    let calls = plan.out_of_order.as_mut().unwrap();
    calls.slow_calls = SlowCalls::Percent(100);
    calls.tail = Duration::from_secs(120);
    calls.burst_period = plan.faults_end;
    calls.max_delay = None;
    calls.hot = 90;
    plan.faults = vec![(calls.first_arrival + Duration::from_millis(400), fault)];
    plan
}

#[test]
fn calls_beyond_a_hot_key_are_verified_after_a_crash() {
    let strike = WorkerFault::Crash(Duration::ZERO);
    let plan = interrupted(Fault::Now { slot: 0, strike });
    if let Err(failure) = drive_plan(plan.clone(), None, None) {
        panic!("{failure}");
    }
    let failure = drive_plan(plan, Some(Bug::DoubtOfOneWindow), None).unwrap_err();
    assert_eq!(
        failure.kind,
        FailureKind::Broken(Invariant::NO_REPEAT_WITH_VERIFY)
    );
}

#[test]
fn released_records_above_the_committed_offset_are_verified_after_a_crash() {
    let plan = |seconds| {
        let strike = WorkerFault::Crash(Duration::ZERO);
        let mut plan = interrupted(Fault::Now { slot: 0, strike });
        let policy = Arc::make_mut(&mut plan.policy);
        policy.order.mode = OrderMode::Key;
        policy.handler_timeout = Duration::from_secs(2);
        let calls = plan.out_of_order.as_mut().unwrap();
        // Records arrive throughout, so that some are parked while a slow call keeps the offset back.
        calls.hot = 0;
        calls.slow_calls = SlowCalls::Percent(10);
        calls.burst_period = Duration::from_secs(1);
        plan.keys = 8;
        plan.faults[0].0 += Duration::from_secs(seconds);
        plan
    };
    for seconds in (5..65).step_by(5) {
        if let Err(failure) = drive_plan(plan(seconds), None, None) {
            panic!("{failure}");
        }
    }
}

#[test]
fn calls_beyond_a_hot_key_are_verified_after_the_offsets_expire() {
    let plan = interrupted(Fault::OffsetsExpire(Shutdown::Killed));
    let passed = drive_plan(plan, None, None).unwrap_or_else(|failure| panic!("{failure}"));
    assert!(
        passed
            .reached
            .contains(&Situation::OutOfOrder("expired with exact checkpoints"))
    );
}

#[test]
fn records_deleted_above_an_unfinished_one_are_counted_once() {
    let mut plan = interrupted(Fault::Retention);
    // The reader stays close to the committed offset.
    Arc::make_mut(&mut plan.policy).flow.window = 4;
    let calls = plan.out_of_order.as_mut().unwrap();
    calls.hot = 20;
    calls.limits.queued = 1;
    let (first, fault) = plan.faults[0];
    plan.faults = (0..12)
        .map(|number| (first + Duration::from_secs(150) * number, fault))
        .collect();
    let passed = drive_plan(plan, None, None).unwrap_or_else(|failure| panic!("{failure}"));
    assert!(
        passed
            .reached
            .contains(&Situation::OutOfOrder("loss above a hole"))
    );
}

#[test]
fn a_slow_hot_key_does_not_delay_the_commits_of_other_keys() {
    for number in 0..16 {
        if let Err(failure) = drive_plan(plan(number, CommitOrder::Key), None, None) {
            panic!("{failure}");
        }
    }
}

#[test]
fn a_slow_hot_key_delays_other_keys_in_partition_order() {
    let failure = drive_plan(plan(0, CommitOrder::Partition), None, None).unwrap_err();
    assert_eq!(failure.kind, FailureKind::Delayed);
}
