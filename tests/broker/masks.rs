//! No output contains a masked value or a bidirectional override character. The secrets are
//! generated, and every form of mask entry is covered.

use std::io::Write as _;

use axum::body::Bytes;
use axum::http::StatusCode;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use rdkafka::message::{Header, OwnedHeaders};
use serde_json::json;

use crate::binary::Binary;
use crate::control::{audits, redrive};
use crate::handler::{HandlerResponse, HttpHandler, text_response};
use crate::probe::Probes;
use crate::process::eventually;
use crate::size;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const MASK: &str = "['card', '$.payer.iban', '/items/*/serial', 'headers.authorization']";
const RIGHT_TO_LEFT: char = '\u{202e}';
const OPERATOR: &str = "token-of-the-tests-for-olga";

/// A record whose key repeats one of its secrets, and whose `note` the handler quotes.
#[derive(Debug)]
struct Order {
    key: String,
    value: String,
    authorization: String,
    secrets: [String; 4],
}

fn order() -> impl Strategy<Value = Order> {
    let secrets = (
        "4[0-9]{15}",
        "DE[0-9]{20}",
        "[a-z]{6}[0-9]{6}",
        "[a-zA-Z]{8}[0-9]{8}",
    );
    (secrets, 0..4_usize, 0..4_usize).prop_map(|((card, iban, serial, token), in_key, in_note)| {
        let secrets = [card.clone(), iban.clone(), serial.clone(), token.clone()];
        let value = json!({
            "billing": { "card": card },
            "payer": { "iban": iban },
            "items": [{ "sku": "teapot" }, { "serial": serial }],
            "note": format!("token {} expired", secrets[in_note]),
        });
        let (key, authorization) = (
            format!("{RIGHT_TO_LEFT}of-{}", secrets[in_key]),
            format!("Bearer {token}"),
        );
        Order {
            key,
            value: value.to_string(),
            authorization,
            secrets,
        }
    })
}

fn quotes_the_record(_: u32, value: Bytes) -> HandlerResponse {
    text_response(StatusCode::BAD_REQUEST, value)
}

#[test]
fn a_masked_value_is_in_no_command_output_export_log_audit_or_api_response() {
    let mut runner = TestRunner::default();
    let count = size::either(20, 400);
    let orders: Vec<_> = (0..count)
        .map(|_| order().new_tree(&mut runner).unwrap().current())
        .collect();
    let (kafka, runtime) = (Kafka::shared(), tokio::runtime::Runtime::new().unwrap());
    let handler = runtime
        .block_on(HttpHandler::start("/work", quotes_the_record))
        .unwrap();
    let (probes, admin) = (Probes::on_free_port(), Probes::on_free_port());
    let mut tokens = tempfile::NamedTempFile::new().unwrap();
    writeln!(tokens, "[olga]\nrole = 'operator'\ntoken = '{OPERATOR}'").unwrap();
    let draft = TopologyBuilder::new(kafka, 1)
        .http(&handler.url)
        .tiers(&["1m"])
        .listen(probes.address());
    let draft = draft.key("dead-letter.mask", MASK);
    let http = format!(
        "[http]\nadmin-listen = '{}'\ntokens-file = '{}'\n",
        admin.address(),
        tokens.path().display()
    );
    let (topology, text) = (
        draft.create(kafka),
        draft.text(kafka).replace("[http]\n", &http),
    );
    let pipeline = &topology.pipelines[0];
    let records = orders.iter().map(
        |Order {
             key,
             value,
             authorization,
             ..
         }| {
            let headers = OwnedHeaders::new().insert(Header {
                key: "Authorization",
                value: Some(authorization),
            });
            (Some(key.as_bytes()), Some(value.as_bytes()), headers)
        },
    );
    kafka.produce_with_headers(pipeline.source.as_str(), None, records);
    let (process, log) = Binary::run_captured_with(&text, 0, "debug", &[]);
    eventually("all are dead letters", || {
        kafka.count(pipeline.dead_letter.name.as_str()) == count
    });

    let mut outputs = Vec::new();
    let (event, case) = (
        format!("{}/0/0", pipeline.source),
        format!("{}/0/0#1", pipeline.source),
    );
    for command in [
        "dlq ls",
        "dlq ls --show-values",
        "dlq groups",
        "dlq export --show-values",
        &format!("dlq show {case} --show-values"),
        "dlq replay --all",
        &format!("trace {event}"),
    ] {
        let (code, stdout, stderr) = redrive(&text, &command.split(' ').collect::<Vec<_>>());
        assert_eq!(code, Some(0), "{command}: {stderr}");
        outputs.push(stdout + &stderr);
    }
    // The web UI has no other source of records than these responses.
    let headers = format!("Authorization: Bearer {OPERATOR}\r\nContent-Type: application/json\r\n");
    for (path, body) in [
        ("ls", json!({ "values": true, "rows": 500 })),
        ("groups", json!({})),
        ("show", json!({ "case": case, "values": true })),
    ] {
        let response = admin.call(
            &format!("POST /dlq/{}/{path}", pipeline.name),
            &headers,
            &body.to_string(),
        );
        outputs.push(
            response
                .filter(|response| response.status == 200)
                .expect(path)
                .text,
        );
    }
    outputs.extend(["/lag", "/metrics"].map(|path| probes.ask(path).unwrap().text));
    assert_eq!(process.end().code(), Some(0));
    outputs.extend([
        log.contents(),
        json!(audits(kafka, &topology, pipeline)).to_string(),
    ]);

    assert!(
        outputs[3].contains("teapot"),
        "other fields are shown: {}",
        outputs[3]
    );
    assert!(outputs[3].contains("\\u202eof-"), "{}", outputs[3]);
    assert_eq!(
        outputs.iter().find(|output| output.contains(RIGHT_TO_LEFT)),
        None
    );
    for secret in orders.iter().flat_map(|order| &order.secrets) {
        assert_eq!(
            outputs.iter().find(|output| output.contains(secret)),
            None,
            "{secret}"
        );
    }
}
