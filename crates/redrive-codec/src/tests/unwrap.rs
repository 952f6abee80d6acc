//! `unwrap`: what filters, handlers and tools see of Connect's and Debezium's records.

mod flattened;
mod limits;
mod mongodb;
mod outbox;
mod tombstones;

use crate::{Awaited, NoCall, OutputEncoder};
use base64::prelude::{BASE64_STANDARD, Engine};
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::class::{Class, ReasonName};
use redrive_core::record::completeness::Completeness;
use redrive_core::record::decoded::Found;
use redrive_core::record::position::{Lane, TierIndex};
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::redact::{Redaction, Redactor};
use redrive_core::worker::event::Delivery;
use redrive_topology::environment::Process;
use redrive_topology::model::{Format, Start, Topology, Unwrap};
use serde_json::{Value, json};

use super::{Lab, record, told};
use redrive_registry_testkit::{Stub, counted, framed, long};

const PLACEHOLDER: &str = "__debezium_unavailable_value";
const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";
const DEBEZIUM: &str = "decode = 'json'\nunwrap = 'debezium'\n";
const ANY_ORDER: &str = "assume = 'partial-rows-are-independent'\n";

fn debezium(keys: &str) -> Lab {
    Lab::new(&format!("{DEBEZIUM}{ANY_ORDER}{keys}"), &[], "")
}

fn connect() -> Lab {
    Lab::new("decode = 'json'\nunwrap = 'connect'", &[], "")
}

fn compile(tables: &str) -> Result<Topology, String> {
    let text = format!(
        "edition = 2\napp = 'a'\nkafka.bootstrap = 'k:1'\n[defaults]\nstart = 'earliest'\nretry.tiers = []\n\
         handler.passthrough = {{}}\n{DEBEZIUM}{tables}"
    );
    Topology::compile(&text, "f", &Process).map_err(|errors| errors.to_string())
}

fn decimal(scale: i32) -> Value {
    json!({"type": "bytes", "name": DECIMAL, "parameters": {"scale": scale.to_string()}})
}

fn structure(names: &[&str], of: &Value) -> Value {
    let field = |name: &&str| {
        let mut field = of.clone();
        field["field"] = json!(name);
        field
    };
    json!({"type": "struct", "fields": names.iter().map(field).collect::<Value>()})
}

/// An event with embedded schemas, in which `total` is a decimal.
fn event(op: &str, before: Value, after: Value) -> Record {
    let schema = structure(&["before", "after"], &structure(&["total"], &decimal(2)));
    let source = json!({"db": "shop", "schema": "public", "table": "orders", "lsn": 99});
    let payload = json!({"op": op, "before": before, "after": after, "source": source});
    Record {
        value: Some(
            json!({"schema": schema, "payload": payload})
                .to_string()
                .into(),
        ),
        ..tombstone(json!({"id": 7}))
    }
}

fn tombstone(key: Value) -> Record {
    let schema = json!({"type": "struct", "fields": [], "name": "db.public.orders.Key"});
    Record {
        key: Some(json!({"schema": schema, "payload": key}).to_string().into()),
        value: None,
        ..record(Vec::new())
    }
}

fn with_header(mut record: Record, name: &str, value: &'static str) -> Record {
    let name = HeaderName::new(name);
    let value = Some(value.into());
    record.headers.push(Header { name, value });
    record
}

pub(super) fn delivery_of(record: Record) -> Delivery {
    let mut delivery = Delivery::builder().build();
    let envelope = std::sync::Arc::make_mut(&mut delivery.envelope);
    envelope.key = record.key;
    envelope.value = record.value;
    envelope.foreign = record.headers;
    delivery
}

pub(super) fn deliver(lab: &mut Lab, record: Record) -> (Delivery, Box<OutputEncoder>) {
    lab.read(record.clone()).unwrap();
    let mut delivery = delivery_of(record);
    let encoder = lab
        .codec
        .prepare_call(&mut delivery, &mut Awaited::default());
    (delivery, encoder.unwrap().unwrap())
}

