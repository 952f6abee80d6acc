//! The records that a failover must not send again as they are in the source, because an operator has
//! edited, closed, cancelled or given them up.
//!
//! The mirror copies the DLQ, the cases, the replay topic and the state independently, so each of them
//! can be the only one that shows a decision. If a repeat would have been needed, a dead letter takes its
//! place. After an edit, that has the corrected value.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::copies;
use super::ids::Id;
use super::imports::{Cause, Import};
use super::mirror::Mirror;
use super::source::SourceRecord;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::stored_origin::FAILOVER_REASON;
use crate::dlq::versions::Versions;
use crate::error::DlqError;
use crate::record::{parsed, text};
use redrive_core::config::policy::Policy;
use redrive_core::operator::case::{Case, CaseId, EDIT_NOTE, State, Step};
use redrive_core::record::Record;
use redrive_core::record::class::Reason;
use redrive_core::record::headers::name;
use redrive_core::record::position::{Origin, Partition, TopicName};
use redrive_core::record::replay::ReplayKind;
use redrive_core::state::failover::{MirroredRecord, Proof};
use redrive_core::state::guard::Version;
use redrive_core::time::Timestamp;

/// The decisions of a pipeline.
#[derive(Debug, Default)]
pub(super) struct Decisions {
    /// By [`RecordName::reference`].
    all: BTreeMap<u128, Vec<Decision>>,
    /// The timestamps of their source records.
    times: BTreeSet<Timestamp>,
}

#[derive(Debug)]
pub(super) struct Decision {
    name: RecordName,
    id: Option<Id>,
    /// The [content](copies::content) before any edit, if a copy shows it.
    original: Option<u128>,
    pub(super) kind: Kind,
    /// What the order reads from the corrected value, if the mirror has that.
    correction: Option<Correction>,
}

#[derive(Debug)]
struct Correction {
    key: Option<Bytes>,
    version: Option<Version>,
}

/// Each import is the dead letter that can take the place of a repeat.
#[derive(Debug)]
pub(super) enum Kind {
    /// Its edit has succeeded.
    Corrected(Import),
    /// It has a dead letter, and an edit that has failed or has no result.
    Edited {
        stand_in: Import,
        /// The unresolved case, if its dead letter lacks the value of that edit.
        outdated: Option<CaseId>,
    },
    /// It is closed, or has the dead letter of a cancel or of a backlog.
    Withheld,
    /// The mirror has the request, but no dead letter.
    Requested(Import),
}

/// The dead letters that take the place of repeats, at most one for each record.
#[derive(Default)]
pub(super) struct StandIns<'a>(BTreeMap<&'a RecordName, &'a Import>);

/// What all copies of a record have in common, whatever their values are.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RecordName {
    /// The [content](copies::contents) without the value.
    reference: u128,
    origin: Origin,
}

/// Takes all case changes, then the requests, and then the dead letters.
struct Evidence<'a> {
    policy: &'a Policy,
    cases: BTreeMap<CaseId, Case>,
    /// The cases that an earlier failover has closed, in order to read their records again.
    read_again: BTreeSet<CaseId>,
    /// The id of each edit, with its case.
    edits: BTreeSet<(CaseId, String)>,
    /// The origins of the edited records, each with the [`second`] of its timestamp.
    edited: BTreeSet<(Origin, i64)>,
    trails: BTreeMap<RecordName, Trail>,
}

/// The copies of one record.
struct Trail {
    task: Partition,
    born: Timestamp,
    id: Option<Id>,
    original: Option<u128>,
    letter: Option<(CaseId, Record)>,
    edits: Vec<(CaseId, Record)>,
    withdrawal: Option<(Cause, Record)>,
}

