//! The details of one case, with the timeline of its record.

use std::collections::BTreeMap;

use serde::Serialize;
use utoipa::ToSchema;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::filter::{Filter, FilterArgs};
use crate::dlq::key_heads::{self, Head, KeyHeads};
use crate::dlq::record_reader::RecordReader;
use crate::dlq::replay::job::{Job, JobStore};
use crate::dlq::select::{CaseReader, FoundCase};
use crate::dlq::versions::Versions;
use crate::dlq::view::DeadLetterView;
use crate::error::DlqError;
use redrive_core::operator::case::{Case, CaseChangeInfo, CaseId, State, Step};
use redrive_core::operator::wording::Wording;
use redrive_core::record::class::Reason;
use redrive_core::record::headers::name;
use redrive_core::record::history::{Entry, History};
use redrive_core::record::position::Partition;
use redrive_core::redact::{Redacted, Redaction, Redactor};
use redrive_core::state::Stop;
use redrive_core::time::Timestamp;

#[derive(Debug, Serialize, ToSchema)]
pub struct CaseDetails {
    pub case: String,
    /// The state and its owner as text. `evidence-lost` if the case needs attention and its dead
    /// letter or referenced source record is deleted.
    pub state: String,
    pub claim_version: u32,
    /// `None` if retention has deleted it.
    pub letter: Option<DeadLetterView>,
    /// The applied version of the key, if the pipeline has a guard.
    pub applied_version: Option<i64>,
    /// A version above the applied one that may have taken effect. Older versions are stale.
    pub attempted_version: Option<i64>,
    /// Set if the case has stopped its key: the number of records that are held behind it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_behind: Option<usize>,
    /// `dead-letter.owner`.
    pub team: Option<String>,
    pub runbook: Option<String>,
    /// `dead-letter.allow-edit`.
    pub allows_edit: bool,
    /// Oldest first. Includes the other cases of the same origin.
    pub timeline: Vec<TimelineEntry>,
}

/// One timeline entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct TimelineEntry {
    /// Epoch milliseconds.
    pub at: i64,
    /// `source`, a tier, a topic, or a case.
    pub place: String,
    pub what: String,
    /// The error text, masked. Only a search has it, for a retry or a dead letter.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub detail: Option<Redacted>,
}

impl TimelineEntry {
    pub(crate) fn new(at: Timestamp, place: impl ToString, what: impl ToString) -> Self {
        Self {
            at: at.as_millis(),
            place: place.to_string(),
            what: what.to_string(),
            detail: None,
        }
    }
}

impl CaseReader<'_> {
    /// `choice` selects one of several cases with this id.
    pub fn case_details(
        &self,
        id: &str,
        choice: &FilterArgs,
        redaction: Redaction,
    ) -> Result<CaseDetails, DlqError> {
        let FoundCase {
            ids,
            history: mut steps,
            mut letter,
        } = self.find(id, choice)?;
        self.mark_overtaken(letter.as_mut_slice());
        if let Some(letter) = &letter {
            // Another task can have this id for a record of a recreated topic.
            steps.retain(|(task, step)| *task == letter.place.partition || step.id != letter.id);
        } else if !choice.is_empty() {
            return Err(DlqError::NotFound(format!(
                "no dead letter of case `{id}` matches the filter\nhint: redrive dlq ls '{id}'"
            )));
        }
        let stops = if self.is_own() {
            let task = letter.as_ref().map(|letter| letter.task);
            key_heads::stops(self.client, task, |stop| ids.contains(&stop.case))?
        } else {
            Vec::new()
        };
        let stop = stops.first();
        // A stop outlives the dead letter and the steps of its case.
        let forgotten = stop.map(|(_, stop)| (&stop.case, Case::open(stop.since, stop.since)));
        let last = steps
            .iter()
            .rev()
            .find(|(_, step)| ids.contains(&step.id))
            .map(|(_, step)| (&step.id, &step.case));
        let Some((id, case)) = letter
            .as_ref()
            .map(|letter| (&letter.id, &letter.case))
            .or(last)
            .or(forgotten.as_ref().map(|(id, case)| (*id, case)))
        else {
            return Err(DlqError::NotFound(format!(
                "there is no case `{id}`\nhint: redrive dlq ls --state any"
            )));
        };
        let is_lost =
            letter.as_ref().is_none_or(|letter| letter.is_lost) && case.state.awaits_person();
        let what = if letter.is_some() || last.is_some() {
            "written to the source"
        } else {
            "stopped its key"
        };
        let first = TimelineEntry::new(case.born, &id.origin, what);
        let timeline = self.case_timeline(first, letter.as_ref(), &steps, redaction)?;
        let line = letter
            .as_ref()
            .map(|letter| RecordReader::new(self.client).view(letter, redaction));
        // The key's versions are hidden if the version of the record is masked.
        let is_shown = line.as_ref().is_some_and(|line| line.version.is_some());
        let mut versions = Versions::empty(self.client);
        let keyed = match &letter {
            Some(letter) if is_shown => versions.key_of(letter).map(|(key, _)| (key, letter.task)),
            Some(_) | None => None,
        };
        if let Some((key, _)) = &keyed {
            versions = Versions::read_keys(self.client, |other| other == &key[..])?;
        }
        let (applied, attempted) = keyed.map_or((None, None), |(key, task)| {
            (versions.applied(&key, task), versions.attempted(&key, task))
        });
        let policy = &self.client.pipeline.policy.dead_letters;
        Ok(CaseDetails {
            case: id.to_string(),
            state: if is_lost {
                State::EvidenceLost.to_string()
            } else {
                self.client.wording().describe(case, self.client.now())
            },
            claim_version: case.version,
            applied_version: applied.map(|(_, entry)| entry.version.0),
            attempted_version: attempted.map(|version| version.0),
            held_behind: self.held_behind(stop)?,
            letter: line,
            team: policy.owner.clone(),
            runbook: policy.runbook.clone(),
            allows_edit: policy.allow_edit,
            timeline,
        })
    }

    fn held_behind(&self, stop: Option<&(Partition, Stop)>) -> Result<Option<usize>, DlqError> {
        let Some((task, stop)) = stop else {
            return Ok(None);
        };
        let head = Head::Case(*task, stop.case.clone());
        let heads = KeyHeads::behind(self.client, &[head.clone()].into())?;
        Ok(heads.backlog(&head).map(|backlog| backlog.records))
    }

    /// `first`, and then the failures of the dead letter and the steps, by time.
    fn case_timeline(
        &self,
        first: TimelineEntry,
        letter: Option<&DeadLetter>,
        steps: &[(Partition, Step)],
        redaction: Redaction,
    ) -> Result<Vec<TimelineEntry>, DlqError> {
        let mut timeline = Vec::from_iter(letter.into_iter().flat_map(failures));
        let mask = &self.client.pipeline.policy.dead_letters.mask;
        let redactor = match letter {
            Some(letter) => RecordReader::new(self.client).redactor(letter, redaction),
            None => Redactor::without_record(mask, redaction),
        };
        let steps = steps.iter().map(|(_, step)| step);
        let writer = StepWriter::new(self.client, steps.clone())?;
        timeline.extend(steps.map(|step| writer.entry(step, &redactor)));
        timeline.sort_by_key(|entry| entry.at);
        // The source timestamp is arbitrary, so that entry is not sorted.
        timeline.insert(0, first);
        Ok(timeline)
    }

    /// The matching cases whose dead letters are deleted, newest first. Empty unless the filter
    /// includes `evidence-lost`.
    pub fn lost_views(&self, filter: &Filter) -> Result<Vec<DeadLetterView>, DlqError> {
        let lost = self.lost_cases(filter)?;
        let line = |(_, id, case): (_, CaseId, Case)| DeadLetterView {
            case: id.to_string(),
            state: State::EvidenceLost.as_str().to_owned(),
            claim_version: case.version,
            at: case.opened.as_millis(),
            source_topic: id.origin.topic.to_string(),
            ..DeadLetterView::default()
        };
        let mut lines: Vec<DeadLetterView> = lost.into_iter().map(line).collect();
        lines.sort_by_key(|line| std::cmp::Reverse(line.at));
        Ok(lines)
    }
}

