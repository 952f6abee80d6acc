//! One task: partition *p* of a pipeline's lanes, and how far its take-over or hand-over has come.

use std::collections::VecDeque;

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use crate::casework::Casework;
use crate::clock::Clock;
use crate::closed;
use crate::closed::Place;
use crate::forgetting::Forgetting;
use crate::held::Held;
use crate::lane::{Effect, LaneState, Lead, Pending, Presence, Settled, Stage};
use redrive_core::envelope::DeliveryId;
use redrive_core::event::{Part, Target};
use redrive_core::guard::{Entry, KeyHash, KeyHasher, VersionTable};
use redrive_core::limits::ByShare;
use redrive_core::loss::Lost;
use redrive_core::policy::{Guard, OrderPolicy, Policy};
use redrive_core::position::{
    Epoch, InitialPartitionCount, Lane, OffsetRange, Sequence, TierIndex, TopicId,
};
use redrive_core::recovery::{RecoveryState, Standing};
use redrive_core::state::{Keys, Pause};
use redrive_core::time::Monotonic;

/// How far a task has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Kafka is asked where it stands.
    Restoring,
    /// Its start is being committed, before anything is read.
    Starting,
    /// Its records are processed.
    Running,
    /// Kafka takes it back, or the worker stops: what runs may end until then.
    GivingBack { until: Monotonic },
}

/// The times of a task that is to go back, and finishes first what it has begun.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WindDown {
    pub(crate) calls_until: Monotonic,
    pub(crate) until: Monotonic,
}

/// Why a part of a task does not go on by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Block {
    /// What cannot be written.
    pub(crate) target: Target,
    /// When its transaction is tried again.
    pub(crate) retry_at: Monotonic,
    /// How often it was tried in vain.
    pub(crate) failures: u32,
}

/// When a task's positions are noted in the state topic.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Notes {
    /// The next transaction notes them.
    pub(crate) due: bool,
    /// A timer is set for the next time.
    pub(crate) timed: bool,
    /// The start of the task is committed, and so there is something to note.
    pub(crate) begun: bool,
}

/// A task whose positions may be old.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stale {
    /// These records may be repeated; nobody has accepted that yet.
    Asked(Vec<OffsetRange>),
    /// It was accepted, and is to be committed.
    Accepted,
}

/// What is known of a task's keys.
#[derive(Debug)]
pub(crate) struct Guarded {
    /// The newest version of each key whose effect is committed.
    pub(crate) applied: Box<VersionTable>,
    /// The newest version of each key whose effect is settled and not committed.
    pub(crate) staged: HashMap<KeyHash, Staged, FixedState>,
    /// How many settled records follow one that does not stand ahead of them in their lane.
    pub(crate) crossings: usize,
    /// What is held behind keys; empty where nothing ever is.
    pub(crate) held: Held,
    /// Whether the guard counts, and whether records are held at all.
    pub(crate) mode: Mode,
    pub(crate) clock: Clock,
    /// The next transaction notes what the clock shows.
    pub(crate) clock_due: bool,
    /// A timer is set for the next time that it is noted.
    pub(crate) clock_timed: bool,
    /// Whether the worker holds as many records as it may.
    pub(crate) is_full: bool,
    /// Whether people know that the source is stopped.
    pub(crate) told_full: bool,
    /// A timer is set for the next roll call.
    pub(crate) roll_call_timed: bool,
    /// Copies may wait where no roll call finds them.
    pub(crate) has_unread_tier: bool,
    /// The search for old keys, while one is under way.
    pub(crate) forgetting: Option<Forgetting>,
    /// When the timer of gaps wakes.
    pub(crate) wakes_at: Option<Monotonic>,
}

/// What is kept of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The newest version.
    Newest,
    /// The order in which its records arrived.
    Arrival,
    /// The count of its versions.
    Count,
}

impl Mode {
    /// Whether records are held, so that those of a key are committed in the order in which they are settled.
    pub(crate) const fn holds(self) -> bool {
        match self {
            Self::Newest => false,
            Self::Arrival | Self::Count => true,
        }
    }
}

