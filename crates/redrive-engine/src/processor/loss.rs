//! Losses of a task, and their acknowledgement, which holds from the commit that audits it.

use std::ops::Range;

use super::Processor;
use crate::lane::{Disposition, Presence, Settled};
use crate::task::Task;
use redrive_core::control::Trace;
use redrive_core::loss::Lost;
use redrive_core::position::{Epoch, Lane, Offset, Partition};
use redrive_core::time::{Now, Timestamp};

impl Processor {
    pub(super) fn deleted(
        &mut self,
        (partition, epoch, lane): (Partition, Epoch, Lane),
        offsets: Range<Offset>,
        now: Now,
    ) {
        let task = self
            .tasks
            .get_mut(&partition)
            .filter(|task| task.epoch == epoch && !offsets.is_empty());
        if let Some(state) = task.and_then(|task| task.lane(lane)) {
            state.deleted.push((
                offsets.end,
                Lost {
                    records: offsets.end.since(offsets.start),
                    at: now.wall,
                },
            ));
        }
        self.passed((partition, epoch, lane), offsets.end);
    }

    /// Whether what a task has lost may be acknowledged by somebody who has `seen` it as it was then, in words.
    pub(super) fn acknowledge(
        &self,
        partition: Partition,
        seen: Timestamp,
    ) -> Result<String, String> {
        match self.tasks.get(&partition).and_then(|task| task.lost) {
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
}

/// What a task has lost after a transaction that takes `counts` records of its lanes.
pub(super) fn lost_after(task: &Task, counts: &[usize]) -> Option<Lost> {
    let control = task.lanes.iter().zip(counts).nth(Lane::Control.index());
    let mut requests = control
        .into_iter()
        .flat_map(|(lane, count)| lane.ready_records().take(*count));
    let left = task
        .lost
        .filter(|lost| !requests.any(|request| acknowledges(request, *lost)));
    // What this commit does not pass, the next owner would find and count again.
    let lanes = task
        .lanes
        .iter()
        .zip(counts)
        .filter(|(lane, _)| lane.presence == Presence::There);
    let passed = lanes.flat_map(|(lane, count)| {
        lane.deleted
            .iter()
            .filter(|(end, _)| *end <= lane.offset_after(*count))
    });
    passed.fold(left, |before, (_, lost)| {
        Some(Lost::after(before, lost.records, lost.at))
    })
}

fn acknowledges(request: &Settled, lost: Lost) -> bool {
    matches!(&request.fate, Disposition::Obeyed(reply) if matches!(reply.trace, Trace::Acknowledged(seen) if lost.at <= seen))
}
