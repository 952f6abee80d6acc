//! Filters on decoded fields.

use redrive_core::record::position::Offset;
use redrive_core::record::{Header, HeaderName, Record};

use super::registry::{Stub, counted, framed};
use super::{Lab, record, told};

fn is_filtered(lab: &mut Lab, record: Record) -> bool {
    lab.records.push(record);
    lab.finish();
    lab.codec.take_filtered() == [Offset(0)]
}

#[test]
fn a_filter_reads_avro_fields_of_any_scalar_type() {
    let registry = Stub::start();
    registry.has(1, r#"{"type":"record","name":"O","fields":[{"name":"paid","type":"boolean"},{"name":"shop","type":["null","string"]}]}"#);
    let keys =
        "decode = 'avro'\nfilter = { exact.avro.paid = true, suffix.avro.shop = ['-eu', '-uk'] }";
    let mut lab = Lab::new(keys, &[&registry.url], "");
    for (paid, shop, expected) in [(1, "a-uk", false), (0, "a-uk", true), (1, "a-us", true)] {
        let value = framed(1, &[vec![paid, 2], counted(shop)].concat());
        assert_eq!(
            is_filtered(&mut lab, record(value)),
            expected,
            "{paid} {shop}"
        );
    }
}

#[test]
fn a_record_that_its_headers_exclude_is_not_decoded_and_another_invalid_one_is_not_filtered() {
    let registry = Stub::start();
    let keys = "decode = 'avro'\nfilter.exact = { header.type = 'order', avro.paid = true }";
    let mut lab = Lab::new(keys, &[&registry.url], "");
    assert!(is_filtered(&mut lab, record(framed(9, b""))));
    assert_eq!(registry.seen(), []);

    let headers = vec![Header {
        name: HeaderName::new("type"),
        value: Some("order".into()),
    }];
    assert!(
        told(lab.read(Record {
            headers,
            ..record(b"garbage".into())
        }))
        .starts_with("decode-failed")
    );
    assert_eq!(lab.codec.take_filtered(), []);
}
