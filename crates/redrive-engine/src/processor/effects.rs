//! What settled records change of their keys: how that is written, and what a commit makes of it.

use std::collections::BTreeMap;

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::Processor;
use super::commit::OpenTask;
use super::write::{entry, state_entry};
use crate::closed::Place;
use crate::lane::{Disposition, Effect, Pending, Settled};
use crate::task::{Guarded, Task};
use redrive_core::class::Reason;
use redrive_core::envelope::{DeliveryId, Envelope};
use redrive_core::event::{Target, Write};
use redrive_core::guard::{Entry, KeyHash, Version, fingerprint};
use redrive_core::invariant::InvariantId;
use redrive_core::policy::{Guard, OnExhausted, OrderKey, OrderPolicy};
use redrive_core::position::{Lane, Offset, Partition};
use redrive_core::state::{
    Applied, DeadPredecessor, TaskClock, applied_key, blockers_key, clock_key, held_key,
};
use redrive_core::time::{Now, Timestamp};

impl Processor {
    /// What a settled record changes of its key once it is committed.
    pub(super) fn effect_of(
        &self,
        task: &Task,
        pending: &Pending,
        fate: &Disposition,
        at: Place,
    ) -> Option<Effect> {
        let (key, envelope) = (pending.key?, &pending.envelope);
        match &self.policy.order.guard {
            Guard::None => None,
            Guard::Latest(_) => {
                let version = envelope
                    .version
                    .filter(|_| matches!(fate, Disposition::Emit(_)))?;
                // What was forced past the guard takes its key nowhere.
                if envelope.life.replay.is_some()
                    && task
                        .guarded
                        .as_deref()?
                        .newest(key, at)
                        .0
                        .is_some_and(|newest| newest.version > version)
                {
                    return None;
                }
                Some(Effect {
                    key,
                    newest: Entry {
                        version,
                        tag: fingerprint(envelope.value.as_deref()),
                    },
                })
            }
            Guard::Contiguous(rules) => {
                let version = envelope.version.filter(|_| pending.admitted)?;
                let (known, _) = task.guarded.as_deref()?.newest(key, at);
                let first = known.map_or_else(|| rules.first.or(version), Entry::first);
                let newest = match fate {
                    Disposition::Emit(_) => Entry {
                        version,
                        tag: first.as_tag(),
                    },
                    // What is skipped was never applied: it is stale if it comes after all.
                    Disposition::Obeyed(_) => Entry {
                        version,
                        tag: version.next()?.as_tag(),
                    },
                    // The count starts with the first that is admitted, whatever becomes of it.
                    Disposition::Retry { .. } | Disposition::DeadLetter(_) if known.is_none() => {
                        Entry::begun_with(first)?
                    }
                    Disposition::Retry { .. }
                    | Disposition::Hop { .. }
                    | Disposition::Hold { .. }
                    | Disposition::DeadLetter(_)
                    | Disposition::Drop(_) => return None,
                };
                Some(Effect { key, newest })
            }
        }
    }

    /// That a record is dead, where others of its key are held behind it or may be.
    pub(super) fn dead_of(
        &self,
        task: &Task,
        (key, held, admitted): (Option<KeyHash>, Option<i64>, bool),
        envelope: &Envelope,
        fate: &Disposition,
    ) -> Option<Box<DeadPredecessor>> {
        let Disposition::DeadLetter(verdict) = fate else {
            return None;
        };
        let of_key = task.guarded.as_deref()?.held.get(key?);
        let dead = |followed_to| {
            let (origin, version) = (envelope.origin.clone(), envelope.version);
            Some(Box::new(DeadPredecessor {
                origin,
                version,
                followed_to,
            }))
        };
        if admitted {
            return dead(None);
        }
        let follow = self.policy.order.parks() == Some(OnExhausted::Follow)
            && verdict.reason != Reason::PredecessorDead;
        let of_key = of_key.filter(|_| follow)?;
        let (last, _) = of_key.records.last_key_value()?;
        // What arrives behind parked records and dies at once is nobody's predecessor.
        let waited =
            || of_key.blockers.waits(&envelope.origin) || of_key.committed.waits(&envelope.origin);
        held.map_or_else(waited, |held| held < *last)
            .then(|| dead(Some(*last)))?
    }

    /// Adds what holds keys up, once a transaction that takes these records is committed, to its writes.
    pub(super) fn write_blockers(
        &self,
        tasks: &[OpenTask],
        taken: &[&Settled],
        now: Now,
        writes: &mut Vec<Write>,
    ) {
        if !self.policy.order.holds() {
            return;
        }
        let guarded = |partition| {
            self.tasks
                .get(&partition)
                .and_then(|task| task.guarded.as_deref())
        };
        let mut keys: BTreeMap<_, (&[u8], Vec<&Settled>)> = BTreeMap::new();
        for OpenTask {
            partition,
            corrects,
            ..
        } in tasks
        {
            let outdated = guarded(*partition)
                .into_iter()
                .flat_map(|guarded| guarded.held.outdated());
            keys.extend(
                outdated
                    .take(*corrects)
                    .map(|(key, name)| ((*partition, *key), (name.as_ref(), Vec::new()))),
            );
        }
        for settled in taken {
            if let Some((key, name)) = settled.key.zip(self.policy.order.key_of(&settled.envelope))
            {
                keys.entry((settled.id.partition, key))
                    .or_insert((name, Vec::new()))
                    .1
                    .push(settled);
            }
        }
        for ((partition, key), (name, settled)) in keys {
            let blockers =
                guarded(partition).and_then(|guarded| guarded.held.after(key, settled.into_iter()));
            let Some(blockers) = blockers else { continue };
            let value = (!blockers.is_empty()).then(|| blockers.to_bytes());
            writes.push(state_entry(partition, blockers_key(name), value, now.wall));
        }
    }

