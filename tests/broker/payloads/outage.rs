//! During a schema registry outage tasks wait, and no record fails because of it.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use crate::control::redrive;
use redrive_core::record::position::Lane;

use super::at_least;
use crate::binary::Binary;
use crate::dead_letters::incident::ends;
use crate::expired_offsets::committed_of;
use crate::probe::Probes;
use crate::process::eventually;
use crate::size::{either, is_full};
use crate::stopwatch::Stopwatch;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;
use redrive_registry_testkit::{Fault, Stub, counted, framed, long};

const SCHEMA: &str = r#"{"type":"record","name":"R","fields":[{"name":"id","type":"string"},{"name":"rev","type":"long"}]}"#;

fn send(draft: &TopologyBuilder, records: impl IntoIterator<Item = (u32, String, i64)>) {
    let all: Vec<_> = records
        .into_iter()
        .map(|(id, key, rev)| (framed(id, &[counted(&key), long(rev)].concat()), key))
        .collect();
    let records: Vec<_> = all
        .iter()
        .map(|(value, key)| (Some(key.as_bytes()), Some(value.as_slice())))
        .collect();
    Kafka::shared().produce(&draft.source_topic(), None, &records);
}

#[test]
fn records_with_uncached_schemas_survive_a_registry_outage_and_a_restart() {
    const RECORDS: u32 = 10_000;
    let kafka = Kafka::shared();
    let registry = Stub::start();
    let probes = Probes::on_free_port();
    (0..20).for_each(|id| registry.has(id, SCHEMA));
    registry.fails(Fault::Status(503));
    let draft = TopologyBuilder::new(kafka, 4).registry(
        &registry.url,
        "timeout = \"2s\"\nunknown-schema-after = \"1s\"",
    );
    let draft = draft
        .key("decode", "\"avro\"")
        .order("guard = \"latest\"\nversion.avro = \"rev\"")
        .listen(probes.address());
    let pipeline = draft.create(kafka).pipelines.remove(0);
    let text = draft.text(kafka);
    send(
        &draft,
        (0..RECORDS).map(|number| (number % 20, number.to_string(), 1)),
    );
    let waits = || {
        eventually("/ready reports the wait for the registry", || {
            probes.responds_with("/ready", 200, "wait for the schema registry")
        })
    };
    let process = Binary::run(&text, 0);
    waits();
    assert_eq!(process.end().code(), Some(0));
    let _process = Binary::run(&text, 0);
    waits();
    eventually("status reports the wait for schemas", || {
        redrive(&text, &["status", "--verbose"])
            .1
            .contains("wait for schemas")
    });
    for fault in Fault::OUTAGES {
        registry.fails(fault);
        let before = registry.seen().len();
        eventually("a request meets the fault", || {
            registry.seen().len() > before
        });
        sleep(Duration::from_secs(either(0, 10)));
    }
    eventually("the time counts as blocked", || {
        let metrics = probes.ask("/metrics").unwrap().text;
        let mut blocked = metrics.lines().filter(|line| {
            line.starts_with("redrive_blocked_seconds_total") && line.contains("registry")
        });
        blocked.any(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap() > 3.0)
    });
    assert_eq!(kafka.read(&draft.output_topic()), []);

    registry.recover();
    let healed = Stopwatch::start();
    let outputs = at_least(RECORDS.try_into().unwrap(), &draft.output_topic());
    println!(
        "all were handled {:.1} s after the outage",
        healed.seconds()
    );
    if is_full() {
        assert!(healed.seconds() <= 10.0);
    }
    assert_eq!(
        outputs
            .iter()
            .map(|found| &found.key)
            .collect::<BTreeSet<_>>()
            .len(),
        outputs.len()
    );
    assert_eq!(kafka.read(pipeline.dead_letter.name.as_str()), []);
    eventually("/ready no longer reports the registry", || {
        !probes.responds_with("/ready", 200, "registry")
    });
    ends(&text, 0, "versions verify");
}

#[test]
fn a_gap_does_not_time_out_while_its_record_waits_for_a_schema_and_held_records_wait_too() {
    let kafka = Kafka::shared();
    let registry = Stub::start();
    let probes = Probes::on_free_port();
    [1, 2].into_iter().for_each(|id| registry.has(id, SCHEMA));
    let draft = TopologyBuilder::new(kafka, 1)
        .registry(&registry.url, "")
        .tiers(&["1s"])
        .key("decode", "\"avro\"")
        .listen(probes.address());
    let draft = draft
        .order("guard = \"contiguous\"\nversion.avro = \"rev\"\nfirst = 1\ngap-timeout = \"6s\"");
    let pipeline = draft.create(kafka).pipelines.remove(0);
    let text = draft
        .text(kafka)
        .replace("passthrough = {", "passthrough = { body = \"json\",");
    let process = Binary::run(&text, 0);
    send(&draft, [(2, "a".to_owned(), 2), (3, "a".to_owned(), 1)]);
    eventually("the second is held", || {
        committed_of(kafka, &pipeline, Lane::Source) == 1
    });
    sleep(Duration::from_secs(8));
    assert_eq!(process.end().code(), Some(0));

    // The next process can fetch the first record's schema. It must fetch the held record's schema
    // when that record is released.
    registry.has(3, SCHEMA);
    registry.answers("/schemas/ids/2", serde_json::json!({}));
    let _process = Binary::run(&text, 0);
    at_least(1, &draft.output_topic());
    eventually("the held record waits for its schema", || {
        probes.responds_with("/ready", 200, "cannot fetch schema `2`")
    });
    registry.has(2, SCHEMA);
    let values: Vec<_> = at_least(2, &draft.output_topic())
        .into_iter()
        .filter_map(|found| found.value)
        .collect();
    assert_eq!(values, [br#"{"id":"a","rev":1}"#, br#"{"id":"a","rev":2}"#]);
    assert_eq!(kafka.read(pipeline.dead_letter.name.as_str()), []);
    assert_eq!(kafka.read(pipeline.tiers[0].topic.name.as_str()), []);
}
