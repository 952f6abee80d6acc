//! What fates make of cases: written by the transaction of the fate, and known once that is committed.
//!
//! Numbers and claim-versions are given when a transaction is formed. Only one is under way at a time, so nothing that an abort
//! or another fate takes back has to be undone here.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Processor;
use super::write::{entry, payload_of};
use crate::lane::{Disposition, Settled};
use crate::task::Block;
use redrive_core::case::{
    Case, CaseChangeInfo, CaseId, CaseIndex, Change, Holder, Receipt, State, Step,
};
use redrive_core::class::Reason;
use redrive_core::control::{Head, Trace};
use redrive_core::envelope::Envelope;
use redrive_core::event::{Dropped, Report, Target, Write};
use redrive_core::headers::Payload;
use redrive_core::outcome::Verdict;
use redrive_core::position::{Epoch, Lane, Origin, Partition};
use redrive_core::replay::{Replay, ReplayKind, ReplayResult};
use redrive_core::time::{Monotonic, Now, Timestamp};

/// What one transaction does to the cases of one task.
#[derive(Debug, Default)]
pub(super) struct Filing {
    cases: BTreeMap<CaseId, Case>,
    /// How many receipts of each result it writes.
    results: BTreeMap<ReplayResult, u64>,
}

/// Writes the steps and the receipt of one settled record.
struct Clerk<'a> {
    docket: &'a CaseIndex,
    filing: &'a mut Filing,
    partition: Partition,
    now: Timestamp,
    writes: &'a mut Vec<Write>,
}

impl Processor {
    /// The cases of a task are read.
    pub(super) fn cases_read(
        &mut self,
        partition: Partition,
        epoch: Epoch,
        docket: Box<CaseIndex>,
        now: Now,
    ) {
        let Some(task) = self
            .tasks
            .get_mut(&partition)
            .filter(|task| task.epoch == epoch)
        else {
            return;
        };
        task.casework.docket.get_or_insert(docket);
        self.touched.insert(partition);
        if task.casework.awaited.take().is_some() {
            self.pace.uncounted = true;
            self.set_clock(partition, now);
        }
    }

    /// A settled record has a case to write: where the cases of its task are not read yet, its records wait for that.
    pub(super) fn await_cases(&mut self, partition: Partition, now: Now) {
        let Some(task) = self
            .tasks
            .get_mut(&partition)
            .filter(|task| task.casework.docket.is_none())
        else {
            return;
        };
        let never = Monotonic::from_start(Duration::MAX);
        task.casework.awaited = Some(Block {
            target: Target::Cases,
            retry_at: never,
            failures: 0,
        });
        self.pace.uncounted = true;
        self.set_clock(partition, now);
    }

    /// Whether the last change of a case is known. Others may read what the open transaction writes before its verdict is here.
    pub(super) fn knows_case(&self, partition: Partition, id: &CaseId) -> bool {
        let Some(casework) = self.tasks.get(&partition).map(|task| &task.casework) else {
            return false;
        };
        let filed = self
            .open
            .as_ref()
            .and_then(|open| open.filings.get(&partition)?.cases.get(id));
        casework.docket.is_some() && filed.is_none()
    }

    /// Changes a case for the request at `place`, as far as whoever asks has `seen` its last change.
    pub(super) fn change_case(
        &mut self,
        place: &Origin,
        head: &Head,
        (id, seen, opened): (&CaseId, u32, Timestamp),
        change: &Change,
        now: Timestamp,
    ) -> Result<Step, String> {
        let overdue = self.policy.deadline;
        let casework = &mut self
            .tasks
            .get_mut(&place.partition)
            .ok_or("its task is gone")?
            .casework;
        if casework.copied.contains_key(id) {
            return Err(format!("case `{id}` is being replayed"));
        }
        let asked = casework.asked.get(id).map(|(case, _)| case.clone());
        let case = asked
            .or_else(|| casework.docket.as_ref()?.case(id))
            .unwrap_or(Case::open(opened, opened));
        if case.version != seen {
            let (version, is) = (case.version, case.in_words(now));
            return Err(format!(
                "case `{id}` has changed: its claim-version is `{version}`, not `{seen}`, and it is {is}"
            ));
        }
        let by = head.by.as_deref().unwrap_or_default();
        let case = change
            .of(&case, by, overdue, now)
            .map_err(|why| format!("case `{id}` {why}"))?;
        casework
            .asked
            .insert(id.clone(), (case.clone(), place.offset));
        let note = if let Change::Close(_, note) = change {
            Some(note.clone())
        } else {
            None
        };
        let story = CaseChangeInfo {
            what: change.word().to_owned(),
            by: head.by.clone(),
            ticket: head.ticket.clone(),
            note,
        };
        Ok(Step::new(id.clone(), case, &story))
    }