impl Decisions {
    pub(super) fn read(mirror: &Mirror<'_>) -> Result<Self, DlqError> {
        let pipeline = &mirror.client.pipeline;
        let mut evidence = Evidence::new(&pipeline.policy);
        mirror.each(&pipeline.cases.name, None, |_, record| {
            let key = record.key.as_deref().unwrap_or_default();
            if let Some(step) = Step::read(key, record.value.as_ref()) {
                evidence.add_step(step);
            }
        })?;
        mirror.each(&pipeline.replay.name, None, |task, copy| {
            evidence.add_request(task, copy);
        })?;
        for (task, history) in &mirror.history {
            for copy in history.given_up.values().filter_map(copies::in_entry) {
                evidence.add_withdrawal(*task, Cause::GivenUp, copy);
            }
        }
        mirror.each_letter(|task, letter| {
            evidence.add_letter(task, letter);
        })?;
        let mut decisions = evidence.into_decisions();
        let mut versions = Versions::empty(mirror.client);
        for decision in decisions.all.values_mut().flatten() {
            if let Kind::Corrected(Import {
                task,
                copy,
                cause: Cause::Corrected,
            }) = &decision.kind
            {
                let letter = DeadLetter::new(&pipeline.replay.name, *task, copy.clone());
                let (envelope, _) = versions.source_envelope(&letter);
                let order = &pipeline.policy.order;
                let has_versions = order.is_guarded() && !order.uses_offsets();
                decision.correction = Some(Correction {
                    key: order.key_of(&envelope).map(Bytes::copy_from_slice),
                    version: if has_versions { envelope.version } else { None },
                });
            }
        }
        versions.check_decoded()?;
        Ok(decisions)
    }

    /// Whether a source record with this timestamp can have a decision.
    pub(super) fn may_include(&self, timestamp: Timestamp) -> bool {
        self.times.contains(&timestamp)
    }

    /// Whether a record with its key and its timestamp has a decision.
    pub(super) fn is_near(&self, record: &SourceRecord) -> bool {
        let [_, reference] = record.contents;
        self.all.contains_key(&reference)
    }

    /// The decision on a source record. `equal` counts the source records that have a content. Unless
    /// the id settles it, equal records need a decision each.
    pub(super) fn of_source(
        &self,
        record: &SourceRecord,
        equal: impl Fn(u128) -> usize,
    ) -> Option<&Decision> {
        let [whole, reference] = record.contents;
        let near = self.all.get(&reference)?;
        let matching = |decision: &Decision| match decision.original {
            Some(content) => record.contents.contains(&content).then_some(content),
            None => decision.id?.is_portable_to(record.id).then_some(whole),
        };
        let matches = near
            .iter()
            .filter_map(|decision| Some((decision, matching(decision)?)));
        let matches = Vec::from_iter(matches);
        let by_id = matches
            .iter()
            .find(|(decision, _)| decision.id == Some(record.id));
        let by_count = matches
            .first()
            .filter(|(_, content)| equal(*content) <= matches.len());
        by_id.or(by_count).map(|(decision, _)| *decision)
    }

    /// The decision on the record of a dead letter or of a waiting copy.
    pub(super) fn of_copy(&self, policy: &Policy, copy: &Record) -> Option<&Decision> {
        let name = RecordName::of(policy, copy)?;
        let near = self.all.get(&name.reference)?;
        near.iter().find(|decision| decision.name == name)
    }

    /// One for each case whose replay would undo an edit.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        self.all.values().flatten().filter_map(|decision| {
            let Kind::Edited {
                outdated: Some(case),
                ..
            } = &decision.kind
            else {
                return None;
            };
            Some(format!(
                "the edit of case `{case}` has no mirrored result, and a replay would send the uncorrected value\n\
                 hint: run `redrive dlq edit` for that case again"
            ))
        })
    }
}

impl Decision {
    pub(super) const fn is_corrected(&self) -> bool {
        matches!(self.kind, Kind::Corrected(_))
    }

    /// An edit can change the order key and the version.
    pub(super) fn apply_to(&self, record: &mut MirroredRecord) {
        record.proof = if self.is_corrected() {
            Proof::Corrected
        } else {
            Proof::Failed
        };
        if let Some(correction) = &self.correction {
            record.key = correction.key.clone().or(record.key.take());
            record.version = correction.version.or(record.version);
        }
    }
}

impl<'a> StandIns<'a> {
    /// Adds nothing for a record that keeps its dead letter.
    pub(super) fn add(&mut self, decision: &'a Decision) {
        match &decision.kind {
            Kind::Corrected(stand_in)
            | Kind::Edited { stand_in, .. }
            | Kind::Requested(stand_in) => {
                self.0.insert(&decision.name, stand_in);
            }
            Kind::Withheld => {}
        }
    }

    /// In the order of their origins.
    pub(super) fn into_imports(self) -> Vec<Import> {
        let mut all = Vec::from_iter(self.0);
        all.sort_by(|(one, _), (other, _)| one.origin.cmp(&other.origin));
        all.into_iter().map(|(_, import)| import.clone()).collect()
    }
}

