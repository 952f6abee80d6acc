//! The deferred records of tenants.

use super::*;
use redrive_core::config::tenant::Tenant;

pub(super) fn task(worker: &mut Worker) -> &mut Task {
    worker.engine.assignment.tasks.get_mut(P).unwrap()
}

pub(super) fn answer_loads(worker: &mut Worker) {
    while let Some(output) = worker.others.pop() {
        if let Output::LoadDeferred(mut load) = output {
            for offset in std::mem::take(&mut load.offsets) {
                load.add(record(offset.0, ""));
            }
            worker.handle(Input::DeferredLoaded(load));
        }
    }
}

#[test]
fn a_backlog_is_checked_at_each_turn_of_its_tenant_and_not_between_turns() {
    let mut worker = Worker::running(Policy {
        tenants: Some(Arc::default()),
        concurrency: Some(1),
        ..policy(&[5])
    });
    assert!(task(&mut worker).deferral.pause(Tenant::default()));
    worker.fetch(Lane::Source, (0..8).map(|at| record(at, "")).collect());
    while !worker.transactions.is_empty() {
        worker.end(TransactionResult::Committed);
    }
    assert!(worker.deliveries.is_empty());

    task(&mut worker).deferral.resume(&Tenant::default());
    answer_loads(&mut worker);
    assert!(task(&mut worker).deferral.has_loaded(&Tenant::default()));

    // No time passes and no transaction ends, because both would check all backlogs.
    for offset in 0..8 {
        assert!(task(&mut worker).deferral.is_idle(), "before {offset}");
        let call = worker.answer(done());
        assert_eq!(call.envelope.origin.offset, Offset(offset));
    }
}

#[test]
fn without_read_ahead_a_burst_is_deferred_without_waiting_for_the_commit_interval() {
    let mut worker = Worker::running(Policy {
        tenants: Some(Arc::default()),
        ..policy(&[5])
    });
    worker.fetch(Lane::Source, vec![record(0, "hangs")]);
    assert!(task(&mut worker).deferral.pause(Tenant::default()));
    worker.fetch(Lane::Source, (1..=100).map(|at| record(at, "")).collect());
    let mut sizes = Vec::new();
    while !worker.transactions.is_empty() {
        sizes.push(worker.end(TransactionResult::Committed).records);
    }
    assert_eq!(worker.deliveries.len(), 1);
    // The call has one of the source's 12 slots. The last record does not fill them, so it waits.
    assert_eq!(sizes, [11; 9]);
}
