use std::sync::Arc;

use super::*;
use crate::dlq::dead_letter::origin_headers;
use crate::dlq::replay::edit::Edit;
use crate::dlq::replay::mirror_place::Places;
use crate::dlq::replay::{ReplayMode, ReplayOptions};
use crate::record::record;
use redrive_core::record::position::{Origin, TopicName};
use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

const NOW: i64 = 100_000_000;
const MINUTE: i64 = 60_000;
const FILTER: &str = "filter.exact.json.'/kind' = 'pay'";
const LATEST: &str = "order = { guard = 'latest', version.json = '/v' }";
const CONTIGUOUS: &str =
    "order = { guard = 'contiguous', version.json = '/v', first = 1, gap-timeout = '1h' }";

fn client(keys: &str) -> PipelineClient {
    let expiry = if keys.contains("strict") {
        ""
    } else {
        "expires-after = '1h'"
    };
    let text = format!(
        "edition = 2\napp = 'shop'\nkafka.bootstrap = ['127.0.0.1:1']\n\
         [pipeline.orders]\nsource = 'orders'\nstart = 'earliest'\nhandler.passthrough = {{}}\n\
         retry.tiers = ['10m']\ndecode = 'json'\n{expiry}\n{keys}"
    );
    let topology =
        Topology::compile(&text, "f", &Process).unwrap_or_else(|errors| panic!("{errors}"));
    let now = Now {
        wall: Timestamp::from_millis(NOW),
        mono: Monotonic::default(),
    };
    PipelineClient::open(&topology, &topology.pipelines[0], Arc::new(move || now)).unwrap()
}

/// A dead letter of the key `k`, whose source record has this age in minutes.
fn letter(value: &'static str, age: i64) -> DeadLetter {
    let born = Timestamp::from_millis(NOW - age * MINUTE);
    let headers = origin_headers(&Origin::read("orders/0/1").unwrap(), born);
    let record = record(born, Some("k".into()), Some(value.into()), headers.into());
    DeadLetter::new(&TopicName::new("dlq"), Partition(0), record)
}

fn copy_of(client: &PipelineClient, letter: &DeadLetter, order: ReplaySpec) -> Record {
    let rules = order.options.read(&client.pipeline).unwrap();
    let job = Job {
        id: "job".to_owned(),
        order,
        ..Job::default()
    };
    let policy = &client.pipeline.policy.order;
    copy::of(
        letter.clone(),
        &Places::new(),
        &job,
        &rules,
        policy,
        client.now(),
    )
}

/// `called`, or the cause, for each record of a replay into an empty state.
fn fates(keys: &str, options: &str, letters: &[DeadLetter]) -> Vec<String> {
    let client = client(keys);
    let order = ReplaySpec {
        options: toml::from_str::<ReplayOptions>(options).unwrap(),
        ..ReplaySpec::default()
    };
    let mut predictor = Predictor::new(&client, Versions::empty(&client), BTreeMap::new());
    let fate = |letter| match predictor.predict(letter, copy_of(&client, letter, order.clone())) {
        Ok(()) => "called".to_owned(),
        Err(cause) => cause.to_string(),
    };
    letters.iter().map(fate).collect()
}

#[test]
fn a_record_expires_by_its_age_at_the_call_unless_expiry_is_ignored() {
    let letters = [letter("1", 49), letter("2", 60), letter("3", 61)];
    assert_eq!(fates("", "", &letters), ["called", "called", "expired"]);
    let delayed = fates("", "to = 'retry.10m'", &letters);
    assert_eq!(delayed, ["called", "expired", "expired"]);
    assert_eq!(fates("", "ignore-expiry = true", &letters), ["called"; 3]);
}

#[test]
fn a_record_that_a_worker_would_reject_has_that_reason_even_if_it_is_forced() {
    let keys = format!("{FILTER}\n{LATEST}\nidentity.operation-id.json = '/op'");
    for (value, fate) in [
        (r#"{"kind":"pay","op":"a","v":1}"#, "called"),
        (r#"{"kind":"pay","op":"a","v":"one"}"#, "no-version"),
        (r#"{"kind":"pay","v":1}"#, "no-operation-id"),
        (r#"{"kind":"ship"}"#, "filtered"),
        ("", "decode-failed"),
    ] {
        for options in ["", "force-version = true"] {
            assert_eq!(
                fates(&keys, options, &[letter(value, 0)]),
                [fate],
                "{value}"
            );
        }
    }
}

#[test]
fn under_strict_a_record_that_would_fail_holds_the_later_ones_of_its_key() {
    let mut letters = [letter("1", 0), letter("", 0), letter("2", 0)];
    letters[2].id.origin.offset = Offset(2);
    let found = fates("order.guard = 'strict'", "", &letters);
    assert_eq!(found, ["called", "decode-failed", "held"]);
}

#[test]
fn only_a_record_that_would_succeed_makes_others_stale() {
    let letters = [
        letter(r#"{"v":3}"#, 61),
        letter(r#"{"v":2}"#, 0),
        letter(r#"{"v":2}"#, 0),
        letter(r#"{"v":1}"#, 61),
    ];
    let expected = ["expired", "called", "duplicate", "stale"];
    assert_eq!(fates(LATEST, "", &letters), expected);
    let forced = fates(LATEST, "force-version = true", &letters);
    assert_eq!(forced, ["expired", "called", "called", "expired"]);
}

#[test]
fn the_contiguous_guard_counts_a_filtered_version_and_holds_one_after_a_gap() {
    let letters = [
        letter(r#"{"kind":"ship","v":1}"#, 0),
        letter(r#"{"kind":"pay","v":2}"#, 0),
        letter(r#"{"kind":"pay","v":4}"#, 0),
    ];
    for options in ["", "force-version = true"] {
        let fates = fates(&format!("{FILTER}\n{CONTIGUOUS}"), options, &letters);
        assert_eq!(fates, ["filtered", "called", "version-gap"]);
    }
}

#[test]
fn a_version_before_the_first_fails_unless_it_is_forced() {
    let letters = [letter(r#"{"v":0}"#, 0)];
    assert_eq!(fates(CONTIGUOUS, "", &letters), ["version-before-first"]);
    let forced = fates(CONTIGUOUS, "force-version = true", &letters);
    assert_eq!(forced, ["called"]);
}

#[test]
fn an_edit_is_refused_if_its_value_would_end_the_case_without_a_call() {
    let client = client(&format!("{FILTER}\n{LATEST}"));
    let letter = letter("{", 0);
    let copy = |value| {
        let order = ReplaySpec {
            kind: ReplayMode::Edit,
            value: Some(value),
            ..ReplaySpec::default()
        };
        copy_of(&client, &letter, order)
    };
    let refusal = |value: &str| {
        Edit::of(&client, &letter, value.as_bytes(), copy)
            .unwrap()
            .refusal
    };
    assert_eq!(refusal(r#"{"kind":"pay","v":1}"#), None);
    for (value, cause) in [
        (r#"{"knid":"pay","v":1}"#, "filter excludes"),
        (r#"{"kind":"pay"}"#, "`no-version`"),
        ("", "`decode-failed`"),
    ] {
        assert!(refusal(value).unwrap().contains(cause), "{value}");
    }
}
