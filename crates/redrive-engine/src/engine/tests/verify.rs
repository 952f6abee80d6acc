//! Unknown outcomes: after a call without a result, and after a crash.

use super::cases::{CLAIM, change, close, refusal, request, with_dead_letter};
use super::deployment::*;
use super::guard_fixture::{GuardFixture, contiguous, echo, versioned};
use super::replay::{results, send};
use super::*;
use redrive_core::config::policy::UnknownOutcome;
use redrive_core::failure::outcome::VerifyResult::{self, NotApplied, Pending};
use redrive_core::operator::case::Change;

fn verifying(executions: u32) -> Deployment {
    let mut policy = Policy {
        unknown: UnknownOutcome::Verify,
        deadline: Duration::from_secs(18),
        ..policy(&[5])
    };
    policy.in_place.executions = executions;
    Deployment::new(policy, 1)
}

/// Executions as `x`, verifications as `?`, each with its attempt.
fn call_trace(calls: &[Call]) -> String {
    let word = |call: &Call| {
        format!(
            "{}{}",
            if call.asks { '?' } else { 'x' },
            call.delivery.attempt
        )
    };
    calls.iter().map(word).collect::<Vec<_>>().join(" ")
}

fn asked(calls: &[Call]) -> Vec<i64> {
    calls
        .iter()
        .filter(|call| call.asks)
        .map(|call| call.delivery.id.offset.0)
        .collect()
}

#[test]
fn every_verify_result_has_its_next_step() {
    let applied = || VerifyResult::Applied(done());
    let silent = || VerifyResult::NoAnswer(failure(Cause::status(400)));
    for (executions, findings, calls, dead) in [
        (1, vec![applied()], "x1 ?1", ""),
        (2, vec![NotApplied, applied()], "x1 ?1 x1 ?1", ""),
        (1, vec![NotApplied, applied()], "x1 ?1 ?2", ""),
        (1, vec![], "x1 ?1 ?2 x2 ?2", "exhausted"),
        (1, vec![Pending, Pending, applied()], "x1 ?1 ?1 ?1", ""),
        (
            1,
            vec![Pending, NotApplied, Pending, NotApplied],
            "x1 ?1 ?1 x1 ?1 ?1",
            "exhausted",
        ),
        (1, vec![Pending; 9], "x1 ?1 ?1 ?1 ?1", "deadline"),
        (2, vec![silent(); 9], "x1 ?1 ?1 ?2 ?2", "exhausted"),
    ] {
        let mut deployment = verifying(executions);
        deployment.answers(status(408));
        deployment.findings = findings.into();
        deployment.send(1);
        assert_eq!(call_trace(&deployment.run(60_000)), calls);
        assert_eq!(
            deployment
                .header_values(Target::DeadLetter, "reason")
                .concat(),
            dead,
            "{calls}"
        );
        assert_eq!(
            deployment.to(Target::Output).len(),
            usize::from(dead.is_empty()),
            "{calls}"
        );
    }
}

#[test]
fn a_failure_without_a_side_effect_is_not_verified() {
    let mut deployment = verifying(2);
    deployment.answers(status(500));
    deployment.send(1);
    assert_eq!(call_trace(&deployment.run(60_000)), "x1 x1 x2 x2");
}

#[test]
fn a_call_that_outlasts_budget_and_deadline_is_verified_before_it_is_a_dead_letter() {
    let mut deployment = verifying(3);
    deployment.takes = 20_000;
    deployment.answers(status(504));
    deployment.send(1);
    assert_eq!(call_trace(&deployment.run(90_000)), "x1 ?1");
}

#[test]
fn after_a_crash_inherited_records_are_verified_first_even_across_a_graceful_shutdown() {
    let mut deployment = verifying(1);
    deployment.send(3);
    assert_eq!(call_trace(&deployment.run(0)), "x1 x1 x1");
    deployment.restart();
    deployment.restart_gracefully();
    deployment.send(3);
    deployment.findings = [Pending].into();
    assert_eq!(asked(&deployment.run(1_000)), [0, 1, 2]);
    assert_eq!(call_trace(&deployment.run(9_000)), "?1 x1");
    deployment.send(3);
    deployment.restart_gracefully();
    assert_eq!(call_trace(&deployment.run(1_000)), "x1 x1 x1");
}

#[test]
fn everything_executed_while_commits_failed_is_verified_whatever_the_window_size() {
    let mut deployment = verifying(1);
    deployment.send(500);
    deployment.run(0);
    deployment.aborts = true;
    deployment.run(60_000);
    let executed: Vec<i64> = deployment
        .calls
        .iter()
        .map(|call| call.delivery.id.offset.0)
        .collect();
    deployment.aborts = false;
    deployment.policy.flow.window = 4;
    deployment.restart();
    assert_eq!(asked(&deployment.run(60_000)), executed);
}

#[test]
fn after_a_rewind_every_existing_record_is_verified() {
    let mut deployment = verifying(1);
    deployment.policy.out_of_order.queued = 0;
    deployment.restart();
    deployment.send(200);
    deployment.run(10_000);
    deployment.send(3);
    deployment.run(0);
    deployment.rewind();
    deployment.send(3);
    let mut verified = asked(&deployment.run(60_000));
    verified.sort_unstable();
    assert_eq!(verified, Vec::from_iter(0..203));
}

