//! Access tokens from a token server.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures_util::future::join_all;
use redrive_core::failure::outcome::{Cause, Outcome};
use redrive_core::record::position::Offset;
use redrive_handler::AnyHandler;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::place::{cause, declared, deliver, delivery, envelope, failure, status, until};
use super::server::{Server, answer, bytes};

const JSON: &str = "content-type: application/json";

/// Issues `token-1`, `token-2` and so on while it is up.
pub(crate) struct TokenServer {
    pub(crate) server: Server,
    is_up: Arc<AtomicBool>,
    secret: NamedTempFile,
}

impl TokenServer {
    pub(crate) async fn start(expires_in: impl Into<Value>) -> Self {
        let expires_in = expires_in.into();
        let is_up = Arc::new(AtomicBool::new(true));
        let issued = AtomicUsize::new(0);
        let flag = Arc::clone(&is_up);
        let server = Server::start(move |_| {
            if !flag.load(Ordering::SeqCst) {
                return ready(answer(503, &[], b"<html>"));
            }
            let number = issued.fetch_add(1, Ordering::SeqCst) + 1;
            let body = format!(
                r#"{{"access_token":"token-{number}","token_type":"Bearer","expires_in":{expires_in}}}"#
            );
            ready(answer(200, &[JSON], body.as_bytes()))
        });
        let secret = NamedTempFile::new().unwrap();
        std::fs::write(&secret, "s3cret\n").unwrap();
        Self {
            server: server.await,
            is_up,
            secret,
        }
    }

    /// The `oauth2` key of a client.
    pub(crate) fn key(&self, more: &str) -> String {
        let url = &self.server.url;
        let file = self.secret.path();
        format!(
            "oauth2 = {{ token-url = '{url}', client-id = 'shop', client-secret.file = {file:?} {more} }}"
        )
    }

    fn client_of(&self, handler: &Server, more: &str) -> AnyHandler {
        declared(&handler.url, &format!("handler.http.{}", self.key(more)))
    }
}

/// A handler that rejects these tokens.
async fn rejecting(tokens: &'static str) -> Server {
    Server::start(move |seen| {
        let is_rejected = seen.header("authorization").unwrap().contains(tokens);
        ready(answer(if is_rejected { 401 } else { 204 }, &[], b""))
    })
    .await
}

fn last_token(server: &Server) -> String {
    server
        .seen()
        .pop()
        .unwrap()
        .header("authorization")
        .unwrap()
        .to_owned()
}

#[tokio::test]
async fn concurrent_calls_share_one_token_request() {
    let tokens = TokenServer::start(3_600).await;
    let server = rejecting("none").await;
    let handler = tokens.client_of(
        &server,
        ", scopes = ['a', 'b'], parameters.audience = 'pay'",
    );
    let outcomes = join_all((0..20).map(|_| deliver(&handler, b"{}"))).await;
    assert_eq!(
        (outcomes, last_token(&server)),
        (vec![Outcome::done(); 20], "Bearer token-1".into())
    );
    let request = tokens.server.only();
    assert_eq!(
        request.header("authorization"),
        Some("Basic c2hvcDpzM2NyZXQ=")
    );
    assert_eq!(
        request.body,
        b"grant_type=client_credentials&scope=a+b&audience=pay"
    );
}

#[tokio::test]
async fn a_rejected_token_is_replaced_with_the_current_secret_and_the_call_is_repeated() {
    let tokens = TokenServer::start(3_600).await;
    let server = rejecting("token-1").await;
    let handler = tokens.client_of(&server, ", client-auth = 'body'");
    std::fs::write(&tokens.secret, "newer").unwrap();
    assert_eq!(deliver(&handler, b"{}").await, Outcome::done());
    assert_eq!(last_token(&server), "Bearer token-2");
    assert!(
        tokens.server.seen()[1]
            .body
            .ends_with(b"client_id=shop&client_secret=newer")
    );
}

#[tokio::test]
async fn a_401_for_a_new_token_is_the_outcome_of_the_call() {
    let tokens = TokenServer::start(3_600).await;
    let server = rejecting("token").await;
    assert_eq!(cause(&tokens.client_of(&server, "")).await, status(401));
    assert_eq!(server.seen().len(), 2);
}