    /// Adds what a settled record writes to the cases. Gives the number of the case that it opens; 0 where it opens none.
    pub(super) fn file(
        &self,
        settled: &Settled,
        filings: &mut BTreeMap<Partition, Filing>,
        now: Timestamp,
        writes: &mut Vec<Write>,
    ) -> u32 {
        let partition = settled.id.partition;
        if !has_case(&settled.envelope, &settled.fate) {
            return 0;
        }
        let Some(docket) = self
            .tasks
            .get(&partition)
            .and_then(|task| task.casework.docket.as_deref())
        else {
            return 0;
        };
        let mut clerk = Clerk {
            docket,
            filing: filings.entry(partition).or_default(),
            partition,
            now,
            writes,
        };
        if let Disposition::Obeyed(reply) = &settled.fate
            && let Trace::Case(step) = &reply.trace
            // A replay that was taken for lost may have ended since.
            && clerk.case(&step.id).map_or(0, |case| case.version) < step.case.version
        {
            clerk.write(step);
        }
        let opened = if let Disposition::DeadLetter(verdict) = &settled.fate {
            Some(clerk.open(settled, verdict))
        } else {
            None
        };
        if let Some(replay) = &settled.envelope.life.replay {
            let lane = self.policy.topic(settled.id.lane).clone();
            let copy = Origin {
                topic: lane,
                partition,
                offset: settled.id.offset,
            };
            clerk.follow(settled, replay, opened.as_ref(), &copy);
        }
        opened.map_or(0, |id| id.number)
    }
}

impl Filing {
    /// It is committed: what people are to hear of it.
    pub(super) fn commit(&self, docket: &mut CaseIndex) -> impl Iterator<Item = Report> + use<'_> {
        self.cases
            .iter()
            .for_each(|(id, case)| docket.set(id, case));
        self.results
            .iter()
            .map(|(result, count)| Report::Replayed(*result, *count))
    }
}

/// Whether a fate writes anything of a case or of a replay.
pub(super) fn has_case(envelope: &Envelope, fate: &Disposition) -> bool {
    envelope.life.replay.is_some()
        || matches!(fate, Disposition::DeadLetter(_))
        || matches!(fate, Disposition::Obeyed(reply) if matches!(reply.trace, Trace::Case(_)))
}

/// Whether a record is only to be made a dead letter.
pub(super) fn is_imported(envelope: &Envelope) -> bool {
    envelope
        .life
        .replay
        .as_ref()
        .is_some_and(|replay| replay.errand == Some(ReplayKind::Import))
}

