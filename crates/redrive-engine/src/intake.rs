//! Fetches records into their lanes, and admits them to the window when they are due.

use std::ops::Range;

use redrive_core::config::tenant::Tenant;
use redrive_core::record::Record;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::headers::input;
use redrive_core::record::position::{Lane, Offset, TierIndex};
use redrive_core::state::deferred::Section;
use redrive_core::state::loss::Lost;
use redrive_core::time::{Monotonic, Timestamp};
use redrive_core::worker::event::Part;
use redrive_core::worker::invariant::Invariant;

use self::decode::Admission;
use crate::case_writer;
use crate::context::Context;
use crate::control::pause;
use crate::delivery::{ActiveDelivery, Disposition, ReadFrom, scheduled_as};
use crate::dispatch::overflow::{Decision, Waiter};
use crate::dispatch::{self, Completion, Dispatcher};
use crate::lane::{Buffered, LaneState, LaneTopicState, ReadAhead};
use crate::ordering::{self, release, strict};
use crate::outbox::{Outbox, Timer};
use crate::output::Output;
use crate::state::control::cases::StagedCases;
use crate::state::control::withdrawal::WithdrawalState;
use crate::task::Task;
use crate::tasks::Tasks;

mod consumer;
mod decode;
pub(crate) mod deferred;
pub(crate) mod held;
mod replay;
pub(crate) mod source_limit;

/// How a record enters the window.
struct Arrival {
    id: DeliveryId,
    read_from: ReadFrom,
    /// Its timestamp in the topic of its lane.
    timestamp: Timestamp,
    /// When its lane could release it; `None` if at once.
    release: Option<Monotonic>,
    tenant: Tenant,
    is_filtered: bool,
}

/// Admits the due records of a task as far as its window has room, and fetches more.
///
/// `staged` are the task's case changes in the open transaction. `held_bytes` is its memory
/// budget for held records.
pub(crate) fn admit(
    task: &mut Task,
    staged: Option<&StagedCases>,
    held_bytes: usize,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    // Operator requests come first, then the records that have already waited.
    let first = Lane::Tier(TierIndex(0)).index();
    let next = task
        .last_tier
        .map_or(first, |tier| Lane::Tier(tier).index() + 1);
    admit_from(task, Lane::Control, staged, dispatcher, cx);
    pause::finish_catch_up(task, cx);
    release::release_ready(task, held_bytes, dispatcher, cx);
    deferred::release(task, held_bytes, dispatcher, cx);
    let tiers = (next..task.lanes.len()).chain(first..next).map(Lane::at);
    let mut admit_unless_empty = |lane| {
        let awaits_fetch = |state: &LaneState| state.fetching && state.buffered().is_empty();
        if !task.lane(lane).is_some_and(awaits_fetch) {
            admit_from(task, lane, staged, dispatcher, cx);
        }
    };
    admit_unless_empty(Lane::Replay);
    tiers.for_each(&mut admit_unless_empty);
    admit_unless_empty(Lane::Source);
}

fn admit_from(
    task: &mut Task,
    lane: Lane,
    staged: Option<&StagedCases>,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    let mut has_deferred = false;
    while let Some(Buffered { record, release }) = pop_due(task, lane, dispatcher, cx) {
        let id = task.delivery_id(lane, record.offset);
        let timestamp = record.timestamp;
        let mut tenant = match cx.policy.tenants {
            Some(_) => Tenant::in_headers(&record.headers),
            None => Tenant::default(),
        };
        if let Lane::Tier(tier) = lane {
            task.last_tier = Some(tier);
            task.tiers.on_admitted((lane, id.offset), &record.headers);
        }
        let admission = decode::decode(task, id, record, staged, dispatcher, cx);
        if let Admission::Deliver { envelope, .. } | Admission::Settle { envelope, .. } = &admission
        {
            tenant = scheduled_as(tenant, envelope, cx.policy);
        }
        let admission = if lane == Lane::Source {
            deferred::check_source_record(task, &tenant, admission, dispatcher, cx)
        } else {
            deferred::check_redelivery(task, &tenant, admission, dispatcher, cx)
        };
        has_deferred |= admission.is_deferral();
        let is_filtered = !matches!(admission, Admission::Wait { .. })
            && task
                .lane_mut(lane)
                .is_some_and(|lane| lane.filtered.remove(&id.offset));
        let arrival = Arrival {
            id,
            read_from: ReadFrom::Lane,
            timestamp,
            release,
            tenant,
            is_filtered,
        };
        enter_window(task, arrival, admission, dispatcher, cx);
    }
    // Deferred records that fill the window would keep other keys waiting for the commit interval.
    if has_deferred
        && task.read_ahead(cx) == ReadAhead::Denied
        && task.free_window_slots(lane, cx) == 0
    {
        cx.commit_queue.request_if_changed(task.partition);
    }
    fetch_more(task, lane, cx);
}

