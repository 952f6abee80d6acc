//! Decides whether a record reaches the handler.
//!
//! [`Intake`] is what the record alone shows. [`admit`] decides when the record has its key, from a
//! [view](KeyView) of that key's state. The engine and the dry run of a replay both call them. Where a
//! record waits, and what its fate changes, is up to the caller.

use std::sync::Arc;

use crate::config::policy::{OrderMode, Policy};
use crate::operator::case::CaseFloor;
use crate::record::class::{OVERTAKEN, Reason};
use crate::record::envelope::Envelope;
use crate::record::headers::held_fate::HeldFate;
use crate::record::headers::{input, job, place};
use crate::record::position::{Lane, Partition, TierIndex};
use crate::state::guard::extract::EMPTY_KEY;
use crate::state::guard::{Entry, KeyHash};
use crate::state::tail::{self, OrderEpoch, Place, Standing, Tail};
use crate::state::{Attempts, Blockers, SourceOrder};
use crate::worker::event::Dropped;

pub use intake::{Inspection, Intake};
pub use latest::{is_current, is_first_delivery, reject_partial_row};
pub use tombstone::is_in_source_order;

pub mod contiguous;
mod intake;
mod latest;
mod tombstone;

/// What happens to a record that has its key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Decision {
    /// It is the next record of its key, with the version that its envelope now has.
    Admit,
    /// An operator sends it to the handler, although the guard would stop it.
    Force,
    Hold(Hold),
    Drop(Dropped),
    /// It becomes a permanent dead letter with this reason and detail.
    Reject(Reason, String),
}

/// What a record waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// The retry, the dead letter or the held records of its key.
    Turn,
    /// The versions before its own.
    Gap,
    /// A pass through the first tier, because it must not be among the held records.
    Tier,
}

/// How a record has reached its task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub task: Partition,
    /// Set if the task has failed over.
    pub case_floor: Option<CaseFloor>,
    /// The lane whose rules apply to it.
    pub lane: Lane,
    pub read_as: ReadAs,
    /// Whether the filter excludes it.
    pub is_filtered: bool,
}

/// The form in which a record was stored last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadAs {
    /// It is in the source, and may have been deferred there.
    Source,
    /// It was released from the held records of its key.
    Held,
    /// It is a retry or a replay.
    Copy,
}

/// What is known of a record's key. The default is a key without state.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyView<'a> {
    /// The newest success that is committed, or will be before any effect of this decision.
    pub newest: Option<Entry>,
    pub attempts: Option<&'a Attempts>,
    /// Present if tombstones take the next version, with the key's hash in it.
    pub source_order: Option<(&'a SourceOrder, KeyHash)>,
    /// The retry that the key waits for.
    pub retry: Option<BlockedBy>,
    /// The dead letter that stops the key.
    pub stop: Option<BlockedBy>,
    /// Whether a record before this one is held.
    pub has_earlier_held: bool,
    /// The epoch of the task, if overtaken replays are stopped here.
    pub epoch: Option<OrderEpoch>,
    pub tail: Option<Tail>,
}

/// Whose retry or dead letter blocks a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockedBy {
    /// That of the record in question, or of one with its position.
    Itself,
    Another,
}

/// Decides on a record that has passed its [`Intake`], and sets the version by which it is judged.
pub fn admit(
    policy: &Policy,
    envelope: &mut Arc<Envelope>,
    candidate: Candidate,
    key: &KeyView<'_>,
) -> Decision {
    let order = &policy.order;
    latest::align_version(policy, envelope, key);
    if candidate.read_as == ReadAs::Held && order.key_of(envelope).is_none() {
        return release_without_key(policy, envelope);
    }
    if !candidate.is_filtered && key.standing(envelope) != Standing::Clear {
        return Decision::Drop(Dropped::Overtaken);
    }
    if let Some(hold) = wait_for_turn(policy, envelope, candidate, key) {
        return Decision::Hold(hold);
    }
    match &order.mode {
        OrderMode::None | OrderMode::Key | OrderMode::Strict => Decision::Admit,
        OrderMode::Latest(rules) => latest::decide(policy, rules, envelope, candidate, key),
        OrderMode::Contiguous(rules) => contiguous::decide(rules, envelope, candidate, key),
    }
}

/// Whether an operator sends a replay past the guard.
pub fn is_forced(envelope: &Envelope) -> bool {
    let replay = envelope.life.replay.as_ref();
    replay.is_some_and(|replay| replay.is_forced)
}

