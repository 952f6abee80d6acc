//! Verification calls: the request, and the meaning of each response.

use bytes::Bytes;
use redrive_core::failure::outcome::{Cause, Outcome, VerifyResult};
use redrive_handler::AnyHandler;

use super::place::{at_timeout, declared, delivery, envelope, status};
use super::server::answer;
use super::server::{Reply, Server, bytes};

const PATH: &str = "/ops/{operation-id}";

fn asking(server: &Server, path: &str, more: &str) -> AnyHandler {
    let url = server.url.replace("/pay?a=1", path);
    let mut keys = format!("output = 'out'\nhandler.http.verify.url = '{url}'\n{more}");
    if !more.contains("not-applied") {
        keys.push_str("\nhandler.http.verify.not-applied = 404");
    }
    declared(&server.url, &keys)
}

async fn ask(handler: &AnyHandler, id: &str) -> VerifyResult {
    let mut envelope = envelope(Some(b"card"));
    envelope.identity.operation_id = Some(Bytes::from(id.to_owned()));
    handler.verify(delivery(envelope)).await
}

async fn unanswered(handler: &AnyHandler, id: &str) -> Cause {
    let finding = ask(handler, id).await;
    let VerifyResult::NoAnswer(failure) = finding else {
        panic!("`{id}`: {finding:?}")
    };
    assert_eq!(failure.server.as_deref(), Some("verify.url"));
    failure.cause
}

/// A server that responds with the status given in the operation id.
async fn by_id(body: &'static str) -> Server {
    Server::start(move |seen| async move {
        let status = seen.line["GET /ops/".len()..][..3].parse().unwrap();
        answer(
            status,
            &["location: /ops/404"],
            if status == 204 { b"" } else { body.as_bytes() },
        )
    })
    .await
}

fn applied(body: &'static str) -> VerifyResult {
    VerifyResult::Applied(Outcome::output(&envelope(None), Some(body.into())))
}

#[tokio::test]
async fn known_statuses_map_to_a_result_and_others_are_inconclusive() {
    let server = by_id("receipt").await;
    let handler = asking(&server, PATH, "");
    assert_eq!(ask(&handler, "200").await, applied("receipt"));
    assert_eq!(
        ask(&handler, "204").await,
        VerifyResult::Applied(Outcome::done())
    );
    assert_eq!(ask(&handler, "404").await, VerifyResult::NotApplied);
    assert_eq!(ask(&handler, "202").await, VerifyResult::Pending);
    for other in [201, 302, 401, 410, 500] {
        assert_eq!(
            unanswered(&handler, &other.to_string()).await,
            status(other)
        );
    }
}

#[tokio::test]
async fn the_topology_may_give_statuses_other_meanings() {
    let server = by_id("receipt").await;
    let lists = "handler.http.verify.applied = [409]\nhandler.http.verify.not-applied = [204]";
    let handler = asking(&server, PATH, lists);
    assert_eq!(ask(&handler, "409").await, applied("receipt"));
    assert_eq!(ask(&handler, "204").await, VerifyResult::NotApplied);
    assert_eq!(unanswered(&handler, "404").await, status(404));
}

#[tokio::test]
async fn an_applied_response_is_classified_like_an_execution_response() {
    let server = by_id("51").await;
    let handler = asking(
        &server,
        PATH,
        "handler.http.code = ''\nfailure = [{ code = 51, class = 'permanent' }]",
    );
    assert!(matches!(
        ask(&handler, "200").await,
        VerifyResult::Applied(Outcome::Failed(_))
    ));
    assert_eq!(ask(&handler, "404").await, VerifyResult::NotApplied);
}

#[tokio::test]
async fn only_a_rule_that_looks_beyond_the_status_overrules_it() {
    let server = Server::with_response(bytes(404, &["server: gateway"], b"")).await;
    let ruled = |when| {
        asking(
            &server,
            PATH,
            &format!("failure = [{{ stage = 'verify', {when}, class = 'unknown' }}]"),
        )
    };
    assert!(matches!(
        ask(&ruled("header.server = 'gateway'"), "a").await,
        VerifyResult::NoAnswer(_)
    ));
    assert_eq!(
        ask(&ruled("status = '4xx'"), "a").await,
        VerifyResult::NotApplied
    );
}

