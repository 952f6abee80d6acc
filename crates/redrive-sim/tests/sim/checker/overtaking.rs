//! Checks replays, edits and resends under `key` and `strict`, from the calls and the logs alone.
//!
//! None reaches the handler after a later record of its key may have taken effect, unless an operator has
//! asked for that (R5). None is stopped as overtaken while nothing can be in doubt (R1).

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::config::policy::{OrderKey, OrderMode};
use redrive_core::failure::outcome::{Cause, Outcome, VerifyResult};
use redrive_core::record::position::Lane;
use redrive_core::record::replay::{ReplayId, ReplayResult};
use redrive_core::worker::event::Delivery;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::transactions::TxnNumber;
use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::coverage::Situation;
use super::super::exemption::Exemption;
use super::super::held_records;
use super::super::lineage::{self, RecordOrigin};
use super::super::model::{Ending, Fate, Pass};
use super::super::plan::Plan;
use super::super::replays::Consent;
use super::cases::receipts;
use super::copies::Consumed;
use super::versions::TaskKey;
use super::{Checker, Ownership, State, broken};

#[derive(Debug, Default)]
pub(super) struct Overtaking {
    sent: BTreeMap<ReplayId, Sent>,
    /// For each key, the last call of each record that may have taken effect.
    effects: BTreeMap<TaskKey, BTreeMap<RecordOrigin, Effect>>,
    /// The records of which a worker cannot know that they have had no effect.
    in_doubt: BTreeSet<RecordOrigin>,
    /// Those that a worker may have seen succeed.
    succeeded: BTreeSet<RecordOrigin>,
    /// Those whose replay or resend has been called.
    repeated: BTreeSet<RecordOrigin>,
    /// The jobs that have had a call for a key, whose records they must then send to the end.
    begun: BTreeSet<(TaskKey, Consent)>,
    /// The end of each source partition when its task last lost its place there.
    reset_at: BTreeMap<i32, i64>,
    /// The records that have ever been overtaken.
    overtaken: BTreeSet<RecordOrigin>,
    /// Those whose cases have opened again since the operators last looked.
    reopened: Vec<RecordOrigin>,
    /// Whether the memory budget may leave no room to track a dead letter.
    lacks_memory: bool,
}

impl Overtaking {
    pub(super) fn new(plan: &Plan) -> Self {
        let budget = plan
            .out_of_order
            .as_ref()
            .and_then(|plan| plan.memory_bytes);
        Self {
            lacks_memory: budget.is_some(),
            ..Self::default()
        }
    }
}

/// A copy that an operator has written to the replay lane.
#[derive(Clone, Copy, Debug)]
struct Sent {
    root: RecordOrigin,
    consent: Consent,
    /// Whether the offsets of its task were reset since. An earlier search of the source then no longer counts.
    precedes_reset: bool,
}

#[derive(Clone, Copy, Debug)]
struct Effect {
    /// How many records had ended by then.
    endings: usize,
    /// `None` unless it is a replay or a resend.
    consent: Option<Consent>,
}

impl Checker {
    pub(crate) fn replay_sent(
        &mut self,
        cluster: &Cluster,
        id: ReplayId,
        root: RecordOrigin,
        consent: Consent,
    ) {
        let sent = Sent {
            root,
            consent,
            precedes_reset: false,
        };
        self.overtaking.sent.insert(id, sent);
        self.note_trouble(cluster, root);
        // A search of the source does not show what has become of the later records.
        if let Consent::Job { through, .. } = consent
            && !self.is_tracked(cluster, root)
        {
            self.note_doubt(RecordOrigin {
                offset: through,
                ..root
            });
        }
    }

    pub(crate) fn was_overtaken(&self, root: RecordOrigin) -> bool {
        self.overtaking.overtaken.contains(&root)
    }

    /// The records whose replays have been overtaken since the last call.
    pub(crate) fn take_overtaken_cases(&mut self) -> Vec<RecordOrigin> {
        std::mem::take(&mut self.overtaking.reopened)
    }

    pub(crate) fn note_doubt(&mut self, root: RecordOrigin) {
        self.overtaking.in_doubt.insert(root);
    }

    /// A verification or a poll has this result.
    pub(super) fn note_inquiry(&mut self, root: RecordOrigin, result: &VerifyResult) {
        self.note_doubt(root);
        if matches!(result, VerifyResult::Applied(_) | VerifyResult::Pending) {
            self.overtaking.succeeded.insert(root);
        }
    }

