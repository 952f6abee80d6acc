//! A FastAPI handler that uses the official CloudEvents SDK and Standard Webhooks library.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use super::app::{App, FOLDER, Framework};
use super::quickstart::Quickstart;
use crate::support::Kafka;

#[test]
fn only_the_bad_records_of_signed_batches_become_dead_letters() {
    let mut app = App::new(Framework::FastApiBatches, Duration::ZERO);
    let secrets = format!("{{ file = '{FOLDER}/signing-secrets.txt' }}");
    let pipeline = Quickstart::new(&app.url())
        .partitions(1)
        .set("handler.http", "batch", "{}")
        .set("handler.http", "signing-secrets", &secrets)
        .create();
    Kafka::shared().produce(
        &pipeline.source,
        None,
        &[(Some(b"a"), Some(b"\xff\0")), (Some(b"b"), None)],
    );
    pipeline.send(200);
    app.start();
    let worker = pipeline.run(0);
    pipeline.await_fates();
    worker.stop();

    let letters = pipeline.dead_letters().into_iter();
    let letters = letters.map(|letter| (letter.text("redrive-reason"), letter.value.unwrap()));
    let expected = [("exhausted", r#"{"id":57}"#), ("http-422", r#"{"id":13}"#)];
    assert_eq!(
        BTreeMap::from_iter(letters),
        expected
            .map(|(reason, value)| (reason.into(), value.into()))
            .into()
    );
    let results = pipeline.results().into_iter();
    let results: Vec<Value> = results
        .map(|record| serde_json::from_slice(&record.value.unwrap()).unwrap())
        .collect();
    let mut accepted: Vec<_> = results
        .iter()
        .map(|result| result["accepted"].as_u64().unwrap())
        .collect();
    accepted.sort_unstable();
    assert_eq!(
        accepted,
        Vec::from_iter((0..200).filter(|id| ![13, 57].contains(id)))
    );
    assert!(
        results
            .iter()
            .any(|result| result["batch"].as_u64() > Some(10))
    );
}
