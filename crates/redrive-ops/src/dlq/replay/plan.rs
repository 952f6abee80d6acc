//! Decides which records a replay sends and which it skips. This is the first step of a job and of
//! its dry run.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;

use bytes::Bytes;
use serde::Serialize;
use utoipa::ToSchema;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::digest::Digest;
use crate::dlq::filter::{AWAITING, FilterArgs};
use crate::dlq::payload_ref::PayloadRefChecker;
use crate::dlq::record_reader::RecordReader;
use crate::dlq::replay::edit::Edit;
use crate::dlq::replay::feed::PlanReader;
use crate::dlq::replay::forecast::{Forecast, Predictor};
use crate::dlq::replay::job::Job;
use crate::dlq::replay::mirror_place::{PlaceSearch, Places};
use crate::dlq::replay::overwrite::{self, Prediction, Unranked};
use crate::dlq::replay::resend::ResendSource;
use crate::dlq::replay::{ParsedOptions, ReplayMode, ReplaySpec, copy};
use crate::dlq::select::{CaseReader, NamedCases};
use crate::dlq::stored_origin::{Fingerprint, LastFailover};
use crate::dlq::versions::{OffsetOrder, Versions};
use crate::error::DlqError;
use redrive_core::operator::case::{Case, CaseId, State};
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
/// Skip reason: the record changed or was deleted after planning.
pub(super) const CHANGED: &str = "changed";
const NOT_READ_YET: &str = "not-read-yet";
const UNORDERED: &str = "unordered";
/// Skip reason: the referenced payload is deleted.
pub(super) const EVIDENCE_LOST: &str = "evidence-lost";
/// Skip reason: the replay topic rejected the record.
pub(super) const REFUSED: &str = "refused";
/// Skip reason: the case may already be recovered or closed.
const HISTORY_LOST: &str = "history-lost";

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
    /// The number of skipped records, by reason. See [`describe_skip_reason`].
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
    /// Why the replay could overwrite newer data.
    pub overwrite_warning: Option<String>,
    /// Why the replay would be refused.
    pub refusal: Option<String>,
}

/// Explains a skip reason.
pub fn describe_skip_reason(why: &str) -> &'static str {
    match why {
        "replaying" => "another replay is sending them",
        "claimed" => {
            "another operator has claimed them; `dlq show` prints the owner, `dlq release` releases the claim"
        }
        "finished" => "they are replayed or closed; a record that failed again has a new case",
        "max-replays" => "they were replayed `max-replays` times",
        "other-group" => {
            "they are failures of another consumer group; if your consumer must get them, pass --reason other-group"
        }
        "repeat-failure" => {
            "they report the failure of a return, and are no new records; resend the first failure, or replay its case"
        }
        "bad-header-name" => {
            "a header name is not UTF-8; only `edit` sends them, without that header"
        }
        "dead-letter" => "they are dead letters with unfinished cases; send them with `dlq replay`",
        EVIDENCE_LOST => {
            "their value was stored only in the source topic, which has deleted it, or has it at another offset since a failover"
        }
        HISTORY_LOST => {
            "the cases topic has lost their history, so they may already be replayed or closed; --ignore-lost-history sends them"
        }
        "moved" => {
            "their key moved to another partition when the source grew; use `export` and `import` to send them there"
        }
        UNORDERED => {
            "their keys may have later records in another partition, the input topic has no copies of them, or `order.key` is in the value; --force-version sends them"
        }
        NOT_READ_YET => "the pipeline has not read them yet",
        REFUSED => "the replay topic rejects them",
        "limit" => "they are beyond --limit",
        "there-already" => "they are dead letters of this pipeline already",
        _ => "they were changed or deleted after the replay started",
    }
}

impl Preview {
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

struct Planner<'a, 'b> {
    client: &'a PipelineClient,
    order: &'b ReplaySpec,
    rules: ParsedOptions,
    by: &'b str,
    now: Timestamp,
    versions: Versions<'a>,
    /// Whether the job is resumed. It then sends nothing that it skipped at the start.
    is_resumed: bool,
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
    /// The cases that stop keys, with their tasks.
    stopping: BTreeSet<(Partition, CaseId)>,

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
        plan.feed = plan.feed.without(&job.sent_ahead);
        Ok(plan)
    }

