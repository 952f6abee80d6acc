//! Keeps the keys of `guard = "strict"` in order across a failover.
//!
//! A stopped key stays stopped by its case, unless an earlier record of the key is read again. Then so
//! is the record of the dead letter, which stops the key again if it fails. Its old case is closed.
//! A record that an operator has edited is never read again, so the earlier ones become dead letters.
//!
//! A record that the source lacks can also be newer than those that are read again, because the
//! mirror lags. It cannot be put behind them, so it does not hold their key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use super::copies;
use super::decisions::{Decision, Decisions};
use super::imports::Cause;
use super::mirror::Mirror;
use super::results::Results;
use super::source::{SourceRecord, Waiting};
use crate::dlq::stored_origin::FAILOVER_REASON;
use crate::record::{parsed, record, text};
use redrive_core::config::policy::Policy;
use redrive_core::config::tenant::Tenant;
use redrive_core::ingest;
use redrive_core::operator::case::{Case, CaseChangeInfo, CaseId, State, Step};
use redrive_core::record::Record;
use redrive_core::record::class::{Class, RETRY_LOST, Reason, ReasonName, Verdict};
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::held_fate::HeldFate;
use redrive_core::record::headers::{self, Packer, Payload, name};
use redrive_core::record::position::{Offset, Origin, Partition};
use redrive_core::state::{Held, StateEntry, Stop, held_key};
use redrive_core::time::Timestamp;
use redrive_kafka::client::error::OpsError;

/// The records that may have stopped their keys, each with its dead letters by case number. Empty
/// under any other guard.
#[derive(Debug, Default)]
pub(super) struct StoppingLetters(BTreeMap<(Partition, Origin), BTreeMap<u32, Record>>);

/// The source records that are read again. Empty under any other guard.
#[derive(Debug, Default)]
pub(super) struct Repeats {
    contents: BTreeSet<u128>,
    /// The first of each key: its timestamp, and its offset on the old cluster if that is known.
    first: BTreeMap<TaskKey, (Timestamp, Option<Offset>)>,
}

/// What a failover writes for the stopped keys.
#[derive(Debug, Default)]
pub(super) struct Stops {
    pub(super) keys: BTreeMap<TaskKey, Stop>,
    /// The cases whose records the source lacks, and that earlier repeats must not wait for.
    pub(super) released: Vec<CaseId>,
    /// The entries of the cases that change.
    pub(super) steps: Vec<(Partition, Record)>,
}

/// An order key with its task.
type TaskKey = (Partition, Bytes);

impl Repeats {
    /// Takes the records of a task in order.
    pub(super) fn add(&mut self, task: Partition, record: &SourceRecord, waiting: &Waiting) {
        self.contents.extend(record.contents);
        if let Some(key) = record.record.key.clone() {
            let offset = record.copy_in(waiting).flatten();
            let first = (record.born, offset);
            self.first.entry((task, key)).or_insert(first);
        }
    }

    /// Whether a record that the source lacks is older than all repeats of its key.
    fn follow(&self, key: &TaskKey, missing: &Envelope) -> bool {
        match self.first.get(key) {
            None => true,
            Some((_, Some(offset))) => missing.origin.offset < *offset,
            Some((born, None)) => missing.origin_timestamp < *born,
        }
    }
}

impl Stops {
    fn change(&mut self, task: Partition, id: CaseId, case: Case, note: &str) {
        let what = if case.state == State::Open {
            "reopen"
        } else {
            "close"
        };
        let info = CaseChangeInfo {
            what: what.to_owned(),
            by: Some(FAILOVER_REASON.to_owned()),
            note: Some(note.to_owned()),
            ..CaseChangeInfo::default()
        };
        let now = case.changed;
        let step = Step::new(id, case, &info);
        let entry = record(now, Some(step.key()), Some(step.to_bytes()), Vec::new());
        self.steps.push((task, entry));
    }

    /// Stops a key. Its case is opened again if the mirror lacks the result that has finished it.
    fn stop(&mut self, key: TaskKey, stop: Stop, results: &mut Results, now: Timestamp) {
        if self.keys.contains_key(&key) {
            return;
        }
        results.lost_letters.remove(&stop.case);
        if let Some(case) = results.cases.get(&stop.case)
            && case.state.is_finished()
        {
            let case = case.next(State::Open, None, now);
            let note = "the result of its replay was not mirrored";
            self.change(key.0, stop.case.clone(), case, note);
        }
        self.keys.insert(key, stop);
    }
}

