//! Expediting and cancelling records that wait in a tier. Each record still has exactly one fate.

use redrive_core::class::Class;
use serde_json::json;
use tokio::runtime::Runtime;

use super::incident::{Incident, NONE_FAILS, assert_contains};
use crate::binary::Binary;
use crate::control::redrive;
use crate::guard::answer;
use crate::handler::HttpHandler;
use crate::process::eventually;
use crate::support::Kafka;

/// Longer than any test. Its records are due only for a process whose clock is [`AHEAD`].
const TIER: &str = "30m";
const AHEAD: i64 = 31 * 60_000;

#[test]
fn an_expedited_or_cancelled_record_is_skipped_by_its_tier() {
    let mut incident = Incident::begin(1, |draft| draft.tiers(&[TIER]));
    incident.set_failures(|_| Some(Class::Transient));
    incident.send(3);
    eventually("all records are pending", || {
        incident.lines(0, "pending ls").len() == 3
    });
    incident.set_failures(NONE_FAILS);
    let name = |key: &str| {
        incident.json(0, &format!("pending ls --key {key}"))["record"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let [second, third] = [name("order-1"), name("order-2")];
    assert_contains(
        &incident.run(0, &format!("pending show {third} --show-values")),
        &["order-2", "transient", ", in "],
    );
    assert_contains(
        &incident.run(0, &format!("pending expedite {third}")),
        &["1 would be applied"],
    );

    incident.run(0, &format!("pending expedite {third} --yes"));
    incident.run(0, "pending cancel --key order-1 --ticket OPS-1 --yes");
    eventually("one record is handled and one is cancelled", || {
        incident.outputs().len() == 1 && incident.dead_letters().len() == 1
    });
    assert_eq!(
        incident.outputs()[0].value.as_deref(),
        Some(&b"order-2"[..]),
        "the expedited record overtakes the first"
    );
    assert_eq!(
        incident.dead_letters()[0].text("redrive-reason"),
        "cancelled"
    );
    assert_eq!(incident.states(), json!({ "cancelled": 1 }));
    assert_contains(
        &incident.run(1, &format!("pending show {third}")),
        &["nothing matches"],
    );

    incident.restart();
    assert_contains(
        &incident.run(1, &format!("pending expedite {second} --yes")),
        &["too late"],
    );
    // Only the binary can run with a skewed clock, and it needs an HTTP handler to count calls.
    let (kafka, runtime) = (Kafka::shared(), Runtime::new().unwrap());
    let handler = runtime
        .block_on(HttpHandler::start("/work", answer))
        .unwrap();
    incident.restart_after(|draft| {
        let text = draft.clone().http(&handler.url).text(kafka);
        let process = Binary::run_with_clock_skew(&text, 0, AHEAD);
        eventually("the tier is read to its end", || {
            let (_, lag, _) = redrive(&text, &["pending", "ls"]);
            lag.starts_with("0 records") && kafka.read(&draft.output_topic()).len() >= 2
        });
        assert_eq!(process.end().code(), Some(0));
    });
    assert_contains(
        &incident.run(1, &format!("pending cancel {third} --yes")),
        &["too late"],
    );
    assert_eq!(
        (
            incident.outputs().len(),
            incident.calls().len() + handler.starts().len(),
            incident.dead_letters().len()
        ),
        (2, 2, 1)
    );
}
