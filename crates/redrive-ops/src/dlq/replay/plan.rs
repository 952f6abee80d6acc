//! Decides which records a replay sends and which it skips. This is the first step of a job and of
//! its dry run.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::ops::ControlFlow;

use bytes::Bytes;
use serde::Serialize;
use utoipa::ToSchema;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::digest::Digest;
use crate::dlq::filter::{AWAITING, Filter, FilterArgs};
use crate::dlq::payload_ref::PayloadRefChecker;
use crate::dlq::record_reader::RecordReader;
use crate::dlq::replay::edit::Edit;
use crate::dlq::replay::feed::PlanReader;
use crate::dlq::replay::forecast::{Forecast, Predictor};
use crate::dlq::replay::job::Job;
use crate::dlq::replay::left_out::{
    CHANGED, CLAIMED, EVIDENCE_LOST, HISTORY_LOST, LIMIT, MAX_REPLAYS, NOT_READ_YET, OVERTAKEN,
    UNORDERED, all_excluded,
};
use crate::dlq::replay::mirror_place::{PlaceSearch, Places};
use crate::dlq::replay::overtaking::{Overtaking, ReadAt, Schedule};
use crate::dlq::replay::overwrite::{self, Prediction, Unranked};
use crate::dlq::replay::remainder::Remainder;
use crate::dlq::replay::resend::ResendSource;
use crate::dlq::replay::{ParsedOptions, ReplayMode, ReplaySpec, copy};
use crate::dlq::select::{CaseReader, NamedCases};
use crate::dlq::stored_origin::{Fingerprint, LastFailover};
use crate::dlq::tails::Tails;
use crate::dlq::versions::{OffsetOrder, Versions};
use crate::error::DlqError;
use redrive_core::operator::case::{Case, State};
use redrive_core::record::class::{Class, Reason};
use redrive_core::record::headers::name;
use redrive_core::record::position::{Lane, Offset, Origin, Partition, TopicName};
use redrive_core::record::replay::{ReplayId, ReplayKind};
use redrive_core::redact::Redacted;
use redrive_core::time::Timestamp;
use redrive_core::worker::consumer::OTHER_GROUP;
use redrive_core::worker::forecast::approximate;
use redrive_kafka::reader::progress::LaneProgress;

/// The maximum number of skipped records to list.
const MAX_LISTED: usize = 20;

pub(super) struct ReplayPlan<'a> {
    /// Without the predictions.
    pub(super) preview: Preview,
    pub(super) digest: Digest,
    pub(super) feed: PlanReader,
    pub(super) predictor: Predictor<'a>,
    /// The reference for relative times in the filter.
    at: Timestamp,
    /// The value that an edit sends.
    value: Option<Bytes>,
    /// Why that value must not be sent. Unlike other refusals, it also applies to a resumed job.
    edit_refusal: Option<String>,
}

impl ReplayPlan<'_> {
    /// The job that sends this plan of `order`.
    pub(super) fn job(&self, id: &ReplayId, order: &ReplaySpec, by: &str) -> Job {
        let left_out = self.preview.left_out.iter();
        Job {
            id: id.to_string(),
            by: by.to_owned(),
            order: ReplaySpec {
                value: self.value.clone(),
                ..order.clone()
            },
            started: self.at.as_millis(),
            planned: self.preview.to_send,
            left_out: left_out
                .map(|(why, count)| ((*why).to_owned(), *count))
                .collect(),
            rate: self.preview.rate,
            matches_last_failure: true,
            ..Job::default()
        }
    }
}

/// What the dry run shows.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = ReplayPlan)]
pub struct Preview {
    pub matched: u64,
    pub to_send: u64,
    /// The records to send, counted by `class reason`.
    pub groups: BTreeMap<String, u64>,
    /// How many of them would be `stale`, `duplicate`, `failed` or `dropped` if every call succeeds.
    pub foreseen: BTreeMap<&'static str, u64>,
    pub forecast: Forecast,
    pub replayed_before: u64,
    /// The number of skipped records, by reason.
    pub left_out: BTreeMap<&'static str, u64>,
    /// The first skipped records, with their reasons.
    pub left_out_first: Vec<(String, &'static str)>,
    /// The destination topic, and the tier that the records then wait in.
    pub destination: String,
    /// Records per second. `None` means as fast as they are handled.
    pub rate: Option<f64>,
    pub seconds: Option<f64>,
    /// For an edit, the JSON pointers of the masked fields that keep their original values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub kept_masked: Vec<Redacted>,
    /// The resent records from before a failover whose ids have their offsets, and so may have changed.
    pub new_keys_at_most: u64,
    /// How many of the records to send are overtaken. Only `send-overtaken` sends those.
    pub sent_overtaken: u64,
    /// Why the replay could overwrite newer data.
    pub overwrite_warning: Option<String>,
    /// Why the replay would be refused.
    pub refusal: Option<String>,
}

impl Preview {
    /// The number of records that are left out because they are overtaken.
    pub fn overtaken(&self) -> u64 {
        self.left_out.get(OVERTAKEN).copied().unwrap_or(0)
    }

