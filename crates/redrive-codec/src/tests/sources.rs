//! The codec uses the topic of each record's origin.

use std::sync::Arc;

use crate::{Awaited, build_all};
use redrive_core::config::sources::{Sources, TopicList};
use redrive_core::record::Record;
use redrive_core::record::class::Reason;
use redrive_core::record::headers::Packer;
use redrive_core::record::headers::input::{self, Copied};
use redrive_core::record::position::Origin;
use redrive_core::worker::event::Delivery;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;
use serde_json::json;

use super::{Lab, record, text};
use redrive_registry_testkit::{Stub, counted, framed};

fn lab_with_sources(keys: &str, registry: &Stub) -> Lab {
    let text = format!(
        "edition = 2\napp = 'a'\nkafka.bootstrap = 'k:1'\nschema-registry = {{ urls = '{}', timeout = '1m' }}\n\
         [pipeline.p]\nsource = 'input'\nstart = 'latest'\nhandler.passthrough = {{}}\n\
         retry.tiers = []\n{keys}",
        registry.url
    );
    let topology =
        Topology::compile(&text, "f", &Process).unwrap_or_else(|errors| panic!("{errors}"));
    let mut pipelines = topology.pipelines;
    let sources = Sources::new(TopicList::default(), "");
    pipelines[0].policy.sources = Some(sources.into());
    Lab {
        codec: build_all(&pipelines).unwrap().remove(0),
        records: Vec::new(),
        awaited: Awaited::default(),
    }
}

fn copy(topic: &str, value: Option<Vec<u8>>, not_copied: Option<Reason>) -> Record {
    let blank = record(Vec::new());
    let copied = Copied {
        origin: Origin::read(&format!("{topic}/0/0")).unwrap(),
        timestamp: blank.timestamp,
        not_copied,
    };
    Record {
        key: Some("7".into()),
        value: value.map(Into::into),
        headers: copied.headers(&[], &mut Packer::default()).to_vec(),
        ..blank
    }
}

fn is_filtered(lab: &mut Lab, record: Record) -> bool {
    lab.records.push(record);
    lab.finish();
    !lab.codec.take_filtered().is_empty()
}

#[test]
fn one_schema_id_is_resolved_with_the_subject_of_each_topic() {
    let registry = Stub::start();
    registry.has(7, r#""null""#);
    let states = json!({ "type": "enum", "name": "State", "symbols": ["PAID"] });
    for (topic, schema) in [("a", json!("string")), ("b", states)] {
        let path = format!("/schemas/ids/7?subject={topic}-value");
        registry.answers(&path, json!({ "schema": schema.to_string() }));
    }
    let mut lab = lab_with_sources("decode = 'avro'\nidentity.event-id.avro = ''", &registry);
    for (topic, body, id) in [("a", counted("x"), "x"), ("b", vec![0], "PAID")] {
        let decoded = lab.read(copy(topic, Some(framed(7, &body)), None));
        assert_eq!(decoded.unwrap().event_id, text(id));
    }
}

#[test]
fn a_filter_trusts_the_origin_header_only_with_sources() {
    let registry = Stub::start();
    let keys = "decode = 'json'\nfilter.exact.topic = 's'";
    let of = |topic| copy(topic, Some("{}".into()), None);
    let mut lab = lab_with_sources(keys, &registry);
    assert!(!is_filtered(&mut lab, of("s")));
    assert!(is_filtered(&mut lab, of("t")));
    assert!(!is_filtered(&mut Lab::new(keys, &[], ""), of("t")));
}

#[test]
fn a_record_that_was_not_copied_is_filtered_only_by_its_topic_or_key() {
    let registry = Stub::start();
    for (keys, expected) in [
        ("filter.exact.json.'/state' = 'paid'", false),
        ("filter.exact.header.type = 'order'", false),
        ("filter.tombstone = true", false),
        ("filter.tombstone = false\nunwrap = 'debezium'", false),
        ("filter.exact.topic = 'b'\nunwrap = 'debezium'", true),
        ("filter.exact.key = '8'", true),
    ] {
        let mut lab = lab_with_sources(&format!("decode = 'json'\n{keys}"), &registry);
        lab.records.push(copy("a", None, Some(Reason::TooLarge)));
        assert_eq!(lab.turn(), [None], "{keys}");
        assert_eq!(!lab.codec.take_filtered().is_empty(), expected, "{keys}");
    }
}

#[test]
fn a_handler_gets_the_table_of_a_tombstones_topic_and_not_its_position() {
    let mut lab = lab_with_sources("decode = 'json'\nunwrap = 'debezium'", &Stub::start());
    let mut delivery = Delivery::builder().origin("db.public.orders", 0, 0).build();
    let envelope = Arc::make_mut(&mut delivery.envelope);
    envelope.value = None;
    input::set_position(envelope, Origin::read("input/0/5").unwrap());
    lab.codec
        .prepare_call(&mut delivery, &mut Awaited::default())
        .unwrap();
    let headers = delivery.envelope.foreign.iter();
    let values: Vec<_> = headers.flat_map(|header| header.value.clone()).collect();
    assert_eq!(values, ["delete", "orders", "public"]);
}