    /// A new owner cannot know which of the unfinished records an earlier one has called.
    pub(crate) fn note_inherited_doubt(&mut self, cluster: &Cluster, partition: i32) {
        if !self.policy.order.stops_overtaken_replays() {
            return;
        }
        let unfinished = self.histories.iter().filter(|(root, history)| {
            root.place.partition == partition
                && !matches!(history.state, State::Emitted | State::Dropped | State::Dead)
        });
        let place = TopicPartition::lane(Lane::Replay, partition);
        let from = self.committed.get(&place).copied().unwrap_or(0);
        let copies = cluster.log(place).data(from, i64::MAX);
        let roots = unfinished
            .map(|(root, _)| *root)
            .chain(copies.filter_map(|(_, copy)| copy.origin));
        self.overtaking.in_doubt.extend(roots);
    }

    /// The offsets of a task were reset or have expired, or retention has deleted its next record.
    pub(crate) fn note_reset(&mut self, cluster: &Cluster, partition: i32) {
        let source = cluster.log(TopicPartition::lane(Lane::Source, partition));
        self.overtaking.reset_at.insert(partition, source.end());
        for sent in self.overtaking.sent.values_mut() {
            sent.precedes_reset |= sent.root.place.partition == partition;
        }
    }

    /// Checks an execution that will have this outcome.
    pub(crate) fn check_overtaking_call(
        &mut self,
        cluster: &Cluster,
        caller: Ownership,
        delivery: &Delivery,
        outcome: &Outcome,
    ) -> Result<(), Breach> {
        if !self.policy.order.stops_overtaken_replays() {
            return Ok(());
        }
        let root = RecordOrigin::of(&delivery.envelope);
        let Some(key) = self.task_key(cluster, root) else {
            return Ok(());
        };
        let (takes_effect, is_rejected) = match outcome {
            Outcome::Done(_) => (true, false),
            Outcome::Failed(failure) => (
                !failure.had_no_effect(),
                failure.cause == Cause::status(422),
            ),
        };
        if matches!(outcome, Outcome::Done(_)) {
            self.overtaking.succeeded.insert(root);
        }
        if delivery.envelope.life.replay.is_some() {
            self.overtaking.repeated.insert(root);
        }
        if !is_rejected {
            self.note_doubt(root);
        }
        if Exemption::ZombieCall.covers(!self.is_owner(caller)) {
            return Ok(());
        }
        let replay = delivery.envelope.life.replay.as_ref();
        let consent = replay.map(|replay| self.overtaking.sent[&replay.id].consent);
        if let Some(consent) = consent {
            self.check_replay_call(cluster, root, &key, consent)?;
            self.check_not_after_delayed(cluster, root, &key, consent)?;
            let begun = consent.job().map(|_| (key.clone(), consent));
            self.overtaking.begun.extend(begun);
        }
        if takes_effect {
            let effect = Effect {
                endings: self.journal.endings.len(),
                consent,
            };
            let effects = self.overtaking.effects.entry(key).or_default();
            effects.insert(root, effect);
        }
        Ok(())
    }

    fn check_replay_call(
        &mut self,
        cluster: &Cluster,
        root: RecordOrigin,
        key: &TaskKey,
        consent: Consent,
    ) -> Result<(), Breach> {
        // Nothing has passed a stopped key, so an operator's word for the record that stops it lasts.
        let mut consents = vec![consent];
        if self.stops_key(key, root) {
            let sent = self.overtaking.sent.values();
            consents.extend(
                sent.filter(|sent| sent.root == root)
                    .map(|sent| sent.consent),
            );
        }
        let effects = self.overtaking.effects.get(key).into_iter().flatten();
        let mut situation = "replay clear";
        for (&later, effect) in effects.filter(|(other, _)| **other > root) {
            // A job sends its records in order.
            let is_of_job = consent.job().is_some() && effect.consent == Some(consent);
            if !is_of_job && consents.iter().any(|given| given.covers(later.offset)) {
                situation = match consent {
                    Consent::Forced => "sent anyway",
                    Consent::Job { .. } => "sent with later records",
                    Consent::None => continue,
                };
            } else if !self.was_ahead_of_commit(cluster, root, later, *effect) {
                let detail = format!("{root:?} is replayed after {later:?}, with {consent:?}");
                return broken(Invariant::VERSION_NEVER_DECREASES, detail);
            }
        }
        if situation == "replay clear"
            && !self.skips_scans
            && self.has_later_dead_letter(cluster, root)
        {
            situation = "replay before a rejected record";
        }
        self.reached.insert(Situation::Swarm(situation));
        Ok(())
    }

