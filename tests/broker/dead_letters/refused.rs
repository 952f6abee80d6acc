//! A replay of records of which the replay topic refuses some.

use serde_json::json;

use super::incident::{Incident, NONE_FAILS, has};
use crate::refused_records::{alter, incompressible};
use crate::support::Kafka;

#[test]
fn the_others_are_replayed_and_the_refused_records_are_named() {
    let (incident, kafka) = (
        Incident::begin(1, |draft| draft.tiers(&["1m"])),
        Kafka::shared(),
    );
    // The first fills a batch alone, and the second shares one with small records.
    for bytes in [150_000, 40_000] {
        incident.send(5);
        let large = incompressible(bytes);
        kafka.produce(
            incident.pipeline().source.as_str(),
            None,
            &[(Some(b"large"), Some(&large))],
        );
    }
    incident.until_dead(12);
    alter(
        kafka,
        incident.pipeline().replay.name.as_str(),
        "max.message.bytes",
        "30000",
    );
    incident.ails(NONE_FAILS);

    let report = incident.says(1, "dlq replay --all --ticket OPS-1 --yes");

    has(
        &report,
        &[5, 11]
            .map(|offset| format!("{} refused", incident.case(offset, 1)))
            .each_ref()
            .map(String::as_str),
    );
    assert_eq!(incident.states(), json!({ "recovered": 10, "open": 2 }));
    assert_eq!(incident.outputs().len(), 10);
}