    fn leave_out(&mut self, why: &'static str, name: impl FnOnce() -> String) {
        *self.left_out.entry(why).or_default() += 1;
        if self.left_out_first.len() < MAX_LISTED {
            self.left_out_first.push((name(), why));
        }
    }
}

/// One record that may be sent, in 32 bytes.
struct Candidate {
    at: Timestamp,
    offset: Offset,
    partition: Partition,
    group: u32,
    by_offset: Option<OffsetOrder>,
    was_replayed: bool,
    is_unknown: bool,
}

impl Candidate {
    const fn read_at(&self) -> ReadAt {
        (self.partition, self.offset)
    }
}

struct Planner<'a, 'b> {
    client: &'a PipelineClient,
    order: &'b ReplaySpec,
    rules: ParsedOptions,
    by: &'b str,
    now: Timestamp,
    versions: Versions<'a>,
    /// Set if the job is resumed. It then sends nothing that it skipped at the start.
    remainder: Option<Remainder>,
    payload_refs: PayloadRefChecker<'a>,
    /// For a resend: the source records that are committed, and those that are dead letters.
    committed: Option<BTreeMap<Partition, LaneProgress>>,
    /// The timestamp tells a record from that of a recreated topic. Only one that was read from the
    /// input topic has it, because an import may have made it up.
    dead: BTreeSet<(Origin, Option<Timestamp>)>,
    /// The dead letters whose origins may be offsets of the cluster before `failover`.
    dead_elsewhere: BTreeSet<Fingerprint>,
    failover: Option<LastFailover<'a>>,
    failed: Result<(), DlqError>,
    groups: BTreeMap<String, u32>,
    candidates: Vec<Candidate>,
    unranked: Unranked,
    sought: PlaceSearch,
    has_unknown_keys: bool,
    overtaking: Overtaking,
    /// Whether a matching case was closed by an operator.
    has_closed: bool,
    /// The value that an edit sends.
    value: Option<Bytes>,
    edit_refusal: Option<String>,
    preview: Preview,
}

/// Plans replays and starts their jobs.
#[derive(Clone, Copy, Debug)]
pub struct Replayer<'a> {
    pub(super) client: &'a PipelineClient,
}

impl<'a> Replayer<'a> {
    pub const fn new(client: &'a PipelineClient) -> Self {
        Self { client }
    }

