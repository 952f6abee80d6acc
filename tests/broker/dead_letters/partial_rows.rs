//! Debezium's rows behind a dead letter of their key.

use redrive_core::record::class::Class;
use serde_json::{Value, json};

use super::incident::{Incident, NONE_FAILS};
use crate::process::eventually;

const PLACEHOLDER: &str = "__debezium_unavailable_value";

/// Sends an insert that is rejected, and these updates, each as its old and new `doc`.
fn begin(version: &str, updates: &[(&str, &str)]) -> Incident {
    let incident = Incident::begin(1, |draft| {
        draft
            .key("decode", "'json'")
            .key("unwrap", "'debezium'")
            .order(&format!("guard = 'latest'\n{version}\n"))
    });
    incident.set_failures(|value| value.contains("rejected").then_some(Class::Permanent));
    let insert = json!({"op": "c", "after": {"doc": "rejected"}});
    let updates = updates
        .iter()
        .map(|(old, new)| json!({"op": "u", "before": {"doc": old}, "after": {"doc": new}}));
    let record = |(lsn, mut event): (u32, Value)| {
        event["source"] = json!({"lsn": lsn});
        ("1".to_owned(), event.to_string())
    };
    let events = [insert].into_iter().chain(updates);
    incident.fixture.produce((1..).zip(events).map(record));
    incident
}

#[test]
fn a_row_is_complete_if_only_the_old_row_has_a_placeholder() {
    let updates = [("a", PLACEHOLDER), (PLACEHOLDER, "b")];
    let incident = begin("version = 'offset'", &updates);
    let fixture = &incident.fixture;
    let counts = || (fixture.dead_letters().len(), fixture.outputs().len());
    eventually("all records have a fate", || counts().0 + counts().1 >= 3);
    assert_eq!(counts(), (2, 1));
}

#[test]
fn a_dry_run_predicts_the_partial_rows_that_would_pass_a_dead_letter() {
    for version in ["version = 'offset'", "version.json = '/__source/lsn'"] {
        let incident = begin(version, &[("a", PLACEHOLDER); 2]);
        incident.await_dead_letters(3);
        incident.set_failures(NONE_FAILS);
        let [insert, first, second] = [0, 1, 2].map(|offset| incident.case(offset, 1));
        for (cases, foreseen) in [
            (format!("{first} {second}"), json!({"failed": 2})),
            (format!("{insert} {second}"), json!({"failed": 1})),
            (format!("{insert} {first}"), json!({})),
            (format!("{second} --force-version"), json!({})),
        ] {
            let preview = incident.json(0, &format!("dlq replay {cases}"));
            assert_eq!(preview["foreseen"], foreseen, "{version}: {cases}");
        }
        let replay = format!("dlq replay {insert} {second} --ticket OPS-1 --yes");
        let results = json!({"recovered": 1, "failed": 1});
        assert_eq!(incident.json(1, &replay)["results"], results, "{version}");
    }
}

#[test]
fn a_dry_run_predicts_that_a_resent_partial_row_fails() {
    let incident = begin("version = 'offset'", &[("a", PLACEHOLDER)]);
    incident.await_dead_letters(2);
    let case = incident.case(1, 1);
    let source = &incident.fixture.pipeline.source;
    incident.run(0, &format!("dlq close {case} --as wont-fix --note x --yes"));
    let preview = incident.json(0, &format!("resend --origin {source}/0/1-2"));
    assert_eq!(preview["foreseen"], json!({"failed": 1}));
}
