//! Lists, expedites and cancels records that wait in retry tiers, and those that are deferred.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::ControlFlow;

use self::source::DeferredSource;
use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::filter::{Filter, FilterArgs};
use crate::dlq::key_heads::{Head, KeyHeads};
use crate::dlq::record_reader::RecordReader;
use crate::dlq::view::DeadLetterView;
use crate::error::DlqError;
use crate::record::origin_of;
use crate::request::{Backlog, BacklogFate, PrepareError, PreparedRequest, ReleasedKeys};
use redrive_core::config::tenant::Tenant;
use redrive_core::operator::control::Command;
use redrive_core::record::headers::{job, name};
use redrive_core::record::position::{Offset, OffsetRange, Origin, Partition, TopicName};
use redrive_core::redact::{Redacted, Redaction, Redactor};
use redrive_core::state::Withdrawn;
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::deferred::{DEFERRED_LANE, SOURCE_LANE, Section};
use redrive_core::time::Timestamp;
use redrive_topology::model::Tier;

mod due;
mod moved;
mod source;
mod stored;

/// A record that has no fate yet. Displays as `retry.10m/3/17`, `deferred/3/17` or `source/3/17`.
#[derive(Clone, Debug)]
pub struct PendingRetry {
    /// The label of its tier and its offset there, [`DEFERRED_LANE`] and its number among the stored
    /// records, or [`SOURCE_LANE`] and its offset in the source.
    name: Origin,
    kind: PendingKind,
    /// The earliest time of the next attempt.
    pub due: Timestamp,
    pub letter: DeadLetter,
}

impl PendingRetry {
    /// Unlike its name, it stays the same when the record enters a tier again.
    pub fn id(&self) -> String {
        self.letter.record_id()
    }

    /// Whether expediting it changes anything. A deferred record is due already.
    pub fn can_be_expedited(&self) -> bool {
        self.kind == PendingKind::InTier
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PendingKind {
    InTier,
    Deferred,
    /// It is listed as deferred, but compaction has removed it from the source.
    Compacted,
}

/// An operator action on a pending record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PendingAction {
    Expedite,
    Cancel,
}

/// Selects pending records, by the conditions of a dead letter filter that apply to them.
#[derive(Clone, Debug, Default)]
pub struct PendingSelection {
    /// Its `cases` are the names of pending records.
    pub terms: FilterArgs,
    pub lane: Option<String>,
}

impl PendingSelection {
    /// Checks that the selection may be expedited or cancelled. `all` allows an empty one.
    pub fn check_for_change(&self, all: bool) -> Result<(), PrepareError> {
        if self.terms.is_empty() && self.lane.is_none() && !all {
            return Err(PrepareError::NoFilter);
        }
        Ok(())
    }

    /// Whether it includes deferred source records, in a list or for an `action`. A change must
    /// name them or their lane.
    fn takes_source(&self, action: Option<PendingAction>) -> bool {
        let is_named = |name: &String| {
            Origin::read(name).is_some_and(|name| name.topic.as_str() == SOURCE_LANE)
        };
        let has_name = self.terms.cases.iter().any(is_named);
        let has_ids = !self.terms.records.is_empty() && action != Some(PendingAction::Expedite);
        let is_asked_for = match self.lane.as_deref() {
            // They are due already.
            Some(DEFERRED_LANE) => has_name || action != Some(PendingAction::Expedite),
            Some(lane) => lane == SOURCE_LANE,
            None => has_name || has_ids || action.is_none() && self.terms.tenant.is_some(),
        };
        is_asked_for && (has_name || self.terms.cases.is_empty())
    }

    /// The selection as unquoted command-line arguments.
    pub fn words(&self, redactor: &Redactor) -> Vec<Redacted> {
        let lane = self.lane.iter().map(|lane| redactor.argument("lane", lane));
        self.terms.words(redactor).into_iter().chain(lane).collect()
    }

