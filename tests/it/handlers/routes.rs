//! Methods and URLs that depend on the record.

use redrive_core::failure::outcome::Outcome;
use redrive_core::record::envelope::Envelope;

use super::batches::describe;
use super::place::{declared, delivery, envelope, header};
use super::server::{Server, bytes};

const ROUTES: &str = r#"decode = "json"
[[pipeline.payments.handler.http.routes]]
when.tombstone = true
method = "DELETE"
url = "/users/{key}"
success-statuses = 404
[[pipeline.payments.handler.http.routes]]
when = { exact.json."/active" = true, not.prefix.header.source = "test-" }
method = "PUT"
url = "/users/{key}/orders/{json:/order/id}?trace={header:trace}&op={operation-id}"
"#;

const ACTIVE: &[u8] = br#"{"active": true, "order": {"id": 12345678901234567890123}}"#;

/// The request's line and body, if there is one, and the outcome.
async fn call(record: Envelope, status: u16) -> (Option<(String, Vec<u8>)>, Outcome) {
    let server = Server::with_response(bytes(status, &[], b"")).await;
    let outcome = declared(&server.url, ROUTES).handle(delivery(record)).await;
    let request = server.seen().pop();
    (
        request.map(|seen| (seen.line.replace(" HTTP/1.1", ""), seen.body)),
        outcome,
    )
}

fn with_key(key: &'static [u8]) -> Envelope {
    let mut record = envelope(None);
    record.key = Some(key.into());
    record
}

fn without_key() -> Envelope {
    let mut record = envelope(None);
    record.key = None;
    record
}

#[tokio::test]
async fn the_first_matching_route_gets_the_record_and_url_gets_the_rest() {
    let mut of_test = envelope(Some(ACTIVE));
    of_test.foreign.push(header("source", Some(b"test-1")));
    let put =
        "PUT /users/customer-7/orders/12345678901234567890123?trace=abc&op=payments.in%2F3%2F42";
    for (record, line) in [
        (envelope(None), "DELETE /users/customer-7"),
        (envelope(Some(ACTIVE)), put),
        (envelope(Some(b"{}")), "POST /pay?a=1"),
        (of_test, "POST /pay?a=1"),
    ] {
        let body = record.value.clone().unwrap_or_default().to_vec();
        assert_eq!(
            call(record, 204).await,
            (Some((line.to_owned(), body)), Outcome::done())
        );
    }
}

#[tokio::test]
async fn a_tombstone_waits_if_its_route_depends_on_the_value() {
    let eu = "{ when.exact.json.'/region' = 'eu', url = '/eu' }";
    let deletes = "{ when.tombstone = true, url = '/deletes' }";
    let by_key = "{ when.prefix.key = 'customer', url = '/customers' }";
    for (routes, waits) in [
        (eu.to_owned(), true),
        (eu.replace("when", "when.not"), true),
        (format!("{eu}, {{ url = '/rest' }}"), true),
        (format!("{eu}, {by_key}"), true),
        (format!("{by_key}, {eu}"), false),
        (format!("{eu}, {deletes}"), false),
        (eu.replace("url", "when.tombstone = false, url"), false),
    ] {
        let server = Server::with_response(bytes(204, &[], b"")).await;
        let keys = format!("decode = 'json'\nhandler.http.routes = [{routes}]");
        let handler = declared(&server.url, &keys);
        let outcome = handler.handle(delivery(envelope(None))).await;
        let names_remedy = matches!(&outcome, Outcome::Failed(failure)
            if failure.cause.is_unsettled() && failure.detail.contains("`when.tombstone = true`"));
        assert_eq!(names_remedy, waits, "{routes}: {outcome:?}");
        assert_eq!(server.seen().is_empty(), waits, "{routes}");
        let row = delivery(envelope(Some(b"{}")));
        assert_eq!(handler.handle(row).await, Outcome::done());
    }
}

#[tokio::test]
async fn record_data_stays_within_its_segment() {
    let (request, _) = call(with_key(b"@evil.example/a b?c#d%2e\r\n\xff\\{key}"), 204).await;
    let line = "DELETE /users/%40evil.example%2Fa%20b%3Fc%23d%252e%0D%0A%FF%5C%7Bkey%7D";
    assert_eq!(request.unwrap().0, line);
}

#[tokio::test]
async fn a_record_that_cannot_fill_its_url_is_refused_without_a_request() {
    let keys: [&[u8]; 5] = [b"", b".", b"..", b"a/../admin", b"..\\admin"];
    let unfit = keys.map(|key| (with_key(key), "the key is empty, or has `.` or `..`"));
    let others = [
        (without_key(), "the key is missing"),
        (
            envelope(Some(br#"{"active": true, "order": {"id": null}}"#)),
            "field `/order/id` is missing",
        ),
        (with_key(&[b'k'; 70_000]), "too long"),
    ];
    for (record, cause) in unfit.into_iter().chain(others) {
        let (request, outcome) = call(record, 204).await;
        let found = describe(&outcome);
        assert!(
            found.starts_with("poison unroutable: ") && found.contains(cause),
            "{found}"
        );
        assert_eq!(request, None);
    }
}

#[tokio::test]
async fn a_success_status_applies_only_to_its_route() {
    assert_eq!(call(envelope(None), 404).await.1, Outcome::done());
    assert!(describe(&call(envelope(Some(ACTIVE)), 404).await.1).starts_with("permanent http-404"));
}

#[tokio::test]
async fn a_route_to_another_server_does_not_share_the_connections_of_url() {
    let first = Server::with_response(bytes(204, &[], b"")).await;
    let second = Server::with_response(bytes(204, &[], b"")).await;
    let keys = format!(
        "handler.http.routes = [{{ when.tombstone = true, url = '{}' }}]",
        second.url
    );
    let handler = declared(&first.url, &keys);
    for value in [Some(b"1".as_slice()), None, Some(b"2")] {
        assert_eq!(
            handler.handle(delivery(envelope(value))).await,
            Outcome::done()
        );
    }
    assert_eq!([first.seen().len(), second.seen().len()], [2, 1]);
}