    /// Plans a replay for the operator `by`.
    pub(super) fn plan(&self, order: &ReplaySpec, by: &str) -> Result<ReplayPlan<'a>, DlqError> {
        check(order)?;
        let mask = &self.client.pipeline.policy.dead_letters.mask;
        if let Some((name, _)) = order
            .filter
            .header
            .iter()
            .filter_map(|header| header.split_once('='))
            .find(|(name, _)| mask.hides(name))
        {
            return Err(DlqError::Input(format!(
                "header `{name}` is masked, and the job would store its value in the filter\nhint: run `redrive dlq ls` with that filter, then pass the case ids"
            )));
        }
        self.plan_in(order, by, self.client.now(), None)
    }

    /// Plans the records that a job has not sent. `order` provides the value of an edit.
    pub(super) fn plan_rest(
        &self,
        job: &mut Job,
        order: &ReplaySpec,
    ) -> Result<ReplayPlan<'a>, DlqError> {
        job.order.value.clone_from(&order.value);
        let started = Timestamp::from_millis(job.started);
        let mut plan = self.plan_in(&job.order, &job.by, started, Some(job))?;
        if let Some(why) = unmatched(self.client).or(plan.edit_refusal.take()) {
            return Err(DlqError::Refused(why));
        }
        job.order.value.clone_from(&plan.value);
        let remainder = Remainder::of(job);
        plan.feed.sent_before = remainder.sent;
        // The ranges also have the overtaken records that the job has counted at its start.
        let missing = remainder.count.saturating_sub(plan.preview.to_send);
        if let newly @ 1.. = missing.min(plan.preview.overtaken()) {
            job.planned -= newly;
            *job.left_out.entry(OVERTAKEN.to_owned()).or_default() += newly;
        }
        Ok(plan)
    }

    /// If the filter has `--overtaken`: the dead letters that a replay of the rest of it would leave
    /// out as overtaken.
    pub(in crate::dlq) fn overtaken_cases(
        &self,
        filter: &FilterArgs,
        by: &str,
    ) -> Result<Option<BTreeSet<ReadAt>>, DlqError> {
        if !filter.overtaken {
            return Ok(None);
        }
        let order = ReplaySpec {
            filter: filter.clone(),
            ..ReplaySpec::default()
        };
        let now = self.client.now();
        let mut planner = Planner::new(self.client, &order, by, now, Versions::empty(self.client))?;
        planner.take_dead_letters(&planner.filter(None)?)?;
        planner.search()?;
        match unmatched(self.client) {
            Some(why) => Err(DlqError::Refused(why)),
            None => Ok(Some(planner.overtaken())),
        }
    }

    /// Plans as of `at`. A `resumed` job is planned only in its remaining ranges.
    fn plan_in(
        &self,
        order: &ReplaySpec,
        by: &str,
        at: Timestamp,
        resumed: Option<&Job>,
    ) -> Result<ReplayPlan<'a>, DlqError> {
        let versions = if self.client.pipeline.policy.order.is_guarded() {
            Versions::read(self.client)?
        } else {
            Versions::empty(self.client)
        };
        let mut planner = Planner::new(self.client, order, by, at, versions)?;
        let filter = planner.filter(resumed)?;
        planner.remainder = resumed.map(Remainder::of);
        if order.kind != ReplayMode::Resend {
            planner.take_dead_letters(&filter)?;
            return planner.finish(at, &self.client.pipeline.dead_letter.name);
        }
        let left = resumed.map(Job::ranges);
        let topic = &self.client.pipeline.source;
        let source = self.client.logs.ranges(&self.client.pipeline.source)?;
        // Read this first, so that the scan below finds the dead letter of every committed record.
        let partitions: Vec<_> = source.iter().map(|range| range.partition).collect();
        let policy = &self.client.pipeline.policy;
        let lane = policy.name_of(Lane::Source);
        planner.committed = Some(self.client.logs.progress(&lane, topic, &partitions)?);
        // Resending a dead-lettered record would leave its case open, and a later replay would run
        // it again.
        let of_source = FilterArgs {
            origin: policy.sources.is_none().then(|| topic.to_string()),
            ..FilterArgs::default()
        }
        .read(&State::ALL, at)?;
        CaseReader::new(self.client).scan(&of_source, |letter| {
            if !letter.case.state.is_finished() || planner.has_changed(&letter.case) {
                planner.note_dead(&letter);
            }
            ControlFlow::Continue(())
        })?;
        let source = ResendSource::choose(self.client, &filter, source, left, |origin| {
            planner.preview.matched += 1;
            planner
                .preview
                .leave_out(NOT_READ_YET, || origin.to_string());
        })?;
        planner.preview.refusal = source.refusal;
        self.client.logs.read(&source.ranges, |partition, record| {
            let letter = source
                .positions
                .letter(policy, (&source.topic, partition), record);
            if RecordReader::new(self.client).matches_record(&filter, &letter) {
                planner.take(letter)
            } else {
                ControlFlow::Continue(())
            }
        })?;
        let mut plan = planner.finish(at, &source.topic)?;
        plan.feed.positions = source.positions;
        Ok(plan)
    }
}

/// The refusal for a filter that could not be applied to some record.
fn unmatched(client: &PipelineClient) -> Option<String> {
    let error = client.read_warnings.key_error()?;
    Some(format!(
        "`--key` or `--tenant` cannot be matched, so the replay would miss records: {error}\nhint: try again when that is fixed"
    ))
}