    /// Whether it has no other condition than the names of records.
    pub fn has_only_names(&self) -> bool {
        let conditions = self.terms.conditions();
        self.lane.is_none() && conditions.len() == self.terms.cases.len()
    }
}

/// The records that an action selects.
#[derive(Debug)]
pub struct SelectedNames {
    /// Their current names, in the order of their requests.
    pub waiting: Vec<Origin>,
    /// The names in the selection that lead to no selected record.
    pub unmatched: Vec<Origin>,
    /// The names whose cancel releases a key, each with the records behind it.
    pub releasing: BTreeMap<Origin, Backlog>,
}

impl SelectedNames {
    /// The keys that a cancel of all of them releases.
    pub fn released_keys(&self) -> Option<ReleasedKeys> {
        ReleasedKeys::of(self.releasing.values().map(|backlog| backlog.records))
    }
}

/// Reads the records that wait in retry tiers or in the source. It writes nothing.
#[derive(Clone, Copy, Debug)]
pub struct PendingRecords<'a> {
    client: &'a PipelineClient,
}

/// A part of the selected records, earliest due time first.
pub(crate) struct PendingPage {
    pub(crate) records: Vec<PendingRetry>,
    pub(crate) total: usize,
    /// The number of records after this page.
    pub(crate) more: usize,
}

impl<'a> PendingRecords<'a> {
    pub const fn new(client: &'a PipelineClient) -> Self {
        Self { client }
    }

    /// The `limit` selected records that are due first, and the number of all selected ones.
    pub fn first_pending(
        &self,
        selection: &PendingSelection,
        limit: usize,
    ) -> Result<(Vec<PendingRetry>, usize), DlqError> {
        let page = self.pending_after(selection, None, limit)?;
        Ok((page.records, page.total))
    }

    /// The first `limit` records that follow the one with this due time and name.
    pub(crate) fn pending_after(
        &self,
        selection: &PendingSelection,
        after: Option<&(Timestamp, Origin)>,
        limit: usize,
    ) -> Result<PendingPage, DlqError> {
        let mut first = BTreeMap::new();
        let mut total = 0_usize;
        let mut more = 0_usize;
        self.scan(selection, None, |pending| {
            total += 1;
            let position = (pending.due, pending.name.clone());
            if after.is_none_or(|after| position > *after) {
                first.insert((position, total), pending);
            }
            if first.len() > limit {
                first.pop_last();
                more += 1;
            }
        })?;
        Ok(PendingPage {
            records: first.into_values().collect(),
            total,
            more,
        })
    }

    /// The names of the selected records.
    pub fn names(
        &self,
        selection: &PendingSelection,
        action: PendingAction,
    ) -> Result<SelectedNames, DlqError> {
        let mut names = Vec::new();
        let is_source = |name: &Origin| name.topic.as_str() == SOURCE_LANE;
        let may_release =
            action == PendingAction::Cancel && self.client.pipeline.policy.order.parks();
        let mut candidates = Vec::new();
        let unmatched = self.scan(selection, Some(action), |pending| {
            if may_release && !is_source(&pending.name) {
                let heads = Head::of_pending(&pending.letter).into_iter();
                candidates.extend(heads.map(|head| (pending.name.clone(), head)));
            }
            names.push(pending.name);
        })?;
        // The keys are read after the records, so that none is missed.
        let wanted = candidates.iter().map(|(_, head)| head.clone()).collect();
        let heads = KeyHeads::behind(self.client, &wanted)?;
        let releasing = heads.by_last_record(candidates);
        // Tombstones are read apart from the other source records. A replay follows the order of the
        // dead letters, so that must be the order of the source.
        names.sort_by_key(|name| is_source(name).then_some(name.offset));
        Ok(SelectedNames {
            waiting: names,
            unmatched,
            releasing,
        })
    }

    /// The number of selected records that are deferred, and so cannot be expedited.
    pub fn already_due(&self, selection: &PendingSelection) -> Result<usize, DlqError> {
        let mut deferred = 0;
        self.scan(selection, None, |pending| {
            deferred += usize::from(!pending.can_be_expedited());
        })?;
        Ok(deferred)
    }

    /// The number of deferred source records that a list or a cancel takes only with
    /// [`DEFERRED_LANE`]. No record is read, so only the selection's tenant narrows it.
    pub fn unselected_source(
        &self,
        selection: &PendingSelection,
        action: Option<PendingAction>,
    ) -> Result<usize, DlqError> {
        let PendingSelection { terms, lane } = selection;
        if lane.is_some()
            || !terms.cases.is_empty()
            || !terms.records.is_empty()
            || action == Some(PendingAction::Expedite)
            || selection.takes_source(action)
        {
            return Ok(0);
        }
        let tenant = terms.tenant.as_deref().map(Tenant::from);
        Ok(DeferredSource::read(self.client, tenant.as_ref())?.count())
    }

