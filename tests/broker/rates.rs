//! A rate limit applies across all processes and all pipelines of a limit group, and new records
//! keep their share of it.
//!
//! A small run shares the machine, so it asserts only what slowness cannot break: the rates that
//! the workers report, and upper bounds on the calls. Throughput is asserted at full size.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::bank::{PaymentService, SUCCEEDS};
use crate::binary::Binary;
use crate::control::redrive;
use crate::fixture::TestPipeline;
use crate::group::marks;
use crate::handler::now;
use crate::process::eventually;
use crate::size;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// Calls per second.
const RATE: usize = 200;
/// Odd, so that two processes get different numbers of tasks.
const PARTITIONS: i32 = 3;
/// The most calls that a worker has in flight.
const CONCURRENCY: usize = 32;

fn draft(bank: &PaymentService) -> TopologyBuilder {
    TopologyBuilder::new(Kafka::shared(), PARTITIONS).http(&bank.url())
}

/// Waits until `redrive status` reports a worker with each of these rates.
fn wait_for_rates(payments: &TestPipeline, expected: &[f64]) {
    eventually("the workers have their shares of the rate", || {
        let (_, stdout, stderr) = redrive(&payments.text, &["status", "--output", "json"]);
        let status: Value = serde_json::from_str(&stdout).expect(&stderr);
        let workers = status["pipelines"][0]["workers"].as_array();
        let rates: Vec<f64> = workers
            .into_iter()
            .flatten()
            .filter_map(|worker| worker["rate"].as_f64())
            .map(f64::round)
            .collect();
        expected.iter().all(|rate| rates.contains(rate))
    });
}

/// Waits until there is a working process for each of `rates`, and measures the calls per second.
/// Asserts that the calls stay within the limit.
fn steady(bank: &PaymentService, payments: &TestPipeline, rates: &[f64]) -> usize {
    let processes = rates.len();
    let group = &payments.pipeline.group;
    let source = payments.pipeline.source.as_str();
    eventually("each process has committed for its tasks", || {
        let marks = marks(Kafka::shared(), group, source, PARTITIONS).unwrap_or_default();
        let writers: BTreeSet<_> = marks.iter().map(|mark| mark.writer.0).collect();
        i32::try_from(marks.len()) == Ok(PARTITIONS) && writers.len() == processes
    });
    wait_for_rates(payments, rates);

    let calls = || bank.inspect(|books| books.calls.len());
    let from = now();
    let before = calls();
    eventually("enough calls to measure", || {
        calls() >= before + RATE * size::either(6, 30)
    });
    let measured = calls() - before;
    let millis = usize::try_from(now() - from).unwrap();
    // At `from`, the token buckets may hold a quarter of a second of calls plus one each, and calls
    // may be on their way to the bank.
    let head_start = RATE / 4 + processes * (1 + CONCURRENCY);
    assert!(
        measured <= RATE * millis / 1_000 * 105 / 100 + head_start,
        "{measured} calls in {millis} ms"
    );
    measured * 1_000 / millis
}

#[test]
fn two_processes_with_uneven_tasks_keep_one_rate_while_one_leaves_and_returns() {
    let bank = PaymentService::open();
    let limited = draft(&bank)
        .http_with(
            &bank.url(),
            "2m",
            &[&format!("concurrency = {CONCURRENCY}")],
        )
        .key("limits.rate", &format!("\"{RATE}/s\""));
    let payments = TestPipeline::of(&limited);
    // Enough that no partition runs out of records.
    payments.send_words(RATE * 200, |_| SUCCEEDS);
    let started = now();
    let stays = payments.run(0);
    let leaves = payments.run(1);
    let both = steady(&bank, &payments, &[67.0, 133.0]);
    assert_eq!(leaves.end().code(), Some(0));
    let alone = steady(&bank, &payments, &[200.0]);
    let returns = payments.run(1);
    let again = steady(&bank, &payments, &[67.0, 133.0]);
    payments.close_unfinished([stays, returns]);

    let most = bank
        .windows(0, 10_000)
        .into_iter()
        .map(|(_, calls)| calls)
        .max()
        .unwrap();
    println!(
        "at {RATE}/s: {both}/s by two, {alone}/s by one, {again}/s by two again; at most {most} in 10 s"
    );
    // Token buckets start empty, so neither a start nor a rebalance adds to the rate.
    let (calls, last) = bank.inspect(|books| (books.calls.len(), books.calls.last().unwrap().at));
    let millis = usize::try_from(last - started).unwrap();
    assert!(
        calls <= RATE * millis / 1_000 * 105 / 100,
        "{calls} calls in {millis} ms"
    );
    if size::is_full() {
        assert!(most <= RATE * 10 * 105 / 100);
        assert!(both.max(alone).max(again) <= RATE * 105 / 100);
        assert!(both.min(alone).min(again) >= RATE * 95 / 100);
    }
}

