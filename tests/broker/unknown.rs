//! A service applies a payment and then hangs, resets the connection or truncates its response. The
//! payment must not be applied twice.

use crate::bank::{CUTS, DROPS, HANGS, PaymentService, RESETS, SUCCEEDS};
use crate::group::is_balanced;
use crate::payments::Payments;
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
    const BETWEEN_KILLS: usize = 500;
    let (bank, kills) = (PaymentService::open(), size::either(3, 20));
    let mut payments = Payments::of(&draft(&bank, &[&bank.verify()]));
    let (bystander, mut victim, took) = (payments.run(0), payments.run(1), Stopwatch::start());
    eventually("both have tasks", || {
        is_balanced(Kafka::shared(), &payments.pipeline.group, 2)
    });
    for _ in 0..kills {
        // Some payments without a response are not applied. Verify must distinguish them from the
        // others.
        payments.send(BETWEEN_KILLS, |number| {
            if number % 50 == 1 {
                DROPS
            } else {
                faulty(number)
            }
        });
        // More than half are applied, so the victim is handling records. Payments applied after a
        // hanging call are not committed yet.
        eventually("most of them are applied", || {
            bank.applied() > payments.sent - BETWEEN_KILLS / 5
        });
        victim.kill();
        victim = payments.run(1);
    }
    payments.drain();
    let report = payments.close([bystander, victim]);

    let confirmed = bank.inspect(|books| books.confirmed.clone());
    let answered = confirmed
        .iter()
        .filter(|value| value.starts_with(SUCCEEDS))
        .count();
    println!(
        "{} records, {kills} kills, {:.0} s: verify found {} applied, {answered} of them uncommitted at a kill",
        payments.sent,
        took.seconds(),
        confirmed.len()
    );
    bank.assert_applied_once(payments.sent);
    assert_eq!(report.output, payments.sent, "{report}");
    assert!(
        answered > kills,
        "the kills did not come between calls and their commit"
    );
}

#[test]
fn without_verify_an_unknown_outcome_is_a_dead_letter_and_never_called_again() {
    let bank = PaymentService::open();
    let mut payments = Payments::of(&draft(&bank, &[]).retry("unknown", "\"dead-letter\""));
    payments.send(size::records(1_000), faulty);
    let process = payments.run(0);
    payments.drain();
    payments.close([process]);

    let (dead, calls) = (
        payments.dead_letters(),
        bank.inspect(|books| books.calls.len()),
    );
    println!(
        "{} records: {calls} calls, {} dead letters",
        payments.sent,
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
    assert_eq!(faulty.count(), payments.sent / 5);
    assert!(dead.len() < payments.sent / 2);
    assert!(
        dead.iter()
            .all(|found| found.text("redrive-class") == "unknown")
    );
}
