//! One lane of a task: records read and not yet committed, in offset order, and the prefix of them that is settled.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::dispatch::breaker::Period;
use crate::dispatch::concurrency::Ticket;
use crate::prefix::LaneOffset;
use redrive_core::classify::Classified;
use redrive_core::control::Reply;
use redrive_core::envelope::{DeliveryId, Envelope, RetryState};
use redrive_core::event::{Dropped, FateKind};
use redrive_core::guard::{Entry as Newest, KeyHash};
use redrive_core::loss::Lost;
use redrive_core::outcome::{Output, Verdict};
use redrive_core::policy::Policy;
use redrive_core::position::{Offset, TierIndex};
use redrive_core::record::Record;
use redrive_core::state::DeadPredecessor;
use redrive_core::time::{Monotonic, Timestamp};

/// The fate of a record, decided and not yet committed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Disposition {
    /// Handled: these are its output.
    Emit(Vec<Output>),
    /// Failed: waits in a tier until `due`, at the earliest the tier's delay after the copy is written.
    Retry {
        tier: TierIndex,
        due: Timestamp,
        verdict: Verdict,
    },
    /// Must wait on: goes to another tier, without an attempt.
    Hop { tier: TierIndex, due: Timestamp },
    /// Waits behind its key, in the state topic: at this place among those of the key, and until `due` by the task's clock at
    /// least, where a gap before it can be over.
    Hold { position: i64, due: Duration },
    /// Ends here.
    DeadLetter(Verdict),
    /// Without any effect: the guard lets nothing older than what is applied through, nor the same again.
    Drop(Dropped),
    /// An operator's request, carried out or refused: this is told of it.
    Answered(Box<Reply>),
}

impl Disposition {
    /// Its place among those held behind its key, where it is to be held.
    pub(crate) const fn hold_position(&self) -> Option<i64> {
        match self {
            Self::Hold { position, .. } => Some(*position),
            Self::Emit(_)
            | Self::Retry { .. }
            | Self::Hop { .. }
            | Self::DeadLetter(_)
            | Self::Drop(_)
            | Self::Answered(_) => None,
        }
    }
}

impl From<&Disposition> for FateKind {
    fn from(fate: &Disposition) -> Self {
        match fate {
            Disposition::Emit(_) => Self::Emit,
            Disposition::Retry { verdict, .. } => Self::Retry(verdict.clone()),
            Disposition::Hop { .. } => Self::Hop,
            Disposition::Hold { .. } => Self::Hold,
            Disposition::DeadLetter(verdict) => Self::DeadLetter(verdict.clone()),
            Disposition::Drop(why) => Self::Drop(*why),
            Disposition::Answered(_) => Self::Obeyed,
        }
    }
}

/// What a committed success changes of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Effect {
    pub(crate) key: KeyHash,
    pub(crate) newest: Newest,
}

/// How much of its record a copy or a dead letter carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Form {
    /// Everything.
    Whole,
    /// All but `redrive-detail` and `redrive-history`.
    Bare,
    /// As bare, and the value stays at the origin.
    Reference,
}

/// A record whose delivery has not ended.
#[derive(Clone, Debug)]
pub(crate) struct Pending {
    pub(crate) envelope: Arc<Envelope>,
    /// The hash of its key; `None` for a null key, which has no order.
    pub(crate) key: Option<KeyHash>,
    /// The record of its key that must be committed with it or before it, and does not stand ahead of it in its own lane.
    pub(crate) follows: Option<LaneOffset>,
    /// When it was due; `None` on the source lane.
    pub(crate) due: Option<Timestamp>,
    /// When its lane could hand it on; `None` at once.
    pub(crate) release: Option<Monotonic>,
    /// When its first execution in this delivery began.
    pub(crate) started_at: Option<Monotonic>,
    /// Executions of this delivery that were begun.
    pub(crate) executions: u32,
    /// What had happened to it before the guard let it have no effect.
    pub(crate) life_before_guard: Option<Box<RetryState>>,
    /// Its place among those held behind its key, where it was released from there.
    pub(crate) held: Option<i64>,
    /// A guard that counts has let it through as the next of its key.
    pub(crate) in_sequence: bool,
    /// The breaker's when its last call began.
    pub(crate) period: Period,
    /// The limiter's, for its last execution.
    pub(crate) ticket: Ticket,
    /// Its last call failed to connect, and that costs no attempt.
    pub(crate) awaits_connection: bool,
    /// What was asked since its last execution.
    pub(crate) verification: Option<Box<Verification>>,
}

/// How far the question has come whether the work of a record was done.
#[derive(Clone, Debug, Default)]
pub(crate) struct Verification {
    /// The failure of this delivery that raised it.
    pub(crate) after: Option<Classified>,
    /// Verifications that told nothing.
    pub(crate) unanswered: u32,
    pub(crate) not_applied: bool,
}

