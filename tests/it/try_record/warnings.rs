//! Records that wait until the topology says what they mean, and the refusal of an output schema with an encryption rule.

use redrive_registry_testkit::{Stub, counted, framed, long};
use serde_json::{Value, json};

use super::{Fixture, SCHEMA, accepts, run};

const DEBEZIUM: &str = "decode = 'json'\nunwrap = 'debezium'\nretry.tiers = ['5s']\n";
const KEY: &str = r#"{"id":7,"state":"open"}"#;
const INSERT: &str = r#"{"op":"c","after":{"id":7,"state":"open"},"source":{"table":"orders"}}"#;
const FULL: &str = "REPLICA IDENTITY FULL";

/// Why a worker would keep the record waiting. Empty if the record succeeds or is filtered.
fn doubt(fixture: &Fixture, arguments: &[&str]) -> String {
    let calls = fixture.server.seen().len();
    let run = fixture.run(arguments);
    let Some((_, why)) = run.stderr.split_once("would keep this record waiting: ") else {
        assert_eq!(run.code, 0, "{}{}", run.stdout, run.stderr);
        return String::new();
    };
    assert!(run.code != 0 && fixture.server.seen().len() == calls);
    why.to_owned()
}

fn routed(keys: &str, routes: &str) -> Fixture {
    Fixture::new(&format!("{keys}handler.http.routes = [{routes}]"), accepts)
}

fn delete_route(url: &str) -> String {
    format!("{{ when.tombstone = true, method = 'DELETE', url = '{url}' }}")
}

#[test]
fn every_record_waits_if_the_url_of_its_delete_ignores_a_key_field() {
    let connect = DEBEZIUM.replace("debezium", "connect");
    let plain = "decode-key = 'json'\nretry.tiers = ['5s']\n";
    let delete = delete_route("/orders/{key:/id}");
    for (keys, route) in [
        (DEBEZIUM, delete.clone()),
        (DEBEZIUM, delete.replace("DELETE", "POST")),
        (&connect, delete.clone()),
        (plain, delete.clone()),
    ] {
        let fixture = routed(keys, &route);
        for value in [&["--value", INSERT][..], &["--tombstone"]] {
            let found = doubt(&fixture, &[&["--key", KEY], value].concat());
            assert!(found.contains("ignores the key field `state`"), "{found}");
            assert!(found.contains("`{key:/state}`") && !found.contains("open"));
            assert_eq!(found.lines().count(), 1, "{found}");
        }
    }
}

