//! The request for a batch, and the outcomes that its response gives.

use std::time::Duration;

use redrive::Delivery;
use redrive_core::failure::classify::classify;
use redrive_core::failure::outcome::{Cause, Failure, Outcome};
use redrive_core::record::class::Class;
use redrive_core::record::envelope::Envelope;
use redrive_core::state::guard::Version;
use redrive_handler::{AnyHandler, Handler};
use serde_json::{Value, json};

use super::place::{cause, declared, delivery, envelope, header};
use super::server::{Server, bytes};

/// Deliveries with the event ids `a`, `b` and `c`.
fn three() -> Vec<Delivery> {
    let with_id = |id: &'static str| {
        let mut envelope = envelope(Some(b"{}"));
        envelope.identity.event_id = Some(id.into());
        delivery(envelope)
    };
    ["a", "b", "c"].map(with_id).into()
}

async fn outcomes_with(keys: &str, status: u16, body: &str) -> Result<Vec<Outcome>, Failure> {
    let server = Server::with_response(bytes(status, &[], body.as_bytes())).await;
    declared(&server.url, keys).handle_batch(three()).await
}

/// `done`, or the class, reason and detail of each record.
async fn described(keys: &str, body: &str) -> Vec<String> {
    let outcomes = outcomes_with(keys, 200, body).await.unwrap();
    outcomes.iter().map(describe).collect()
}

pub(super) fn describe(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Done(_) => "done".to_owned(),
        Outcome::Failed(failure) => {
            let verdict = classify(&[], failure).verdict;
            format!("{} {}: {}", verdict.class, verdict.reason, failure.detail)
        }
    }
}

async fn events(keys: &str, envelopes: Vec<Envelope>) -> Value {
    let server = Server::with_response(bytes(204, &[], b"")).await;
    let deliveries = envelopes.into_iter().map(delivery).collect();
    declared(&server.url, keys)
        .handle_batch(deliveries)
        .await
        .unwrap();
    let request = server.only();
    assert_eq!(
        request.header("content-type"),
        Some("application/cloudevents-batch+json")
    );
    assert_eq!(request.header("idempotency-key"), None);
    serde_json::from_slice(&request.body).unwrap()
}