impl Pending {
    /// Whether its next call is a verification.
    pub(crate) fn verifies_first(&self, policy: &Policy) -> bool {
        policy.verifies()
            && self.envelope.life.in_doubt
            && self
                .verification
                .as_ref()
                .is_none_or(|verification| !verification.not_applied)
    }

    /// A record that nothing has happened to in this delivery.
    pub(crate) fn new(envelope: Arc<Envelope>, key: Option<KeyHash>) -> Self {
        Self {
            envelope,
            key,
            follows: None,
            due: None,
            release: None,
            started_at: None,
            executions: 0,
            life_before_guard: None,
            held: None,
            in_sequence: false,
            period: Period::default(),
            ticket: Ticket::default(),
            awaits_connection: false,
            verification: None,
        }
    }

    /// A record whose fate is taken back, as it was before.
    pub(crate) fn from_settled(settled: &Settled) -> Self {
        let mut envelope = Arc::clone(&settled.envelope);
        if let Some(life) = settled
            .life_before_guard
            .as_deref()
            .filter(|life| **life != envelope.life)
        {
            Arc::make_mut(&mut envelope).life = life.clone();
        }
        Self {
            due: settled.due,
            held: settled.held,
            ..Self::new(envelope, settled.key)
        }
    }
}

/// A record whose fate is decided.
#[derive(Clone, Debug)]
pub(crate) struct Settled {
    pub(crate) id: DeliveryId,
    pub(crate) envelope: Arc<Envelope>,
    pub(crate) fate: Disposition,
    pub(crate) form: Form,
    /// As it was when it was pending.
    pub(crate) key: Option<KeyHash>,
    pub(crate) follows: Option<LaneOffset>,
    pub(crate) due: Option<Timestamp>,
    pub(crate) life_before_guard: Option<Box<RetryState>>,
    pub(crate) held: Option<i64>,
    pub(crate) in_sequence: bool,
    /// What becomes of its key by it; only where a guard keeps that.
    pub(crate) effect: Option<Effect>,
    /// That it is dead, where others are held behind it or may be.
    pub(crate) dead: Option<Box<DeadPredecessor>>,
    /// The place among everything this worker settled: writes leave in this order.
    pub(crate) order: u64,
    pub(crate) at: Monotonic,
}

/// How far a record has come.
#[derive(Clone, Debug)]
pub(crate) enum Stage {
    /// Waits until the record of its key that is being handled has ended, and then at the gate.
    Queued(Pending),
    /// The handler has it.
    Running(Pending),
    /// Waits for its next call.
    Backoff(Pending),
    /// Waits for its transaction, or is in it.
    Settled(Settled),
    /// Between two stages, inside one call only.
    Moving,
}

impl Stage {
    /// The record, where it waits for a call.
    pub(crate) const fn waiting(&self) -> Option<&Pending> {
        match self {
            Self::Queued(pending) | Self::Backoff(pending) => Some(pending),
            Self::Running(_) | Self::Settled(_) | Self::Moving => None,
        }
    }

    /// As [`Self::waiting`], to move it on.
    pub(crate) fn take_waiting(&mut self) -> Option<Pending> {
        match std::mem::replace(self, Self::Moving) {
            Self::Queued(pending) | Self::Backoff(pending) => Some(pending),
            other @ (Self::Running(_) | Self::Settled(_) | Self::Moving) => {
                *self = other;
                None
            }
        }
    }

    pub(crate) const fn settled_mut(&mut self) -> Option<&mut Settled> {
        if let Self::Settled(settled) = self {
            Some(settled)
        } else {
            None
        }
    }

    pub(crate) const fn settled(&self) -> Option<&Settled> {
        match self {
            Self::Settled(settled) => Some(settled),
            Self::Queued(_) | Self::Running(_) | Self::Backoff(_) | Self::Moving => None,
        }
    }
}

/// A record in the window.
#[derive(Clone, Debug)]
pub(crate) struct WindowEntry {
    pub(crate) offset: Offset,
    /// Its timestamp in its lane.
    pub(crate) timestamp: Timestamp,
    pub(crate) stage: Stage,
}

/// A record that was read and not yet looked at.
#[derive(Clone, Debug)]
pub(crate) struct Buffered {
    pub(crate) record: Record,
    /// When the lane may hand it on; `None` at once.
    pub(crate) release: Option<Monotonic>,
}

/// What the state topic says of a lane, as far as this owner of its task knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Checkpointed {
    /// Whatever an earlier owner noted last.
    Unknown,
    /// Where it stands, and that it stands exactly there.
    Exact,
    /// Where it stands; it may go on without another note.
    AtLeast,
    /// As before, and the lane has gone on since.
    Behind,
}

/// Whether the topic of a lane is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    Present,
    /// An offset of it in a transaction would abort all of that.
    Absent,
}

