//! The main decode and encode paths, with a real schema registry.

use rdkafka::message::{Header, OwnedHeaders};
use redrive_topology::model::Pipeline;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::{at_least, send};
use crate::binary::Binary;
use crate::dead_letters::incident::{ends, lines};
use crate::process::eventually;
use crate::registry::RealRegistry;
use crate::server::answer;
use crate::server::{RecordedRequest, Server};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;
use redrive_registry_testkit::{Fault, Stub, counted, framed, long};

const BUYER: &str = r#"{"type":"record","name":"Buyer","namespace":"shop","fields":[{"name":"id","type":"string"},{"name":"pin","type":"int"}]}"#;
const ORDER: &str = r#"{"type":"record","name":"Order","namespace":"shop","fields":[
    {"name":"id","type":"string"},{"name":"buyer","type":["null","Buyer"]},
    {"name":"at","type":{"type":"long","logicalType":"timestamp-micros"}},
    {"name":"sum","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}}]}"#;
const KEY: &str = r#"{"type":"record","name":"Key","fields":[{"name":"shop","type":"int"}]}"#;
const RECEIPT: &str = r#"{"type":"record","name":"Receipt","namespace":"shop","fields":[
    {"name":"order","type":"string"},{"name":"paid","type":"boolean","default":true}]}"#;

fn order(id: &str, buyer: &str, micros: i64) -> Vec<u8> {
    [
        counted(id),
        long(1),
        counted(buyer),
        long(987_654),
        long(micros),
        counted([4, 0xe2]),
    ]
    .concat()
}