    /// What the clock of a task shows, as an entry of the state topic.
    pub(super) fn clock_write(&self, partition: Partition, now: Now) -> Option<Write> {
        let guarded = self.tasks.get(&partition)?.guarded.as_deref()?;
        let clock = TaskClock(guarded.clock.at(now.mono)).to_bytes();
        Some(entry(
            Target::State,
            partition,
            Some(clock_key()),
            clock,
            now.wall,
        ))
    }
}

/// Whether a transaction notes what the clock of a task shows: where something goes by it, with whatever is committed.
pub(super) fn notes_clock(guarded: &Guarded, takes: bool) -> bool {
    guarded.clock_due || takes && guarded.held.gaps.first_due().is_some()
}

/// What committed records of a task change of their keys is applied. R5: none of them takes its key back.
pub(super) fn apply(
    guarded: &mut Guarded,
    partition: Partition,
    mut effects: Vec<(u64, Place, Effect)>,
) -> Vec<(InvariantId, String)> {
    // In the order in which they were settled, whatever lane they are from.
    effects.sort_unstable_by_key(|(order, ..)| *order);
    let back = |((lane, offset), before, after): (Place, Version, Version)| {
        let detail = format!(
            "{lane:?} of task {partition}: {offset} takes its key from version {before} to {after}"
        );
        (InvariantId::R5, detail)
    };
    let applied = effects.into_iter().filter_map(|(_, at, effect)| {
        let before = guarded.apply(at, effect)?.version;
        (before > effect.newest.version).then_some((at, before, effect.newest.version))
    });
    applied.map(back).collect()
}

/// Records of keys that may hold others are committed.
pub(super) fn commit_keys(
    guarded: &mut Guarded,
    order: &OrderPolicy,
    mut committed: Vec<Settled>,
    stored: &BTreeMap<DeliveryId, Offset>,
) {
    committed.sort_unstable_by_key(|settled| settled.order);
    for settled in &committed {
        guarded
            .held
            .roll_call
            .iter_mut()
            .for_each(|call| call.strike_off(settled));
        if let Some((key, name)) = settled.key.zip(order.key_of(&settled.envelope)) {
            guarded.forget_staged(key, (settled.id.lane, settled.id.offset));
            guarded
                .held
                .committed((key, name), settled, stored.get(&settled.id).copied());
        }
    }
}

/// The newest effect of each key of each task among what a transaction takes: only that is written to the state topic.
#[derive(Debug, Default)]
pub(super) struct NewestEffects(HashMap<(Partition, KeyHash), u64, FixedState>);

impl NewestEffects {
    /// `taken` in the order in which it was settled.
    pub(super) fn of(taken: &[&Settled]) -> Self {
        let key = |settled: &Settled| Some((settled.id.partition, settled.effect?.key));
        let effects = taken
            .iter()
            .filter_map(|settled| Some((key(settled)?, settled.order)));
        let mut newest = Self::default();
        newest.0.reserve(
            taken
                .iter()
                .filter(|settled| settled.effect.is_some())
                .count(),
        );
        newest.0.extend(effects);
        newest
    }

    /// How many are written.
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// The effect of a record, where it is the newest of its key.
    pub(super) fn effect<'a>(&self, settled: &'a Settled) -> Option<&'a Effect> {
        let of = |effect: &&Effect| {
            self.0.get(&(settled.id.partition, effect.key)) == Some(&settled.order)
        };
        settled.effect.as_ref().filter(of)
    }
}

/// The entry of the state topic for what a record makes of its key.
pub(super) fn effect_write(
    settled: &Settled,
    effect: &Effect,
    order: &OrderPolicy,
    now: Timestamp,
) -> Write {
    let envelope = &*settled.envelope;
    let (first, fingerprint) = match order.guard {
        Guard::Contiguous(_) => {
            let done = envelope.version == Some(effect.newest.version);
            let tag = if done {
                fingerprint(envelope.value.as_deref())
            } else {
                0
            };
            (Some(effect.newest.first()), tag)
        }
        Guard::None | Guard::Latest(_) => (None, effect.newest.tag),
    };
    // The key of a request to skip versions is no key of the source.
    let is_keyed = matches!(order.key, OrderKey::Value(_)) && settled.id.lane != Lane::Control;
    let applied = Applied {
        record_key: envelope.key.as_deref().filter(|_| is_keyed),
        version: effect.newest.version,
        first,
        fingerprint,
        at: now,
        topic: envelope.origin.topic.as_str(),
        partition: envelope.origin.partition,
        offset: envelope.origin.offset,
    };
    let key = applied_key(order.key_of(envelope).unwrap_or_default());
    entry(
        Target::State,
        settled.id.partition,
        Some(key),
        applied.to_bytes(),
        now,
    )
}

/// The end of the entry of a record that was held and has its fate now.
pub(super) fn release_write(
    settled: &Settled,
    order: &OrderPolicy,
    now: Timestamp,
) -> Option<Write> {
    let place = settled.held.filter(|_| settled.fate.holds_at().is_none())?;
    let key = held_key(order.key_of(&settled.envelope).unwrap_or_default(), place);
    Some(state_entry(settled.id.partition, key, None, now))
}