    /// Renders a record. In place of a failure that a deferred one or an open job has not had, it says what it is.
    pub fn view(&self, pending: &PendingRetry, redaction: Redaction) -> DeadLetterView {
        let letter = &pending.letter;
        let mut view = RecordReader::new(self.client).view(letter, redaction);
        let reason = match pending.kind {
            _ if letter.text(&job::JOB).is_some() => "in progress",
            PendingKind::InTier => return view,
            PendingKind::Deferred if letter.text(&name::REASON).is_some() => return view,
            PendingKind::Deferred if letter.text(&name::REPLAY_ID).is_some() => "replay",
            PendingKind::Deferred => "deferred",
            PendingKind::Compacted => "compacted",
        };
        view.class = "none".to_owned();
        view.reason = reason.to_owned();
        view
    }

    /// Fails if `action` cannot give this fate to the records behind the selected ones.
    pub fn check_backlog(&self, action: PendingAction, fate: BacklogFate) -> Result<(), DlqError> {
        let why = match (fate, action) {
            (BacklogFate::Handled, _) => return Ok(()),
            (_, PendingAction::Expedite) => "only a cancel can dead-letter a backlog",
            _ if self.client.pipeline.policy.order.parks() => return Ok(()),
            _ => "with this `order`, no backlog waits behind a retry",
        };
        Err(DlqError::Input(format!(
            "{why}\nhint: leave the option out"
        )))
    }

    /// Whether later versions of a record's key keep waiting after this action.
    pub fn leaves_keys_blocked(&self, action: PendingAction) -> bool {
        action == PendingAction::Cancel && self.client.pipeline.policy.order.mode.is_contiguous()
    }

    /// Passes each selected record to `each` once. An earlier name of a record selects its current
    /// copy. Returns the names that select nothing.
    pub(crate) fn scan(
        &self,
        selection: &PendingSelection,
        action: Option<PendingAction>,
        mut each: impl FnMut(PendingRetry),
    ) -> Result<Vec<Origin>, DlqError> {
        let names = selection.terms.cases.iter();
        let named: BTreeSet<_> = names.filter_map(|name| Origin::read(name)).collect();
        let mut unmatched = named.clone();
        self.scan_current(selection, action, |pending| {
            unmatched.remove(&pending.name);
            each(pending);
            ControlFlow::Continue(())
        })?;
        if unmatched.is_empty() {
            return Ok(Vec::new());
        }
        let passed = &named - &unmatched;
        let mut moved = moved::MovedRecords::read(self.client, &self.tiers()?, &unmatched)?;
        if !moved.is_empty() {
            let mut unnamed = selection.clone();
            unnamed.terms.cases.clear();
            self.scan_current(&unnamed, action, |pending| {
                moved.offer(pending);
                ControlFlow::Continue(())
            })?;
        }
        for current in moved.resolve(&mut unmatched)? {
            if !passed.contains(&current.name) {
                each(current);
            }
        }
        Ok(unmatched.into_iter().collect())
    }

    /// Includes the removed tiers that still have a topic.
    fn tiers(&self) -> Result<Vec<Tier>, DlqError> {
        let removed = self.client.logs.removed_tiers()?;
        Ok([self.client.pipeline.tiers.clone(), removed].concat())
    }