#[tokio::test]
async fn a_record_is_a_cloudevent_with_extension_attributes() {
    let mut record = envelope(Some(br#"{"id": 7}"#));
    record.version = Some(Version(1 << 40));
    record.identity.operation_id = Some("pay 7".into());
    record.foreign = vec![
        header("X-Tenant", Some(b"acme")),
        header("type", Some(b"order")),
    ];
    let keys = "handler.http.forward-headers = ['x-tenant', 'type']";
    let expected = json!([{
        "specversion": "1.0", "id": "payments.in/3/42", "source": "/shop/payments", "type": "in",
        "time": "2023-11-14T22:13:20.123Z", "idempotencykey": "pay%207",
        "redrivekey": "Y3VzdG9tZXItNw==", "redriveattempt": 2, "redriveexecution": 3,
        "redriveversion": "1099511627776", "xtenant": "acme", "headertype": "order",
        "datacontenttype": "application/json", "data": {"id": 7},
    }]);
    assert_eq!(events(keys, vec![record]).await, expected);
}

#[tokio::test]
async fn only_a_json_value_is_embedded_as_json() {
    let typed = |value: &[u8], content_type: &str| {
        let mut record = envelope(Some(value));
        record.foreign = vec![header("content-type", Some(content_type.as_bytes()))];
        record
    };
    let records = vec![
        envelope(Some(b"{}],[{")),
        typed(b"12", "text/plain"),
        typed(b"{", "application/json"),
        typed(b"\xef\xbb\xbf[1]", "application/ld+json"),
        envelope(None),
    ];
    let events = events("", records).await;
    let parts = ["datacontenttype", "data", "data_base64", "redrivetombstone"];
    let found = events
        .as_array()
        .unwrap()
        .iter()
        .map(|event| json!(parts.map(|name| &event[name])));
    let expected = json!([
        ["application/octet-stream", null, "e31dLFt7", null],
        ["text/plain", null, "MTI=", null],
        ["application/octet-stream", null, "ew==", null],
        ["application/ld+json", [1], null, null],
        [null, null, null, true],
    ]);
    assert_eq!(found.collect::<Value>(), expected);
}

#[tokio::test]
async fn a_cloudevent_keeps_its_attributes_but_cannot_replace_those_of_redrive() {
    let mut record = envelope(Some(b"1"));
    let own = [
        "ce_id",
        "ce_source",
        "ce_type",
        "ce_tenant",
        "ce_data",
        "ce_idempotencykey",
        "ce_redriveattempt",
    ];
    record.foreign = own.map(|name| header(name, Some("é 1".as_bytes()))).into();
    let event = &events("", vec![record]).await[0];
    assert_eq!(
        ["id", "source", "type", "tenant"].map(|name| &event[name]),
        ["é 1"; 4]
    );
    let kept = ["data", "idempotencykey", "redriveattempt"].map(|name| &event[name]);
    assert_eq!(json!(kept), json!([1, "payments.in/3/42", 2]));
}

#[tokio::test]
async fn an_invalid_attribute_is_omitted_from_a_batch_and_from_a_single_call() {
    let time = "2024-05-01T10:00:00.123456+02:00";
    for (name, value, sent) in [
        ("subject", "", None),
        ("subject", "a", Some("a")),
        ("time", "1700000000", None),
        ("time", time, Some(time)),
        ("time", "2024-05-01 10:00:00z", Some("2024-05-01T10:00:00Z")),
        ("dataschema", "", None),
        ("dataschema", "order v1", None),
        ("dataschema", "urn:order", Some("urn:order")),
        ("specversion", "", Some("1.0")),
        ("tenant", "", Some("")),
    ] {
        let mut record = envelope(Some(b"1"));
        record.foreign = [("id", "a"), ("source", "b"), ("type", "c"), (name, value)]
            .map(|(name, value)| header(&format!("ce_{name}"), Some(value.as_bytes())))
            .into();
        let batch = events("", vec![record.clone()]).await;
        assert_eq!(batch[0][name].as_str(), sent, "{name}");
        let server = Server::with_response(bytes(204, &[], b"")).await;
        let _outcome = declared(&server.url, "").handle(delivery(record)).await;
        assert_eq!(server.only().header(&format!("ce-{name}")), sent);
    }
}

#[tokio::test]
async fn results_are_matched_by_id_and_classified_like_single_responses() {
    let body = json!({"results": [
        {"id": "c", "status": 422, "detail": "no such\nproduct", "reason": "no-product"},
        {"id": "b", "status": 503, "retry-after": 29.5},
        {"id": "a", "status": 201, "outputs": [{"value": {"ok": true}}]},
    ]});
    let outcomes = outcomes_with("output = 'out'", 207, &body.to_string())
        .await
        .unwrap();
    let [Outcome::Done(outputs), Outcome::Failed(throttled), refused] = &outcomes[..] else {
        panic!("{outcomes:?}");
    };
    assert_eq!(
        outputs[0].value.as_deref(),
        Some(br#"{"ok":true}"#.as_slice())
    );
    assert_eq!(throttled.retry_after, Some(Duration::from_secs(30)));
    assert_eq!(classify(&[], throttled).verdict.class, Class::Throttled);
    assert_eq!(
        describe(refused),
        "permanent no-product: 422 Unprocessable Entity: no such product"
    );
}

#[tokio::test]
async fn a_rule_can_match_a_business_code_in_a_result() {
    let keys =
        "handler.http.code = '/code'\nfailure = [{ code = 'declined', class = 'permanent' }]";
    let body = r#"{"results": [{"id": "a", "status": 200, "code": "declined"},
        {"id": "b", "status": 200, "code": "paid"}, {"id": "c", "status": 204}]}"#;
    let found = described(keys, body).await;
    assert!(found[0].ends_with("200 OK, code `declined`"), "{found:?}");
    assert_eq!(found[1..], ["done", "done"]);
}

#[tokio::test]
async fn a_rule_applies_to_the_call_if_the_response_has_no_results() {
    let keys = "handler.http.code = '/code'\nfailure = [{ code = 'busy', class = 'throttled' }]";
    let failure = outcomes_with(keys, 200, r#"{"code": "busy"}"#)
        .await
        .unwrap_err();
    assert!(failure.detail.contains("code `busy`"), "{failure:?}");
}

#[tokio::test]
async fn the_retry_after_header_applies_to_failed_results_without_their_own() {
    let body = br#"{"results": [{"id": "a", "status": 429},
        {"id": "b", "status": 429, "retry-after": 5}, {"id": "c", "status": 200}]}"#;
    let server = Server::with_response(bytes(207, &["retry-after: 60"], body)).await;
    let outcomes = declared(&server.url, "").handle_batch(three()).await;
    let waits = outcomes.unwrap().into_iter().map(|outcome| match outcome {
        Outcome::Failed(failure) => failure.retry_after.map(|wait| wait.as_secs()),
        Outcome::Done(_) => None,
    });
    assert_eq!(waits.collect::<Vec<_>>(), [Some(60), Some(5), None]);
}

