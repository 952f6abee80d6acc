//! Decides what happens to further source records once many of them queue behind their keys.
//!
//! Deferring them lets other keys pass, but takes several times the work of handling them. So while
//! the queues move fast, the source waits for them instead.

use std::num::NonZeroU64;

use redrive_core::config::options::CommitOrder;
use redrive_core::config::policy::Policy;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::Lane;
use redrive_core::time::Monotonic;
use redrive_core::worker::copier::LEAD_RECORDS;

use crate::context::Context;
use crate::task::Task;

/// Until when the source waits for room in the queues, if it does.
pub(super) fn source_waits_until(task: &Task, cx: &Context<'_>) -> Option<Monotonic> {
    let until = task.lane(Lane::Source)?.awaits_queues_until?;
    (until > cx.now.mono && are_crowded(task, cx) && cx.policy.defers_overflow()).then_some(until)
}

/// Whether a record would wait for its key in a queue or a store that stops the source when it is full.
pub(super) fn crowds_out_others(task: &Task, envelope: &Envelope, cx: &Context<'_>) -> bool {
    let long_queue = cx.policy.deferral.long_queue;
    are_crowded(task, cx) && task.order.queue_length(envelope, &cx.policy.order) >= long_queue
        || task.order.overfull_key(envelope, cx.policy).is_some()
}

fn are_crowded(task: &Task, cx: &Context<'_>) -> bool {
    let queued = task
        .lane(Lane::Source)
        .map_or(0, |source| source.window.behind_key());
    queued >= cx.policy.deferral.long_queue
        && match task.commit_order {
            CommitOrder::Key => {
                queued >= queue_limit(cx.policy) || cx.memory.are_queues_half_full()
            }
            // This order is chosen so that the offset waits for a slow record. Other topics must not.
            CommitOrder::Partition => cx.policy.topics_take_turns(),
        }
}

/// How many source records of a task may queue behind their keys before long queues are deferred.
/// With `sources`, the queues of all tasks together must stay well below the copier's lead.
fn queue_limit(policy: &Policy) -> usize {
    let own = policy.out_of_order.queued / 2;
    let share_of_lead = policy.sources.as_ref().and_then(|sources| {
        usize::try_from(LEAD_RECORDS / 2 / NonZeroU64::from(sources.partitions)).ok()
    });
    share_of_lead.map_or(own, |share| share.min(own))
}
