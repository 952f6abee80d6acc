//! Takes over the parked records of an earlier order, in a task whose order holds none.
//!
//! They become stored records at the front of the deferred ones, which every order handles before the
//! later source records of their keys. One transaction writes the new entry and deletes the old one.

use std::collections::BTreeMap;
use std::sync::Arc;

use redrive_core::config::policy::OrderPolicy;
use redrive_core::record::Record;
use redrive_core::state::deferred::Section;
use redrive_core::worker::event::Restored;
use redrive_core::worker::read::HeldLoad;

use crate::context::Context;
use crate::delivery::{ActiveDelivery, Disposition, ReadFrom, TaskId};
use crate::dispatch::{Completion, Dispatcher};
use crate::ordering::{self, release};
use crate::output::Output;
use crate::state::order_change::{HeldToMove, Leftovers};
use crate::task::Task;

/// The most records and tombstones of one step.
const STEP_RECORDS: usize = 1_000;
/// A step ends with the record that reaches this size.
const STEP_BYTES: usize = 1 << 20;

/// Takes the entries that `order` has no use for out of the restored keys.
pub(super) fn take_leftovers(found: &mut Restored, order: &OrderPolicy) -> Leftovers {
    if order.holds() {
        return Leftovers::default();
    }
    let Some(keys) = found.keys.as_deref_mut() else {
        return Leftovers::default();
    };
    let held = std::mem::take(&mut keys.held).into_entries();
    let mut held: Vec<_> = held
        .map(|((_, position), entry)| HeldToMove {
            position,
            offset: entry.offset,
            weight: entry.weight,
        })
        .collect();
    held.sort_unstable_by_key(|record| std::cmp::Reverse((record.position, record.offset)));
    let blockers = std::mem::take(&mut keys.blockers).into_entries();
    let blockers = blockers.map(|(name, _)| name).collect();
    found.keys.take_if(|_| !order.keeps_state());
    Leftovers {
        held,
        blockers,
        ..Leftovers::default()
    }
}

/// Chooses the blockers that the next transaction deletes. Returns whether there are any.
pub(super) fn choose_tombstones(leftovers: &mut Leftovers) -> bool {
    // A worker with the earlier order would release the held records without them.
    if !leftovers.held.is_empty() {
        return false;
    }
    let kept = leftovers.blockers.len().saturating_sub(STEP_RECORDS);
    leftovers.deleting = leftovers.blockers.split_off(kept);
    !leftovers.deleting.is_empty()
}

pub(super) fn next_load(task: TaskId, leftovers: &mut Leftovers) -> Option<Output> {
    let mut bytes = 0;
    while leftovers.loading.len() < STEP_RECORDS
        && bytes < STEP_BYTES
        && let Some(next) = leftovers.held.pop()
    {
        bytes += next.weight;
        leftovers.loading.push(next);
    }
    let mut offsets: Vec<_> = leftovers.loading.iter().map(|held| held.offset).collect();
    offsets.sort_unstable();
    (!offsets.is_empty()).then_some(Output::LoadHeld(HeldLoad {
        partition: task.partition,
        epoch: task.epoch,
        offsets,
    }))
}

/// Returns `None` if an entry is missing, so that the task is restored again.
pub(super) fn on_loaded(
    task: &mut Task,
    leftovers: &mut Leftovers,
    entries: Vec<Record>,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) -> Option<()> {
    let read = |entry: Record| Some((entry.offset, release::read_entry(entry, cx.policy)?));
    let mut found: BTreeMap<_, _> = entries.into_iter().filter_map(read).collect();
    let mut wanted = leftovers.loading.iter().map(|held| held.offset);
    if let Some(missing) = wanted.find(|offset| !found.contains_key(offset)) {
        cx.outbox.push(Output::HeldMissing {
            partition: task.partition,
            epoch: task.epoch,
            missing,
        });
        return None;
    }
    for held in std::mem::take(&mut leftovers.loading) {
        let ((_, position), tenant, mut envelope) = found.remove(&held.offset)?;
        envelope.life.in_doubt |= task.is_released_in_doubt(&envelope, true);
        let pending = Box::new(ActiveDelivery {
            read_from: ReadFrom::Held(position),
            tenant,
            ..ActiveDelivery::new(Arc::new(envelope), None)
        });
        let fate = Disposition::Store {
            position: task.deferral.new_position(Section::Front),
            due: cx.now.wall,
            blocks_key: false,
        };
        let id = task.next_held_id()?;
        let completion = Completion { id, pending, fate };
        ordering::admit_settled(task, cx.now.wall, completion, dispatcher, cx);
    }
    Some(())
}