#[tokio::test]
async fn a_204_means_that_all_succeeded_and_an_error_applies_to_the_call() {
    assert_eq!(
        outcomes_with("", 204, "").await,
        Ok(vec![Outcome::done(); 3])
    );
    let all_well = r#"{"results": [{"id": "a", "status": 200}]}"#;
    assert_eq!(
        outcomes_with("", 413, all_well).await.unwrap_err().cause,
        Cause::status(413)
    );
}

/// uvicorn is about to close it, and the halves of a batch are sent at once.
#[tokio::test]
async fn a_connection_is_not_reused_after_a_500_from_uvicorn() {
    for (status, name, expected) in [
        (500, "server: uvicorn", [0, 1, 2]),
        (503, "server: uvicorn", [0, 0, 0]),
        (500, "server: nginx", [0, 0, 0]),
    ] {
        let server = Server::with_response(bytes(status, &[name], b"")).await;
        let handler = declared(&server.url, "");
        handler.handle_batch(three()).await.unwrap_err();
        assert_eq!(cause(&handler).await, Cause::status(status));
        handler.handle_batch(three()).await.unwrap_err();
        let connections: Vec<_> = server.seen().iter().map(|seen| seen.connection).collect();
        assert_eq!(connections, expected);
    }
}

#[tokio::test]
async fn a_missing_repeated_or_malformed_result_is_unknown_for_that_record_only() {
    for (others, cause) in [
        ("", "no result with its `id` (results: 2, records: 3)"),
        (
            r#", {"id": "B", "status": 200}, 7, ["b", 200, null]"#,
            "no result with its `id` (results: 5, records: 3)",
        ),
        (
            r#", {"id": "b", "status": 200}, {"id": "b", "status": 200}"#,
            "several results",
        ),
        (
            r#", {"id": "b", "status": 200, "status": 503}, {"id": "b", "status": 200}"#,
            "several results",
        ),
        (
            r#", {"id": "b", "status": 503, "status": 200}"#,
            "its result repeats a field",
        ),
        (
            r#", {"id": "b", "status": "ok"}"#,
            "`status` of its result is not a number",
        ),
        (
            r#", {"id": "b", "status": 100}"#,
            "`status` of its result is not a number",
        ),
        (r#", {"id": "b"}"#, "`status` of its result is not a number"),
    ] {
        let body = format!(
            r#"{{"results": [{{"id": "a", "status": 200}}, {{"id": "c", "status": 200}}{others}]}}"#
        );
        let found = described("", &body).await;
        assert_eq!([&found[0], &found[2]], ["done"; 2], "{others}");
        assert!(
            found[1].starts_with("unknown no-result: ") && found[1].contains(cause),
            "{found:?}"
        );
    }
}

#[tokio::test]
async fn a_misspelt_list_of_outputs_is_not_dropped_silently() {
    let body = r#"{"results": [{"id": "a", "status": 200, "output": [{"value": 1}]}]}"#;
    let found = described("", body).await;
    assert!(
        found[0].starts_with("permanent encode-failed: "),
        "{found:?}"
    );
}

#[tokio::test]
async fn an_unusable_body_is_unknown_for_every_record_and_is_not_quoted() {
    for (body, cause) in [
        ("", "an empty body"),
        ("<html>secret", "not JSON at line 1, column 1"),
        (
            r#"{"results": [{"id": "a", "status": 200}, "secret"#,
            "not JSON at line 1",
        ),
        (r#"{"results": "secret"}"#, "no list of results"),
        (r#"[[{"id": "a", "status": 200}]]"#, "no list of results"),
        (&"secret".repeat(200), "more than 1024 bytes"),
    ] {
        for found in described("handler.http.max-response-size = '1KiB'", body).await {
            assert!(
                found.starts_with("unknown no-result: 200 OK with "),
                "{found}"
            );
            assert!(
                found.contains(cause) && !found.contains("secret"),
                "{found}"
            );
        }
    }
}

#[tokio::test]
async fn a_rust_handler_gets_a_batch_record_by_record_unless_it_takes_batches() {
    struct Single;
    impl Handler for Single {
        async fn handle(&self, delivery: Delivery) -> Outcome {
            Outcome::output(&delivery.envelope, Some(delivery.envelope.event_id()))
        }
    }
    struct Short;
    impl Handler for Short {
        async fn handle(&self, _: Delivery) -> Outcome {
            unreachable!()
        }
        async fn handle_batch(&self, _: Vec<Delivery>) -> Result<Vec<Outcome>, Failure> {
            Ok(vec![Outcome::done()])
        }
    }
    let outcomes = AnyHandler::new(Single).handle_batch(three()).await.unwrap();
    let expected = three()
        .into_iter()
        .map(|delivery| Outcome::output(&delivery.envelope, Some(delivery.envelope.event_id())));
    assert_eq!(outcomes, expected.collect::<Vec<_>>());

    let outcomes = AnyHandler::new(Short).handle_batch(three()).await.unwrap();
    let is_unknown = |outcome| describe(outcome).starts_with("unknown no-result");
    assert_eq!(
        outcomes
            .iter()
            .filter(|outcome| is_unknown(outcome))
            .count(),
        3
    );
}

#[tokio::test]
async fn a_record_without_the_body_part_is_left_out_of_its_batch() {
    let server = Server::with_response(bytes(204, &[], b"")).await;
    let handler = declared(
        &server.url,
        "decode = 'json'\nhandler.http.body.json = '/a'",
    );
    let values = [r#"{"a":1}"#, "{}", r#"{"a":[3]}"#];
    let batch = values.map(|value| delivery(envelope(Some(value.as_bytes()))));
    let outcomes = handler.handle_batch(batch.into()).await.unwrap();

    let refused = "poison unroutable: cannot fill the body: field `/a` is missing or null";
    assert_eq!(
        Vec::from_iter(outcomes.iter().map(describe)),
        ["done", refused, "done"]
    );
    let events: Vec<Value> = serde_json::from_slice(&server.only().body).unwrap();
    assert_eq!(
        Value::from_iter(events.iter().map(|event| event["data"].clone())),
        json!([1, [3]])
    );
}

#[tokio::test]
async fn a_url_that_a_result_echoes_names_no_job() {
    let result = |id| json!({"id": id, "status": 202, "source": "/shop/payments"});
    let body = json!({"results": (["a", "b", "c"].map(result))}).to_string();
    let outcomes = outcomes_with("", 202, &body).await.unwrap();
    assert_eq!(outcomes, vec![Outcome::done(); 3]);
}
