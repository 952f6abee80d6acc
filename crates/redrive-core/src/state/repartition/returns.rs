//! Lets the failures of returned records find their entries after the input topic has grown.

use std::num::NonZeroU32;

use super::{Put, StateSnapshot};

/// Copies each entry to the task that now gets its failures without a token. The entry also stays,
/// because a token still names the old task.
pub fn return_copies(
    snapshot: &StateSnapshot,
    partitions: NonZeroU32,
) -> impl Iterator<Item = Put> {
    let entries = snapshot.returns.values().flat_map(|task| &task.0);
    entries.filter_map(move |(id, entry)| {
        let partition = entry.placement.task(partitions);
        let known = snapshot
            .returns
            .get(&partition)
            .and_then(|returns| returns.0.get(id));
        known
            .is_none_or(|known| known.at < entry.at)
            .then(|| Put::new(partition, id.key(), Some(entry.to_bytes())))
    })
}
