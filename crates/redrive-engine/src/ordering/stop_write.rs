//! Stops and releases keys in the transaction that changes their cases.

use bytes::Bytes;
use redrive_core::operator::case::CaseId;
use redrive_core::operator::control::Trace;
use redrive_core::state::{Stop, stop_key};
use redrive_core::worker::event::Write;

use crate::context::Context;
use crate::delivery::{Settled, replayed_case};
use crate::state::control::cases::StagedCases;
use crate::state::ordering::KeyOrder;
use crate::write;

/// The entry that a record writes after its case changes are staged. `opened` is the number of the
/// case of its dead letter.
pub(crate) fn write(
    keys: &KeyOrder,
    staged: &mut StagedCases,
    settled: &Settled,
    opened: u32,
    cx: &Context<'_>,
) -> Option<Write> {
    let stops = &keys.store.as_deref()?.stops;
    let entry = |name: &[u8], value| {
        write::state_entry(settled.id.partition, stop_key(name), value, cx.now.wall)
    };
    if let Some(key) = stops.stopped_by(settled) {
        let name = Bytes::copy_from_slice(cx.policy.order.key_of(&settled.envelope)?);
        let stop = Stop {
            case: CaseId {
                origin: settled.envelope.origin.clone(),
                number: opened,
            },
            since: stops.get(key).map_or(cx.now.wall, |(_, stop)| stop.since),
        };
        let write = entry(&name, Some(stop.to_bytes()));
        staged.stops.insert(key, Some((name, stop)));
        return Some(write);
    }
    let case = changed_case(settled).filter(|case| staged.is_finished(case))?;
    // A failed replay in this transaction has finished the case, and has given the key its next one.
    let key = stops
        .key_of(&case)
        .filter(|key| !staged.stops.contains_key(key))?;
    staged.stops.insert(key, None);
    Some(entry(&stops.get(key)?.0, None))
}

pub(crate) fn on_committed(keys: &mut KeyOrder, staged: &StagedCases) {
    let Some(store) = keys.store.as_deref_mut() else {
        return;
    };
    for (key, entry) in &staged.stops {
        store.set_stop(*key, entry.clone());
    }
}

/// The case that a request or a replay changes.
fn changed_case(settled: &Settled) -> Option<CaseId> {
    if let Some(Trace::Case(step)) = settled.fate.trace() {
        return Some(step.id.clone());
    }
    replayed_case(&settled.envelope)
}
