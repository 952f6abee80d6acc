//! Works out what a transaction adds to the [write log](crate::state::write_log) of each task.

use std::collections::{BTreeMap, BTreeSet};

use super::event::{Target, Write};
use crate::record::headers::name;
use crate::record::position::{Partition, TopicName};
use crate::state::StateEntry;
use crate::state::write_log::{Destination, Digest, LastWrite};

/// The last write of each task to each partition. `placed` has the partitions of the writes that are
/// delivered.
pub fn last_writes<'a>(
    writes: &[Write],
    placed: &[Option<Partition>],
    topic_of: impl Fn(Target) -> Option<&'a TopicName>,
) -> BTreeMap<Partition, Vec<LastWrite>> {
    let mut last: BTreeMap<Partition, Vec<LastWrite>> = BTreeMap::new();
    let mut seen = BTreeSet::new();
    let mut targets = BTreeSet::new();
    for (index, write) in writes.iter().enumerate().rev() {
        let (partition, kind): (_, fn(Destination, Digest) -> LastWrite) = match write.target {
            Target::Output | Target::Named(_) | Target::StaleOutput => {
                (placed.get(index).copied().flatten(), LastWrite::Output)
            }
            Target::Tier(_) | Target::Replay | Target::DeadLetter | Target::State => {
                (Some(write.partition), LastWrite::Own)
            }
            // No record is lost with these.
            Target::Cases | Target::Audit => continue,
        };
        let key = (write.partition, partition, write.target);
        if targets.contains(&key) || is_checkpoint(write) {
            continue;
        }
        targets.insert(key);
        // Two targets can have one topic.
        let topic = topic_of(write.target);
        if seen.insert((write.partition, partition, topic)) {
            let to = topic
                .zip(partition)
                .map(|(topic, at)| Destination::new(topic, at));
            let found = to.map_or(LastWrite::Unplaced, |to| kind(to, digest(write)));
            last.entry(write.partition).or_default().push(found);
        }
    }
    last
}

/// Whether a failover does without the write, so that a state topic that lags costs no repeats.
pub(crate) fn is_checkpoint(write: &Write) -> bool {
    write.target == Target::State
        && matches!(
            StateEntry::read(write.key.as_deref(), None),
            Ok(StateEntry::Position { .. }
                | StateEntry::Finished(_)
                | StateEntry::JobSlot(_)
                | StateEntry::Setting(_)
                | StateEntry::VersionPrecision
                | StateEntry::Clock(_))
        )
}

fn digest(write: &Write) -> Digest {
    let event_id = write
        .headers
        .iter()
        .find(|(header_name, _)| *header_name == name::EVENT_ID.as_str());
    let event_id = event_id.and_then(|(_, value)| value);
    Digest::of(write.key.as_deref(), write.value.as_deref(), event_id)
}
