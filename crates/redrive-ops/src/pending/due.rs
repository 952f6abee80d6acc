//! Lists the source records that have no outcome yet.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::filter::Filter;
use crate::dlq::record_reader::RecordReader;
use crate::error::DlqError;
use crate::pending::PendingRecords;
use redrive_core::record::position::Lane;
use redrive_kafka::reader::range_reader::Stop;
use redrive_topology::model::Start;

impl PendingRecords<'_> {
    /// The `limit` oldest among the first unfinished records of each partition that match.
    pub(crate) fn first_due(
        &self,
        filter: &Filter,
        limit: usize,
    ) -> Result<Vec<DeadLetter>, DlqError> {
        let source = &self.client.pipeline.source;
        let policy = &self.client.pipeline.policy;
        let mut ranges = self.client.logs.ranges(source)?;
        let partitions: Vec<_> = ranges.iter().map(|range| range.partition).collect();
        let lane = policy.name_of(Lane::Source);
        let progress = self.client.logs.progress(&lane, source, &partitions)?;
        // With `sources`, `start` applies to the copier.
        let is_from_end = self.client.pipeline.start == Start::Latest && policy.sources.is_none();
        if progress.is_empty() && is_from_end {
            return Ok(Vec::new());
        }
        for range in &mut ranges {
            let of_task = progress.get(&range.partition);
            range.from = of_task.map_or(range.from, |progress| {
                progress.first_uncommitted().max(range.from)
            });
        }
        let mut first = BTreeMap::new();
        let mut found = BTreeMap::<_, usize>::new();
        self.client.logs.read_until(&ranges, |task, record| {
            if progress
                .get(&task)
                .is_none_or(|progress| !progress.is_committed(record.offset))
            {
                let letter = DeadLetter::of_source(policy, task, record);
                if !RecordReader::new(self.client).matches_record(filter, &letter) {
                    return ControlFlow::Continue(());
                }
                first.insert((letter.case.born, task, letter.place.offset), letter);
                if first.len() > limit {
                    first.pop_last();
                }
                let found = found.entry(task).or_default();
                *found += 1;
                if *found >= limit {
                    return ControlFlow::Break(Stop::Partition);
                }
            }
            ControlFlow::Continue(())
        })?;
        Ok(first.into_values().collect())
    }
}
