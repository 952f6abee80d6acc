//! The dry run of a replay. It plans, reads and copies the records as a job does, and predicts what a
//! worker would do with each copy instead of writing it.

use std::collections::BTreeMap;

use serde::Serialize;
use utoipa::ToSchema;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::digest::Digest;
use crate::dlq::fit;
use crate::dlq::no_call::NoCall;
use crate::dlq::replay::intake::Intake;
use crate::dlq::replay::job::Job;
use crate::dlq::replay::plan::{Preview, ReplayPlan, Replayer};
use crate::dlq::replay::{ReplaySpec, copy, generate_id};
use crate::dlq::versions::{OffsetOrder, Versions};
use crate::error::DlqError;
use redrive_core::record::Record;
use redrive_core::record::headers::expiry::has_expired;
use redrive_core::record::position::{Offset, Partition};
use redrive_core::record::replay::ReplayResult;
use redrive_core::state::Stop;
use redrive_kafka::admin::max_message_bytes;
use redrive_kafka::client::error::OpsError;

/// The most records that a forecast names for one cause.
const MAX_NAMED: usize = 1_000;

/// The result of a dry run.
#[derive(Debug)]
pub struct DryRun {
    pub preview: Preview,
    pub(crate) digest: Digest,
}

/// Whether the records would reach the handler in the current state, if every call succeeds.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = ReplayForecast)]
pub struct Forecast {
    /// The number of records that would reach the handler.
    pub to_handler: u64,
    /// The other records, by cause.
    pub not_called: Vec<NotCalled>,
}

/// The records that would not reach the handler for one cause, or not yet.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct NotCalled {
    /// Like `stale`, `filtered`, `expired` or `decode-failed`.
    pub cause: String,
    /// Explains the cause.
    pub why: &'static str,
    pub count: u64,
    /// Up to 1,000 case ids, or origins for a resend.
    pub first: Vec<String>,
}

/// Predicts the fates of copies, in the order in which they are sent.
pub(super) struct Predictor<'a> {
    client: &'a PipelineClient,
    intake: Intake<'a>,
    versions: Versions<'a>,
    /// With `version = "offset"`, by the place of the record.
    orders: BTreeMap<(Partition, Offset), OffsetOrder>,
}

impl Replayer<'_> {
    /// The dry run of a new job of the operator `by`.
    pub fn dry_run(&self, order: &ReplaySpec, by: &str) -> Result<DryRun, DlqError> {
        let plan = self.plan(order, by)?;
        let id = generate_id(order.kind.as_str(), self.client.now());
        let job = plan.job(&id, order, by);
        let digest = plan.digest.clone();
        let preview = self.forecast(plan, &job)?;
        Ok(DryRun { preview, digest })
    }

    /// The dry run of resuming a job. It covers the records that are not sent yet.
    pub fn dry_run_of_rest(&self, job: &Job, order: &ReplaySpec) -> Result<Forecast, DlqError> {
        let mut job = job.clone();
        let plan = self.plan_rest(&mut job, order)?;
        Ok(self.forecast(plan, &job)?.forecast)
    }

    fn forecast(&self, plan: ReplayPlan<'_>, job: &Job) -> Result<Preview, DlqError> {
        let ReplayPlan {
            mut preview,
            mut feed,
            mut predictor,
            ..
        } = plan;
        if feed.is_empty() {
            return Ok(preview);
        }
        let client = self.client;
        let pipeline = &client.pipeline;
        let rules = job.order.options.read(pipeline)?;
        let limit = max_message_bytes(&client.topology, &pipeline.replay.name);
        let limit = limit.map_err(OpsError::from)?;
        let order = &pipeline.policy.order;
        let mut causes = BTreeMap::<NoCall, (u64, Vec<String>)>::new();
        while !feed.is_empty() {
            for letter in feed.take(client, rules.batch)? {
                let copy = copy::of(
                    letter.clone(),
                    &feed.places,
                    job,
                    &rules,
                    order,
                    client.now(),
                );
                let fate = match limit
                    .and_then(|limit| fit::excess(&copy, limit, &client.topology.kafka))
                {
                    Some(_) => Err(NoCall::TooLarge),
                    None => predictor.predict(&letter, copy),
                };
                let Err(cause) = fate else {
                    preview.forecast.to_handler += 1;
                    continue;
                };
                let (count, first) = causes.entry(cause).or_default();
                *count += 1;
                if first.len() < MAX_NAMED {
                    first.push(job.order.kind.name_of(&letter));
                }
            }
        }
        if feed.lost > 0 {
            causes.insert(NoCall::PayloadLost, (feed.lost, Vec::new()));
        }
        for (cause, (count, first)) in causes {
            if let Some(result) = cause
                .result()
                .filter(|result| *result != ReplayResult::Recovered)
            {
                *preview.foreseen.entry(result.as_str()).or_default() += count;
            }
            preview.forecast.not_called.push(NotCalled {
                cause: cause.to_string(),
                why: cause.explanation(),
                count,
                first,
            });
        }
        Ok(preview)
    }
}

impl<'a> Predictor<'a> {
    pub(super) const fn new(
        client: &'a PipelineClient,
        versions: Versions<'a>,
        orders: BTreeMap<(Partition, Offset), OffsetOrder>,
    ) -> Self {
        Self {
            client,
            intake: Intake::new(client),
            versions,
            orders,
        }
    }

    /// Follows the engine: its intake, then the guard, then the checks before a call.
    fn predict(&mut self, letter: &DeadLetter, copy: Record) -> Result<(), NoCall> {
        let policy = &self.client.pipeline.policy;
        let reading = self.intake.read(letter, copy)?;
        let record = &*reading.envelope;
        let key = policy.order.key_of(record).map(|key| (letter.task, key));
        if key.is_some_and(|key| self.versions.is_blocker(key, record)) {
            return Err(NoCall::Retrying);
        }
        if let Some(key) = key
            && policy.order.is_strict()
        {
            if self.versions.is_head(key, record) {
                let fails = reading.defect.is_some() && !reading.is_filtered;
                let stop = fails.then(|| Stop {
                    case: letter.id.clone(),
                    since: self.client.now(),
                });
                self.versions.assume_stop(key, stop);
            } else if !reading.is_filtered {
                return Err(NoCall::Held);
            }
        }
        // The contiguous guard counts the version of a record that the filter excludes.
        let is_counted = policy.order.mode.is_contiguous() && reading.defect.is_none();
        if reading.is_filtered && !is_counted {
            return Err(NoCall::Filtered);
        }
        let place = (letter.place.partition, letter.place.offset);
        let by_offset = self.orders.get(&place).copied();
        // The rank in the source replaces any other fate.
        if let Some((reason, _)) = reading.defect
            && !matches!(
                by_offset,
                Some(OffsetOrder::Superseded | OffsetOrder::Unknown)
            )
        {
            return Err(NoCall::Rejected(reason));
        }
        let is_forced = record
            .life
            .replay
            .as_ref()
            .is_some_and(|replay| replay.is_forced);
        let version = match key.map(|key| self.versions.predict(key, record, by_offset)) {
            Some(Err(cause)) if is_forced && cause != NoCall::Gap => None,
            verdict => verdict.transpose()?.flatten(),
        };
        let limit = if reading.is_filtered {
            None
        } else {
            policy.failure.expires_after
        };
        if limit.is_some_and(|limit| has_expired(record, limit, reading.due)) {
            return Err(NoCall::Expired);
        }
        if let Some((key, version)) = key.zip(version) {
            self.versions.assume_success(key, record, version);
        }
        if reading.is_filtered {
            return Err(NoCall::Filtered);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