impl KeyView<'_> {
    /// Under `strict`, whether no unfinished record of the key precedes this one.
    pub fn is_head(&self, read_as: ReadAs) -> bool {
        let is_free = self.retry.is_none() && self.stop.is_none() && !self.has_earlier_held;
        match read_as {
            // After a rewind, a source record can have the position of the retry.
            ReadAs::Source | ReadAs::Held => is_free,
            ReadAs::Copy => is_free || self.awaits_record(),
        }
    }

    /// Whether a later record of the key may have overtaken this one. Only a replay can be overtaken.
    pub fn standing(&self, envelope: &Envelope) -> Standing {
        let first_failure = envelope.life.first_failure.as_ref();
        if envelope.life.replay.is_some()
            && first_failure.is_some_and(|first| first.reason == OVERTAKEN)
            && !is_forced(envelope)
        {
            return Standing::Overtaken;
        }
        // A blocker is matched by position, so a replay that was never called can match another's retry.
        let is_retried = self.retry == Some(BlockedBy::Itself) && envelope.life.executions > 0;
        if self.epoch.is_none()
            || envelope.life.replay.is_none()
            || is_retried
            || self.stop == Some(BlockedBy::Itself)
            || job::is_open(envelope)
            || is_forced(envelope)
        {
            return Standing::Clear;
        }
        tail::standing(
            Place::of(envelope),
            self.epoch,
            self.tail.as_ref(),
            place::sent_through(envelope),
        )
    }

    fn awaits_record(&self) -> bool {
        [self.retry, self.stop].contains(&Some(BlockedBy::Itself))
    }
}

impl BlockedBy {
    /// The retry among the blockers of a record's key.
    pub fn retry_in(blockers: &Blockers, envelope: &Envelope) -> Option<Self> {
        blockers
            .has_retries()
            .then(|| Self::itself_if(blockers.waits(&input::position(envelope))))
    }

    pub const fn itself_if(is_own: bool) -> Self {
        if is_own { Self::Itself } else { Self::Another }
    }
}

/// Parks a record behind the unfinished records of its key. `None` if it need not wait.
fn wait_for_turn(
    policy: &Policy,
    envelope: &Envelope,
    candidate: Candidate,
    key: &KeyView<'_>,
) -> Option<Hold> {
    let order = &policy.order;
    if order.is_strict() {
        return (!key.is_head(candidate.read_as)).then_some(Hold::Turn);
    }
    if !order.parks() {
        return None;
    }
    if candidate.read_as == ReadAs::Held {
        return key.retry.is_some().then_some(Hold::Turn);
    }
    let is_copy = candidate.read_as == ReadAs::Copy;
    // After a rewind or in a recreated source, a source record can have the position of the retry. It
    // may take that place only if its own version then decides about the retry.
    let has_own_version = envelope.version.is_some() && !order.uses_offsets();
    let is_blocker = key.retry == Some(BlockedBy::Itself) && (is_copy || has_own_version);
    if is_blocker || !(key.retry.is_some() || key.has_earlier_held) {
        return None;
    }
    if order.uses_offsets() && is_copy && envelope.life.replay.is_none() {
        // Once it is held, a scheduled record would look like one in source order.
        let can_wait = has_tiers(policy) && is_current(key.attempts, candidate.lane, envelope);
        return can_wait.then_some(Hold::Tier);
    }
    Some(Hold::Turn)
}

/// Releases up to 0.5.0 have held records under an empty key. Such a record ends as if it arrived now,
/// and nothing may wait for it.
fn release_without_key(policy: &Policy, envelope: &Envelope) -> Decision {
    match HeldFate::of(envelope) {
        // The caller gives it that fate instead of a call.
        Some(HeldFate::DeadLetter { .. } | HeldFate::Unreadable { .. } | HeldFate::Filtered) => {
            Decision::Admit
        }
        Some(HeldFate::Due(_)) | None if policy.order.needs_key() => {
            Decision::Reject(Reason::NoKey, EMPTY_KEY.to_owned())
        }
        // From the tier, it is handled beside the others, and its retry blocks nothing.
        Some(HeldFate::Due(_)) | None if has_tiers(policy) => Decision::Hold(Hold::Tier),
        Some(HeldFate::Due(_)) | None => Decision::Admit,
    }
}

fn has_tiers(policy: &Policy) -> bool {
    policy.schedule.delay(TierIndex(0)).is_some()
}

/// The decision on a record that the guard stops, unless an operator forces it.
fn unless_forced(envelope: &Envelope, decision: Decision) -> Decision {
    if is_forced(envelope) {
        Decision::Force
    } else {
        decision
    }
}
