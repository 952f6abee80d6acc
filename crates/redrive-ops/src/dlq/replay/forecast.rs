//! The dry run of a replay. It plans, reads and copies the records as a job does, and predicts what a
//! worker would do with each copy instead of writing it.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::sync::Arc;

use serde::Serialize;
use utoipa::ToSchema;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::digest::Digest;
use crate::dlq::fit;
use crate::dlq::no_call::NoCall;
use crate::dlq::replay::job::Job;
use crate::dlq::replay::plan::{Preview, ReplayPlan, Replayer};
use crate::dlq::replay::{ReplaySpec, copy, generate_id};
use crate::dlq::versions::{OffsetOrder, Versions};
use crate::error::DlqError;
use redrive_codec::Awaited;
use redrive_core::admission::{
    self, BlockedBy, Candidate, Decision, Hold, Inspection, Intake, ReadAs,
};
use redrive_core::ingest::read_replay_record;
use redrive_core::record::Record;
use redrive_core::record::class::Reason;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::expiry::has_expired;
use redrive_core::record::position::{Lane, Offset, Partition};
use redrive_core::state::Stop;
use redrive_core::time::Timestamp;
use redrive_kafka::admin::max_message_bytes;
use redrive_kafka::client::error::OpsError;
use redrive_telemetry::meter::Meter;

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
    reader: CopyReader<'a>,
    versions: Versions<'a>,
    /// With `version = "offset"`, by the place of the record.
    orders: BTreeMap<(Partition, Offset), OffsetOrder>,
}

/// Decodes copies as a worker does when it fetches them from the replay lane.
pub(super) struct CopyReader<'a> {
    client: &'a PipelineClient,
    /// The schema ids of the values whose lookup has failed. Each try can take the registry's timeout.
    unavailable: BTreeSet<Option<u32>>,
}

/// What a worker knows about a copy before it looks at the state of the key.
pub(super) struct Reading {
    pub(super) envelope: Arc<Envelope>,
    pub(super) is_filtered: bool,
    pub(super) intake: Intake,
    /// The earliest time of its call.
    due: Timestamp,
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
        let meter = Meter::start(preview.to_send, "records checked");
        feed.drain(client, |letter, places| {
            meter.add(1);
            let copy = copy::of(letter.clone(), places, job, &rules, order, client.now());
            let fate =
                match limit.and_then(|limit| fit::excess(&copy, limit, &client.topology.kafka)) {
                    Some(_) => Err(NoCall::TooLarge),
                    None => predictor.predict(&letter, copy),
                };
            let Err(cause) = fate else {
                preview.forecast.to_handler += 1;
                return;
            };
            let (count, first) = causes.entry(cause).or_default();
            *count += 1;
            if first.len() < MAX_NAMED {
                first.push(job.order.kind.name_of(&letter));
            }
        })?;
        if feed.lost > 0 {
            causes.insert(NoCall::PayloadLost, (feed.lost, Vec::new()));
        }
        for (cause, (count, first)) in causes {
            if let Some(result) = cause.result() {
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
            reader: CopyReader::new(client),
            versions,
            orders,
        }
    }

