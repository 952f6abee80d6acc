//! Finds the retries that wait when a task starts with a new order, so that only their keys wait.
//!
//! The scan moves nothing, so each retry keeps its place and its due time. It makes a retry a blocker of
//! its key, and with offsets as versions a pending version. A blocker whose record it does not find has
//! finished under another order, and is removed. A second scan gives the same result.

use std::ops::Range;

use redrive_core::ingest;
use redrive_core::record::Record;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::record::replay::ReplayKind;
use redrive_core::state::deferred::{DeferredLoad, LoadFrom, Section};
use redrive_core::worker::event::Restored;
use redrive_core::worker::read::RetryScan;

use crate::context::Context;
use crate::lane::LaneTopicState;
use crate::ordering::earlier_retries;
use crate::output::Output;
use crate::state::order_change::Scan;
use crate::task::Task;

/// The most stored retries of one read, and the size at which it ends.
const STORED_RECORDS: usize = 2_000;
const STORED_BYTES: usize = 1 << 20;

/// Whether the task has blockers or waiting records.
pub(super) fn has_work(task: &Task) -> bool {
    task.order.has_waiting_keys()
        || unread_lanes(task).next().is_some()
        || stored_retries(task).next().is_some()
}

pub(super) fn begin(task: &mut Task, found: &Restored, cx: &Context<'_>) -> Scan {
    // Under `strict`, the orphan check must still find a retry that was deleted from its tier.
    let may_be_lost = cx.policy.order.is_strict()
        && task.control.has_loss()
        && !found.mark.is_some_and(|mark| mark.has_stale_blockers());
    let keeps_blockers = may_be_lost || task.order.has_unread_tier();
    let unconfirmed = task.order.start_scan();
    let unconfirmed = if keeps_blockers { None } else { unconfirmed };
    Scan {
        lanes: unread_lanes(task).collect(),
        stored: None,
        unconfirmed: unconfirmed.unwrap_or_default(),
    }
}

/// The longest tier is read first. It tends to have the oldest retry of a key.
pub(super) fn next_read(task: &Task, scan: &mut Scan) -> Option<Output> {
    let partition = task.partition;
    let epoch = task.epoch;
    if let Some((lane, offsets)) = scan.lanes.pop() {
        return Some(Output::ScanRetries(Box::new(RetryScan {
            partition,
            epoch,
            lane,
            offsets,
            records: Vec::new(),
        })));
    }
    let stored = scan
        .stored
        .get_or_insert_with(|| stored_retries(task).collect());
    let offsets: Vec<_> = std::iter::from_fn(|| stored.pop_first())
        .take(STORED_RECORDS)
        .collect();
    if offsets.is_empty() {
        return None;
    }
    let load = DeferredLoad::new(partition, epoch, (LoadFrom::State, offsets), STORED_BYTES);
    Some(Output::LoadDeferred(Box::new(load)))
}

pub(super) fn on_lane_read(task: &mut Task, scan: &mut Scan, read: RetryScan, cx: &Context<'_>) {
    let lane = read.lane;
    if !read.offsets.is_empty() {
        scan.lanes.push((lane, read.offsets));
    }
    for record in &read.records {
        let state = task.lane(lane);
        let is_finished = state.is_some_and(|state| state.is_committed(record.offset));
        if !is_finished && task.control.withdrawal(lane, record).is_none() {
            take(task, scan, lane, record, cx);
        }
    }
}

pub(super) fn on_stored_read(
    task: &mut Task,
    scan: &mut Scan,
    load: DeferredLoad,
    cx: &Context<'_>,
) {
    scan.stored.get_or_insert_default().extend(load.offsets);
    for record in &load.records {
        take(task, scan, Lane::Held, record, cx);
    }
}

/// A record without a readable key is left out. It becomes a dead letter, or has no order.
fn take(
    task: &mut Task,
    scan: &mut Scan,
    lane: Lane,
    record: &Record,
    cx: &Context<'_>,
) -> Option<()> {
    let mut envelope = read_waiting(lane, record, cx)?;
    let in_value = record.fields().and_then(|fields| fields.order_key.as_ref());
    envelope.order_key = in_value.and_then(|key| key.name().cloned());
    ingest::join_key(&mut envelope, cx.policy);
    earlier_retries::adopt(
        &mut task.order,
        lane,
        envelope,
        &mut scan.unconfirmed,
        cx.policy,
    )
}

/// `None` for a new replay, which joins its key when it is read.
fn read_waiting(lane: Lane, record: &Record, cx: &Context<'_>) -> Option<Envelope> {
    let policy = cx.policy;
    if lane == Lane::Replay {
        let copy = ingest::read_replay_record(record, policy).ok()?;
        let is_withdrawn = matches!(copy.errand, ReplayKind::Expedite | ReplayKind::Cancel(_));
        return is_withdrawn.then_some(copy.envelope);
    }
    let longest = policy
        .deadline
        .max(policy.delay_of(lane).unwrap_or_default());
    let waiting = headers::read_tier_record(record, &policy.source, longest);
    Some(waiting.ok()?.envelope)
}

fn unread_lanes(task: &Task) -> impl Iterator<Item = (Lane, Range<Offset>)> {
    task.lanes()
        .filter(|(lane, _)| matches!(lane, Lane::Replay | Lane::Tier(_)))
        .filter(|(_, state)| state.presence == LaneTopicState::Present)
        .map(|(lane, state)| (lane, state.committed..state.initial_end))
        .filter(|(_, offsets)| !offsets.is_empty())
}

/// The offsets of their entries.
fn stored_retries(task: &Task) -> impl Iterator<Item = Offset> {
    let front = task
        .deferral
        .stored()
        .bodies()
        .range(..Section::Source.start());
    front.map(|(_, body)| body.at)
}
