//! The events of Debezium's MongoDB connector.

use redrive_core::failure::outcome::Outcome;
use redrive_core::record::Record;
use redrive_core::record::class::{Class, ReasonName};
use redrive_core::redact::{Redaction, Redactor};
use redrive_registry_testkit::{Stub, counted, framed, long};
use serde_json::{Value, json};

use super::{
    Lab, assert_malformed, compile, debezium, deliver, is_filtered, record, seen, structure, told,
    tombstone,
};

const OID: &str = "65a1b2c3d4e5f60718293a4b";

fn change(op: &str, after: Option<&str>) -> Value {
    let source = json!({"connector": "mongodb", "db": "shop", "collection": "orders"});
    json!({"op": op, "before": null, "after": after, "source": source})
}

fn keyed(id: &str, value: &Value) -> Record {
    Record {
        value: Some(value.to_string().into()),
        ..tombstone(json!({"id": id}))
    }
}

fn insert(document: &str) -> Record {
    keyed("1", &change("c", Some(document)))
}

#[test]
fn a_handler_gets_the_document_and_its_collection() {
    let id = format!(r#"{{"$oid": "{OID}"}}"#);
    let text = json!({"type": "string", "name": "io.debezium.data.Json"});
    for (op, name) in [("c", "insert"), ("u", "update"), ("r", "snapshot")] {
        let payload = change(op, Some(&format!(r#"{{"_id": {id},"n": 1}}"#)));
        let schema = structure(&["before", "after"], &text);
        for value in [json!({"schema": schema, "payload": payload}), payload] {
            let expected = [
                format!(r#"{{"id":"{OID}"}}"#),
                format!(r#"{{"_id":"{OID}","n":1}}"#),
                format!("cdc-op={name} cdc-table=orders cdc-schema=shop cdc-database=shop"),
            ];
            assert_eq!(seen(&mut debezium(""), keyed(&id, &value)), expected);
        }
    }
}

#[test]
fn an_avro_event_has_its_document() {
    let registry = Stub::start();
    let source = json!({"type": "record", "name": "Source", "fields": [{"name": "collection", "type": "string"}]});
    let envelope = json!({"type": "record", "name": "Envelope", "fields": [
        {"name": "after", "type": ["null", {"type": "string", "connect.name": "io.debezium.data.Json"}]},
        {"name": "source", "type": source},
        {"name": "op", "type": "string"},
    ]});
    registry.has(1, &envelope.to_string());
    let mut lab = Lab::new("decode = 'avro'\nunwrap = 'debezium'", &[&registry.url], "");
    let event = [
        long(1),
        counted(r#"{"_id": 1}"#),
        counted("orders"),
        counted("c"),
    ];
    assert_eq!(
        seen(&mut lab, record(framed(1, &event.concat())))[1],
        r#"{"_id":1}"#
    );
}

#[test]
fn extended_json_becomes_plain_json() {
    for (extended, plain) in [
        (r#"{"$numberLong": "9007199254740993"}"#, "9007199254740993"),
        (r#"{"$numberDecimal": "19.90"}"#, r#""19.90""#),
        (r#"{"$numberDecimal": "1.2E-7"}"#, r#""0.00000012""#),
        (r#"{"$numberDecimal": "-Infinity"}"#, r#""-Infinity""#),
        (r#"{"$numberDouble": "1.5"}"#, "1.5"),
        (
            r#"{"$date": 1709208000250}"#,
            r#""2024-02-29T12:00:00.250Z""#,
        ),
        (
            r#"{"$date": {"$numberLong": "-1"}}"#,
            r#""1969-12-31T23:59:59.999Z""#,
        ),
        (r#"{"$binary": "aGk=","$type": "00"}"#, r#""aGk=""#),
        (r#"[{"a": {"$numberLong": "1"}},null]"#, r#"[{"a":1},null]"#),
        (
            r#"[NaN,-Infinity,"\" NaN"]"#,
            r#"["NaN","-Infinity","\" NaN"]"#,
        ),
        (
            r#"{"$timestamp":{"t":1,"i":2}}"#,
            r#"{"$timestamp":{"t":1,"i":2}}"#,
        ),
    ] {
        let [_, body, _] = seen(
            &mut debezium(""),
            insert(&format!(r#"{{"a": {extended}}}"#)),
        );
        assert_eq!(body, format!(r#"{{"a":{plain}}}"#));
    }
}

#[test]
fn an_event_and_a_tombstone_have_the_same_plain_id() {
    for (id, plain) in [
        (&*format!(r#"{{"$oid": "{OID}"}}"#), json!(OID)),
        (r#""abc""#, json!("abc")),
        ("9007199254740993", json!("9007199254740993")),
        (
            r#"{"$date": "2024-02-29T12:00:00.25Z"}"#,
            json!("2024-02-29T12:00:00.250Z"),
        ),
        (
            r#"{"$binary": {"base64": "AAECAwQFBgcICQoLDA0ODw==","subType": "04"}}"#,
            json!("00010203-0405-0607-0809-0a0b0c0d0e0f"),
        ),
        (r#"{"n":1}"#, json!({"n": 1})),
    ] {
        for record in [keyed(id, &change("d", None)), tombstone(json!({"id": id}))] {
            let [key, body, _] = seen(&mut debezium(""), record);
            assert_eq!(
                [key, body],
                [json!({"id": plain}).to_string(), "-".to_owned()]
            );
        }
    }
}

#[test]
fn a_relational_key_keeps_its_quotes() {
    let mut lab = debezium("");
    let key = json!({"id": r#""abc""#});
    let delete = json!({"op": "d", "source": {"schema": "public", "table": "orders"}});
    for record in [keyed(r#""abc""#, &delete), tombstone(key.clone())] {
        assert_eq!(seen(&mut lab, record)[0], key.to_string());
    }
}

#[test]
fn an_update_without_its_document_is_a_dead_letter_that_names_the_capture_mode() {
    let update = || keyed("1", &change("u", None));
    let detail = told(debezium("").read(update()));
    assert!(
        detail.starts_with("cdc-incomplete-row") && detail.contains("capture.mode"),
        "{detail}"
    );
    let filters = [
        "filter.exact.json.'/n' = 1",
        "filter.exact.header.cdc-table = 'other'",
    ];
    assert_eq!(
        filters.map(|filter| is_filtered(&mut debezium(filter), update())),
        [false, true]
    );
}

#[test]
fn a_malformed_document_or_id_is_a_dead_letter() {
    let deep = format!(r#"{{"a":{}"$"{}}}"#, "[".repeat(200), "]".repeat(200));
    for (document, cause) in [
        (r#"{"a":"#, "`after` has invalid JSON: byte 5"),
        ("[]", "`after` is missing or not an object"),
        (r#"{"a":{"$oid":"x"}}"#, "`after` has an invalid `$oid`"),
        (r#"{"a":{"$numberLong":"1.5"}}"#, "an invalid `$numberLong`"),
        (
            r#"{"a":{"$numberDecimal":"\""}}"#,
            "an invalid `$numberDecimal`",
        ),
        (r#"{"a":{"$date":true}}"#, "an invalid `$date`"),
        (
            r#"{"a":{"$binary":"?","$type":"00"}}"#,
            "an invalid `$binary`",
        ),
        (&deep, "more than 100 levels"),
    ] {
        assert_malformed(&mut debezium(""), insert(document), cause);
    }
    let delete = keyed(r#"{"$oid": 1}"#, &change("d", None));
    assert_malformed(&mut debezium(""), delete, "`id` has an invalid `$oid`");
}

#[test]
fn a_mask_covers_the_document_its_updated_fields_and_errors() {
    let key = "dead-letter.mask = ['/owner']";
    let topology = compile(&format!("[pipeline.p]\nsource = 's'\n{key}")).unwrap();
    let mask = &topology.pipelines[0].policy.dead_letters.mask;
    let mut lab = debezium(key);
    let mut update = change("u", Some(r#"{"owner": {"born": {"$date": 448243200000}}}"#));
    update["updateDescription"] = json!({"updatedFields": r#"{"owner.name": "Zelda"}"#});
    let record = keyed("1", &update);
    let (delivery, encoder) = deliver(&mut lab, record.clone());
    let body = str::from_utf8(delivery.body().unwrap()).unwrap().to_owned();
    assert!(body.contains("1984"), "{body}");
    let mut outcome = Outcome::failed(Class::Permanent, ReasonName::from_static("no"), body);
    encoder.handled(&mut outcome);
    let rendered = lab.codec.render(&record);
    let redactor = Redactor::new(&record, (&rendered).into(), mask, Redaction::Masked);
    let forms =
        [&rendered.value, &record.value].map(|value| redactor.derived(value.as_ref().unwrap()));
    let shown = format!("{outcome:?} {forms:?}");
    assert!(
        !["1984", "4482432", "Zelda"]
            .iter()
            .any(|secret| shown.contains(secret)),
        "{shown}"
    );
}

#[test]
fn a_delete_and_a_tombstone_have_the_order_key_of_their_document() {
    for (pointer, id) in [("/_id", "7"), ("/_id/shop", r#"{"shop": 7,"n": 1}"#)] {
        let keys = format!(
            "order = {{ key.json = '{pointer}', co-partitioned = true, while-retrying = 'park' }}"
        );
        for record in [
            keyed(id, &change("c", Some(&format!(r#"{{"_id": {id}}}"#)))),
            keyed(id, &change("d", None)),
            tombstone(json!({"id": id})),
        ] {
            let found = debezium(&keys).read(record).unwrap().order_key.unwrap();
            assert_eq!(found.name().unwrap(), "7", "{pointer}");
        }
    }
}