    /// Predicts the fate of a copy, and assumes it for the later ones.
    fn predict(&mut self, letter: &DeadLetter, copy: Record) -> Result<(), NoCall> {
        let policy = &self.client.pipeline.policy;
        let mut reading = self.reader.read(letter, copy)?;
        let task = letter.task;
        let known = self.versions.view(task, &reading.envelope);
        if known.retry == Some(BlockedBy::Itself) {
            return Err(NoCall::Retrying);
        }
        let is_head = !policy.order.is_strict() || known.is_head(ReadAs::Copy);
        let place = (letter.place.partition, letter.place.offset);
        let candidate = Candidate {
            task,
            case_floor: None,
            lane: Lane::Replay,
            read_as: ReadAs::Copy,
            is_filtered: reading.is_filtered,
        };
        // The rank in the source replaces any other fate. `Force` passes without a version.
        let decision = match (reading.intake, self.orders.get(&place)) {
            (Intake::Undecoded, _) => return Err(NoCall::Undecoded),
            (Intake::Filtered, _) => Decision::Force,
            (_, Some(OffsetOrder::Superseded)) => return Err(NoCall::Stale),
            (_, Some(OffsetOrder::Unknown)) => return Err(NoCall::Rejected(Reason::NoVersion)),
            (Intake::Rejected(..), _) if !is_head => return Err(NoCall::Held),
            (Intake::Rejected(verdict, detail), _) => Decision::Reject(verdict.reason, detail),
            // It is the last record of its key, so it is held or retried itself.
            (_, Some(OffsetOrder::Scanned)) if known.retry.is_some() => {
                return Err(NoCall::Retrying);
            }
            // A worker makes it pending, so only an earlier failure can stop it.
            (_, Some(OffsetOrder::Scanned)) => {
                let record = Arc::make_mut(&mut reading.envelope);
                record.version = self.versions.offset_version(task, record);
                admission::reject_partial_row(policy, record, &known).unwrap_or(Decision::Force)
            }
            (Intake::Ready | Intake::Delayed(_), Some(OffsetOrder::Guarded) | None) => {
                admission::admit(policy, &mut reading.envelope, candidate, &known)
            }
        };
        let record = &*reading.envelope;
        if policy.order.is_strict() && is_head {
            let stop = matches!(decision, Decision::Reject(..)).then(|| Stop {
                case: letter.id.clone(),
                since: self.client.now(),
            });
            self.versions.assume_stop(task, record, stop);
        }
        let limit = policy.failure.expires_after;
        let is_expired = limit.is_some_and(|limit| has_expired(record, limit, reading.due));
        match decision {
            Decision::Hold(Hold::Gap) => return Err(NoCall::Gap),
            Decision::Hold(Hold::Turn | Hold::Tier) => return Err(NoCall::Held),
            Decision::Drop(why) => return Err(why.into()),
            Decision::Reject(reason, _) => return Err(NoCall::Rejected(reason)),
            _ if is_expired && !reading.is_filtered => return Err(NoCall::Expired),
            Decision::Admit => self.versions.assume_success(task, record),
            Decision::Force => {}
        }
        if reading.is_filtered {
            return Err(NoCall::Filtered);
        }
        Ok(())
    }
}

impl<'a> CopyReader<'a> {
    pub(super) const fn new(client: &'a PipelineClient) -> Self {
        Self {
            client,
            unavailable: BTreeSet::new(),
        }
    }

    /// Reads the `copy` of `letter`.
    pub(super) fn read(
        &mut self,
        letter: &DeadLetter,
        mut copy: Record,
    ) -> Result<Reading, NoCall> {
        let policy = &self.client.pipeline.policy;
        let now = copy.timestamp;
        let schema = letter.schema_id();
        let mut codec = self.client.codec();
        let records = slice::from_mut(&mut copy);
        if self.unavailable.contains(&schema)
            || codec.decode_lane(Lane::Replay, records, &mut Awaited::one_try()) == 0
        {
            self.unavailable.insert(schema);
            return Err(NoCall::Undecoded);
        }
        let is_filtered = !codec.take_filtered().is_empty();
        let replay = read_replay_record(&copy, policy)
            .map_err(|_| NoCall::Rejected(Reason::BadControlHeader))?;
        let mut envelope = Arc::new(replay.envelope);
        let found = Inspection {
            decoding: copy.decoded,
            is_filtered,
        };
        let intake = Intake::of_first_delivery(policy, &mut envelope, replay.named, &found, now);
        let due = if let Intake::Delayed(due) = intake {
            due
        } else {
            now
        };
        Ok(Reading {
            envelope,
            is_filtered,
            intake,
            due: replay.due.map_or(due, |delayed| delayed.max(due)),
        })
    }
}

#[cfg(test)]
mod tests;
