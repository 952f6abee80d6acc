//! Access tokens from a token server.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures_util::future::join_all;
use redrive_core::outcome::{Cause, Outcome};
use redrive_handler::AnyHandler;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::place::{cause, declared, deliver, failure, status, until};
use super::server::{Server, answer, bytes};

/// Issues `token-1`, `token-2` and so on while it is up.
pub(crate) struct TokenServer {
    pub(crate) server: Server,
    is_up: Arc<AtomicBool>,
    secret: NamedTempFile,
}

impl TokenServer {
    pub(crate) async fn start(expires_in: impl Into<Value>) -> Self {
        let expires_in = expires_in.into();
        let (is_up, issued) = (Arc::new(AtomicBool::new(true)), AtomicUsize::new(0));
        let flag = Arc::clone(&is_up);
        let server = Server::start(move |_| {
            if !flag.load(Ordering::SeqCst) {
                return ready(answer(503, &[], b"<html>"));
            }
            let number = issued.fetch_add(1, Ordering::SeqCst) + 1;
            let body = format!(
                r#"{{"access_token":"token-{number}","token_type":"Bearer","expires_in":{expires_in}}}"#
            );
            ready(answer(
                200,
                &["content-type: application/json"],
                body.as_bytes(),
            ))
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
        let (url, file) = (&self.server.url, self.secret.path());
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
    let (tokens, server) = (TokenServer::start(3_600).await, rejecting("none").await);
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
    let (tokens, server) = (TokenServer::start(3_600).await, rejecting("token-1").await);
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
    let (tokens, server) = (TokenServer::start(3_600).await, rejecting("token").await);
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
    let (tokens, server) = (TokenServer::start(3_600).await, rejecting("none").await);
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
async fn an_unusable_token_response_is_named_and_not_quoted() {
    for (status, body, cause) in [
        (
            401,
            r#"{"error":"invalid_client"}"#,
            "the server refused the client: invalid_client",
        ),
        (
            200,
            r#"{"access_token":["s3cret"]}"#,
            "not an OAuth 2.0 response, at `access_token`",
        ),
        (200, r#"{"token":"s3cret"}"#, "not JSON with `access_token`"),
    ] {
        let response = bytes(status, &["content-type: application/json"], body.as_bytes());
        let tokens = TokenServer {
            server: Server::with_response(response).await,
            ..TokenServer::start(1).await
        };
        let failure = failure(&tokens.client_of(&rejecting("none").await, "")).await;
        assert_eq!(failure.cause, Cause::NoToken);
        assert!(
            failure.detail.contains(cause) && !failure.detail.contains("s3cret"),
            "{}",
            failure.detail
        );
    }
}
