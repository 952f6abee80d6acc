//! Reads which records of a lane are committed. That includes finished records above the group's
//! offset, and excludes deferred ones below it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use crate::client::error::OpsError;
use crate::reader::range_reader::RangeReader;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::deferred::{DeferredRecords, DeferredSummary, SourceId, StoredDeferrals};
use redrive_core::state::finished::{
    BadFinishedOffsets, FinishedEntries, FinishedField, FinishedOffsets,
};
use redrive_core::state::past_end;

/// The committed records of one partition of a lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LaneProgress {
    /// The group's offset.
    pub next: Offset,
    /// Whether a worker has found it past the log end. It then says nothing about the records before it.
    pub was_past_end: bool,
    finished: FinishedOffsets,
    deferred: DeferredRecords,
}

impl LaneProgress {
    pub fn is_committed(&self, offset: Offset) -> bool {
        (offset < self.next || self.finished.contains(offset)) && !self.is_deferred(offset)
    }

    pub fn is_deferred(&self, offset: Offset) -> bool {
        self.deferred.get(offset).is_some()
    }

    pub const fn deferred(&self) -> &DeferredRecords {
        &self.deferred
    }

    /// All earlier records are committed.
    pub fn first_uncommitted(&self) -> Offset {
        let first = self.deferred.iter().next();
        first.map_or(self.next, |first| first.offset.min(self.next))
    }

    fn add(&mut self, more: &FinishedOffsets) {
        let all = self.finished.ranges().iter().chain(more.ranges());
        self.finished = all.cloned().collect();
    }
}

/// The group's offsets in one topic, with their metadata.
pub type GroupOffsets = BTreeMap<Partition, (Offset, String)>;

/// The entries of each task in the state topic.
type Entries = BTreeMap<Partition, (FinishedEntries, StoredDeferrals)>;

impl RangeReader {
    /// Returns the progress of those `partitions` that have a committed offset. `lane` is the name of
    /// the lane that reads `topic`.
    ///
    /// It reads the state topic only if the offset metadata does not list all finished offsets, or
    /// counts deferred records, or if another client has written that of the source.
    pub fn progress(
        &self,
        lane: &str,
        topic: &TopicName,
        partitions: &[Partition],
    ) -> Result<BTreeMap<Partition, LaneProgress>, OpsError> {
        let offsets =
            |partitions: &[Partition]| self.group_offsets(topic, partitions.iter().copied());
        let entries = |partitions: &[Partition]| self.entries(self.state_topic(), partitions);
        let is_source = topic == self.source_topic();
        read((lane, topic, is_source), partitions, offsets, entries)
    }

    /// Reads from a state topic which records of the source are deferred. The offset metadata counts
    /// them too, unless another client has overwritten it.
    pub fn deferred(
        &self,
        state: &TopicName,
        partitions: &[Partition],
    ) -> Result<BTreeMap<Partition, DeferredRecords>, OpsError> {
        let entries = self.entries(state, partitions)?.into_iter();
        let source = self.source_topic();
        Ok(entries
            .map(|(task, (_, stored))| (task, records_in(stored, source)))
            .collect())
    }

    fn entries(&self, state: &TopicName, partitions: &[Partition]) -> Result<Entries, OpsError> {
        let mut entries = Entries::new();
        // A tool can set the group's offsets before the pipeline's topics exist.
        let count = self.partitions(state)?.unwrap_or(0);
        // Another task's partition may have no leader.
        let mut wanted = partitions.to_vec();
        wanted.retain(|partition| usize::try_from(partition.0).is_ok_and(|number| number < count));
        if wanted.is_empty() {
            return Ok(entries);
        }
        let ranges = self.committed_ranges(state, &wanted)?;
        self.read(&ranges, |partition, record| {
            let (finished, deferrals) = entries.entry(partition).or_default();
            let key = record.key.as_deref();
            let value = record.value.as_deref();
            finished.take(key, value);
            deferrals.take(record.offset, key, value);
            ControlFlow::Continue(())
        })?;
        Ok(entries)
    }
}

/// The deferred records that name this topic as their source.
fn records_in(stored: StoredDeferrals, topic: &TopicName) -> DeferredRecords {
    stored.restore(SourceId::new(topic, None), None).records
}

