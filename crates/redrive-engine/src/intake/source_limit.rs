//! Keeps a source record waiting while an older record of its key may be in another task, after the
//! source has grown. Retries continue.
//!
//! The whole source lane waits until the next round has seen the record. After that, only its key waits
//! for its [turn](Turn).

use std::num::NonZeroU32;

use redrive_core::admission::is_forced;
use redrive_core::record::class::OVERTAKEN;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::input;
use redrive_core::record::position::Lane;
use redrive_core::state::repartition::{Growth, Partitioner, Placed, PlacementVerdict, Turn};
use redrive_core::worker::event::Dropped;
use redrive_core::worker::read::TaskRestore;

use super::decode::{self, Admission};
use crate::context::Context;
use crate::delivery::Disposition;
use crate::failure;
use crate::ordering::{gap, tail};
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
    let Some(check) = &task.source_limit.placement else {
        return true;
    };
    // An earlier owner has read it, and knew more about the partitioner. After a failover or a reset,
    // the keys may have moved since then.
    if check.growth() != Growth::Unplaced && task.is_rereading_source() {
        return true;
    }
    let source = task.lanes.get(Lane::Source.index());
    let next = source.and_then(|lane| Some((lane.buffered().front()?, lane.next_read)));
    let Some((check, (next, fetched_end))) = task.source_limit.placement.as_mut().zip(next) else {
        return true;
    };
    let offset = next.record.offset;
    let key = cx.policy.order.key.placed_by(next.record.key.as_deref());
    match check.check(task.partition, offset..fetched_end, key) {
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

/// Whether a source record must stay deferred, because older records of its key are in another task.
pub(super) fn awaits_turn(task: &Task, envelope: &Envelope, cx: &Context<'_>) -> bool {
    turn_of(task, envelope, cx).is_some_and(|turn| turn.defers(input::offset(envelope)))
}

/// Makes a source record a dead letter if another task has finished a newer one of its key.
pub(super) fn reject_overtaken(task: &Task, admission: Admission, cx: &Context<'_>) -> Admission {
    let is_overtaken = |envelope: &Envelope| {
        turn_of(task, envelope, cx)
            .is_some_and(|turn| input::offset(envelope) < turn.overtaken_before)
    };
    match admission {
        Admission::Deliver { envelope, .. } if is_overtaken(&envelope) => {
            let detail = "a newer record of its key was in another partition, and was handled first; \
                          check the handler's data, then close its case or send it anyway";
            let verdict = failure::permanent(OVERTAKEN);
            decode::dead_letter(Lane::Source, envelope, verdict, detail.to_owned(), cx)
        }
        Admission::Deliver { .. }
        | Admission::Wait { .. }
        | Admission::Settle { .. }
        | Admission::SkipVersions { .. } => admission,
    }
}

/// The fate of a replay whose key's state may be out of date here. With a custom partitioner, each task
/// has a copy of the versions, and only one of them gets the key's later records.
pub(super) fn fate_of_uncovered_replay(
    task: &Task,
    envelope: &Envelope,
    cx: &Context<'_>,
) -> Option<Disposition> {
    let position = input::position(envelope);
    let may_have_moved = |placed: Placed| {
        placed.partitioner == Partitioner::Custom
            && (position.partition != task.partition
                || tail::may_have_moved(
                    placed,
                    task.partition,
                    position.offset,
                    envelope,
                    cx.policy,
                ))
    };
    let placed = task.order.placed()?;
    (cx.policy.order.is_guarded() && !is_forced(envelope) && may_have_moved(placed))
        .then_some(Disposition::Drop(Dropped::Overtaken))
}

/// A record without an order key has no order to keep.
fn turn_of(task: &Task, envelope: &Envelope, cx: &Context<'_>) -> Option<Turn> {
    let order = &cx.policy.order;
    let turn = task.order.turn_of(envelope, order)?;
    order.key_of(envelope).and(Some(turn))
}

fn report(task: &mut Task, wait: Option<SourceWait>, cx: &mut Context<'_>) {
    if std::mem::replace(&mut task.source_limit.wait, wait) != wait {
        task.order.set_source_wait(wait);
        let partition = task.partition;
        cx.outbox.push(Output::SourceWaits { partition, wait });
        task.commit.invalidate_mark();
        cx.commit_queue.require(partition);
        gap::update_clock(task, cx);
    }
}