impl StoppingLetters {
    /// Finds the dead letters that the mirrored state names, and those that it may be too old for.
    pub(super) fn read(mirror: &Mirror<'_>) -> Result<Self, OpsError> {
        let pipeline = &mirror.client.pipeline;
        let mut found = Self::default();
        if !pipeline.policy.order.is_strict() {
            return Ok(found);
        }
        for task in mirror.source().iter().map(|log| log.partition) {
            for (_, stop) in stops_in(mirror.entries(task).chain(mirror.released(task))) {
                found.0.entry((task, stop.case.origin)).or_default();
            }
        }
        mirror.each_letter(|task, letter| {
            let Some(CaseId { origin, number }) = parsed(&letter, &name::CASE) else {
                return;
            };
            let at = (task, origin);
            let cut = mirror.cut(task);
            if found.0.contains_key(&at) || cut.is_none_or(|cut| letter.timestamp >= cut.written) {
                found.0.entry(at).or_default().insert(number, letter);
            }
        })?;
        Ok(found)
    }

    pub(super) fn letters(&self) -> impl Iterator<Item = (Partition, &Record)> {
        let records = self.0.iter();
        records.flat_map(|((task, _), letters)| letters.values().map(|letter| (*task, letter)))
    }

    /// Keeps the records whose last case is unresolved, unless an edit has succeeded.
    pub(super) fn keep_unresolved(
        &mut self,
        results: &Results,
        decisions: &Decisions,
        policy: &Policy,
    ) {
        self.0.retain(|(_, origin), letters| {
            let Some((&number, letter)) = letters.last_key_value() else {
                return false;
            };
            if decisions
                .of_copy(policy, letter)
                .is_some_and(Decision::is_corrected)
            {
                return false;
            }
            let origin = origin.clone();
            let id = CaseId { origin, number };
            !results.cases.get(&id).is_some_and(is_resolved)
                || results.lost_letters.contains_key(&id)
        });
    }

    /// Closes the cases of the records that are read again, and stops the keys of the others. `in_source`
    /// has the contents of the dead letters and waiting records that the source has.
    pub(super) fn into_stops(
        self,
        mirror: &Mirror<'_>,
        (repeats, in_source): (&Repeats, &BTreeSet<u128>),
        results: &mut Results,
        now: Timestamp,
    ) -> Stops {
        let policy = &mirror.client.pipeline.policy;
        let mut stops = Stops::default();
        if !policy.order.is_strict() {
            return stops;
        }
        let mut mirrored = BTreeMap::new();
        for task in mirror.source().iter().map(|log| log.partition) {
            for (key, stop) in stops_in(mirror.entries(task)) {
                mirrored.insert((task, stop.case.origin.clone()), (key, stop));
            }
        }
        let is_in = |contents: &BTreeSet<u128>, letter: &Record| {
            copies::content_of(policy, letter).is_some_and(|content| contents.contains(&content))
        };
        for ((task, origin), letters) in self.0 {
            let before = mirrored.remove(&(task, origin.clone()));
            let case_id = |number| CaseId {
                origin: origin.clone(),
                number,
            };
            if let Some(repeated) = letters
                .values()
                .find(|letter| is_in(&repeats.contents, letter))
            {
                // The dead letter of an edit has another value.
                let is_same =
                    |other| text(other, &name::EVENT_ID) == text(repeated, &name::EVENT_ID);
                for (number, letter) in letters.iter().filter(|(_, letter)| is_same(*letter)) {
                    let id = case_id(*number);
                    results.lost_letters.remove(&id);
                    let born = copies::origin_timestamp(letter).unwrap_or(letter.timestamp);
                    let case = results.cases.get(&id).cloned();
                    let case = case.unwrap_or(Case::open(letter.timestamp, born));
                    if !case.state.is_finished() {
                        let case = case.next(State::Duplicate, None, now);
                        stops.change(task, id, case, "its record is read again from the source");
                    }
                }
                continue;
            }
            let Some((number, letter)) = letters.last_key_value() else {
                continue;
            };
            // A dead letter of a backlog that was given up has stopped no key.
            let reason = parsed(letter, &name::REASON);
            if before.is_none() && reason == Some(Reason::PredecessorDead) {
                continue;
            }
            let is_import = parsed::<u32>(letter, &name::REPLAYS) == Some(0);
            let Some((key, envelope)) = read_letter(task, letter, policy) else {
                continue;
            };
            // The dead letter of a lost retry does not have the timestamp of its record.
            let is_lost_retry = reason == Some(Reason::Named(RETRY_LOST));
            let has_record = letters.values().any(|letter| is_in(in_source, letter));
            if has_record
                || (before.is_some() || !is_import)
                    && (is_lost_retry || repeats.follow(&key, &envelope))
            {
                let since = before
                    .as_ref()
                    .map_or(letter.timestamp, |(_, stop)| stop.since);
                let key = before.map_or(key, |(key, _)| (task, key));
                let case = case_id(*number);
                stops.stop(key, Stop { case, since }, results, now);
            } else if before.is_some() {
                stops.released.push(case_id(*number));
            }
        }
        // The mirror has no dead letter of these, or their cases are resolved.
        let retained_since = now.minus(policy.dead_letters.retention);
        for ((task, origin), (key, mut stop)) in mirrored {
            // A failed replay may have opened a later case.
            let cases = results.cases.range(&stop.case..).map(|(id, _)| id);
            if let Some(last) = cases.take_while(|id| id.origin == origin).last() {
                stop.case = last.clone();
            }

            let key = (task, key);
            let is_recent = stop.since >= retained_since
                && mirror.cut(task).is_none_or(|cut| stop.since >= cut.written);
            let is_read_again = is_recent && repeats.first.contains_key(&key);
            if !is_read_again && !results.cases.get(&stop.case).is_some_and(is_resolved) {
                stops.stop(key, stop, results, now);
            }
        }
        stops
    }
}

