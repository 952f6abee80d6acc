//! Keeps a source record waiting while an older record of its key may be in another task, after the
//! source has grown. Retries continue.

use std::num::NonZeroU32;

use redrive_core::record::position::Lane;
use redrive_core::state::repartition::PlacementVerdict;
use redrive_core::worker::read::TaskRestore;

use crate::context::Context;
use crate::ordering::gap;
use crate::output::{Output, SourceWait};
use crate::task::Task;
use crate::tasks::Tasks;

/// The source has this many partitions. `asked_by` has requested the count for its next record.
pub(crate) fn on_count(
    tasks: &mut Tasks,
    count: NonZeroU32,
    asked_by: Option<TaskRestore>,
    cx: &mut Context<'_>,
) {
    for task in tasks.iter_mut() {
        let Some(check) = &mut task.source_limit.placement else {
            continue;
        };
        if asked_by
            .is_some_and(|asker| (asker.partition, asker.epoch) == (task.partition, task.epoch))
        {
            check.on_lookup(count);
        } else {
            check.on_count(count);
        }
        gap::update_clock(task, cx);
        cx.outbox.mark_dirty(task.partition);
    }
}

/// Whether the first buffered source record may be admitted.
pub(super) fn allows_next(task: &mut Task, cx: &mut Context<'_>) -> bool {
    // An earlier owner has read it, and knew more about the partitioner.
    if task.source_limit.placement.is_none() || task.is_rereading_source() {
        return true;
    }
    let source = task.lanes.get(Lane::Source.index());
    let next = source.and_then(|lane| lane.buffered().front());
    let Some((check, next)) = task.source_limit.placement.as_mut().zip(next) else {
        return true;
    };
    let offset = next.record.offset;
    let key = cx.policy.order.key.placed_by(next.record.key.as_deref());
    match check.check(task.partition, offset, key) {
        PlacementVerdict::Read => return true,
        PlacementVerdict::LookUp => cx.outbox.push(Output::CountPartitions(TaskRestore {
            partition: task.partition,
            epoch: task.epoch,
        })),
        PlacementVerdict::AwaitLookup => {}
        PlacementVerdict::Grown => report(task, Some(SourceWait::Grown), cx),
        PlacementVerdict::Misplaced => report(task, Some(SourceWait::Misplaced(offset)), cx),
    }
    false
}

/// During a wait, the gap clock follows the waiting records.
pub(super) fn update(task: &mut Task, cx: &mut Context<'_>) {
    if task.source_limit.hides_records() {
        gap::update_clock(task, cx);
    }
}

fn report(task: &mut Task, wait: Option<SourceWait>, cx: &mut Context<'_>) {
    if std::mem::replace(&mut task.source_limit.wait, wait) != wait {
        task.order.set_source_wait(wait);
        let partition = task.partition;
        cx.outbox.push(Output::SourceWaits { partition, wait });
        gap::update_clock(task, cx);
    }
}