/// The last settled record of a key that is not committed, as far as later ones depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Staged {
    pub(crate) at: Place,
    /// The newest settled effect of the key, where one is not committed.
    pub(crate) newest: Option<Entry>,
}

impl Guarded {
    /// As the state topic has it.
    pub(crate) fn new(keys: Keys, order: &OrderPolicy, seed: u64) -> Self {
        let mode = match order.guard {
            Guard::Contiguous(_) => Mode::Count,
            Guard::None | Guard::Latest(_) if order.parks().is_some() => Mode::Arrival,
            Guard::None | Guard::Latest(_) => Mode::Newest,
        };
        let Keys {
            versions,
            held: records,
            blockers,
            clock,
            has_unread_tier,
            ..
        } = keys;
        let mut held = Held::new(seed, (mode == Mode::Arrival).then_some(order.held.per_key));
        if mode.holds() {
            for ((key, place), entry) in records {
                // The timeout may have been shortened since.
                let due = order
                    .gap_timeout()
                    .map(|timeout| entry.due.min(clock.saturating_add(timeout)));
                held.restore((versions.hash(&key), place), entry, due);
            }
            for (key, blockers) in blockers {
                held.restore_blockers(versions.hash(&key), key.into(), blockers);
            }
        }
        Self {
            applied: Box::new(versions),
            staged: HashMap::with_hasher(FixedState::with_seed(seed)),
            crossings: 0,
            held,
            mode,
            clock: Clock::standing_at(clock),
            is_full: false,
            clock_due: false,
            clock_timed: false,
            told_full: false,
            roll_call_timed: false,
            has_unread_tier,
            forgetting: None,
            wakes_at: None,
        }
    }

    /// Whether no more records of the source are taken on until some are released.
    pub(crate) fn stops_source(&self) -> bool {
        // Where versions are counted, the missing ones may still be to come.
        self.mode == Mode::Arrival && (self.is_full || self.held.is_full())
    }

    /// Whether one more record may be held behind a key that holds `per_key` at most.
    pub(crate) fn has_room(&self, key: KeyHash, per_key: usize) -> bool {
        let held = self.held.get(key).map_or(0, |of_key| of_key.records.len());
        !self.is_full && held < per_key
    }

    /// Takes note of a record that is settled.
    pub(crate) fn settled(&mut self, settled: &Settled) {
        self.crossings = self
            .crossings
            .saturating_add(usize::from(settled.follows.is_some()));
        let at = (settled.id.lane, settled.id.offset);
        if let Some(key) = settled.key.filter(|_| self.mode.holds()) {
            let newest = settled
                .effect
                .map(|effect| effect.newest)
                .or_else(|| self.staged.get(&key)?.newest);
            self.staged.insert(key, Staged { at, newest });
            self.held.settled(key, settled, self.mode == Mode::Count);
        } else if let Some(Effect { key, newest }) = settled.effect {
            self.staged.insert(
                key,
                Staged {
                    at,
                    newest: Some(newest),
                },
            );
        }
    }

    /// Takes note of a record that is not settled any more: it is committed, or is judged anew.
    pub(crate) fn leaves(&mut self, settled: &Settled) {
        self.crossings = self
            .crossings
            .saturating_sub(usize::from(settled.follows.is_some()));
    }

    /// What the committed record at a place changes of its key; what was applied before.
    pub(crate) fn apply(&mut self, at: Place, Effect { key, newest }: Effect) -> Option<Entry> {
        let before = self.applied.set(key, newest);
        if let Some(pass) = &mut self.forgetting
            && before.is_some_and(|before| before.version == newest.version)
        {
            pass.renew(key);
        }
        self.forget_staged(key, at);
        before
    }

    /// The record at a place is committed.
    pub(crate) fn forget_staged(&mut self, key: KeyHash, at: Place) {
        if self.staged.get(&key).is_some_and(|staged| staged.at == at) {
            self.staged.remove(&key);
        }
    }

