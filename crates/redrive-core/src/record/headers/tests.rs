use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;

use super::read::HeaderProblem;
use super::*;
use crate::config::policy::{IdentityPolicy, Source};
use crate::ingest::{NoOperationId, from_source};
use crate::record::class::{Class, Reason, Verdict};
use crate::record::envelope::{Envelope, FirstFailure, LastFailure, RetryState};
use crate::record::position::{Offset, Origin, Partition, TopicName};
use crate::record::{HeaderName, Record};
use crate::time::Timestamp;

const CASES: &str = include_str!("../../../../../tests/vectors/records.json");
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

fn read_back(record: &Record, longest: Duration) -> Result<TierRecord, BadControlHeader> {
    read_tier_record(record, &TopicName::new("orders"), longest)
}

fn in_header(name: &str) -> Source {
    Source::Header(HeaderName::new(name))
}

fn header(name: &str, value: Option<&[u8]>) -> Header {
    Header {
        name: HeaderName::new(name),
        value: value.map(Bytes::copy_from_slice),
    }
}

fn record(headers: Vec<Header>) -> Record {
    let key = Some(Bytes::from_static(b"k1"));
    let value = Some(Bytes::from_static(b"v"));
    let timestamp = Timestamp::from_millis(1_000_000);
    Record {
        offset: Offset(42),
        timestamp,
        key,
        value,
        headers,
        unnamed_headers: 0,
        decoded: None,
    }
}

fn origin() -> Origin {
    Origin {
        topic: TopicName::new("orders"),
        partition: Partition(3),
        offset: Offset(42),
    }
}

/// An envelope after one failed attempt with two calls.
fn failed(record: Record) -> Envelope {
    let (mut envelope, found) = from_source(record, None, origin(), &IdentityPolicy::default());
    found.unwrap();
    let verdict = Verdict {
        class: Class::Transient,
        reason: Reason::Http(500),
    };
    let at = Timestamp::from_millis(1_000_100);
    let life = &mut envelope.life;
    life.attempt = 1;
    life.executions = 2;
    life.first_attempt_at = Some(Timestamp::from_millis(1_000_050));
    life.deadline_at = Some(Timestamp::from_millis(2_000_050));
    let Verdict { class, reason } = verdict.clone();
    life.first_failure = Some(FirstFailure {
        at,
        class,
        reason: reason.clone(),
        lane: Bytes::from_static(b"source"),
    });
    life.last_failure = Some(LastFailure {
        class,
        reason,
        detail: "status 500".to_owned(),
    });
    life.history.add("source", &verdict, at);
    life.history.add("source", &verdict, at);
    envelope
}

fn waiting(envelope: &Envelope) -> Record {
    let headers = Packer::default()
        .of_waiting(envelope, Timestamp::from_millis(1_005_000))
        .to_vec();
    Record {
        key: envelope.key.clone(),
        value: envelope.value.clone(),
        ..record(headers)
    }
}

/// The headers of a test vector, without those whose names are not UTF-8.
fn vector_headers(case: &Value) -> Vec<Header> {
    use base64::Engine as _;
    let bytes = |value: &Value| {
        let text = value.get("b64")?.as_str()?;
        Some(Bytes::from(
            base64::engine::general_purpose::STANDARD
                .decode(text)
                .unwrap(),
        ))
    };
    let pairs = case["headers"].as_array().unwrap();
    let named = pairs
        .iter()
        .filter_map(|pair| Some((pair[0].as_str()?, bytes(&pair[1]))));
    named
        .map(|(name, value)| Header {
            name: HeaderName::new(name),
            value,
        })
        .collect()
}

#[test]
fn user_headers_of_every_vector_survive_any_number_of_passes_byte_for_byte() {
    let cases: Value = serde_json::from_str(CASES).unwrap();
    for case in cases["cases"].as_array().unwrap() {
        let given = vector_headers(case);
        let expected = foreign(given.clone());
        let mut envelope = failed(record(given));
        for _ in 0..3 {
            let copy = waiting(&envelope);
            assert_eq!(copy.headers[..expected.len()], expected, "{}", case["name"]);
            envelope = read_back(&copy, DAY).unwrap().envelope;
            assert_eq!(envelope.foreign, expected, "{}", case["name"]);
        }
    }
}