#[tokio::test]
async fn a_token_is_replaced_before_it_expires_without_being_rejected() {
    for expires_in in [json!(1), json!("1"), json!(1.5)] {
        let tokens = TokenServer::start(expires_in).await;
        let server = rejecting("none").await;
        let handler = tokens.client_of(&server, "");
        until("a newer token is used", async || {
            assert_eq!(deliver(&handler, b"{}").await, Outcome::done());
            last_token(&server) != "Bearer token-1"
        })
        .await;
    }
}

#[tokio::test]
async fn while_the_token_server_is_down_calls_wait_and_do_not_reach_the_handler() {
    let tokens = TokenServer::start(3_600).await;
    let server = rejecting("none").await;
    let handler = tokens.client_of(&server, "");
    tokens.is_up.store(false, Ordering::SeqCst);
    let failure = failure(&handler).await;
    assert_eq!((failure.cause, server.seen().len()), (Cause::NoToken, 0));
    assert!(
        failure
            .detail
            .ends_with("responded with 503 Service Unavailable"),
        "{}",
        failure.detail
    );

    tokens.is_up.store(true, Ordering::SeqCst);
    until("a call succeeds", async || {
        deliver(&handler, b"{}").await == Outcome::done()
    })
    .await;
}

#[tokio::test]
async fn handlers_with_the_same_settings_share_a_token() {
    let tokens = TokenServer::start(3_600).await;
    let server = rejecting("none").await;
    let handlers = ["", "", ", scopes = ['a']"].map(|more| tokens.client_of(&server, more));
    for (handler, number) in handlers.iter().zip([1, 1, 2]) {
        assert_eq!(deliver(handler, b"{}").await, Outcome::done());
        assert_eq!(last_token(&server), format!("Bearer token-{number}"));
    }
}

#[tokio::test]
async fn a_token_that_works_for_other_records_is_kept_while_the_token_server_is_down() {
    let tokens = TokenServer::start(86_400).await;
    let status_of = |body: &[u8]| if body == b"[]" { 204 } else { 401 };
    let server = Server::start(move |seen| ready(answer(status_of(&seen.body), &[], b""))).await;
    let handler = tokens.client_of(&server, "");
    assert_eq!(deliver(&handler, b"[]").await, Outcome::done());
    tokens.is_up.store(false, Ordering::SeqCst);

    // The token may have been revoked, so the record keeps its attempts.
    assert_eq!(cause(&handler).await, Cause::NoToken);
    let mut other = envelope(Some(b"[]"));
    other.origin.offset = other.origin.offset.next();
    let other = delivery(other);
    assert_eq!(handler.handle(other.clone()).await, Outcome::done());
    assert_eq!(cause(&handler).await, status(401));

    // Amid other traffic, the first call decides.
    let traffic = async { while handler.handle(other.clone()).await == Outcome::done() {} };
    tokio::select! {
        cause = cause(&handler) => assert_eq!(cause, status(401)),
        () = traffic => panic!("an authorized record failed"),
    }
    assert_eq!(tokens.server.seen().len(), 2);
}

async fn responding(status: u16, header: &str, body: &str) -> TokenServer {
    TokenServer {
        server: Server::with_response(bytes(status, &[header], body.as_bytes())).await,
        ..TokenServer::start(1).await
    }
}

