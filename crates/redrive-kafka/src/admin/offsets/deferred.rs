//! Counts the deferred records of the tasks whose offset metadata another client has overwritten.

use std::collections::BTreeMap;

use super::OffsetSnapshot;
use crate::client::config::Isolation;
use crate::client::error::{AdminError, OpsError};
use crate::reader::range_reader::RangeReader;
use redrive_core::record::position::{Lane, Offset, Partition};
use redrive_core::state::deferred::{DeferredRecords, DeferredSummary};
use redrive_topology::model::{Kafka, Pipeline};

/// What the state topic had for each such task and offset. A worker changes the list only together
/// with the metadata, so it is read once.
#[derive(Debug)]
pub(super) struct UncountedDeferrals {
    found: BTreeMap<(Partition, Offset), Option<DeferredSummary>>,
    /// Without tenants and routes, lag must also work without access to the state topic.
    is_optional: bool,
}

impl UncountedDeferrals {
    /// `None` if the pipeline defers no records.
    pub(super) fn of(pipeline: &Pipeline) -> Option<Self> {
        let is_optional = pipeline.policy.tenants.is_none() && pipeline.handler.routes().is_empty();
        (!is_optional || pipeline.policy.defers_overflow()).then(|| Self {
            found: BTreeMap::new(),
            is_optional,
        })
    }

    pub(super) fn add_to(
        &mut self,
        reading: &mut OffsetSnapshot,
        kafka: &Kafka,
        pipeline: &Pipeline,
    ) -> Result<(), AdminError> {
        let mut foreign: Vec<_> = reading
            .offsets
            .iter()
            .filter(|(id, _)| id.lane == Lane::Source && !reading.marks.contains_key(&id.partition))
            .filter_map(|(id, offsets)| Some((id.partition, offsets.committed?)))
            .collect();
        self.found.retain(|task, _| foreign.contains(task));
        foreign.retain(|task| !self.found.contains_key(task));
        if !foreign.is_empty() {
            let state = &pipeline.state.name;
            let partitions: Vec<_> = foreign.iter().map(|(partition, _)| *partition).collect();
            let read = RangeReader::open(kafka, pipeline, Isolation::Committed)
                .and_then(|reader| reader.deferred(state, &partitions));
            let stored = match read {
                Ok(stored) => stored,
                // The next reading tries again.
                Err(OpsError::Topic { .. }) if self.is_optional => {
                    foreign.clear();
                    BTreeMap::new()
                }
                Err(error) => return Err(admin_error(error, pipeline)),
            };
            for (partition, committed) in foreign {
                let summary = stored
                    .get(&partition)
                    .and_then(|records| below(records, committed));
                self.found.insert((partition, committed), summary);
            }
        }
        for (&(partition, _), summary) in &self.found {
            reading
                .deferred
                .extend(summary.map(|summary| (partition, summary)));
            reading.format_2.extend(summary.map(|_| partition));
        }
        Ok(())
    }
}

/// After a rewind, the records from the committed offset on are counted as unread.
fn below(records: &DeferredRecords, committed: Offset) -> Option<DeferredSummary> {
    let unread = records
        .iter()
        .rev()
        .take_while(|record| record.offset >= committed);
    let count = unread.fold(records.len(), |count, _| count - 1);
    let all = records.summary_after(&BTreeMap::new(), &BTreeMap::new(), committed)?;
    let first = all.first.min(committed);
    (count > 0).then_some(DeferredSummary {
        count,
        first,
        ..all
    })
}

fn admin_error(error: OpsError, pipeline: &Pipeline) -> AdminError {
    if let OpsError::Admin(error) = error {
        return error;
    }
    AdminError::Refused {
        topic: pipeline.state.name.to_string(),
        detail: format!("the deferred records cannot be counted: {error}"),
    }
}
