//! The verdicts of `redrive trace`.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redrive_core::record::class::Class;
use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_kafka::reader::scan::Scan;
use redrive_ops::client::PipelineClient;
use redrive_ops::search::{self, TraceRequest, TraceSubject, Verdict};
use serde_json::Value;

use super::incident::{Incident, NONE_FAILS, assert_contains, lines};
use crate::fixture::origin_of;
use crate::process::eventually;
use crate::support::Kafka;

/// By value, the outcomes of the handler's calls.
static JOURNAL: Mutex<BTreeMap<String, Vec<Option<Class>>>> = Mutex::new(BTreeMap::new());

fn fails_at_random(value: &str) -> Option<Class> {
    let mut journal = JOURNAL.lock().unwrap();
    let mut hasher = DefaultHasher::new();
    let calls = journal.entry(value.to_owned()).or_default();
    (value, calls.len()).hash(&mut hasher);
    let outcome = match hasher.finish() % 10 {
        0 => Some(Class::Permanent),
        1..=3 => Some(Class::Transient),
        _ => None,
    };
    calls.push(outcome);
    outcome
}

fn send(incident: &Incident, key: &str, values: &[impl AsRef<str>]) {
    let records = values
        .iter()
        .map(|value| (Some(key.as_bytes()), Some(value.as_ref().as_bytes())));
    let source = incident.fixture.source();
    Kafka::shared().produce(source, None, &Vec::from_iter(records));
}

/// The verdicts and their details, by source offset.
fn verdicts(topology: &str, arguments: &str) -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let lines = lines(topology, 0, &format!("trace {arguments}"));
    let verdicts = lines
        .iter()
        .filter_map(|line| text(&line["verdict"]).zip(text(&line["verdict_detail"])));
    verdicts.collect()
}

fn words(topology: &str, arguments: &str) -> Vec<String> {
    let verdicts = verdicts(topology, arguments).into_iter();
    verdicts.map(|(word, _)| word).collect()
}

fn without_output(topology: &str) -> String {
    let kept = topology
        .lines()
        .filter(|line| !line.starts_with("output ="));
    Vec::from_iter(kept).join("\n")
}

#[test]
fn every_verdict_agrees_with_the_handlers_journal() {
    let mut incident = Incident::begin(1, |draft| {
        draft.tiers(&["100ms", "30m"]).order("guard = 'none'")
    });
    incident.set_failures(fails_at_random);
    let values: Vec<_> = (0..1_000).map(|number| format!("order-{number}")).collect();
    send(&incident, "k", &values);
    let verdict = |value| match JOURNAL.lock().unwrap().get(value)?[..] {
        [.., None] => Some("succeeded"),
        [.., Some(Class::Permanent)] => Some("dead"),
        [_, _] => Some("waiting"),
        _ => None,
    };
    eventually("no call is due", || {
        values.iter().all(|value| verdict(value).is_some())
    });
    let expected: Vec<_> = values.iter().filter_map(verdict).collect();
    for word in ["succeeded", "dead", "waiting"] {
        assert!(expected.contains(&word), "{word}");
    }

    let text = incident.fixture.text.clone();
    let no_tiers = text.replace("\"100ms\", \"30m\"", "");
    let pipeline = incident.fixture.pipeline.clone();
    let source = &pipeline.source;
    incident.restart_after(|_| {
        for topology in [&text, &without_output(&text), &no_tiers] {
            assert_eq!(words(topology, "--key k --limit 1000"), expected);
        }
        assert_eq!(words(&text, "--key k"), expected[980..]);
        let id = format!("{source}/0/7");
        assert_eq!(words(&text, &id), [expected[7]]);
        let topics = [
            pipeline.output().unwrap(),
            &pipeline.dead_letter.name,
            &pipeline.tiers[0].topic.name,
        ];
        let written = topics
            .into_iter()
            .flat_map(|topic| Kafka::shared().read(topic.as_str()));
        let operation = written
            .map(|found| found.text("redrive-operation-id"))
            .find(|operation| origin_of(operation) == id)
            .unwrap();
        assert_eq!(
            words(&text, &format!("--operation-id {operation}")),
            [expected[7]]
        );

        Kafka::shared().produce(source.as_str(), None, &[(Some(b"new"), Some(b"new"))]);
        assert_eq!(words(&text, "--key new"), ["not-yet-handled"]);
        let waiting = expected
            .iter()
            .position(|verdict| *verdict == "waiting")
            .unwrap();
        let id = format!("{source}/0/{waiting}");
        assert_eq!(words(&text, &format!("{id} --since 0s")), ["waiting"]);

        // Without the evidence, no verdict is guessed.
        let kafka = Kafka::shared();
        for topic in [&pipeline.tiers[1].topic.name, &pipeline.cases.name] {
            let end = kafka.read(topic.as_str()).pop().unwrap().offset + 1;
            kafka.delete_before(topic.as_str(), 0, end);
        }
        let known = |word: &&'static str| {
            if *word == "succeeded" {
                *word
            } else {
                "unknown"
            }
        };
        let expected: Vec<_> = expected.iter().map(known).collect();
        assert_eq!(words(&text, "--key k --limit 1000"), expected);
    });
}