    /// The newest version of a key that the record at this place is judged by, and whatever must be committed with that record
    /// or before it: what stands ahead of it in its own lane is anyway.
    pub(crate) fn newest(
        &self,
        key: KeyHash,
        (lane, offset): Place,
    ) -> (Option<Entry>, Option<Place>) {
        match self.staged.get(&key) {
            Some(Staged { at, newest }) => {
                let is_ahead = at.0 == lane && at.1 < offset;
                (
                    newest.or_else(|| self.applied.get(key)),
                    (!is_ahead).then_some(*at),
                )
            }
            None => (self.applied.get(key), None),
        }
    }
}

/// One task.
#[derive(Debug)]
pub(crate) struct Task {
    pub(crate) epoch: Epoch,
    pub(crate) phase: Phase,
    pub(crate) winds_down: Option<WindDown>,
    /// By [`Lane::index`]; empty while restoring.
    pub(crate) lanes: Vec<LaneState>,
    /// The highest number that a transaction of this task has used.
    pub(crate) sequence: Sequence,
    pub(crate) founding: InitialPartitionCount,
    /// The keys that are being handled, each with the records that wait for it.
    pub(crate) keys: HashMap<KeyHash, VecDeque<Place>, FixedState>,
    hasher: KeyHasher,
    /// The versions of its keys, where the pipeline has a guard.
    pub(crate) guarded: Option<Box<Guarded>>,
    /// Records that the handler has.
    pub(crate) running: usize,
    /// Why the records of its source and tiers do not go on.
    pub(crate) block: Option<Block>,
    /// Why requests are not answered.
    pub(crate) mute: Option<Block>,
    /// The id of each lane's topic, by [`Lane::index`], where the broker told one.
    pub(crate) topics: Vec<Option<TopicId>>,
    pub(crate) notes: Notes,
    /// What a person has to accept before anything but the control lane is read.
    pub(crate) stale: Option<Stale>,
    /// Records that have the turn of their key and wait for a call.
    pub(crate) at_gate: ByShare<VecDeque<DeliveryId>>,
    pub(crate) tenure: RecoveryState,
    /// Who has paused it, as far as its requests are read.
    pub(crate) pause: Option<Pause>,
    /// Whether it is paused as far as they are committed.
    pub(crate) pause_is_noted: bool,
    /// Requests from before it was taken over are still to be read: one may be a pause.
    pub(crate) catches_up: bool,
    /// Successes that this owner has committed.
    pub(crate) completed: u64,
    /// Dead letters, likewise.
    pub(crate) dead_letters: u64,
    /// What it has lost, until an acknowledgement of that is committed.
    pub(crate) lost: Option<Lost>,
    pub(crate) casework: Casework,
}

impl Task {
    pub(crate) fn new(epoch: Epoch, seed: u64) -> Self {
        Self {
            epoch,
            phase: Phase::Restoring,
            winds_down: None,
            lanes: Vec::new(),
            sequence: Sequence(0),
            founding: InitialPartitionCount::default(),
            keys: HashMap::with_hasher(FixedState::with_seed(seed)),
            hasher: KeyHasher::new(seed),
            guarded: None,
            running: 0,
            block: None,
            mute: None,
            topics: Vec::new(),
            notes: Notes::default(),
            stale: None,
            at_gate: ByShare::default(),
            tenure: RecoveryState::default(),
            pause: None,
            pause_is_noted: false,
            catches_up: false,
            completed: 0,
            dead_letters: 0,
            lost: None,
            casework: Casework::default(),
        }
    }

    /// The hash of the key of an order.
    pub(crate) fn hash(&self, key: &[u8]) -> KeyHash {
        match &self.guarded {
            Some(guarded) => guarded.applied.hash(key),
            None => self.hasher.hash_for_turns(key),
        }
    }

    pub(crate) fn lane(&mut self, lane: Lane) -> Option<&mut LaneState> {
        self.lanes.get_mut(lane.index())
    }

