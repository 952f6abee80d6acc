//! A task is partition *p* of all lanes of a pipeline.
//!
//! All components share the phase, the lanes and the deferral. `order`, `dispatch`, `commit` and
//! `control` each belong to one component, and the rest use them only through their methods.

use redrive_core::config::options::CommitOrder;
use redrive_core::record::envelope::{DeliveryId, Envelope};
use redrive_core::record::headers::input;
use redrive_core::record::position::{Epoch, Lane, Offset, Partition, TierIndex};
use redrive_core::state::guard::KeyHash;
use redrive_core::state::repartition::Growth;
use redrive_core::time::Monotonic;
use redrive_core::worker::event::Part;

use crate::deferral::{Deferral, END};
use crate::delivery::{ActiveDelivery, DeliveryStage, LaneOffset, Settled, TaskId};
use crate::lane::{self, LaneState, LaneTopicState};
use crate::prefix;
use crate::returns::Returns;
use crate::state::commit::CommitState;
use crate::state::commit::backoff::WriteBackoff;
use crate::state::control::{Closing, Control};
use crate::state::dispatch::DispatchState;
use crate::state::order_change::OrderChange;
use crate::state::ordering::KeyOrder;
use crate::state::source_limit::SourceLimit;
use crate::state::tier_tally::TierTally;

#[derive(Debug)]
pub(crate) struct Task {
    pub(crate) partition: Partition,
    pub(crate) epoch: Epoch,
    pub(crate) phase: TaskPhase,
    pub(crate) commit_order: CommitOrder,
    pub(crate) wind_down: Option<WindDown>,
    /// Whether the worker is draining, as opposed to losing this task in a rebalance.
    pub(crate) is_worker_shutting_down: bool,
    /// It is closed, or its state has failed a check. It ignores all inputs until it is assigned again.
    pub(crate) is_discarded: bool,
    /// By [`Lane::index`]; empty while restoring.
    pub(crate) lanes: Vec<LaneState>,
    /// The tier that last admitted a record. Tiers take turns, because they share their slots.
    pub(crate) last_tier: Option<TierIndex>,
    pub(crate) tiers: TierTally,
    /// Shared by all components, like the lanes.
    pub(crate) deferral: Deferral,
    /// Empty unless the handler is a team's own consumer.
    pub(crate) returns: Returns,
    pub(crate) order: KeyOrder,
    pub(crate) dispatch: DispatchState,
    pub(crate) commit: CommitState,
    pub(crate) control: Control,
    pub(crate) source_limit: SourceLimit,
    /// Present while the task is starting with other order settings than its last owner.
    pub(crate) order_change: Option<Box<OrderChange>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TaskPhase {
    /// Its offsets and state are being read from Kafka.
    Restoring,
    /// Its initial offsets, or its state for a new order, are being committed. Nothing is fetched before that.
    Starting,
    Running,
    /// It is revoked, or the worker is draining. Calls in flight may complete until the deadline.
    Revoking {
        until: Monotonic,
    },
}

/// The deadlines of a revoked task that still dispatches the records it has admitted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WindDown {
    pub(crate) calls_until: Monotonic,
    pub(crate) until: Monotonic,
}

impl Task {
    pub(crate) fn new(
        partition: Partition,
        epoch: Epoch,
        seed: u64,
        commit_order: CommitOrder,
    ) -> Self {
        Self {
            partition,
            epoch,
            phase: TaskPhase::Restoring,
            commit_order,
            wind_down: None,
            is_worker_shutting_down: false,
            is_discarded: false,
            lanes: Vec::new(),
            last_tier: None,
            tiers: TierTally::default(),
            deferral: Deferral::default(),
            returns: Returns::new(seed),
            order: KeyOrder::new(seed),
            dispatch: DispatchState::default(),
            commit: CommitState::default(),
            control: Control::default(),
            source_limit: SourceLimit::default(),
            order_change: None,
        }
    }

    pub(crate) const fn id(&self) -> TaskId {
        TaskId {
            partition: self.partition,
            epoch: self.epoch,
        }
    }

    pub(crate) const fn delivery_id(&self, lane: Lane, offset: Offset) -> DeliveryId {
        DeliveryId {
            partition: self.partition,
            epoch: self.epoch,
            lane,
            offset,
        }
    }

    /// Numbers the next record that enters the held lane.
    pub(crate) fn next_held_id(&mut self) -> Option<DeliveryId> {
        let next = &mut self.lane_mut(Lane::Held)?.next_read;
        let offset = std::mem::replace(next, next.next());
        Some(self.delivery_id(Lane::Held, offset))
    }