    /// A delayed record joins its key when it is due, so it can overtake a dead letter with a higher offset.
    fn check_not_after_delayed(
        &self,
        cluster: &Cluster,
        root: RecordOrigin,
        key: &TaskKey,
        consent: Consent,
    ) -> Result<(), Breach> {
        if self.policy.due.is_none()
            || self.policy.order.is_strict()
            || consent.covers(root.offset + 1)
        {
            return Ok(());
        }
        let Some((ended, _)) = self.last_own_ending(root) else {
            return Ok(());
        };
        let mut effects = self.overtaking.effects.get(key).into_iter().flatten();
        let delayed = effects.find(|(other, effect)| {
            **other != root
                && effect.consent.is_none()
                && effect.endings > ended
                && self.is_scheduled(cluster, **other)
        });
        match delayed {
            Some((other, _)) => {
                let detail = format!("{root:?} is replayed after the delayed {other:?}");
                broken(Invariant::VERSION_NEVER_DECREASES, detail)
            }
            None => Ok(()),
        }
    }

    /// Whether a later record took effect behind a success of `root` that a crash or the broker has undone.
    fn was_ahead_of_commit(
        &self,
        cluster: &Cluster,
        root: RecordOrigin,
        later: RecordOrigin,
        effect: Effect,
    ) -> bool {
        let is_ahead = self
            .last_own_ending(root)
            .is_some_and(|(index, _)| effect.endings <= index);
        let is_deleted = self
            .last_own_ending(later)
            .is_some_and(|(_, ending)| matches!(ending.fate, Fate::Lost | Fate::Compacted));
        let is_repeated = match self.histories[&later].state {
            State::Dead => self.policy.order.is_strict() && self.is_handled_again(cluster, later),
            _ => self.is_handled_again(cluster, later),
        };
        let key = self.task_key(cluster, root);
        let is_taken_back = key.is_some_and(|key| self.stops_key(&key, root))
            && self.rejected_outputs.contains(&root);
        Exemption::RepeatInOrder.covers(is_ahead && is_repeated)
            || Exemption::RejectedOutput.covers(is_taken_back && is_repeated)
            || Exemption::NewerVersionDeleted.covers(is_ahead && is_deleted)
    }

    /// How a record has last ended other than as a replay or a resend, with the index of that ending.
    fn last_own_ending(&self, root: RecordOrigin) -> Option<(usize, &Ending)> {
        self.journal
            .endings
            .iter()
            .enumerate()
            .rfind(|(_, ending)| {
                ending.root == root && matches!(ending.pass, Pass::First | Pass::Rewound)
            })
    }

    fn has_later_dead_letter(&self, cluster: &Cluster, root: RecordOrigin) -> bool {
        let mut later = self.later_of_key(cluster, root);
        later.any(|other| self.histories[&other].state == State::Dead)
    }

    /// The source records of its key that follow a record.
    pub(crate) fn later_of_key(
        &self,
        cluster: &Cluster,
        root: RecordOrigin,
    ) -> impl Iterator<Item = RecordOrigin> {
        let key = self.task_key(cluster, root);
        let later = self
            .histories
            .range(root..)
            .skip(1)
            .map(|(other, _)| *other);
        later
            .take_while(move |other| other.place == root.place)
            .filter(move |other| key.is_some() && self.task_key(cluster, *other) == key)
    }

    /// Checks the records that a transaction ends without an effect. Only an overtaken one may end so.
    pub(super) fn check_overtaken(
        &mut self,
        cluster: &Cluster,
        serial: TxnNumber,
        consumed: &[Consumed],
    ) -> Result<(), Breach> {
        if !self.policy.order.stops_overtaken_replays() {
            return Ok(());
        }
        for record in consumed {
            let root = record.source;
            if self.histories[&root].state != State::Dropped {
                continue;
            }
            let copy = held_records::stored(cluster, record.place, record.offset);
            let copy = copy.expect("it was consumed");
            let id = lineage::text(&copy.record.headers, "redrive-replay-id");
            let id: Option<ReplayId> = id.and_then(|id| id.parse().ok());
            let is_reported = |id: &ReplayId| {
                receipts(cluster, serial, id).any(|told| told.result == ReplayResult::Overtaken)
            };
            let Some(id) = id.filter(is_reported) else {
                let detail = format!("{root:?} is dropped, and not reported as overtaken");
                return broken(Invariant::ONE_FATE_PER_RECORD, detail);
            };
            let sent = self.overtaking.sent[&id];
            if let Some(why) = self.why_clear(cluster, sent) {
                let detail = format!(
                    "{root:?} is overtaken as `{id}` with {:?}, but {why}",
                    sent.consent
                );
                return broken(Invariant::ONE_FATE_PER_RECORD, detail);
            }
            self.cases
                .note_overtaken(cluster, &copy, root.place.partition);
            self.overtaking.overtaken.insert(root);
            let situation = if self.histories[&root].pass == Pass::Replayed {
                self.overtaking.reopened.push(root);
                "replay overtaken"
            } else {
                "resend overtaken"
            };
            self.reached.insert(Situation::Swarm(situation));
            if record.place.topic != Topic::Replay {
                self.reached
                    .insert(Situation::Swarm("overtaken while it waited"));
            }
        }
        Ok(())
    }

