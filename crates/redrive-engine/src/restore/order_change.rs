//! Brings the state of a task into line with its order settings, before it reads any lane.
//!
//! An order that holds no records [takes over](super::held_move) those of an earlier one. An order that
//! must know the waiting retries [scans](super::retry_scan) for them. Reads and commits alternate, which
//! bounds the memory and the transactions. Until the last commit, the mark makes the next owner do the rest.

use redrive_core::record::Record;
use redrive_core::record::position::Lane;
use redrive_core::state::deferred::DeferredLoad;
use redrive_core::worker::event::{Part, Restored};
use redrive_core::worker::read::RetryScan;

use super::{held_move, retry_scan};
use crate::context::Context;
use crate::dispatch::Dispatcher;
use crate::state::order_change::{Leftovers, OrderChange};
use crate::task::Task;

/// For a task whose lanes and keys are restored.
pub(super) fn begin(task: &mut Task, leftovers: Leftovers, found: &Restored, cx: &Context<'_>) {
    let has_leftovers = !leftovers.held.is_empty() || !leftovers.blockers.is_empty();
    let has_unordered_retries =
        found.has_unordered_retries && (has_leftovers || retry_scan::has_work(task));
    if has_leftovers || has_unordered_retries {
        task.order_change = Some(Box::new(OrderChange {
            leftovers,
            scan: has_unordered_retries.then(|| retry_scan::begin(task, found, cx)),
            has_unordered_retries,
            is_reading: false,
        }));
        // The settings that give the new state its meaning are written with a checkpoint.
        task.commit.request_checkpoint();
    }
}

/// Takes the next step. No transaction may be open for the task. Returns whether the task can start.
pub(super) fn advance(task: &mut Task, cx: &mut Context<'_>) -> bool {
    let Some(mut change) = task.order_change.take() else {
        return true;
    };
    // The probe that ends a backoff is a commit too.
    let must_wait = change.is_reading || task.backoff(Part::Records).is_some();
    if must_wait || take_step(task, &mut change, cx) {
        task.order_change = Some(change);
        return false;
    }
    task.commit.invalidate_mark();
    cx.commit_queue.require(task.partition);
    true
}

/// Asks for a commit or a read. Returns `false` if nothing is left.
fn take_step(task: &mut Task, change: &mut OrderChange, cx: &mut Context<'_>) -> bool {
    if held_move::choose_tombstones(&mut change.leftovers) || has_uncommitted_changes(task) {
        cx.commit_queue.require(task.partition);
        return true;
    }
    // The moved records are among those that the scan reads.
    let read = held_move::next_load(task.id(), &mut change.leftovers)
        .or_else(|| retry_scan::next_read(task, change.scan.as_mut()?));
    if let Some(read) = read {
        change.is_reading = true;
        cx.outbox.push(read);
        return true;
    }
    let Some(scan) = change.scan.take() else {
        return false;
    };
    task.order.finish_scan(&scan.unconfirmed);
    take_step(task, change, cx)
}

fn has_uncommitted_changes(task: &Task) -> bool {
    let held = task.lane(Lane::Held);
    held.is_some_and(|lane| !lane.window.is_empty()) || task.order.has_unwritten_changes()
}

pub(crate) fn on_scanned(task: &mut Task, read: RetryScan, cx: &mut Context<'_>) -> Option<()> {
    on_read(task, cx, |task, change, cx| {
        retry_scan::on_lane_read(task, change.scan.as_mut()?, read, cx);
        Some(())
    })
}

pub(crate) fn on_stored_loaded(
    task: &mut Task,
    load: DeferredLoad,
    cx: &mut Context<'_>,
) -> Option<()> {
    on_read(task, cx, |task, change, cx| {
        retry_scan::on_stored_read(task, change.scan.as_mut()?, load, cx);
        Some(())
    })
}

pub(crate) fn on_held_loaded(
    task: &mut Task,
    entries: Vec<Record>,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) -> Option<()> {
    on_read(task, cx, |task, change, cx| {
        held_move::on_loaded(task, &mut change.leftovers, entries, dispatcher, cx)
    })
}

/// If `take` returns `None`, the task makes no further step.
fn on_read<'a>(
    task: &mut Task,
    cx: &mut Context<'a>,
    take: impl FnOnce(&mut Task, &mut OrderChange, &mut Context<'a>) -> Option<()>,
) -> Option<()> {
    if task.is_revoking() {
        return None;
    }
    let mut change = task.order_change.take()?;
    let taken = take(task, &mut change, cx);
    change.is_reading = taken.is_none();
    task.order_change = Some(change);
    cx.commit_queue.require(task.partition);
    taken
}
