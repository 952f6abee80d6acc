//! Judges a pipeline by its calls from both clusters, and by its outputs on the mirror.

use std::collections::BTreeSet;

use super::site::{Call, Order, SINK, Site};

pub(super) struct Outcome {
    is_ordered: bool,
    has_output: bool,
    /// Whether a newer version of a key makes an older one unnecessary.
    drops_stale: bool,
    calls: Vec<Call>,
    outputs: Vec<Order>,
}

impl Outcome {
    pub(super) fn of(pipeline: &str, main: &Site, standby: &Site) -> Self {
        let outputs = standby.outputs(pipeline);
        let calls = main.calls().into_iter().chain(standby.calls());
        Self {
            is_ordered: !["unordered", SINK].contains(&pipeline),
            has_output: pipeline != SINK,
            drops_stale: ["latest", "offset"].contains(&pipeline),
            calls: calls.filter(|call| call.pipeline == pipeline).collect(),
            outputs,
        }
    }

    /// What is wrong or still missing for the `records` with this key.
    pub(super) fn findings(&self, key: u32, records: &BTreeSet<Order>) -> Vec<String> {
        let calls = || self.calls.iter().filter(|call| call.order.key == key);
        let successes = || calls().filter(|call| call.succeeds);
        let effects = Vec::from_iter(successes().map(|call| call.order.version));
        let outputs = self.outputs.iter().filter(|output| output.key == key);
        let outputs = Vec::from_iter(outputs.map(|output| output.version));
        let versions = records.iter().filter(|record| record.key == key);
        let versions = Vec::from_iter(versions.map(|record| record.version));

        let mut findings = Vec::new();
        let mut check = |holds: bool, what: String| {
            if !holds {
                findings.push(format!(
                    "k{key}: {what}; effects {effects:?}, outputs {outputs:?}"
                ));
            }
        };
        for version in &versions {
            let own = calls().filter(|call| call.order.version == *version);
            let keys = BTreeSet::from_iter(own.map(|call| &call.idempotency_key));
            check(keys.len() <= 1, format!("{version} has the keys {keys:?}"));
            let mut others = self.calls.iter().filter(|call| {
                let version = *version;
                call.order != Order { key, version }
            });
            let is_shared = others.any(|call| keys.contains(&call.idempotency_key));
            check(!is_shared, format!("{version} has another record's key"));
            if !self.drops_stale {
                check(effects.contains(version), format!("{version} is lost"));
                check(
                    !self.has_output || outputs.contains(version),
                    format!("{version} has no output"),
                );
            }
        }
        if self.is_ordered {
            // The first cluster may have handled later versions than the mirror has.
            let newest = versions.last();
            let ends_early = |what| format!("{what} is older than {newest:?}");
            check(effects.last() >= newest, ends_early("the last effect"));
            check(outputs.last() >= newest, ends_early("the last output"));
            // The row of a handler that writes only higher versions.
            let row = successes().reduce(|row, call| {
                let is_ignored = call
                    .guard_version
                    .is_some_and(|version| Some(version) <= row.guard_version);
                if is_ignored { row } else { call }
            });
            let row = row.map(|call| &call.order.version);
            check(row >= newest, ends_early("the highest `Redrive-Version`"));
        }
        findings
    }
}