/// Rejects an order with missing or inapplicable conditions.
fn check(
    ReplaySpec {
        kind,
        filter,
        options,
        ..
    }: &ReplaySpec,
) -> Result<(), DlqError> {
    // The conditions that no source record can be selected by.
    let of_dead_letters = FilterArgs {
        origin: None,
        source_topic: None,
        since: None,
        until: None,
        key: None,
        header: Vec::new(),
        reason: filter
            .reason
            .clone()
            .filter(|reason| *reason != OTHER_GROUP.to_string()),
        ..filter.clone()
    };
    let has_topic = filter.origin.is_some() || filter.source_topic.is_some();
    let has_offsets = filter
        .origin
        .as_ref()
        .is_some_and(|origin| origin.split('/').count() > 2);
    let why = match kind {
        ReplayMode::Replay if filter.is_empty() && !options.all => {
            "there is no filter\nhint: pass a filter, or --all"
        }
        ReplayMode::Edit if filter.cases.len() != 1 => "an edit needs exactly one case",
        ReplayMode::Resend
            if !has_offsets && filter.since.is_none() && !(options.all && has_topic) =>
        {
            "no range with a start and an end was given\nhint: --since TIME [--until TIME], or --origin TOPIC/PARTITION/FROM-TO; for a whole topic or partition, --origin TOPIC[/PARTITION] --all"
        }
        ReplayMode::Resend if of_dead_letters != FilterArgs::default() => {
            "source records can be selected only with --origin, --source-topic, --since, --until, --key, --header and --reason other-group"
        }
        ReplayMode::Replay | ReplayMode::Edit | ReplayMode::Resend => return Ok(()),
    };
    Err(DlqError::Input(why.to_owned()))
}

impl<'a, 'b> Planner<'a, 'b> {
    fn new(
        client: &'a PipelineClient,
        order: &'b ReplaySpec,
        by: &'b str,
        now: Timestamp,
        versions: Versions<'a>,
    ) -> Result<Self, DlqError> {
        let policy = &client.pipeline.policy;
        let may_search = policy.order.uses_offsets() || policy.order.stops_overtaken_replays();
        Ok(Self {
            client,
            order,
            rules: order.options.read(&client.pipeline)?,
            by,
            now,
            remainder: None,
            dead: BTreeSet::new(),
            dead_elsewhere: BTreeSet::new(),
            failover: if order.kind == ReplayMode::Resend || may_search {
                LastFailover::of(client)?
            } else {
                None
            },
            failed: Ok(()),
            overtaking: Overtaking::new(Tails::empty()),
            versions,
            payload_refs: PayloadRefChecker::new(client),
            committed: None,
            groups: BTreeMap::new(),
            candidates: Vec::new(),
            unranked: Unranked::new(client, order.kind),
            sought: PlaceSearch::new(),
            has_unknown_keys: false,
            has_closed: false,
            value: None,
            edit_refusal: None,
            preview: Preview::default(),
        })
    }

    /// The filter without `--overtaken`, which depends on all the records that it selects.
    fn filter(&self, resumed: Option<&Job>) -> Result<Filter, DlqError> {
        let terms = FilterArgs {
            overtaken: false,
            ..self.order.filter.clone()
        };
        let mut filter = terms.read(AWAITING, self.now)?;
        filter.exact_reason = resumed.is_some_and(|job| !job.matches_last_failure);
        Ok(filter)
    }

    fn take_dead_letters(&mut self, filter: &Filter) -> Result<(), DlqError> {
        let reader = CaseReader::new(self.client);
        let ranges = match &self.remainder {
            Some(remainder) if !self.order.filter.overtaken => remainder.ranges.clone(),
            Some(_) | None => reader.candidate_ranges(filter)?,
        };
        let filled = ranges.iter().filter(|range| range.from < range.to);
        let tasks = Vec::from_iter(filled.map(|range| range.partition));
        self.overtaking = Overtaking::new(Tails::read(self.client, &tasks)?);
        let mut named = NamedCases::default();
        reader.scan_in(ranges, filter, |letter| {
            named.add(filter, letter.task, &letter.id);
            self.take(letter)
        })?;
        named.check()
    }