/// Whether records that wait for nothing but the next transaction leave their room in the window to others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadAhead {
    Allowed,
    Denied,
}

/// Among records that an earlier owner may have died of, a lane earns its lead: one record for so many that this owner has
/// committed. A lethal one is so approached in ever smaller transactions, and is within the window of a trial after a few starts.
const COMMITS_PER_READ_AHEAD: usize = 8;

/// One lane of a task.
#[derive(Clone, Debug)]
pub(crate) struct LaneState {
    /// Everything below this offset is committed.
    pub(crate) committed: Offset,
    /// When an offset of this lane was last committed; `None` where the group has none.
    pub(crate) committed_at: Option<Monotonic>,
    /// No record below this offset is expected any more.
    pub(crate) next_read: Offset,
    /// What lies before this offset and was not handed over is no record: the end of a transaction, or the like.
    pub(crate) passed: Offset,
    /// What the state topic says of this lane.
    pub(crate) checkpointed: Checkpointed,
    /// Whether its topic is there.
    pub(crate) presence: Presence,
    /// Read, not admitted. A waiting record stands at its front and holds the lane.
    pub(crate) buffered: VecDeque<Buffered>,
    /// Admitted, not committed, in offset order.
    pub(crate) window: VecDeque<WindowEntry>,
    /// How many entries at the front of the window are settled, the open transaction's included.
    pub(crate) settled: usize,
    /// How many entries at the front of the window are in the open transaction.
    pub(crate) in_transaction: usize,
    /// Whether the shell has been asked for records and has not answered.
    pub(crate) fetching: bool,
    /// The timer that is set for the record at the front of `unread`.
    pub(crate) wakes_at: Option<Monotonic>,
    /// How many of its records wait at the gate.
    pub(crate) queued_calls: usize,
    /// Where it ended when the task was taken over: no earlier owner has read further.
    pub(crate) initial_end: Offset,
    /// How many of its records this owner has committed.
    pub(crate) committed_records: usize,
    /// What was deleted unread and no commit has passed, each with the offset behind it.
    pub(crate) deleted: Vec<(Offset, Lost)>,
}

impl LaneState {
    pub(crate) fn new(committed: Offset, committed_at: Option<Monotonic>) -> Self {
        Self {
            committed,
            committed_at,
            next_read: committed,
            passed: committed,
            checkpointed: Checkpointed::Unknown,
            presence: Presence::Present,
            buffered: VecDeque::new(),
            window: VecDeque::new(),
            settled: 0,
            in_transaction: 0,
            fetching: false,
            wakes_at: None,
            queued_calls: 0,
            initial_end: committed,
            committed_records: 0,
            deleted: Vec::new(),
        }
    }

    /// A lane whose topic is gone, in a task that goes on without it.
    pub(crate) fn absent() -> Self {
        Self {
            presence: Presence::Absent,
            ..Self::new(Offset(0), None)
        }
    }

    /// When the record at the front may be handed on, if that is still to come.
    pub(crate) fn delayed_until(&self, now: Monotonic) -> Option<Monotonic> {
        self.buffered
            .front()?
            .release
            .filter(|release| *release > now)
    }

    /// Whether nothing that was there when the task was taken over stands behind the first `count` records.
    pub(crate) fn has_caught_up(&self, count: usize) -> bool {
        self.presence == Presence::Absent || self.offset_after(count) >= self.initial_end
    }

    /// Whether the record at a place of the window, with this offset, is among the `first` of those that were there then.
    pub(crate) fn is_inherited(&self, index: usize, offset: Offset, first: usize) -> bool {
        offset < self.initial_end && self.committed_records.saturating_add(index) < first
    }

    /// Whether a record that waits for a call, or may come to wait for another in place, stands before one that was called.
    pub(crate) fn has_hole(&self, policy: &Policy) -> bool {
        let mut waits = self
            .window
            .iter()
            .skip(self.settled)
            .map(|entry| entry.stage.waiting().is_some());
        waits.any(|waits| waits || policy.in_place.executions > 1) && waits.any(|waits| !waits)
    }

    /// Records that count against the window: admitted, not in the open transaction, and no part of its lead.
    pub(crate) fn in_flight(&self, read_ahead: ReadAhead) -> usize {
        let ahead = match (read_ahead, self.presence) {
            (ReadAhead::Allowed, Presence::Present) if self.committed >= self.initial_end => {
                self.ready()
            }
            (ReadAhead::Allowed, Presence::Present) => self
                .ready()
                .min(self.committed_records / COMMITS_PER_READ_AHEAD),
            (ReadAhead::Denied, _) | (_, Presence::Absent) => 0,
        };
        self.window
            .len()
            .saturating_sub(self.in_transaction)
            .saturating_sub(ahead)
    }

