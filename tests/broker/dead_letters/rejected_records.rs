//! A replay in which the replay topic rejects some records.

use serde_json::json;

use super::incident::{Incident, NONE_FAILS, assert_contains};
use crate::rejected_records::incompressible;
use crate::support::Kafka;

#[test]
fn a_replay_reports_rejected_records_and_sends_the_others() {
    let incident = Incident::begin(1, |draft| draft.tiers(&["1m"]));
    let kafka = Kafka::shared();
    // The first fills a batch alone, and the second shares one with small records.
    for bytes in [150_000, 40_000] {
        incident.send(5);
        let large = incompressible(bytes);
        kafka.produce(
            incident.fixture.source(),
            None,
            &[(Some(b"large"), Some(&large))],
        );
    }
    incident.await_dead_letters(12);
    kafka.alter(
        incident.fixture.pipeline.replay.name.as_str(),
        "max.message.bytes",
        "30000",
    );
    incident.set_failures(NONE_FAILS);

    let forecast = &incident.json(0, "dlq replay --all")["forecast"];
    let refused = [5, 11].map(|offset| incident.case(offset, 1));
    assert_eq!(forecast["not_called"][0]["first"], json!(refused));
    let report = incident.run(1, "dlq replay --all --ticket OPS-1 --yes");

    assert_contains(
        &report,
        &[5, 11]
            .map(|offset| format!("{} refused", incident.case(offset, 1)))
            .each_ref()
            .map(String::as_str),
    );
    assert_contains(&report, &["2: the replay topic rejects them"]);
    assert_eq!(incident.states(), json!({ "recovered": 10, "open": 2 }));
    assert_eq!(incident.fixture.outputs().len(), 10);
}