fn read(
    (lane, topic, is_source): (&str, &TopicName, bool),
    partitions: &[Partition],
    mut offsets: impl FnMut(&[Partition]) -> Result<GroupOffsets, OpsError>,
    entries: impl FnOnce(&[Partition]) -> Result<Entries, OpsError>,
) -> Result<BTreeMap<Partition, LaneProgress>, OpsError> {
    let unreadable = |partition: Partition, bad: BadFinishedOffsets| OpsError::Topic {
        topic: topic.clone(),
        detail: format!("partition `{partition}`: {bad}; a newer redrive may have written it"),
    };
    let mut all = BTreeMap::new();
    let mut incomplete = Vec::new();
    let mut foreign = Vec::new();
    if partitions.is_empty() {
        return Ok(all);
    }
    for (partition, (next, metadata)) in offsets(partitions)? {
        let field = FinishedField::read(&metadata).map_err(|bad| unreadable(partition, bad))?;
        let has_deferred = DeferredSummary::read(&metadata).is_some();
        let is_foreign = is_source && metadata.parse::<CommitMark>().is_err();
        if is_foreign {
            foreign.push(partition);
        }
        if is_foreign || has_deferred || !field.is_complete() {
            incomplete.push(partition);
        }
        let finished = field.listed;
        let deferred = DeferredRecords::default();
        all.insert(
            partition,
            LaneProgress {
                next,
                was_past_end: past_end::noted_end(&metadata).is_some(),
                finished,
                deferred,
            },
        );
    }
    if incomplete.is_empty() {
        return Ok(all);
    }
    for (partition, (finished, deferrals)) in entries(&incomplete)? {
        if let Some(progress) = all.get_mut(&partition) {
            // After another client's commit, only a worker decides whether they are handled again.
            if !foreign.contains(&partition) {
                let stored = finished.at_checkpoint(lane, progress.next);
                progress.add(&stored.map_err(|bad| unreadable(partition, bad))?);
            }
            progress.deferred = records_in(deferrals, topic);
        }
    }
    // A worker may have replaced an entry since the offsets were fetched. The new entry omits the
    // records that the group's offset has passed. Those may have been deferred since.
    for (partition, (next, metadata)) in offsets(&incomplete)? {
        if let Some(progress) = all.get_mut(&partition) {
            let first = DeferredSummary::read(&metadata).map_or(next, |summary| summary.first);
            progress.next = progress.next.max(next.min(first));
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_core::state::finished::finished_entry;

    const TASK: Partition = Partition(0);

    fn set(offsets: &[i64]) -> FinishedOffsets {
        offsets
            .iter()
            .map(|at| Offset(*at)..Offset(at + 1))
            .collect()
    }

    fn metadata(count: u64, listed: &[i64]) -> String {
        let listed = set(listed);
        format!("1 {}", FinishedField { count, listed })
    }

    /// The offsets below 8 that are not committed. Each fetch returns the next of `fetches`.
    fn unfinished(fetches: &[(i64, String)], entry: Option<&[i64]>) -> Result<Vec<i64>, OpsError> {
        let mut fetches = fetches.iter();
        let offsets = |_: &[Partition]| {
            let (next, metadata) = fetches.next().unwrap();
            Ok(BTreeMap::from([(TASK, (Offset(*next), metadata.clone()))]))
        };
        let entries = |_: &[Partition]| {
            let stored = set(entry.expect("the state topic is not needed"));
            let (key, value) = finished_entry("retry.5s", &stored);
            let mut entries = FinishedEntries::default();
            entries.take(Some(&key[..]), value.as_deref());
            Ok(BTreeMap::from([(
                TASK,
                (entries, StoredDeferrals::default()),
            )]))
        };
        let all = read(
            ("retry.5s", &TopicName::new("tier"), false),
            &[TASK],
            offsets,
            entries,
        )?;
        Ok((0..8)
            .filter(|at| !all[&TASK].is_committed(Offset(*at)))
            .collect())
    }

    #[test]
    fn a_complete_list_in_the_metadata_needs_no_state_entry() {
        let fetches = [(2, metadata(3, &[3, 4, 6]))];
        assert_eq!(unfinished(&fetches, None).unwrap(), [2, 5, 7]);
    }

    #[test]
    fn an_incomplete_list_is_completed_from_the_state_topic() {
        let fetches = [(2, metadata(3, &[6])), (2, metadata(3, &[6]))];
        assert_eq!(unfinished(&fetches, Some(&[3, 4])).unwrap(), [2, 5, 7]);
    }

    #[test]
    fn an_entry_that_is_replaced_during_the_read_leaves_no_record_unfinished_again() {
        let fetches = [(2, metadata(3, &[6])), (5, metadata(1, &[6]))];
        assert_eq!(unfinished(&fetches, Some(&[6])).unwrap(), [5, 7]);
    }

    #[test]
    fn an_offset_that_has_passed_a_newly_deferred_record_does_not_finish_it() {
        let fetches = [(2, metadata(3, &[6])), (5, "2 deferred=1@3".to_owned())];
        assert_eq!(unfinished(&fetches, Some(&[6])).unwrap(), [3, 4, 5, 7]);
    }

    #[test]
    fn an_unreadable_list_is_an_error() {
        let error = unfinished(&[(2, "1 finished=?".to_owned())], None).unwrap_err();
        assert!(error.to_string().contains("finished offsets"), "{error}");
    }
}