#[tokio::test]
async fn common_deviations_from_the_standard_token_response_are_accepted() {
    let server = rejecting("none").await;
    for (status, header, body) in [
        (
            200,
            JSON,
            r#"{"access_token":"t","token_type":"Bearer","scope":["a","b"]}"#,
        ),
        (
            200,
            JSON,
            r#"{"access_token":"t","expires_in":null,"refresh_token":false}"#,
        ),
        (200, JSON, r#"{"access_token":"t","expires_in":0}"#),
        (200, JSON, r#"{"access_token":"t","expires_in":-1}"#),
        (
            200,
            JSON,
            r#"{"access_token":"t","expires_in":9223372036854775807}"#,
        ),
        (201, JSON, r#"{"accessToken":"t","expiresIn":3600}"#),
        (
            200,
            "content-type: text/html",
            "\u{feff}{\"access_token\":\"t\"}",
        ),
        (200, "content-type: text/plain", "scope=a&access_token=t\n"),
    ] {
        let tokens = responding(status, header, body).await;
        let handler = tokens.client_of(&server, "");
        for _ in 0..2 {
            assert_eq!(deliver(&handler, b"{}").await, Outcome::done(), "{body}");
        }
        assert_eq!(last_token(&server), "Bearer t");
        assert_eq!(tokens.server.seen().len(), 1, "{body}");
    }
}

#[tokio::test]
async fn the_error_of_a_token_server_is_shown_without_secrets() {
    for (status, header, body, expected) in [
        (
            403,
            JSON,
            r#"{"error":"access_denied","error_description":"No audience"}"#,
            "403 Forbidden: access_denied: No audience",
        ),
        (
            401,
            JSON,
            r#"{"error":"invalid_client"}"#,
            "the server refused the client: 401 Unauthorized: invalid_client",
        ),
        (200, JSON, r#"{"error":"bad_scope"}"#, "bad_scope"),
        (
            400,
            JSON,
            r#"{"error":"Bad Request","message":"no scope"}"#,
            "Bad Request: no scope",
        ),
        (500, JSON, r#"{"fault":{"faultstring":"no app"}}"#, "no app"),
        (
            502,
            "content-type: text/html",
            "<h1>No\r\n\x1bupstream</h1>",
            "502 Bad Gateway: No upstream",
        ),
        (
            400,
            JSON,
            "got s3cret, Basic c2hvcDpzM2NyZXQ=",
            "got ***, Basic ***",
        ),
        (
            429,
            "retry-after: 3600",
            "",
            "429 Too Many Requests; it asks to wait 3600 s",
        ),
        (
            308,
            "location: /s3cret",
            "/s3cret",
            "set `token-url` to the final address",
        ),
        (500, JSON, r#"{"access_token":"t0ken"}"#, "500"),
        (
            200,
            JSON,
            r#"{"access_token":["t0ken"]}"#,
            "no `access_token`",
        ),
        (200, JSON, r#"{"access_token":""}"#, "no `access_token`"),
        (200, JSON, r#"{"token":"t0ken"}"#, "no `access_token`"),
    ] {
        let tokens = responding(status, header, body).await;
        let failure = failure(&tokens.client_of(&rejecting("none").await, "")).await;
        let detail = failure.detail;
        assert_eq!(failure.cause, Cause::NoToken);
        assert!(detail.contains(expected), "{detail}");
        assert!(
            !detail.contains("s3cret") && !detail.contains("t0ken"),
            "{detail}"
        );
    }
}

/// Responds with `rejection` to the record `{}`, and to the tokens up to the returned number.
async fn revoking(rejection: u16) -> (Server, Arc<AtomicUsize>) {
    let revoked = Arc::new(AtomicUsize::new(0));
    let last = Arc::clone(&revoked);
    let server = Server::start(move |seen| {
        let (_, number) = seen
            .header("authorization")
            .unwrap()
            .split_once('-')
            .unwrap();
        let is_valid = number.parse::<usize>().unwrap() > last.load(Ordering::SeqCst);
        let status = if is_valid && seen.body != b"{}" {
            204
        } else {
            rejection
        };
        ready(answer(status, &[], b""))
    });
    (server.await, revoked)
}

#[tokio::test]
async fn a_revocation_after_an_unauthorized_record_fails_no_call() {
    let tokens = TokenServer::start(86_400).await;
    let (server, revoked) = revoking(401).await;
    let handler = tokens.client_of(&server, "");
    assert_eq!(cause(&handler).await, status(401));
    assert_eq!(deliver(&handler, b"[]").await, Outcome::done());
    revoked.store(2, Ordering::SeqCst);
    assert_eq!(deliver(&handler, b"[]").await, Outcome::done());
}

#[tokio::test]
async fn successes_at_another_service_do_not_keep_a_rejected_token() {
    let tokens = TokenServer::start(86_400).await;
    let (server, revoked) = revoking(401).await;
    let lenient = rejecting("none").await;
    let [handler, other] = [&server, &lenient].map(|server| tokens.client_of(server, ""));
    revoked.store(2, Ordering::SeqCst);
    until("the token is replaced again", async || {
        assert_eq!(deliver(&other, b"[]").await, Outcome::done());
        deliver(&handler, b"[]").await == Outcome::done()
    })
    .await;
}

#[tokio::test]
async fn html_escaped_secrets_and_query_values_are_masked() {
    let body = "<p>E215: a&amp;b&lt;&#39;2 a&#38;b&#x3C;&apos;2 k/e/y k%2fe/y</p>";
    let tokens = responding(400, "content-type: text/html", body).await;
    std::fs::write(&tokens.secret, "a&b<'2").unwrap();
    let key = tokens.key("").replacen("',", "?v=2&code=k%2fe/y',", 1);
    let handler = declared(&tokens.server.url, &format!("handler.http.{key}"));
    let detail = failure(&handler).await.detail;
    assert!(detail.ends_with("E215: *** *** *** ***"), "{detail}");
}

/// The record at `offset`, which [`revoking`] accepts.
fn authorized(offset: u16) -> redrive::Delivery {
    let mut envelope = envelope(Some(b"[]"));
    envelope.origin.offset = Offset(offset.into());
    delivery(envelope)
}

#[tokio::test]
async fn a_token_without_a_lifetime_is_replaced_once_when_every_call_gets_403() {
    let tokens = TokenServer::start(Value::Null).await;
    let (server, expired) = revoking(403).await;
    let handler = tokens.client_of(&server, "");
    for number in 1..=2 {
        assert_eq!(deliver(&handler, b"[]").await, Outcome::done());
        expired.store(number, Ordering::SeqCst);
        let outcomes = join_all((0..100).map(|offset| handler.handle(authorized(offset)))).await;
        assert_eq!(outcomes, vec![Outcome::done(); 100]);
        assert_eq!(tokens.server.seen().len(), number + 1);
    }
}

#[tokio::test]
async fn a_403_stands_if_the_token_is_new_or_has_a_lifetime() {
    for (expires_in, requests) in [(Value::Null, 2), (json!(3_600), 1)] {
        let tokens = TokenServer::start(expires_in).await;
        let (server, _) = revoking(403).await;
        assert_eq!(cause(&tokens.client_of(&server, "")).await, status(403));
        let counts = [&tokens.server, &server].map(|server| server.seen().len());
        assert_eq!(counts, [requests; 2]);
    }
}

#[tokio::test]
async fn a_client_assertion_needs_no_secret_and_is_read_for_each_token_request() {
    let tokens = TokenServer::start(3_600).await;
    let server = rejecting("token-1").await;
    let key = tokens
        .key("")
        .replace("client-secret", "parameters.client_assertion");
    let handler = declared(&server.url, &format!("handler.http.{key}"));
    std::fs::write(&tokens.secret, "a.b.c\n").unwrap();
    assert_eq!(deliver(&handler, b"{}").await, Outcome::done());
    let request = tokens.server.seen().pop().unwrap();
    assert_eq!(request.header("authorization"), None);
    assert_eq!(
        str::from_utf8(&request.body).unwrap(),
        "grant_type=client_credentials&client_id=shop&client_assertion=a.b.c&client_assertion_type=\
         urn%3Aietf%3Aparams%3Aoauth%3Aclient-assertion-type%3Ajwt-bearer"
    );
}

#[tokio::test]
async fn a_refused_or_empty_client_assertion_is_reported_without_its_text() {
    for (assertion, expected) in [
        ("a.b.c", "got ***"),
        ("\n", "the client assertion is empty"),
    ] {
        let tokens = responding(400, JSON, "got a.b.c").await;
        let key = tokens
            .key("")
            .replace("client-secret", "parameters.client_assertion");
        let handler = declared(&tokens.server.url, &format!("handler.http.{key}"));
        std::fs::write(&tokens.secret, assertion).unwrap();
        let detail = failure(&handler).await.detail;
        assert!(detail.ends_with(expected), "{detail}");
    }
}
