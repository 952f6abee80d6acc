//! What requests and responses say about their payloads: content types and codings, CloudEvents, error messages.

use std::io::Write;

use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};
use redrive_core::failure::outcome::{Outcome, Output};

use super::place::{declared, deliver, delivery, envelope, failure, header};
use super::server::{RecordedRequest, Server, bytes};

type Headers<'a> = &'a [(&'a str, &'a str)];

const EVENT: Headers<'_> = &[
    ("ce_id", "e-1"),
    ("ce_type", "order.placed"),
    ("ce_source", "/shop"),
    ("ce_subject", "Zoë 1"),
];

/// Delivers one record to a server that sends `response`.
async fn exchange(
    keys: &str,
    value: &[u8],
    headers: Headers<'_>,
    response: Vec<u8>,
) -> (RecordedRequest, Outcome) {
    let server = Server::with_response(response).await;
    let mut envelope = envelope(Some(value));
    envelope.foreign = headers
        .iter()
        .map(|(name, value)| header(name, Some(value.as_bytes())))
        .collect();
    let handler = declared(&server.url, &format!("output = 'out'\n{keys}"));
    let outcome = handler.handle(delivery(envelope)).await;
    (server.only(), outcome)
}

async fn request(keys: &str, value: &[u8], headers: Headers<'_>) -> RecordedRequest {
    exchange(keys, value, headers, bytes(204, &[], b"")).await.0
}

fn only(outcome: Outcome) -> Output {
    let Outcome::Done(mut outputs) = outcome else {
        panic!("{outcome:?}")
    };
    outputs.remove(0)
}

fn headers_of(outcome: Outcome) -> Vec<String> {
    let headers = only(outcome).headers.into_iter();
    headers
        .map(|header| {
            format!(
                "{}={}",
                header.name.as_str(),
                String::from_utf8_lossy(&header.value.unwrap())
            )
        })
        .collect()
}

pub(super) fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

