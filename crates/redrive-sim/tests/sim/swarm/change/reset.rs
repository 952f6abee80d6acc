//! Lets a tool change any offsets of a pipeline that was stopped under load, whatever waits.
//!
//! The model compares what a task restores with what was committed before the tool ran. A record that
//! it passes must be counted as lost. A record that it reads again needs a rewind of the source or an
//! operator's acceptance, and only such a record may have its outputs twice.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::commit_mark::ResumeState;
use redrive_core::state::{PositionAccuracy, past_end};
use redrive_core::worker::event::{LaneStart, Restored};
use redrive_sim::swarm::change::Change;
use redrive_sim::swarm::reset::{Edit, Reset};

use crate::cluster::log::Isolation;
use crate::cluster::{Topic, TopicPartition};
use crate::coverage::Situation;
use crate::lineage::{RecordOrigin, origin_of};
use crate::model::{Finding, found};
use crate::offset_set::OffsetSet;
use crate::stored_offsets;
use crate::swarm::actions::Action;
use crate::world::{Step, World};

#[derive(Default)]
pub(crate) struct Resets {
    lanes: BTreeMap<TopicPartition, EditedLane>,
}

/// A lane whose offset the tool has changed.
struct EditedLane {
    edit: Edit,
    /// The offset and the finished offsets before that.
    before: (i64, OffsetSet),
    is_rewound: bool,
    /// Whether its checkpoint was exact.
    is_exact: bool,
    /// The records that the task has passed without a fate, and those that it reads again.
    skipped: BTreeSet<i64>,
    repeated: BTreeSet<i64>,
}

impl EditedLane {
    fn was_committed(&self, offset: i64) -> bool {
        let (next, finished) = &self.before;
        offset < *next || finished.contains(offset)
    }
}

impl World {
    pub(crate) fn resets_under_load(&self) -> bool {
        matches!(self.plan.change(), Some(Change::Reset))
    }

    /// Changes the offsets of the lanes that have run.
    pub(crate) fn reset_under_load(&mut self, reset: Reset) {
        for partition in 0..self.plan.partitions {
            for lane in self.cluster.lanes() {
                if let Some(edit) = reset.edit(lane, partition) {
                    self.edit_lane(lane, partition, edit);
                }
            }
        }
        let mut edits = self.changes.resets.lanes.values();
        if edits.any(|lane| matches!(lane.edit, Edit::PastEnd(_))) {
            self.actions_left += 1;
            let wait = self.random.millis(3_000, 30_000);
            self.after(wait, Step::Act(Action::CorrectOffsets));
        }
    }

    fn edit_lane(&mut self, lane: Lane, partition: i32, edit: Edit) -> Option<()> {
        let place = TopicPartition::lane(lane, partition);
        let checkpoint = self.checkpoint_of(lane, partition)?;
        let committed = self.cluster.committed(place)?;
        let next = committed.offset;
        let entry = self.finished_entry(lane, partition);
        let finished = stored_offsets::at_commit(next, &committed.metadata, entry.as_ref());
        let end = self.cluster.log(place).end();
        let to = match edit {
            Edit::Back(by) => Some((next - by).max(0)),
            Edit::Forward(by) => Some((next + by).min(end)),
            Edit::PastEnd(by) => Some(end + by),
            Edit::Delete => None,
        };
        self.edit_offset(place, to);
        self.reached.insert(Situation::Swarm("reset under load"));
        let edited = EditedLane {
            edit,
            before: (next, finished.expect("the finished offsets are stored")),
            is_rewound: lane == Lane::Source && to.is_some_and(|to| to < next),
            is_exact: checkpoint.standing == PositionAccuracy::Exact,
            skipped: BTreeSet::new(),
            repeated: BTreeSet::new(),
        };
        self.changes.resets.lanes.insert(place, edited);
        Some(())
    }

    fn finished_entry(&self, lane: Lane, partition: i32) -> Option<OffsetSet> {
        let name = self.plan.policy.name_of(lane);
        let mut state = self.committed_records(Topic::State, partition).into_iter();
        let entry = state.rfind(|record| {
            record.key.as_deref().and_then(stored_offsets::entry_lane) == Some(name.as_str())
        })?;
        entry.value.as_deref().map(stored_offsets::in_entry)
    }

    /// Sets the offsets that were past the end back to where they were. One that the log has reached
    /// before any worker saw it was a skip.
    pub(crate) fn correct_offsets(&mut self) {
        let lanes = self.changes.resets.lanes.iter();
        let corrections: Vec<_> = lanes
            .filter(|(place, lane)| {
                let committed = self.cluster.committed(**place);
                matches!(lane.edit, Edit::PastEnd(_))
                    && committed.is_some_and(|committed| committed.is_from_tool())
            })
            .map(|(place, lane)| (*place, lane.before.0))
            .collect();
        for (place, offset) in corrections {
            self.edit_offset(place, Some(offset));
        }
    }

    /// Whether a task cannot start because an offset is past the end, or has been. Notes that in the offset.
    pub(crate) fn is_past_end(&mut self, places: &[TopicPartition]) -> bool {
        let mut is_blocked = false;
        for &place in places {
            let Some(committed) = self.cluster.committed(place).cloned() else {
                continue;
            };
            let end = self.cluster.log(place).end();
            if past_end::noted_end(&committed.metadata).is_some() {
                is_blocked = true;
            } else if committed.offset > end {
                let metadata = past_end::with_note(&committed.metadata, Offset(end));
                self.cluster.set_offset(place, committed.offset, metadata);
                self.reached.insert(Situation::Swarm("past the end"));
                is_blocked = true;
            }
        }
        is_blocked
    }

