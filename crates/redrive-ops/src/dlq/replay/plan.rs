//! Decides which records a replay sends and which it skips. This is the first step of a job and of
//! its dry run.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::client::PipelineClient;
use crate::dlq::digest::Digest;
use crate::dlq::filter::FilterArgs;
use crate::dlq::record_reader::RecordReader;
use crate::dlq::replay::feed::PlanReader;
use crate::dlq::replay::forecast::Predictor;
use crate::dlq::replay::job::Job;
use crate::dlq::replay::left_out::{NOT_READ_YET, OVERTAKEN};
use crate::dlq::replay::overtaking::ReadAt;
use crate::dlq::replay::remainder::Remainder;
use crate::dlq::replay::resend::ResendSource;
use crate::dlq::replay::{ReplayMode, ReplaySpec};
use crate::dlq::select::CaseReader;
use crate::dlq::versions::Versions;
use crate::error::DlqError;
use planner::Planner;
use redrive_core::operator::case::State;
use redrive_core::record::class::OTHER_GROUP;
use redrive_core::record::position::Lane;
use redrive_core::record::replay::ReplayId;
use redrive_core::time::Timestamp;

mod candidate;
mod planner;
mod preview;

pub use preview::Preview;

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

/// The records that a plan leaves out as overtaken.
pub(in crate::dlq) struct OvertakenCases {
    pub(in crate::dlq) all: BTreeSet<ReadAt>,
    /// Those for which the search of the source cannot tell.
    pub(in crate::dlq) unknown: BTreeSet<ReadAt>,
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
    ) -> Result<Option<OvertakenCases>, DlqError> {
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
