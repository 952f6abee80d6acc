//! `redrive try` with records from the source topic and from dead letters.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rdkafka::message::{Header, OwnedHeaders};
use serde_json::{Value, json};

use crate::binary::Binary;
use crate::control::redrive;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;
use redrive_testkit::server::{RecordedRequest, Server, answer};

const REPLAY_ID: &str = "redrive-replay-id";
const CARD: &str = "4111 2222 3333 4444";

#[test]
fn a_record_from_kafka_is_sent_as_the_worker_sent_it_and_is_redacted() {
    let kafka = Kafka::shared();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let quotes_the_record = |request: RecordedRequest| async move {
        answer(422, &["content-type: application/json"], &request.body)
    };
    let server = runtime.block_on(Server::start(quotes_the_record));
    let draft = TopologyBuilder::new(kafka, 2)
        .http_with(&server.url, "2m", &["forward-headers = ['tenant']"])
        .tiers(&["1m"])
        .key("identity.operation-id", "{ header = 'operation' }")
        .key("dead-letter.mask", "['card']");
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let pipeline = &topology.pipelines[0];
    let key = format!("of {CARD}");
    let value = json!({ "card": CARD, "item": "teapot" }).to_string();
    let header = |key, value| Header {
        key,
        value: Some(value),
    };
    let headers = OwnedHeaders::new()
        .insert(header("tenant", "north"))
        .insert(header("operation", key.as_str()));
    kafka.produce_with_headers(
        pipeline.source.as_str(),
        Some(1),
        [(Some(key.as_bytes()), Some(value.as_bytes()), headers)],
    );
    let worker = Binary::run(&text, 0);
    eventually("the record is a dead letter", || {
        kafka.count(pipeline.dead_letter.name.as_str()) == 1
    });
    worker.end();
    let by_worker = server.only();
    let case = format!("{}/1/0", pipeline.source);

    for (index, source) in [["--dead-letter", &case], ["--offset", "1:0"]]
        .iter()
        .enumerate()
    {
        let (code, hidden, stderr) = redrive(&text, &[&["try"], &source[..]].concat());
        assert_eq!(code, Some(1), "{stderr}");
        let mut sent = server.seen().remove(2 * index + 1);
        let replay_id = (source[0] == "--dead-letter").then_some("try");
        assert_eq!(sent.header(REPLAY_ID), replay_id);
        sent.headers.retain(|(name, _)| name != REPLAY_ID);
        assert_eq!(
            (&sent.line, &sent.headers, &sent.body),
            (&by_worker.line, &by_worker.headers, &by_worker.body)
        );
        assert!(
            !hidden.contains("teapot") && !hidden.contains("north"),
            "{hidden}"
        );

        let (_, shown, _) = redrive(
            &text,
            &[&["try", "--show-values", "--output", "json"], &source[..]].concat(),
        );
        assert!(
            shown.contains("teapot") && shown.contains("north"),
            "{shown}"
        );
        assert_eq!(
            serde_json::from_str::<Value>(&shown).unwrap()["next"]["reason"],
            "http-422"
        );
        for secret in [
            CARD,
            by_worker.header("idempotency-key").unwrap(),
            by_worker.header("redrive-key").unwrap(),
        ] {
            assert!(
                !hidden.contains(secret) && !shown.contains(secret),
                "{secret}: {hidden}{shown}"
            );
        }
    }

    for (source, message) in [
        (["--offset", "1:1"], "no committed record"),
        (["--offset", "2:0"], "no partition 2"),
        (["--dead-letter", &format!("{case}#2")], "no dead letter"),
    ] {
        let (code, _, stderr) = redrive(&text, &[&["try"], &source[..]].concat());
        assert!(code == Some(2) && stderr.contains(message), "{stderr}");
    }
    assert_eq!(
        kafka
            .read_uncommitted(pipeline.dead_letter.name.as_str())
            .len(),
        1
    );
    assert!(
        kafka
            .read_uncommitted(pipeline.replay.name.as_str())
            .is_empty()
    );
}

