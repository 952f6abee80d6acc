//! The cases of a task, and the uncommitted changes that requests and replays make to them.
//!
//! Requests and replays are read from two lanes, which are committed in any order. So a case that
//! one lane changes is reserved for that lane until the change is committed. Otherwise:
//!
//! 1. a request closes a case, and waits for its transaction;
//! 2. a replay of that case is dropped because of it, and the drop is committed;
//! 3. the worker crashes, and the next one refuses the request: the case is open, and its replay is
//!    lost.

use std::collections::BTreeMap;
use std::time::Duration;

use redrive_core::config::policy::Policy;
use redrive_core::operator::case::{Case, CaseChangeInfo, CaseId, CaseIndex, Change, State, Step};
use redrive_core::operator::control::Head;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::record::replay::{ReplayKind, ReplayResult};
use redrive_core::time::Timestamp;
use redrive_core::worker::event::Report;

use super::Control;
use crate::delivery::{LaneOffset, replayed_case};
use crate::outbox::Outbox;
use crate::state::ordering::stops::StopChanges;

#[derive(Debug, Default)]
pub(super) struct CaseState {
    /// The committed cases; `None` while they are being loaded.
    index: Option<Box<CaseIndex>>,
    /// A settled record changes a case before the cases are loaded. The task's records wait, as if
    /// they were blocked.
    awaited: bool,
    /// Cases as uncommitted requests have left them, with the offset of the last request.
    requested: BTreeMap<CaseId, (Case, Offset)>,
    /// Cases whose replay is in the window of the replay lane, with its offset.
    replaying: BTreeMap<CaseId, Offset>,
}

/// A case as the operator saw it before the request.
#[derive(Clone, Copy)]
pub(crate) struct SeenCase<'a> {
    pub(crate) id: &'a CaseId,
    pub(crate) version: u32,
    pub(crate) opened: Timestamp,
}

/// Whether a replay may go ahead.
pub(crate) enum Reservation {
    Granted,
    /// Granted, but an operator has changed the case since it was opened.
    GrantedAfterChange,
    /// The cases are not loaded, or a change of this case is not committed.
    Undecided,
    /// Another replay of the case has not ended.
    InProgress,
    Denied,
}

/// The changes of one transaction to the cases of one task.
#[derive(Debug, Default)]
pub(crate) struct StagedCases {
    pub(crate) cases: BTreeMap<CaseId, Case>,
    /// How many receipts of each result it writes.
    pub(crate) results: BTreeMap<ReplayResult, u64>,
    /// The keys that those changes stop or release.
    pub(crate) stops: StopChanges,
}

impl StagedCases {
    pub(crate) fn contains(&self, id: &CaseId) -> bool {
        self.cases.contains_key(id)
    }

    /// Whether the transaction leaves this case closed or recovered.
    pub(crate) fn is_finished(&self, id: &CaseId) -> bool {
        self.cases
            .get(id)
            .is_some_and(|case| case.state.is_finished())
    }

    /// The transaction is committed.
    fn apply(&self, index: &mut CaseIndex, outbox: &mut Outbox) {
        for (id, case) in &self.cases {
            index.set(id, case);
        }
        for (result, count) in &self.results {
            outbox.report(Report::Replayed(*result, *count));
        }
    }
}

impl CaseState {
    /// Ends the reservations that are committed, and applies the changes of the transaction.
    pub(super) fn on_committed(
        &mut self,
        is_uncommitted: impl Fn(LaneOffset) -> bool,
        staged: Option<&StagedCases>,
        outbox: &mut Outbox,
    ) {
        self.requested
            .retain(|_, (_, offset)| is_uncommitted((Lane::Control, *offset)));
        self.replaying
            .retain(|_, offset| is_uncommitted((Lane::Replay, *offset)));
        if let Some((staged, index)) = staged.zip(self.index.as_mut()) {
            staged.apply(index, outbox);
        }
    }
}

impl Control {
    /// The committed cases; `None` while they are being loaded.
    pub(crate) fn cases(&self) -> Option<&CaseIndex> {
        self.cases.index.as_deref()
    }

    pub(crate) const fn awaits_cases(&self) -> bool {
        self.cases.awaited
    }

    /// A settled record changes a case. Returns whether the task's records now wait for the cases.
    pub(crate) const fn require_cases(&mut self) -> bool {
        self.cases.awaited = self.cases.index.is_none();
        self.cases.awaited
    }

    pub(crate) fn expire_cases(&mut self, policy: &Policy, now: Timestamp) {
        if let Some(index) = &mut self.cases.index {
            index.forget(&policy.dead_letters, now);
        }
    }

