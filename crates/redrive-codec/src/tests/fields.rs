//! The fields that the codec extracts from JSON values.

use bytes::Bytes;

use crate::{Awaited, Codec};
use redrive_core::record::Record;
use redrive_core::record::decoded::{DecodeError, Decoded, Found};
use redrive_core::record::position::{Lane, Offset, TierIndex};
use redrive_core::time::Timestamp;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

const TIER: Lane = Lane::Tier(TierIndex(0));

/// The codec of a pipeline with these keys.
fn codec(keys: &str) -> Codec {
    let text = format!(
        "edition = 2\napp = \"shop\"\nkafka.bootstrap = [\"k:1\"]\n[pipeline.p]\nsource = \"s\"\nstart = \"latest\"\n\
         handler.passthrough = {{}}\nretry.tiers = [\"5s\"]\n{keys}"
    );
    let topology =
        Topology::compile(&text, "test.toml", &Process).unwrap_or_else(|told| panic!("{told}"));
    Codec::for_pipeline(&topology.pipelines[0], None).unwrap()
}

const EVERYTHING: &str = r#"
decode = "json"
identity = { event-id = { json = "/id" }, operation-id = { json = "/op" } }
[pipeline.p.order]
key = { json = "/customer" }
co-partitioned = true
guard = "latest"
version = [{ json = "/new" }, { header = "rev" }, { json = "/old" }]
"#;

fn record(value: Option<&'static str>) -> Record {
    Record {
        offset: Offset(0),
        timestamp: Timestamp::from_millis(0),
        key: None,
        value: value.map(|value| Bytes::from_static(value.as_bytes())),
        headers: Vec::new(),
        unnamed_headers: 0,
        decoded: None,
    }
}

fn decoded(
    codec: &mut Codec,
    lane: Lane,
    value: &'static str,
) -> Option<Result<Decoded, DecodeError>> {
    let mut records = [record(Some(value))];
    codec.decode_lane(lane, &mut records, &mut Awaited::default());
    let [
        Record {
            decoded,
            value: after,
            ..
        },
    ] = records;
    assert_eq!(
        after.as_deref(),
        Some(value.as_bytes()),
        "the bytes are unchanged"
    );
    decoded.map(|decoded| *decoded)
}

fn text(text: &'static str) -> Option<Found> {
    Some(Found::Text(Bytes::from_static(text.as_bytes())))
}

#[test]
fn each_pointer_fills_its_configured_field() {
    let value = r#"{"id":"e-1","op":7,"new":8,"old":9,"customer":"c\u00e9"}"#;
    let found = decoded(&mut codec(EVERYTHING), Lane::Source, value)
        .unwrap()
        .unwrap();
    let whole = |digits: &'static str| Found::Whole(Bytes::from_static(digits.as_bytes()));
    let expected = Decoded {
        event_id: text("e-1"),
        operation_id: Some(whole("7")),
        version: Some((0, whole("8"))),
        order_key: text("cé"),
        ..Decoded::default()
    };
    assert_eq!(found, expected);
}

#[test]
fn the_first_present_version_is_returned_with_its_index() {
    let mut codec = codec(EVERYTHING);
    let mut version = |value| {
        decoded(&mut codec, Lane::Source, value)
            .unwrap()
            .unwrap()
            .version
    };
    assert_eq!(
        version(r#"{"old":9}"#),
        Some((2, Found::Whole(Bytes::from_static(b"9"))))
    );
    assert_eq!(version(r#"{"old":9,"new":null}"#), version(r#"{"old":9}"#));
    assert_eq!(
        version(r#"{"new":null}"#),
        Some((0, Found::Other(Bytes::from_static(b"null"))))
    );
    assert_eq!(version("{}"), None);
}

#[test]
fn tier_records_are_decoded_only_for_ordering_fields() {
    let found = decoded(
        &mut codec(EVERYTHING),
        TIER,
        r#"{"id":"e-1","op":7,"new":8,"customer":"c"}"#,
    );
    let Some(Ok(Decoded {
        event_id: None,
        operation_id: None,
        version: Some(_),
        order_key,
        ..
    })) = found
    else {
        panic!("{found:?}")
    };
    assert_eq!(order_key, text("c"));
    let ids = "decode = \"json\"\nidentity.event-id = { json = \"/id\" }";
    assert_eq!(decoded(&mut codec(ids), TIER, "no json"), None);
}

#[test]
fn invalid_json_is_reported_on_every_decoded_lane() {
    for keys in [EVERYTHING, "decode = \"json\""] {
        let told = decoded(&mut codec(keys), Lane::Source, "{\"id\":")
            .unwrap()
            .unwrap_err();
        assert!(
            matches!(&told, DecodeError::Never(error)
                if error.detail.starts_with("the value is invalid JSON: byte 6 of 6")),
            "{told:?}"
        );
    }
    assert!(decoded(&mut codec(EVERYTHING), TIER, "").unwrap().is_err());
}

#[test]
fn tombstones_requests_and_plain_bytes_are_not_read() {
    let mut tombstone = [record(None)];
    codec(EVERYTHING).decode_lane(Lane::Source, &mut tombstone, &mut Awaited::default());
    assert_eq!(tombstone, [record(None)]);
    assert_eq!(
        decoded(&mut codec(EVERYTHING), Lane::Control, "no json"),
        None
    );
    for lane in [Lane::Source, TIER] {
        assert_eq!(decoded(&mut codec(""), lane, "no json"), None);
        assert_eq!(
            decoded(&mut codec("decode = \"bytes\""), lane, "no json"),
            None
        );
    }
}

#[test]
fn extracted_fields_share_the_bytes_of_the_value() {
    let value =
        Bytes::from(r#"{"id":"e-1","op":"","new":-0,"old":{},"customer":"a\tb"}"#.to_owned());
    let mut records = [Record {
        value: Some(value.clone()),
        ..record(None)
    }];
    codec(EVERYTHING).decode_lane(Lane::Source, &mut records, &mut Awaited::default());
    let [Record { decoded, .. }] = records;
    let Ok(Decoded {
        event_id,
        operation_id,
        order_key,
        version,
        ..
    }) = *decoded.unwrap()
    else {
        panic!()
    };
    let inside = |found: &Found| {
        value
            .as_ptr_range()
            .contains(&found.name().unwrap().as_ptr())
    };
    assert!(inside(&event_id.unwrap()));
    assert_eq!(operation_id, text(""));
    assert_eq!(order_key, text("a\tb"), "escaped, so it is copied");
    assert_eq!(version, Some((0, Found::Whole(Bytes::from_static(b"0")))));
}
