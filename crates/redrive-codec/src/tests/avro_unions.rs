//! Avro unions of several records, whose branch the plain JSON does not show.

use crate::avro::Schema;

use super::unwrap::deliver;
use super::{Lab, record};
use redrive_registry_testkit::{Stub, framed};

const EVENT: &str = r#"{"type":"record","name":"Event","namespace":"shop","fields":[{"name":"is","type":["null",
    {"type":"record","name":"Paid","fields":[{"name":"id","type":"int"}]},
    {"type":"record","name":"Shipped","fields":[{"name":"id","type":"int"},{"name":"by","type":["null","int"]}]},
    {"type":"record","name":"Cancelled","fields":[{"name":"id","type":"int"}]}]}]}"#;

fn written(json: &str) -> Result<Vec<u8>, String> {
    let mut avro = Vec::new();
    let result = Schema::parse(EVENT, &[])
        .unwrap()
        .write(json.as_bytes(), &mut avro);
    result.map(|()| avro).map_err(|unfit| unfit.to_string())
}

fn lab(registry: &Stub, keys: &str) -> Lab {
    registry.has(1, EVENT);
    let keys =
        format!("decode = 'avro'\noutput = 'o'\nencode = 'avro'\nencode-schema.id = 1\n{keys}");
    Lab::of_worker(&keys, registry)
}

fn body(lab: &mut Lab, avro: &[u8]) -> String {
    let (delivery, _) = deliver(lab, record(framed(1, avro)));
    String::from_utf8(delivery.body().unwrap().to_vec()).unwrap()
}

#[test]
fn an_output_that_fits_several_records_is_refused() {
    let refusal = written(r#"{"is":{"id":1}}"#).unwrap_err();
    for part in ["`is`", "`@type`", "`shop.Paid`", "`shop.Shipped`"] {
        assert!(refusal.contains(part), "{refusal}");
    }
    assert_eq!(written(r#"{"is":{"id":1,"by":null}}"#), Ok(vec![4, 2, 0]));
}

#[test]
fn an_output_selects_its_record_by_the_full_or_the_short_name() {
    for name in ["shop.Cancelled", "Cancelled"] {
        let json = format!(r#"{{"is":{{"id":1,"@type":"{name}"}}}}"#);
        assert_eq!(written(&json), Ok(vec![6, 2]), "{name}");
    }
    for json in [
        r#"{"is":{"@type":"Refunded","id":1}}"#,
        r#"{"is":{"@type":"Paid","id":1,"by":2}}"#,
        r#"{"@type":"Paid","is":null}"#,
    ] {
        assert!(written(json).is_err(), "{json}");
    }
}

#[test]
fn with_the_setting_an_echo_keeps_its_branch() {
    let registry = Stub::start();
    let mut lab = lab(&registry, "avro-union-names = true");
    let expected = r#"{"is":{"@type":"shop.Cancelled","id":1}}"#;
    assert_eq!(body(&mut lab, &[6, 2]), expected);
    for avro in [[0].as_slice(), &[2, 2], &[4, 2, 0], &[6, 2]] {
        let echo = body(&mut lab, avro);
        assert_eq!(lab.encoded(record(framed(1, avro)), &echo), framed(1, avro));
    }
}

#[test]
fn with_the_setting_off_a_request_has_no_names() {
    let registry = Stub::start();
    let mut lab = lab(&registry, "avro-union-names = false");
    assert_eq!(body(&mut lab, &[6, 2]), r#"{"is":{"id":1}}"#);
}

#[test]
fn without_the_setting_only_a_record_that_looks_like_another_waits() {
    let registry = Stub::start();
    let mut lab = lab(&registry, "");
    for avro in [[2, 2], [6, 2]] {
        let why = lab.unsettled(record(framed(1, &avro))).unwrap();
        assert!(why.contains("`shop.Cancelled` and `shop.Paid`"), "{why}");
        assert!(why.contains("`avro-union-names = true`"), "{why}");
    }
    assert_eq!(body(&mut lab, &[4, 2, 0]), r#"{"is":{"id":1,"by":null}}"#);
}