    /// Plans as of `at`. A `resumed` job is planned only in its remaining ranges.
    fn plan_in(
        &self,
        order: &ReplaySpec,
        by: &str,
        at: Timestamp,
        resumed: Option<&Job>,
    ) -> Result<ReplayPlan<'a>, DlqError> {
        let rules = order.options.read(&self.client.pipeline)?;
        let mut filter = order.filter.read(AWAITING, at)?;
        filter.exact_reason = resumed.is_some_and(|job| !job.matches_last_failure);
        let left = resumed.map(Job::ranges);
        let versions = Versions::read(self.client)?;
        let mut planner = Planner {
            client: self.client,
            order,
            rules,
            by,
            now: at,
            is_resumed: left.is_some(),
            dead: BTreeSet::new(),
            dead_elsewhere: BTreeSet::new(),
            failover: None,
            failed: Ok(()),
            stopping: versions.stopping_cases(),
            versions,

            payload_refs: PayloadRefChecker::new(self.client),
            committed: None,
            groups: BTreeMap::new(),
            candidates: Vec::new(),
            unranked: Unranked::new(self.client, order.kind),
            sought: PlaceSearch::new(),
            has_unknown_keys: false,
            has_closed: false,
            value: None,
            edit_refusal: None,
            preview: Preview::default(),
        };
        if order.kind == ReplayMode::Resend || self.client.pipeline.policy.order.uses_offsets() {
            planner.failover = LastFailover::of(self.client)?;
        }
        if order.kind != ReplayMode::Resend {
            let ranges = left.map_or_else(
                || CaseReader::new(self.client).candidate_ranges(&filter),
                Ok,
            )?;
            let mut named = NamedCases::default();
            CaseReader::new(self.client).scan_in(ranges, &filter, |letter| {
                named.add(&filter, letter.task, &letter.id);
                planner.take(letter)
            })?;
            named.check()?;
            return planner.finish(at, &self.client.pipeline.dead_letter.name);
        }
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

impl<'a> Planner<'a, '_> {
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
        if let Some(why) = self
            .obstacle(&letter, is_dead)
            .or(is_lost.then_some(EVIDENCE_LOST))
            .or(has_moved.then_some("moved"))
            .or(is_unordered.then_some(UNORDERED))
        {
            self.preview
                .leave_out(why, || self.order.kind.name_of(&letter));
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
        self.has_unknown_keys |= if self.client.pipeline.policy.order.is_strict() {
            self.order.kind == ReplayMode::Resend
                || !self.stopping.contains(&(task, letter.id.clone()))
        } else {
            key.is_some() && known_to.is_none()
        };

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
        self.is_resumed && may_have_changed_since(case, self.now)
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
                "claimed",
                case.owner(self.now).is_some_and(|owner| owner != self.by),
            ),
            (
                "max-replays",
                self.committed.is_none()
                    && letter.replays() >= self.client.pipeline.policy.dead_letters.max_replays,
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

    fn finish(mut self, at: Timestamp, topic: &TopicName) -> Result<ReplayPlan<'a>, DlqError> {
        let places = self.sought.run(self.client, &mut self.versions)?;
        self.versions.check_decoded()?;
        self.failed?;
        let Self {
            client,
            order,
            rules,
            mut candidates,
            groups,
            mut preview,
            ..
        } = self;
        let predictions = self.unranked.predict(client, &places)?;
        apply_predictions(&mut candidates, &predictions, &mut preview);
        keep_oldest(&mut candidates, order.options.limit, &mut preview);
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
            (preview.to_send == 0 && preview.left_out.contains_key(HISTORY_LOST)).then(|| {
                "the history of these cases is lost, so they may already be replayed or closed\n\
                 hint: check the audit topic, then pass --ignore-lost-history"
                    .to_owned()
            }),
            (preview.to_send == 0).then(|| format!("all {} matching records are excluded{reopen}", preview.matched)),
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
            feed: PlanReader::new(topic.clone(), order.kind, chosen, places),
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
            .insert("limit", u64::try_from(beyond).unwrap_or(u64::MAX));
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
