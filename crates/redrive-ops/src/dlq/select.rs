//! Finds dead letters, either all in order or the newest first.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::filter::{Filter, FilterArgs};
use crate::dlq::payload_ref::PayloadRefChecker;
use crate::dlq::record_reader::RecordReader;
use crate::dlq::tails::{Marker, Overtaken};
use crate::error::DlqError;
use crate::ranges;
use redrive_core::failure::foreign::ForeignSystem;
use redrive_core::operator::case::{Case, CaseId, State, Step};
use redrive_core::record::position::{OffsetRange, Origin, Partition, TopicName};
use redrive_core::time::Timestamp;
use redrive_telemetry::meter::Meter;

mod changes;
mod deleted;
mod duplicates;
mod history;
mod named;
mod page;
pub(super) mod stopping;

use changes::CaseChanges;
use duplicates::SeenCases;
use history::History;
pub(super) use named::NamedCases;
pub use page::{Cursor, Page};

/// Partitions are read together while their cases have at most this many entries (30 MB).
const STEPS_AT_ONCE: u64 = 400_000;

/// The topic to read dead letters from.
#[derive(Clone, Debug, Default)]
pub enum DlqSource {
    /// The pipeline's own dead letter topic.
    #[default]
    Own,
    /// Another system's topic. The system is detected from the headers if it is not given. These
    /// dead letters have no cases.
    Foreign(TopicName, Option<ForeignSystem>),
}

/// What is left of one case.
pub(super) struct FoundCase {
    /// Its id in full.
    pub(super) ids: BTreeSet<CaseId>,
    /// Includes the other cases of its origin. Each step has the partition of its dead letter.
    pub(super) history: Vec<(Partition, Step)>,
    pub(super) letter: Option<DeadLetter>,
}

/// What completes a dead letter, besides its case.
struct Lookups<'a> {
    payload_refs: PayloadRefChecker<'a>,
    marker: Option<Marker<'a>>,
}

/// Reads dead letters together with their cases. It writes nothing.
#[derive(Clone, Copy, Debug)]
pub struct CaseReader<'a> {
    pub(super) client: &'a PipelineClient,
    source: &'a DlqSource,
    /// Whether a scan finds out which cases are overtaken, even if its filter does not ask.
    shows_overtaken: bool,
}

impl<'a> CaseReader<'a> {
    /// Reads the pipeline's own dead letters.
    pub const fn new(client: &'a PipelineClient) -> Self {
        Self::of(client, &DlqSource::Own)
    }

    pub const fn of(client: &'a PipelineClient, source: &'a DlqSource) -> Self {
        Self {
            client,
            source,
            shows_overtaken: false,
        }
    }

    pub(super) const fn with_overtaken(self) -> Self {
        Self {
            shows_overtaken: true,
            ..self
        }
    }

    /// Sets [`DeadLetter::overtaken`]. It reads the state of only the tasks with unfinished cases.
    pub(super) fn mark_overtaken(&self, letters: &mut [DeadLetter]) {
        let awaiting = letters.iter().filter(|letter| letter.awaits_replay());
        if self.is_own()
            && let Some(mut marker) = Marker::read_for(self.client, awaiting)
        {
            letters.iter_mut().for_each(|letter| marker.mark(letter));
        }
    }

