//! Keeps a source record waiting while an older record of its key may be unknown to the task: in another
//! task after the source has grown, or in a tier since before the order settings. Retries continue.

use std::num::NonZeroU32;
use std::sync::Arc;

use redrive_core::record::headers::input;
use redrive_core::record::position::Lane;
use redrive_core::state::deferred::Section;
use redrive_core::state::repartition::PlacementVerdict;
use redrive_core::worker::event::Restored;
use redrive_core::worker::read::TaskRestore;

use super::decode::Admission;
use crate::context::Context;
use crate::delivery::{Disposition, WaitsFor};
use crate::ordering::{gap, offsets};
use crate::output::{Output, SourceWait};
use crate::state::source_limit::UnorderedRetries;
use crate::task::Task;
use crate::tasks::Tasks;

/// For a task whose lanes are set up.
pub(crate) fn restore(task: &mut Task, found: &mut Restored) {
    task.source_limit.placement = found.placement.take();
    task.source_limit.unordered = found.has_unordered_retries.then(UnorderedRetries::default);
    if has_read_earlier_retries(task) {
        task.source_limit.unordered = None;
    }
}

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
    if task.source_limit.unordered.is_some() {
        return false;
    }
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

/// Reports the wait for earlier retries, or ends it. During any wait, the gap clock follows the waiting records.
pub(super) fn update(task: &mut Task, cx: &mut Context<'_>) {
    if task.source_limit.hides_records() {
        gap::update_clock(task, cx);
    }
    if task.source_limit.unordered.is_none() || !task.is_running() {
        return;
    }
    if has_read_earlier_retries(task) {
        task.source_limit.unordered = None;
        task.deferral.mark_all_for_check();
        task.commit.invalidate_mark();
        cx.commit_queue.require(task.partition);
        return report(task, None, cx);
    }
    // The rest of a tier is often only transaction markers.
    if task.has_buffered_retry() {
        report(task, Some(SourceWait::UnorderedRetries), cx);
    }
}

/// Makes a retry from before the order settings known to them. `lane` is the one that it acts as.
pub(super) fn cover_retry(
    task: &mut Task,
    lane: Lane,
    admission: &mut Admission,
    cx: &Context<'_>,
) {
    let Some(retries) = &mut task.source_limit.unordered else {
        return;
    };
    if let Admission::Settle { fate, .. } = admission
        && let Disposition::Hop { tier, due } = *fate
    {
        // Unlike a hop, this blocks its key.
        let waits_for = WaitsFor::Due;
        *fate = Disposition::Wait {
            tier,
            due,
            waits_for,
        };
    }
    if let Admission::Deliver { envelope, .. } | Admission::Settle { envelope, .. } = admission
        && matches!(lane, Lane::Tier(_) | Lane::Replay)
        && cx.policy.order.uses_offsets()
        && envelope.version.is_none()
        && envelope.life.replay.is_none()
        && let Some(key) = task.order.key_of(envelope, &cx.policy.order)
    {
        let offset = input::offset(envelope);
        let newest = retries.newest.entry(key).or_insert(offset);
        *newest = offset.max(*newest);
        offsets::adopt_retry(&mut task.order, key, Arc::make_mut(envelope), *newest, cx);
    }
}

fn has_read_earlier_retries(task: &Task) -> bool {
    let mut lanes = task.lanes();
    let first_stored = task.deferral.stored().iter_all().next();
    let retries = task.source_limit.unordered.as_ref();
    lanes.all(|(lane, state)| {
        !matches!(lane, Lane::Tier(_) | Lane::Replay) || state.has_caught_up(0)
    }) && first_stored.is_none_or(|record| Section::of(record.offset) != Section::Front)
        && retries.is_none_or(|retries| retries.withdrawn == 0)
}

fn report(task: &mut Task, wait: Option<SourceWait>, cx: &mut Context<'_>) {
    if std::mem::replace(&mut task.source_limit.wait, wait) != wait {
        task.order.set_source_wait(wait);
        let partition = task.partition;
        cx.outbox.push(Output::SourceWaits { partition, wait });
        gap::update_clock(task, cx);
    }
}