pub(crate) fn on_fetched(
    task: &mut Task,
    lane: Lane,
    records: Vec<Record>,
    filtered: Vec<Offset>,
    cx: &mut Context<'_>,
) {
    if !task.is_running() {
        return;
    }
    let partition = task.partition;
    let now = cx.now;
    let delay = cx.policy.delay_of(lane);
    let Some(state) = task.lane_mut(lane) else {
        return;
    };
    state.fetching = false;
    state.filtered.extend(filtered);
    let mut repeated = None;
    for record in records {
        if record.offset < state.next_read {
            repeated = Some((record.offset, state.next_read));
            continue;
        }
        // The producer's clock may be ahead, so a record never waits longer than the delay from
        // now.
        let wait = |delay| record.timestamp.plus(delay).since(now.wall).min(delay);
        let release = delay.map(|delay| now.mono.plus(wait(delay)));
        state.on_fetched(Buffered { record, release });
    }
    // An offset that an earlier owner left unfinished may have been compacted since.
    if !state.finished.is_empty() && state.offset_after(0) > state.committed {
        cx.commit_queue.request_if_changed(partition);
    }
    cx.outbox.mark_dirty(partition);
    if let Some((offset, expected)) = repeated {
        let detail = format!(
            "{lane:?} of task {partition}: offset {offset} was read again below {expected}"
        );
        cx.outbox.breach(Invariant::ONE_FATE_PER_RECORD, detail);
    }
}

/// The lane has no further record before `next`.
pub(crate) fn on_passed(task: &mut Task, lane: Lane, next: Offset, cx: &mut Context<'_>) {
    // A revoked task has dropped its buffered records, so its lanes must not pass them.
    if !task.is_running() {
        return;
    }
    let Some(state) = task.lane_mut(lane) else {
        return;
    };
    state.pass(next);
    if task.has_uncommitted_empty_offsets() {
        cx.commit_queue.request_if_changed(task.partition);
    }
}

/// These offsets were deleted before they were read.
pub(crate) fn on_deleted(
    task: &mut Task,
    lane: Lane,
    offsets: Range<Offset>,
    cx: &mut Context<'_>,
) {
    if !offsets.is_empty()
        && let Some(state) = task.lane_mut(lane)
    {
        let lost = Lost {
            records: state.unfinished_in(offsets.clone()),
            at: cx.now.wall,
        };
        if lost.records > 0 {
            state.deleted.push((offsets.end, lost));
            task.tiers.forget(lane);
        }
    }
    on_passed(task, lane, offsets.end, cx);
}

pub(crate) fn on_lane_due(task: &mut Task, lane: Lane, cx: &mut Context<'_>) {
    if let Some(state) = task.lane_mut(lane) {
        state.wakes_at = None;
    }
    cx.outbox.mark_dirty(task.partition);
}

/// The topic of a lane was deleted, or exists again. Tasks continue without an absent lane. If they
/// still committed its offset:
///
/// 1. the topic of an idle lane is deleted;
/// 2. its offset is committed again so that it does not expire, in a transaction with the work of
///    all tasks;
/// 3. the broker does not know the topic and aborts the transaction, on every try.
pub(crate) fn set_presence(
    tasks: &mut Tasks,
    lane: Lane,
    presence: LaneTopicState,
    cx: &mut Context<'_>,
) {
    let needs_restart = match presence {
        // The lane's settled records could block others with the same key, or be committed long
        // after them if the topic returns.
        LaneTopicState::Absent => cx.policy.order.keeps_state(),
        // Tasks that were restored while the topic was missing have no position in it.
        LaneTopicState::Present => !cx.policy.requires(lane),
    };
    if needs_restart {
        restart_all(tasks, cx.outbox);
    }
    if lane == Lane::Source {
        // Every commit includes the source offset, so nothing can be committed without it.
        return;
    }
    for task in tasks.iter_mut() {
        if let Some(state) = task.lane_mut(lane) {
            state.presence = presence;
            cx.outbox.mark_dirty(task.partition);
        }
    }
    cx.commit_queue.recount(tasks);
}

pub(crate) fn restart_all(tasks: &mut Tasks, outbox: &mut Outbox) {
    for task in tasks.iter_mut() {
        // It would take the unread retries of a missing topic for lost.
        task.order.cancel_orphan_check();
        outbox.push(Output::Restart(task.partition));
    }
}

/// Whether a lane is read only to drop withdrawn records, which would otherwise count as lag until
/// the pause ends.
fn drops_while_paused(task: &Task, lane: Lane) -> bool {
    task.control.pause().is_some()
        && task.is_running()
        && task.wind_down.is_none()
        && !task.control.has_lost_offsets()
        && task.backoff(Part::Records).is_none()
        && task
            .control
            .withdrawn_from(lane, Offset(0))
            .next()
            .is_some()
}

