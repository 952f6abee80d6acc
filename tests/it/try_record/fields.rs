//! Fields of keys and values in URLs, conditions, bodies and versions.

use super::{Fixture, TIERS, accepts};

const BY_KEY: &str = "filter.not.exact.key.'/shop' = 'test'
    handler.http.routes = [
      { when.exact.key.'/id' = 0, url = '/zero' },
      { method = 'PUT', url = '/{key:/shop}/{key:/id}' }]";

fn pipeline(keys: &str) -> Fixture {
    Fixture::new(&format!("{TIERS}{keys}"), accepts)
}

fn requests(fixture: &Fixture) -> Vec<String> {
    let seen = fixture.server.seen().into_iter();
    seen.map(|request| {
        request
            .line
            .replace("HTTP/1.1", str::from_utf8(&request.body).unwrap())
    })
    .collect()
}

#[test]
fn fields_of_a_json_key_fill_urls_and_conditions_of_tombstones() {
    let fixture = pipeline(&format!("decode-key = 'json'\n{BY_KEY}"));
    for (key, expected) in [
        (r#"{"shop":"a/b?é","id":12345678901234567890123}"#, "200"),
        (r#"{"id":0}"#, "200"),
        (r#"{"shop":"test","id":1}"#, "filter"),
        (r#"{"shop":"a"}"#, "key field `/id` is missing"),
        (
            r#"{"shop":"..","id":1}"#,
            "key field `/shop` is empty, or has",
        ),
        ("{", "the key is invalid JSON"),
    ] {
        let report = fixture.json(&["--key", key, "--tombstone"]).1.to_string();
        assert!(report.contains(expected), "{key}: {report}");
    }
    assert_eq!(
        requests(&fixture),
        [
            "PUT /a%2Fb%3F%C3%A9/12345678901234567890123 ",
            "POST /zero "
        ]
    );
}

#[test]
fn database_changes_under_the_offset_guard_reach_their_rows() {
    let fixture = Fixture::new(
        r#"decode = "json"
        unwrap = "debezium"
        order  = { guard = "latest", version = "offset", while-retrying = "park" }
        retry  = { tiers = ["5s", "1m"], last-tier-repeats = "until-deadline", deadline = "24h" }
        handler.http.routes = [
          { when.tombstone = true, method = "DELETE", url = "/orders/{key:/id}", success-statuses = [404] },
          { when.exact.header.cdc-op = "update", method = "PATCH", url = "/orders/{key:/id}" },
          { method = "PUT", url = "/orders/{key:/id}" },
        ]"#,
        accepts,
    );
    let key = r#"{"schema":{"type":"struct","fields":[]},"payload":{"id":7}}"#;
    for op in ["c", "u", "d"] {
        let event = format!(r#"{{"op":"{op}","after":{{"id":7}},"source":{{"table":"orders"}}}}"#);
        assert_eq!(fixture.json(&["--key", key, "--value", &event]).0, 0);
    }
    assert_eq!(
        requests(&fixture),
        [
            r#"PUT /orders/7 {"id":7}"#,
            r#"PATCH /orders/7 {"id":7}"#,
            "DELETE /orders/7 "
        ]
    );
}

#[test]
fn the_body_is_a_part_of_the_value_and_routes_read_all_of_it() {
    let fixture = pipeline(
        "decode = 'json'\nhandler.http.body = { json = '/row' }
        handler.http.routes = [
          { when.exact.json.'/id' = 0, method = 'DELETE', url = '/0' }, { url = '/{json:/id}' }]",
    );
    let values = [
        r#"{"id":1,"row":{"n":1.50}}"#,
        r#"{"id":0}"#,
        r#"{"id":2,"row":null}"#,
    ];
    let [.., null] = values.map(|value| fixture.json(&["--value", value]).1.to_string());
    assert_eq!(requests(&fixture), [r#"POST /1 {"n":1.50}"#, "DELETE /0 "]);
    assert!(null.contains("field `/row` is missing or null"), "{null}");
}

#[test]
fn a_null_version_falls_through_to_the_next_header_or_field() {
    let fixture = pipeline(
        "decode = 'json'\norder.guard = 'latest'
        order.version = [{ json = '/lsn' }, { header = 'rev' }, { json = '/at' }]",
    );
    for (value, header, expected) in [
        (
            r#"{"lsn":null,"at":3}"#,
            "a=2",
            r#"["redrive-version","3"]"#,
        ),
        (
            r#"{"lsn":null,"at":3}"#,
            "rev=2",
            r#"["redrive-version","2"]"#,
        ),
        (r#"{"lsn":null}"#, "rev=2", r#"["redrive-version","2"]"#),
        (r#"{"lsn":null}"#, "a=2", "is `null`, not"),
    ] {
        let (_, report) = fixture.json(&["--key", "k", "--value", value, "--header", header]);
        assert!(report.to_string().contains(expected), "{report}");
    }
}

#[test]
fn settings_that_cannot_work_are_rejected_with_the_next_step() {
    for (keys, expected) in [
        (BY_KEY, "`decode-key = \"json\"`"),
        ("filter.exact.key.id = 1", "not a JSON pointer"),
        ("handler.http.body.json = '/a'", "with `decode`"),
        (
            "order.version-precision = 'microseconds'",
            "requires `guard",
        ),
    ] {
        let run = pipeline(keys).run(&["--tombstone"]);
        assert!(
            run.code == 2 && run.stderr.contains(expected),
            "{}",
            run.stderr
        );
    }
}
