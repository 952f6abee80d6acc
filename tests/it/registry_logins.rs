//! OAuth 2.0, extra headers and TLS for the schema registry.

use std::future::ready;

use redrive_testkit::server::{Server, answer};
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::handlers::mutual_tls;
use crate::handlers::oauth2::TokenServer;
use crate::handlers::tls::{fixture, server_config};
use redrive::Process;
use redrive_codec::build_all;
use redrive_topology::model::Topology;

/// Decodes a key of schema 7, with `keys` under `schema-registry`. Fails with the registry's error.
fn fetch_schema(url: &str, keys: &str) -> Result<(), String> {
    let text = format!(
        "edition = 2\napp = 'shop'\nkafka.bootstrap = 'k:1'\n[schema-registry]\nurls = '{url}'\ntimeout = '1m'\n{keys}\n\
         [pipeline.p]\nsource = 's'\nstart = 'latest'\nhandler.passthrough = {{}}\nretry.tiers = []\n\
         decode = 'avro'\ndecode-key = 'avro'"
    );
    let topology =
        Topology::compile(&text, "test.toml", &Process).unwrap_or_else(|errors| panic!("{errors}"));
    let mut codec = build_all(&topology.pipelines).unwrap().remove(0);
    let key = codec.decode_key(&framed(7, b"").into(), &[])?;
    assert_eq!(key.unwrap().text(), "null");
    Ok(())
}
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
    let url = registry.url.trim_end_matches("?a=1");
    assert_eq!(fetch_schema(url, &keys), Ok(()));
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
    assert_eq!(fetch_schema(&registry.url, &keys), Ok(()));
}

#[test]
fn a_tls_registry_is_trusted_only_with_its_ca() {
    let registry = Stub::listen(Some(server_config().into()));
    registry.has(7, r#""null""#);
    let trusting = format!("ca-file = {:?}", fixture("ca.pem"));
    assert_eq!(fetch_schema(&registry.url, &trusting), Ok(()));
    let error = fetch_schema(&registry.url, "").unwrap_err();
    assert!(error.contains("certificate"), "{error}");
}
