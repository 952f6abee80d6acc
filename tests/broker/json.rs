//! Ids, versions and order keys from JSON values survive a retry and a crash.

use std::ops::Range;

use axum::body::Bytes;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use rdkafka::message::{Header, OwnedHeaders};
use redrive_core::record::position::{Lane, TierIndex};
use redrive_core::state::applied_key;
use tokio::runtime::Runtime;

use crate::binary::Binary;
use crate::expired_offsets::committed_of;
use crate::fixture::{TestPipeline, origin_of};
use crate::found::FetchedRecord;
use crate::handler::{HandlerResponse, HttpHandler, text_response};
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// A value that contains this fails its first attempt.
const FAILS: &[u8] = b"\"fails\"";

fn answer(attempt: u32, value: Bytes) -> HandlerResponse {
    if attempt == 1 && value.windows(FAILS.len()).any(|part| part == FAILS) {
        return text_response(StatusCode::SERVICE_UNAVAILABLE, "try later");
    }
    (StatusCode::OK, [(CONTENT_TYPE, "application/json")], value)
}

/// The key and value of a source record, and its reason if it is dead-lettered immediately.
type SourceRecord = (&'static str, Option<&'static [u8]>, Option<&'static str>);

const RECORDS: [SourceRecord; 12] = [
    ("a", Some(br#"{"id":"e-0","op":"o-0","of":{"customer":"c"},"v":10,"x":["fails"]}"#), None),
    ("b", Some(br#" {"v":"11", "of": {"customer":"\u0063"}, "op":1, "id":"e-1"} "#), None),
    (
        "c",
        Some(br#"{"id":"e-2","op":"o-2","of":{"customer":7},"v":"2024-05-01T00:00:00Z","x":"fails"}"#),
        None,
    ),
    ("d", Some(br#"{"op":"o-3","of":{"customer":"\u00e9"},"v":-1}"#), None),
    ("e", Some(b"{\"id\":\"e-4\",\"op\":\"\xff\"}"), Some("decode-failed")),
    ("f", Some(br#"{"id":"e-5","op":"o-5","of":{"customer":"c"},"v":12"#), Some("decode-failed")),
    ("g", Some(b""), Some("decode-failed")),
    ("h", None, Some("no-operation-id")),
    ("i", Some(br#"{"id":"e-8","of":{"customer":"c"},"v":12}"#), Some("no-operation-id")),
    ("j", Some(br#"{"id":"e-9","op":"o-9","of":{"customer":null},"v":12}"#), Some("no-key")),
    ("k", Some(br#"{"id":"e-10","op":"o-10","of":{"customer":"c"},"v":12.5}"#), Some("no-version")),
    ("l", Some(br#"{"id":"e-11","op":"o-11","of":{"customer":"c"}}"#), Some("no-version")),
];

/// Key, value, event id and operation id.
fn identified(found: &FetchedRecord) -> (String, Vec<u8>, String, String) {
    let key = String::from_utf8(found.key.clone().unwrap()).unwrap();
    let event = found.text("redrive-event-id");
    let operation = found.text("redrive-operation-id");
    (key, found.value.clone().unwrap(), event, operation)
}

fn expected(place: usize, event: &str, operation: &str) -> (String, Vec<u8>, String, String) {
    let (key, value, _) = RECORDS[place];
    (
        key.to_owned(),
        value.unwrap().to_vec(),
        event.to_owned(),
        operation.to_owned(),
    )
}

#[test]
fn json_fields_survive_a_retry_and_a_crash_and_invalid_values_are_dead_lettered() {
    let kafka = Kafka::shared();
    let runtime = Runtime::new().unwrap();
    let handler = runtime
        .block_on(HttpHandler::start("/work", answer))
        .unwrap();
    let stale = kafka.topic("stale", 1);
    let order = format!(
        "guard = \"latest\"\nversion = [{{ header = \"rev\" }}, {{ json = \"/v\" }}]\n\
         key = {{ json = \"/of/customer\" }}\nco-partitioned = true\nstale-output = \"{stale}\"\n"
    );
    let draft = TopologyBuilder::new(kafka, 1)
        .http(&handler.url)
        .tiers(&["30m"])
        .order(&order);
    let draft = draft.key("decode", "\"json\"");
    let draft = draft.key(
        "identity",
        r#"{ event-id = { json = "/id" }, operation-id = { json = "/op" } }"#,
    );
    let topology = draft.create(kafka);
    let pipeline = &topology.pipelines[0];
    let text = draft.text(kafka);
    let records = RECORDS.map(|(key, value, _)| (Some(key.as_bytes()), value));
    kafka.produce(pipeline.source.as_str(), Some(0), &records);

    let process = Binary::run(&text, 0);
    let all = i64::try_from(RECORDS.len()).unwrap();
    eventually("every source record is committed", || {
        committed_of(kafka, pipeline, Lane::Source) >= all
    });
    // A new process must read the fields from the retry copies. They are due only by its clock.
    process.kill();
    let process = Binary::run_with_clock_skew(&text, 0, 31 * 60_000);
    eventually("each copy has its fate", || {
        committed_of(kafka, pipeline, Lane::Tier(TierIndex(0))) >= 2
    });
    assert_eq!(process.end().code(), Some(0));

    let mut outputs: Vec<_> = kafka
        .read(pipeline.output().unwrap().as_str())
        .iter()
        .map(identified)
        .collect();
    outputs.sort_unstable();
    let origin = outputs[2].2.clone();
    assert_eq!(origin_of(&origin), format!("{}/0/3", pipeline.source));
    assert_eq!(
        outputs,
        [
            expected(1, "e-1", "1"),
            expected(2, "e-2", "o-2"),
            expected(3, &origin, "o-3")
        ]
    );
    let stale = kafka.read(&stale);
    assert_eq!(
        stale.iter().map(identified).collect::<Vec<_>>(),
        [expected(0, "e-0", "o-0")]
    );
    assert_eq!(stale[0].number("redrive-version"), 10);

    let mut letters = kafka.read(pipeline.dead_letter.name.as_str());
    letters.sort_by_key(|letter| letter.number("redrive-origin-offset"));
    let dead: Vec<_> = RECORDS
        .iter()
        .filter_map(|(key, value, reason)| Some((*key, *value, (*reason)?)))
        .collect();
    assert_eq!(letters.len(), dead.len());
    for (letter, (key, value, reason)) in letters.iter().zip(dead) {
        assert_eq!(
            (letter.key.as_deref(), letter.value.as_deref()),
            (Some(key.as_bytes()), value)
        );
        assert_eq!(letter.text("redrive-reason"), reason, "{key}");
        let class = if reason == "decode-failed" {
            "poison"
        } else {
            "permanent"
        };
        assert_eq!(letter.text("redrive-class"), class, "{key}");
    }
    assert_eq!(
        letters[0].text("redrive-detail"),
        "the value is invalid JSON: byte 18 of 21 should be UTF-8"
    );
    assert_eq!(
        origin_of(&letters[0].text("redrive-event-id")),
        format!("{}/0/4", pipeline.source)
    );

    let keys: Vec<_> = kafka
        .read(pipeline.state.name.as_str())
        .into_iter()
        .filter_map(|entry| entry.key)
        .collect();
    for key in ["c", "7", "é"] {
        assert!(
            keys.contains(&applied_key(key.as_bytes()).to_vec()),
            "{key}"
        );
    }
}

#[test]
fn a_record_that_the_filter_may_be_meant_to_keep_stops_only_its_key() {
    // Every fourth record has the key that waits, so both kinds are more than a window holds.
    const RECORDS: usize = 6_000;
    let filter = "filter.exact.header.type";
    let draft = TopologyBuilder::new(Kafka::shared(), 1).key(filter, "'paid'");
    let test = TestPipeline::of(&draft);
    let send = |kind: &str, numbers: Range<usize>| {
        let header = Header {
            key: "type",
            value: Some(kind),
        };
        let key = |number| if number % 4 == 0 { 0 } else { number };
        let records = numbers.map(|number| (key(number).to_string(), number.to_string()));
        test.produce_with(OwnedHeaders::new().insert(header), records);
    };
    let outputs_of_key = || {
        let mut outputs = test.outputs();
        outputs.retain(|output| output.key.as_deref() == Some(b"0"));
        let number = |value| String::from_utf8(value).unwrap().parse::<usize>().unwrap();
        Vec::from_iter(outputs.into_iter().filter_map(|it| it.value).map(number))
    };
    send(r#""paid""#, 0..1);
    send("paid", 1..RECORDS);

    let (process, log) = test.run_captured(0);
    test.await_outputs(RECORDS / 4 * 3);
    eventually("the log says why", || {
        log.contents().contains("in JSON quotes")
    });
    assert_eq!(process.end().code(), Some(0));
    assert_eq!((outputs_of_key(), test.fates()), (vec![], RECORDS / 4 * 3));

    let process = Binary::run(&test.text.replace("'paid'", r#"['paid', '"paid"']"#), 0);
    test.await_outputs(RECORDS);
    assert_eq!(process.end().code(), Some(0));
    assert_eq!(outputs_of_key(), Vec::from_iter((0..RECORDS).step_by(4)));
}
