//! The trace context in calls.

use super::place::{declared, delivery, envelope, header};
use super::server::{Server, bytes};

const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

/// Asserts `traceparent` and `tracestate` of an execution and a verification, for a record with these `traceparent`s.
async fn sends(keys: &str, parents: &[&str], expected: [Option<&str>; 2]) {
    let server = Server::with_response(bytes(204, &[], b"")).await;
    let keys = format!(
        "handler.http.verify.url = '{}&id={{operation-id}}'\nhandler.http.verify.not-applied = 410\n{keys}",
        server.url
    );
    let handler = declared(&server.url, &keys);
    let mut envelope = envelope(Some(b""));
    envelope.foreign.extend(
        parents
            .iter()
            .map(|value| header("traceparent", Some(value.as_bytes()))),
    );
    envelope.foreign.push(header("tracestate", Some(b"a=1")));
    let _ = handler.handle(delivery(envelope.clone())).await;
    let _ = handler.verify(delivery(envelope)).await;
    let seen = server.seen();
    let sent: Vec<_> = seen
        .iter()
        .map(|seen| [seen.header("traceparent"), seen.header("tracestate")])
        .collect();
    assert_eq!(sent, [expected; 2]);
}

#[tokio::test]
async fn calls_carry_one_well_formed_context_or_none_whether_it_is_forwarded_by_name_or_not() {
    for keys in [
        "",
        "handler.http.forward-headers = ['traceparent', 'tracestate']",
    ] {
        sends(keys, &["older", PARENT], [Some(PARENT), Some("a=1")]).await;
        sends(keys, &["malformed"], [None, None]).await;
    }
}

#[tokio::test]
async fn trace_propagation_can_be_disabled_for_an_endpoint() {
    sends(
        "handler.http.trace-context = false",
        &[PARENT],
        [None, None],
    )
    .await;
}
