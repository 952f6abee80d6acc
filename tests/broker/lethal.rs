//! A poison pill that crashes the process becomes a dead letter. The records handled concurrently
//! with it do not.

use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use redrive_core::event::Delivery;
use redrive_core::outcome::Outcome;
use redrive_handler::Handler;
use signal_hook::consts::SIGABRT;

use crate::payments::Payments;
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

#[test]
fn records_that_abort_the_process_are_dead_letters_and_all_others_have_their_output() {
    program::work_if_child(Aborts);
    let limit = size::either(2, 5);
    let draft = TopologyBuilder::new(Kafka::shared(), 4)
        .handler(program::HANDLER)
        .retry("crash-limit", &limit.to_string())
        .workers("threads", "2")
        // A restarted process does not wait for the session timeout.
        .workers("static-membership", "true");
    let mut payments = Payments::of(&draft);
    payments.send(size::either(100, 2_000), |number| {
        if matches!(number, 23 | 60) {
            LETHAL
        } else {
            "harmless"
        }
    });

    let (mut deaths, took) = (0, Stopwatch::start());
    let survivor = loop {
        let (mut process, log) = program::start(&payments.text);
        eventually("the process crashes or every record has its fate", || {
            !process.is_running() || payments.fates() >= payments.sent
        });
        let Some(status) = process.ended() else {
            break process;
        };
        assert_eq!(status.signal(), Some(SIGABRT), "{}", log.contents());
        deaths += 1;
        // Each poison pill causes about `limit + 2` crashes. Progress between crashes resets the
        // count.
        assert!(
            deaths <= 5 * 2 * (limit + 2),
            "{deaths} crashes: {}",
            log.contents()
        );
    };
    let report = payments.close([survivor]);

    println!(
        "two poison pills in {} records, crash-limit {limit}: {deaths} crashes in {:.0} s",
        payments.sent,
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
        (Some(&2), payments.sent - 2),
        "{report}"
    );
    assert!(deaths > limit, "dead-lettered before the crash limit");
}