/// Converts case steps to timeline entries.
pub(crate) struct StepWriter {
    /// By id. A replay step names the operator who started the job.
    jobs: BTreeMap<String, Job>,
    wording: Wording,
}

impl StepWriter {
    /// Reads the replay jobs if one of `steps` needs them.
    pub(crate) fn new<'s>(
        client: &PipelineClient,
        mut steps: impl Iterator<Item = &'s Step>,
    ) -> Result<Self, DlqError> {
        let jobs = if steps.any(|step| step.case.replay().is_some()) {
            JobStore::new(client).jobs()?
        } else {
            Vec::new()
        };
        let by_id = |job: Job| (job.id.clone(), job);
        Ok(Self {
            jobs: jobs.into_iter().map(by_id).collect(),
            wording: client.wording(),
        })
    }

    /// `redactor` is that of the record of the case.
    pub(crate) fn entry(&self, step: &Step, redactor: &Redactor) -> TimelineEntry {
        let story = step.story();
        let note = shown_note(&story, redactor);
        let CaseChangeInfo {
            what, by, ticket, ..
        } = story;
        let case = &step.case;
        let job = case.replay().and_then(|id| self.jobs.get(id));
        let by = by
            .or(job.map(|job| job.by.clone()))
            .map(|by| format!(" by {by}"))
            .unwrap_or_default();
        let ticket = ticket
            .or(job.and_then(|job| job.ticket.clone()))
            .map(|ticket| format!(" ({})", redactor.ticket(&ticket)))
            .unwrap_or_default();
        let replay = case.replay().map(|id| format!(" {id}")).unwrap_or_default();
        let note = note.map(|note| format!(": {note}")).unwrap_or_default();
        let state = self.wording.shown(case.state.as_str());
        let closed = if case.state.is_closed() {
            "closed as "
        } else {
            ""
        };
        let what = format!("{what}{replay}{by}{ticket} → {closed}{state}{note}");
        TimelineEntry::new(case.changed, format!("case #{}", step.id.number), what)
    }
}

/// The note of a step with the masks applied. It may be older than the mask. A worker's own notes
/// have no author.
pub(crate) fn shown_note(story: &CaseChangeInfo, redactor: &Redactor) -> Option<Redacted> {
    let note = story.note.as_deref()?;
    Some(if story.by.is_some() {
        redactor.note(note)
    } else {
        redactor.detail(note)
    })
}

/// The failures since the last replay, from the history header.
fn failures(letter: &DeadLetter) -> Vec<TimelineEntry> {
    let history: History = letter.parsed(&name::HISTORY).unwrap_or_default();
    let entry = |Entry {
                     lane,
                     verdict,
                     count,
                     first,
                     last,
                 }: &Entry| {
        let times = if *count > 1 {
            format!(" {count} times, until {}", last.to_rfc3339())
        } else {
            String::new()
        };
        let what = if verdict.reason == Reason::Cancelled {
            "cancelled while it waited".to_owned()
        } else {
            format!("failed{times}: {} {}", verdict.class, verdict.reason)
        };
        TimelineEntry::new(*first, lane, what)
    };
    history.entries().iter().map(entry).collect()
}
