//! Reads the heartbeats and the lag history that the releases wrote. See `docs/operations/compatibility.md`.

use serde_json::{Value, json};

use super::Heartbeat;
use crate::baseline::{includes, records};
use crate::lag::history::Histories;
use crate::lag::report::{Lag, PipelineLag};
use redrive_core::time::Monotonic;
use redrive_core::worker::estimate::HandlerHealth;

#[test]
fn every_field_of_a_released_heartbeat_is_read() {
    let heartbeats: Vec<_> = records()
        .filter(|record| record["topic"] == "shop.bulletins")
        .filter(|record| {
            record["key"]
                .as_str()
                .is_some_and(|key| !key.starts_with('#'))
        })
        .collect();
    assert!(!heartbeats.is_empty());
    for record in heartbeats {
        let stored = record["value"].as_str().unwrap();
        let read =
            serde_json::to_value(serde_json::from_str::<Heartbeat>(stored).unwrap()).unwrap();
        let mut expected: Value = serde_json::from_str(stored).unwrap();
        // Its buckets were too coarse for a true median, so `durations` has replaced it.
        if let Some(Value::Object(totals)) = expected.get_mut("totals") {
            totals.remove("calls");
        }
        assert!(includes(&read, &expected), "{stored}\nwas read as\n{read}");
    }
}

#[test]
fn a_released_heartbeat_with_an_outage_has_a_failing_handler() {
    let record = records()
        .find(|record| record["key"] == "mail/0/0")
        .unwrap();
    let heartbeat = serde_json::from_str(record["value"].as_str().unwrap()).unwrap();
    let report = super::WorkerReport::new("0/0", Vec::new(), &heartbeat);
    assert_eq!(report.health, HandlerHealth::Failing);
}

#[test]
fn a_released_history_fills_that_of_a_new_process() {
    let key = "#history/customers";

    let record = records().find(|record| record["key"] == key).unwrap();
    let value = record["value"].as_str().unwrap();
    let stored: Value = serde_json::from_str(value).unwrap();
    let due = stored["hour"]["due"].as_array().unwrap();
    assert!(due.iter().any(Value::is_number));

    // The new process has one empty report, from the last of the 360 steps of 10 seconds.
    let report = PipelineLag {
        pipeline: "customers".to_owned(),
        at: stored["hour"]["start"].as_i64().unwrap() + 359 * 10_000,
        ..PipelineLag::default()
    };
    let lag = Lag::new("shop".to_owned(), 2.0, vec![report]);
    let histories = Histories::default();
    let now = Monotonic::default();
    histories.record(&lag, now);
    assert!(histories.ingest(key.as_bytes(), Some(value.as_bytes()), now));
    // `to_value` would add digits when it widens an `f32`.
    let read = serde_json::to_string(&histories.of("customers")).unwrap();
    assert!(
        includes(&serde_json::from_str(&read).unwrap(), &stored),
        "{value}\nwas read as\n{read}"
    );
}

#[test]
fn a_gauge_has_one_name_in_the_heartbeat_and_in_the_report() {
    for (gauge, _) in redrive_core::worker::gauge::reported() {
        let reported = |heartbeat: &Heartbeat| {
            let report = super::WorkerReport::new("0/0", Vec::new(), heartbeat);
            json!(report).get(gauge.name).cloned()
        };
        let stored = json!({ gauge.name: 7, "tasks": { "0": {} }, "unknown": [1.5] });
        let heartbeat = serde_json::from_str(&stored.to_string()).unwrap();
        assert_eq!(reported(&heartbeat), Some(json!(7)));
        assert_eq!(json!(heartbeat)[gauge.name], 7);

        assert_eq!(reported(&Heartbeat::default()), Some(Value::Null));
        assert_eq!(json!(Heartbeat::default()).get(gauge.name), None);
    }
}