impl RecordName {
    fn of(policy: &Policy, copy: &Record) -> Option<Self> {
        let [_, reference] = copies::contents(policy, copy, copies::origin_timestamp(copy)?);
        let origin = Origin {
            topic: TopicName::new(text(copy, &name::ORIGIN_TOPIC)?),
            partition: Partition(parsed(copy, &name::ORIGIN_PARTITION)?),
            offset: copies::origin_offset(copy)?,
        };
        Some(Self { reference, origin })
    }
}

impl<'a> Evidence<'a> {
    const fn new(policy: &'a Policy) -> Self {
        Self {
            policy,
            cases: BTreeMap::new(),
            read_again: BTreeSet::new(),
            edits: BTreeSet::new(),
            edited: BTreeSet::new(),
            trails: BTreeMap::new(),
        }
    }

    fn add_step(&mut self, step: Step) {
        let story = step.story();
        let Step { id, case, .. } = step;
        if story.note.is_some_and(|note| note.starts_with(EDIT_NOTE))
            && let Some(edit) = case.replay()
        {
            self.edits.insert((id.clone(), edit.to_owned()));
            self.edited.insert((id.origin.clone(), second(case.born)));
        }
        if story.by.as_deref() == Some(FAILOVER_REASON) && case.state == State::Duplicate {
            self.read_again.insert(id.clone());
        }
        let known = self.cases.get(&id);
        if known.is_none_or(|known| known.version < case.version) {
            self.cases.insert(id, case);
        }
    }

    /// Takes a record of the replay topic.
    fn add_request(&mut self, task: Partition, copy: Record) {
        match parsed(&copy, &name::ERRAND) {
            Some(ReplayKind::Cancel(_)) => self.add_withdrawal(task, Cause::Cancelled, copy),
            Some(ReplayKind::Edit) => {
                if let Some(case) = parsed::<CaseId>(&copy, &name::CASE)
                    && let Some(trail) = self.trail(task, &copy)
                {
                    let edited = (case.origin.clone(), second(trail.born));
                    trail.edits.push((case, copy));
                    self.edited.insert(edited);
                }
            }
            Some(ReplayKind::Replay | ReplayKind::Import | ReplayKind::Expedite) | None => {}
        }
    }

    /// The end of a replay or a resend decides nothing about the source record.
    fn add_withdrawal(&mut self, task: Partition, cause: Cause, copy: Record) {
        if !copies::is_replay(&copy)
            && let Some(trail) = self.trail(task, &copy)
        {
            trail.withdrawal = Some((cause, copy));
        }
    }

    fn add_letter(&mut self, task: Partition, letter: Record) {
        let Some(case) = parsed::<CaseId>(&letter, &name::CASE) else {
            return;
        };
        let born = copies::origin_timestamp(&letter);
        let name = RecordName::of(self.policy, &letter);
        let matters = born.is_some_and(|born| self.is_edited(&case.origin, born))
            || self.is_withheld(&case, &letter)
            || name.is_some_and(|name| self.trails.contains_key(&name));
        if matters && let Some(trail) = self.trail(task, &letter) {
            trail.letter = Some((case, letter));
        }
    }

    /// The trail of a copy's record, with what the copy shows of the original.
    fn trail(&mut self, task: Partition, copy: &Record) -> Option<&mut Trail> {
        let name = RecordName::of(self.policy, copy)?;
        let born = copies::origin_timestamp(copy)?;
        let may_be_edited = copies::is_replay(copy)
            && (self.is_edited(&name.origin, born)
                || parsed(copy, &name::ERRAND) == Some(ReplayKind::Edit));
        let content = (!may_be_edited).then(|| copies::content(self.policy, copy, born));
        let trail = self.trails.entry(name).or_insert_with(|| Trail {
            task,
            born,
            id: text(copy, &name::EVENT_ID).map(|id| Id::of(id.as_bytes())),
            original: None,
            letter: None,
            edits: Vec::new(),
            withdrawal: None,
        });
        trail.original = trail.original.or(content);
        Some(trail)
    }

    fn is_edited(&self, origin: &Origin, born: Timestamp) -> bool {
        self.edited.contains(&(origin.clone(), second(born)))
    }

