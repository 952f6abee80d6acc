//! A record on which the process dies becomes a dead letter, and none of those that were handled beside it.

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
use crate::topology::Draft;
use crate::{program, size};

const LETHAL: &str = "lethal";

struct Aborts;

impl Handler for Aborts {
    async fn handle(&self, delivery: Delivery) -> Outcome {
        // So that others are under way when it happens.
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
    let draft = Draft::new(Kafka::shared(), 4)
        .handler(program::HANDLER)
        .retry("crash-limit", &limit.to_string())
        .workers("threads", "2")
        // A successor does not wait for the session of the dead process.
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
        let (mut process, words) = program::start(&payments.text);
        eventually("it dies, or every record has its fate", || {
            !process.runs() || payments.fates() >= payments.sent
        });
        let Some(status) = process.ended() else {
            break process;
        };
        assert_eq!(status.signal(), Some(SIGABRT), "{}", words.said());
        deaths += 1;
        // About `limit + 2` for each of the two; progress between deaths begins the count anew.
        assert!(
            deaths <= 5 * 2 * (limit + 2),
            "it has died {deaths} times: {}",
            words.said()
        );
    };
    let report = payments.close([survivor]);

    println!(
        "two lethal records of {}, crash-limit {limit}: {deaths} deaths in {:.0} s",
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
    assert!(deaths > limit, "condemned before the limit");
}