    /// How far a record of the window has come.
    pub(crate) fn stage(&mut self, id: DeliveryId) -> Option<&mut Stage> {
        Some(&mut self.lane(id.lane)?.entry(id.offset)?.stage)
    }

    /// A record of the window that waits for a call.
    pub(crate) fn waiting(&self, id: DeliveryId) -> Option<&Pending> {
        let lane = self.lanes.get(id.lane.index())?;
        lane.window
            .get(lane.place_behind(id.offset).checked_sub(1)?)?
            .stage
            .waiting()
    }

    /// The lanes with their names.
    pub(crate) fn lanes(&self) -> impl Iterator<Item = (Lane, &LaneState)> {
        self.lanes
            .iter()
            .enumerate()
            .map(|(index, state)| (Lane::at(index), state))
    }

    /// Why a part of it does not go on. Where the state topic cannot be written, neither does: what moves a lane notes it there.
    pub(crate) fn block_of(&self, part: Part) -> Option<&Block> {
        match part {
            Part::Records => self.casework.awaited.as_ref().or(self.block.as_ref()),
            Part::Requests => {
                let stateless = self
                    .block
                    .as_ref()
                    .filter(|block| block.target == Target::State);
                self.mute.as_ref().or(stateless)
            }
        }
    }

    /// As [`Self::block_of`], to change it.
    pub(crate) const fn block_mut(&mut self, part: Part) -> &mut Option<Block> {
        match part {
            Part::Records => &mut self.block,
            Part::Requests => &mut self.mute,
        }
    }

    /// Whether records of a lane may be taken on.
    pub(crate) fn processes(&self, lane: Lane) -> bool {
        let open = self.stale.is_none() && self.pause.is_none() && !self.catches_up
            || lane == Lane::Control;
        // What was asked before is read even while it cannot be answered: records wait for that.
        let unblocked = self.block_of(Part::of(lane)).is_none() || self.catches_up;
        // There is room again once what is held is released, which waits for nothing behind the source.
        let full = lane == Lane::Source && self.is_full();
        let knows = lane != Lane::Replay || self.casework.docket.is_some();
        self.executes() && self.winds_down.is_none() && unblocked && open && !full && knows
    }

    /// Whether its source is read no further until held records are released.
    pub(crate) fn is_full(&self) -> bool {
        self.guarded
            .as_ref()
            .is_some_and(|guarded| guarded.stops_source())
    }

    /// Whether a lane that is processed has room for one more record now.
    pub(crate) fn admits(&self, lane: Lane, policy: &Policy, lead: Lead) -> bool {
        // Each try of a transaction that is aborted would make room for another window.
        let is_known = |state: &LaneState| {
            policy
                .most_in_doubt()
                .is_none_or(|most| state.window.len() < most)
        };
        // A lethal record must be committed before the next one ends the process: the mark names only one.
        let is_next = |state: &LaneState| {
            self.tenure.standing != Standing::OnTrial
                || lane == Lane::Control
                || state.window.is_empty()
        };
        self.lanes
            .get(lane.index())
            .is_some_and(|state| state.at_gate == 0 && is_known(state) && is_next(state))
            && self.room(lane, policy.flow.window, lead) > 0
    }

    /// Whether records that are admitted may go to the handler.
    pub(crate) fn calls(&self) -> bool {
        self.executes() && self.pause.is_none()
    }

    /// Whether records that are admitted go on, now or after a pause.
    pub(crate) fn executes(&self) -> bool {
        self.phase == Phase::Running
    }

