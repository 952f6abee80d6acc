//! A rate limit applies across all processes and all pipelines of a limit group, and new records
//! keep their share of it.
//!
//! The exact figures are asserted at full size. In the gate the machine is busy: redrive may be
//! slow, and the bank may see several seconds of calls at once.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use crate::bank::{Bank, Outage, SOUND};
use crate::binary::Binary;
use crate::group::marks;
use crate::handler::now;
use crate::payments::Payments;
use crate::process::eventually;
use crate::size;
use crate::support::Kafka;
use crate::topology::Draft;

/// Calls per second.
const RATE: usize = 200;
/// Odd, so that two processes get different numbers of tasks.
const PARTITIONS: i32 = 3;

fn draft(bank: &Bank) -> Draft {
    Draft::new(Kafka::shared(), PARTITIONS).http(&bank.url())
}

/// Waits until `processes` processes have tasks, then measures the calls per second.
fn steady(bank: &Bank, payments: &Payments, processes: usize) -> usize {
    let (group, source) = (&payments.pipeline.group, payments.pipeline.source.as_str());
    eventually("each process has committed for its tasks", || {
        let marks = marks(Kafka::shared(), group, source, PARTITIONS).unwrap_or_default();
        let writers: BTreeSet<_> = marks.iter().map(|mark| mark.writer.0).collect();
        i32::try_from(marks.len()) == Ok(PARTITIONS) && writers.len() == processes
    });
    let (from, before) = (now(), bank.applied());
    eventually("enough calls to measure", || {
        bank.applied() >= before + RATE * size::either(6, 30)
    });
    (bank.applied() - before) * 1_000 / usize::try_from(now() - from).unwrap()
}

#[test]
fn two_processes_with_uneven_tasks_keep_one_rate_while_one_leaves_and_returns() {
    let bank = Bank::open();
    let mut payments = Payments::of(&draft(&bank).key("limits.rate", &format!("\"{RATE}/s\"")));
    // Enough that no partition runs out of records.
    payments.send(RATE * 200, |_| SOUND);
    let (stays, leaves) = (payments.run(0), payments.run(1));
    let both = steady(&bank, &payments, 2);
    assert_eq!(leaves.end().code(), Some(0));
    let alone = steady(&bank, &payments, 1);
    let returns = payments.run(1);
    let again = steady(&bank, &payments, 2);
    payments.close([stays, returns]);

    let most = bank
        .windows(0, 10_000)
        .into_iter()
        .map(|(_, calls)| calls)
        .max()
        .unwrap();
    println!(
        "at {RATE}/s: {both}/s by two, {alone}/s by one, {again}/s by two again; at most {most} in 10 s"
    );
    assert!(most <= RATE * 10 * size::either(130, 105) / 100);
    assert!(both.max(alone).max(again) <= RATE * size::either(170, 105) / 100);
    assert!(both.min(alone).min(again) >= RATE * size::either(19, 95) / 100);
}

#[test]
fn new_records_keep_their_share_beside_overdue_retries() {
    let (mut bank, overdue, measured) = (
        Bank::open(),
        size::records(2_000),
        RATE * size::either(6, 30),
    );
    let unlimited = draft(&bank)
        .tiers(&["2s"])
        .retry("last-tier-repeats", "1000");
    let mut payments = Payments::of(&unlimited);
    bank.go_away(Outage::Unavailable);
    payments.send(overdue, |_| SOUND);
    let process = payments.run(0);
    let failed = || {
        payments
            .copies(0)
            .iter()
            .filter(|copy| copy.number("redrive-attempt") == 1)
            .count()
    };
    eventually("every record has failed", || failed() == overdue);
    assert_eq!(payments.close([process]).waiting, overdue);
    payments.send(20_000, |_| SOUND);
    // Wait for the tier's delay, so that all retries are due.
    sleep(Duration::from_secs(2));

    bank.come_back();
    let before = bank.look(|books| books.calls.len());
    let limits =
        format!("{{ rate = \"{RATE}/s\", shares = {{ new = 70, retry = 20, replay = 10 }} }}");
    let process = Binary::run(&unlimited.key("limits", &limits).text(Kafka::shared()), 0);
    let mut are_new: Vec<bool> = Vec::new();
    eventually("enough calls since both lanes are read", || {
        are_new = bank.look(|books| {
            books.calls[before..]
                .iter()
                .map(|call| call.attempt == Some(1))
                .collect()
        });
        are_new.drain(..are_new.iter().take_while(|new| **new == are_new[0]).count());
        are_new.len() >= measured
    });
    payments.close([process]);

    // The replay share is unused, so the other two split it in proportion.
    let (new, share) = (
        are_new[..measured].iter().filter(|new| **new).count(),
        measured * 70 / 90,
    );
    println!(
        "beside {overdue} overdue retries {new} of {measured} calls were for new records; their share is {share}"
    );
    assert!(new.abs_diff(share) <= share * size::either(25, 10) / 100);
}

#[test]
fn the_pipelines_of_a_limit_group_split_the_site_share_of_one_rate() {
    let bank = Bank::open();
    let limits = format!("{{ rate = \"{RATE}/s\", group = \"bank\", site-share = 0.5 }}");
    let [first, second] = [(); 2].map(|()| {
        let mut payments = Payments::of(&draft(&bank).key("limits", &limits));
        payments.send(RATE * 2, |_| SOUND);
        payments
    });
    let both = first.text.clone() + &second.text[second.text.find("[pipeline.").unwrap()..];
    let process = Binary::run(&both, 0);
    eventually("all are applied", || bank.applied() == RATE * 4);
    assert_eq!(
        first.close([process]).output + second.close([]).output,
        RATE * 4
    );

    // This takes 8 s. Without `group` or without `site-share` it would take 4 s.
    let took = bank.look(|books| books.calls.last().unwrap().at - books.calls[0].at);
    println!(
        "{} calls of two pipelines at half of {RATE}/s took {took} ms",
        RATE * 4
    );
    assert!(size::either(5_500..40_000, 7_600..12_000).contains(&took));
}
