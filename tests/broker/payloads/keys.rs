//! Keys are routed, shown and entered in their decoded form.

use redrive_testkit::server::{Server, answer};
use serde_json::Value;
use tokio::runtime::Runtime;

use super::at_least;
use crate::binary::Binary;
use crate::dead_letters::incident::{ends, lines};
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;
use redrive_registry_testkit::{Fault, Stub, counted, framed};

#[test]
fn avro_keys_are_shown_and_matched_decoded() {
    let kafka = Kafka::shared();
    let registry = Stub::start();
    [7, 8]
        .into_iter()
        .for_each(|id| registry.has(id, r#""string""#));
    let draft = TopologyBuilder::new(kafka, 1)
        .registry(&registry.url, "")
        .key("decode", "\"json\"")
        .key("decode-key", "\"avro\"");
    let draft = draft
        .tiers(&["1s"])
        .order("guard = \"contiguous\"\nversion.json = \"/v\"\nfirst = 1\ngap-timeout = \"1h\"");
    let pipeline = draft.create(kafka).pipelines.remove(0);
    let text = draft.text(kafka);
    // `c` has two schemas, and `b` waits for version 2.
    let records = [
        (7, "b", r#"{"v":1}"#),
        (7, "b", r#"{"v":3}"#),
        (7, "c", r#"{"v":1}"#),
        (8, "c", r#"{"v":1}"#),
    ];
    let records = records
        .into_iter()
        .chain([(7, "b", "no JSON"), (7, "d", "no JSON")]);
    let records: Vec<_> = records
        .map(|(id, key, value)| (framed(id, &counted(key)), value))
        .collect();
    let records: Vec<_> = records
        .iter()
        .map(|(key, value)| (Some(key.as_slice()), Some(value.as_bytes())))
        .collect();
    kafka.produce(&draft.source_topic(), Some(0), &records);
    let _process = Binary::run(&text, 0);
    at_least(3, &draft.output_topic());
    at_least(2, pipeline.dead_letter.name.as_str());

    let versions = |code, arguments: &str| ends(&text, code, &format!("versions {arguments}"));
    eventually("`b` is held", || versions(0, "ls --held").0.contains("`b`"));
    let shown: Value = serde_json::from_str(&versions(0, "b c --output json").0).unwrap();
    let keys: Vec<_> = shown["keys"]
        .as_array()
        .unwrap()
        .iter()
        .map(|key| &key["key"])
        .collect();
    assert_eq!(keys, ["b", "c", "c"]);
    assert!(versions(1, "e").0.contains("no state found"));
    assert!(
        versions(0, "skip b --to 2 --by someone")
            .0
            .contains("skip --base64 'AAAAAAcCYg=='")
    );
    assert!(
        versions(2, "skip c --to 2 --by someone")
            .1
            .contains("2 stored keys decode to `c`")
    );

    assert!(ends(&text, 0, "dlq ls").0.contains(r#""d""#));
    for key in ["b", "base64:AAAAAAcCYg=="] {
        let found = lines(&text, 0, &format!("dlq ls --key {key}"));
        assert_eq!(
            found
                .iter()
                .map(|line| &line["decoded_key"])
                .collect::<Vec<_>>(),
            [r#""b""#]
        );
    }

    registry.fails(Fault::Status(503));
    assert!(
        ends(&text, 1, "dlq ls --key b")
            .1
            .contains("cannot decode keys")
    );
    assert!(versions(1, "b").1.contains("cannot decode keys"));
}

#[test]
fn json_and_connect_keys_are_listed_and_found_by_their_field() {
    const KEY: &str = r#"{"id":1010}"#;
    let wrapped = format!(r#"{{"schema":{{"type":"struct","fields":[]}},"payload":{KEY}}}"#);
    for (setting, value, key) in [
        ("unwrap", "'connect'", &*wrapped),
        ("decode-key", "'json'", KEY),
    ] {
        let kafka = Kafka::shared();
        let runtime = Runtime::new().unwrap();
        let server = runtime.block_on(Server::start(|_| async { answer(503, &[], b"") }));
        let draft = TopologyBuilder::new(kafka, 1)
            .http(&server.url)
            .key("decode", "'json'")
            .key(setting, value)
            .tiers(&["20m"])
            .order("while-retrying = 'park'");
        let pipeline = draft.create(kafka).pipelines.remove(0);
        let text = draft.text(kafka);
        let records = ["no JSON", "{}"].map(|value| (Some(key.as_bytes()), Some(value.as_bytes())));
        kafka.produce(&draft.source_topic(), Some(0), &records);
        let _process = Binary::run(&text, 0);
        at_least(1, pipeline.dead_letter.name.as_str());
        at_least(1, pipeline.tiers[0].topic.name.as_str());

        for command in [
            "dlq ls --key 1010",
            "pending ls --key 1010",
            "versions 1010",
            "versions ls --held",
        ] {
            let shown = ends(&text, 0, command).0;
            assert!(shown.contains(KEY) && !shown.contains("struct"), "{shown}");
        }
        ends(&text, 1, "dlq ls --key 101");
        let line = lines(&text, 0, "dlq ls").remove(0);
        assert_eq!(line["key"], key);
        assert_eq!(line["decoded_key"].as_str(), (key != KEY).then_some(KEY));
    }
}

#[test]
fn fields_of_an_avro_key_filter_and_route_retried_and_held_records_and_tombstones() {
    let kafka = Kafka::shared();
    let registry = Stub::start();
    let runtime = Runtime::new().unwrap();
    registry.has(
        1,
        r#"{"type":"record","name":"K","fields":[{"name":"id","type":"string"}]}"#,
    );
    let server = runtime.block_on(Server::start(|request| async move {
        let fails = request.body == b"raw" && request.header("redrive-attempt") == Some("1");
        answer(if fails { 503 } else { 200 }, &[], b"done")
    }));
    let routes = "routes = [{ when.prefix.key.'/id' = 'a', url = '/{key:/id}' }]";
    let draft = TopologyBuilder::new(kafka, 1)
        .http(&server.url)
        .handler_key(routes)
        .registry(&registry.url, "")
        .key("decode-key", "'avro'")
        .key("filter", "{ suffix.key.'/id' = 'b' }")
        .tiers(&["1s"])
        .order("while-retrying = 'park'");
    draft.create(kafka);
    let [key, other] = ["a b", "a c"].map(|id| framed(1, &counted(id)));
    let records = [
        (Some(&*other), None),
        (Some(&*key), Some(&b"raw"[..])),
        (Some(&*key), None),
    ];
    kafka.produce(&draft.source_topic(), Some(0), &records);
    let _process = Binary::run(&draft.text(kafka), 0);

    let outputs = format!("{:?}", at_least(2, &draft.output_topic()));
    assert!(!outputs.contains("decoded-key"), "{outputs}");
    for request in server.seen() {
        assert_eq!(request.line, "POST /a%20b HTTP/1.1");
        assert_eq!(request.header("redrive-key"), Some("AAAAAAEGYSBi"));
    }
}