#[test]
fn record_data_in_the_url_of_a_route_or_in_base64_outputs_is_redacted() {
    let kafka = Kafka::shared();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let repeats_the_record = |request: RecordedRequest| async move {
        let outputs = json!([{ "value_base64": STANDARD.encode(&request.body) }]).to_string();
        let list = "content-type: application/vnd.redrive.outputs+json";
        answer(200, &[list], outputs.as_bytes())
    };
    let server = runtime.block_on(Server::start(repeats_the_record));
    let route = "routes = [{ method = 'PUT', url = '/items/{json:/item}' }]";
    let draft = TopologyBuilder::new(kafka, 1)
        .http_with(&server.url, "2m", &[route])
        .key("decode", "'json'")
        .key("dead-letter.mask", "['card']");
    let source = draft.create(kafka).pipelines[0].source.clone();
    let value = json!({ "card": CARD, "item": "teapot" }).to_string();
    let record = (None, Some(value.as_bytes()), OwnedHeaders::new());
    kafka.produce_with_headers(source.as_str(), Some(0), [record]);

    let text = draft.text(kafka);
    let (_, hidden, stderr) = redrive(&text, &["try", "--offset", "0:0"]);
    assert!(
        hidden.contains("/items/***") && !hidden.contains("teapot"),
        "{hidden}{stderr}"
    );
    let (_, shown, _) = redrive(&text, &["try", "--offset", "0:0", "--show-values"]);
    assert!(
        shown.contains("/items/teapot") && !shown.contains(&STANDARD.encode(&value)),
        "{shown}"
    );
}

#[test]
fn base64_outputs_without_their_content_type_are_redacted() {
    let kafka = Kafka::shared();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = runtime.block_on(Server::start(|request: RecordedRequest| async move {
        let outputs = json!([{ "value_base64": STANDARD.encode(&request.body) }]);
        answer(200, &[], outputs.to_string().as_bytes())
    }));
    let draft = TopologyBuilder::new(kafka, 1)
        .http(&server.url)
        .key("dead-letter.mask", "['card']");
    let source = draft.create(kafka).pipelines[0].source.clone();
    let value = json!({ "card": CARD }).to_string();
    kafka.produce(source.as_str(), Some(0), &[(None, Some(value.as_bytes()))]);

    let arguments = ["try", "--offset", "0:0", "--show-values"];
    let (_, shown, stderr) = redrive(&draft.text(kafka), &arguments);

    assert!(
        shown.contains("< 200 OK") && !shown.contains(&STANDARD.encode(&value)),
        "{shown}{stderr}"
    );
}

#[test]
fn a_masked_key_is_redacted_in_a_response_that_repeats_the_batch() {
    let kafka = Kafka::shared();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let echo = |request: RecordedRequest| async move { answer(200, &[], &request.body) };
    let server = runtime.block_on(Server::start(echo));
    let draft = TopologyBuilder::new(kafka, 1)
        .http_with(&server.url, "2m", &["batch = {}"])
        .key("dead-letter.mask", "['card']");
    let source = draft.create(kafka).pipelines[0].source.clone();
    let value = json!({ "card": CARD }).to_string();
    kafka.produce(
        source.as_str(),
        Some(0),
        &[(Some(CARD.as_bytes()), Some(value.as_bytes()))],
    );

    let arguments = ["try", "--offset", "0:0", "--show-values"];
    let (_, shown, stderr) = redrive(&draft.text(kafka), &arguments);

    assert!(
        shown.contains("< 200 OK") && !shown.contains(&STANDARD.encode(CARD)),
        "{shown}{stderr}"
    );
}

#[test]
fn a_dead_letter_with_an_unknown_outcome_is_sent_only_with_verified() {
    let kafka = Kafka::shared();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = runtime.block_on(Server::start(|_| async { answer(504, &[], b"") }));
    let draft = TopologyBuilder::new(kafka, 1)
        .http(&server.url)
        .tiers(&["1m"])
        .retry("unknown", "'dead-letter'");
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let pipeline = &topology.pipelines[0];
    kafka.produce(pipeline.source.as_str(), None, &[(None, Some(b"{}"))]);
    let worker = Binary::run(&text, 0);
    eventually("the record is a dead letter", || {
        kafka.count(pipeline.dead_letter.name.as_str()) == 1
    });
    worker.end();

    let case = format!("{}/0/0#1", pipeline.source);
    let (code, _, stderr) = redrive(&text, &["try", "--dead-letter", &case]);
    assert!(
        code == Some(2) && stderr.contains("pass --verified"),
        "{stderr}"
    );
    let by_worker = server.only();

    redrive(&text, &["try", "--dead-letter", &case, "--verified"]);
    redrive(&text, &["try", "--offset", "0:0"]);
    let sent: Vec<_> = server
        .seen()
        .into_iter()
        .map(|mut request| {
            request.headers.retain(|(name, _)| name != REPLAY_ID);
            request.headers
        })
        .collect();
    assert_eq!(
        sent,
        vec![by_worker.headers; 3],
        "the default ids are the worker's"
    );
}