    pub(crate) fn lane(&self, lane: Lane) -> Option<&LaneState> {
        self.lanes.get(lane.index())
    }

    pub(crate) fn lane_mut(&mut self, lane: Lane) -> Option<&mut LaneState> {
        self.lanes.get_mut(lane.index())
    }

    pub(crate) fn lanes(&self) -> impl Iterator<Item = (Lane, &LaneState)> {
        lane::enumerate(&self.lanes)
    }

    pub(crate) fn stage_mut(&mut self, id: DeliveryId) -> Option<&mut DeliveryStage> {
        Some(&mut self.lane_mut(id.lane)?.window.entry(id.offset)?.stage)
    }

    /// A record in the window that waits for a call.
    pub(crate) fn waiting(&self, id: DeliveryId) -> Option<&ActiveDelivery> {
        let lane = self.lane(id.lane)?;
        lane.window.open_entry(id.offset)?.stage.waiting()
    }

    /// The lane that a waiting record [acts as](crate::delivery::ReadFrom::acts_as).
    pub(crate) fn acts_as(&self, id: DeliveryId) -> Lane {
        self.waiting(id)
            .map_or(id.lane, |pending| pending.read_from.acts_as(id.lane))
    }

    pub(crate) fn settled_mut(&mut self, id: DeliveryId) -> Option<&mut Settled> {
        self.stage_mut(id)?.settled_mut()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.phase == TaskPhase::Running
    }

    /// Whether the task needs a round of repartitioning.
    pub(crate) fn growth(&self) -> Growth {
        let Some(check) = &self.source_limit.placement else {
            return Growth::Settled;
        };
        let waits =
            self.source_limit.wait.is_some() || self.order.has_turns() || self.control.is_closing();
        match check.growth() {
            Growth::Settled if waits => Growth::Moving,
            growth @ (Growth::Settled | Growth::Moving | Growth::Unplaced) => growth,
        }
    }

    pub(crate) const fn is_revoking(&self) -> bool {
        matches!(self.phase, TaskPhase::Revoking { .. })
    }

    /// Whether admitted records may go to the handler.
    pub(crate) fn can_call(&self) -> bool {
        self.is_running() && self.control.pause().is_none() && self.control.closing.is_none()
    }

    /// Why a part of the task cannot commit, if it cannot.
    pub(crate) fn backoff(&self, part: Part) -> Option<WriteBackoff> {
        if part == Part::Records && self.control.awaits_cases() {
            return Some(WriteBackoff::until_cases_load());
        }
        self.commit.backoff(part)
    }

    /// A task with lost offsets keeps its old checkpoints, because they define the repeats that an
    /// operator must accept.
    pub(crate) fn can_write_state(&self) -> bool {
        !self.commit.is_state_topic_blocked() && !self.control.awaits_acceptance()
    }

    /// Whether the lane may admit records, if it has room.
    pub(crate) fn is_active(&self, lane: Lane) -> bool {
        let allowed = self.control.allows_records()
            || lane == Lane::Control && self.control.closing != Some(Closing::Answered);
        // Earlier requests are read even while they cannot be answered, because records wait for
        // them.
        let unblocked = self.backoff(lane.part()).is_none() || self.control.is_catching_up();
        // This cannot deadlock: releasing held records depends on nothing later in the source.
        let full = lane == Lane::Source && self.is_at_held_limit();
        let has_cases = lane != Lane::Replay || self.control.cases().is_some();
        self.is_running() && self.wind_down.is_none() && unblocked && allowed && !full && has_cases
    }

    /// The records that are held behind a key, and those that are deferred behind its retry.
    pub(crate) fn waiting_behind(&self, key: KeyHash) -> usize {
        let store = self.order.store.as_deref();
        let Some(state) = store.and_then(|store| store.held.get(key)) else {
            return 0;
        };
        let name = state.name_while_retrying();
        let deferred = name.map_or(0, |name| self.deferral.count_behind_retries(name));
        let deferred = usize::try_from(deferred).unwrap_or(usize::MAX);
        state.records.len().saturating_add(deferred)
    }

    /// Whether the source is paused at the limit of held records. The holes that an earlier owner has
    /// left are still read, because replays wait for them. That owner had them all in memory.
    pub(crate) fn is_at_held_limit(&self) -> bool {
        let is_unread = |source: &LaneState| source.has_unread_hole(END);
        self.order.pauses_source() && !self.lane(Lane::Source).is_some_and(is_unread)
    }

