//! The work for each record of a backlog that has built up during an outage.

use std::sync::atomic::Ordering;

use super::deployment::{Deployment, failure};
use super::guard_fixture::parking;
use super::tenants::task;
use super::*;

const RECORDS: usize = 2_000;

/// Returns how many records were deferred, and how often the drain has looked up a record's key.
fn drain(mut policy: Policy, keys: usize) -> (usize, usize) {
    policy.limits.breaker = Some(Default::default());
    policy.concurrency = Some(8);
    policy.flow.batch = 100;
    policy.out_of_order.queued = 1_000;
    policy.deferral.long_queue = 2;
    let mut deployment = Deployment::new(policy, 1);
    deployment.has_state_topic = true;
    deployment.restart();
    for number in 0..RECORDS {
        deployment.append(P, Lane::Source, record(0, &(number % keys).to_string()));
    }
    deployment.answers(Outcome::Failed(failure(Cause::NotSent)));
    deployment.run(8_000);
    let deferred = task(&mut deployment.worker).deferral.stored().len();

    let lookups = |deployment: &mut Deployment| {
        let order = &task(&mut deployment.worker).order;
        order.lookups.swap(0, Ordering::Relaxed)
    };
    lookups(&mut deployment);
    deployment.answers(done());
    deployment.run(60_000);
    let written = [Target::Output, Target::DeadLetter].map(|to| deployment.to(to).len());
    assert_eq!(written, [RECORDS, 0]);
    (deferred.try_into().unwrap(), lookups(&mut deployment))
}

#[test]
fn a_deferred_record_is_not_checked_again_while_its_key_is_busy() {
    for (policy, keys) in [(policy(&[5]), 4), (policy(&[5]), 200), (parking(), 200)] {
        let (deferred, lookups) = drain(policy, keys);
        assert!(deferred > RECORDS / 3, "{keys} keys: {deferred}");
        assert!(lookups < 8 * RECORDS, "{keys} keys: {lookups}");
    }
}