impl Clerk<'_> {
    fn case(&self, id: &CaseId) -> Option<Case> {
        self.filing
            .cases
            .get(id)
            .cloned()
            .or_else(|| self.docket.case(id))
    }

    /// Opens the case of a dead letter.
    fn open(&mut self, settled: &Settled, verdict: &Verdict) -> CaseId {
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
        let filed = self
            .filing
            .cases
            .range(id(0)..=id(u32::MAX))
            .next_back()
            .map_or(0, |(id, _)| id.number);
        let (from, imported) = (
            life.replay.as_ref().and_then(|replay| replay.case),
            is_imported(&settled.envelope),
        );
        // What is imported keeps its number where that is free.
        let before = from.unwrap_or(0).saturating_sub(u32::from(imported));
        let id = id(self
            .docket
            .highest(origin)
            .max(filed)
            .max(before)
            .saturating_add(1));
        let cancelled = verdict.reason == Reason::Cancelled && !imported;
        let case = Case {
            state: if cancelled {
                State::Cancelled
            } else {
                State::Open
            },

            by_reference: payload_of(verdict, settled) == Payload::AtOrigin,
            ..Case::open(self.now, *origin_timestamp)
        };
        let what = if imported { "import" } else { "dead-letter" }.to_owned();
        let note = Some(format!("{} {}", verdict.class, verdict.reason));
        self.write(&Step::new(
            id.clone(),
            case,
            &CaseChangeInfo {
                what,
                note,
                ..CaseChangeInfo::default()
            },
        ));
        id
    }

    /// Tells the case of a replayed record, and its replay, what has become of it.
    fn follow(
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
        let id = replay.case.map(|number| CaseId {
            origin: origin.clone(),
            number,
        });
        let case = id.as_ref().and_then(|id| self.case(id));
        let next = opened.map(ToString::to_string).unwrap_or_default();
        let (result, state, words) = match &settled.fate {
            Disposition::Emit(_) => (
                ReplayResult::Recovered,
                Some(State::Recovered),
                String::new(),
            ),
            Disposition::DeadLetter(_) if is_imported(&settled.envelope) => {
                (ReplayResult::Imported, None, next)
            }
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
            Disposition::Drop(Dropped::Withdrawn) => {
                let words = match &case {
                    _ if is_imported(&settled.envelope) => "it is there already".to_owned(),
                    Some(case) if case.state_at(self.now) > State::Open => {
                        format!("its case is {}", case.in_words(self.now))
                    }
                    Some(_) | None => "it is on its way already".to_owned(),
                };
                (ReplayResult::Dropped, None, words)
            }
            Disposition::Retry { .. } | Disposition::Hop { .. } | Disposition::Hold { .. }
                if is_first =>
            {
                (ReplayResult::Waiting, Some(State::Replaying), String::new())
            }
            Disposition::Retry { .. }
            | Disposition::Hop { .. }
            | Disposition::Hold { .. }
            | Disposition::Obeyed(_) => return,
        };
        let subject = id
            .as_ref()
            .map_or_else(|| origin.to_string(), ToString::to_string);
        if let Some((id, state)) = id.zip(state) {
            let holder = Holder {
                name: replay.id.as_str().into(),
                lease: Duration::ZERO,
            };
            let case = case
                .unwrap_or(Case::open(self.now, *origin_timestamp))
                .next(state, Some(holder), self.now);
            let edited = (is_first && replay.errand == Some(ReplayKind::Edit))
                .then(|| format!("with the value of `{copy}`"));
            let forced = (is_first && replay.is_forced).then(|| "forced past the guard".to_owned());
            let notes: Vec<String> = edited
                .into_iter()
                .chain(forced)
                .chain((!words.is_empty()).then(|| words.clone()))
                .collect();
            let note = (!notes.is_empty()).then(|| notes.join("; "));
            self.write(&Step::new(
                id,
                case,
                &CaseChangeInfo {
                    what: "replay".to_owned(),
                    note,
                    ..CaseChangeInfo::default()
                },
            ));
        }
        let receipt = Receipt {
            replay: replay.id.clone(),
            subject,
            result,
            is_first,
            words,
        };
        self.writes.push(entry(
            Target::Cases,
            self.partition,
            Some(receipt.key()),
            receipt.to_bytes(),
            self.now,
        ));
        *self.filing.results.entry(result).or_default() += 1;
    }

    fn write(&mut self, step: &Step) {
        self.writes.push(entry(
            Target::Cases,
            self.partition,
            Some(step.key()),
            step.to_bytes(),
            self.now,
        ));
        self.filing.cases.insert(step.id.clone(), step.case.clone());
    }
}
