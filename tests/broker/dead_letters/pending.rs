//! Records that wait in a tier are handled at once or never, and once.

use redrive_core::class::Class;
use serde_json::json;

use super::incident::{Incident, NONE_FAILS, has};
use crate::control::redrive;
use crate::process::eventually;

#[test]
fn a_waiting_record_is_expedited_or_cancelled_and_its_tier_passes_over_it() {
    let mut incident = Incident::begin(1, |draft| draft.tiers(&["25s"]));
    incident.ails(|_| Some(Class::Transient));
    incident.send(3);
    eventually("all wait", || incident.lines(0, "pending ls").len() == 3);
    incident.ails(NONE_FAILS);
    let name = |key: &str| {
        incident.json(0, &format!("pending ls --key {key}"))["record"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let [second, third] = [name("order-1"), name("order-2")];
    has(
        &incident.says(0, &format!("pending show {third} --show-values")),
        &["order-2", "transient", ", in "],
    );
    has(
        &incident.says(0, &format!("pending expedite {third}")),
        &["1 would be applied"],
    );

    incident.says(0, &format!("pending expedite {third} --yes"));
    incident.says(0, "pending cancel --key order-1 --ticket OPS-1 --yes");
    eventually("the one is handled", || {
        incident.outputs().len() == 1 && incident.dead_letters().len() == 1
    });
    assert_eq!(
        incident.outputs()[0].value.as_deref(),
        Some(&b"order-2"[..]),
        "before the first is due"
    );
    assert_eq!(
        incident.dead_letters()[0].text("redrive-reason"),
        "cancelled"
    );
    assert_eq!(incident.states(), json!({ "cancelled": 1 }));
    has(
        &incident.says(1, &format!("pending show {third}")),
        &["nothing matches"],
    );

    incident.restart();
    has(
        &incident.says(1, &format!("pending expedite {second} --yes")),
        &["too late"],
    );
    eventually("the tier is read to its end", || {
        let (_, lag, _) = redrive(&incident.text, &["pending", "ls"]);
        lag.starts_with("0 records") && incident.outputs().len() >= 2
    });
    incident.restart();
    has(
        &incident.says(1, &format!("pending cancel {third} --yes")),
        &["too late"],
    );
    assert_eq!(
        (
            incident.outputs().len(),
            incident.calls().len(),
            incident.dead_letters().len()
        ),
        (2, 2, 1)
    );
}