#[test]
fn a_delete_for_a_row_with_a_flag_is_checked_too() {
    let route = "{ when.exact.json.'/gone' = true, method = 'DELETE', url = '/orders/{json:/id}' }";
    let fixture = routed(&DEBEZIUM.replace("debezium", "connect"), route);
    let run = fixture.run(&["--key", KEY, "--value", r#"{"id":7,"gone":true}"#]);
    let expected = "waiting: route 1 (DELETE) ignores the key field `state`";
    assert!(run.stderr.contains(expected), "{}", run.stderr);
}

#[test]
fn a_flattened_delete_that_no_route_takes_waits() {
    let put = "{ method = 'PUT', url = '/{key}' }";
    let by_flag = "{ when.exact.json.'/__deleted' = 'true', url = '/{key}' }";
    for (routes, deleted, waits) in [
        (put.to_owned(), true, true),
        (put.to_owned(), false, false),
        (by_flag.to_owned(), true, false),
        (delete_route("/{key}"), true, false),
    ] {
        let fixture = routed(&DEBEZIUM.replace("debezium", "connect"), &routes);
        let row = format!(r#"{{"id":7,"name":null,"__deleted":"{deleted}"}}"#);
        let found = doubt(&fixture, &["--key", KEY, "--value", &row]);
        assert_eq!(found.contains("no route takes deletes"), waits, "{routes}");
    }
}

#[test]
fn a_route_that_identifies_the_whole_key_is_taken() {
    let routed_key = r#"{"id":7,"__dbz__physicalTableIdentifier":"db.public.orders"}"#;
    let by_table = "{ when.exact.header.cdc-table = 'orders', url = '/{key:/id}/{key:/state}' }, ";
    let by_state = "{ when.exact.key.'/state' = 'open', method = 'DELETE', url = '/{key:/id}' }";
    for (key, routes) in [
        (KEY, delete_route("/{key:/id}?state={key:/state}")),
        (KEY, delete_route("/{key}")),
        (KEY, delete_route("/orders")),
        (KEY, by_table.to_owned() + &delete_route("/{key:/id}")),
        (KEY, by_state.to_owned()),
        (KEY, "{ url = '/{key:/id}/events' }".to_owned()),
        (routed_key, delete_route("/{header:cdc-table}/{key:/id}")),
    ] {
        let found = doubt(
            &routed(DEBEZIUM, &routes),
            &["--key", key, "--value", INSERT],
        );
        assert_eq!(found, "", "{routes}");
    }
    let without_table = routed(DEBEZIUM, &delete_route("/{key:/id}"));
    let found = doubt(&without_table, &["--key", routed_key, "--tombstone"]);
    assert!(found.contains("`{header:cdc-table}`"), "{found}");
}

#[test]
fn the_fields_of_a_compound_mongodb_id_are_checked() {
    let key = json!({"id": r#"{"shop": 1,"n": 2}"#}).to_string();
    let found = |url: &str| {
        let fixture = routed(DEBEZIUM, &delete_route(url));
        doubt(&fixture, &["--key", &key, "--tombstone"])
    };
    let partly = found("/{key:/id/n}");
    assert!(partly.contains("`{key:/id/shop}`"), "{partly}");
    assert_eq!(found("/{key:/id/shop}/{key:/id/n}"), "");
}

#[test]
fn a_message_escapes_the_control_characters_of_a_name() {
    let fixture = routed(DEBEZIUM, &delete_route("/{key:/id}"));
    let key = r#"{"id":7,"a\u001b[2J\n":1}"#;
    let found = doubt(&fixture, &["--key", key, "--tombstone"]);
    assert!(found.contains(r"`a\u{1b}[2J\n`"), "{found}");
    assert!(!found.trim_end().contains(char::is_control));
}

/// An event of PostgreSQL whose column `c` has the type `column`, and is null in the new row.
fn event(op: &str, mut column: Value, before: Value) -> String {
    column["field"] = json!("c");
    let row = json!({"field": "after", "type": "struct", "fields": [column]});
    let payload = json!({
        "op": op, "before": before, "after": {"id": 7, "name": "a", "c": null},
        "source": {"connector": "postgresql", "table": "items"},
    });
    json!({"schema": {"type": "struct", "fields": [row]}, "payload": payload}).to_string()
}

fn array(items: &str, name: Option<&str>) -> Value {
    json!({"type": "array", "items": {"type": items, "name": name}})
}

#[test]
fn a_null_is_ambiguous_in_the_types_that_have_no_placeholder() {
    let fixture = Fixture::new(DEBEZIUM, accepts);
    let named = |name: &str| json!({"type": "struct", "fields": [], "name": name});
    for (column, is_ambiguous) in [
        (array("float", None), true),
        (array("int16", None), true),
        (array("string", Some("io.debezium.data.Enum")), true),
        (
            array("int64", Some("io.debezium.time.MicroTimestamp")),
            true,
        ),
        (named("io.debezium.data.geometry.Geometry"), true),
        (named("io.debezium.data.SparseDoubleVector"), true),
        (named("io.debezium.data.geometry.Point"), false),
        (array("int32", None), false),
        (array("string", Some("io.debezium.data.Uuid")), false),
        (json!({"type": "string"}), false),
    ] {
        let update = event("u", column, Value::Null);
        let found = doubt(&fixture, &["--value", &update]);
        let parts = ["column `c` of table `items`", FULL, "null-means-unchanged"];
        assert_eq!(
            parts.map(|part| found.contains(part)),
            [is_ambiguous; 3],
            "{update}"
        );
    }
}

#[test]
fn a_null_is_not_ambiguous_in_an_insert_after_a_full_row_or_from_another_database() {
    let fixture = Fixture::new(DEBEZIUM, accepts);
    let vector = || array("double", None);
    for event in [
        event("c", vector(), Value::Null),
        event("u", vector(), json!({"id": 7, "name": null, "c": null})),
        event("u", vector(), json!({"id": 7, "name": "a", "c": [1.5]})),
        event("u", vector(), Value::Null).replace("postgresql", "mysql"),
    ] {
        assert_eq!(doubt(&fixture, &["--value", &event]), "", "{event}");
    }
}

#[test]
fn a_listed_column_is_unavailable_unless_the_old_row_shows_otherwise() {
    let keys =
        format!("{DEBEZIUM}order = 'latest'\nnull-means-unchanged = ['items.c', 'other.name']");
    let whole = r#"{"c":null,"id":7,"name":"a"}"#;
    for (op, before, is_partial) in [
        ("u", Value::Null, true),
        ("u", json!({"id": 7, "name": "", "c": null}), true),
        ("u", json!({"id": 7, "name": "a", "c": null}), false),
        ("u", json!({"id": 7, "name": "b", "c": [1.5]}), false),
        ("c", Value::Null, false),
    ] {
        let fixture = Fixture::new(&keys, accepts);
        let event = event(op, array("double", None), before);
        let found = doubt(&fixture, &["--key", r#"{"id":7}"#, "--value", &event]);
        let request = fixture.server.only();
        let row = if is_partial {
            r#"{"id":7,"name":"a"}"#
        } else {
            whole
        };
        let parsed = |json: &[u8]| serde_json::from_slice::<Value>(json).unwrap();
        assert_eq!(parsed(&request.body), parsed(row.as_bytes()), "{event}");
        assert_eq!(request.header("cdc-partial"), is_partial.then_some("true"));
        assert_eq!(request.header("cdc-unavailable"), is_partial.then_some("c"));
        assert_eq!(found, "");
    }
}

fn with_registry(keys: &str, registry: &Stub) -> Fixture {
    let table = format!(
        "[schema-registry]\nurls = ['{}']\ntimeout = '1m'",
        registry.url
    );
    Fixture::new(&format!("{keys}\n{table}"), accepts)
}

fn with_rule(list: &str, kind: &str, disabled: bool) -> Value {
    let rule = json!({"name": "hide-card", "type": kind, "disabled": disabled});
    json!({"id": 1, "schema": SCHEMA, "ruleSet": {list: [rule]}})
}

#[test]
fn an_output_schema_with_an_encryption_rule_is_refused_before_the_call() {
    let by_id = "/schemas/ids/1";
    let latest = "/subjects/out-value/versions/latest";
    for (path, response, is_refused) in [
        (by_id, with_rule("domainRules", "ENCRYPT", false), true),
        (
            latest,
            with_rule("encodingRules", "ENCRYPT_PAYLOAD", false),
            true,
        ),
        (by_id, with_rule("domainRules", "ENCRYPT", true), false),
        (by_id, with_rule("domainRules", "CEL", false), false),
    ] {
        let registry = Stub::start();
        registry.has(1, SCHEMA);
        registry.answers(latest, json!({"id": 1, "schema": SCHEMA}));
        registry.answers(path, response);
        let keys = "retry.tiers = ['5s']\noutput = 'out'\nencode = 'avro'";
        let fixture = with_registry(keys, &registry);
        let run = fixture.run(&["--value", "{}"]);
        assert_eq!(run.code, i32::from(is_refused), "{}", run.stderr);
        assert_eq!(
            run.stderr.contains("encryption rule `hide-card`"),
            is_refused
        );
        assert_eq!(fixture.server.seen().is_empty(), is_refused);
    }
}

#[test]
fn a_record_whose_schema_has_an_encryption_rule_waits() {
    let registry = Stub::start();
    registry.answers("/schemas/ids/1", with_rule("domainRules", "ENCRYPT", false));
    let fixture = with_registry("retry.tiers = ['5s']\ndecode = 'avro'", &registry);
    let run = run(
        &fixture.topology,
        &["--value-file", "-"],
        &framed(1, &long(7)),
    );
    let expected = "waiting: the value's schema `1` has the encryption rule `hide-card`";
    assert!(
        fixture.server.seen().is_empty() && run.stderr.contains(expected),
        "{}",
        run.stderr
    );
}

#[test]
fn a_null_is_ambiguous_in_avro_too() {
    let nullable = |name: &str, of: Value| json!({"name": name, "type": ["null", of]});
    let array = |items: Value| json!({"type": "array", "items": ["null", items]});
    let row = json!({"type": "record", "name": "Value", "fields": [
        nullable("small", array(json!({"type": "int", "connect.type": "int16"}))),
        nullable("whole", array(json!("int"))),
    ]});
    let schema = json!({"type": "record", "name": "Envelope", "fields": [
        nullable("before", row), nullable("after", json!("Value")), {"name": "op", "type": "string"},
    ]});
    let registry = Stub::start();
    registry.has(1, &schema.to_string());
    let fixture = with_registry(&DEBEZIUM.replace("json", "avro"), &registry);
    let update = [long(0), long(1), long(0), long(0), counted("u")].concat();
    let stderr = run(
        &fixture.topology,
        &["--value-file", "-"],
        &framed(1, &update),
    )
    .stderr;
    assert!(
        stderr.contains("column `small`") && stderr.contains(FULL),
        "{stderr}"
    );
    assert!(!stderr.contains("`whole`"), "{stderr}");
}

#[test]
fn a_record_whose_due_time_is_too_small_for_a_date_waits() {
    let fixture = Fixture::new("retry.tiers = ['5s']\ndue.header = 'at'", accepts);
    for (due, waits) in [
        ("10000", true),
        ("-1", true),
        ("202701031200", true),
        ("0", false),
        ("1700000000", false),
        ("1700000000000", false),
        ("0001-01-01T00:00:00Z", false),
    ] {
        let header = format!("at={due}");
        let found = doubt(&fixture, &["--value", "1", "--header", &header]);
        assert_eq!(found.contains("header `at`"), waits, "{due}: {found}");
    }
}

#[test]
fn a_record_that_a_filter_misses_only_for_its_notation_waits() {
    for (filter, header, value, waits) in [
        ("exact.header.type = 'order'", r#"type="order""#, "1", true),
        ("prefix.header.type = 'or'", r#"type="order""#, "1", true),
        ("exact.header.type = 'order'", r#"type="other""#, "1", false),
        ("exact.header.n = 1000", "n=1.0E3", "1", true),
        ("exact.json.'/n' = 1000", "a=b", r#"{"n":1.0e3}"#, true),
        ("exact.json.'/n' = 1000", "a=b", r#"{"n":1.1e3}"#, false),
        ("exact.json.'/n' = '5'", "a=b", r#"{"n":"05"}"#, false),
    ] {
        let keys = format!("decode = 'json'\nretry.tiers = []\nfilter.{filter}");
        let fixture = Fixture::new(&keys, accepts);
        let found = doubt(&fixture, &["--value", value, "--header", header]);
        assert_eq!(found.contains("the filter"), waits, "{filter}: {found}");
        assert!(fixture.server.seen().is_empty());
    }
}

#[test]
fn the_line_that_a_message_names_lets_the_record_through() {
    let connect = DEBEZIUM.replace("debezium", "connect");
    let by_id = format!(
        "{DEBEZIUM}handler.http.routes = [{}]",
        delete_route("/{key:/id}")
    );
    let vector = event("u", array("float", None), Value::Null);
    let due = "retry.tiers = ['5s']\ndue.header = 'at'";
    for (keys, arguments, line) in [
        (
            by_id.as_str(),
            ["--key", KEY, "--value", INSERT],
            r#"assume = ["urls-identify-rows"]"#,
        ),
        (
            &connect,
            ["--key", KEY, "--value", r#"{"__deleted":true}"#],
            r#"assume = ["handler-reads-deleted-flag"]"#,
        ),
        (
            DEBEZIUM,
            ["--key", KEY, "--value", &vector],
            r#"null-means-null = ["items.c"]"#,
        ),
        (
            due,
            ["--value", "1", "--header", "at=30"],
            r#"assume = ["small-due-time-is-past"]"#,
        ),
    ] {
        let why = doubt(&Fixture::new(keys, accepts), &arguments);
        assert!(why.contains(&format!("`{line}`")), "{why}");
        let told = Fixture::new(&format!("{keys}\n{line}"), accepts);
        assert_eq!(doubt(&told, &arguments), "");
        assert_eq!(told.server.seen().len(), 1);
    }
}

#[test]
fn a_partial_row_waits_for_a_route_that_is_meant_for_it() {
    let update = r#"{"op":"u","after":{"id":7,"text":"__debezium_unavailable_value"}}"#;
    let put = "{ method = 'PUT', url = '/{key:/id}' }";
    let meant = "{ when.exact.header.cdc-partial = 'true', method = 'PUT', url = '/{key:/id}' }";
    for (route, event, waits) in [
        (put, update, true),
        (put, INSERT, false),
        (meant, update, false),
    ] {
        let fixture = routed(&format!("{DEBEZIUM}order = 'latest'\n"), route);
        let why = doubt(&fixture, &["--key", r#"{"id":7}"#, "--value", event]);
        assert_eq!(
            why.contains("route 1 (PUT) would erase"),
            waits,
            "{route}: {why}"
        );
    }
}

#[test]
fn a_serialized_null_in_a_header_is_no_operation_id() {
    let keys = "retry.tiers = []\nidentity.operation-id.header = 'id'";
    let fixture = Fixture::new(keys, accepts);
    for header in ["id=null", r#"id="""#] {
        let (_, report) = fixture.json(&["--value", "1", "--header", header]);
        assert_eq!(report["next"]["reason"], "no-operation-id", "{header}");
    }
}
