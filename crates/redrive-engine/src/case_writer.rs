//! Writes the case changes and replay receipts of a fate, in the transaction of that fate.
//!
//! Case numbers and claim versions are assigned when the transaction is built. Only one is open at
//! a time, so neither an abort nor a changed fate leaves anything to undo here.

use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::policy::Policy;
use redrive_core::operator::case::{
    Case, CaseChangeInfo, CaseId, CaseIndex, EDIT_NOTE, Holder, MOVED_NOTE, Receipt, State, Step,
};
use redrive_core::operator::control::Trace;
use redrive_core::operator::wording::Wording;
use redrive_core::record::class::{Reason, Verdict};
use redrive_core::record::envelope::Envelope;
use redrive_core::record::filter::FILTERED_NOTE;
use redrive_core::record::headers::Payload;
use redrive_core::record::position::{Lane, Origin, Partition};
use redrive_core::record::replay::{Replay, ReplayId, ReplayKind, ReplayResult};
use redrive_core::time::Timestamp;
use redrive_core::worker::event::{Dropped, Target, Write};

use crate::context::Context;
use crate::delivery::{Disposition, Settled, replayed_case};
use crate::state::control::cases::StagedCases;
use crate::state::ordering::KeyOrder;
use crate::{returns, write};

const OVERTAKEN_NOTE: &str = "a later record of its key may have taken effect";

/// Adds the case changes and the receipt of a settled record. Returns the number of the case
/// that it opens, or 0.
pub(crate) fn write(
    staged: &mut StagedCases,
    index: &CaseIndex,
    keys: &KeyOrder,
    settled: &Settled,
    cx: &Context<'_>,
    writes: &mut Vec<Write>,
) -> u32 {
    let partition = settled.id.partition;
    let mut writer = CaseWriter {
        index,
        keys,
        staged,
        partition,
        policy: cx.policy,
        wording: Wording::of(cx.policy),
        now: cx.now.wall,
        writes,
    };
    // A replay that was presumed lost may have ended since the request was decided.
    if let Some(Trace::Case(step)) = settled.fate.trace()
        && writer.case(&step.id).map_or(0, |case| case.version) < step.case.version
    {
        writer.write_step(step);
    }
    let opened = if let Disposition::DeadLetter(verdict) = &settled.fate {
        Some(writer.open_case(settled, verdict))
    } else {
        None
    };
    if let Some(replay) = &settled.envelope.life.replay {
        let copy = Origin {
            topic: cx.policy.topic_of(settled.id.lane).clone(),
            partition,
            offset: settled.id.offset,
        };
        writer.write_replay_result(settled, replay, opened.as_ref(), &copy);
    }
    opened.map_or(0, |id| id.number)
}

struct CaseWriter<'a> {
    index: &'a CaseIndex,
    keys: &'a KeyOrder,
    staged: &'a mut StagedCases,
    partition: Partition,
    policy: &'a Policy,
    wording: Wording,
    now: Timestamp,
    writes: &'a mut Vec<Write>,
}