    /// The time since which a dead letter may still be replayed, if that is not limited by the retention.
    pub(crate) fn replayable_since(&self, policy: &Policy) -> Option<Timestamp> {
        if policy.dead_letters.open_cases_expire {
            return None;
        }
        self.cases().map_or(
            Some(Timestamp::from_millis(0)),
            CaseIndex::oldest_unfinished,
        )
    }

    pub(crate) fn set_first_letter(&mut self, time: Timestamp) {
        if let Some(index) = &mut self.cases.index {
            index.set_first_letter(time);
        }
    }

    /// Reserves the case of the replay at `offset` for the replay lane, until its fate is
    /// committed.
    pub(crate) fn reserve_case(
        &mut self,
        envelope: &Envelope,
        offset: Offset,
        kind: &ReplayKind,
        operator: Option<&str>,
        staged: Option<&StagedCases>,
        now: Timestamp,
    ) -> Reservation {
        let Some(id) = replayed_case(envelope) else {
            return Reservation::Granted;
        };
        let is_settled = self.knows_case(&id, staged) && !self.cases.requested.contains_key(&id);
        if !is_settled {
            return Reservation::Undecided;
        }
        let Some(index) = self.cases() else {
            return Reservation::Undecided;
        };
        if index.moved_to(&id).is_some() {
            return Reservation::Denied;
        }
        let is_import = *kind == ReplayKind::Import;
        let is_free = if is_import {
            !index.has_record(&id, envelope.origin_timestamp)
        } else {
            index.case(&id).is_none_or(|case| {
                // Another operator may have claimed it since the replay was planned.
                let is_claimed = case
                    .owner(now)
                    .zip(operator)
                    .is_some_and(|(owner, operator)| owner != operator);
                case.state_at(now).awaits_person() && !is_claimed
            })
        };
        let state = index.case(&id).map(|case| case.state_at(now));
        let is_changed = !is_import && index.case(&id).is_some_and(|case| case.version > 1);
        match self.cases.replaying.get(&id) {
            // Whether the other one is the same record shows once it is committed.
            Some(_) if is_import => Reservation::Undecided,
            None if is_free => {
                self.cases.replaying.insert(id, offset);
                if is_changed {
                    Reservation::GrantedAfterChange
                } else {
                    Reservation::Granted
                }
            }
            None if state != Some(State::Replaying) => Reservation::Denied,
            Some(_) | None => Reservation::InProgress,
        }
    }

    /// Whether the last change of a case is known. Clients may read what the open transaction
    /// writes before its result arrives here.
    pub(crate) fn knows_case(&self, id: &CaseId, staged: Option<&StagedCases>) -> bool {
        self.cases.index.is_some() && !staged.is_some_and(|staged| staged.contains(id))
    }

    /// Changes a case for the request at offset `request`, if the operator has `seen` its last
    /// version.
    pub(crate) fn change_case(
        &mut self,
        request: Offset,
        head: &Head,
        seen: SeenCase<'_>,
        change: &Change,
        deadline: Duration,
        now: Timestamp,
    ) -> Result<Step, String> {
        let SeenCase {
            id,
            version: seen,
            opened,
        } = seen;
        let cases = &mut self.cases;

        if let Some(task) = cases.index.as_ref().and_then(|index| index.moved_to(id)) {
            return Err(format!(
                "case `{id}` has moved to task {task}; repeat the command"
            ));
        }
        if cases.replaying.contains_key(id) {
            return Err(format!("case `{id}` is being replayed"));
        }
        let requested = cases.requested.get(id).map(|(case, _)| case.clone());
        let case = requested
            .or_else(|| cases.index.as_ref()?.case(id))
            .unwrap_or(Case::open(opened, opened));
        if case.version != seen {
            let version = case.version;
            let is = case.in_words(now);
            return Err(format!(
                "case `{id}` has changed: its claim-version is `{version}`, not `{seen}`, and it \
                 is {is}"
            ));
        }
        let by = head.by.as_deref().unwrap_or_default();
        let case = change
            .of(&case, by, deadline, now)
            .map_err(|why| format!("case `{id}` {why}"))?;
        cases.requested.insert(id.clone(), (case.clone(), request));
        let note = if let Change::Close(_, note) = change {
            Some(note.clone())
        } else {
            None
        };
        let info = CaseChangeInfo {
            what: change.word().to_owned(),
            by: head.by.clone(),
            ticket: head.ticket.clone(),
            note,
        };
        Ok(Step::new(id.clone(), case, &info))
    }

    /// Returns whether the task's records have waited for the cases.
    pub(crate) fn on_cases_loaded(&mut self, mut index: Box<CaseIndex>) -> bool {
        if let Some(floor) = self.case_floor {
            index.raise_floor(floor);
        }
        self.cases.index.get_or_insert(index);
        std::mem::take(&mut self.cases.awaited)
    }
}