/// Takes the first buffered record of a lane, if it is due or withdrawn and the window has room.
fn pop_due(
    task: &mut Task,
    lane: Lane,
    dispatcher: &Dispatcher,
    cx: &mut Context<'_>,
) -> Option<Buffered> {
    let first = task.lane(lane)?.buffered().front()?;
    let is_withdrawn =
        task.control.withdrawal(lane, &first.record) == Some(WithdrawalState::Committed);
    let is_allowed = task.is_active(lane) || is_withdrawn && drops_while_paused(task, lane);
    if !is_allowed || !task.can_admit(lane, cx) || task.order.has_tombstones() {
        return None;
    }
    let paused_until = match dispatcher.decide(task, Waiter::Unread(lane), cx) {
        Decision::Pause(None) => return None,
        Decision::Pause(until) => until,
        Decision::Stay | Decision::Defer(_) => None,
    };
    if lane == Lane::Source && !source_limit::allows_next(task, cx) {
        return None;
    }
    let timer = Timer::LaneDue(task.id(), lane);
    let state = task.lane_mut(lane)?;
    let delayed_until = if is_withdrawn {
        None
    } else {
        state.delayed_until(cx.now.mono)
    };
    if let Some(due) = delayed_until.or(paused_until) {
        if state.wakes_at.is_none_or(|at| at > due) {
            state.wakes_at = Some(due);
            cx.outbox.set_timer(due, timer);
        }
        return None;
    }
    state.pop_buffered()
}

fn fetch_more(task: &mut Task, lane: Lane, cx: &mut Context<'_>) {
    let partition = task.partition;
    let epoch = task.epoch;
    let most = (*cx.window / 2).max(1);
    let needs_records = |state: &LaneState| {
        state.presence == LaneTopicState::Present
            && !state.fetching
            && state.buffered().len() < most
            && state.buffered_bytes() < cx.memory.lane_buffer_limit()
            && state.delayed_until(cx.now.mono).is_none()
    };
    // This runs several times for each call, so the cheap conditions come first.
    if !task.lane(lane).is_some_and(needs_records)
        || !task.is_active(lane) && !drops_while_paused(task, lane)
        || task.free_window_slots(lane, cx) == 0
    {
        return;
    }
    let Some(state) = task.lane_mut(lane) else {
        return;
    };
    state.fetching = true;
    cx.outbox.push(Output::Fetch {
        partition,
        epoch,
        lane,
        most,
    });
}

/// Puts a decoded record into the window, or back into the buffer.
fn enter_window(
    task: &mut Task,
    arrival: Arrival,
    admission: Admission,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    let order = &cx.policy.order;
    let Arrival {
        id,
        read_from,
        timestamp,
        release,
        tenant,
        is_filtered,
    } = arrival;
    match admission {
        Admission::Wait { record, remaining } => {
            let release = Some(cx.now.mono.plus(remaining));
            if let Some(lane) = task.lane_mut(id.lane) {
                lane.put_back(Buffered { record, release });
            }
        }
        Admission::Deliver { envelope, due } => {
            let key = task.order.key_of(&envelope, order);
            let pending = Box::new(ActiveDelivery {
                read_from,
                tenant,
                due,
                release,
                is_filtered,
                ..ActiveDelivery::new(envelope, key)
            });
            ordering::admit(task, id, timestamp, pending, dispatcher, cx);
        }
        Admission::Settle { mut envelope, fate } => {
            if dispatch::counts_as_flood(&envelope, &fate) {
                dispatcher.count_uncalled(&envelope, &tenant, cx.policy);
            }
            // The filter has not seen the value of a record that was not copied.
            let is_filtered = is_filtered && !input::is_reference(&envelope);
            let joins_back =
                fate.deferred_at(read_from, &envelope).map(Section::of) == Some(Section::Back);
            let is_ordered = id.lane != Lane::Control
                && !joins_back
                && !matches!(fate, Disposition::Drop(_) | Disposition::Defer)
                && !case_writer::is_import(&envelope);
            let key = is_ordered
                .then(|| task.order.key_of(&envelope, order))
                .flatten();
            // Other records of its key may be held behind it, unless the filter has excluded it from
            // the start.
            let may_block =
                !(is_filtered && matches!(read_from.acts_as(id.lane), Lane::Source | Lane::Held));
            let tracked = if may_block && task.order.holds_records() {
                key
            } else {
                None
            };
            let held_fate = if tracked.is_none() || !order.is_strict() {
                None
            } else if read_from.is_source_record(id.lane) {
                strict::fate_of_source_record(&envelope, &fate, cx.policy)
            } else {
                strict::fate_for_head(id.lane, &envelope, &fate)
            };

            if let Some(fate) = &held_fate {
                fate.clone().set(&mut envelope);
            }
            let pending = Box::new(ActiveDelivery {
                read_from,
                tenant,
                is_filtered,
                ..ActiveDelivery::new(envelope, tracked)
            });
            if held_fate.is_some() {
                return ordering::admit(task, id, timestamp, pending, dispatcher, cx);
            }
            let completion = Completion { id, pending, fate };
            ordering::admit_decided(task, timestamp, key, completion, dispatcher, cx);
        }
        Admission::SkipVersions { envelope, reply } => {
            // It does not wait for its key. A record of the key that is in flight is evaluated
            // again when it completes.
            let key = task.order.key_of(&envelope, order);
            let pending = Box::new(ActiveDelivery {
                in_sequence: true,
                ..ActiveDelivery::new(envelope, key)
            });
            let completion = Completion {
                id,
                pending,
                fate: Disposition::Answered(reply),
            };
            ordering::admit_settled(task, timestamp, completion, dispatcher, cx);
        }
    }
}
