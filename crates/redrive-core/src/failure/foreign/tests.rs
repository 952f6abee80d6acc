use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::exception::ExceptionChain;
use super::*;
use crate::record::HeaderName;
use crate::record::headers::LONGEST_DETAIL;
use crate::record::position::Offset;

fn cases() -> Vec<Value> {
    let file: Value =
        serde_json::from_str(include_str!("../../../../../tests/vectors/foreign.json")).unwrap();
    file["cases"].as_array().unwrap().clone()
}

fn bytes(value: &Value) -> Option<Bytes> {
    value["b64"]
        .as_str()
        .map(|text| STANDARD.decode(text).unwrap().into())
}

fn headers(list: &Value) -> Vec<Header> {
    let header = |pair: &Value| Header {
        name: HeaderName::new(pair[0].as_str().unwrap()),
        value: bytes(&pair[1]),
    };
    list.as_array().unwrap().iter().map(header).collect()
}

fn record(case: &Value) -> Record {
    Record {
        offset: Offset(0),
        timestamp: Timestamp::from_millis(case["timestamp"].as_i64().unwrap_or(-1)),
        key: bytes(&case["key"]),
        value: bytes(&case["value"]),
        headers: headers(&case["headers"]),
        unnamed_headers: 0,
        decoded: None,
    }
}

fn system(case: &Value) -> ForeignSystem {
    case["system"].as_str().unwrap().parse().unwrap()
}

fn with_headers_named(names: &[&str]) -> Record {
    record(
        &json!({"headers": names.iter().map(|name| json!([name, {"b64": "MQ=="}])).collect::<Value>()}),
    )
}

#[test]
fn every_test_vector_is_parsed_as_expected() {
    for case in cases() {
        let name = &case["name"];
        let expect = &case["expect"];
        let metadata = system(&case).read(&record(&case));
        for (field, found) in [
            (
                "origin",
                json!(metadata.origin.map(|origin| origin.to_string())),
            ),
            (
                "origin_timestamp",
                json!(metadata.origin_timestamp.map(Timestamp::as_millis)),
            ),
            ("class", json!(metadata.class.as_str())),
            ("reason", json!(metadata.reason.to_string())),
            ("attempts", json!(metadata.attempts)),
            ("has_payload", json!(metadata.has_payload)),
        ] {
            assert_eq!(found, expect[field], "{field} of {name}");
        }
        assert!(
            metadata
                .detail
                .contains(expect["detail_has"].as_str().unwrap()),
            "{name}: {}",
            metadata.detail
        );
        assert!(
            !metadata.detail.contains(".java:"),
            "{name}: {}",
            metadata.detail
        );
        assert_eq!(metadata.headers, headers(&expect["own_headers"]), "{name}");
    }
}

#[test]
fn every_vector_is_recognised_and_its_own_headers_are_not() {
    for case in cases() {
        assert_eq!(
            ForeignSystem::of(&record(&case)),
            Some(system(&case)),
            "{}",
            case["name"]
        );
        let stripped = record(&json!({"headers": case["expect"]["own_headers"]}));
        assert_eq!(ForeignSystem::of(&stripped), None, "{}", case["name"]);
    }
}

#[test]
fn every_system_has_vectors_and_no_other_word_is_a_system() {
    assert!(
        ForeignSystem::ALL
            .iter()
            .all(|one| cases().iter().any(|case| system(case) == *one))
    );
    assert!("Spring".parse::<ForeignSystem>().is_err());
}

#[test]
fn of_two_systems_the_one_that_wrote_last_is_recognised() {
    let spring = "kafka_dlt-original-topic";
    let connect = "__connect.errors.topic";
    assert_eq!(
        ForeignSystem::of(&with_headers_named(&[spring, connect])),
        Some(ForeignSystem::Connect)
    );
    assert_eq!(
        ForeignSystem::of(&with_headers_named(&[connect, spring])),
        Some(ForeignSystem::Spring)
    );
}

#[test]
fn generic_header_names_do_not_identify_a_system() {
    let names = [
        "source_topic",
        "source_partition",
        "source_offset",
        "exception-type",
        "original_offset",
    ];
    assert_eq!(ForeignSystem::of(&with_headers_named(&names)), None);
}

