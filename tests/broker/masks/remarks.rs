//! Malformed records, and notes and tickets that quote a masked field.

use rdkafka::message::{Header, OwnedHeaders};
use serde_json::{Value, json};

use crate::admin_api::AdminPort;
use crate::binary::Binary;
use crate::control::redrive;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const MASK: &str = "['/customer/email']";

#[test]
fn no_role_reads_a_masked_field_in_a_malformed_record_a_note_or_a_ticket() {
    let kafka = Kafka::shared();
    let port = AdminPort::new();
    let names = ["ada", "bob", "eve", "joe"].map(|name| format!("{name}@wqxz.example"));
    let mut draft = port.add_to(TopologyBuilder::new(kafka, 1).tiers(&["30m"]));
    for name in &names {
        draft = draft.fail(name, None, "permanent");
    }
    let draft = draft.key("dead-letter.mask", MASK);
    let pipeline = draft.create(kafka).pipelines[0].clone();
    let text = draft.text(kafka);
    let mut values = names
        .clone()
        .map(|name| json!({ "customer": { "email": name } }).to_string());
    values[0] = values[0].replace("}}", ",}}");
    let records = names.iter().zip(&values).map(|(name, value)| {
        let from = Header {
            key: "from",
            value: Some(name),
        };
        let headers = OwnedHeaders::new().insert(from);
        (Some(name.as_bytes()), Some(value.as_bytes()), headers)
    });
    kafka.produce_with_headers(pipeline.source.as_str(), None, records);
    let (_worker, log) = Binary::run_captured_with(&text, 0, "info", &[]);
    eventually("all are dead letters", || {
        kafka.count(pipeline.dead_letter.name.as_str()) == names.len()
    });
    let cases = [0, 1, 2, 3].map(|offset| format!("{}/0/{offset}#1", pipeline.source));
    let close = |text: &str, cases: &[String], note: &str, ticket: &str| {
        let mut words = vec!["dlq", "close", "--as", "wont-fix", "--yes"];
        words.extend(["--note", note, "--ticket", ticket]);
        words.extend(cases.iter().map(String::as_str));
        let (code, stdout, stderr) = redrive(text, &words);
        assert_eq!(code, Some(0), "{stdout}{stderr}");
    };
    close(
        &text,
        &cases[..3],
        &format!("asked {}, {}", names[0], names[1]),
        "T-1",
    );
    // This note is older than the mask.
    let unmasked = text.replace(MASK, "[]");
    close(
        &unmasked,
        &cases[3..],
        &format!("called {}", names[3]),
        &names[3],
    );

    let post = |user, route: &str, body: Value| {
        let request = format!("POST /api/v1/pipelines/{}/{route}", pipeline.name);
        let (status, body) = port.call(user, &request, &body);
        let body = body.to_string();
        assert!(status == 200 && !body.contains("wqxz"), "{route}: {body}");
        body
    };
    for (user, values) in [("vic", false), ("olga", true)] {
        let all = json!({ "filter": { "state": "any" }, "values": values });
        assert!(post(user, "dead-letters/list", all).contains(&cases[0]));
        let shown = cases.iter().map(|case| {
            let (origin, _) = case.split_once('#').unwrap();
            post(user, "search", json!({ "origin": origin }));
            post(
                user,
                "dead-letters/show",
                json!({ "case": case, "values": values }),
            )
        });
        let shown = Vec::from_iter(shown);
        assert!(shown[2].contains("asked ***, ***") && shown[3].contains("called ***"));
        assert!(post(user, "audit/list", json!({})).contains("called ***"));
    }
    let (_, export, _) = redrive(&text, &["dlq", "export", "--state", "any", "--show-values"]);
    assert!(
        export.contains(&cases[0]) && !export.contains("wqxz"),
        "{export}"
    );
    assert!(!log.contents().contains("called"), "{}", log.contents());
}