#[test]
fn a_verdict_follows_a_record_through_holds_requests_and_replays() {
    let incident = Incident::begin(1, |draft| {
        draft
            .tiers(&["30m"])
            .order("guard = 'latest'\nversion = 'offset'\nwhile-retrying = 'park'\n")
            .key("decode", "'json'")
            .key("filter.not.exact.json.'/test'", "true")
    });
    let text = without_output(&incident.fixture.text);
    let source = &incident.fixture.pipeline.source;
    let await_words = |text: &str, expected: &[&str]| {
        eventually(&expected.join(", "), || words(text, "--key k") == expected);
    };
    incident.set_failures(|value| (value == "2").then_some(Class::Transient));
    send(&incident, "k", &[r#"{"test":true}"#, "1", "2", "3"]);
    await_words(&text, &["dropped", "succeeded", "waiting", "held"]);
    assert_contains(
        &incident.run(0, "trace --key k"),
        &[
            "verdict: dropped by the filter",
            &format!("verdict: held behind {source}/0/2"),
            "next: redrive pending ls --key=k",
        ],
    );

    incident.run(0, "pending cancel --all --ticket OPS-1 --yes");
    await_words(
        &incident.fixture.text,
        &["dropped", "succeeded", "dead", "succeeded"],
    );
    let (word, detail) = verdicts(&text, "--key k").remove(3);
    assert_eq!(word, "unknown");
    assert_contains(&detail, &["it succeeded, or the guard dropped it"]);

    incident.set_failures(|_| Some(Class::Permanent));
    send(&incident, "j", &["4"]);
    incident.await_dead_letters(2);
    incident.set_failures(NONE_FAILS);
    incident.run(0, "dlq replay --key j --ticket OPS-2 --yes");
    assert_eq!(verdicts(&text, "--key j")[0].1, "succeeded in a replay");
}

#[test]
fn the_output_of_a_repeated_event_is_not_that_of_its_dead_letter() {
    let incident = Incident::begin(1, |draft| {
        draft
            .key("decode", "'json'")
            .key("identity.event-id.json", "'/id'")
    });
    incident.set_failures(|value| value.contains("bad").then_some(Class::Permanent));
    send(&incident, "k", &[r#"{"id":"e","bad":1}"#, r#"{"id":"e"}"#]);
    incident.await_dead_letters(1);
    eventually("the repeat is handled", || {
        words(&incident.fixture.text, "e") == ["dead", "succeeded"]
    });
    let first = format!("{}/0/0", incident.fixture.pipeline.source);
    assert_eq!(words(&incident.fixture.text, &first), ["dead"]);
}

#[test]
fn a_search_that_is_cancelled_or_out_of_time_gives_no_wrong_verdict() {
    let incident = Incident::begin(1, |draft| draft);
    incident.send_dead_letters(1);
    let search = |scan: Scan| {
        let now = Now {
            wall: Timestamp::from_millis(crate::handler::now()),
            mono: Monotonic::default(),
        };
        let client = PipelineClient::open(
            &incident.fixture.topology,
            &incident.fixture.pipeline,
            Arc::new(move || now),
        );
        let client = client.unwrap();
        client.set_scan(scan);
        search::trace(
            &client,
            &TraceRequest {
                tenant: None,
                source_topic: None,
                subject: TraceSubject::Any("order-0".to_owned()),
                since: None,
                limit: 5,
            },
        )
    };
    assert_eq!(
        search(Scan::default()).unwrap().records[0].verdict,
        Verdict::Dead
    );

    let late = search(Scan::default().limited_to(Duration::ZERO)).unwrap();
    let incomplete = Vec::from_iter(late.coverage.incomplete().map(|topic| topic.topic.as_str()));
    let pipeline = &incident.fixture.pipeline;
    assert_eq!(
        incomplete,
        [
            pipeline.source.as_str(),
            pipeline.state.name.as_str(),
            pipeline.dead_letter.name.as_str()
        ]
    );

    let cancelled = Scan::default();
    cancelled.cancel();
    assert_eq!(
        search(cancelled).unwrap_err().to_string(),
        "the scan was cancelled"
    );

    // The dead letter topic is the only evidence against a success.
    let other = incident
        .fixture
        .text
        .replace(".topics]\n", ".topics]\nnames.dlq = 'missing'\n");
    assert_eq!(words(&other, "--key order-0"), ["unknown"]);
}
