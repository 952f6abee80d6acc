//! Losses of a task, and their acknowledgement, which holds from the commit that audits it.

use super::Processor;
use crate::core::control::Trace;
use crate::core::lane::{Disposition, Settled};
use crate::core::loss::Lost;
use crate::core::position::{Epoch, Lane, Partition};
use crate::core::task::Task;
use crate::core::time::{Now, Timestamp};

impl Processor {
    pub(super) fn deleted(&mut self, partition: Partition, epoch: Epoch, records: u64, now: Now) {
        if let Some(task) = self.tasks.get_mut(&partition).filter(|task| task.epoch == epoch && records > 0) {
            task.lost = Some(Lost::after(task.lost, records, now.wall));
        }
    }

    /// Whether what a task has lost may be acknowledged by somebody who has `seen` it as it was then, in words.
    pub(super) fn acknowledge(&self, partition: Partition, seen: Timestamp) -> Result<String, String> {
        match self.tasks.get(&partition).and_then(|task| task.lost) {
            None => Ok("no loss is left to acknowledge".to_owned()),
            Some(Lost { records, at }) if at <= seen => {
                Ok(format!("the loss of `{records}` offsets is acknowledged"))
            }
            Some(Lost { records, .. }) => {
                Err(format!("more was lost since, `{records}` offsets in all: look again"))
            }
        }
    }
}

/// What a task has lost after a transaction that takes `counts` records of its lanes.
pub(super) fn lost_after(task: &Task, counts: &[usize]) -> Option<Lost> {
    let control = task.lanes.iter().zip(counts).nth(Lane::Control.index());
    let mut requests = control.into_iter().flat_map(|(lane, count)| lane.ready_records().take(*count));
    task.lost.filter(|lost| !requests.any(|request| acknowledges(request, *lost)))
}

pub(super) fn acknowledges(request: &Settled, lost: Lost) -> bool {
    matches!(&request.fate, Disposition::Obeyed(reply) if matches!(reply.trace, Trace::Acknowledged(seen) if lost.at <= seen))
}