#[test]
fn a_reason_is_the_simple_name_in_kebab_case_and_never_one_of_redrive() {
    let long = format!("{}Exception", "a".repeat(63));
    for (class, reason) in [
        ("java.io.IOException", Some("io-exception")),
        ("a.Http2SQLError", Some("http2-sql-error")),
        ("a.HttpClientErrorException$NotFound", Some("not-found")),
        ("a.No_stock$1", Some("no-stock")),
        (
            "Shop.Orders+Missing`1[[System.String, System]]",
            Some("missing"),
        ),
        (&long, Some(&long[..63])),
        ("a.Timeout", None),
        ("a.Http_404", None),
        ("a.4x", None),
        ("a.例外", None),
    ] {
        let found = ExceptionChain::new(Some(class), None)
            .reason()
            .map(|reason| reason.to_string());
        assert_eq!(found.as_deref(), reason, "{class}");
    }
}

#[test]
fn suppressed_and_circular_exceptions_are_ignored() {
    let trace = "a.A\r\nCaused by: a.B: b\r\n\tSuppressed: a.C\r\n\tCaused by: a.D\r\nCaused by: [CIRCULAR REFERENCE: a.A]";
    assert_eq!(
        ExceptionChain::new(Some("a.A"), None)
            .traced(Some(trace))
            .detail(),
        "a.B: b"
    );
}

#[test]
fn a_parser_that_failed_on_a_timeout_leaves_the_outcome_unknown() {
    let parser = || ExceptionChain::new(Some("a.JsonMappingException"), None);
    assert_eq!(parser().class(), Some(Class::Poison));
    assert_eq!(
        parser()
            .caused_by(Some("a.IOException"), Some("Read timed out"))
            .class(),
        Some(Class::Unknown)
    );
}

#[test]
fn a_detail_is_one_short_line_without_frames() {
    let detail = |message: &str| ExceptionChain::new(Some("a.A"), Some(message)).detail();
    assert_eq!(
        detail("one\ntwo\u{1b}\n\tat a.A.b(A.java:1)"),
        "a.A: one two "
    );
    assert_eq!(
        detail(&"ü".repeat(LONGEST_DETAIL)).len(),
        LONGEST_DETAIL - 1
    );
}

#[test]
fn an_origin_must_be_a_valid_kafka_position() {
    use crate::record::position::Partition;
    let exists = |topic: &str, partition, offset| {
        field::origin(topic.as_bytes(), Partition(partition), Offset(offset)).is_some()
    };
    assert!(exists("a.B_c-1", 0, 0) && exists(&"t".repeat(249), 0, 0));
    assert!(!exists("t", -1, 0) && !exists("t", 0, -1));
    assert!(
        ["", ".", "..", "a/b", "ü", &"t".repeat(250)]
            .iter()
            .all(|topic| !exists(topic, 0, 0))
    );
}

fn any_value() -> impl Strategy<Value = Option<Vec<u8>>> {
    let text = "(Caused by: )?[A-Za-z0-9.$+`_: ü\n-]{0,90}".prop_map(String::into_bytes);
    let extreme = prop::sample::select(vec![
        i32::MIN.to_be_bytes().to_vec(),
        vec![0],
        vec![0xff; 8],
    ]);
    prop::option::of(prop_oneof![
        prop::collection::vec(any::<u8>(), 0..12),
        text,
        extreme
    ])
}

proptest! {
    #[test]
    fn arbitrary_header_bytes_yield_valid_metadata(
        case in prop::sample::select(cases()),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any_value()), 0..16),
    ) {
        let mut record = record(&case);
        for (place, value) in changes {
            place.get_mut(&mut record.headers).value = value.map(Bytes::from);
        }
        let _ = ForeignSystem::of(&record);
        for system in ForeignSystem::ALL {
            let metadata = system.read(&record);
            prop_assert!(matches!(metadata.reason.to_string().parse(), Ok(Reason::Named(_))));
            prop_assert!(metadata.detail.len() <= LONGEST_DETAIL && !metadata.detail.contains(char::is_control));
        }
    }
}
