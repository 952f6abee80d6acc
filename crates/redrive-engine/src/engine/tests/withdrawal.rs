//! Retries that are withdrawn from their tiers are handled at once or never, and at most once.

use super::cases::{refusal, request, step_summaries, with_dead_letter};
use super::deployment::Deployment;
use super::replay::{results, send};
use super::*;
use redrive_core::config::policy::UnknownOutcome;
use redrive_core::failure::outcome::VerifyResult;
use redrive_core::operator::control::Command;
use redrive_core::worker::read::FoundRecord;

fn expedite(offset: i64) -> Command {
    Command::Expedite {
        lane: "retry.1m".to_owned(),
        offset: Offset(offset),
    }
}

fn cancel(offset: i64) -> Command {
    Command::Cancel {
        lane: "retry.1m".to_owned(),
        offset: Offset(offset),
    }
}

/// Three records wait for a minute, and the handler is fixed.
fn three_waiting(policy: Policy) -> Deployment {
    let mut deployment = Deployment::new(once(policy), 1);
    deployment.answers(fails(Class::Transient));
    deployment.send(3);
    deployment.run(200);
    deployment.answers(done());
    deployment.calls.clear();
    deployment
}

/// The source offsets and attempts of the executions.
fn executed(deployment: &Deployment) -> Vec<(i64, u32)> {
    let calls = deployment.calls.iter().filter(|call| !call.asks);
    calls
        .map(|call| {
            (
                call.delivery.envelope.origin.offset.0,
                call.delivery.attempt,
            )
        })
        .collect()
}

#[test]
fn an_expedited_record_is_handled_at_once_and_the_next_owner_skips_it() {
    let mut deployment = three_waiting(policy(&[60]));
    assert_eq!(refusal(&mut deployment, "ada", expedite(1)), None);
    assert_eq!(executed(&deployment), [(1, 2)]);
    deployment.restart();
    deployment.run(200_000);
    assert_eq!(executed(&deployment), [(1, 2), (0, 2), (2, 2)]);
    let ended = deployment
        .to(Target::State)
        .iter()
        .filter(|write| write.value.is_none())
        .count();
    assert_eq!(
        (ended, deployment.marks[&P].has_withdrawals),
        (1, false),
        "its note is gone"
    );
}

#[test]
fn a_cancelled_record_is_never_handled_and_is_a_dead_letter_with_a_closed_case() {
    let mut deployment = three_waiting(policy(&[60]));
    assert_eq!(refusal(&mut deployment, "ada", cancel(0)), None);
    deployment.run(200_000);
    assert_eq!(executed(&deployment), [(1, 2), (2, 2)]);
    let said =
        ["reason", "detail", "case"].map(|name| deployment.header_values(Target::DeadLetter, name));
    assert_eq!(
        said,
        [["cancelled"], ["cancelled by `ada`"], ["orders/0/0#1"]]
    );
    assert_eq!(step_summaries(&deployment.written), ["#1 1 cancelled"]);
}

#[test]
fn a_withdrawn_in_flight_or_missing_record_cannot_be_withdrawn() {
    let mut deployment = three_waiting(policy(&[60]));
    refusal(&mut deployment, "ada", expedite(1));
    assert!(
        refusal(&mut deployment, "ada", cancel(1))
            .unwrap()
            .starts_with("too late: it was expedited")
    );
    assert_eq!(
        refusal(&mut deployment, "ada", cancel(3)).unwrap(),
        "`retry.1m` has no record at `3`"
    );
    let replay = Command::Cancel {
        lane: "replay".to_owned(),
        offset: Offset(0),
    };
    assert_eq!(
        refusal(&mut deployment, "ada", replay).unwrap(),
        "there is no tier `replay`"
    );
    deployment.takes = 10_000;
    deployment.run(60_000);
    assert!(
        refusal(&mut deployment, "ada", cancel(2))
            .unwrap()
            .starts_with("too late: it was handled")
    );
    assert_eq!(deployment.to(Target::Replay).len(), 1);
}

#[test]
fn a_tier_does_not_skip_a_record_for_an_uncommitted_request() {
    let mut worker = Worker::running(policy(&[60]));
    let tier = Lane::Tier(TierIndex(0));
    worker.checkpoint_only = EndedBy::Fixture;
    worker.fetch(tier, vec![waiting(0, 60_000)]);
    worker.wait(59_900);
    worker.fetch(Lane::Control, vec![request(0, "ada", cancel(0))]);
    let at = DeliveryId {
        partition: P,
        epoch: worker.epoch(),
        lane: tier,
        offset: Offset(0),
    };
    worker.handle(Input::RecordRead(FoundRecord {
        at,
        record: Some(Box::new(waiting(0, 60_000))),
    }));
    worker.end(TransactionResult::Aborted(AbortCause::Unwritable {
        target: Target::Replay,
        detail: String::new(),
    }));
    worker.wait(900);
    assert!(worker.transactions.is_empty() && worker.deliveries.is_empty());
    worker.wait(100);
    worker.end(TransactionResult::Committed);
    worker.wait(10);
    assert!(
        worker.end(TransactionResult::Committed).tasks[0]
            .offsets
            .contains(&(tier, Offset(1)))
    );
    assert!(worker.deliveries.is_empty());
}