    /// Ends the scan at an error, which [`Self::finish`] returns.
    fn take(&mut self, letter: DeadLetter) -> ControlFlow<()> {
        self.failed = self.consider(letter);
        if self.failed.is_ok() {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    }

    fn consider(&mut self, mut letter: DeadLetter) -> Result<(), DlqError> {
        self.preview.matched += 1;
        self.has_closed |= letter.case.state.is_closed() && letter.case.replay().is_none();
        if let Some(edited) = &self.order.value {
            self.edit(&letter, edited)?;
            letter.record.value.clone_from(&self.value);
            let is_kept = self.client.pipeline.policy.order.uses_offsets();
            let headers = &mut letter.record.headers;
            headers.retain(|header| is_kept || header.name != name::VERSION);
        }
        let task = letter.task;
        let key = self.versions.key_of(&letter).map(|(key, _)| key);
        let key = key.as_ref();
        let known_to = key.and_then(|key| self.versions.task_of(key, task));
        let has_moved = known_to.is_some_and(|known_to| known_to != task);
        let kind = match self.order.kind {
            ReplayMode::Edit => ReplayKind::Edit,
            ReplayMode::Replay | ReplayMode::Resend => ReplayKind::Replay,
        };
        let failover = self
            .failover
            .filter(|failover| self.committed.is_none() && !failover.trusts_origin(&letter));
        let by_offset = match key {
            Some(key) if !self.order.options.force_version => {
                self.versions
                    .order_by_offset(key, &letter, &kind, failover.is_some(), self.now)
            }
            Some(_) | None => None,
        };
        let is_unordered = by_offset == Some(OffsetOrder::Unknown) && self.committed.is_some();
        let is_lost = self.order.kind != ReplayMode::Edit && self.payload_refs.is_gone(&letter)?;
        let is_dead = self.is_dead(&letter);
        let obstacle = self
            .obstacle(&letter, is_dead)
            .or(is_lost.then_some(EVIDENCE_LOST))
            .or(has_moved.then_some("moved"))
            .or(is_unordered.then_some(UNORDERED));
        // A list calls these overtaken too, and `--overtaken` must select them.
        let is_judged = matches!(obstacle, None | Some(CLAIMED | MAX_REPLAYS))
            && self.add_for_overtaking(&letter, obstacle, failover)?;
        if let Some(why) = obstacle {
            if !is_judged {
                self.preview
                    .leave_out(why, || self.order.kind.name_of(&letter));
            }
            return Ok(());
        }
        // A copy in the input topic has its origin on the old cluster.
        let is_source_record = self.committed.is_some() && letter.place == letter.id.origin;
        if let Some(failover) = self.failover
            && is_source_record
        {
            let is_new = failover.may_change_key(&letter, &mut self.versions);
            self.preview.new_keys_at_most += u64::from(is_new);
        }
        let name = if self.committed.is_some() {
            format!("{}/{}", letter.id.origin.topic, letter.id.origin.partition)
        } else {
            format!("{} {}", letter.class(), letter.reason())
        };
        let next = u32::try_from(self.groups.len()).unwrap_or(u32::MAX);
        self.has_unknown_keys |= key.is_some() && known_to.is_none();
        if let Some(key) = key
            && by_offset == Some(OffsetOrder::Scanned)
        {
            let index = self.candidates.len();
            self.unranked.add(index, key, &letter, &mut self.versions);
            if let Some(failover) = failover {
                self.sought.add(failover, key, &letter);
            }
        }
        self.candidates.push(Candidate {
            at: letter.failed_at,
            offset: letter.place.offset,
            partition: letter.place.partition,
            group: *self.groups.entry(name).or_insert(next),
            by_offset,
            was_replayed: letter.replays() > 0,
            is_unknown: letter.parsed(&name::CLASS) == Some(Class::Unknown),
        });
        Ok(())
    }

    /// Returns whether the record can be overtaken. `failover` is set if its origin may be older.
    fn add_for_overtaking(
        &mut self,
        letter: &DeadLetter,
        obstacle: Option<&'static str>,
        failover: Option<LastFailover<'_>>,
    ) -> Result<bool, DlqError> {
        let policy = &self.client.pipeline.policy;
        if !policy.order.stops_overtaken_replays() {
            return Ok(false);
        }
        let mut key = self.versions.order_key(letter);
        if key.is_none() && letter.text(&name::PAYLOAD_REF).is_some() {
            let whole = RecordReader::new(self.client).with_payload(letter.clone())?;
            key = whole.and_then(|whole| self.versions.order_key(&whole));
        }
        let is_on_mirror = failover.is_some();
        let Some(key) = key else {
            return Ok(false);
        };
        let Some(record) = self.overtaking.add(policy, (letter, &key), is_on_mirror) else {
            return Ok(false);
        };
        record.obstacle = obstacle;
        let is_own_origin = self.committed.is_some() && letter.id.origin == letter.place;
        record.name = (!is_own_origin).then(|| self.order.kind.name_of(letter).into());
        if let Some(failover) = failover.filter(|_| record.is_sought()) {
            self.sought.add(failover, &key, letter);
        }
        Ok(true)
    }

    fn edit(&mut self, letter: &DeadLetter, edited: &[u8]) -> Result<(), DlqError> {
        let copy = |value| {
            let job = Job {
                id: self.order.kind.as_str().to_owned(),
                order: ReplaySpec {
                    value: Some(value),
                    ..self.order.clone()
                },
                ..Job::default()
            };
            let order = &self.client.pipeline.policy.order;
            copy::of(
                letter.clone(),
                &Places::new(),
                &job,
                &self.rules,
                order,
                self.now,
            )
        };
        let edit = Edit::of(self.client, letter, edited, copy)?;
        self.value = Some(edit.value);
        self.edit_refusal = edit.refusal;
        self.preview.kept_masked = edit.kept_masked;
        Ok(())
    }

    fn has_changed(&self, case: &Case) -> bool {
        self.remainder.is_some() && may_have_changed_since(case, self.now)
    }

    fn note_dead(&mut self, letter: &DeadLetter) {
        match self
            .failover
            .filter(|failover| !failover.trusts_origin(letter))
        {
            // A resend is the only way to send the record of an unresolved payload reference.
            Some(_) if letter.is_lost => {}
            Some(failover) => self.dead_elsewhere.extend(failover.of_copy(&letter.record)),
            None => {
                let is_copy = letter.position() != letter.id.origin;
                self.dead.insert((
                    letter.id.origin.clone(),
                    is_copy.then_some(letter.case.born),
                ));
            }
        }
    }

    /// Whether a source record has a dead letter with an unfinished case.
    fn is_dead(&mut self, source: &DeadLetter) -> bool {
        let own = match self.failover {
            Some(failover) if !self.dead_elsewhere.is_empty() => {
                Some(failover.of_source(source, &mut self.versions))
            }
            Some(_) | None => None,
        };
        own.iter()
            .flatten()
            .any(|fingerprint| self.dead_elsewhere.contains(fingerprint))
            || [None, Some(source.case.born)]
                .into_iter()
                .any(|born| self.dead.contains(&(source.id.origin.clone(), born)))
    }

    fn obstacle(&self, letter: &DeadLetter, is_dead: bool) -> Option<&'static str> {
        let case = &letter.case;
        let is_edit = self.order.kind == ReplayMode::Edit;

        let obstacles = [
            (
                NOT_READ_YET,
                self.committed.as_ref().is_some_and(|committed| {
                    let position = letter.position();
                    let progress = committed.get(&letter.task);
                    // No task will read a record that has no copy in the input topic.
                    position.topic == self.client.pipeline.source
                        && progress.is_none_or(|progress| !progress.is_committed(position.offset))
                }),
            ),
            ("finished", case.state.is_finished()),
            ("replaying", case.state == State::Replaying),
            (
                CLAIMED,
                case.owner(self.now).is_some_and(|owner| owner != self.by),
            ),
            (
                MAX_REPLAYS,
                letter.has_max_replays && !self.order.options.ignore_max_replays,
            ),
            (
                "bad-header-name",
                letter.record.unnamed_headers > 0
                    || !is_edit && letter.parsed(&name::REASON) == Some(Reason::BadHeaderName),
            ),
            (
                HISTORY_LOST,
                letter.is_history_lost && !self.order.options.ignore_lost_history,
            ),
            ("dead-letter", is_dead),
            (
                "other-group",
                letter.is_of_other_group
                    && self.order.filter.reason != Some(OTHER_GROUP.to_string()),
            ),
            ("repeat-failure", letter.is_repeat_failure),
            (
                CHANGED,
                self.has_changed(case) && case.owner(self.now) != Some(self.by),
            ),
        ];
        obstacles
            .into_iter()
            .find(|(_, holds)| *holds)
            .map(|(why, _)| why)
    }

