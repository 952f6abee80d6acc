//! Reads a pipeline's entries in the broker's transaction log.

use std::collections::{BTreeMap, BTreeSet};

use crate::fixture::TestPipeline;
use crate::process::eventually;

/// The status follows a version, a producer id, an epoch and a timeout.
const STATUS_AT: usize = 2 + 8 + 2 + 4;
const EMPTY: u8 = 0;
const COMPLETE_COMMIT: u8 = 4;
const COMPLETE_ABORT: u8 = 5;

/// All transactional ids of the pipeline, without the group prefix.
pub(crate) fn transactional_ids(scene: &TestPipeline) -> BTreeSet<String> {
    entries(scene).map(|(id, _)| id).collect()
}

/// How many of the pipeline's transactions were aborted.
pub(crate) fn aborts(scene: &TestPipeline) -> usize {
    entries(scene).filter(is_abort).count()
}

/// Waits until more than `before` transactions were aborted and none is open. Returns their number.
pub(crate) fn await_abort(scene: &TestPipeline, before: usize) -> usize {
    let mut aborted = 0;
    eventually("the broker aborts the transaction", || {
        let log: Vec<_> = entries(scene).collect();
        aborted = log.iter().filter(|entry| is_abort(entry)).count();
        let latest = BTreeMap::from_iter(log);
        let has_ended = |status| [EMPTY, COMPLETE_COMMIT, COMPLETE_ABORT].contains(status);
        aborted > before && latest.values().all(has_ended)
    });
    aborted
}

const fn is_abort((_, status): &(String, u8)) -> bool {
    *status == COMPLETE_ABORT
}

fn entries(scene: &TestPipeline) -> impl Iterator<Item = (String, u8)> {
    let entries = scene.kafka.read_uncommitted("__transaction_state");
    entries.into_iter().filter_map(|entry| {
        // The key has a version and a length before the id.
        let id = String::from_utf8(entry.key?.split_off(4)).ok()?;
        let id = id.strip_prefix(&scene.pipeline.group)?.strip_prefix('.')?;
        Some((id.to_owned(), entry.value?[STATUS_AT]))
    })
}