#[test]
fn a_replay_gets_a_receipt_when_its_record_is_cancelled() {
    let mut deployment = with_dead_letter(policy(&[60]));
    deployment.answers(fails(Class::Transient));
    send(&mut deployment, "a", &[]);
    deployment.run(200);
    refusal(&mut deployment, "ada", cancel(0));
    assert_eq!(results(&deployment.written, "a"), ["waiting", "failed"]);
    assert_eq!(
        step_summaries(&deployment.written)[2..],
        ["#2 1 cancelled", "#1 3 failed"]
    );
}

#[test]
fn an_expedited_record_that_an_earlier_owner_may_have_executed_is_verified_first() {
    let mut deployment = three_waiting(Policy {
        unknown: UnknownOutcome::Verify,
        ..policy(&[60])
    });
    deployment.takes = 10_000;
    deployment.run(61_000);
    assert_eq!(executed(&deployment).len(), 3);
    deployment.append(P, Lane::Control, request(0, "ada", expedite(1)));
    deployment
        .findings
        .extend([done(), done(), done()].map(VerifyResult::Applied));
    deployment.takes = 1;
    deployment.restart();
    deployment.run(1_000);
    assert_eq!(
        (
            deployment.to(Target::Replay).len(),
            deployment.to(Target::Output).len()
        ),
        (1, 3)
    );
    assert_eq!(executed(&deployment).len(), 3);
}

#[test]
fn a_withdrawal_survives_an_owner_that_lacks_its_tier() {
    let mut deployment = three_waiting(policy(&[60]));
    refusal(&mut deployment, "ada", expedite(1));
    let whole = std::mem::replace(&mut deployment.policy, policy(&[]));
    deployment.restart();
    deployment.send(1);
    deployment.run(200);
    deployment.policy = whole;
    deployment.restart();
    deployment.run(200_000);
    assert_eq!(executed(&deployment), [(1, 2), (3, 1), (0, 2), (2, 2)]);
}

#[test]
fn a_tier_passes_withdrawn_records_before_they_are_due_and_stops_at_a_waiting_one() {
    for command in [Command::Resume, Command::Pause] {
        let mut deployment = three_waiting(policy(&[60]));
        deployment.ask(command);
        deployment.ask(cancel(0));
        deployment.ask(cancel(2));
        deployment.run(200);
        let head = |deployment: &Deployment| {
            let mut heads = deployment.status().heads.into_iter();
            let head = heads.find(|(lane, _)| *lane == Lane::Tier(TierIndex(0)));
            head.map(|(_, head)| head.offset)
        };
        assert_eq!(head(&deployment), Some(Offset(1)));
        assert_eq!(refusal(&mut deployment, "ada", cancel(1)), None);
        assert_eq!((head(&deployment), executed(&deployment)), (None, vec![]));
    }
}

#[test]
fn a_paused_tier_with_withdrawals_admits_no_due_record() {
    let mut deployment = three_waiting(policy(&[60]));
    deployment.ask(Command::Pause);
    deployment.ask(cancel(1));
    deployment.run(200_000);
    assert_eq!(refusal(&mut deployment, "ada", cancel(0)), None);
}

#[test]
fn one_lookup_and_one_transaction_serve_the_requests_for_consecutive_records() {
    let mut worker = Worker::running(policy(&[60]));
    let requests = (0..8).map(|at| request(at, "ada", expedite(at)));
    worker.fetch(Lane::Control, requests.collect());
    for offset in (0..8).rev() {
        let at = DeliveryId {
            partition: P,
            epoch: worker.epoch(),
            lane: Lane::Tier(TierIndex(0)),
            offset: Offset(offset),
        };
        let record = Some(Box::new(waiting(offset, 60_000)));
        worker.handle(Input::RecordRead(FoundRecord { at, record }));
    }
    let is_lookup = |action: &&Output| matches!(action, Output::ReadRecord(_));
    assert_eq!(worker.others.iter().filter(is_lookup).count(), 1);
    assert_eq!(worker.end(TransactionResult::Committed).records, 8);
}

#[test]
fn queued_expedite_requests_share_transactions() {
    let mut policy = once(policy(&[60]));
    policy.flow.window = 100;
    let mut deployment = Deployment::new(policy, 1);
    deployment.answers(fails(Class::Transient));
    deployment.send(400);
    deployment.run(1_000);
    // In a pause, only requests are committed.
    deployment.ask(Command::Pause);
    deployment.run(1_000);
    let before = deployment.marks[&P].sequence.0;

    deployment.commit_takes = 10;
    deployment.lookup_ahead = 400;
    for offset in 0..400 {
        deployment.append(P, Lane::Control, request(offset, "ada", expedite(offset)));
    }
    deployment.run(1_000);

    assert_eq!(deployment.to(Target::Replay).len(), 400);
    // The open transaction and the next one share the window, so 100 requests take about two.
    let transactions = deployment.marks[&P].sequence.0 - before;
    assert!(transactions <= 9, "{transactions} transactions");
}