    /// Ends the scan with its error, or searches the source for the records that need it.
    fn search(&mut self) -> Result<Places, DlqError> {
        let sought = mem::replace(&mut self.sought, PlaceSearch::new());
        let places = sought.run(self.client, &mut self.versions)?;
        self.versions.check_decoded()?;
        mem::replace(&mut self.failed, Ok(()))?;
        self.overtaking.search(self.client, &places)?;
        Ok(places)
    }

    /// The records that are overtaken although all others are sent.
    fn overtaken(&self) -> BTreeSet<ReadAt> {
        let schedule = self.overtaking.schedule(|record| record.obstacle.is_none());
        schedule.overtaken
    }

    fn sends_overtaken(&self) -> bool {
        let order = &self.client.pipeline.policy.order;
        self.order.options.is_forced(order)
    }

    /// Applies `--overtaken` and `--send-overtaken` to the records of `topic`.
    fn leave_out_overtaken(&mut self, topic: &TopicName) {
        let overtaken = self.overtaken();
        let sends = self.sends_overtaken();
        let is_only = self.order.filter.overtaken;
        if is_only {
            self.preview.matched = u64::try_from(overtaken.len()).unwrap_or(u64::MAX);
            self.preview.left_out.clear();
            self.preview.left_out_first.clear();
            self.has_closed = false;
        }
        self.candidates.retain(|candidate| {
            if overtaken.contains(&candidate.read_at()) {
                sends
            } else {
                !is_only
            }
        });
        for record in self.overtaking.records() {
            let why = match overtaken.contains(&record.at) {
                true if !sends => Some(OVERTAKEN),
                false if is_only => None,
                true | false => record.obstacle,
            };
            let (partition, offset) = record.at;
            let name = || match &record.name {
                Some(name) => name.to_string(),
                None => format!("{topic}/{partition}/{offset}"),
            };
            if let Some(why) = why {
                self.preview.leave_out(why, name);
            }
        }
    }