    /// Like [`Self::scan`], but a name selects only the record that waits under it now. A break
    /// at a record of a tier ends the scan. The deferred records come last, and are read to their end.
    pub(crate) fn scan_current(
        &self,
        selection: &PendingSelection,
        action: Option<PendingAction>,
        mut each: impl FnMut(PendingRetry) -> ControlFlow<()>,
    ) -> Result<(), DlqError> {
        let PendingSelection { terms, lane } = selection;
        let of_case = [&terms.state, &terms.owner, &terms.replayed_by];
        if !terms.group.is_empty() || terms.overtaken || of_case.iter().any(|term| term.is_some()) {
            return Err(DlqError::Input(
                "a waiting record has no case\nhint: leave out --group, --state, --overtaken, --owner and --replayed-by"
                    .to_owned(),
            ));
        }
        let names = &terms.cases;
        let lane = lane.as_deref();
        let conditions = FilterArgs {
            cases: Vec::new(),
            ..terms.clone()
        };
        let filter = &conditions.read(&[], self.client.now())?;
        let named = |name: &String| {
            Origin::read(name).ok_or_else(|| {
                DlqError::Input(format!(
                    "`{name}` is not the name of a pending record, like `retry.10m/3/17`"
                ))
            })
        };
        let names: Vec<Origin> = names.iter().map(named).collect::<Result<_, _>>()?;
        let tiers = self.tiers()?;
        let asked = names.iter().map(|name| name.topic.as_str());
        check_lanes(lane.into_iter().chain(asked), &tiers)?;
        let withdrawn = self.withdrawn()?;
        for tier in tiers
            .iter()
            .filter(|tier| lane.is_none_or(|lane| lane == tier.label))
        {
            let flow = self.scan_tier(tier, (&names, filter), &withdrawn, &mut each)?;
            if flow.is_break() {
                return Ok(());
            }
        }
        self.scan_deferred(selection, action, (&names, filter), |pending| {
            let _ = each(pending);
        })
    }

    /// Passes the selected records that wait in one tier to `each`, until it breaks.
    fn scan_tier(
        &self,
        tier: &Tier,
        (names, filter): (&[Origin], &Filter),
        withdrawn: &BTreeMap<Partition, Withdrawn>,
        mut each: impl FnMut(PendingRetry) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, DlqError> {
        let topic = &tier.topic.name;
        let label = TopicName::new(&tier.label);
        let named = |task| {
            names
                .iter()
                .filter(move |name| name.topic.as_str() == tier.label && name.partition == task)
                .map(|name| name.offset)
        };
        let mut ranges = self.client.logs.ranges(topic)?;
        let partitions: Vec<_> = ranges.iter().map(|range| range.partition).collect();
        let committed = self.client.logs.progress(&tier.label, topic, &partitions)?;
        for range in &mut ranges {
            range.from = committed
                .get(&range.partition)
                .map_or(range.from, |progress| range.from.max(progress.next));
            if !names.is_empty() {
                narrow(range, named(range.partition));
            }
        }
        let mut flow = ControlFlow::Continue(());
        self.client.logs.read(&ranges, |task, record| {
            let offset = record.offset;
            let lane_due = record.timestamp.plus(tier.delay);
            if committed
                .get(&task)
                .is_some_and(|progress| progress.is_committed(offset))
            {
                return ControlFlow::Continue(());
            }
            let letter = DeadLetter::new(topic, task, record);
            let is_gone = withdrawn.get(&task).is_some_and(|notes| {
                notes.0.get(&(tier.label.clone(), offset)) == Some(&letter.id.origin)
            });
            if !is_gone
                && (names.is_empty() || named(task).any(|named| named == offset))
                && RecordReader::new(self.client).matches_record(filter, &letter)
            {
                let due = letter
                    .parsed(&name::DUE)
                    .map_or(lane_due, Timestamp::from_millis)
                    .max(lane_due);
                flow = each(PendingRetry {
                    name: origin_of(&label, task, &letter.record),
                    kind: PendingKind::InTier,
                    due,
                    letter,
                });
            }
            flow
        })?;
        Ok(flow)
    }

    /// `names` and `filter` are the parsed terms of the selection.
    fn scan_deferred(
        &self,
        selection: &PendingSelection,
        action: Option<PendingAction>,
        (names, filter): (&[Origin], &Filter),
        mut each: impl FnMut(PendingRetry),
    ) -> Result<(), DlqError> {
        let names = names
            .iter()
            .map(|name| (name.topic.as_str(), name.partition, name.offset));
        let names: BTreeSet<_> = names.collect();
        let is_named = |lane, task, at| names.is_empty() || names.contains(&(lane, task, at));
        let takes_source = selection.takes_source(action);
        let takes_stored = selection
            .lane
            .as_deref()
            .is_none_or(|lane| lane == DEFERRED_LANE)
            && (names.is_empty() || names.iter().any(|(lane, ..)| *lane == DEFERRED_LANE));
        let reader = RecordReader::new(self.client);
        if takes_stored || takes_source {
            let is_wanted = |task, position| match Section::of(position) {
                Section::Source => takes_source && is_named(SOURCE_LANE, task, position),
                Section::Front | Section::Back => {
                    takes_stored && is_named(DEFERRED_LANE, task, Section::number(position))
                }
            };
            stored::scan(self.client, is_wanted, |pending| {
                if reader.matches_record(filter, &pending.letter) {
                    each(pending);
                }
            })?;
        }
        if !takes_source {
            return Ok(());
        }
        let tenant = selection.terms.tenant.as_deref().map(Tenant::from);
        let is_wanted = |task, offset| is_named(SOURCE_LANE, task, offset);
        DeferredSource::read(self.client, tenant.as_ref())?.scan(is_wanted, |pending| {
            if reader.matches_apart_from_tenant(filter, &pending.letter) {
                each(pending);
            }
        })
    }

    /// The withdrawn records that their tiers have not passed yet. Reads only the tasks whose
    /// offset metadata may have any.
    fn withdrawn(&self) -> Result<BTreeMap<Partition, Withdrawn>, DlqError> {
        let ranges = state_ranges(self.client, |mark| mark.has_withdrawals)?;
        let mut notes: BTreeMap<Partition, Withdrawn> = BTreeMap::new();
        self.client.logs.read_all(&ranges, |task, record| {
            notes
                .entry(task)
                .or_default()
                .take(record.key.as_deref(), record.value.as_deref());
        })?;
        Ok(notes)
    }
}

impl PendingAction {
    /// The request for the record with this name.
    pub fn to_request(self, name: &Origin) -> PreparedRequest {
        let lane = name.topic.to_string();
        let offset = name.offset;
        let command = match self {
            Self::Expedite => Command::Expedite { lane, offset },
            Self::Cancel => Command::Cancel { lane, offset },
        };
        PreparedRequest {
            subject: name.to_string(),
            obstacle: None,
            releases: None,
            is_maybe_overtaken: false,
            task: name.partition,
            command,
            then: None,
        }
    }
}

impl fmt::Display for PendingRetry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name.fmt(f)
    }
}