/// The key, the body and the headers that a handler gets. `-` stands for none.
fn seen(lab: &mut Lab, record: Record) -> [String; 3] {
    let text = |bytes: Option<&bytes::Bytes>| {
        bytes
            .map_or("-", |bytes| str::from_utf8(bytes).unwrap())
            .to_owned()
    };
    let (delivery, _) = deliver(lab, record);
    let headers = delivery.envelope.foreign.iter();
    let headers: Vec<_> = headers
        .map(|header| format!("{}={}", header.name.as_str(), text(header.value.as_ref())))
        .collect();
    [
        text(delivery.envelope.key.as_ref()),
        text(delivery.body()),
        headers.join(" "),
    ]
}

fn completeness(lab: &mut Lab, lane: Lane, record: Record) -> Completeness {
    let mut records = [record];
    let decoded = lab
        .codec
        .decode_lane(lane, &mut records, &mut Awaited::default());
    assert_eq!(decoded, 1);
    Completeness::in_decoding(&records[0].decoded)
}

fn is_filtered(lab: &mut Lab, record: Record) -> bool {
    lab.records.push(record);
    lab.finish();
    !lab.codec.take_filtered().is_empty()
}

/// Asserts that a record is a dead letter `decode-failed` with this cause.
fn assert_malformed(lab: &mut Lab, record: Record, cause: &str) {
    let detail = told(lab.read(record));
    assert!(
        detail.starts_with("decode-failed") && detail.contains(cause),
        "{cause}: {detail}"
    );
}