impl CaseWriter<'_> {
    fn case(&self, id: &CaseId) -> Option<Case> {
        self.staged
            .cases
            .get(id)
            .cloned()
            .or_else(|| self.index.case(id))
    }

    fn open_case(&mut self, settled: &Settled, verdict: &Verdict) -> CaseId {
        let Envelope {
            origin,
            origin_timestamp,
            life,
            ..
        } = &*settled.envelope;
        let id = |number| CaseId {
            origin: origin.clone(),
            number,
        };
        let staged = self
            .staged
            .cases
            .range(id(0)..=id(u32::MAX))
            .next_back()
            .map_or(0, |(id, _)| id.number);
        let replayed = life.replay.as_ref().and_then(|replay| replay.case);
        let imported = is_import(&settled.envelope);
        // An imported case keeps its number if that is free.
        let before = replayed.unwrap_or(0).saturating_sub(u32::from(imported));
        let mut id = id(self
            .index
            .highest(origin)
            .max(staged)
            .max(before)
            .saturating_add(1));
        // A stop outlives the entries of its case, and a recreated source has its origin again.
        while self.keys.is_stopped_by(&id) && id.number < u32::MAX {
            id.number += 1;
        }
        let cancelled = verdict.reason == Reason::Cancelled && !imported;
        let case = Case {
            state: if cancelled {
                State::Cancelled
            } else {
                State::Open
            },
            by_reference: write::payload_location(verdict, settled) == Payload::AtOrigin,
            ..Case::open(self.now, *origin_timestamp)
        };
        let info = CaseChangeInfo {
            what: if imported { "import" } else { "dead-letter" }.to_owned(),
            note: Some(format!("{} {}", verdict.class, verdict.reason)),
            ..CaseChangeInfo::default()
        };
        self.write_step(&Step::new(id.clone(), case, &info));
        id
    }

    /// Writes the fate of a replayed record to its case, and a receipt for its replay.
    fn write_replay_result(
        &mut self,
        settled: &Settled,
        replay: &Replay,
        opened: Option<&CaseId>,
        copy: &Origin,
    ) {
        let Envelope {
            origin,
            origin_timestamp,
            ..
        } = &*settled.envelope;
        let is_first = settled.id.lane == Lane::Replay && replay.errand.is_some();
        let id = replayed_case(&settled.envelope);
        let case = id.as_ref().and_then(|id| self.case(id));
        let Some((result, state, detail)) =
            self.replay_result(settled, case.as_ref(), opened, is_first)
        else {
            return;
        };
        let subject = id
            .as_ref()
            .map_or_else(|| origin.to_string(), ToString::to_string);
        // An equal failure can continue a return before the broker refuses that and its case ends.
        let has_ended = self.wording == Wording::Returned
            && !is_first
            && case
                .as_ref()
                .is_some_and(|case| case.state == State::Failed);
        // An operator who reads the receipt may send the record anyway before this commit's result
        // arrives. That replay must wait until the case is no longer reserved.
        if result == ReplayResult::Overtaken {
            self.staged.cases.extend(id.clone().zip(case.clone()));
        }
        if let Some((id, state)) = id.zip(state)
            && !has_ended
        {
            let holder = (state != State::Open).then(|| Holder {
                name: replay.id.as_str().into(),
                lease: Duration::ZERO,
            });
            let case = case
                .unwrap_or(Case::open(self.now, *origin_timestamp))
                .next(state, holder, self.now);
            let notes = [
                (is_first && replay.errand == Some(ReplayKind::Edit))
                    .then(|| format!("{EDIT_NOTE} `{copy}`")),
                (is_first && replay.is_forced)
                    .then(|| "sent regardless of later records of its key".to_owned()),
                (!detail.is_empty()).then(|| detail.clone()),
            ];
            let notes: Vec<String> = notes.into_iter().flatten().collect();
            let info = CaseChangeInfo {
                what: "replay".to_owned(),
                note: (!notes.is_empty()).then(|| notes.join("; ")),
                ..CaseChangeInfo::default()
            };
            self.write_step(&Step::new(id, case, &info));
        }
        // The receipt of the return was the last one. Another would count the record twice.
        if self.wording == Wording::Returned
            && returns::has_failed_since_replay(&settled.envelope, &settled.fate)
        {
            return;
        }
        let receipt = Receipt {
            replay: replay.id.clone(),
            subject,
            result,
            is_first,
            words: detail,
        };
        self.write(receipt.key(), receipt.to_bytes());
        *self.staged.results.entry(result).or_default() += 1;
    }

    /// The result of a replayed record, the next state of its case, and the detail of both. `None` if
    /// the fate changes neither.
    fn replay_result(
        &self,
        settled: &Settled,
        case: Option<&Case>,
        opened: Option<&CaseId>,
        is_first: bool,
    ) -> Option<(ReplayResult, Option<State>, String)> {
        let imported = is_import(&settled.envelope);
        let next = opened.map(ToString::to_string).unwrap_or_default();
        let result = match &settled.fate {
            Disposition::Filtered => (
                ReplayResult::Filtered,
                Some(State::Cancelled),
                FILTERED_NOTE.to_owned(),
            ),
            Disposition::Emit(_) => (
                ReplayResult::Recovered,
                Some(State::Recovered),
                String::new(),
            ),
            Disposition::DeadLetter(_) if imported => (ReplayResult::Imported, None, next),
            Disposition::DeadLetter(Verdict { class, reason }) => (
                ReplayResult::Failed,
                Some(State::Failed),
                format!("{class} {reason}, now case `{next}`"),
            ),
            Disposition::Drop(Dropped::Duplicate) => (
                ReplayResult::Duplicate,
                Some(State::Duplicate),
                String::new(),
            ),
            Disposition::Drop(Dropped::Stale) => {
                (ReplayResult::Stale, Some(State::Stale), String::new())
            }
            Disposition::Drop(Dropped::Overtaken) => {
                let id = settled
                    .envelope
                    .life
                    .replay
                    .as_ref()
                    .map(|replay| &replay.id);
                let has_waited = case.is_some_and(|case| {
                    case.state == State::Replaying && case.replay() == id.map(ReplayId::as_str)
                });
                let state = has_waited.then_some(State::Open);
                (ReplayResult::Overtaken, state, OVERTAKEN_NOTE.to_owned())
            }
            Disposition::Drop(Dropped::Withdrawn) => {
                let detail = match case {
                    _ if self.has_moved(&settled.envelope) => MOVED_NOTE.to_owned(),
                    _ if imported => "it is there already".to_owned(),
                    Some(case) if case.state_at(self.now) > State::Open => {
                        format!("its case is {}", self.wording.describe(case, self.now))
                    }
                    Some(_) | None => "it is on its way already".to_owned(),
                };
                (ReplayResult::Dropped, None, detail)
            }
            Disposition::Retry { .. }
            | Disposition::Hop { .. }
            | Disposition::Wait { .. }
            | Disposition::Hold { .. }
            | Disposition::Store { .. }
                if is_first || settled.id.lane == Lane::Source =>
            {
                (ReplayResult::Waiting, Some(State::Replaying), String::new())
            }
            Disposition::Retry { .. }
            | Disposition::Hop { .. }
            | Disposition::Wait { .. }
            | Disposition::Hold { .. }
            | Disposition::Defer
            | Disposition::Store { .. }
            | Disposition::Answered(_) => return None,
        };
        Some(result)
    }

    /// Whether the key or the case of a replay is in another task.
    fn has_moved(&self, envelope: &Envelope) -> bool {
        self.keys
            .is_elsewhere(self.partition, envelope, self.policy)
            || replayed_case(envelope).is_some_and(|id| self.index.moved_to(&id).is_some())
    }

    fn write_step(&mut self, step: &Step) {
        self.write(step.key(), step.to_bytes());
        self.staged.cases.insert(step.id.clone(), step.case.clone());
    }

    fn write(&mut self, key: Bytes, value: Bytes) {
        let entry = write::entry(
            Target::Cases,
            self.partition,
            Some(key),
            Some(value),
            self.now,
        );
        self.writes.push(entry);
    }
}

/// Whether a record is only to be stored as a dead letter.
pub(crate) fn is_import(envelope: &Envelope) -> bool {
    let replay = envelope.life.replay.as_ref();
    replay.is_some_and(|replay| replay.errand == Some(ReplayKind::Import))
}