    /// How many more records a lane may have in flight. Source and tiers each leave a quarter of the window to the
    /// other, so that neither new records nor retries that hang stop the rest.
    pub(crate) fn room(&self, lane: Lane, window: usize, lead: Lead) -> usize {
        // What follows a record of another lane may have to wait for long.
        let lead = if self.crosses() { Lead::Withheld } else { lead };
        let in_flight = |lane: Lane| {
            self.lanes
                .get(lane.index())
                .map_or(0, |state| state.in_flight(lead))
        };
        let tiers = self
            .lanes
            .get(Lane::Tier(TierIndex(0)).index()..)
            .unwrap_or_default();
        let share = if tiers.is_empty() {
            window
        } else {
            window.saturating_sub(window / 4)
        };
        // What was held has waited, like what comes from the tiers.
        let waited = tiers
            .iter()
            .map(|state| state.in_flight(lead))
            .sum::<usize>();
        // It has no lead: an earlier owner may have died of any held record.
        let held = self
            .lanes
            .get(Lane::Held.index())
            .map_or(0, |held| held.in_flight(Lead::Withheld));
        // Replays take a quarter at most, of the room of what has waited.
        let replays = in_flight(Lane::Replay);
        let most = if lane == Lane::Replay {
            (window / 4).max(1).saturating_sub(replays)
        } else {
            window
        };
        let (source, tiers) = (
            in_flight(Lane::Source),
            waited.saturating_add(held).saturating_add(replays),
        );
        let own = match lane {
            Lane::Source => source,
            Lane::Tier(_) | Lane::Held | Lane::Replay => tiers,
            // Requests run no handler and are few.
            Lane::Control => return window.saturating_sub(in_flight(Lane::Control)),
        };
        window
            .saturating_sub(source.saturating_add(tiers))
            .min(share.saturating_sub(own))
            .min(most)
    }

    /// Whether a lane has passed offsets without any record that are not committed.
    pub(crate) fn has_passed(&self) -> bool {
        self.lanes
            .iter()
            .any(|lane| lane.presence == Presence::There && lane.offset_after(0) > lane.committed)
    }

    /// Records that could be committed, were everything that they write there.
    pub(crate) fn settled(&self) -> usize {
        let mut counts: Vec<usize> = self.lanes.iter().map(|lane| lane.settled).collect();
        self.close(&mut counts);
        counts.iter().sum()
    }

    /// Whether a lane has a settled record at its front that is in no transaction.
    pub(crate) fn has_ready(&self) -> bool {
        self.lanes.iter().any(|lane| lane.ready() > 0)
    }

    /// Records that the next transaction can take.
    pub(crate) fn ready(&self) -> usize {
        self.takes(|_, state| state.ready())
            .map(|(_, count)| count)
            .sum()
    }

    /// How many records of each lane the next transaction can take where it may take `most` of them by themselves.
    pub(crate) fn takes(
        &self,
        most: impl Fn(Lane, &LaneState) -> usize,
    ) -> impl Iterator<Item = (&LaneState, usize)> {
        let taken = |(lane, state): (Lane, &LaneState)| {
            let writable =
                state.presence == Presence::There && self.block_of(Part::of(lane)).is_none();
            state
                .in_transaction
                .saturating_add(if writable { most(lane, state) } else { 0 })
        };
        let mut counts: Vec<usize> = self.lanes().map(taken).collect();
        self.close(&mut counts);
        self.lanes
            .iter()
            .zip(counts)
            .map(|(state, count)| (state, count.saturating_sub(state.in_transaction)))
    }

    /// Whether a record is settled, with whatever must be committed with it.
    pub(crate) fn is_whole(&self, (lane, offset): Place) -> bool {
        let place = |(at, state): (Lane, &LaneState)| {
            if at == lane {
                state.place_behind(offset)
            } else {
                0
            }
        };
        let counts = closed::grow(&self.lanes, self.lanes().map(place).collect());
        counts.is_some_and(|counts| {
            self.lanes
                .iter()
                .zip(counts)
                .all(|(lane, count)| count <= lane.settled)
        })
    }

    /// Whether a settled record follows one that does not stand ahead of it in its lane.
    pub(crate) fn crosses(&self) -> bool {
        self.guarded
            .as_ref()
            .is_some_and(|guarded| guarded.crossings > 0)
    }

    /// Leaves out of the first so many records of each lane what cannot be committed without something that is left out.
    pub(crate) fn close(&self, counts: &mut [usize]) {
        if self.crosses() {
            closed::shrink(&self.lanes, counts);
        }
    }
}
