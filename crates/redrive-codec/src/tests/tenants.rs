//! The tenant of a record, from each part that can name it.

use crate::{Awaited, build_all};
use redrive_core::config::tenant::Tenant;
use redrive_core::record::position::Lane;
use redrive_core::record::{Header, HeaderName, Record};
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

use super::{record, until};
use redrive_registry_testkit::{Stub, counted, framed};

/// The tenant that a worker finds, which must be the one that the tools find in a copy.
fn tenant(keys: &str, mut record: Record) -> String {
    let registry = Stub::start();
    registry.has(
        1,
        r#"{"type":"record","name":"O","fields":[{"name":"shop","type":["null","string"]}]}"#,
    );
    let text = format!(
        "edition = 2\napp = 'a'\nkafka.bootstrap = 'k:1'\nschema-registry.urls = ['{}']\n[pipeline.p]\nsource = 's'\n\
         start = 'latest'\nhandler.passthrough = {{}}\nretry.tiers = []\n{keys}",
        registry.url
    );
    let topology = Topology::compile(&text, "f", &Process).unwrap_or_else(|told| panic!("{told}"));
    let mut codec = build_all(&topology.pipelines).unwrap().remove(0);
    let mut awaited = Awaited::default();
    record.headers.push(header("redrive-tenant", "forged"));
    let copy = record.clone();
    let mut records = [record];
    until("it is decoded", || {
        codec.decode_lane(Lane::Source, &mut records, &mut awaited) == 1
    });
    let found = Tenant::in_headers(&records[0].headers);
    assert_eq!(codec.tenant_of(&copy).as_ref(), Ok(&found), "{keys}");
    found.to_string()
}

/// Whether the topology masks the names, and the kinds of the warnings about records of the tenant
/// `acme` with these cards.
fn with_mask(key: &str, cards: &[&str]) -> (bool, Vec<&'static str>) {
    let text = format!(
        "edition = 2\napp = 'a'\nkafka.bootstrap = 'k:1'\n[pipeline.p]\nsource = 's'\nstart = 'latest'\n\
         handler.passthrough = {{}}\nretry.tiers = []\ndead-letter.mask = ['card']\n{key}"
    );
    let topology = Topology::compile(&text, "f", &Process).unwrap_or_else(|told| panic!("{told}"));
    let mut codec = build_all(&topology.pipelines).unwrap().remove(0);
    let with_card = |card: &&str| Record {
        headers: vec![header("shop", "acme")],
        ..record(format!(r#"{{"card":"{card}"}}"#).into_bytes())
    };
    let mut records: Vec<Record> = cards.iter().map(with_card).collect();
    codec.decode_lane(Lane::Source, &mut records, &mut Awaited::default());
    let kinds = codec
        .warnings()
        .take()
        .into_iter()
        .map(|warning| warning.kind);
    let limits = topology.pipelines[0].policy.tenants.as_ref().unwrap();
    (limits.are_names_masked, kinds.collect())
}

#[test]
fn a_mask_hides_names_only_if_it_covers_their_part_or_one_repeats_a_masked_field() {
    let shop = "tenants.key.header = 'shop'";
    assert_eq!(with_mask(shop, &["4111"]), (false, vec![]));
    let repeated = with_mask(shop, &["4111", "acme", "acme"]);
    assert_eq!(repeated, (false, vec!["masked-tenant"]));
    for covered in ["tenants.key.header = 'card'", "tenants.key = 'record-key'"] {
        assert_eq!(with_mask(covered, &["acme"]), (true, vec![]), "{covered}");
    }
}

fn header(name: &str, value: &'static str) -> Header {
    Header {
        name: HeaderName::new(name),
        value: Some(value.into()),
    }
}

#[test]
fn the_key_a_key_field_and_a_header_name_the_tenant_of_a_tombstone() {
    let tombstone = Record {
        key: Some(r#"{"shop":7}"#.into()),
        value: None,
        headers: vec![header("shop", "acme")],
        ..record(Vec::new())
    };
    for (keys, expected) in [
        ("tenants.key = 'record-key'", r#"{"shop":7}"#),
        ("decode-key = 'json'\ntenants.key.key = '/shop'", "7"),
        ("tenants.key.header = 'shop'", "acme"),
        ("tenants.key.header = 'other'", ""),
        ("decode = 'json'\ntenants.key.json = '/shop'", ""),
    ] {
        assert_eq!(tenant(keys, tombstone.clone()), expected, "{keys}");
    }
}

#[test]
fn a_string_or_a_whole_number_in_the_value_names_the_tenant() {
    let json = "decode = 'json'\ntenants.key.json = '/shop'";
    let avro = "decode = 'avro'\ntenants.key.avro = 'shop'";
    let debezium = format!("{json}\nunwrap = 'debezium'");
    let event = r#"{"op":"c","before":null,"after":{"shop":"acme"},"source":{"table":"orders"}}"#;
    for (keys, value, expected) in [
        (json, r#"{"shop":"a\u0063me"}"#.into(), "acme"),
        (json, r#"{"shop":42}"#.into(), "42"),
        (json, r#"{"shop":{"id":1}}"#.into(), ""),
        (json, r#"{"shop":"acme", garbage"#.into(), ""),
        (
            avro,
            framed(1, &[vec![2], counted("acme")].concat()),
            "acme",
        ),
        (avro, framed(1, &[0]), ""),
        (&debezium, event.into(), "acme"),
    ] {
        assert_eq!(tenant(keys, record(value)), expected, "{keys}");
    }
}

#[test]
fn a_debezium_delete_has_the_tenant_of_its_row() {
    let keys = "decode = 'json'\ntenants.key.json = '/shop'\nunwrap = 'debezium'";
    for (op, before, after, expected) in [
        ("d", r#"{"id":1,"shop":"acme"}"#, "null", "acme"),
        ("d", r#"{"id":1,"shop":null}"#, "null", ""),
        (
            "d",
            r#"{"shop":"__debezium_unavailable_value"}"#,
            "null",
            "",
        ),
        ("d", "null", "null", ""),
        ("u", r#"{"shop":"old"}"#, r#"{"shop":"new"}"#, "new"),
        ("u", r#"{"shop":"old"}"#, r#"{"id":1}"#, ""),
    ] {
        let event = format!(r#"{{"op":"{op}","before":{before},"after":{after},"source":{{}}}}"#);
        let record = Record {
            key: Some(r#"{"id":1}"#.into()),
            ..record(event.clone().into())
        };
        assert_eq!(tenant(keys, record), expected, "{event}");
    }
}