    /// Whether a worker has yet to commit the lane's offset for good.
    fn is_unsettled(&self, place: TopicPartition) -> bool {
        let committed = self.cluster.committed(place);
        let mark = self.mark(place.partition);
        committed.is_none_or(|committed| committed.is_from_tool())
            || mark.is_some_and(|mark| mark.resume == ResumeState::Stale)
    }

    pub(super) fn is_reset_pending(&self) -> bool {
        let mut places = self.changes.resets.lanes.keys();
        self.resets_under_load()
            && (self.actions_left > 0
                || self.in_outage
                || places.any(|place| self.is_unsettled(*place)))
    }

    /// Compares what a task restores with what was committed before the reset.
    pub(super) fn check_restore_after_reset(&mut self, partition: i32, restored: &Restored) {
        for (lane, start) in self.cluster.lanes().zip(&restored.lanes) {
            let place = TopicPartition::lane(lane, partition);
            // Only the acceptance of repeats is ever written to the control topic.
            if lane == Lane::Control || !self.is_unsettled(place) {
                continue;
            }
            let records = self
                .cluster
                .read(place, 0, usize::MAX, Isolation::Committed);
            let Some(edited) = self.changes.resets.lanes.get_mut(&place) else {
                continue;
            };
            let finished = &restored.finished.lanes[&lane];
            let is_passed = |offset: Offset| offset < start.offset() || finished.contains(offset);
            let changed = records
                .iter()
                .filter(|record| is_passed(record.offset) != edited.was_committed(record.offset.0))
                .map(|record| record.offset.0);
            let (skipped, repeated): (BTreeSet<i64>, BTreeSet<i64>) =
                changed.partition(|offset| is_passed(Offset(*offset)));
            edited.skipped = skipped;
            edited.repeated = repeated;
            let may_skip = matches!(edited.edit, Edit::Forward(_) | Edit::PastEnd(_));
            let may_repeat = edited.is_rewound || matches!(start, LaneStart::Stale { .. });
            let is_right = (may_skip || edited.skipped.is_empty())
                && (may_repeat || edited.repeated.is_empty());
            let detail = format!(
                "after {:?}, {place:?} skips {:?} and repeats {:?}",
                edited.edit, edited.skipped, edited.repeated
            );
            if !finished.is_empty() {
                self.reached
                    .insert(Situation::Swarm("finished across a reset"));
            }
            if !is_right {
                self.judge(found("reset", detail));
            }
        }
    }

    /// Every skipped record is counted, and nothing is counted where the task can know of no skip.
    pub(super) fn check_skips(&mut self) -> Result<(), Finding> {
        for partition in 0..self.plan.partitions {
            let lanes = || {
                let all = self.changes.resets.lanes.iter();
                all.filter(|(place, _)| place.partition == partition)
                    .map(|(_, lane)| lane)
            };
            let skipped: usize = lanes().map(|lane| lane.skipped.len()).sum();
            let may_count = lanes().any(|lane| match lane.edit {
                Edit::Back(_) | Edit::Delete => !lane.is_exact,
                Edit::Forward(_) | Edit::PastEnd(_) => true,
            });
            let lost = self.mark(partition).and_then(|mark| mark.lost);
            let counted = lost.map_or(0, |lost| lost.records as usize);
            if counted < skipped || lost.is_some() && !may_count {
                let detail = format!("task {partition} has skipped {skipped}, and counts {lost:?}");
                return found("reset", detail);
            }
            if skipped > 0 {
                self.reached.insert(Situation::Swarm("skip counted"));
            }
        }
        Ok(())
    }

    /// The records whose outputs show that the handler's row must not be older. A record that is read
    /// again needs them from both passes, because its repeat can fail after that of an older record.
    pub(super) fn succeeded_after_reset(&self) -> Result<BTreeSet<RecordOrigin>, Finding> {
        let mut writers: BTreeMap<RecordOrigin, BTreeSet<_>> = BTreeMap::new();
        for partition in 0..self.plan.partitions {
            let topic = Topic::Output;
            let log = self.cluster.log(TopicPartition { topic, partition });
            for (_, stored) in log.data(0, log.end()) {
                if self.cluster.counts(stored.by) {
                    let root = origin_of(&stored.record).expect("an output");
                    writers.entry(root).or_default().insert(stored.by);
                }
            }
        }
        let key_of = |root: RecordOrigin| {
            let stored = self.cluster.log(root.place).at(root.offset);
            stored.and_then(|stored| stored.record.key.clone())
        };
        // An operator has accepted that these finished retries run again.
        let lanes = &self.changes.resets.lanes;
        let accepted: BTreeSet<RecordOrigin> = lanes
            .iter()
            .filter(|(place, _)| place.topic != Topic::Source)
            .flat_map(|(place, lane)| {
                let log = self.cluster.log(*place);
                lane.repeated
                    .iter()
                    .filter_map(move |at| log.at(*at)?.origin)
            })
            .collect();
        let accepted_keys: BTreeSet<_> = accepted.iter().map(|root| key_of(*root)).collect();
        let has_own_versions = !self.plan.policy.order.versions().is_empty();
        let mut succeeded = BTreeSet::new();
        for (root, writers) in writers {
            let source = lanes.get(&root.place);
            let is_repeated = source.is_some_and(|lane| lane.repeated.contains(&root.offset));
            let passes = 1 + usize::from(is_repeated);
            if writers.len() > passes && !accepted.contains(&root) {
                let detail = format!("{root:?} has its outputs {} times", writers.len());
                return found("reset", detail);
            }
            let is_complete = writers.len() == passes && !accepted_keys.contains(&key_of(root));
            if has_own_versions || is_complete {
                succeeded.insert(root);
            }
        }
        Ok(succeeded)
    }
}
