//! Export, import and replay preserve every byte, and masked values are never shown.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::incident::{Incident, NONE_FAILS, assert_contains, file};
use crate::binary::Binary;
use crate::control::{audits, redrive};
use crate::dead_letter_bytes::{cases, foreign, foreign_of, payload, record_of};
use crate::fixture::origin_of;
use crate::process::eventually;
use crate::produce::{RawRecord, produce_raw};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

#[test]
fn every_vector_is_unchanged_after_export_import_and_replay() {
    let exporter = Incident::begin(1, |draft| draft);
    let importer = Incident::begin(2, |draft| draft);
    let cases = cases();
    for (_, record) in &cases {
        produce_raw(Kafka::shared(), exporter.fixture.source(), 0, record);
    }
    exporter.await_dead_letters(cases.len());
    let ndjson = |lines: Vec<Value>| {
        file(
            &lines
                .iter()
                .map(|line| format!("{line}\n"))
                .collect::<String>(),
        )
    };
    let hidden = ndjson(exporter.lines(0, "dlq export"));
    assert_contains(
        &importer.run(2, &format!("dlq import {} --yes", hidden.path().display())),
        &["line 1", "--show-values"],
    );

    // The second line has 2.6 MB of hexadecimal noise, which no codec fits into a topic of 1 MB.
    let noise: String = (0..40_000u32)
        .map(|number| format!("{:x}", Sha256::digest(number.to_be_bytes())))
        .collect();
    let mut lines = exporter.lines(0, "dlq export --show-values");
    lines[1]["value"] = noise.into();
    let large = ndjson(lines);
    for yes in ["", " --yes"] {
        let refusal = importer.run(2, &format!("dlq import {}{yes}", large.path().display()));
        assert_contains(&refusal, &["line 2 is too large", "max.message.bytes"]);
    }

    let misspelt = exporter.json(0, "dlq export --show-values").to_string();
    let misspelt = file(&misspelt.replace("redrive-first-class", "redrive-frist-class"));
    for yes in ["", " --yes"] {
        let refusal = importer.run(2, &format!("dlq import {}{yes}", misspelt.path().display()));
        assert_contains(&refusal, &["line 1", "`redrive-frist-class`"]);
    }

    let exported = ndjson(exporter.lines(0, "dlq export --show-values"));
    let import = format!("dlq import {}", exported.path().display());
    assert_eq!(importer.json(0, &import)["sent"], cases.len());
    assert!(importer.fixture.dead_letters().is_empty());
    assert_eq!(
        importer.json(0, &format!("{import} --yes"))["results"],
        json!({ "imported": cases.len() })
    );
    assert_eq!(
        importer.json(0, &format!("{import} --yes"))["left_out"],
        json!({ "there-already": cases.len() })
    );

    importer.set_failures(NONE_FAILS);
    // No client can send a header name that is not UTF-8. That record stays a dead letter with a
    // reference to its source.
    assert_eq!(
        importer.json(0, "dlq replay --all --send-overtaken --ticket OPS-1 --yes")["left_out"],
        json!({ "bad-header-name": 1 })
    );
    let outputs = importer.fixture.outputs();
    assert_eq!(outputs.len(), cases.len() - 1);
    for (offset, (name, record)) in cases
        .iter()
        .enumerate()
        .filter(|(_, (name, _))| name != "header_name_not_utf8")
    {
        let id = format!("{}/0/{offset}", exporter.fixture.pipeline.source);
        let output = outputs
            .iter()
            .find(|found| origin_of(&found.text("redrive-event-id")) == id)
            .expect(name);
        assert_eq!(
            (&output.key, &output.value, foreign(output)),
            (&record.key, &record.value, foreign_of(record)),
            "{name}"
        );
    }
}

