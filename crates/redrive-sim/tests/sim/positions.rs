//! Where the lanes of a restored task resume, with their finished offsets. It reads the cluster as
//! the restorer of `redrive-kafka` does, and leaves the decisions to the same code.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;

use redrive_core::config::policy::Policy;
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::deferred::{BackloggedTopics, SourceId, StoredDeferrals};
use redrive_core::state::finished::{FinishedEntries, FinishedOffsets};
use redrive_core::state::resume::{GroupOffset, OffsetWriter, Resume, StoredLane};
use redrive_core::state::tier_counts::{TierCount, TierCounts, TierPosition};
use redrive_core::state::{Setting, StateEntry, loss};
use redrive_core::worker::event::{LaneStart, Restored};

use super::cluster::log::Isolation;
use super::cluster::{Cluster, TopicPartition};

/// Sets the positions in `found`, which has the commit mark, from the group and the state topic.
pub(crate) fn restore<'a>(
    policy: &Policy,
    cluster: &Cluster,
    (partition, lanes): (i32, &[Lane]),
    state: impl Iterator<Item = &'a Record>,
    found: &mut Restored,
) {
    let mut entries = FinishedEntries::default();
    let mut checkpoints = BTreeMap::new();
    let mut deferrals = StoredDeferrals::default();
    for record in state {
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        entries.take(key, value);
        deferrals.take(record.offset, key, value);
        match StateEntry::read(key, value).expect("a readable entry") {
            StateEntry::Position { lane, position } => drop(checkpoints.insert(lane, position)),
            StateEntry::Pause(pause) => found.pause = pause,
            StateEntry::Setting(Setting::Loss) => {
                found.stored_loss = value.and_then(loss::from_value);
            }
            StateEntry::Return(id) => found.returns.set(id, value),
            StateEntry::JobSlot(id) => found.job_slots.set(id, value),
            _ => {}
        }
    }
    found.is_mark_missing = found.mark.is_none() && !checkpoints.is_empty();
    found.lanes = Vec::new();
    found.ends = Vec::new();
    found.finished.entries = entries.lanes();
    let counted = found.mark.and_then(|mark| mark.deferred);
    *found.finished.deferrals = deferrals.restore(SourceId::new(&policy.source, None), counted);
    let source = cluster.committed(TopicPartition::lane(Lane::Source, partition));
    let metadata = source.map_or("", |source| source.metadata.as_str());
    found.finished.deferrals.backlogged = BackloggedTopics::read(metadata);
    let tier_counts = TierCounts::read(metadata);
    for &lane in lanes {
        let place = TopicPartition::lane(lane, partition);
        let name = policy.name_of(lane);
        let log = Offset(cluster.log(place).start())..Offset(cluster.log(place).end());
        let stored = StoredLane {
            lane,
            name: &name,
            committed: group_offset(cluster, (lane, partition), found.mark),
            checkpoint: checkpoints.get(&name).and_then(Option::as_ref),
            is_cut: false,
            entries: &entries,
            log: log.clone(),
        };
        let (start, lost, finished) = match stored.resume().expect("readable finished offsets") {
            Some(resume) => {
                let lost = lost_before(cluster, place, &resume);
                (resume.start(&log), lost, resume.finished)
            }
            None => {
                let lost = Some(log.start.since(Offset(0))).filter(|lost| *lost > 0);
                let finished = FinishedOffsets::default();
                (LaneStart::Fresh(log.start), lost, finished)
            }
        };
        if let Some(lost) = lost {
            *found.deleted.get_or_insert(0) += lost;
        }
        if matches!(lane, Lane::Tier(_)) {
            let from = start.offset();
            let done = finished.count_in(from..log.end);
            let count = tier_counts.at(TierPosition::new(name.as_bytes(), from, done));
            let count = count.unwrap_or(TierCount::from_end(from, log.end));
            found.tier_counts.insert(lane, count);
        }
        found.lanes.push(start);
        found.ends.push(log.end);
        found.finished.lanes.insert(lane, finished);
    }
}

fn group_offset(
    cluster: &Cluster,
    (lane, partition): (Lane, i32),
    mark: Option<CommitMark>,
) -> Option<GroupOffset<'_>> {
    let committed = cluster.committed(TopicPartition::lane(lane, partition))?;
    Some(GroupOffset {
        offset: Offset(committed.offset),
        metadata: &committed.metadata,
        writer: if committed.is_from_tool() {
            OffsetWriter::Tool
        } else {
            OffsetWriter::own(lane, mark)
        },
    })
}

/// The number of unfinished offsets that a tool has skipped or that are deleted, if any are.
fn lost_before(cluster: &Cluster, place: TopicPartition, resume: &Resume) -> Option<u64> {
    let start = Offset(cluster.log(place).start());
    let Ok(skipped) = resume.skipped(start, |offsets: Range<Offset>, finished| {
        let records = cluster.read(place, offsets.start.0, usize::MAX, Isolation::Committed);
        let mut all = records.iter().map(|record| record.offset);
        Ok::<_, Infallible>(all.find(|at| offsets.contains(at) && !finished.contains(*at)))
    });
    let deleted = (resume.offset < start).then_some(resume.offset..start);
    let ranges = skipped.into_iter().chain(deleted);
    ranges
        .map(|offsets| resume.unfinished_in(offsets))
        .reduce(|sum, count| sum + count)
}
