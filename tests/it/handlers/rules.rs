//! Which parts of a response the failure rules see, and which 2xx responses they turn into
//! failures.

use std::time::Duration;

use redrive_core::failure::outcome::{Cause, Outcome};
use redrive_handler::AnyHandler;

use super::place::{cause, declared, deliver, failure};
use super::server::answer;
use super::server::{Server, bytes};

fn ruled(server: &Server, rules: &str) -> AnyHandler {
    declared(
        &server.url,
        &format!("handler.http.code = '/error/code'\nfailure = [{rules}]"),
    )
}

async fn echoing(status: u16) -> Server {
    Server::start(move |seen| async move { answer(status, &[], &seen.body) }).await
}

#[tokio::test]
async fn the_business_code_is_a_string_or_a_number_at_its_pointer() {
    let server = echoing(409).await;
    let handler = ruled(&server, "");
    for (body, expected) in [
        (r#"{"error":{"code":"l\u0069mit"}}"#, Some("limit")),
        ("\u{feff}{\"error\":{\"code\":-51}}", Some("-51")),
        (r#"{"error":{"code":null}}"#, None),
        (r#"{"code":"limit"}"#, None),
        ("<html>", None),
    ] {
        let Outcome::Failed(failure) = deliver(&handler, body.as_bytes()).await else {
            panic!("{body}")
        };
        let code = expected.map(str::to_owned);
        assert_eq!(
            failure.cause,
            Cause::Status {
                status: 409,
                reason: None,
                code,
                headers: Vec::new()
            }
        );
    }
}

#[tokio::test]
async fn only_the_headers_that_rules_name_are_kept_with_all_their_values() {
    let server = Server::with_response(bytes(
        204,
        &["X-STATE: old", "set-cookie: a", "x-state: busy"],
        b"",
    ))
    .await;
    let handler = ruled(&server, "{ header.X-State = 'busy', class = 'throttled' }");
    let headers = ["old", "busy"]
        .map(|value| ("x-state".to_owned(), value.to_owned()))
        .to_vec();
    assert_eq!(
        cause(&handler).await,
        Cause::Status {
            status: 204,
            reason: None,
            code: None,
            headers
        }
    );
}

#[tokio::test]
async fn a_2xx_response_is_a_failure_only_if_a_rule_matches_its_content() {
    let server = echoing(200).await;
    let handler = ruled(
        &server,
        "{ code = 51, class = 'permanent' }, { sent = true, class = 'unknown' }",
    );
    assert_eq!(
        deliver(&handler, br#"{"error":{"code":0}}"#).await,
        Outcome::done()
    );
    let Outcome::Failed(failure) = deliver(&handler, br#"{"error":{"code":51}}"#).await else {
        panic!()
    };
    assert_eq!(failure.detail, "200 OK, code `51`");
}

#[tokio::test]
async fn a_2xx_response_too_long_to_read_its_code_is_not_a_success() {
    let server =
        Server::with_response(b"HTTP/1.1 200 OK\r\ncontent-length: 2000000\r\n\r\n".to_vec()).await;
    let told = failure(&ruled(&server, "{ code = 51, class = 'permanent' }")).await;
    assert!(told.detail.contains("more than 1048576 bytes"), "{told:?}");
    let others = ruled(&server, "{ status = 409, code = 51, class = 'permanent' }");
    assert_eq!(deliver(&others, b"").await, Outcome::done());
}

#[tokio::test]
async fn retry_after_may_be_a_date() {
    let headers = [
        "date: Wed, 21 Oct 2015 07:28:00 GMT",
        "retry-after: Wed, 21 Oct 2015 07:29:30 GMT",
    ];
    let server = Server::with_response(bytes(429, &headers, b"")).await;
    assert_eq!(
        failure(&ruled(&server, "")).await.retry_after,
        Some(Duration::from_secs(90))
    );
}

/// Whether a 200 with this body is a success. Otherwise, the detail of the failure.
async fn judged(rule: &str, body: &[u8]) -> Result<(), String> {
    let server = echoing(200).await;
    let handler = ruled(&server, &format!("{{ {rule}, class = 'permanent' }}"));
    match deliver(&handler, body).await {
        Outcome::Done(_) => Ok(()),
        Outcome::Failed(failure) => Err(failure.detail),
    }
}

#[tokio::test]
async fn a_boolean_code_matches_a_boolean_and_its_text() {
    for rule in ["code = 'false'", "code = false", "code = [false, 51]"] {
        let refused = judged(rule, br#"{"error":{"code":false}}"#).await;
        assert_eq!(refused, Err("200 OK, code `false`".to_owned()), "{rule}");
        assert_eq!(judged(rule, br#"{"error":{"code":true}}"#).await, Ok(()));
    }
}

#[tokio::test]
async fn an_integer_code_matches_in_floating_point_notation() {
    for (code, is_success) in [("51.0", false), ("5.1e1", false), ("51.5", true)] {
        let body = format!(r#"{{"error":{{"code":{code}}}}}"#);
        let result = judged("code = 51", body.as_bytes()).await;
        assert_eq!(result.is_ok(), is_success, "{code}");
    }
}

#[tokio::test]
async fn a_code_is_found_beside_text_that_is_not_unicode() {
    for body in [
        br#"{"error":{"code":51,"text":"\ud83d"}}"#.as_slice(),
        b"{\"error\":{\"code\":51,\"text\":\"refus\xe9\"}}",
    ] {
        let expected = Err("200 OK, code `51`".to_owned());
        assert_eq!(judged("code = 51", body).await, expected);
    }
}

#[tokio::test]
async fn a_2xx_response_whose_code_is_in_broken_json_is_not_a_success() {
    for body in [r#"{"error":{"code":51},"n":NaN}"#, r#"{"error":{"co"#] {
        let detail = judged("code = 51", body.as_bytes()).await.unwrap_err();
        assert!(detail.contains("not valid JSON"), "{detail}");
        let other_status = judged("status = 409, code = 51", body.as_bytes()).await;
        assert_eq!(other_status, Ok(()));
    }
    for text in ["", "OK", "[accepted]"] {
        assert_eq!(judged("code = 51", text.as_bytes()).await, Ok(()), "{text}");
    }
}

#[tokio::test]
async fn a_code_is_read_from_a_response_that_stays_compressed() {
    let body = super::messages::gzip(br#"{"code":51}"#);
    let server = Server::with_response(bytes(200, &["content-encoding: gzip"], &body)).await;
    let keys = "handler.http.code = '/code'\nhandler.http.headers.accept-encoding = 'gzip'\n\
                failure = [{ code = 51, class = 'permanent' }]";
    let told = failure(&declared(&server.url, keys)).await;
    assert_eq!(told.detail, "200 OK, code `51`");
}

#[tokio::test]
async fn a_header_in_an_obsolete_form_is_read() {
    for header in ["x-state: very\r\n busy", "x-state : very busy"] {
        let server = Server::with_response(bytes(200, &[header], b"")).await;
        assert_eq!(deliver(&ruled(&server, ""), b"").await, Outcome::done());
        let rule = "{ header.x-state = 'very busy', class = 'throttled' }";
        assert_eq!(failure(&ruled(&server, rule)).await.detail, "200 OK");
    }
}
