//! OAuth 2.0, extra headers and client certificates for the schema registry.

use std::future::ready;

use redrive_testkit::server::{Server, answer};
use serde_json::Value;
use tokio::runtime::Runtime;

use super::{Lab, record};
use crate::handlers::mutual_tls;
use crate::handlers::oauth2::TokenServer;
use crate::handlers::tls::fixture;
use redrive_registry_testkit::{Stub, framed};

#[test]
fn a_request_has_the_extra_headers_and_a_rejected_token_is_replaced() {
    assert_token_is_replaced(3_600.into(), 401);
}

#[test]
fn a_token_without_a_lifetime_is_replaced_after_a_403() {
    assert_token_is_replaced(Value::Null, 403);
}

fn assert_token_is_replaced(expires_in: Value, rejection: u16) {
    let runtime = Runtime::new().unwrap();
    let tokens = runtime.block_on(TokenServer::start(expires_in));
    let registry = runtime.block_on(Server::start(move |seen| {
        let status = if seen.header("authorization") == Some("Bearer token-2") {
            200
        } else {
            rejection
        };
        ready(answer(status, &[], br#"{"schema": "\"null\""}"#))
    }));
    let keys = format!("{}\nheaders.target-sr-cluster = 'lsrc-1'", tokens.key(""));
    let mut lab = Lab::new(
        "decode = 'avro'",
        &[registry.url.trim_end_matches("?a=1")],
        &keys,
    );
    assert_eq!(lab.read(record(framed(7, b""))).unwrap().schema_id, Some(7));
    let seen = registry.seen();
    let clusters: Vec<_> = seen
        .iter()
        .map(|seen| seen.header("target-sr-cluster"))
        .collect();
    assert_eq!(clusters, [Some("lsrc-1"); 2]);
}

#[test]
fn a_registry_that_requires_a_client_certificate_gets_it() {
    let registry = Stub::listen(Some(mutual_tls::server_config()));
    registry.has(7, r#""null""#);
    let keys = mutual_tls::keys("", &fixture("client-1.pem"), &fixture("client-1.key"));
    let mut lab = Lab::new("decode = 'avro'", &[&registry.url], &keys);
    assert_eq!(lab.read(record(framed(7, b""))).unwrap().schema_id, Some(7));
}