#[test]
fn a_tier_record_round_trips() {
    let envelope = failed(record(vec![header("trace", Some(b"x"))]));
    let read = read_back(&waiting(&envelope), DAY).unwrap();
    assert_eq!(read.due, Timestamp::from_millis(1_005_000));
    assert_eq!(read.envelope.life, envelope.life);
    assert_eq!(read.envelope.origin, envelope.origin);
    assert_eq!(read.envelope.event_id(), "orders/3/42");
    assert_eq!(read.envelope.operation_id(), "orders/3/42");
}

#[test]
fn control_headers_on_the_source_are_ignored_and_dropped() {
    let forged = vec![
        header("redrive-attempt", Some(b"-1")),
        header("redrive-due", Some(b"99999999999999")),
    ];
    let (envelope, found) = from_source(record(forged), None, origin(), &IdentityPolicy::default());
    assert_eq!(found, Ok(()));
    assert_eq!(envelope.life, RetryState::default());
    assert!(envelope.foreign.is_empty());
}

#[test]
fn a_missing_repeated_or_malformed_control_header_is_an_error() {
    let good = waiting(&failed(record(Vec::new())));
    assert!(read_back(&good, DAY).is_ok());
    let required = good.headers.iter().map(|header| header.name.clone());
    for name in
        required.filter(|name| !["redrive-detail", "redrive-history"].contains(&name.as_str()))
    {
        let mut missing = good.clone();
        missing.headers.retain(|header| header.name != name);
        assert_eq!(
            read_back(&missing, DAY),
            Err(BadControlHeader {
                name,
                problem: HeaderProblem::Missing
            })
        );
    }
    for again in &good.headers {
        let mut repeated = good.clone();
        repeated.headers.push(again.clone());
        let name = again.name.clone();
        assert_eq!(
            read_back(&repeated, DAY),
            Err(BadControlHeader {
                name,
                problem: HeaderProblem::Repeated
            })
        );
    }
}

#[test]
fn values_that_are_malformed_or_out_of_bounds_are_poison() {
    let good = waiting(&failed(record(Vec::new())));
    let bad = [
        (name::ATTEMPT, &b"-1"[..], HeaderProblem::Malformed),
        (name::ATTEMPT, b"+1", HeaderProblem::Malformed),
        (name::ATTEMPT, b" 1", HeaderProblem::Malformed),
        (name::ATTEMPT, b"", HeaderProblem::Malformed),
        (name::ATTEMPT, b"1000001", HeaderProblem::OutOfBounds),
        (name::ATTEMPT, b"99999999999", HeaderProblem::Malformed),
        (name::ORIGIN_PARTITION, b"-7", HeaderProblem::Malformed),
        (name::DUE, b"99999999999999", HeaderProblem::OutOfBounds),
        (name::DUE, b"soon", HeaderProblem::Malformed),
        (name::CLASS, b"bad", HeaderProblem::Malformed),
        (name::REASON, b"Not A Word", HeaderProblem::Malformed),
        (name::EVENT_ID, b"\xff", HeaderProblem::Malformed),
        (name::HISTORY, b"source", HeaderProblem::Malformed),
    ];
    for (name, value, problem) in bad {
        let mut forged = good.clone();
        let header = forged
            .headers
            .iter_mut()
            .find(|header| header.name == name)
            .unwrap();
        header.value = Some(Bytes::from_static(value));
        assert_eq!(
            read_back(&forged, DAY),
            Err(BadControlHeader { name, problem })
        );
    }
}

#[test]
fn identity_comes_from_the_configured_headers_and_falls_back_as_documented() {
    let policy = IdentityPolicy {
        event_id: Some(in_header("ce-id")),
        operation_id: Some(in_header("op")),
    };
    let given = vec![
        header("ce-id", Some(b"first")),
        header("ce-id", Some(b"e1")),
        header("op", Some(b"o1")),
    ];
    let (envelope, found) = from_source(record(given), None, origin(), &policy);
    assert_eq!(
        (found, envelope.event_id(), envelope.operation_id()),
        (Ok(()), "e1".into(), "o1".into())
    );

    for unusable in [
        None,
        Some(&b""[..]),
        Some(b"\xff"),
        Some(&[b'x'; LONGEST_ID + 1]),
    ] {
        let given = vec![header("ce-id", unusable), header("op", unusable)];
        let (envelope, found) = from_source(record(given), None, origin(), &policy);
        assert_eq!(envelope.event_id(), "orders/3/42");
        assert_eq!(
            found,
            Err(NoOperationId {
                source: in_header("op"),
                unfit: None
            })
        );
    }
}