/// A handler whose response depends on the order's id.
fn handler(runtime: &Runtime) -> Server {
    runtime.block_on(Server::start(|seen: RecordedRequest| {
        let order: Value = serde_json::from_slice(&seen.body).unwrap();
        std::future::ready(
            match (
                order["id"].as_str().unwrap(),
                seen.header("redrive-attempt"),
            ) {
                ("flaky", Some("1")) => answer(503, &[], b""),
                ("refused", _) => answer(
                    422,
                    &[],
                    format!("pin {} is wrong", order["buyer"]["pin"]).as_bytes(),
                ),
                ("unfit", _) => answer(200, &[], br#"{"order":7}"#),
                (id, _) => answer(200, &[], json!({ "order": id }).to_string().as_bytes()),
            },
        )
    }))
}

#[test]
fn avro_is_ordered_handled_as_json_encoded_as_avro_and_copied_unchanged() {
    let kafka = Kafka::shared();
    let registry = RealRegistry::shared();
    let runtime = Runtime::new().unwrap();
    registry.register("buyer", "AVRO", BUYER, &[]);
    let id = registry.register("orders-value", "AVRO", ORDER, &[("shop.Buyer", "buyer")]);
    let key = framed(registry.register("orders-key", "AVRO", KEY, &[]), &long(3));
    let receipt = registry.register("receipts", "AVRO", RECEIPT, &[]);
    let handler = handler(&runtime);
    let draft = TopologyBuilder::new(kafka, 1)
        .registry(&registry.url, "unknown-schema-after = \"2s\"")
        .tiers(&["1s"]);
    let draft = draft
        .http_with(&handler.url, "1m", &["body = \"json\""])
        .key("decode", "\"avro\"")
        .key("decode-key", "\"avro\"");
    let draft = draft
        .key("encode", "\"avro\"")
        .key("subject", "\"receipts\"")
        .key("identity.operation-id.avro", "\"id\"");
    let draft = draft.key("dead-letter.mask", "[\"/buyer/pin\"]");
    let draft = draft.order(
        "guard = \"latest\"\nversion.avro = \"at\"\nkey.avro = \"buyer.id\"\nco-partitioned = true",
    );
    let pipeline = draft.create(kafka).pipelines.remove(0);
    let text = draft.text(kafka);
    let orders = [
        ("new", "a", 9_999),
        ("old", "a", 8_999),
        ("flaky", "b", 0),
        ("refused", "c", 0),
        ("unfit", "d", 0),
    ];
    let mut values = orders
        .map(|(name, buyer, at)| framed(id, &order(name, buyer, at)))
        .to_vec();
    values.extend([
        framed(id, &counted("cut")),
        framed(999_999, &order("unknown", "e", 0)),
        order("headed", "f", 0),
    ]);
    let named = framed(id, &[]);
    let headers = |place| match place {
        7 => OwnedHeaders::new().insert(Header {
            key: "__value_schema_id",
            value: Some(&named),
        }),
        _ => OwnedHeaders::new(),
    };
    let records = values
        .iter()
        .enumerate()
        .map(|(place, value)| (Some(key.as_slice()), Some(value.as_slice()), headers(place)));
    kafka.produce_with_headers(&draft.source_topic(), Some(0), records);
    let _process = Binary::run(&text, 0);

    let mut outputs = at_least(3, &draft.output_topic());
    outputs.sort_by_key(|found| found.text("redrive-operation-id"));
    let receipts = ["flaky", "headed", "new"].map(|name| {
        (
            Some(key.clone()),
            Some(framed(receipt, &[counted(name), vec![1]].concat())),
        )
    });
    assert_eq!(
        outputs
            .iter()
            .map(|found| (found.key.clone(), found.value.clone()))
            .collect::<Vec<_>>(),
        receipts
    );
    assert!(
        outputs[1]
            .headers
            .iter()
            .all(|(name, _)| name != "__value_schema_id")
    );
    assert_called_with_json(&handler, id);
    let copy = kafka.read(pipeline.tiers[0].topic.name.as_str()).remove(0);
    assert_eq!(
        (copy.value.as_ref(), copy.number("redrive-schema-id")),
        (Some(&values[2]), id.into())
    );
    assert_dead_letters_are_unchanged(&pipeline, &values[3..], id);
    assert_shown_as_masked_json(&text, &pipeline);
}

fn assert_called_with_json(handler: &Server, id: u32) {
    let call = handler
        .seen()
        .into_iter()
        .find(|seen| seen.header("idempotency-key") == Some("new"))
        .unwrap();
    assert_eq!(
        call.body,
        br#"{"id":"new","buyer":{"id":"a","pin":987654},"at":9999,"sum":"12.50"}"#
    );
    let call_headers = [
        "content-type",
        "redrive-version",
        "redrive-key-json",
        "redrive-schema-id",
    ]
    .map(|name| call.header(name).unwrap());
    assert_eq!(
        call_headers,
        ["application/json", "9", "{%22shop%22:3}", &id.to_string()]
    );
}

fn assert_dead_letters_are_unchanged(pipeline: &Pipeline, values: &[Vec<u8>], id: u32) {
    let mut letters = at_least(4, pipeline.dead_letter.name.as_str());
    letters.sort_by_key(|letter| letter.number("redrive-origin-offset"));
    let reasons = [
        ("http-422", id),
        ("encode-failed", id),
        ("decode-failed", id),
        ("unknown-schema", 999_999),
    ];
    for ((letter, value), (reason, id)) in letters.iter().zip(values).zip(reasons) {
        assert_eq!(
            (letter.value.as_ref(), letter.number("redrive-schema-id")),
            (Some(value), id.into())
        );
        assert_eq!(letter.text("redrive-reason"), reason);
        assert!(
            !letter.text("redrive-detail").contains("987654"),
            "{letter:?}"
        );
    }
}

fn assert_shown_as_masked_json(text: &str, pipeline: &Pipeline) {
    let show = |flags: &str| {
        ends(
            text,
            0,
            &format!("dlq show {}/0/3#1{flags}", pipeline.source),
        )
        .0
    };
    assert!(!show("").contains("12.50"));
    let shown = show(" --show-values");
    assert!(
        shown.contains(r#""pin":"***""#)
            && shown.contains(r#"{"shop":3}"#)
            && !shown.contains("base64"),
        "{shown}"
    );
    assert!(show(" --show-values --unmask --by someone").contains(r#""pin":987654"#));
}

#[test]
fn an_unknown_schema_dead_letter_is_replayed_unchanged_once_the_schema_exists() {
    let kafka = Kafka::shared();
    let registry = Stub::start();
    let draft = TopologyBuilder::new(kafka, 1)
        .registry(&registry.url, "unknown-schema-after = \"0s\"")
        .key("decode", "\"avro\"");
    let draft = draft.key("identity.operation-id.avro", "\"\"");
    let pipeline = draft.create(kafka).pipelines.remove(0);
    let text = draft.text(kafka);
    let value = framed(7, &counted("o-1"));
    send(&draft, std::slice::from_ref(&value));
    let process = Binary::run(&text, 0);
    at_least(1, pipeline.dead_letter.name.as_str());
    assert_eq!(process.end().code(), Some(0));
    registry.fails(Fault::Status(503));
    let line = || lines(&text, 0, "dlq ls --show-values").remove(0);
    assert!(line()["not_decoded"].as_str().unwrap().contains("503"));
    registry.recover();
    registry.has(7, r#""string""#);
    assert_eq!(line()["decoded_value"], r#""o-1""#);
    let _process = Binary::run(&text, 0);
    ends(
        &text,
        0,
        "dlq replay --reason unknown-schema --ticket T-1 --by someone --yes",
    );
    let output = at_least(1, &draft.output_topic()).remove(0);
    assert_eq!(
        (output.text("redrive-operation-id"), output.value),
        ("o-1".to_owned(), Some(value))
    );
}

#[test]
fn protobuf_and_json_with_a_schema_reach_the_handler_as_json() {
    let kafka = Kafka::shared();
    let registry = RealRegistry::shared();
    let proto = r#"syntax = "proto3"; message Order { string order_id = 1; int64 rev = 2; bool paid = 3; }"#;
    let in_protobuf = framed(
        registry.register("in-protobuf", "PROTOBUF", proto, &[]),
        b"\x00\x0a\x01o\x10\x07",
    );
    let document = br#"{"order_id":"o","rev":"7","paid":false}"#;
    // Apicurio infers the schema type from the text.
    let schema = r#"{"$schema":"http://json-schema.org/draft-07/schema#","type":"object","required":["rev"]}"#;
    let in_json = framed(registry.register("in-json", "JSON", schema, &[]), document);
    for (format, value, other) in [
        ("protobuf", &in_protobuf, &in_json),
        ("json-schema", &in_json, &in_protobuf),
    ] {
        let draft = TopologyBuilder::new(kafka, 1)
            .registry(&registry.url, "")
            .key("decode", &format!("{format:?}"));
        let pipeline = draft.clone().key("identity.event-id.json", "\"/order_id\"");
        let dead_letters = pipeline.create(kafka).pipelines.remove(0).dead_letter.name;
        send(&draft, &[value.clone(), other.clone()]);
        let _process = Binary::run(
            &pipeline
                .text(kafka)
                .replace("passthrough = {", "passthrough = { body = \"json\","),
            0,
        );
        let output = at_least(1, &draft.output_topic()).remove(0);
        assert_eq!(
            (
                output.text("redrive-event-id").as_str(),
                output.value.unwrap().as_slice()
            ),
            ("o", document.as_slice())
        );
        assert!(
            at_least(1, dead_letters.as_str())[0]
                .text("redrive-detail")
                .ends_with(&format!("not {format}"))
        );
    }
}

#[test]
fn an_output_schema_is_registered_only_if_allowed_and_can_be_selected_by_id() {
    let kafka = Kafka::shared();
    let registry = RealRegistry::shared();
    let base = TopologyBuilder::new(kafka, 1)
        .registry(&registry.url, "")
        .key("encode", "\"avro\"");
    let draft = base
        .clone()
        .key("encode-schema", &format!("{RECEIPT:?}"))
        .key("subject-strategy", "\"topic-record\"");
    draft.create(kafka);
    let answer = [br#"{"order":"o"}"#.to_vec()];
    send(&draft, &answer);
    let subject = format!("{}-shop.Receipt", draft.output_topic());
    let latest =
        || registry.call("GET", &format!("/subjects/{subject}/versions/latest"), "")["id"].as_u64();
    let (process, log) = Binary::run_captured(&draft.text(kafka), 0);
    eventually("the log asks for the schema to be registered", || {
        log.contents()
            .contains(&format!("register it under subject `{subject}`"))
    });
    assert_eq!(
        (
            process.end().code(),
            latest(),
            kafka.count(&draft.output_topic())
        ),
        (Some(0), None, 0)
    );

    let process = Binary::run(
        &draft
            .clone()
            .registry(&registry.url, "auto-register = true")
            .text(kafka),
        0,
    );
    at_least(1, &draft.output_topic());
    assert_eq!(process.end().code(), Some(0));
    let id = u32::try_from(latest().unwrap()).unwrap();
    send(&draft, &answer);
    let _process = Binary::run(
        &base.key("encode-schema.id", &id.to_string()).text(kafka),
        0,
    );
    for output in at_least(2, &draft.output_topic()) {
        assert_eq!(output.value, Some(framed(id, b"\x02o\x01")));
    }
}