#[test]
fn new_records_keep_their_share_beside_overdue_retries() {
    let bank = PaymentService::open();
    let overdue = size::records(2_000);
    let measured = RATE * size::either(6, 30);
    // An HTTP outage would throttle the calls that build the backlog.
    let failing = TopologyBuilder::new(Kafka::shared(), PARTITIONS)
        .fail("", None, "transient")
        .tiers(&["2s"])
        .retry("last-tier-repeats", "1000");
    let unlimited = failing.clone().http(&bank.url());
    let payments = TestPipeline::of(&failing);
    payments.send_words(overdue, |_| SUCCEEDS);
    let process = payments.run(0);
    let failed = || {
        payments
            .copies(0)
            .iter()
            .filter(|copy| copy.number("redrive-attempt") == 1)
            .count()
    };
    eventually("every record has failed", || failed() == overdue);
    assert_eq!(payments.close_unfinished([process]).waiting, overdue);
    payments.send_words(20_000, |_| SUCCEEDS);
    let copies = payments.copies(0);
    let last_due = copies
        .iter()
        .map(|copy| copy.number("redrive-due"))
        .max()
        .unwrap();
    eventually("all retries are due", || now() > last_due);

    let limits =
        format!("{{ rate = \"{RATE}/s\", shares = {{ new = 70, retry = 20, replay = 10 }} }}");
    let process = Binary::run(&unlimited.key("limits", &limits).text(Kafka::shared()), 0);
    let mut are_new: Vec<bool> = Vec::new();
    eventually("enough calls since both lanes are read", || {
        are_new = bank.inspect(|books| {
            books
                .calls
                .iter()
                .map(|call| call.attempt == Some(1))
                .collect()
        });
        are_new.drain(..are_new.iter().take_while(|new| **new == are_new[0]).count());
        are_new.len() >= measured
    });
    payments.close_unfinished([process]);

    // The replay share is unused, so the other two split it in proportion.
    let new = are_new[..measured].iter().filter(|new| **new).count();
    let share = measured * 70 / 90;
    println!(
        "beside {overdue} overdue retries {new} of {measured} calls were for new records; their share is {share}"
    );
    assert!(new.abs_diff(share) <= share * size::either(25, 10) / 100);
}

#[test]
fn the_pipelines_of_a_limit_group_split_the_site_share_of_one_rate() {
    let bank = PaymentService::open();
    let limits = format!("{{ rate = \"{RATE}/s\", group = \"bank\", site-share = 0.5 }}");
    let app = Kafka::shared().name("app");
    let [first, second] = [(); 2].map(|()| {
        let mut draft = draft(&bank).key("limits", &limits);
        draft.app.clone_from(&app);
        let payments = TestPipeline::of(&draft);
        payments.send_words(RATE * 2, |_| SUCCEEDS);
        payments
    });
    let both = first.text.clone() + &second.text[second.text.find("[pipeline.").unwrap()..];
    let started = now();
    let process = Binary::run(&both, 0);
    eventually("all are applied", || bank.applied() == RATE * 4);
    first.drain();
    second.drain();
    assert_eq!(
        first.close([process]).output + second.close([]).output,
        RATE * 4
    );

    // This takes 8 s. Without `group` or without `site-share` it would take 4 s.
    let (first_call, last_call) =
        bank.inspect(|books| (books.calls[0].at, books.calls.last().unwrap().at));
    let took = last_call - first_call;
    println!(
        "{} calls of two pipelines at half of {RATE}/s took {took} ms",
        RATE * 4
    );
    // Token buckets start empty, and a busy machine can only delay the last call.
    let since_start = last_call - started;
    assert!(since_start >= 7_900, "{since_start} ms");
    if size::is_full() {
        assert!((7_600..12_000).contains(&took));
    }
}
