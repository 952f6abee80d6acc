//! Whether the source records are still there that dead letters refer to in place of a value.

use std::collections::BTreeMap;

use crate::dlq::dead_letter::Letter;
use crate::dlq::{DlqError, Office};
use redrive_core::headers::name;
use redrive_core::position::{Offset, Origin, Partition, TopicName};

/// Where the topics begin in which values stand. Each is asked for once, when it is needed: not everybody may see them.
pub(super) struct Referred<'a> {
    office: &'a Office,
    /// `None` where the brokers have not told.
    starts: BTreeMap<TopicName, Option<BTreeMap<Partition, Offset>>>,
}

impl<'a> Referred<'a> {
    pub(super) const fn new(office: &'a Office) -> Self {
        Self {
            office,
            starts: BTreeMap::new(),
        }
    }

    /// Whether a dead letter refers to a record that is known to be deleted. Fails once for a topic that cannot be seen.
    pub(super) fn is_gone(&mut self, letter: &Letter) -> Result<bool, DlqError> {
        if letter.text(&name::PAYLOAD_REF).is_none() {
            return Ok(false);
        }
        let Origin {
            topic,
            partition,
            offset,
        } = &letter.id.origin;
        if !self.starts.contains_key(topic) {
            let (logs, starts) = (
                &self.office.logs,
                self.starts.entry(topic.clone()).or_default(),
            );
            let ranges = if logs.partitions(topic)?.is_some() {
                logs.bounds(topic)?
            } else {
                Vec::new()
            };
            *starts = Some(
                ranges
                    .iter()
                    .map(|range| (range.partition, range.from))
                    .collect(),
            );
        }
        let starts = self.starts.get(topic).and_then(Option::as_ref);
        Ok(starts.is_some_and(|starts| starts.get(partition).is_none_or(|start| offset < start)))
    }
}
