//! Tracks the records that a task has lost. An acknowledgement takes effect with the commit of its
//! audit record.

use redrive_core::operator::control::Trace;
use redrive_core::state::loss::{self, Lost};
use redrive_core::time::Timestamp;
use redrive_core::worker::event::{Report, Restored};

use super::request;
use crate::context::Context;
use crate::lane::{LaneState, LaneTopicState};
use crate::state::control::Control;
use crate::task::Task;
use crate::write::KeyValue;

/// Adds up the loss in the commit mark or else in the state topic, the offsets deleted or skipped
/// since, the held records that the state topic lacks, and the `deferred` records that are lost.
pub(crate) fn restore(task: &mut Task, found: &Restored, deferred: u64, cx: &mut Context<'_>) {
    let held = found
        .keys
        .as_ref()
        .zip(found.mark)
        .map_or(0, |(keys, mark)| keys.lost(mark.resume));
    let mut lost = found.mark.map_or(found.stored_loss, |mark| mark.lost);
    for records in found
        .deleted
        .into_iter()
        .chain(u64::try_from(held).ok().filter(|held| *held > 0))
        .chain((deferred > 0).then_some(deferred))
    {
        lost = Some(Lost::after(lost, records, cx.now.wall));
    }
    task.control.lost = lost;
    task.control.set_stored_loss(found.stored_loss);
    if held > 0 {
        cx.outbox.report(Report::HeldLost {
            partition: task.partition,
            count: held,
        });
    }
    let is_erased = found.mark.is_none() && found.stored_loss.is_some();
    if held > 0 || deferred > 0 || is_erased {
        // Otherwise the next owner would count the same loss again, or `lag` would not see it.
        task.commit.invalidate_mark();
        cx.commit_queue.require(task.partition);
    }
}

pub(crate) fn on_uncopied(task: &mut Task, records: u64, cx: &mut Context<'_>) {
    let earlier = task.control.lost_uncopied.unwrap_or(0);
    task.control.lost_uncopied = Some(earlier.saturating_add(records));
    if task.is_running() {
        cx.commit_queue.require(task.partition);
    }
}

/// The loss of a task after a transaction that takes `counts` records of its lanes.
pub(crate) fn lost_after(control: &Control, lanes: &[LaneState], counts: &[usize]) -> Option<Lost> {
    let is_acknowledged = |lost: &Lost| {
        request::traces(lanes, counts)
            .any(|trace| matches!(trace, Trace::Acknowledged(seen) if lost.at <= *seen))
    };
    let left = control.lost.filter(|lost| !is_acknowledged(lost));
    // Only deletions that this commit passes count. The next owner would find the others and count
    // them again.
    let lanes = lanes
        .iter()
        .zip(counts)
        .filter(|(lane, _)| lane.presence == LaneTopicState::Present);
    let passed = lanes.flat_map(|(lane, count)| {
        lane.deleted
            .iter()
            .filter(|(end, _)| *end <= lane.end_after(*count))
    });
    passed.fold(left, |before, (_, lost)| {
        Some(Lost::after(before, lost.records, lost.at))
    })
}

/// The copy in the state topic after a transaction whose mark has `lost`.
pub(crate) fn stored_after(task: &Task, lost: Option<Lost>) -> Option<Lost> {
    if task.can_write_state() {
        lost
    } else {
        task.control.stored_loss
    }
}

/// The entry that makes `lost` the copy in the state topic, unless it already is.
pub(crate) fn entry(control: &Control, lost: Option<Lost>) -> Option<KeyValue> {
    (lost != control.stored_loss).then(|| loss::state_entry(lost))
}

/// Checks an acknowledgement of the loss as it was at `seen`. Returns the text of the response.
pub(super) fn acknowledge(lost: Option<Lost>, seen: Timestamp) -> Result<String, String> {
    match lost {
        None => Ok("no loss is left to acknowledge".to_owned()),
        Some(Lost { records: 0, at }) if at <= seen => {
            Ok("a loss of unknown size is acknowledged".to_owned())
        }
        Some(Lost { records, at }) if at <= seen => {
            Ok(format!("the loss of `{records}` offsets is acknowledged"))
        }
        Some(Lost { records, .. }) => Err(format!(
            "more was lost since, `{records}` offsets in all: look again"
        )),
    }
}