    /// The reason for which a replay must reach the handler. `None` if it may be overtaken.
    fn why_clear(&self, cluster: &Cluster, sent: Sent) -> Option<&'static str> {
        let Sent { root, consent, .. } = sent;
        let Some(key) = self.task_key(cluster, root) else {
            return Some("it has no key");
        };
        let later = || self.later_of_key(cluster, root);
        if consent == Consent::Forced {
            Some("it is forced")
        } else if self.stops_key(&key, root) && self.histories[&root].pass == Pass::Replayed {
            Some("it stops its key")
        } else if self.may_precede_delayed(cluster, root, &key) {
            None
        } else if self.is_promised(cluster, &key, sent) {
            Some("its job has sent an earlier record, and nothing else is in doubt")
        } else if self.is_tracked(cluster, root) {
            // No job can send a record again that has succeeded meanwhile.
            let is_harmless = |other: RecordOrigin| {
                !self.overtaking.in_doubt.contains(&other)
                    || consent.covers(other.offset) && !self.overtaking.succeeded.contains(&other)
            };
            later()
                .all(is_harmless)
                .then_some("no later record is in doubt")
        } else {
            // Another job may have been faster.
            let follows = |other: RecordOrigin| {
                consent.covers(other.offset) && !self.overtaking.repeated.contains(&other)
            };
            (self.can_be_searched(cluster, root) && !sent.precedes_reset && later().all(follows))
                .then_some("the source has no later record that is left out")
        }
    }

    /// Whether an earlier record of its key was delayed, and may have taken effect after it.
    fn may_precede_delayed(&self, cluster: &Cluster, root: RecordOrigin, key: &TaskKey) -> bool {
        let is_delayed = |other: &RecordOrigin| {
            self.is_scheduled(cluster, *other)
                && self.task_key(cluster, *other).as_ref() == Some(key)
        };
        self.policy.order.mode == OrderMode::Key
            && self.overtaking.in_doubt.range(..root).any(is_delayed)
    }

    /// Whether a record became a dead letter in its turn, and its task has kept its place in the source since.
    fn is_tracked(&self, cluster: &Cluster, root: RecordOrigin) -> bool {
        let is_in_turn = self.last_own_ending(root).is_some_and(
            |(_, ending)| matches!(&ending.fate, Fate::Dead(reason) if reason != "cancelled"),
        );
        let reset_at = self.overtaking.reset_at.get(&root.place.partition);
        self.policy.order.mode == OrderMode::Key
            && is_in_turn
            && !self.rejected_outputs.contains(&root)
            && !self.overtaking.lacks_memory
            && !self.is_scheduled(cluster, root)
            && reset_at.is_none_or(|end| root.offset >= *end)
    }

    /// Whether the handler would be left with an earlier record of the same resend.
    fn is_promised(&self, cluster: &Cluster, key: &TaskKey, sent: Sent) -> bool {
        let Sent { root, consent, .. } = sent;
        let is_harmless = |other: RecordOrigin| {
            consent.covers(other.offset) || !self.overtaking.in_doubt.contains(&other)
        };
        matches!(self.histories[&root].pass, Pass::Resent(_))
            && !sent.precedes_reset
            && self.overtaking.begun.contains(&(key.clone(), consent))
            && self.later_of_key(cluster, root).all(is_harmless)
    }

    /// Whether the source shows a record and all later ones of its key.
    fn can_be_searched(&self, cluster: &Cluster, root: RecordOrigin) -> bool {
        let log = cluster.log(root.place);
        self.policy.order.key == OrderKey::Record
            && (self.policy.due.is_none() || self.policy.order.is_strict())
            && log.start() == 0
            && !log.is_compacted(root.offset)
    }
}