/// The state entries that hold the waiting records of a task that the source no longer has. They are
/// older than the records that are read again. A retry may have been handled on the old cluster, so
/// it becomes a dead letter in its turn.
pub(super) fn hold(mut orphans: Vec<Record>, policy: &Policy, now: Timestamp) -> Vec<Record> {
    orphans.sort_by_key(copies::origin_offset);
    let entry = |(position, copy): (i64, Record)| {
        let mut envelope = headers::read_held(&copy).ok()?;
        ingest::join_key(&mut envelope, policy);
        let mut envelope = envelope.into();
        if text(&copy, &name::DUE).is_some() {
            let fate = HeldFate::DeadLetter {
                verdict: Verdict {
                    class: Class::Unknown,
                    reason: Reason::Named(ReasonName::from_static(FAILOVER_REASON)),
                },
                payload: Payload::Carried,
                detail: Cause::Waiting.detail().to_owned(),
            };
            fate.set(&mut envelope);
        }
        let key = held_key(policy.order.key_of(&envelope)?, position);
        let value = Held::of(&envelope, Duration::ZERO).to_bytes();
        let headers =
            Tenant::in_headers(&copy.headers).added_to(Packer::default().of_held(&envelope));
        Some(record(now, Some(key), Some(value), headers.to_vec()))
    };
    (0..).zip(orphans).filter_map(entry).collect()
}

/// Whether [`hold`] takes a copy. Any other becomes a dead letter at once.
pub(super) fn can_hold(task: Partition, copy: &Record, repeats: &Repeats, policy: &Policy) -> bool {
    if !policy.order.is_strict() || copies::is_replay(copy) {
        return false;
    }
    let found = headers::read_held(copy).ok();
    let found = found.and_then(|envelope| with_key(task, envelope, policy));
    found.is_some_and(|(key, envelope)| repeats.follow(&key, &envelope))
}

/// The origin and the order key of a dead letter.
fn read_letter(task: Partition, letter: &Record, policy: &Policy) -> Option<(TaskKey, Envelope)> {
    let CaseId { origin, .. } = parsed(letter, &name::CASE)?;
    let envelope = headers::salvage_envelope(letter.clone(), origin);

    with_key(task, envelope, policy)
}

fn with_key(
    task: Partition,
    mut envelope: Envelope,
    policy: &Policy,
) -> Option<(TaskKey, Envelope)> {
    ingest::join_key(&mut envelope, policy);
    let key = Bytes::copy_from_slice(policy.order.key_of(&envelope)?);
    Some(((task, key), envelope))
}

/// A failed replay leaves its record to the next case.
fn is_resolved(case: &Case) -> bool {
    case.state.is_finished() && !(case.state == State::Failed && case.replay().is_some())
}

fn stops_in<'a>(
    entries: impl Iterator<Item = (StateEntry<'a>, &'a Record)>,
) -> impl Iterator<Item = (Bytes, Stop)> {
    entries.filter_map(|(entry, _)| {
        if let StateEntry::Stop { key, stop } = entry {
            Some((Bytes::copy_from_slice(key), stop?))
        } else {
            None
        }
    })
}