    /// Applies the limit, and leaves out the records that need one which is beyond it.
    fn limit(&mut self) -> Schedule {
        let mut limit = self.order.options.limit;
        if let Some(remainder) = &self.remainder {
            self.candidates
                .retain(|candidate| remainder.contains(candidate.read_at()));
            limit = Some(remainder.count);
        }
        keep_oldest(&mut self.candidates, limit, &mut self.preview);
        let mut sent = Vec::from_iter(self.candidates.iter().map(Candidate::read_at));
        sent.sort_unstable();
        let is_sent = |at: &ReadAt| sent.binary_search(at).is_ok();
        let schedule = self.overtaking.schedule(|record| is_sent(&record.at));
        let overtaken = schedule.overtaken.iter().filter(|at| is_sent(at)).count();
        let overtaken = u64::try_from(overtaken).unwrap_or(u64::MAX);
        if self.sends_overtaken() {
            self.preview.sent_overtaken = overtaken;
        } else if overtaken > 0 {
            self.candidates
                .retain(|candidate| !schedule.overtaken.contains(&candidate.read_at()));
            *self.preview.left_out.entry(LIMIT).or_default() += overtaken;
        }
        schedule
    }

    fn finish(mut self, at: Timestamp, topic: &TopicName) -> Result<ReplayPlan<'a>, DlqError> {
        let places = self.search()?;
        let unranked = mem::replace(
            &mut self.unranked,
            Unranked::new(self.client, self.order.kind),
        );
        let predictions = unranked.predict(self.client, &places)?;
        apply_predictions(&mut self.candidates, &predictions, &mut self.preview);
        self.leave_out_overtaken(topic);
        let schedule = self.limit();
        let mode = &self.client.pipeline.policy.order;
        if mode.stops_overtaken_replays() && !self.candidates.is_empty() {
            // Other keys can hold far more records than the plan has.
            self.versions = Versions::read_keys(self.client, |key| self.overtaking.has_key(key))?;
        }
        let Self {
            client,
            order,
            rules,
            candidates,
            groups,
            mut preview,
            ..
        } = self;
        let mut chosen = BTreeMap::<_, VecDeque<_>>::new();
        let mut counts = BTreeMap::<u32, u64>::new();
        let mut orders = BTreeMap::new();
        let mut unknown = 0_u64;
        for Candidate {
            offset,
            partition,
            group,
            by_offset,
            was_replayed,
            is_unknown,
            ..
        } in candidates
        {
            chosen.entry(partition).or_default().push_back(offset);
            *counts.entry(group).or_default() += 1;
            orders.extend(by_offset.map(|order| ((partition, offset), order)));
            preview.replayed_before += u64::from(was_replayed);
            preview.to_send += 1;
            unknown += u64::from(is_unknown);
        }
        preview.groups = groups
            .into_iter()
            .filter_map(|(name, group)| Some((name, *counts.get(&group)?)))
            .collect();
        let policy = &client.pipeline.policy;
        let tier = order
            .options
            .to
            .as_ref()
            .map(|tier| format!(", then {tier}"));
        preview.destination = format!("{}{}", policy.replay, tier.unwrap_or_default());
        preview.rate = rules.rate;
        preview.seconds = rules.rate.map(|rate| approximate(preview.to_send) / rate);
        preview.overwrite_warning = if preview.to_send > 0 {
            overwrite::warning(
                &policy.order,
                order.options.force_version,
                self.has_unknown_keys,
                preview.sent_overtaken,
            )
        } else {
            None
        };
        let reopen = if self.has_closed {
            "\nhint: run `redrive dlq reopen` on a cancelled or closed case first"
        } else {
            ""
        };
        let refusals = [
            (order.kind == ReplayMode::Edit && !policy.dead_letters.allow_edit).then(|| {
                format!("pipeline `{}` allows no edits\nhint: `allow-edit = true` under [pipeline.{}.dead-letter]", policy.name, policy.name)
            }),
            unmatched(client),
            preview.refusal.take(),
            self.edit_refusal.clone(),
            (preview.matched == 0).then(|| "nothing matches\nhint: redrive dlq groups --state any".to_owned()),
            (preview.to_send == 0).then(|| all_excluded(preview.matched, &preview.left_out) + reopen),
            (unknown > 0 && !policy.verifies() && !order.options.verified).then(|| {
                format!(
                    "`{unknown}` of them are of class `unknown`: the handler may already have processed them\n\
                     hint: check that and pass --verified, or leave them out: --class permanent,transient,throttled,poison"
                )
            }),
        ];
        preview.refusal = refusals.into_iter().flatten().next();
        Ok(ReplayPlan {
            preview,
            digest: Digest::of(&chosen),
            feed: PlanReader::new(topic.clone(), order.kind, chosen, places, schedule),
            predictor: Predictor::new(client, self.versions, orders),
            at,
            value: self.value,
            edit_refusal: self.edit_refusal,
        })
    }
}