#[test]
fn a_handler_gets_the_row_the_key_and_headers_that_a_record_cannot_forge() {
    let row = r#"{"total":"12.50"}"#;
    for (op, name, body) in [
        ("c", "insert", row),
        ("u", "update", row),
        ("r", "snapshot", row),
        ("d", "delete", "-"),
    ] {
        let record = event(op, json!({"id": 7}), json!({"total": "BOI="}));
        let own = ["cdc-op", "CDC-Table", "ce_cdcop", "cdc-unavailable", "own"];
        let record = own
            .iter()
            .fold(record, |record, name| with_header(record, name, "x"));
        let headers =
            format!("cdc-op={name} cdc-table=orders cdc-schema=public cdc-database=shop own=x");
        assert_eq!(
            seen(&mut debezium(""), record),
            [r#"{"id":7}"#, body, &headers]
        );
    }
}

#[test]
fn a_tombstone_has_its_key_unwrapped_and_names_its_table() {
    let mut lab = debezium("");
    let headers = "cdc-op=delete cdc-table=orders cdc-schema=public";
    for value in [None, Some(r#"{"schema":null,"payload":null}"#.into())] {
        let record = Record {
            value,
            ..tombstone(json!({"id": 7}))
        };
        assert_eq!(seen(&mut lab, record), [r#"{"id":7}"#, "-", headers]);
    }
    let routed = tombstone(json!({"__dbz__physicalTableIdentifier": "db.public.items"}));
    assert_eq!(
        seen(&mut lab, routed)[2],
        headers.replace("orders", "items")
    );
}

#[test]
fn an_output_keeps_the_original_key() {
    let record = event("c", Value::Null, json!({}));
    let (delivery, encoder) = deliver(&mut debezium(""), record.clone());
    let mut outcome = Outcome::output(&delivery.envelope, None);
    encoder.handled(&mut outcome);
    assert!(matches!(outcome, Outcome::Done(outputs) if outputs[0].key == record.key));
}

#[test]
fn logical_types_are_readable_with_all_their_digits() {
    let named = |name: &str| json!({"type": "int64", "name": name});
    let time = |name: &str| named(&format!("io.debezium.time.{name}"));
    let large = format!("{:?}", BASE64_STANDARD.encode(i128::MAX.to_be_bytes()));
    let mut lab = connect();
    for (schema, payload, expected) in [
        (decimal(3), r#""/w==""#, "-0.001"),
        (decimal(-2), r#""DA==""#, "1200"),
        (
            decimal(9),
            &large,
            "170141183460469231731687303715.884105727",
        ),
        (
            decimal(2),
            "12345678901234567890.10",
            "12345678901234567890.10",
        ),
        (
            named("io.debezium.data.VariableScaleDecimal"),
            r#"{"scale":1,"value":"BOI="}"#,
            "125.0",
        ),
        (
            named("org.apache.kafka.connect.data.Date"),
            "19782",
            "2024-02-29",
        ),
        (time("Date"), "-719162", "0001-01-01"),
        (time("Date"), "2932897", "+010000-01-01"),
        (time("Date"), "-2147472692", "infinity"),
        (time("Timestamp"), "-9223372036832400", "-infinity"),
        (time("Time"), "86400000", "24:00:00.000"),
        (time("MicroTime"), "-3020399000001", "-838:59:59.000001"),
        (time("NanoTime"), "1", "00:00:00.000000001"),
        (time("Timestamp"), "-1", "1969-12-31T23:59:59.999Z"),
        (
            time("MicroTimestamp"),
            "253402300799999999",
            "9999-12-31T23:59:59.999999Z",
        ),
        (time("MicroTimestamp"), "9223372036825200000", "infinity"),
        (
            time("NanoTimestamp"),
            "1709208000123456789",
            "2024-02-29T12:00:00.123456789Z",
        ),
        (time("MicroDuration"), "-1500000", "-PT1.500000S"),
    ] {
        let value = format!(r#"{{"schema":{schema},"payload":{payload}}}"#);
        assert_eq!(
            seen(&mut lab, record(value.into()))[1],
            format!("{expected:?}")
        );
    }
}

#[test]
fn nested_types_are_converted_and_everything_else_is_copied() {
    let map = json!({"type": "map", "keys": decimal(2), "values": decimal(2)});
    let schema = structure(&["a"], &json!({"type": "array", "items": map}));
    let row = r#"{"z":1.10000000000000000001,"a":[{"k":"BOI="},null,[["BOI=","BOI="]]],"\ud83d":"\u00e9"}"#;
    let value = format!(r#" {{ "payload": {row}, "schema": {schema} }} "#);
    assert_eq!(
        seen(&mut connect(), record(value.into()))[1],
        row.replace("BOI=", "12.50")
    );
    for plain in [row, r#"{"schema":"public","payload":1}"#, "[1]"] {
        assert_eq!(seen(&mut connect(), record(plain.into()))[1], plain);
    }
}

#[test]
fn every_form_of_an_unavailable_column_is_left_out_of_a_partial_row() {
    let base64 = BASE64_STANDARD.encode(PLACEHOLDER);
    let hstore = json!({PLACEHOLDER: PLACEHOLDER});
    let hex: String = PLACEHOLDER
        .bytes()
        .map(|byte| format!("{byte:x}"))
        .collect();
    let floats: Vec<_> = PLACEHOLDER.bytes().map(f64::from).collect();
    let forms = json!([
        PLACEHOLDER,
        [PLACEHOLDER],
        base64,
        [base64],
        hex,
        hstore,
        hstore.to_string(),
        PLACEHOLDER.as_bytes(),
        floats,
        ["b68a35a7-17ad-35b3-af2a-ae46edb4545a"]
    ]);
    let mut lab = debezium("");
    for form in forms.as_array().unwrap() {
        let event = json!({"op": "u", "after": {"bio": form, "n": 1}});
        for value in [format!("{event}"), format!("{event:#}")] {
            let found = completeness(&mut lab, Lane::Source, record(value.clone().into()));
            assert_eq!(found, Completeness::Partial, "{value}");
            let headers = "cdc-partial=true cdc-unavailable=bio cdc-op=update";
            let expected = ["-", r#"{"n":1}"#, headers];
            assert_eq!(seen(&mut lab, record(value.into())), expected, "{form}");
        }
    }
    let similar =
        json!({"a": format!("{PLACEHOLDER}!"), "b": [PLACEHOLDER, "x"], "c": [95], "d": []});
    assert_eq!(
        seen(&mut lab, event("u", Value::Null, similar.clone()))[1],
        similar.to_string()
    );
}

#[test]
fn only_the_new_row_decides_whether_a_change_is_complete() {
    let lacking = json!({"a": PLACEHOLDER});
    let quoting = json!({"a": format!("{PLACEHOLDER}!")});
    let mut lab = debezium("");
    for (record, expected) in [
        (
            event("u", lacking.clone(), json!({"a": "x"})),
            Completeness::Complete,
        ),
        (event("u", Value::Null, quoting), Completeness::Complete),
        (
            event("d", lacking.clone(), Value::Null),
            Completeness::Complete,
        ),
        (
            event("u", Value::Null, lacking.clone()),
            Completeness::Partial,
        ),
        (event("c", Value::Null, lacking), Completeness::Partial),
        (record(b"{".to_vec()), Completeness::Partial),
    ] {
        let forged = with_header(record, "redrive-complete-row", "");
        for lane in [Lane::Source, Lane::Replay, Lane::Tier(TierIndex(0))] {
            assert_eq!(
                completeness(&mut lab, lane, forged.clone()),
                expected,
                "{forged:?}"
            );
        }
    }
}

#[test]
fn an_insert_with_an_unavailable_column_is_a_dead_letter() {
    let insert = event("c", Value::Null, json!({"bio": PLACEHOLDER, "n": 1}));
    let detail = told(debezium("").read(insert));
    assert!(
        detail.starts_with("cdc-incomplete-row: the new row lacks `bio`"),
        "{detail}"
    );
}

#[test]
fn a_flattened_row_with_an_unavailable_column_is_a_dead_letter() {
    let row = json!({"bio": PLACEHOLDER, "n": 1}).to_string();
    let detail = told(connect().read(record(row.into())));
    assert!(
        detail.starts_with("cdc-incomplete-row: the row lacks `bio`"),
        "{detail}"
    );
}

#[test]
fn a_condition_on_an_unavailable_column_does_not_exclude_the_update() {
    let update = || event("u", Value::Null, json!({"bio": PLACEHOLDER, "n": 1}));
    let filters = [
        "filter.prefix.json.'/bio' = 'a'",
        "filter.not.prefix.json.'/bio' = 'a'",
        "filter.exact.json = { '/bio' = 'a', '/n' = 2 }",
    ];
    assert_eq!(
        filters.map(|filter| is_filtered(&mut debezium(filter), update())),
        [false, false, true]
    );
}

#[test]
fn a_condition_on_a_column_does_not_exclude_a_delete() {
    let mut lab = debezium("filter.exact.json.'/n' = 1");
    assert!(is_filtered(
        &mut lab,
        event("c", Value::Null, json!({"n": 2}))
    ));
    for delete in [
        event("d", json!({"id": 7}), Value::Null),
        tombstone(json!({"id": 7})),
    ] {
        assert!(!is_filtered(&mut lab, delete));
    }
}

#[test]
fn a_partial_row_waits_under_the_default_order() {
    for (order, bio, waits) in [
        ("", PLACEHOLDER, true),
        ("", "text", false),
        ("order = 'strict'", PLACEHOLDER, false),
        ("order = 'latest'", PLACEHOLDER, false),
    ] {
        let mut lab = Lab::new(&format!("{DEBEZIUM}{order}"), &[], "");
        let why = lab.unsettled(event("u", Value::Null, json!({"bio": bio})));
        assert_eq!(
            why.is_some_and(|why| why.contains("`order = ")),
            waits,
            "{order}"
        );
    }
}

/// A change of a row whose column `v` is null, without a schema.
fn with_null(op: &str) -> Record {
    let source = json!({"connector": "postgresql", "table": "items"});
    let event = json!({"op": op, "before": null, "after": {"id": 7, "v": null}, "source": source});
    record(event.to_string().into())
}

#[test]
fn a_row_with_an_ambiguous_null_waits_and_supersedes_no_record() {
    let mut lab = debezium("");
    assert!(lab.unsettled(with_null("u")).unwrap().contains("items.v"));
    assert_eq!(
        completeness(&mut lab, Lane::Source, with_null("u")),
        Completeness::Partial
    );
    assert_eq!(
        debezium("null-means-null = '*'").unsettled(with_null("u")),
        None
    );
}

#[test]
fn a_null_is_ambiguous_in_the_insert_after_a_change_of_the_primary_key() {
    assert_eq!(debezium("").unsettled(with_null("c")), None);
    let moved = with_header(with_null("c"), "__debezium.oldkey", "{}");
    assert!(debezium("").unsettled(moved).is_some());
}

#[test]
fn a_delete_has_the_order_key_of_its_primary_key() {
    let mut lab =
        debezium("order = { key.json = '/id', co-partitioned = true, while-retrying = 'park' }");
    for delete in [
        event("d", Value::Null, Value::Null),
        tombstone(json!({"id": 7})),
    ] {
        let key = lab.read(delete).unwrap().order_key;
        assert_eq!(key, Some(Found::Whole("7".into())));
    }
}

/// Schema 1 is an envelope whose rows have the columns `a` and `b`. Schema 2 is a key with a date.
fn avro(a: &Value, b: &Value) -> (Stub, Lab) {
    let registry = Stub::start();
    let columns = json!([{"name": "a", "type": a}, {"name": "b", "type": b}]);
    let envelope = json!({"type": "record", "name": "Envelope", "namespace": "db.s.t", "fields": [
        {"name": "before", "type": ["null", {"type": "record", "name": "Value", "fields": columns}]},
        {"name": "after", "type": ["null", "Value"]},
        {"name": "op", "type": "string"},
    ]});
    let key = json!({"type": "record", "name": "Key", "connect.name": "db.s.t.Key", "fields": [
        {"name": "day", "type": {"type": "int", "connect.name": "io.debezium.time.Date"}},
    ]});
    registry.has(1, &envelope.to_string());
    registry.has(2, &key.to_string());
    let lab = Lab::new(
        &format!("decode = 'avro'\nunwrap = 'debezium'\n{ANY_ORDER}"),
        &[&registry.url],
        "",
    );
    (registry, lab)
}

fn avro_update(columns: &[u8]) -> Record {
    Record {
        key: Some(framed(2, &long(1)).into()),
        ..record(framed(1, &[&[0, 2], columns, &counted("u")].concat()))
    }
}

#[test]
fn avro_rows_and_the_keys_of_avro_tombstones_are_unwrapped() {
    let name = "io.debezium.data.VariableScaleDecimal";
    let variable = json!({"type": "record", "name": name, "connect.name": name, "fields": [
        {"name": "scale", "type": "int"}, {"name": "value", "type": "bytes"},
    ]});
    let fixed = |scale: i32| {
        json!({"type": "bytes", "logicalType": "decimal", "precision": 64, "scale": scale,
            "connect.name": DECIMAL, "connect.parameters": {"scale": scale.to_string()}})
    };
    let micros = json!({"type": "long", "logicalType": "time-micros"});
    let cases: [(_, _, &[u8], _); 3] = [
        (fixed(0), fixed(-1), &[4, 4, 226, 2, 7], ["1250", "70"]),
        (
            variable,
            json!(["null", name]),
            &[2, 2, 7, 2, 4, 2, 7],
            ["0.7", "0.07"],
        ),
        (micros, fixed(2), &[2, 2, 7], ["00:00:00.000001", "0.07"]),
    ];
    for (a, b, columns, expected) in cases {
        let (_registry, mut lab) = avro(&a, &b);
        let key = r#"{"day":"1970-01-02"}"#;
        let tombstone = Record {
            value: None,
            ..avro_update(&[])
        };
        assert_eq!(
            seen(&mut lab, tombstone),
            [key, "-", "cdc-op=delete cdc-table=t cdc-schema=s"]
        );
        let row = json!({"a": expected[0], "b": expected[1]}).to_string();
        assert_eq!(
            seen(&mut lab, avro_update(columns)),
            [key, &row, "cdc-op=update"]
        );
    }
}

#[test]
fn unavailable_avro_columns_are_left_out_of_a_partial_row() {
    let array = |kind: &str, encode: fn(u8) -> Vec<u8>| {
        let items = PLACEHOLDER
            .bytes()
            .flat_map(|byte| [vec![2], encode(byte)].concat());
        (
            json!({"type": "array", "items": ["null", kind]}),
            [long(28), items.collect(), vec![0]].concat(),
        )
    };
    for (kind, bytes) in [
        (json!("bytes"), counted(PLACEHOLDER)),
        array("long", |byte| long(byte.into())),
        array("float", |byte| f32::from(byte).to_le_bytes().into()),
        array("double", |byte| f64::from(byte).to_le_bytes().into()),
    ] {
        let (_registry, mut lab) = avro(&kind, &json!("null"));
        let record = avro_update(&bytes);
        assert_eq!(seen(&mut lab, record.clone())[1], r#"{"b":null}"#);
        let found = completeness(&mut lab, Lane::Source, record);
        assert_eq!(found, Completeness::Partial, "{kind}");
    }
}

#[test]
fn a_truncate_is_a_dead_letter_and_other_events_without_a_row_are_filtered() {
    for value in [
        r#"{"ts_ms":1}"#,
        r#"{"op":"m","source":{},"message":{}}"#,
        r#"{"source":{},"ddl":"DROP TABLE t"}"#,
        r#"{"status":"BEGIN","id":"1","event_count":null}"#,
    ] {
        assert!(
            is_filtered(&mut debezium(""), record(value.into())),
            "{value}"
        );
    }
    let truncate = || event("t", Value::Null, Value::Null);
    assert!(
        told(debezium("").read(truncate())).starts_with("cdc-truncate: the table was truncated")
    );
    let filters = [
        "filter.exact.json.'/n' = 1",
        "filter.not.exact.header.cdc-op = 'truncate'",
    ];
    assert_eq!(
        filters.map(|filter| is_filtered(&mut debezium(filter), truncate())),
        [false, true]
    );
}

#[test]
fn a_malformed_record_names_its_cause() {
    let of = |value: &str| record(value.into());
    let text_key = Record {
        key: Some("k".into()),
        ..event("c", Value::Null, json!({}))
    };
    for (record, cause) in [
        (of(r#"{"op":"c""#), "the value is invalid JSON: byte 9"),
        (of("[]"), "it is not an object"),
        (of(r#"{"id":1,"ts_ms":1}"#), "it has no `op`"),
        (of(r#"{"id":1,"op":"d"}"#), "it has no `source`"),
        (of(r#"{"op":"x"}"#), "`op` is none of"),
        (of(r#"{"op":"u","after":null}"#), "`after` is missing"),
        (
            of(r#"{"schema":{},"payload":{}}"#),
            "invalid `schema`: a `type` is missing",
        ),
        (of(r#"{"schema":{"type":"int8"}}"#), "without a `payload`"),
        (
            event("c", Value::Null, json!({"total": "?"})),
            "field `total` should be a decimal",
        ),
        (text_key, "set `decode-key`"),
    ] {
        assert_malformed(&mut debezium(""), record, cause);
    }
}

#[test]
fn a_filter_sees_the_unwrapped_record_also_when_it_was_held() {
    for (filter, op, expected) in [
        ("exact.json.'/total' = '12.50'", "c", false),
        ("exact.json.'/total' = 'BOI='", "c", true),
        ("exact.header.cdc-table = 'orders'", "c", false),
        ("exact.header.cdc-table = 'forged'", "c", true),
        ("tombstone = true", "d", false),
        ("tombstone = false", "d", true),
    ] {
        let mut lab = debezium(&format!("filter.{filter}"));
        let record = with_header(
            event(op, Value::Null, json!({"total": "BOI="})),
            "cdc-table",
            "forged",
        );
        assert_eq!(is_filtered(&mut lab, record.clone()), expected, "{filter}");
        let mut held = delivery_of(record);
        held.id.lane = Lane::Held;
        let prepared = lab.codec.prepare_call(&mut held, &mut Awaited::default());
        let is_excluded = match prepared {
            Ok(_) => false,
            Err(NoCall::Excluded) => true,
            Err(NoCall::Failed(failure)) => panic!("{failure:?}"),
        };
        assert_eq!(is_excluded, expected, "{filter}");
    }
}

#[test]
fn only_its_own_headers_can_exclude_a_malformed_record() {
    let mut lab = debezium("filter.exact.header = { cdc-op = 'insert', type = 'row' }");
    let records = ["row", "other"].map(|kind| with_header(record("?".into()), "type", kind));
    assert_eq!(
        records.map(|record| is_filtered(&mut lab, record)),
        [false, true]
    );
}

#[test]
fn ids_come_from_the_new_row_and_the_source_block() {
    let mut lab =
        debezium("identity = { event-id.json = '/__source/lsn', operation-id.json = '/n' }");
    let whole = |digits: &'static str| Some(Found::Whole(digits.into()));
    for (op, after, expected) in [("u", json!({"n": 2}), whole("2")), ("d", Value::Null, None)] {
        let decoded = lab.read(event(op, json!({"n": 1}), after)).unwrap();
        assert_eq!(
            (decoded.event_id, decoded.operation_id),
            (whole("99"), expected)
        );
    }
}

#[test]
fn a_mask_covers_the_row_both_sides_of_the_envelope_and_errors() {
    let update = event("u", json!({"total": "EtaH"}), json!({"total": "dMux"}));
    for entry in [
        "/total",
        "total",
        "/after/total",
        "/payload/*/total",
        "payload.before.total",
        "/after",
    ] {
        let key = format!("dead-letter.mask = ['{entry}']");
        let topology = compile(&format!("[pipeline.p]\nsource = 's'\n{key}")).unwrap();
        let mask = &topology.pipelines[0].policy.dead_letters.mask;
        let mut lab = debezium(&key);
        let in_key = tombstone(json!({"total": "76543.21"}));
        let only_in_key = Record {
            key: in_key.key.clone(),
            ..event("u", Value::Null, json!({}))
        };
        for record in [update.clone(), in_key, only_in_key] {
            let (delivery, encoder) = deliver(&mut lab, record.clone());
            let mut outcome = Outcome::failed(
                Class::Permanent,
                ReasonName::from_static("no"),
                "declined 76543.21",
            );
            encoder.handled(&mut outcome);
            let rendered = lab.codec.render(&record);
            let redactor = Redactor::new(&record, (&rendered).into(), mask, Redaction::Masked);
            let forms = [
                rendered.value.as_ref(),
                record.value.as_ref(),
                delivery.body(),
            ];
            let forms = forms.map(|form| form.map(|json| redactor.derived(json)));
            let shown = format!(
                "{outcome:?} {forms:?} {:?}",
                redactor.key(&record.key.unwrap())
            );
            let leaks = ["EtaH", "dMux", "12345", "76543"]
                .iter()
                .any(|secret| shown.contains(secret));
            assert!(!leaks && shown.contains("declined ***"), "{entry}: {shown}");
        }
    }
}

#[test]
fn pipelines_inherit_and_override_the_start_and_the_formats() {
    let topology = compile(
        "decode-key = 'bytes'\n[pipeline.a]\nsource = 'a'\n\
         [pipeline.b]\nsource = 'b'\nstart = 'latest'\ndecode = 'bytes'\ndecode-key = 'json'\nunwrap = 'off'",
    ).unwrap();
    let [a, b] = [0, 1].map(|at| {
        let pipeline = &topology.pipelines[at];
        (
            pipeline.start.clone(),
            pipeline.payload.decode,
            pipeline.payload.decode_key,
            pipeline.payload.unwrap,
        )
    });
    assert_eq!(
        a,
        (
            Start::Earliest,
            Format::Json,
            Format::Bytes,
            Some(Unwrap::Debezium)
        )
    );
    assert_eq!(b, (Start::Latest, Format::Bytes, Format::Json, None));
}

#[test]
fn a_boolean_unwrap_gets_a_hint_with_its_words() {
    for value in ["true", "false"] {
        let errors = compile(&format!("[pipeline.a]\nsource = 'a'\nunwrap = {value}")).unwrap_err();
        let words = ["\"debezium\"", "\"connect\"", "\"off\""];
        assert!(words.iter().all(|word| errors.contains(word)), "{errors}");
    }
}

#[test]
fn unwrap_rejects_settings_that_contradict_it() {
    for (key, cause) in [
        (
            "decode = 'bytes'",
            "needs JSON or Avro, but the values of `pipeline.a` are bytes",
        ),
        (
            "handler.http = { url = 'http://localhost', body = 'raw' }",
            "`unwrap` sends JSON",
        ),
    ] {
        let errors = compile(&format!("[pipeline.a]\nsource = 'a'\n{key}")).unwrap_err();
        assert!(errors.contains(cause), "{errors}");
    }
}