#[tokio::test]
async fn the_content_type_comes_from_the_topology_then_the_record_then_the_value() {
    let configured = "handler.http.headers.Content-Type = 'text/csv'";
    let cases: [(&str, &[u8], Headers<'_>, &str); 8] = [
        (
            configured,
            b"{}",
            &[("content-type", "text/xml")],
            "text/csv",
        ),
        ("", b"{}", &[("Content-Type", "text/xml")], "text/xml"),
        ("", b"{}", &[("content-type", "json")], "application/json"),
        ("", b" {\"id\": 1}\n", &[], "application/json"),
        ("", b"\xef\xbb\xbf[1]", &[], "application/json"),
        ("", b"{\"id\": 1", &[], "application/octet-stream"),
        ("", b"\"\xff\"", &[], "application/octet-stream"),
        (
            "handler.http.forward-headers = ['*']",
            b"{}",
            &[("content-type", "text/xml")],
            "text/xml",
        ),
    ];
    for (keys, value, headers, expected) in cases {
        assert_eq!(
            request(keys, value, headers).await.header("content-type"),
            Some(expected),
            "{value:?}"
        );
    }
}

#[tokio::test]
async fn a_request_names_redrive_and_asks_for_no_content_coding() {
    let seen = request("", b"{}", &[]).await;
    assert_eq!(
        seen.header("user-agent"),
        Some(concat!("redrive/", env!("CARGO_PKG_VERSION")))
    );
    assert_eq!(seen.header("accept-encoding"), Some("identity"));
    let seen = request("handler.http.headers.User-Agent = 'shop'", b"{}", &[]).await;
    assert_eq!(seen.header("user-agent"), Some("shop"));
}

#[tokio::test]
async fn headers_are_forwarded_in_any_case_and_by_pattern() {
    let headers = [("X-Request-ID", "1"), ("x-tenant", "2"), ("other", "3")];
    for (list, expected) in [
        ("'x-request-id'", [Some("1"), None, None]),
        ("'X-*'", [Some("1"), Some("2"), None]),
        ("'x-*', 'x-tenant', '*'", [Some("1"), Some("2"), Some("3")]),
    ] {
        let seen = request(
            &format!("handler.http.forward-headers = [{list}]"),
            b"{}",
            &headers,
        )
        .await;
        assert_eq!(
            ["x-request-id", "x-tenant", "other"].map(|name| seen.header(name)),
            expected,
            "{list}"
        );
    }
}

#[tokio::test]
async fn a_pattern_forwards_nothing_that_frames_the_request_or_is_set_by_redrive() {
    let names = [
        "Host",
        "content-length",
        "Transfer-Encoding",
        "content-encoding",
        "Idempotency-Key",
        "ce-id",
        "x-api",
        "a b",
    ];
    let keys = "handler.http.forward-headers = ['*']\nhandler.http.headers.x-api = 'ours'";
    let seen = request(keys, b"{}", &names.map(|name| (name, "77"))).await;
    assert!(
        seen.headers.iter().all(|(_, value)| value != b"77"),
        "{seen:?}"
    );
    assert_eq!(seen.body, b"{}");
}

#[tokio::test]
async fn a_record_with_very_many_headers_does_not_crash_the_process() {
    let names: Vec<_> = (0..40_000).map(|number| format!("ce_h{number}")).collect();
    let headers: Vec<_> = EVENT
        .iter()
        .copied()
        .chain(names.iter().map(|name| (name.as_str(), "1")))
        .collect();
    let seen = request("handler.http.forward-headers = ['*']", b"{}", &headers).await;
    assert_eq!(seen.header("ce-id"), Some("e-1"));
}

#[tokio::test]
async fn a_record_that_is_a_cloud_event_is_sent_as_that_event() {
    let names = [
        "ce-specversion",
        "ce-id",
        "ce-type",
        "ce-source",
        "ce-subject",
        "ce-time",
        "idempotency-key",
    ];
    let seen = request("", b"{}", EVENT).await;
    let expected = [
        "1.0",
        "e-1",
        "order.placed",
        "/shop",
        "Zo%C3%AB%201",
        "",
        "payments.in/3/42",
    ];
    assert_eq!(
        names.map(|name| seen.header(name).unwrap_or_default()),
        expected
    );

    let structured = request(
        "",
        b"{}",
        &[("content-type", "application/cloudevents+json")],
    )
    .await;
    assert_eq!(
        (
            structured.header("ce-id"),
            structured.header("content-type")
        ),
        (None, Some("application/cloudevents+json"))
    );
    for (keys, headers) in [
        ("handler.http.cloudevents = 'wrap'", EVENT),
        ("", &EVENT[1..]),
    ] {
        assert_eq!(
            request(keys, b"{}", headers).await.header("ce-id"),
            Some("payments.in/3/42")
        );
    }
}

#[tokio::test]
async fn an_output_gets_the_headers_that_describe_the_response() {
    let source = [
        ("ce_type", "a"),
        ("__TypeId__", "Order"),
        ("__value_schema_id", "7"),
        ("__key_schema_id", "8"),
        ("tenant", "t"),
    ];
    let output = async |keys, headers: &[&str], body: &[u8]| {
        headers_of(
            exchange(keys, b"in", &source, bytes(200, headers, body))
                .await
                .1,
        )
    };
    let json = "content-type: application/json";
    let copied = source.map(|(name, value)| format!("{name}={value}"));
    let copy = "handler.http.output-headers = 'copy'";
    assert_eq!(output(copy, &[json], b"out").await, copied);
    assert_eq!(
        output("", &[json], b"out").await,
        [
            "__key_schema_id=8",
            "tenant=t",
            "content-type=application/json"
        ]
    );
    assert_eq!(
        output("", &["ce-type: Zo%C3%AB"], b"out").await,
        ["__key_schema_id=8", "tenant=t", "ce_type=Zoë"]
    );
    assert_eq!(
        output("", &[], b"in").await,
        copied,
        "an unchanged value keeps its schema id"
    );
}

#[tokio::test]
async fn the_detail_has_the_message_fields_of_a_json_body_and_nothing_else() {
    let fastapi = r#"{"detail":[{"type":"missing","loc":["body","items",0],"msg":"Field required","input":{"card":"4111"}}]}"#;
    for (media_type, body, message) in [
        (
            "application/json",
            r#"{"error": "no tax rate", "card": "4111"}"#,
            ": no tax rate",
        ),
        (
            "Application/JSON; charset=utf-8",
            fastapi,
            ": body.items.0: Field required",
        ),
        (
            "application/json",
            r#"{"error": {"message": "declined", "source": "4111"}}"#,
            ": declined",
        ),
        (
            "application/json",
            r#"{"message": ["a", "b", "c", "d"], "error": "Bad"}"#,
            ": Bad: a; b; c",
        ),
        (
            "application/problem+json",
            r#"{"detail": "3 left", "title": "No stock"}"#,
            ": No stock: 3 left",
        ),
        ("application/json", r#"["4111"]"#, ""),
        ("application/json", r#"{"error": "#, ""),
        ("text/html", "<p>4111</p>", ""),
    ] {
        let server = Server::with_response(bytes(
            422,
            &[&format!("content-type: {media_type}")],
            body.as_bytes(),
        ))
        .await;
        assert_eq!(
            failure(&declared(&server.url, "")).await.detail,
            format!("422 Unprocessable Entity{message}")
        );
    }
}

#[tokio::test]
async fn a_redirect_names_its_target_without_secrets() {
    let server = Server::with_response(bytes(
        307,
        &["location: http://me:s3cret@shop/orders/?key=s3cret"],
        b"",
    ))
    .await;
    let detail = failure(&declared(&server.url, "")).await.detail;
    assert!(
        detail.contains("not followed")
            && detail.ends_with("shop/orders/")
            && !detail.contains("s3cret"),
        "{detail}"
    );
}

#[tokio::test]
async fn a_content_coding_is_removed_unless_the_topology_asks_for_it() {
    let mut zlib = ZlibEncoder::new(Vec::new(), Compression::fast());
    zlib.write_all(b"plain").unwrap();
    let cases = [
        ("", "gzip", gzip(b"plain"), b"plain".to_vec()),
        (
            "",
            "deflate, GZIP",
            gzip(&zlib.finish().unwrap()),
            b"plain".to_vec(),
        ),
        ("", "utf-8", b"plain".to_vec(), b"plain".to_vec()),
        (
            "handler.http.headers.accept-encoding = 'gzip'",
            "gzip",
            gzip(b"plain"),
            gzip(b"plain"),
        ),
    ];
    for (keys, coding, body, expected) in cases {
        let response = bytes(200, &[&format!("content-encoding: {coding}")], &body);
        assert_eq!(
            only(exchange(keys, b"", &[], response).await.1)
                .value
                .unwrap(),
            expected,
            "{coding}"
        );
    }
}

#[tokio::test]
async fn a_body_that_cannot_be_decoded_or_expands_beyond_the_limit_is_not_written() {
    for (coding, body, detail) in [
        ("br", b"x".to_vec(), "only gzip"),
        ("gzip", b"x".to_vec(), "cannot be decoded"),
        ("gzip", gzip(&[0; 2_000]), "1024 bytes"),
    ] {
        let server =
            Server::with_response(bytes(200, &[&format!("content-encoding: {coding}")], &body))
                .await;
        let handler = declared(
            &server.url,
            "output = 'out'\nhandler.http.max-response-size = '1KiB'",
        );
        let failure = failure(&handler).await;
        assert!(failure.detail.contains(detail), "{}", failure.detail);
        assert_eq!(
            deliver(&declared(&server.url, ""), b"").await,
            Outcome::done(),
            "no output needs it"
        );
    }
}
