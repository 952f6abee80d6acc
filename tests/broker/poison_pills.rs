//! A poison pill that crashes the process becomes a dead letter. The records handled concurrently
//! with it do not.

use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use redrive::Delivery;
use redrive_core::failure::outcome::Outcome;
use redrive_handler::Handler;
use signal_hook::consts::SIGABRT;

use crate::fixture::TestPipeline;
use crate::ledger::Report;
use crate::process::eventually;
use crate::stopwatch::Stopwatch;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;
use crate::{program, size};

const LETHAL: &str = "lethal";

struct Aborts;

impl Handler for Aborts {
    async fn handle(&self, delivery: Delivery) -> Outcome {
        // Keeps other calls in flight during the crash.
        tokio::time::sleep(Duration::from_millis(5)).await;
        let value = delivery.envelope.value.clone().unwrap();
        if value.starts_with(LETHAL.as_bytes()) {
            std::process::abort();
        }
        Outcome::output(&delivery.envelope, Some(value))
    }
}

/// Restarts the process after each crash. Returns the number of crashes and the audit.
fn restart_until_done(payments: &TestPipeline, most: usize) -> (usize, Report) {
    let mut deaths = 0;
    loop {
        let (mut process, log) = program::start(&payments.text);
        let mut fates = 0;
        while process.is_running() && fates < payments.sent() {
            eventually("the process crashes or makes progress", || {
                let before = std::mem::replace(&mut fates, payments.fates());
                !process.is_running() || fates > before
            });
        }
        let Some(status) = process.ended() else {
            payments.drain();
            return (deaths, payments.close([process]));
        };
        assert_eq!(status.signal(), Some(SIGABRT), "{}", log.contents());
        deaths += 1;
        assert!(deaths <= most, "{deaths} crashes: {}", log.contents());
    }
}

#[test]
fn records_that_abort_the_process_are_dead_letters_and_all_others_have_their_output() {
    program::work_if_child(Aborts);
    let limit = size::either(2, 5);
    let draft = TopologyBuilder::new(Kafka::shared(), 4)
        .handler(program::HANDLER)
        .retry("crash-limit", &limit.to_string())
        .workers("threads", "2");
    let payments = TestPipeline::of(&draft);
    payments.send_words(size::either(100, 2_000), |number| {
        if matches!(number, 23 | 60) {
            LETHAL
        } else {
            "harmless"
        }
    });

    let took = Stopwatch::start();
    // With a low limit, the starts that still make progress add to the `limit + 2` crashes.
    let (deaths, report) = restart_until_done(&payments, 5 * 2 * (limit + 2));

    println!(
        "two poison pills in {} records, crash-limit {limit}: {deaths} crashes in {:.0} s",
        payments.sent(),
        took.seconds()
    );
    let mut dead: Vec<_> = payments
        .dead_letters()
        .into_iter()
        .map(|found| String::from_utf8(found.value.unwrap()).unwrap())
        .collect();
    dead.sort();
    assert_eq!(dead, ["lethal 23", "lethal 60"]);
    assert_eq!(
        (report.dead.get("lethal"), report.output),
        (Some(&2), payments.sent() - 2),
        "{report}"
    );
    assert!(deaths > limit, "dead-lettered before the crash limit");
}

mod soak {
    use super::*;

    #[test]
    fn a_poison_pill_deep_in_a_backlog_is_found_after_about_seven_crashes() {
        program::work_if_child(Aborts);
        let draft = TopologyBuilder::new(Kafka::shared(), 3).handler(program::HANDLER);
        let payments = TestPipeline::of(&draft);

        payments.send_words(
            3_000,
            |number| if number == 2_000 { LETHAL } else { "harmless" },
        );

        // A commit can win the race with the fifth crash, and that start has made progress.
        let (deaths, report) = restart_until_done(&payments, 9);

        println!("one poison pill in 3,000 records: {deaths} crashes");
        assert_eq!(
            (report.dead.get("lethal"), report.output),
            (Some(&1), 2_999)
        );
    }
}
