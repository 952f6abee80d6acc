//! Stops a task whose restored positions may be out of date, until an operator accepts the repeats.

use redrive_core::config::policy::Policy;
use redrive_core::record::position::{Lane, OffsetRange, Partition};
use redrive_core::worker::event::{LaneStart, Report};

use crate::context::Context;
use crate::ordering::gap;
use crate::state::control::{Control, LostOffsets};
use crate::task::Task;

/// Why repeats were not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotAccepted {
    /// This worker does not have the task, or the task is not waiting for an acceptance.
    #[error("task `{partition}` waits for nothing: there are no repeats to accept")]
    NothingStale {
        /// The partition of the task.
        partition: Partition,
    },
    /// The ranges differ from those that may be repeated.
    #[error(
        "task `{partition}` may repeat `{expected}`, not `{found}`\nhint: redrive resume \
         {pipeline} --accept-repeats {expected}"
    )]
    OtherRanges {
        /// The partition of the task.
        partition: Partition,
        /// The name of its pipeline.
        pipeline: String,
        /// The ranges that may be repeated.
        expected: String,
        /// The ranges in the request.
        found: String,
    },
}

/// Returns the ranges that the task may repeat. Unless they are empty, the task's offsets count as
/// lost.
pub(crate) fn restore(
    control: &mut Control,
    partition: Partition,
    lanes: &[LaneStart],
    policy: &Policy,
) -> Vec<OffsetRange> {
    let range = |(lane, start): (Lane, &LaneStart)| match *start {
        LaneStart::Committed(_) | LaneStart::Fresh(_) | LaneStart::Absent => None,
        LaneStart::Stale { from, to } => (from < to).then(|| OffsetRange {
            topic: policy.topic_of(lane).clone(),
            partition,
            from,
            to,
        }),
    };
    let ranges: Vec<OffsetRange> = policy.topic_lanes().zip(lanes).filter_map(range).collect();
    if !ranges.is_empty() {
        control.lost_offsets = Some(LostOffsets::Unaccepted(ranges.clone()));
    }
    ranges
}

pub(crate) fn accept_repeats(
    task: &mut Task,
    ranges: &[OffsetRange],
    cx: &mut Context<'_>,
) -> Result<(), NotAccepted> {
    let partition = task.partition;
    let Some(LostOffsets::Unaccepted(expected)) = &task.control.lost_offsets else {
        return Err(NotAccepted::NothingStale { partition });
    };
    if sorted(ranges) != sorted(expected) {
        // Formatted as in the task's report, so that the operator can copy it.
        return Err(NotAccepted::OtherRanges {
            partition,
            pipeline: cx.policy.name.clone(),
            expected: format_ranges(expected),
            found: format_ranges(ranges),
        });
    }
    task.control.lost_offsets = Some(LostOffsets::Accepted);
    task.commit.request_checkpoint();
    cx.commit_queue.require(partition);
    cx.outbox.mark_dirty(partition);
    Ok(())
}

/// Whether a transaction that takes `counts` records of the lanes commits the acceptance. It does
/// so only together with the response to the operator.
pub(crate) fn commits_acceptance(task: &Task, counts: &[usize]) -> bool {
    let taken = counts.get(Lane::Control.index()).copied().unwrap_or(0);
    task.control.lost_offsets == Some(LostOffsets::Accepted)
        && task
            .lane(Lane::Control)
            .is_none_or(|lane| lane.window.ready() == taken)
}

/// Whether the task's offsets still count as lost after a transaction that takes `counts` records
/// of the lanes.
pub(crate) fn has_lost_offsets_after(task: &Task, counts: &[usize]) -> bool {
    task.control.has_lost_offsets() && !commits_acceptance(task, counts)
}

/// The acceptance is committed.
pub(crate) fn resume(task: &mut Task, cx: &mut Context<'_>) {
    task.control.lost_offsets = None;
    task.commit.mark_started();
    cx.outbox.mark_dirty(task.partition);
    gap::update_clock(task, cx);
    cx.outbox.report(Report::RepeatsAccepted {
        partition: task.partition,
    });
}

fn sorted(ranges: &[OffsetRange]) -> Vec<OffsetRange> {
    let mut ranges = ranges.to_vec();
    ranges.sort();
    ranges
}

fn format_ranges(ranges: &[OffsetRange]) -> String {
    let ranges: Vec<String> = ranges.iter().map(OffsetRange::to_string).collect();
    ranges.join(" ")
}