    /// What a scan of these ranges looks up besides the cases.
    fn lookups(&self, ranges: &[OffsetRange], filter: &Filter) -> Lookups<'a> {
        let filled = ranges.iter().filter(|range| length(range) > 0);
        Lookups {
            payload_refs: PayloadRefChecker::new(self.client),
            marker: if self.is_own() && (self.shows_overtaken || filter.needs_overtaken()) {
                let tasks = BTreeSet::from_iter(filled.map(|range| range.partition));
                Marker::read(self.client, &Vec::from_iter(tasks))
            } else {
                None
            },
        }
    }

    /// Whether its dead letters have cases.
    pub(super) const fn is_own(&self) -> bool {
        matches!(self.source, DlqSource::Own)
    }

    /// Calls `each` once for every matching case, in offset order within a task.
    pub fn scan(
        &self,
        filter: &Filter,
        each: impl FnMut(DeadLetter) -> ControlFlow<()>,
    ) -> Result<(), DlqError> {
        self.scan_in(self.candidate_ranges(filter)?, filter, each)
    }

    /// Whether the pipeline has any of these cases, in any state.
    pub fn has_any(&self, cases: &[String]) -> Result<bool, DlqError> {
        for case in cases {
            let found = self.find(case, &FilterArgs::default())?;
            let has_step = |(_, step): &(Partition, Step)| found.ids.contains(&step.id);
            if found.letter.is_some() || found.history.iter().any(has_step) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Looks up one case. `choice` selects one of several with this id.
    pub(super) fn find(&self, id: &str, choice: &FilterArgs) -> Result<FoundCase, DlqError> {
        let terms = FilterArgs {
            cases: vec![id.to_owned()],
            ..choice.clone()
        };
        let filter = self
            .with_case_numbers(&terms)?
            .read(&[], self.client.now())?;
        let history = self.history(&filter.cases)?;
        let ranges = self.candidate_ranges_with(&filter, &history)?;
        let has_one_task = history
            .iter()
            .map(|(task, _)| task)
            .collect::<BTreeSet<_>>()
            .len()
            < 2;
        let mut found = None;
        let mut named = NamedCases::default();
        self.scan_in(ranges, &filter, |letter| {
            named.add(&filter, letter.task, &letter.id);
            found.get_or_insert(letter);
            if has_one_task {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        named.check()?;
        Ok(FoundCase {
            ids: filter.cases,
            history,
            letter: found,
        })
    }

    /// The same terms with full case ids: a source record like `orders/3/17` stands for its only
    /// case.
    pub fn with_case_numbers(&self, terms: &FilterArgs) -> Result<FilterArgs, DlqError> {
        let first = |text: &String| {
            Some(CaseId {
                origin: Origin::read(text)?,
                number: 1,
            })
        };
        let short: Vec<CaseId> = terms.cases.iter().filter_map(first).collect();
        let steps = self.history(&short)?;
        let full = |text: &String| {
            let Some(first) = first(text) else {
                return Ok(text.clone());
            };
            let ids = steps
                .iter()
                .map(|(_, step)| &step.id)
                .filter(|id| id.origin == first.origin);
            let ids: Vec<String> = ids
                .collect::<BTreeSet<_>>()
                .into_iter()
                .map(CaseId::to_string)
                .collect();
            match ids.as_slice() {
                [] => Ok(first.to_string()),
                [only] => Ok(only.clone()),
                _ => Err(DlqError::Input(format!(
                    "`{text}` has {} cases\nhint: name one of `{}`",
                    ids.len(),
                    ids.join("`, `")
                ))),
            }
        };
        Ok(FilterArgs {
            cases: terms.cases.iter().map(full).collect::<Result<_, _>>()?,
            ..terms.clone()
        })
    }

    /// [`Self::without_evidence`], if the filter includes `evidence-lost`.
    pub(super) fn lost_cases(
        &self,
        filter: &Filter,
    ) -> Result<Vec<(Partition, CaseId, Case)>, DlqError> {
        if self.is_own() && filter.states.contains(&State::EvidenceLost) {
            self.without_evidence(filter)
        } else {
            Ok(Vec::new())
        }
    }

    /// The matching cases whose dead letters are deleted, with their tasks.
    pub(crate) fn without_evidence(
        &self,
        filter: &Filter,
    ) -> Result<Vec<(Partition, CaseId, Case)>, DlqError> {
        let mut lost = deleted::cases(self, filter)?;
        let mut stopping = stopping::without_letter(self, filter)?;
        let known = BTreeSet::from_iter(lost.iter().map(|(task, id, _)| (task, id)));
        stopping
            .retain(|(task, id, case)| case.state.awaits_person() && !known.contains(&(task, id)));
        lost.append(&mut stopping);
        Ok(lost)
    }

    /// As [`Self::scan`], in these ranges.
    pub(super) fn scan_in(
        &self,
        mut ranges: Vec<OffsetRange>,
        filter: &Filter,
        mut each: impl FnMut(DeadLetter) -> ControlFlow<()>,
    ) -> Result<(), DlqError> {
        ranges.retain(|range| length(range) > 0);
        let cases = ranges::since(&self.client.logs, self.case_ranges()?, filter.since)?;
        let cases: BTreeMap<Partition, OffsetRange> = cases
            .into_iter()
            .map(|range| (range.partition, range))
            .collect();
        let mut rest = ranges.as_slice();
        let mut flow = ControlFlow::Continue(());
        let mut lookups = self.lookups(&ranges, filter);
        let total: u64 = ranges.iter().map(length).sum();
        let meter = Meter::start(total, "offsets of the dead letter topic");
        let mut next =
            BTreeMap::from_iter(ranges.iter().map(|range| (range.partition, range.from)));
        let mut read = 0;
        while !rest.is_empty() && flow.is_continue() {
            let mut steps = 0;
            let fits = |range: &&OffsetRange| {
                steps += cases.get(&range.partition).map_or(0, length);
                steps <= STEPS_AT_ONCE
            };
            let (together, later) = rest.split_at(rest.iter().take_while(fits).count().max(1));
            let mut changed = CaseChanges::default();
            let mut seen = SeenCases::default();
            let of_them: Vec<OffsetRange> = together
                .iter()
                .filter_map(|range| cases.get(&range.partition).cloned())
                .collect();
            self.client
                .logs
                .read_all(&of_them, |task, record| changed.take(task, &record))?;
            if changed.has_moves() {
                let others = cases.values().filter(|range| !of_them.contains(range));
                let others = Vec::from_iter(others.cloned());
                self.client
                    .logs
                    .read_all(&others, |task, record| changed.take_moved(task, &record))?;
            }
            self.letters(together, |letter| {
                let end = letter.place.offset.next();
                read += end.since(next.insert(letter.place.partition, end).unwrap_or(end));
                meter.set(read);
                if RecordReader::new(self.client).matches_record(filter, &letter)
                    && let Some(letter) =
                        self.with_matching_case(&changed, letter, filter, &mut lookups)
                    && seen.insert(self.source, &letter).is_none()
                {
                    flow = each(letter);
                }
                flow
            })?;
            rest = later;
        }
        Ok(())
    }

    /// The offset ranges that can contain matching dead letters.
    pub(super) fn candidate_ranges(&self, filter: &Filter) -> Result<Vec<OffsetRange>, DlqError> {
        self.candidate_ranges_with(filter, &self.history(&filter.cases)?)
    }

    /// Like [`Self::candidate_ranges`], for callers that have already read the history.
    fn candidate_ranges_with(
        &self,
        filter: &Filter,
        history: &[(Partition, Step)],
    ) -> Result<Vec<OffsetRange>, DlqError> {
        let topic = match self.source {
            DlqSource::Own => &self.client.pipeline.dead_letter.name,
            DlqSource::Foreign(topic, _) => topic,
        };
        let logs = &self.client.logs;
        let mut ranges = ranges::since(logs, logs.ranges(topic)?, filter.since)?;
        if history.is_empty() {
            return Ok(ranges);
        }
        let mut opened: BTreeMap<Partition, Timestamp> = BTreeMap::new();
        let mut unknown = filter.cases.clone();
        for (task, step) in history {
            // Only the first step has the write time of the dead letter.
            if step.case.version == 1 && filter.cases.contains(&step.id) {
                unknown.remove(&step.id);
                keep_oldest(&mut opened, *task, step.case.opened);
            }
        }
        let lacks_first_step = |(task, step): &(Partition, Step)| {
            filter.cases.contains(&step.id) && !opened.contains_key(task)
        };
        if !unknown.is_empty() || history.iter().any(lacks_first_step) {
            return Ok(ranges);
        }
        ranges.retain(|range| opened.contains_key(&range.partition));
        Ok(self.client.logs.since(ranges, |task| {
            opened
                .get(&task)
                .copied()
                .unwrap_or(Timestamp::from_millis(0))
        })?)
    }

    /// The steps of all cases that share an origin with these, in order and with the partitions of their
    /// dead letters.
    pub(crate) fn history<'c>(
        &self,
        cases: impl IntoIterator<Item = &'c CaseId>,
    ) -> Result<Vec<(Partition, Step)>, DlqError> {
        Ok(self.read_history(cases)?.into_steps())
    }

    fn read_history<'c>(
        &self,
        cases: impl IntoIterator<Item = &'c CaseId>,
    ) -> Result<History, DlqError> {
        let cases = BTreeSet::from_iter(cases);
        let mut history = History::default();
        if cases.is_empty() {
            return Ok(history);
        }
        let origins: BTreeSet<_> = cases.iter().map(|id| &id.origin).collect();
        // A case is in the partition of its record, unless it was imported or has moved. With `sources`, an
        // origin says nothing about the task, and several tasks can have it.
        let has_sources = self.client.pipeline.policy.sources.is_some();
        let is_likely = |range: &OffsetRange| {
            has_sources
                || origins
                    .iter()
                    .any(|origin| origin.partition == range.partition)
        };
        let (likely, others): (Vec<_>, Vec<_>) =
            self.case_ranges()?.into_iter().partition(is_likely);
        for ranges in [likely, others] {
            self.client.logs.read_all(&ranges, |task, record| {
                history.take(task, &record, |id| origins.contains(&id.origin));
            })?;
            if history.is_complete(&cases) {
                break;
            }
        }
        Ok(history)
    }

    pub(crate) fn steps(
        &self,
        ranges: &[OffsetRange],
        mut each: impl FnMut(Partition, Step),
    ) -> Result<(), DlqError> {
        Ok(self.client.logs.read_all(ranges, |task, record| {
            if let Some(key) = record.key
                && let Some(step) = Step::read(&key, record.value.as_ref())
            {
                each(task, step);
            }
        })?)
    }

    /// Fetch these after the dead letter ranges, so that they cover the case of every dead letter.
    pub(crate) fn case_ranges(&self) -> Result<Vec<OffsetRange>, DlqError> {
        Ok(if self.is_own() {
            self.client.logs.ranges(&self.client.pipeline.cases.name)?
        } else {
            Vec::new()
        })
    }

    /// The end offsets of the cases topic, by task. Receipts for records sent later begin there.
    pub(crate) fn case_ends(&self) -> Result<Vec<i64>, DlqError> {
        Ok(self.case_ranges()?.iter().map(|range| range.to.0).collect())
    }

    fn letters(
        &self,
        ranges: &[OffsetRange],
        mut each: impl FnMut(DeadLetter) -> ControlFlow<()>,
    ) -> Result<(), DlqError> {
        Ok(self.client.logs.read(ranges, |partition, record| {
            each(match self.source {
                DlqSource::Own => {
                    let pipeline = &self.client.pipeline;
                    let letter = DeadLetter::new(&pipeline.dead_letter.name, partition, record);
                    match pipeline.policy.consumer {
                        Some(_) => letter.with_time_of_report(),
                        None => letter,
                    }
                }
                DlqSource::Foreign(topic, system) => {
                    DeadLetter::foreign(topic, partition, record, *system)
                }
            })
        })?)
    }

    /// Attaches the case to a dead letter. `None` if the case does not match the filter.
    fn with_matching_case(
        &self,
        changed: &CaseChanges,
        mut letter: DeadLetter,
        filter: &Filter,
        lookups: &mut Lookups<'_>,
    ) -> Option<DeadLetter> {
        let task = letter.place.partition;
        let written = letter.record.timestamp;
        if let Some(home) = changed.task_of(&letter) {
            letter.move_to(home);
        }
        if let Some(case) = changed.case(&letter) {
            letter.update_case(case);
        }
        // A caller without access to the source topic can still list dead letters.
        letter.is_lost = letter.case.state.awaits_person()
            && lookups.payload_refs.is_gone(&letter).unwrap_or(false);
        if !filter.matches_case(&letter.case, letter.is_lost) {
            return None;
        }
        if self.is_own() && letter.awaits_replay() && letter.arrived_overtaken() {
            letter.overtaken = Some(Overtaken::Yes);
        }
        if let Some(marker) = &mut lookups.marker {
            marker.mark(&mut letter);
        }
        let policy = &self.client.pipeline.policy.dead_letters;
        if !filter.matches_overtaken(&letter, &policy.mask) {
            return None;
        }
        letter.has_max_replays = self.is_own() && letter.was_replayed(policy.max_replays);
        letter.is_history_lost = self.is_own()
            && letter.case.state.awaits_person()
            && match changed.oldest(task) {
                Some(oldest) => written < oldest,
                None => !self
                    .client
                    .logs
                    .is_hidden(&self.client.pipeline.cases.name, task),
            }
            && letter.is_from_worker();
        if letter.is_history_lost {
            self.client.read_warnings.note_history_lost(task, written);
        }
        Some(letter)
    }
}

pub(super) fn length(range: &OffsetRange) -> u64 {
    range.to.since(range.from)
}

/// Lowers the time of a task to `at`.
fn keep_oldest(times: &mut BTreeMap<Partition, Timestamp>, task: Partition, at: Timestamp) {
    let oldest = times.entry(task).or_insert(at);
    *oldest = at.min(*oldest);
}
