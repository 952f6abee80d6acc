//! Validates claiming, releasing, closing and reopening cases, and prepares the control requests.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;

use crate::audit::Actor;
use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::filter::{Filter, FilterArgs};
use crate::dlq::key_heads::KeyHeads;
use crate::dlq::prepared_changes::{PreparedChanges, SelectedCase};
use crate::dlq::record_reader::RecordReader;
use crate::dlq::replay::plan::Replayer;
use crate::dlq::select::{CaseReader, NamedCases, stopping};
use crate::dlq::versions::Versions;
use crate::error::DlqError;
use crate::request::{BacklogFate, PrepareError};
use redrive_core::config::policy::{First, OrderMode};
use redrive_core::operator::case::{Case, CaseId, Change, State};
use redrive_core::record::position::Partition;
use redrive_core::redact::{NoteRedactor, Redaction};
use redrive_core::state::guard::Version;

/// Long enough to investigate a case, and expired by the next shift.
pub const DEFAULT_LEASE: &str = "1h";

/// Why a change is invalid for any case. The CLI and the API word it with their flags and fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidChange {
    /// Requests store a lease in whole seconds.
    LeaseUnderOneSecond,
    NotAClosedState,
    BlankNote,
    /// Later versions cannot be both released and kept blocked.
    SkipAndKeepBlocked,
}

/// A valid change to cases.
#[derive(Clone, Debug)]
pub struct CaseChange {
    change: Change,
    later_versions: LaterVersions,
    backlog: BacklogFate,
}

/// The cases to change.
#[derive(Debug)]
pub struct CaseSelection<'a> {
    /// With complete case ids.
    pub terms: &'a FilterArgs,
    /// Allows an empty filter.
    pub all: bool,
    /// The claim version that the operator last saw. `None` for each case's current one.
    pub claim_version: Option<u32>,
}

/// A state in which a case can be closed.
#[derive(Clone, Copy, Debug)]
pub struct ClosedState(State);

impl ClosedState {
    /// Accepts any letter case.
    pub fn parse(word: &str) -> Result<Self, InvalidChange> {
        let state = Self::all().find(|state| word.eq_ignore_ascii_case(state.as_str()));
        state.map(Self).ok_or(InvalidChange::NotAClosedState)
    }

    pub(crate) fn all() -> impl Iterator<Item = State> {
        State::ALL.into_iter().filter(|state| state.is_closed())
    }
}

impl CaseChange {
    pub const RELEASE: Self = Self::of(Change::Release);
    pub const REOPEN: Self = Self::of(Change::Reopen);

    pub const fn claim(lease: Duration) -> Result<Self, InvalidChange> {
        if lease.as_secs() == 0 {
            return Err(InvalidChange::LeaseUnderOneSecond);
        }
        Ok(Self::of(Change::Claim(lease)))
    }

    pub fn close(
        ClosedState(state): ClosedState,
        note: &str,
        skip_version: bool,
        keep_blocked: bool,
    ) -> Result<Self, InvalidChange> {
        let note = note.trim();
        if note.is_empty() {
            return Err(InvalidChange::BlankNote);
        }
        let later_versions = match (skip_version, keep_blocked) {
            (true, true) => return Err(InvalidChange::SkipAndKeepBlocked),
            (true, false) => LaterVersions::Released,
            (false, true) => LaterVersions::Blocked,
            (false, false) => LaterVersions::Unspecified,
        };
        Ok(Self {
            change: Change::Close(state, note.to_owned()),
            later_versions,
            backlog: BacklogFate::Handled,
        })
    }

    /// Sets what a close does with the records behind a case that has stopped its key.
    #[must_use]
    pub fn with_backlog(self, backlog: BacklogFate) -> Self {
        Self { backlog, ..self }
    }

    pub const fn backlog(&self) -> BacklogFate {
        self.backlog
    }

    /// The name in audit records and output.
    pub const fn word(&self) -> &'static str {
        self.change.word()
    }

    const fn of(change: Change) -> Self {
        Self {
            change,
            later_versions: LaterVersions::Unspecified,
            backlog: BacklogFate::Handled,
        }
    }
}

/// What closing a case does under the contiguous guard, where later versions of the key wait for
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LaterVersions {
    /// The operator made no choice.
    Unspecified,
    /// The version of the case counts as applied.
    Released,
    /// Later versions keep waiting.
    Blocked,
}

