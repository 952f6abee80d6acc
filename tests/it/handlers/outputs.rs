//! Several outputs and tombstones from one HTTP call.

use redrive_core::failure::outcome::{Outcome, Output, OutputName};

use super::batches::describe;
use super::place::{declared, delivery, envelope, header};
use super::server::{Server, bytes};

const LIST: &str = "content-type: application/vnd.redrive.outputs+json; charset=utf-8";

async fn outcome(keys: &str, response_header: &str, body: &str) -> Outcome {
    let server = Server::with_response(bytes(200, &[response_header], body.as_bytes())).await;
    let mut record = envelope(Some(b"<order/>"));
    record
        .foreign
        .push(header("content-type", Some(b"text/xml")));
    declared(&server.url, keys).handle(delivery(record)).await
}

fn output(value: Option<&'static str>) -> Output {
    Output::new(
        OutputName::Main,
        Some("customer-7".into()),
        value.map(Into::into),
    )
    .with_headers(vec![header("trace", Some(b"abc"))])
}

fn with_key(key: &'static str, mut output: Output) -> Output {
    output.key = Some(key.into());
    output
}

#[tokio::test]
async fn each_entry_of_a_list_is_an_output_record() {
    let list = r#"[
        {"value": {"amount": 1.50}},
        {"value": null, "key": "other", "to": "refunds"},
        {"value_base64": "aGk=", "value": null, "key": null, "to": null, "headers": {"trace": null, "a": "1"}},
        {"value_base64": "", "key": 7}
    ]"#;
    let mut json = output(Some(r#"{"amount": 1.50}"#));
    json.headers
        .push(header("content-type", Some(b"application/json")));
    let mut refund = with_key("other", output(None));
    refund.to = OutputName::Named("refunds".into());
    let expected = Outcome::Done(vec![
        json,
        refund,
        Output::new(OutputName::Main, None, Some("hi".into()))
            .with_headers(vec![header("a", Some(b"1"))]),
        with_key("7", output(Some(""))),
    ]);
    // Without `output`, the engine refuses the entries for it instead of losing them.
    for (keys, body) in [
        ("output = 'out'", list.to_owned()),
        ("", format!(r#"{{"outputs": {list}}}"#)),
    ] {
        assert_eq!(outcome(keys, LIST, &body).await, expected);
    }
}

#[tokio::test]
async fn a_new_key_does_not_inherit_the_schema_of_the_source_key() {
    let list = br#"[{"value": null, "key": "other"}, {"value": null, "key": "customer-7"}]"#;
    let server = Server::with_response(bytes(200, &[LIST], list)).await;
    let mut record = envelope(Some(b"{}"));
    let names = ["__key_schema_id", "__Key_TypeId__", "apicurio.key.globalId"];
    record
        .foreign
        .extend(names.map(|name| header(name, Some(b"1"))));
    let expected = Outcome::Done(vec![
        with_key("other", output(None)),
        output(None).with_headers(record.foreign.clone()),
    ]);
    let handler = declared(&server.url, "output = 'out'");
    assert_eq!(handler.handle(delivery(record)).await, expected);
}

#[tokio::test]
async fn an_invalid_list_writes_nothing_and_names_the_cause() {
    for (list, cause) in [
        (r#"{"value": "secret"}"#, "its outputs are not a JSON list"),
        (r#"[{"value": 1}, "secret"]"#, "output 2 is not an object"),
        (
            r#"[{"key": "secret"}]"#,
            "output 1 has neither `value` nor `value_base64`",
        ),
        (
            r#"[{"value": 1, "value_base64": "aGk="}]"#,
            "output 1 has both `value` and `value_base64`",
        ),
        (
            r#"[{"value_base64": "secret!"}]"#,
            "output 1 has a `value_base64` that is not base64",
        ),
        (
            r#"[{"value": 1, "topic": "secret"}]"#,
            "output 1 has the unknown field `topic`",
        ),
        (
            r#"[{"value": 1, "headers": {"a": 1}}]"#,
            "output 1 has a `headers` that is not an object of strings",
        ),
        (
            r#"[{"value": 1, "headers": {"a\u0000": ""}}]"#,
            "output 1 has a header whose name is empty or contains a null character",
        ),
    ] {
        let found = describe(&outcome("output = 'out'", LIST, list).await);
        assert_eq!(
            found,
            format!("permanent encode-failed: the handler succeeded, but {cause}")
        );
    }
}

#[tokio::test]
async fn the_tombstone_header_writes_a_null_value() {
    let found = outcome("output = 'out'", "Redrive-Tombstone: true", "null").await;
    assert_eq!(found, Outcome::Done(vec![output(None)]));
    assert_eq!(
        outcome("", "Redrive-Tombstone: true", "").await,
        Outcome::done()
    );
}