/// The refusal lets the second record with version 11 pass. Version 12 is executed only once.
#[test]
fn a_version_whose_output_is_refused_is_not_repeated_after_its_successor() {
    let mut fixture = GuardFixture::new(Policy {
        unknown: UnknownOutcome::Verify,
        ..contiguous(600)
    });
    fixture.sends(10, done());
    let records = [(1, 11), (2, 11), (3, 12)];
    let records = records.map(|(offset, version)| versioned(offset, version, Some("v")));
    fixture.worker.fetch(Lane::Source, records.to_vec());
    fixture.commit_floor();
    let mut executed = Vec::new();
    while !fixture.worker.deliveries.is_empty() {
        let call = fixture.worker.answer(done());
        executed.extend(call.envelope.version.map(|version| version.0));
    }
    fixture.worker.wait(100);
    fixture.refuse_the_output();
    executed.extend(fixture.calls(done()));
    assert_eq!(executed, [11, 11, 12]);
}

#[test]
fn a_held_record_is_verified_wherever_its_origin_is() {
    // The record that is held has offset 1, which the second source does not reach.
    for source_end in [2, 1].map(Offset) {
        let mut fixture = GuardFixture::new(Policy {
            unknown: UnknownOutcome::Verify,
            ..contiguous(600)
        });
        for version in [1, 3] {
            fixture.sends(version, done());
        }
        assert_eq!(fixture.held(), [3]);
        fixture.source_end = source_end;
        fixture.is_reset = true;
        fixture.offsets.insert(Lane::Source, Offset(0));
        fixture.reassign();
        fixture.arrives(2, Some("two"));
        for version in [2, 3] {
            fixture.run(echo);
            let mut outputs = fixture.worker.others.iter().rev();
            let call = outputs.find_map(|output| match output {
                Output::Verify(call) => Some(call),
                _ => None,
            });
            let call = call.unwrap();
            assert_eq!(
                call.envelope.version.map(|version| version.0),
                Some(version)
            );
            let delivery = call.id;
            let finding = NotApplied;
            fixture.worker.handle(Input::Verified { delivery, finding });
        }
    }
}

#[test]
fn a_call_cut_off_by_a_shutdown_is_verified_and_an_applied_record_does_not_expire() {
    let mut deployment = verifying(1);
    deployment.takes = 60_000;
    deployment.send(2);
    deployment.run(1);
    deployment.policy.failure.expires_after = Some(Duration::from_secs(1));
    deployment.restart_gracefully();
    deployment.findings = [VerifyResult::Applied(done())].into();
    assert_eq!(call_trace(&deployment.run(200_000)), "?1 ?1");
    assert_eq!(
        (
            deployment.to(Target::Output).len(),
            deployment.header_values(Target::DeadLetter, "reason")
        ),
        (1, vec!["expired".to_owned()])
    );
}

#[test]
fn a_worker_that_was_frozen_calls_only_once_it_has_committed_again() {
    let mut deployment = verifying(1);
    deployment.policy.concurrency = Some(1);
    deployment.restart();
    deployment.send(9);
    deployment.run(0);
    let delivery = deployment.calls[0].delivery.id;
    let outcome = done();
    deployment.worker.millis += 20_000;
    deployment
        .worker
        .handle(Input::Handled(vec![(delivery, outcome)]));
    assert_eq!(deployment.worker.deliveries.len(), 0);
    deployment.worker.end(TransactionResult::Committed);
    assert_eq!(deployment.worker.deliveries.len(), 1);
}

#[test]
fn an_applied_record_is_not_a_poison_pill_unless_verifying_it_crashes() {
    for (deaths, target) in [(3, Target::Output), (4, Target::DeadLetter)] {
        let mut deployment = verifying(1);
        deployment.policy.failure.crash_limit = Some(1);
        deployment.send(1);
        deployment.restart();
        for _ in 0..deaths {
            deployment.run(0);
            deployment.restart();
        }
        deployment.findings = [VerifyResult::Applied(done())].into();
        deployment.run(100);
        assert_eq!(deployment.to(target).len(), 1);
    }
}

fn verifying_with_dead_letter() -> Deployment {
    with_dead_letter(Policy {
        unknown: UnknownOutcome::Verify,
        ..policy(&[5])
    })
}

#[test]
fn a_replay_of_an_unchanged_case_is_not_verified() {
    let mut deployment = verifying_with_dead_letter();
    send(&mut deployment, "a", &[]);
    assert_eq!(call_trace(&deployment.run(200)), "x1");
}

#[test]
fn a_call_whose_replay_is_dropped_after_a_crash_is_verified_by_the_next_replay() {
    for (interruption, next) in [(close(), Change::Reopen), (CLAIM, Change::Release)] {
        let mut deployment = verifying_with_dead_letter();
        deployment.takes = 1_000;
        send(&mut deployment, "a", &[("operator", "bob")]);
        assert_eq!(call_trace(&deployment.run(200)), "x1");
        deployment.restart();
        deployment.append(P, Lane::Control, request(0, "ada", change(1, interruption)));
        deployment.run(200);
        assert_eq!(results(&deployment.written, "a"), ["dropped"]);

        assert_eq!(refusal(&mut deployment, "ada", change(2, next)), None);
        deployment.restart_gracefully();
        deployment.findings = [VerifyResult::Applied(done())].into();
        send(&mut deployment, "b", &[]);
        assert_eq!(call_trace(&deployment.run(5_000)), "?1");
        assert_eq!(results(&deployment.written, "b"), ["recovered"]);
    }
}
