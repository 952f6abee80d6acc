//! A tombstone has the headers of its delete event.

use redrive_core::record::Record;
use serde_json::{Value, json};

use super::{debezium, record, seen};

/// A delete event and its tombstone.
fn deletion(name: &str, source: &Value) -> [Record; 2] {
    let schema = json!({"type": "struct", "fields": [], "name": format!("{name}.Key")});
    let event = json!({"op": "d", "before": {"id": 7}, "source": source});
    [Some(event.to_string().into()), None].map(|value| Record {
        key: Some(
            json!({"schema": schema, "payload": {"id": 7}})
                .to_string()
                .into(),
        ),
        value,
        ..record(Vec::new())
    })
}

#[test]
fn a_tombstone_has_the_headers_of_its_event() {
    let mut lab = debezium("");
    for (name, source, [table, schema]) in [
        (
            "db.shop.orders",
            json!({"db": "shop", "table": "orders"}),
            ["orders", "shop"],
        ),
        (
            "db.public.orders",
            json!({"db": "shop", "schema": "public", "table": "orders"}),
            ["orders", "public"],
        ),
        (
            "db.shop.dbo.a_b",
            json!({"db": "shop", "schema": "dbo", "table": "a-b"}),
            ["a-b", "dbo"],
        ),
        (
            "db.shop.fs.files",
            json!({"db": "shop", "collection": "fs.files"}),
            ["fs.files", "shop"],
        ),
    ] {
        let headers =
            format!("cdc-op=delete cdc-table={table} cdc-schema={schema} cdc-database=shop");
        for record in deletion(name, &source) {
            assert_eq!(seen(&mut lab, record)[2], headers);
        }
    }
}

#[test]
fn a_mysql_tombstone_has_the_schema_and_table_of_an_event_that_was_not_read() {
    let [event, tombstone] = deletion("db.shop.orders", &json!({"db": "shop", "table": "orders"}))
        .map(|record| seen(&mut debezium(""), record)[2].clone());
    assert_eq!(event, format!("{tombstone} cdc-database=shop"));
}

#[test]
fn a_tombstone_does_not_take_the_table_of_another_event_on_a_shared_topic() {
    let mut lab = debezium("");
    let [event, tombstone] = deletion("all", &json!({"db": "shop", "table": "orders"}));
    seen(&mut lab, event);
    assert_eq!(seen(&mut lab, tombstone)[2], "cdc-op=delete");
}

#[test]
fn a_tombstone_has_the_database_of_any_event_of_its_table() {
    let source = json!({"db": "shop", "table": "orders"});
    let [event, tombstone] = deletion("db.shop.orders", &source);
    let partial = json!({"op": "u", "after": {"a": super::PLACEHOLDER}, "source": source});
    let update = Record {
        value: Some(partial.to_string().into()),
        ..event
    };
    let mut lab = debezium("");
    seen(&mut lab, update);
    assert_eq!(
        seen(&mut lab, tombstone)[2],
        "cdc-op=delete cdc-table=orders cdc-schema=shop cdc-database=shop"
    );
}

#[test]
fn a_tombstone_gets_only_the_parts_of_its_name_that_events_confirm() {
    for (name, tables, headers) in [
        ("cdc.prod.all", &["orders"][..], "cdc-op=delete"),
        (
            "cdc.prod.orders",
            &["orders"],
            "cdc-op=delete cdc-table=orders",
        ),
        ("db.shop.orders", &["orders", "lines"], "cdc-op=delete"),
        ("db.shop.orders", &["lines", "orders"], "cdc-op=delete"),
    ] {
        let mut lab = debezium("");
        for table in tables {
            let [event, _] = deletion(name, &json!({"db": "shop", "table": table}));
            seen(&mut lab, event);
        }
        let [_, tombstone] = deletion(name, &json!({}));
        assert_eq!(seen(&mut lab, tombstone)[2], headers, "{name} {tables:?}");
    }
}