/// Leaves out the candidates whose order is unknown, and ranks the others. The predictions are by
/// the index of the candidate.
fn apply_predictions(
    candidates: &mut Vec<Candidate>,
    predictions: &BTreeMap<usize, Prediction>,
    preview: &mut Preview,
) {
    let mut index = 0..;
    candidates.retain_mut(|candidate| {
        match index.next().and_then(|index| predictions.get(&index)) {
            Some(Prediction::Unordered(origin)) => {
                preview.leave_out(UNORDERED, || origin.to_string());
                return false;
            }
            Some(Prediction::Ranked(order)) => candidate.by_offset = Some(*order),
            None => {}
        }
        true
    });
}

/// Leaves out the candidates beyond `--limit`.
fn keep_oldest(candidates: &mut Vec<Candidate>, limit: Option<u64>, preview: &mut Preview) {
    let limit = limit.map_or(usize::MAX, |limit| {
        usize::try_from(limit).unwrap_or(usize::MAX)
    });
    if let Some(beyond) = candidates
        .len()
        .checked_sub(limit)
        .filter(|beyond| *beyond > 0)
    {
        candidates.sort_unstable_by_key(|candidate| {
            (candidate.at, candidate.offset, candidate.partition)
        });
        candidates.truncate(limit);
        candidates.sort_unstable_by_key(|candidate| candidate.offset);
        preview
            .left_out
            .insert(LIMIT, u64::try_from(beyond).unwrap_or(u64::MAX));
    }
}

/// The index of cases truncates times to seconds, so a change in the second of `time` counts too.
fn may_have_changed_since(case: &Case, time: Timestamp) -> bool {
    case.version > 1 && case.changed.as_millis() / 1000 >= time.as_millis() / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_in_the_second_in_which_a_job_started_may_have_followed_it() {
        let at = Timestamp::from_millis;
        let opened = Case::open(at(7_000), at(0));
        let changed_at = |millis| opened.next(State::Open, None, at(millis));
        assert!(may_have_changed_since(&changed_at(7_000), at(7_024)));
        assert!(!may_have_changed_since(&changed_at(7_000), at(8_000)));
        assert!(!may_have_changed_since(&opened, at(7_024)));
    }
}
