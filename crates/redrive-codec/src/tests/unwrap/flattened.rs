//! Rows that `ExtractNewRecordState` or `ExtractNewDocumentState` has flattened.

use redrive_core::record::Record;
use redrive_core::record::decoded::Found;
use redrive_registry_testkit::{Stub, counted, framed, long};
use serde_json::{Value, json};

use super::{
    Lab, PLACEHOLDER, assert_malformed, deliver, is_filtered, record, seen, structure, told,
    tombstone,
};

const HTTP: &str = "unwrap = 'connect'\nhandler.http.url = 'http://localhost'\n";
const DELETE_ROUTE: &str =
    "handler.http.routes = [{ when.tombstone = true, method = 'DELETE', url = '/rows' }]\n";

fn connect_with(keys: &str) -> Lab {
    let keys = format!("decode = 'json'\n{HTTP}{DELETE_ROUTE}{keys}");
    Lab::new(&keys, &[], "")
}

fn connect() -> Lab {
    connect_with("")
}

fn row(value: Value) -> Record {
    Record {
        value: Some(value.to_string().into()),
        ..tombstone(json!({"id": 1}))
    }
}

fn delete() -> Record {
    row(json!({"id": 1, "name": null, "__deleted": "true"}))
}

#[test]
fn a_rewritten_delete_is_delivered_as_a_tombstone() {
    for (kind, flag) in [("string", json!("true")), ("boolean", json!(true))] {
        let payload = json!({"id": 1, "name": null, "bio": PLACEHOLDER, "__deleted": flag});
        let schema = structure(&["__deleted"], &json!({"type": kind}));
        for value in [json!({"schema": schema, "payload": payload}), payload] {
            let (delivery, _) = deliver(&mut connect(), row(value.clone()));
            assert_eq!(delivery.envelope.value, None, "{value}");
            assert_eq!(seen(&mut connect(), row(value)), [r#"{"id":1}"#, "-", ""]);
        }
    }
}

#[test]
fn a_row_that_is_not_deleted_is_unchanged() {
    for flag in [json!("false"), json!(false), Value::Null] {
        let value = json!({"__deleted": flag, "child": {"__deleted": true}});
        assert_eq!(
            seen(&mut connect(), row(value.clone()))[1],
            value.to_string()
        );
    }
}

#[test]
fn a_rewritten_delete_in_avro_is_delivered_as_a_tombstone() {
    for (kind, flag) in [("string", counted("true")), ("boolean", vec![1])] {
        let registry = Stub::start();
        let fields = json!([{"name": "__deleted", "type": ["null", kind]}]);
        let value = json!(["null", {"type": "record", "name": "Value", "fields": fields}]);
        registry.has(1, &value.to_string());
        let keys = format!("decode = 'avro'\n{HTTP}{DELETE_ROUTE}");
        let mut lab = Lab::new(&keys, &[&registry.url], "");
        let delete = record(framed(1, &[long(1), long(1), flag].concat()));
        assert_eq!(seen(&mut lab, delete)[1], "-");
    }
}

#[test]
fn a_filter_sees_a_rewritten_delete_as_a_tombstone() {
    let filters = [
        "tombstone = true",
        "tombstone = false",
        "exact.json.'/id' = 1",
    ];
    assert_eq!(
        filters.map(|filter| is_filtered(&mut connect_with(&format!("filter.{filter}")), delete())),
        [false, true, false]
    );
}

#[test]
fn a_rewritten_delete_has_the_ids_of_its_added_fields_and_not_of_its_old_row() {
    let mut lab = connect_with(
        "identity = { event-id.json = '/__lsn', operation-id.json = '/n' }\n\
         order = { key.json = '/id', co-partitioned = true, while-retrying = 'park' }",
    );
    let delete = row(json!({"id": 1, "n": 5, "__lsn": 99, "__deleted": "true"}));
    let decoded = lab.read(delete).unwrap();
    let whole = |digits: &'static str| Some(Found::Whole(digits.into()));
    assert_eq!(
        (decoded.event_id, decoded.operation_id, decoded.order_key),
        (whole("99"), None, whole("1"))
    );
}

#[test]
fn a_filter_that_reads_the_deleted_flag_still_sees_it() {
    let mut lab = connect_with("filter.not.exact.json.'/__deleted' = 'true'");
    assert!(is_filtered(&mut lab, delete()));
}

#[test]
fn a_deleted_flag_that_is_not_a_boolean_is_a_dead_letter() {
    for flag in [json!("yes"), json!(1), json!({}), json!("")] {
        let cause = "`__deleted` is neither true nor false";
        assert_malformed(&mut connect(), row(json!({"__deleted": flag})), cause);
    }
}

#[test]
fn a_rewritten_update_with_an_unavailable_column_is_a_dead_letter() {
    let update = row(json!({"id": 1, "bio": PLACEHOLDER, "__deleted": "false"}));
    assert!(told(connect().read(update)).starts_with("cdc-incomplete-row"));
}

#[test]
fn without_a_route_for_tombstones_a_delete_waits_unless_the_handler_reads_its_flag() {
    for keys in [
        "",
        "filter.tombstone = false",
        "handler.http.routes = [{ method = 'PUT', url = '/{json:/id}' }]",
        "handler.http.routes = [{ when.exact.json.'/__op' = 'd', method = 'DELETE', url = '/rows' }]",
    ] {
        let lab = |more| Lab::new(&format!("decode = 'json'\n{HTTP}{keys}\n{more}"), &[], "");
        let why = lab("").unsettled(delete()).unwrap();
        assert!(why.contains("`when.tombstone = true`"), "{why}");
        let mut told = lab("assume = 'handler-reads-deleted-flag'");
        assert!(seen(&mut told, delete())[1].contains("__deleted"), "{keys}");
    }
}

#[test]
fn a_null_vector_in_a_flattened_row_waits_unless_the_row_is_new() {
    let vector = json!({"field": "v", "type": "array", "items": {"type": "float"}});
    let schema = json!({"type": "struct", "name": "db.public.items.Value", "fields": [vector]});
    for (keys, op, waits) in [
        ("", "u", true),
        ("", "c", false),
        ("null-means-null = 'v'", "u", false),
    ] {
        let value = json!({"schema": schema, "payload": {"v": null, "__op": op}});
        assert_eq!(
            connect_with(keys).unsettled(row(value)).is_some(),
            waits,
            "{keys} {op}"
        );
    }
}