    fn is_closed_by_operator(&self, id: &CaseId) -> bool {
        let is_closed = |case: &Case| case.state.is_closed() && case.replay().is_none();
        self.cases.get(id).is_some_and(is_closed) && !self.read_again.contains(id)
    }

    fn is_withheld(&self, id: &CaseId, letter: &Record) -> bool {
        let is_withdrawn = matches!(
            parsed(letter, &name::REASON),
            Some(Reason::Cancelled | Reason::PredecessorDead)
        );
        let case = self.cases.get(id);
        self.is_closed_by_operator(id)
            || is_withdrawn && case.is_none_or(|case| case.state.awaits_person())
    }

    fn into_decisions(self) -> Decisions {
        let mut decisions = Decisions::default();
        for (name, trail) in &self.trails {
            if let Some(kind) = self.judge(&name.origin, trail) {
                decisions.times.insert(trail.born);
                let near = decisions.all.entry(name.reference).or_default();
                near.push(Decision {
                    name: name.clone(),
                    id: trail.id,
                    original: trail.original,
                    kind,
                    correction: None,
                });
            }
        }
        decisions
    }

    /// `None` if the source record may be sent again.
    fn judge(&self, origin: &Origin, trail: &Trail) -> Option<Kind> {
        if self.is_edited(origin, trail.born)
            && let Some(id) = self.last_case(trail)
        {
            return self.judge_edited(id, trail);
        }
        match &trail.letter {
            Some((id, letter)) => self.is_withheld(id, letter).then_some(Kind::Withheld),
            None => {
                let (cause, copy) = trail.withdrawal.as_ref()?;
                Some(Kind::Requested(trail.import(copy, *cause)))
            }
        }
    }

    /// A failed replay opens the next case, whose dead letter the mirror may lack.
    fn last_case<'b>(&'b self, trail: &'b Trail) -> Option<&'b CaseId> {
        let copies = trail.letter.iter().chain(&trail.edits);
        let known = copies.map(|(id, _)| id).max()?;
        let later = self.cases.range(known..);
        let of_record = later
            .take_while(|(id, _)| id.origin == known.origin)
            .filter(|(_, case)| second(case.born) == second(trail.born));
        Some(of_record.last().map_or(known, |(id, _)| id))
    }

    fn judge_edited(&self, id: &CaseId, trail: &Trail) -> Option<Kind> {
        if self.is_closed_by_operator(id) {
            return Some(Kind::Withheld);
        }
        let case = self.cases.get(id);
        let is_recovered = case.is_some_and(|case| case.state == State::Recovered);
        let replay = case.and_then(Case::replay);
        // Of a recovered case's edits, only the one that has recovered it was sent.
        let edit = trail.edits.iter().rfind(|(of, copy)| {
            of == id && (!is_recovered || text(copy, &name::REPLAY_ID) == replay)
        });
        let has_edit = edit.is_some()
            || replay.is_some_and(|replay| self.edits.contains(&(id.clone(), replay.to_owned())));
        let letter = trail.letter.as_ref();
        let is_original = |copy: &Record| copies::content_of(self.policy, copy) == trail.original;
        let sent = match letter {
            _ if has_edit => edit,
            Some((of, _)) if of == id => letter,
            Some(_) | None => trail.edits.last(),
        };
        let stand_in = match sent {
            Some((_, copy)) if is_recovered && is_original(copy) => return None,
            Some((_, copy)) if !is_original(copy) => trail.import(copy, Cause::Corrected),
            Some(_) | None => trail.import(&letter.or(trail.edits.last())?.1, Cause::EditLost),
        };
        Some(if is_recovered {
            Kind::Corrected(stand_in)
        } else if letter.is_none() {
            Kind::Requested(stand_in)
        } else {
            let is_unresolved = case.is_none_or(|case| !case.state.is_finished());
            let outdated = (has_edit && is_unresolved).then(|| id.clone());
            Kind::Edited { stand_in, outdated }
        })
    }
}

impl Trail {
    fn import(&self, copy: &Record, cause: Cause) -> Import {
        Import {
            task: self.task,
            copy: copy.clone(),
            cause,
        }
    }
}

/// After its first change, a case has the timestamp of its record only to the second.
const fn second(timestamp: Timestamp) -> i64 {
    timestamp.as_millis().div_euclid(1_000)
}

#[cfg(test)]
mod tests;
