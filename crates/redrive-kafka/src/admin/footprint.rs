//! Counts redrive's own topics and partitions, which managed services limit or bill.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use crate::admin::plan::TopicDescription;
use crate::admin::topic_spec::{TopicKind, TopicSpec};
use redrive_core::record::position::TopicName;
use redrive_topology::model::Cleanup;

/// Sources, outputs and replicas are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Footprint {
    pub topics: usize,
    pub partitions: usize,
    pub compacted_partitions: usize,
}

impl Footprint {
    /// Counts the topics as they are once they match their sources. `None` if a source is not
    /// visible.
    pub(super) fn of(
        specs: &[TopicSpec],
        found: &BTreeMap<TopicName, TopicDescription>,
    ) -> Option<Self> {
        let count = |topic: &TopicName| found.get(topic).map_or(0, TopicDescription::partitions);
        let mut total = Self::default();
        for spec in specs {
            let (source, is_compacted) = match &spec.kind {
                TopicKind::Foreign => continue,
                TopicKind::Drained(source) => (Some(source), false),
                TopicKind::Own(own) => (
                    own.shape.source(),
                    !matches!(own.cleanup, Cleanup::Delete(_)),
                ),
            };
            let needed = Some(source.map_or(1, count)).filter(|needed| *needed > 0)?;
            let partitions = needed.max(count(&spec.topic));
            total.topics += 1;
            total.partitions += partitions;
            total.compacted_partitions += if is_compacted { partitions } else { 0 };
        }
        Some(total)
    }
}

impl fmt::Display for Footprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} internal topics with {} partitions, {} of them compacted",
            self.topics, self.partitions, self.compacted_partitions
        )
    }
}
