//! Expediting and cancelling records that wait in a tier. Each record still has exactly one fate.

use redrive_core::record::class::Class;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::incident::{Incident, NONE_FAILS, assert_contains, ends, lines};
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
        incident.fixture.outputs().len() == 1 && incident.fixture.dead_letters().len() == 1
    });
    assert_eq!(
        incident.fixture.outputs()[0].value.as_deref(),
        Some(&b"order-2"[..]),
        "the expedited record overtakes the first"
    );
    assert_eq!(
        incident.fixture.dead_letters()[0].text("redrive-reason"),
        "cancelled"
    );
    assert_eq!(incident.states(), json!({ "cancelled": 1 }));
    assert_contains(
        &incident.run(1, &format!("pending show {third}")),
        &["nothing matches"],
    );

    incident.restart();
    incident.await_task();
    assert_contains(
        &incident.run(1, &format!("pending expedite {second} --yes")),
        &["too late"],
    );
    // Only the binary can run with a skewed clock, and it needs an HTTP handler to count calls.
    let kafka = Kafka::shared();
    let runtime = Runtime::new().unwrap();
    let handler = runtime
        .block_on(HttpHandler::start("/work", answer))
        .unwrap();
    incident.restart_after(|draft| {
        let text = draft.clone().http(&handler.url).text(kafka);
        let process = Binary::run_with_clock_skew(&text, 0, AHEAD);
        eventually("the tier is read to its end", || {
            let (_, lag, _) = redrive(&text, &["pending", "ls"]);
            lag.starts_with("0 records") && kafka.count(&draft.output_topic()) >= 2
        });
        assert_eq!(process.end().code(), Some(0));
    });
    incident.await_task();
    assert_contains(
        &incident.run(1, &format!("pending cancel {third} --yes")),
        &["too late"],
    );
    assert_eq!(
        (
            incident.fixture.outputs().len(),
            incident.calls().len() + handler.starts().len(),
            incident.fixture.dead_letters().len()
        ),
        (2, 2, 1)
    );
}

fn with_waiting(count: usize) -> Incident {
    let incident = Incident::begin(1, |draft| draft.tiers(&[TIER]));
    incident.set_failures(|_| Some(Class::Transient));
    incident.send(count);
    let tier = incident.fixture.pipeline.tiers[0].topic.name.as_str();
    eventually("all records are pending", || {
        Kafka::shared().count(tier) == count
    });
    incident.set_failures(NONE_FAILS);
    incident
}

fn total_lag(incident: &Incident) -> Value {
    let (_, lag, _) = redrive(&incident.fixture.text, &["lag", "--output", "json"]);
    serde_json::from_str::<Value>(&lag).unwrap()["pipelines"][0]["total"].clone()
}

#[test]
fn a_bulk_request_leaves_no_record_waiting_even_in_a_pause() {
    let incident = with_waiting(400);
    incident.run(0, "pause --yes");
    incident.run(0, "pending expedite --key order-399 --yes");
    eventually("the record behind waiting ones is not counted", || {
        let lag = total_lag(&incident);
        lag["withdrawn"] == 1 && lag["waiting"] == 399
    });
    let printed = incident.run(0, "pending expedite --all --yes");
    assert_contains(&printed, &["399 applied"]);

    eventually("nothing is waiting", || {
        total_lag(&incident)["waiting"] == 0
    });
    assert!(incident.calls().is_empty());
    incident.run(0, "resume --yes");
    eventually("all are handled", || {
        incident.fixture.outputs().len() >= 400
    });
    assert_eq!(incident.calls().len(), 400);
}

mod full {
    use super::*;

    #[test]
    fn a_record_is_shown_and_cancelled_by_an_earlier_name() {
        let incident = Incident::begin(1, |draft| draft.tiers(&["1s", TIER]));
        incident.set_failures(|_| Some(Class::Transient));
        incident.send(1);
        let tiers = &incident.fixture.pipeline.tiers;
        let copies = |tier: usize| Kafka::shared().read(tiers[tier].topic.name.as_str());
        eventually("the record is in the last tier", || copies(1).len() == 1);
        let earlier = format!("retry.1s/0/{}", copies(0)[0].offset);
        let current = format!("retry.30m/0/{}", copies(1)[0].offset);

        for name in [earlier.as_str(), "source/0/0"] {
            let shown = incident.json(0, &format!("pending show {name}"));
            assert_eq!(shown["record"], current);
        }
        let cancel = format!("pending cancel {earlier} --yes");
        incident.run(0, &cancel);
        eventually("the record is cancelled", || {
            incident.states() == json!({ "cancelled": 1 })
        });
        assert_contains(&incident.run(1, &cancel), &["too late"]);
    }
}

mod soak {
    use std::time::Duration;

    use rdkafka::ClientConfig;
    use rdkafka::consumer::{BaseConsumer, Consumer};

    use super::*;

    #[test]
    fn a_missing_response_is_not_blamed_on_a_missing_worker_while_one_runs() {
        let (printed, _) = ends(&with_waiting(1).fixture.text, 1, "answer 0-1-1");
        assert_contains(&printed, &["queued: no response"]);
    }

    #[test]
    fn a_bulk_request_is_queued_in_full_only_if_no_worker_is_running() {
        let mut incident = with_waiting(100);
        let text = incident.fixture.text.clone();
        let pipeline = incident.fixture.pipeline.clone();
        let count = |field: &str, value: &str| {
            let results = lines(&text, 1, "pending expedite --all --yes");
            results
                .iter()
                .filter(|result| result[field] == value)
                .count()
        };
        incident.restart_after(|_| {
            let silent: BaseConsumer = ClientConfig::new()
                .set("bootstrap.servers", Kafka::shared().bootstrap())
                .set("group.id", &pipeline.group)
                .set("enable.auto.commit", "false")
                .create()
                .unwrap();
            silent.subscribe(&[pipeline.source.as_str()]).unwrap();
            eventually("a member that never responds has the task", || {
                let _ = silent.poll(Duration::from_millis(100));
                silent.assignment().unwrap().count() == 1
            });
            let not_sent = count("result", "not-sent");
            let sent = Kafka::shared().count(pipeline.control.name.as_str());
            assert_eq!((sent, not_sent), (32, 68));
            drop(silent);
            assert_eq!(count("words", "no worker is running"), 100);
        });
        eventually("all are handled", || {
            incident.fixture.outputs().len() >= 100
        });
        assert_eq!(incident.calls().len(), 100);
    }
}
