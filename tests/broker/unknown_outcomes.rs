//! A service applies a payment and then hangs, resets the connection or truncates its response. The
//! payment must not be applied twice.

use crate::bank::{CUTS, DROPS, HANGS, PaymentService, RESETS, SUCCEEDS};
use crate::fail_point_switch::FailPointSwitch;
use crate::fixture::TestPipeline;
use crate::group::is_balanced;
use crate::process::eventually;
use crate::size;
use crate::stopwatch::Stopwatch;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// Every fifth payment is applied but gets no complete response.
fn faulty(number: usize) -> &'static str {
    if number.is_multiple_of(5) {
        [HANGS, RESETS, CUTS][number % 3]
    } else {
        SUCCEEDS
    }
}

/// A pipeline that allows both in-place retries and retries from a tier.
fn draft(bank: &PaymentService, keys: &[&str]) -> TopologyBuilder {
    TopologyBuilder::new(Kafka::shared(), 4)
        .http_with(&bank.url(), "2s", keys)
        .tiers(&["300ms"])
        .retry("last-tier-repeats", "20")
        .retry("in-place", "{ executions = 2 }")
}

#[test]
fn with_verify_every_payment_is_applied_once_although_processes_are_killed() {
    const BETWEEN_KILLS: usize = 100;
    let bank = PaymentService::open();
    let kills = size::either(3, 20);
    let payments = TestPipeline::of(&draft(&bank, &[&bank.verify()])).keeping_attempts();
    // Every record that this pipeline produces is the outcome of a call. A kill after one therefore
    // leaves an applied payment whose result is lost. Counting commits would not: those of a task's
    // start and of its in-flight marker precede every call.
    let start_victim = |killed: usize| {
        let switch = FailPointSwitch::new();
        let rule = switch.rule(&format!("after-produce:{}=kill", 1 + killed * 13 % 40));
        (payments.run_with_fail_points(1, &rule), switch)
    };
    let bystander = payments.run(0);
    let mut victim = start_victim(0);
    let took = Stopwatch::start();
    eventually("both have tasks", || {
        is_balanced(Kafka::shared(), &payments.pipeline.group, 2)
    });
    let confirmed = || bank.inspect(|books| books.confirmed.clone());
    let answered = || {
        confirmed()
            .iter()
            .filter(|value| value.starts_with(SUCCEEDS))
            .count()
    };
    let mut killed = 0;
    while killed < kills || answered() == 0 {
        assert!(
            killed < 10 * kills,
            "no kill came between a call and its commit"
        );
        victim.1.enable();
        eventually("the victim is killed", || {
            if payments.is_drained() {
                // Until a kill has lost a successful result, all payments succeed. After that, some
                // without a response are not applied, and verify must tell them from the others.
                let only_successes = answered() == 0;
                payments.send_words(BETWEEN_KILLS, |number| match number % 50 {
                    _ if only_successes => SUCCEEDS,
                    1 => DROPS,
                    _ => faulty(number),
                });
            }
            !victim.0.is_running()
        });
        assert!(victim.0.was_killed());
        killed += 1;
        victim = start_victim(killed);
        payments.drain();
    }
    let report = payments.close([bystander, victim.0]);
    println!(
        "{} records, {killed} kills, {:.0} s: verify found {} applied, {} of them uncommitted at a kill",
        payments.sent(),
        took.seconds(),
        confirmed().len(),
        answered()
    );
    bank.assert_applied_once(payments.sent());
    assert_eq!(report.output, payments.sent(), "{report}");
}

#[test]
fn without_verify_an_unknown_outcome_is_a_dead_letter_and_never_called_again() {
    let bank = PaymentService::open();
    let payments =
        TestPipeline::of(&draft(&bank, &[]).retry("unknown", "\"dead-letter\"")).keeping_attempts();
    payments.send_words(size::records(1_000), faulty);
    let process = payments.run(0);
    payments.drain();
    payments.close([process]);

    let dead = payments.dead_letters();
    let calls = bank.inspect(|books| books.calls.len());
    println!(
        "{} records: {calls} calls, {} dead letters",
        payments.sent(),
        dead.len()
    );
    // On a busy machine a normal call may also time out, even before it reaches the bank.
    bank.assert_applied_once(calls);
    let faulty = dead.iter().filter(|found| {
        !found
            .value
            .as_ref()
            .unwrap()
            .starts_with(SUCCEEDS.as_bytes())
    });
    assert_eq!(faulty.count(), payments.sent() / 5);
    assert!(dead.len() < payments.sent() / 2);
    assert!(
        dead.iter()
            .all(|found| found.text("redrive-class") == "unknown")
    );
}