#[test]
fn the_dead_letters_of_other_systems_are_read_imported_and_replayed() {
    let kafka = Kafka::shared();
    let vectors: Value = serde_json::from_str(include_str!("../../vectors/foreign.json")).unwrap();
    let mut systems = BTreeSet::new();
    let is_first = |case: &&Value| {
        case["expect"]["has_payload"] == true
            && systems.insert(case["system"].as_str().unwrap().to_owned())
    };
    let firsts: Vec<&Value> = vectors["cases"]
        .as_array()
        .unwrap()
        .iter()
        .filter(is_first)
        .collect();
    assert_eq!(firsts.len(), 8);
    for case in firsts {
        let incident = Incident::begin(1, |draft| draft);
        let system = case["system"].as_str().unwrap();
        let expect = &case["expect"];
        let topic = kafka.topic("foreign", 1);
        let record = RawRecord {
            timestamp: crate::handler::now(),
            ..record_of(case)
        };
        produce_raw(kafka, &topic, 0, &record);
        let line = incident.json(0, &format!("dlq ls --topic {topic}"));
        assert_eq!(
            (&line["class"], &line["reason"]),
            (&expect["class"], &expect["reason"]),
            "{system}"
        );
        assert_eq!(
            line["case"],
            format!("{}#1", expect["origin"].as_str().unwrap())
        );
        assert_eq!(
            incident.json(0, &format!("dlq groups --topic {topic} --as {system}"))["total"],
            1
        );

        incident.set_failures(NONE_FAILS);
        incident.run(0, &format!("dlq import-from {topic} --as {system} --yes"));
        assert_eq!(incident.json(0, "dlq ls")["reason"], expect["reason"]);
        incident.run(
            0,
            "dlq replay --all --verified --send-overtaken --ticket OPS-1 --expect recovered=1 --yes",
        );
        let output = incident.fixture.outputs().remove(0);
        let own = expect["own_headers"].as_array().unwrap().iter();
        let own: Vec<_> = own
            .map(|pair| (pair[0].as_str().unwrap().to_owned(), payload(&pair[1])))
            .collect();
        assert_eq!(
            (&output.key, &output.value, foreign(&output)),
            (&record.key, &record.value, own),
            "{system}"
        );
    }
}

#[test]
fn masked_values_appear_in_no_output_log_or_audit_record() {
    const SECRETS: [&str; 2] = ["4111222233334444", "open-sesame"];
    let kafka = Kafka::shared();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let quotes = |_, value| {
        crate::handler::text_response(axum::http::StatusCode::SERVICE_UNAVAILABLE, value)
    };
    let handler = runtime
        .block_on(crate::handler::HttpHandler::start("/work", quotes))
        .unwrap();
    let draft = TopologyBuilder::new(kafka, 1)
        .http(&handler.url)
        .tiers(&["100ms"])
        .key("dead-letter.mask", r#"["/card", "token"]"#);
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let pipeline = &topology.pipelines[0];
    let value = json!({ "card": SECRETS[0], "town": "Ulm" })
        .to_string()
        .into_bytes();
    let headers = vec![(b"Token".to_vec(), Some(SECRETS[1].into()))];
    let record = RawRecord {
        timestamp: crate::handler::now(),
        key: Some(b"k".to_vec()),
        value: Some(value),
        headers,
    };
    produce_raw(kafka, pipeline.source.as_str(), 0, &record);
    let (process, log) = Binary::run_captured_with(&text, 0, "trace", &[]);
    let dead = || kafka.read(pipeline.dead_letter.name.as_str());
    eventually("the record is a dead letter", || dead().len() == 1);
    assert_contains(&dead()[0].text("redrive-detail"), &["***", "Ulm"]);
    assert_eq!(
        dead()[0].value,
        record.value,
        "the dead letter itself is not masked"
    );

    let origin = format!("{}/0/0", pipeline.source);
    let header = format!("--header Token={}", SECRETS[1]);
    let run = |command: &str| {
        let (_, stdout, stderr) = redrive(&text, &command.split(' ').collect::<Vec<_>>());
        assert!(!stdout.is_empty(), "{command}: {stderr}");
        stdout + &stderr
    };
    let (code, _, refused) = redrive(
        &text,
        &format!("dlq replay {header} --ticket OPS-1 --yes")
            .split(' ')
            .collect::<Vec<_>>(),
    );
    assert_eq!(code, Some(2), "{refused}");
    let mut printed = refused + &run(&format!("dlq claim {header} --yes"));
    printed += &run("dlq replay --all --ticket OPS-1 --replay-id masked --yes");
    let show = format!("dlq show {origin}#2");
    for command in [
        "dlq ls --show-values",
        "dlq groups",
        "dlq export --show-values",
        &format!("{show} --show-values"),
        "dlq jobs ls",
        "dlq jobs show masked",
        &format!("trace {origin}"),
    ] {
        printed += &(run(command) + &run(&format!("{command} --output json")));
    }
    assert_eq!(process.end().code(), Some(0));
    assert_contains(&run(&format!("{show} --unmask")), &SECRETS);
    let audit = json!(audits(kafka, &topology, pipeline)).to_string();
    assert_contains(&audit, &["unmask", "Token=***"]);
    for (place, text) in [
        ("the output", printed),
        ("the log", log.contents()),
        ("the audit", audit),
    ] {
        assert!(
            SECRETS.iter().all(|secret| !text.contains(secret)),
            "{place}:\n{text}"
        );
    }
}