#[test]
fn the_longest_default_id_can_be_read_back() {
    let topic = TopicName::new(&"t".repeat(249));
    let origin = Origin {
        topic,
        partition: Partition(i32::MAX),
        offset: Offset(i64::MAX),
    };
    let (envelope, _) = from_source(record(Vec::new()), None, origin, &IdentityPolicy::default());
    assert!(
        read_back(
            &waiting(&Envelope {
                life: failed(record(Vec::new())).life,
                ..envelope
            }),
            DAY
        )
        .is_ok()
    );
}

#[test]
fn control_headers_stay_within_4_kib_however_many_failures_there_were() {
    let policy = IdentityPolicy {
        event_id: Some(in_header("e")),
        operation_id: Some(in_header("o")),
    };
    let id = [b'i'; LONGEST_ID];
    let given = record(vec![header("e", Some(&id)), header("o", Some(&id))]);
    let topic = TopicName::new(&"t".repeat(249));
    let origin = Origin {
        topic,
        partition: Partition(i32::MAX),
        offset: Offset(i64::MAX),
    };
    let (mut envelope, _) = from_source(given, None, origin, &policy);
    envelope.life = failed(record(Vec::new())).life;
    envelope.life.attempt = 1_000_000;
    envelope.life.executions = u32::MAX;
    for number in 0..1_000 {
        let reason: Reason = format!("{number:0>4}{}", "r".repeat(50))
            .replace('0', "z")
            .parse()
            .unwrap_or(Reason::Cut);
        let verdict = Verdict {
            class: Class::Permanent,
            reason,
        };
        envelope.life.history.add(
            "retry.123456789ms",
            &verdict,
            Timestamp::from_millis(i64::MAX),
        );
    }
    envelope.life.last_failure = Some(LastFailure {
        class: Class::Permanent,
        reason: "r".repeat(64).parse().unwrap(),
        detail: cut_detail("d".repeat(5_000)),
    });
    let verdict = Verdict {
        class: Class::Permanent,
        reason: "r".repeat(64).parse().unwrap(),
    };
    for headers in [
        Packer::default()
            .of_waiting(&envelope, Timestamp::from_millis(i64::MAX))
            .to_vec(),
        Packer::default()
            .of_dead_letter(&envelope, &verdict, u32::MAX, Payload::AtOrigin)
            .to_vec(),
    ] {
        let control = headers
            .iter()
            .filter(|header| header.name.as_str().starts_with(PREFIX));
        let size: usize = control
            .map(|header| header.name.as_str().len() + header.value.as_ref().map_or(0, Bytes::len))
            .sum();
        assert!(size <= 4096, "{size} bytes");
    }
}

#[test]
fn a_detail_is_truncated_at_a_character_boundary() {
    let cut = cut_detail("é".repeat(1_000));
    assert_eq!(cut, "é".repeat(512));
}

#[test]
fn a_due_time_of_ten_digits_is_in_seconds() {
    let name = crate::record::HeaderName::from_static("at");
    let now = Timestamp::from_millis(1_700_000_000_000);
    for (text, millis) in [
        ("1700000060", 1_700_000_060_000),
        ("1000000000", 1_000_000_000_000),
        ("1700000060000", 1_700_000_060_000),
        ("1700000060.25", 1_700_000_060_250),
        ("2023-11-14 22:14:20 +0000", 1_700_000_060_000),
        ("999999999", 999_999_999),
    ] {
        let due = read_source_due_time(&[header("at", Some(text.as_bytes()))], &name, now);
        assert_eq!(due, Ok(Some(Timestamp::from_millis(millis))), "{text}");
    }
}