/// Prepares a request for each selected case. It sends nothing.
pub fn prepare_changes(
    client: &PipelineClient,
    change: &CaseChange,
    selection: &CaseSelection<'_>,
    actor: &Actor,
) -> Result<PreparedChanges, PrepareError> {
    if selection.terms.is_empty() && !selection.all {
        return Err(PrepareError::NoFilter);
    }
    let CaseChange {
        change,
        later_versions,
        backlog,
    } = change;
    let terms = selection.terms;
    let now = client.now();
    let policy = &client.pipeline.policy;
    let mut filter = terms.read(default_states(change), now)?;
    let mut unknown = BTreeSet::new();
    if let Some(overtaken) = Replayer::new(client).overtaken_cases(terms, &actor.by)? {
        filter.found_overtaken = Some(overtaken.all);
        unknown = overtaken.unknown;
    }
    let selected = |task, id: CaseId, case: &Case| {
        let obstacle = change.of(case, &actor.by, policy.deadline, now).err();
        SelectedCase {
            task,
            id,
            claim_version: selection.claim_version.unwrap_or(case.version),
            opened: case.opened,
            obstacle: obstacle.map(String::into_boxed_str),
            is_maybe_overtaken: false,
            skip: None,
        }
    };
    let first = if let OrderMode::Contiguous(rules) = &policy.order.mode {
        Some(rules.first)
    } else {
        None
    };
    let counts = matches!(change, Change::Close(..)) && first.is_some();
    let mut versions = if counts {
        Versions::read(client)?
    } else {
        Versions::empty(client)
    };
    let mut changes = PreparedChanges::new(change.clone(), *backlog);
    let mut named = NamedCases::default();
    let mut note = match change {
        Change::Close(_, note) if !policy.dead_letters.mask.is_empty() => {
            Some(NoteRedactor::new(note))
        }
        Change::Close(..) | Change::Claim(_) | Change::Release | Change::Reopen => None,
    };
    CaseReader::new(client).scan(&filter, |letter| {
        if let Some(note) = &mut note {
            note.add(RecordReader::new(client).redactor(&letter, Redaction::Masked));
        }
        let task = letter.task;
        named.add(&filter, task, &letter.id);
        let missing = if counts {
            skip_unapplied(&mut versions, &letter)
        } else {
            None
        };
        changes.push(SelectedCase {
            skip: missing.map(Box::new),
            is_maybe_overtaken: unknown.contains(&(letter.place.partition, letter.place.offset)),
            ..selected(task, letter.id, &letter.case)
        });
        ControlFlow::Continue(())
    })?;
    versions.check_decoded()?;
    for (task, id, case) in without_letters(client, change, &filter, &changes.cases)? {
        named.add(&filter, task, &id);
        changes.push(selected(task, id, &case));
    }
    named.check()?;
    let cases = changes.cases.iter();
    let guessed = cases.filter(|case| case.is_maybe_overtaken && case.obstacle.is_none());
    client.read_warnings.maybe_overtaken.set(guessed.count());
    if let Change::Close(_, stored) = &mut changes.change {
        // Every case stores the note, and outlives the record whose masked fields the note may quote.
        if let Some(note) = note {
            note.finish().as_str().clone_into(stored);
        }
        changes.heads = stopped_keys(client, &changes.cases, *backlog)?;
    }
    apply_choice(*later_versions, &mut changes, &versions, first)?;
    Ok(changes)
}

/// The selected cases whose dead letters are deleted. `found` has the others.
fn without_letters(
    client: &PipelineClient,
    change: &Change,
    filter: &Filter,
    found: &[SelectedCase],
) -> Result<Vec<(Partition, CaseId, Case)>, DlqError> {
    let reader = CaseReader::new(client);
    let mut cases = Vec::new();
    if filter.states.contains(&State::EvidenceLost)
        && (filter.cases.is_empty() || found.len() < filter.cases.len())
    {
        cases = reader.without_evidence(filter)?;
        if !cases.is_empty() {
            let found = BTreeSet::from_iter(found.iter().map(|case| (case.task, &case.id)));
            cases.retain(|(task, id, _)| !found.contains(&(*task, id)));
        }
    }
    if *change == Change::Reopen && filter.states.contains(&State::Replaying) {
        let stopping = stopping::without_letter(&reader, filter)?.into_iter();
        cases.extend(stopping.filter(|(_, _, case)| case.state == State::Replaying));
    }
    Ok(cases)
}