/// The partitions of the state topic whose tasks have no commit mark, or one that `is_wanted`.
fn state_ranges(
    client: &PipelineClient,
    is_wanted: impl Fn(CommitMark) -> bool,
) -> Result<Vec<OffsetRange>, DlqError> {
    let mut ranges = client.logs.ranges(&client.pipeline.state.name)?;
    let tasks = ranges.iter().map(|range| range.partition);
    let marks = client.logs.committed(&client.pipeline.source, tasks)?;
    ranges.retain(|range| {
        let mark = marks.get(&range.partition).and_then(|(_, mark)| *mark);
        mark.is_none_or(&is_wanted)
    });
    Ok(ranges)
}

/// Narrows a range to the span of these offsets. It is empty without any.
fn narrow(range: &mut OffsetRange, offsets: impl Iterator<Item = Offset> + Clone) {
    let first = offsets.clone().min().unwrap_or(range.to);
    range.from = range.from.max(first);
    range.to = range.to.min(offsets.max().map_or(range.to, Offset::next));
}

/// Fails if a lane is neither a tier nor one of those that have deferred records.
fn check_lanes<'a>(
    mut asked: impl Iterator<Item = &'a str>,
    tiers: &[Tier],
) -> Result<(), DlqError> {
    let is_known = |word| {
        [DEFERRED_LANE, SOURCE_LANE].contains(&word) || tiers.iter().any(|tier| tier.label == word)
    };
    if let Some(unknown) = asked.find(|word| !is_known(*word)) {
        let known = tiers
            .iter()
            .map(|tier| tier.label.as_str())
            .chain([DEFERRED_LANE, SOURCE_LANE])
            .collect::<Vec<_>>()
            .join("`, `");
        return Err(DlqError::Input(format!(
            "there is no tier `{unknown}`\nhint: choose one of `{known}`"
        )));
    }
    Ok(())
}