    /// Whether an earlier owner has read further in the source than this one has admitted. The
    /// deferred records from there on wait, because they may follow an unread one of their key.
    pub(crate) fn is_rereading_source(&self) -> bool {
        self.lane(Lane::Source).is_some_and(|source| {
            let last_deferred = self.deferral.stored().iter().next_back();
            source.has_unread_hole(END)
                || last_deferred.is_some_and(|record| record.offset >= source.admitted_end())
        })
    }

    /// Whether a record that is released may have been executed. `is_inherited` says whether an
    /// earlier owner has held it.
    pub(crate) fn is_released_in_doubt(&self, envelope: &Envelope, is_inherited: bool) -> bool {
        let origin = input::offset(envelope);
        // The offset of a replay, or of a retry from an earlier source, can be from another log.
        let is_foreign = envelope.life.replay.is_some()
            || self
                .lane(Lane::Source)
                .is_some_and(|source| origin >= source.initial_end);
        self.dispatch.is_held_in_doubt(origin)
            || is_inherited && is_foreign && self.dispatch.is_held_in_doubt(Offset(i64::MIN))
    }

    /// Whether an earlier owner may have executed the stored retry or replay at this position.
    pub(crate) fn is_stored_in_doubt(&self, position: Offset) -> bool {
        self.deferral.is_inherited(position) && self.dispatch.is_held_in_doubt(Offset(i64::MIN))
    }

    /// Whether a ready record may wait a long time for one of another lane. With
    /// [`CommitOrder::Key`], a dependency is ready too, unless it is evaluated again.
    pub(crate) fn may_await_dependencies(&self) -> bool {
        self.commit_order == CommitOrder::Partition && self.order.has_cross_lane_dependencies()
    }

    /// Whether a lane has passed offsets that hold no record, and has not committed that yet.
    pub(crate) fn has_uncommitted_empty_offsets(&self) -> bool {
        self.lanes.iter().any(|lane| {
            lane.presence == LaneTopicState::Present && lane.offset_after(0) > lane.committed
        })
    }

    /// How many records could be committed if all their targets were writable.
    pub(crate) fn ready_count_ignoring_backoff(&self) -> usize {
        let mut counts: Vec<usize> = self
            .lanes
            .iter()
            .map(|lane| lane.window.all_ready())
            .collect();
        self.shrink_to_dependencies(&mut counts);
        counts.iter().sum()
    }

    /// Whether a lane has a ready record that is in no transaction.
    pub(crate) fn has_ready(&self) -> bool {
        self.lanes.iter().any(|lane| lane.window.ready() > 0)
    }

    /// How many records the next transaction can take.
    pub(crate) fn ready_count(&self) -> usize {
        self.committable(|_, state| state.window.ready())
            .map(|(_, count)| count)
            .sum()
    }

    /// How many records of each lane the next transaction can take, given a limit for each lane.
    pub(crate) fn committable(
        &self,
        limit: impl Fn(Lane, &LaneState) -> usize,
    ) -> impl Iterator<Item = (&LaneState, usize)> {
        let prefix = |(lane, state): (Lane, &LaneState)| {
            let writable =
                state.presence == LaneTopicState::Present && self.backoff(lane.part()).is_none();
            let more = if writable { limit(lane, state) } else { 0 };
            state.window.in_transaction().saturating_add(more)
        };
        let mut counts: Vec<usize> = self.lanes().map(prefix).collect();
        self.shrink_to_dependencies(&mut counts);
        self.lanes
            .iter()
            .zip(counts)
            .map(|(state, count)| (state, count.saturating_sub(state.window.in_transaction())))
    }

    /// Whether a record is settled, together with everything that must be committed with it.
    pub(crate) fn is_committable(&self, (lane, offset): LaneOffset) -> bool {
        let count = |(other, state): (Lane, &LaneState)| {
            if other == lane {
                state.window.count_through(offset)
            } else {
                Some(0)
            }
        };
        let counts = self.lanes().map(count).collect::<Option<_>>();
        counts.is_some_and(|counts| prefix::grow(&self.lanes, counts).is_some())
    }

    /// Shortens the prefixes of `counts` records until none depends on a record outside them.
    pub(crate) fn shrink_to_dependencies(&self, counts: &mut [usize]) {
        if self.order.has_cross_lane_dependencies() {
            prefix::shrink(&self.lanes, counts);
        }
    }
}