#[tokio::test]
async fn verification_sends_the_encoded_id_and_execution_headers_but_no_value() {
    let server = Server::with_response(bytes(404, &[], b"")).await;
    let more = "handler.http.headers.x-tenant = 'shop'\nhandler.http.forward-headers = ['trace']";
    let _ = ask(
        &asking(&server, "/ops/{operation-id}/state", more),
        "a.b/ ?#%2e&+ü",
    )
    .await;
    let seen = server.only();
    assert_eq!(
        seen.line,
        "GET /ops/a.b%2F%20%3F%23%252e%26%2B%C3%BC/state HTTP/1.1"
    );
    assert_eq!(
        ["x-tenant", "trace", "cache-control", "content-length"].map(|name| seen.header(name)),
        [Some("shop"), Some("abc"), Some("no-cache, no-store"), None]
    );
}

#[tokio::test]
async fn verification_by_post_does_not_use_up_the_idempotency_key() {
    let server = Server::with_response(bytes(404, &[], b"")).await;
    let _ = ask(
        &asking(&server, PATH, "handler.http.verify.method = 'POST'"),
        "a",
    )
    .await;
    let seen = server.only();
    assert_eq!(
        (
            seen.line.as_str(),
            seen.header("idempotency-key"),
            seen.body.len()
        ),
        ("POST /ops/a HTTP/1.1", None, 0)
    );
}

#[tokio::test]
async fn an_id_that_would_change_the_path_is_never_requested() {
    let server = Server::with_response(bytes(404, &[], b"")).await;
    let handler = asking(&server, PATH, "");
    for id in ["..", ".", "a/../b", "..\\b", ""] {
        assert!(matches!(
            unanswered(&handler, id).await,
            Cause::Named { .. }
        ));
    }
    assert_eq!(
        ask(&asking(&server, "/ops?id={operation-id}", ""), "..").await,
        VerifyResult::NotApplied
    );
    assert_eq!(server.only().line, "GET /ops?id=.. HTTP/1.1");
}

#[tokio::test]
async fn a_truncated_response_is_inconclusive_whatever_its_status() {
    for status in [200, 404] {
        let half = format!("HTTP/1.1 {status} Said\r\ncontent-length: 10\r\n\r\nhalf").into_bytes();
        let server =
            Server::start(move |_| std::future::ready(Reply::SendAndClose(half.clone()))).await;
        assert_eq!(
            unanswered(&asking(&server, PATH, ""), "a").await,
            Cause::Cut
        );
    }
}

#[tokio::test]
async fn verification_has_its_own_timeout() {
    let server = Server::start(|_| async { Reply::SendAndHang(Vec::new()) }).await;
    let (timeout, failure) = at_timeout(async |timeout| {
        let key = format!("handler.http.verify.timeout = '{timeout:?}'");
        let VerifyResult::NoAnswer(failure) = ask(&asking(&server, PATH, &key), "a").await else {
            panic!()
        };
        (failure.cause != Cause::NotSent).then_some((timeout, failure))
    })
    .await;
    let detail = format!("no complete response within {timeout:?}");
    assert_eq!((failure.cause, failure.detail), (Cause::TimedOut, detail));
}

#[tokio::test]
async fn a_rejected_token_is_reloaded_for_verification_too() {
    let server = Server::start(|seen| async move {
        answer(
            if seen.header("authorization") == Some("Bearer new") {
                404
            } else {
                401
            },
            &[],
            b"",
        )
    })
    .await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("token");
    std::fs::write(&path, "old").unwrap();
    let handler = asking(
        &server,
        PATH,
        &format!("handler.http.token.file = {path:?}"),
    );
    std::fs::remove_file(&path).unwrap();
    assert_eq!(unanswered(&handler, "a").await, Cause::NoToken);
    std::fs::write(&path, "new").unwrap();
    assert_eq!(ask(&handler, "a").await, VerifyResult::NotApplied);
}

#[tokio::test]
async fn a_response_whose_code_cannot_be_read_does_not_show_that_a_call_was_applied() {
    let keys = "handler.http.code = '/state'\n\
                failure = [{ stage = 'verify', code = 'busy', class = 'unknown' }]";
    let server = by_id(r#"{"state":"busy","progress":NaN}"#).await;
    let cause = unanswered(&asking(&server, PATH, keys), "200").await;
    assert_eq!(cause, status(200));
}