/// The keys that closing these cases releases. The stops are read after the cases, so that none is
/// missed.
fn stopped_keys(
    client: &PipelineClient,
    cases: &[SelectedCase],
    fate: BacklogFate,
) -> Result<KeyHeads, DlqError> {
    if !client.pipeline.policy.order.is_strict() {
        return match fate {
            BacklogFate::Handled => Ok(KeyHeads::default()),
            BacklogFate::DeadLetters => Err(DlqError::Input(
                "a dead letter has a backlog only with `order = \"strict\"`\n\
                 hint: for the records behind a retry, use `redrive pending cancel --dead-letter-backlog`"
                    .to_owned(),
            )),
        };
    }
    KeyHeads::behind(client, &cases.iter().map(SelectedCase::head).collect())
}

/// The states that a change selects if the filter names none.
fn default_states(change: &Change) -> &'static [State] {
    match change {
        Change::Claim(_) => &[State::Open],
        Change::Release => &[State::Claimed],
        Change::Close(..) => &[State::Open, State::Claimed, State::EvidenceLost],
        Change::Reopen => &[State::Compensated, State::WontFix, State::Cancelled],
    }
}

/// The order key and the version of a dead letter, unless that version is applied.
fn skip_unapplied(versions: &mut Versions<'_>, letter: &DeadLetter) -> Option<(Bytes, Version)> {
    let (key, version) = versions.key_of(letter)?;
    let to = version?;
    let is_unapplied = versions
        .applied(&key, letter.task)
        .is_none_or(|(_, applied)| applied.version < to);
    is_unapplied.then_some((key, to))
}

/// Keeps or drops the skips that follow the requests, as the operator has chosen.
fn apply_choice(
    later_versions: LaterVersions,
    changes: &mut PreparedChanges,
    versions: &Versions<'_>,
    first: Option<First>,
) -> Result<(), DlqError> {
    let blocking = changes.skip_count();
    match later_versions {
        LaterVersions::Unspecified if blocking > 0 => Err(DlqError::LaterVersions(format!(
            "later versions of the same key wait for {blocking} of these cases\n\
             hint: pass --skip-version to unblock them, or --keep-blocked to leave them waiting"
        ))),
        LaterVersions::Unspecified | LaterVersions::Blocked => {
            for case in &mut changes.cases {
                case.skip = None;
            }
            Ok(())
        }
        LaterVersions::Released => check_no_gaps(&changes.cases, versions, first),
    }
}

/// A skip covers all versions up to the given one. Fails unless the versions in between are closed
/// too, because they would silently become stale.
fn check_no_gaps(
    cases: &[SelectedCase],
    versions: &Versions<'_>,
    first: Option<First>,
) -> Result<(), DlqError> {
    let mut closed = BTreeMap::new();
    for case in cases.iter().filter(|case| case.obstacle.is_none()) {
        if let Some((key, to)) = case.skip.as_deref() {
            closed.insert((case.task, key, to.0), &case.id);
        }
    }
    for ((task, key, version), case) in &closed {
        let before = version.saturating_sub(1);
        let follows = match (versions.applied(key, *task), first) {
            (Some((_, applied)), _) => applied.version.0 == before,
            (None, Some(First::At(first))) => first.0 >= *version,
            (None, Some(First::Any) | None) => true,
        };
        if !follows && !closed.contains_key(&(*task, *key, before)) {
            return Err(DlqError::Input(format!(
                "--skip-version would also skip the version before that of case `{case}`, which is not applied\n\
                 hint: close it with --keep-blocked; `redrive versions KEY` shows what is missing"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_change_says_which_rule_it_breaks() {
        let claim = |millis| CaseChange::claim(Duration::from_millis(millis)).err();
        assert_eq!(claim(999), Some(InvalidChange::LeaseUnderOneSecond));
        assert_eq!(claim(1000), None);
        let close = |state, skip, keep| {
            ClosedState::parse(state)
                .and_then(|state| CaseChange::close(state, "n", skip, keep))
                .err()
        };
        assert_eq!(close("Wont-Fix", true, false), None);
        assert_eq!(
            close("open", false, false),
            Some(InvalidChange::NotAClosedState)
        );
        assert_eq!(
            close("failed", true, true),
            Some(InvalidChange::SkipAndKeepBlocked)
        );
    }
}