    /// Records that the next transaction can take.
    pub(crate) fn ready(&self) -> usize {
        self.settled.saturating_sub(self.in_transaction)
    }

    pub(crate) fn push(&mut self, offset: Offset, timestamp: Timestamp, stage: Stage) {
        self.window.push_back(WindowEntry {
            offset,
            timestamp,
            stage,
        });
    }

    /// Takes a record out of the window without a commit. Returns whether it was there.
    pub(crate) fn remove(&mut self, offset: Offset) -> bool {
        let Ok(index) = self
            .window
            .binary_search_by_key(&offset, |entry| entry.offset)
        else {
            return false;
        };
        self.window.remove(index);
        self.settled = self.settled.min(index);
        self.extend_settled();
        true
    }

    /// The entry of an offset, if it is in the window.
    pub(crate) fn entry(&mut self, offset: Offset) -> Option<&mut WindowEntry> {
        let first = self.window.front()?.offset;
        let guess = usize::try_from(offset.0.checked_sub(first.0)?).ok()?;
        // Offsets are dense but for markers and compaction: the guess is mostly right, else a little too far.
        let index = match self.window.get(guess) {
            Some(entry) if entry.offset == offset => guess,
            Some(_) | None => self
                .window
                .binary_search_by_key(&offset, |entry| entry.offset)
                .ok()?,
        };
        self.window.get_mut(index)
    }

    /// How many entries of the window stand before or at an offset.
    pub(crate) fn count_through(&self, offset: Offset) -> usize {
        self.window.partition_point(|entry| entry.offset <= offset)
    }

    /// Counts the settled entries at the front anew, after an entry was settled. Returns by how many they grew.
    pub(crate) fn extend_settled(&mut self) -> usize {
        let more = self
            .window
            .range(self.settled..)
            .take_while(|entry| entry.stage.settled().is_some());
        let grown = more.count();
        self.settled = self.settled.saturating_add(grown);
        grown
    }

    /// The offset behind the first `count` records.
    pub(crate) fn end_of(&self, count: usize) -> Offset {
        let last = count.checked_sub(1).and_then(|last| self.window.get(last));
        last.map_or(self.committed, |last| last.offset.next())
    }

    /// The offset that a commit of the first `count` records commits: behind them, and as far as the lane has passed
    /// before the first record that is left.
    pub(crate) fn offset_after(&self, count: usize) -> Offset {
        let buffered = || self.buffered.front().map(|buffered| buffered.record.offset);
        let left = self
            .window
            .get(count)
            .map(|entry| entry.offset)
            .or_else(buffered);
        self.end_of(count)
            .max(left.map_or(self.passed, |left| left.min(self.passed)))
    }

    /// Everything before `next` that is a record was handed over.
    pub(crate) fn pass(&mut self, next: Offset) {
        self.passed = self.passed.max(next);
        self.next_read = self.next_read.max(next);
    }

    /// Drops what was read and not admitted; the lane has not passed that.
    pub(crate) fn clear_buffer(&mut self) {
        if let Some(first) = self.buffered.front() {
            self.passed = self.passed.min(first.record.offset);
        }
        self.buffered.clear();
    }

    /// Whether nothing that was read of it waits for a handler or a commit behind its first `count` records. What waits
    /// for its time does not count.
    pub(crate) fn is_idle_after(&self, count: usize, now: Monotonic) -> bool {
        self.window.len() == count
            && (self.buffered.is_empty() || self.delayed_until(now).is_some())
    }

    /// The settled records that the next transaction takes.
    pub(crate) fn ready_records(&self) -> impl Iterator<Item = &Settled> {
        let ready = self
            .window
            .range(self.in_transaction.min(self.settled)..self.settled);
        ready.filter_map(|entry| entry.stage.settled())
    }

    /// Gives back the memory of a burst, which every lane of a worker would otherwise keep for ever.
    pub(crate) fn shrink(&mut self) {
        /// Room for what a transaction at rest holds.
        const KEPT: usize = 16;
        if self.window.is_empty() && self.buffered.is_empty() {
            self.window.shrink_to(KEPT);
            self.buffered.shrink_to(KEPT);
        }
    }

    /// Takes the entries of the open transaction out: it was committed up to `offset`.
    pub(crate) fn commit(
        &mut self,
        offset: Offset,
        now: Monotonic,
    ) -> impl Iterator<Item = Settled> + '_ {
        let count = self.in_transaction.min(self.window.len());
        self.settled = self.settled.saturating_sub(count);
        self.committed_records = self.committed_records.saturating_add(count);
        self.in_transaction = 0;
        self.committed = offset;
        self.deleted.retain(|(end, _)| *end > offset);
        self.committed_at = Some(now);
        self.window.drain(..count).filter_map(|entry| {
            if let Stage::Settled(settled) = entry.stage {
                Some(settled)
            } else {
                None
            }
        })
    }
}
