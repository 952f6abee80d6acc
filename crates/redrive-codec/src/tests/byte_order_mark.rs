//! JSON that starts with a byte order mark, as .NET writes it.

use redrive_core::config::tenant::Tenant;
use redrive_core::record::Record;
use redrive_core::record::decoded::Found;
use redrive_core::record::filter::json_at;
use redrive_core::record::pointer::Pointer;
use redrive_core::record::position::Lane;
use serde_json::json;

use super::unwrap::deliver;
use super::{Lab, record, text, told};
use redrive_registry_testkit::{Stub, counted, framed};

const ORDER: &str = r#"{"id":"e","rev":7,"shop":"acme"}"#;
const FIELDS: &str = "identity.event-id.json = '/id'\ntenants.key.key = '/shop'\n\
    order = { guard = 'latest', version.json = '/rev' }\n\
    filter.exact = { json.'/id' = 'e', key.'/shop' = 'acme' }";

fn marked(json: &str) -> Vec<u8> {
    format!("\u{feff}{json}").into()
}

#[test]
fn fields_are_read_after_the_mark_and_the_record_keeps_it() {
    let registry = Stub::start();
    let schema = json!({ "schemaType": "JSON", "schema": r#"{"required":["id"]}"# });
    registry.answers("/schemas/ids/1", schema);
    let with_schema = "decode = 'json-schema'\ndecode-key = 'json-schema'";
    let unvalidated = format!("{with_schema}\nschema-validation = false");
    let envelope = format!(r#"{{"schema":null,"payload":{ORDER}}}"#);
    for (keys, bytes) in [
        ("decode = 'json'\ndecode-key = 'json'", marked(ORDER)),
        (with_schema, framed(1, &marked(ORDER))),
        (&unvalidated, framed(1, &marked(ORDER))),
        ("decode = 'json'\nunwrap = 'connect'", marked(&envelope)),
    ] {
        let mut lab = Lab::of_worker(&format!("{keys}\n{FIELDS}"), &registry);
        let source = Record {
            key: Some(bytes.clone().into()),
            ..record(bytes)
        };
        let decoded = lab.read(source.clone()).unwrap();
        let version = Some((0, Found::Whole("7".into())));
        assert_eq!((decoded.event_id, decoded.version), (text("e"), version));
        assert_eq!(lab.codec.take_filtered(), [], "{keys}");

        let mut copies = [source.clone()];
        lab.codec
            .decode_lane(Lane::Replay, &mut copies, &mut lab.awaited);
        let [copy] = copies;
        assert_eq!(Tenant::in_headers(&copy.headers).to_string(), "acme");
        assert_eq!((&copy.key, &copy.value), (&source.key, &source.value));

        let (delivery, _) = deliver(&mut lab, source);
        assert_eq!(delivery.body().unwrap(), ORDER, "{keys}");
    }
}

#[test]
fn routes_find_a_field_after_the_mark() {
    let shop = Pointer::dotted("shop").unwrap();
    assert_eq!(json_at(&marked(ORDER), &shop), Some("\"acme\""));
}

#[test]
fn a_response_with_the_mark_is_encoded() {
    let registry = Stub::start();
    registry.has(2, r#""string""#);
    let keys = "decode = 'json'\noutput = 'o'\nencode = 'avro'\nencode-schema.id = 2";
    let output = Lab::of_worker(keys, &registry).encoded(record("1".into()), "\u{feff}\"a\"");
    assert_eq!(output, framed(2, &counted("a")));
}

#[test]
fn only_one_mark_of_utf_8_at_the_start_is_valid() {
    let mut lab = Lab::new("decode = 'json'", &[], "");
    for (value, cause) in [
        (marked(""), "byte 0 of 0 should be"),
        (marked("\u{feff}1"), "byte 0 of 4 should be"),
        (" \u{feff}1".into(), "byte 1 of 5 should be"),
        (b"\xef\xbb1".into(), "byte 0 of 3 should be UTF-8"),
        (b"\xff\xfe1\0".into(), "byte 0 of 4 should be UTF-8"),
    ] {
        let failure = told(lab.read(record(value)));
        let expected = format!("decode-failed: the value is invalid JSON: {cause}");
        assert!(failure.starts_with(&expected), "{failure}");
    }
}
