//! Commands warn when their results are incomplete or unreliable.

use std::thread;

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use serde_json::json;

use super::incident::{Incident, NONE_FAILS, assert_contains, ends};
use crate::process::eventually;
use crate::support::{BROKER_TIMEOUT, Kafka};

/// Writes to partition 0 of each topic, and leaves the transaction open.
pub(crate) fn open_transaction(topics: &[&str]) -> ThreadedProducer<DefaultProducerContext> {
    let kafka = Kafka::shared();
    let mut config = Kafka::shared().config();
    config
        .set("transactional.id", kafka.name("open"))
        .set("transaction.timeout.ms", "600000");
    let writer: ThreadedProducer<_> = config.create().unwrap();
    writer.init_transactions(BROKER_TIMEOUT).unwrap();
    writer.begin_transaction().unwrap();
    for topic in topics {
        writer
            .send(
                BaseRecord::to(topic)
                    .partition(0)
                    .key("open")
                    .payload("open"),
            )
            .unwrap();
    }
    writer.flush(BROKER_TIMEOUT).unwrap();
    writer
}

#[test]
fn every_command_that_stops_at_an_open_transaction_names_the_partition() {
    let incident = Incident::begin(1, |draft| {
        draft.tiers(&["20m"]).order("while-retrying = 'park'")
    });
    incident.send_dead_letters(1);
    let pipeline = &incident.fixture.pipeline;
    let case = incident.case(0, 1);
    let [dead, cases, tier, state] = [
        &pipeline.dead_letter,
        &pipeline.cases,
        &pipeline.tiers[0].topic,
        &pipeline.state,
    ]
    .map(|topic| topic.name.as_str());
    let jobs = incident.fixture.topology.jobs.name.as_str();
    let job = serde_json::json!({ "id": "slow", "pipeline": pipeline.name }).to_string();
    Kafka::shared().produce(jobs, None, &[(Some(b"job/slow"), Some(job.as_bytes()))]);
    let writer = open_transaction(&[dead, cases, tier, state, jobs]);
    let counted = incident.fixture.text.replace(
        "while-retrying = 'park'",
        "guard = 'contiguous'\nversion = { header = 'rev' }\ngap-timeout = '1h'",
    );
    let commands = [
        (0, "dlq ls".to_owned(), vec![dead, cases]),
        (0, "dlq groups".to_owned(), vec![dead, cases]),
        (0, "dlq export".to_owned(), vec![dead, cases]),
        (0, "dlq replay --all".to_owned(), vec![dead, cases]),
        (0, "dlq claim --all".to_owned(), vec![dead, cases]),
        (0, format!("dlq show {case}"), vec![dead, cases]),
        (
            1,
            format!("dlq show {}", incident.case(1, 1)),
            vec![dead, cases],
        ),
        (0, "dlq jobs ls".to_owned(), vec![jobs]),
        (0, "dlq jobs rate slow 5/s".to_owned(), vec![jobs]),
        (0, "pending ls".to_owned(), vec![tier, state]),
        (0, "versions ls --held".to_owned(), vec![state]),
        (2, "versions skip nobody --to 9".to_owned(), vec![state]),
        (1, "trace nobody".to_owned(), vec![tier, state, dead]),
    ];
    // Each waits a second for the transaction on each topic.
    thread::scope(|scope| {
        for (code, command, topics) in &commands {
            let text = if command.contains("skip") {
                &counted
            } else {
                &incident.fixture.text
            };
            scope.spawn(move || {
                let (_, stderr) = ends(text, *code, command);
                let names = |topic: String| {
                    stderr
                        .lines()
                        .any(|line| line.contains("incomplete") && line.contains(&topic))
                };
                assert!(
                    topics.iter().all(|topic| names(format!("`{topic}/0`"))),
                    "{command}: {stderr}"
                );
            });
        }
    });
    writer.abort_transaction(BROKER_TIMEOUT).unwrap();
}

#[test]
fn cases_from_before_the_cases_topic_was_recreated_are_reported_and_replayed_only_with_a_flag() {
    let mut incident = Incident::begin(1, |draft| draft);
    incident.send_dead_letters(1);
    incident.run(0, "dlq close --all --as compensated --note refunded --yes");
    assert!(!incident.run(0, "dlq ls --state any").contains("history"));

    let cases = incident.fixture.pipeline.cases.name.to_string();
    incident.restart_after(|draft| {
        Kafka::shared().delete(&cases);
        draft.apply(Kafka::shared());
    });
    assert_contains(
        &incident.run(0, "dlq ls"),
        &[
            "open (history lost)",
            &format!("`{cases}/0` has no history"),
            "recreated",
        ],
    );
    assert_contains(
        &incident.run(1, "dlq replay --all --ticket OPS-1 --yes"),
        &["--ignore-lost-history"],
    );

    // Neither a newer case nor a later step of the old one hides the loss.
    incident.send(1);
    eventually("the new record is dead", || {
        incident.lines(0, "dlq ls").len() == 2
    });
    incident.run(0, &format!("dlq claim {} --yes", incident.case(0, 1)));
    let preview = incident.json(0, "dlq replay --all");
    assert_eq!(
        json!([preview["to_send"], preview["left_out"]]),
        json!([1, { "history-lost": 1 }])
    );
    assert!(
        preview["warnings"]
            .as_array()
            .unwrap()
            .iter()
            .any(|warning| warning["kind"] == "history-lost")
    );

    incident.set_failures(NONE_FAILS);
    let job = incident.json(
        0,
        "dlq replay --all --ignore-lost-history --ticket OPS-1 --yes",
    );
    assert_eq!(job["results"], json!({ "recovered": 2 }));
    assert!(!incident.run(0, "dlq ls --state any").contains("history"));
}

#[test]
fn retention_is_named_as_the_cause_when_a_dead_letter_has_outlived_its_case() {
    let incident = Incident::begin(1, |draft| draft);
    incident.send_dead_letters(1);
    let letter = incident.fixture.dead_letters().remove(0);
    let topic = incident.fixture.pipeline.dead_letter.name.as_str();
    let headers = letter
        .headers
        .iter()
        .fold(OwnedHeaders::new(), |all, (key, value)| {
            all.insert(Header {
                key,
                value: value.as_deref(),
            })
        });
    // Retention does not delete the old copy, because its segment also has a recent record.
    let old = BaseRecord::<(), _>::to(topic)
        .partition(0)
        .payload("old")
        .headers(headers)
        .timestamp(1_000);
    let writer: ThreadedProducer<DefaultProducerContext> =
        Kafka::shared().config().create().unwrap();
    writer.send(old).unwrap();
    writer.flush(BROKER_TIMEOUT).unwrap();
    let listed = incident.run(0, "dlq export");
    assert_contains(
        &listed,
        &["has no history", "older than the topic's retention"],
    );
    assert!(!listed.contains("recreated"), "{listed}");
}
