//! Checks whether the source record still exists for dead letters that hold a payload reference.

use std::collections::BTreeMap;

use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::{DlqClient, DlqError};
use redrive_core::headers::name;
use redrive_core::position::{Offset, Origin, Partition, TopicName};

/// Caches the log start offsets of source topics. Each is fetched once and lazily, because the
/// caller may lack the ACLs.
pub(super) struct PayloadRefChecker<'a> {
    client: &'a DlqClient,
    /// `None` if the fetch failed.
    starts: BTreeMap<TopicName, Option<BTreeMap<Partition, Offset>>>,
}

impl<'a> PayloadRefChecker<'a> {
    pub(super) const fn new(client: &'a DlqClient) -> Self {
        Self {
            client,
            starts: BTreeMap::new(),
        }
    }

    /// Whether the referenced record is known to be deleted. Fails only once for an inaccessible
    /// topic.
    pub(super) fn is_gone(&mut self, letter: &DeadLetter) -> Result<bool, DlqError> {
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
                &self.client.logs,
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
