//! Replay jobs as stored in the jobs topic, and the commands that control them.
//!
//! A job has three keys with JSON values. Only the process that runs the job writes `job/<id>`, in
//! its transactions. Any process may write `wish/<id>` and `rate/<id>`. The latest value of each
//! wins.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use strum::IntoStaticStr;
use utoipa::ToSchema;

use crate::audit::{Actor, AuditAction, AuditLog};
use crate::client::PipelineClient;
use crate::dlq::replay::remainder::SentRuns;
use crate::dlq::replay::results::ReplayResults;
use crate::dlq::replay::{ReplaySpec, per_second};
use crate::error::DlqError;
use crate::record::record;
use redrive_core::operator::wording::Wording;
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, OffsetRange, Partition};
use redrive_core::record::replay::{ReplayId, ReplayResult};
use redrive_core::redact::Redactor;
use redrive_core::text::count::agreeing;
use redrive_core::time::Timestamp;
use redrive_kafka::operator::producer::{OpsProducer, OutgoingRecord};

/// The stored first part of the key of a pause, resume or cancel command.
const COMMAND_KEY: &str = "wish";

/// A process writes its job at least this often.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);

/// A job that was not written for this long counts as interrupted.
const INTERRUPTED_AFTER: Duration = Duration::from_secs(10);

/// A replay and its report. Times are epoch milliseconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Job {
    pub id: String,
    /// The name under which its pipeline first ran.
    pub(crate) pipeline: String,
    pub by: String,
    pub ticket: Option<String>,
    pub order: ReplaySpec,
    pub state: JobState,
    /// Why it was stopped or cancelled.
    pub why: Option<String>,
    pub started: i64,
    /// When its process last wrote it.
    pub written: i64,
    /// The number of records to send.
    pub planned: u64,
    pub sent: u64,
    /// The number of planned records that were not sent because the payload was deleted or the
    /// replay topic rejected them.
    pub(super) lost: u64,
    /// Messages for the first records that the replay topic rejected. `troubles` includes them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) refused: Vec<String>,
    /// The number of matching records that were skipped, by reason.
    pub left_out: BTreeMap<String, u64>,
    /// The unsent ranges, as `topic/partition/from-to`.
    pub left: Vec<String>,
    /// The partitions and offsets in those ranges that were sent before their turn.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) sent_ahead: Vec<(i32, i64)>,
    /// The same for consecutive records, each run with its first and its last offset.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) sent_runs: Vec<(i32, i64, i64)>,
    /// The number of finished records, by result.
    pub results: BTreeMap<String, u64>,
    /// How many of the recovered records the filter has excluded. Only 0.5.0 counts them there.
    pub(super) filtered: u64,
    /// At most this many keys have had a record applied whose promised later one has not recovered.
    pub(super) older_keys: u64,
    /// Messages for the first records that failed or were dropped.
    pub troubles: Vec<String>,
    /// Messages for results that differ from `--expect`, and for records whose keys have moved.
    pub differences: Vec<String>,
    /// Records per second.
    pub rate: Option<f64>,
    /// The offset of the cases topic at which its receipts begin, by task.
    pub(super) receipts_from: Vec<i64>,
    /// False in jobs that 0.1.0 wrote. Their `reason` keeps its exact match, so that they resume
    /// with the records that they planned.
    pub(super) matches_last_failure: bool,
}

#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, IntoStaticStr,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum JobState {
    #[default]
    Running,
    Paused,
    /// It has not ended, and no process runs it.
    Interrupted,
    /// All records were sent and have a result.
    Done,
    /// Stopped by its canary or a failure threshold.
    Stopped,
    Cancelled,
}

/// A command to a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobCommand {
    Pause,
    Resume,
    Cancel,
    /// Like `20/s`.
    Rate(String),
}

/// The latest value of each key in the jobs topic.
#[derive(Debug, Default)]
pub(super) struct JobTable {
    entries: BTreeMap<Bytes, Bytes>,
    /// The next offset to read.
    pub(super) next: Option<Offset>,
}

/// A stored job command and its author.
#[derive(Serialize, Deserialize)]
struct StoredCommand {
    what: String,
    by: String,
}

impl JobState {
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Whether the state is final.
    pub const fn has_ended(self) -> bool {
        matches!(self, Self::Done | Self::Stopped | Self::Cancelled)
    }
}

impl Job {
    /// The job as it is stored, but with a redacted filter and with its summary.
    pub fn to_json(&self, redactor: &Redactor) -> serde_json::Value {
        let mut json = serde_json::json!(self);
        if let Some(filter) = json.pointer_mut("/order/filter") {
            *filter = self.order.filter.to_json(redactor);
        }
        if let Some(members) = json.as_object_mut() {
            members.insert("applied".to_owned(), self.applied().into());
            members.insert("overtaken".to_owned(), self.overtaken().into());
            members.insert("summary".to_owned(), self.summary().into());
        }
        json
    }

    /// The number of sent records that have no result yet.
    pub fn in_flight(&self) -> u64 {
        self.sent.saturating_sub(self.results.values().sum())
    }

    /// Whether the job finished with the expected results, or without failures if none were
    /// specified, no record was overtaken, and no key is left at an older record.
    pub fn is_success(&self) -> bool {
        let is_judged = self.order.options.expect.is_some()
            || !self.results.contains_key(ReplayResult::Failed.as_str());
        self.state == JobState::Done
            && self.differences.is_empty()
            && is_judged
            && self.lost == 0
            && self.overtaken() == 0
            && self.older_keys == 0
    }

    /// Whether a process runs it.
    pub(crate) fn is_attended(&self, now: Timestamp) -> bool {
        !self.state.has_ended()
            && now.since(Timestamp::from_millis(self.written)) < INTERRUPTED_AFTER
    }

    pub(super) fn ranges(&self) -> Vec<OffsetRange> {
        self.left
            .iter()
            .filter_map(|range| range.parse().ok())
            .collect()
    }

    pub(super) fn sent_runs(&self) -> SentRuns {
        let single = self.sent_ahead.iter().map(|at| (at.0, at.1, at.1));
        let runs = single.chain(self.sent_runs.iter().copied());
        runs.map(|(partition, first, last)| ((Partition(partition), Offset(first)), Offset(last)))
            .collect()
    }

    pub(super) fn set_sent_runs(&mut self, runs: &SentRuns) {
        self.sent_ahead.clear();
        self.sent_runs.clear();
        for ((partition, first), last) in runs {
            if first == last {
                self.sent_ahead.push((partition.0, first.0));
            } else {
                self.sent_runs.push((partition.0, first.0, last.0));
            }
        }
    }

    /// Updates the results, and compares them with `expected` once the job has ended.
    pub(super) fn note(
        &mut self,
        results: &ReplayResults,
        expected: &BTreeMap<ReplayResult, u64>,
        wording: Wording,
    ) {
        // The stored counts are more complete until the receipts of an earlier process are reread,
        // and after receipts are deleted.
        if results.ended() < self.results.values().sum() {
            return;
        }
        self.results = results
            .counts
            .iter()
            .map(|(result, count)| (wording.shown(result.as_str()).to_owned(), *count))
            .collect();
        self.filtered = 0;
        self.troubles = [self.refused.as_slice(), &results.troubles].concat();
        let differs = |(result, count): (&ReplayResult, &u64)| {
            let found = results.count(*result);
            (found != *count).then(|| {
                format!(
                    "{count} {} were expected, and there are {found}",
                    wording.shown(result.as_str())
                )
            })
        };
        self.differences = if self.state.has_ended() {
            let moved = (results.moved > 0).then(|| {
                format!(
                    "{} dropped because the source has grown; repeat the command",
                    agreeing(results.moved, "record was", "records were")
                )
            });
            expected.iter().filter_map(differs).chain(moved).collect()
        } else {
            Vec::new()
        };
    }
}

/// Reads the replay jobs in the jobs topic, and writes commands for them.
#[derive(Clone, Copy, Debug)]
pub struct JobStore<'a> {
    client: &'a PipelineClient,
}

impl<'a> JobStore<'a> {
    pub const fn new(client: &'a PipelineClient) -> Self {
        Self { client }
    }

    /// The jobs of this pipeline as their processes last wrote them, the newest first.
    pub fn jobs(&self) -> Result<Vec<Job>, DlqError> {
        let table = self.table_with_warning()?;
        let ids = table
            .entries
            .keys()
            .filter_map(|key| str::from_utf8(key.strip_prefix(b"job/")?).ok());
        let mut jobs: Vec<Job> = ids
            .filter_map(|id| table.job(id, self.client.now()))
            .filter(|job| job.pipeline == self.client.pipeline.stored_name())
            .collect();
        jobs.sort_by_key(|job| std::cmp::Reverse(job.started));
        Ok(jobs)
    }

    /// A job with its current results, or `None` if the id is unknown.
    pub fn job(&self, id: &ReplayId) -> Result<Option<Job>, DlqError> {
        let Some(mut job) = self.job_in(&self.table_with_warning()?, id)? else {
            return Ok(None);
        };
        // Receipts have the retention of cases. The counts in a job never expire.
        if job.in_flight() > 0 {
            let expected = job
                .order
                .options
                .read(&self.client.pipeline)
                .map(|rules| rules.expect)
                .unwrap_or_default();
            job.note(
                &ReplayResults::read(self.client, id, &job.receipts_from)?,
                &expected,
                self.client.wording(),
            );
        }
        Ok(Some(job))
    }

    /// Sends a command to a job, running or not, and returns the updated job.
    pub fn control_job(
        &self,
        id: &ReplayId,
        job_command: &JobCommand,
        actor: &Actor,
    ) -> Result<Job, DlqError> {
        let (kind, what) = match job_command {
            JobCommand::Pause => (COMMAND_KEY, "pause"),
            JobCommand::Resume => (COMMAND_KEY, "resume"),
            JobCommand::Cancel => (COMMAND_KEY, "cancel"),
            JobCommand::Rate(rate) => per_second(rate).map(|_| ("rate", rate.as_str()))?,
        };
        let word = if kind == "rate" {
            format!("rate {what}")
        } else {
            what.to_owned()
        };
        let action = AuditAction::without_filter(actor, format!("job {id} {word}"));
        let mut table = self.table_with_warning()?;
        // An open transaction may hide the job.
        if self.job_in(&table, id)?.is_none() {
            self.client.logs.clear_hidden();
            table = self.job_table()?;
        }
        let refusal = match self.job_in(&table, id)?.map(|job| job.state) {
            None => Some(format!("there is no job `{id}`\nhint: redrive dlq jobs ls")),
            Some(JobState::Cancelled) if *job_command == JobCommand::Cancel => None,
            Some(state) if state.has_ended() => Some(format!(
                "job `{id}` is {}\nhint: start a new replay for the remaining records",
                state.as_str()
            )),
            Some(_) => None,
        };
        let audit = AuditLog::new(self.client);
        if let Some(why) = refusal {
            return Err(audit.refuse(&action, &why));
        }
        let command = self.entry(
            kind,
            id,
            &StoredCommand {
                what: what.to_owned(),
                by: actor.by.clone(),
            },
        );
        table.take(command.2.clone());
        // Audit first, so that no command takes effect unaudited.
        let producer = OpsProducer::plain(&self.client.topology.kafka, &self.client.pipeline)?;
        producer.write(vec![audit.record(&action, "", Value::Null)])?;
        producer.write(vec![command])?;
        Ok(table
            .job(id.as_str(), self.client.now())
            .unwrap_or_default())
    }

    pub(super) fn job_in(&self, table: &JobTable, id: &ReplayId) -> Result<Option<Job>, DlqError> {
        match table.job(id.as_str(), self.client.now()) {
            Some(job) if job.pipeline != self.client.pipeline.stored_name() => {
                let mut pipelines = self.client.topology.pipelines.iter();
                let owner = pipelines.find(|pipeline| pipeline.stored_name() == job.pipeline);
                let name = owner.map_or(&job.pipeline, |pipeline| &pipeline.name);
                Err(DlqError::Input(format!(
                    "job `{id}` belongs to pipeline `{name}`\nhint: --pipeline {name}"
                )))
            }
            None if table.entries.contains_key(format!("job/{id}").as_bytes()) => {
                Err(DlqError::Refused(format!(
                    "job `{id}` cannot be read: a newer redrive may have written it"
                )))
            }
            job => Ok(job),
        }
    }

    pub(super) fn entry(
        &self,
        kind: &str,
        id: &ReplayId,
        value: &impl Serialize,
    ) -> OutgoingRecord<'a> {
        let value = serde_json::to_vec(value).unwrap_or_default();
        (
            &self.client.topology.jobs.name,
            Partition(0),
            record(
                self.client.now(),
                Some(format!("{kind}/{id}").into()),
                Some(value.into()),
                Vec::new(),
            ),
        )
    }

    /// Reads everything written before this call.
    pub(super) fn job_table(&self) -> Result<JobTable, DlqError> {
        self.read_table(
            &self
                .client
                .logs
                .settled(&self.client.topology.jobs.name, &[Partition(0)])?,
        )
    }

    /// Reads without waiting for a transaction that a killed process left open.
    pub(super) fn table_without_waiting(&self) -> Result<JobTable, DlqError> {
        self.read_table(&self.client.logs.bounds(&self.client.topology.jobs.name)?)
    }

    /// Reads without waiting, and adds a warning if an open transaction hides records.
    fn table_with_warning(&self) -> Result<JobTable, DlqError> {
        self.read_table(&self.client.logs.ranges(&self.client.topology.jobs.name)?)
    }

    fn read_table(&self, ranges: &[OffsetRange]) -> Result<JobTable, DlqError> {
        let mut table = JobTable {
            next: ranges.first().map(|range| range.to),
            ..JobTable::default()
        };
        self.client
            .logs
            .read_all(ranges, |_, record| table.take(record))?;
        Ok(table)
    }
}

impl JobTable {
    pub(super) fn take(&mut self, record: Record) {
        // Copy the bytes, or each entry keeps the buffer of its whole fetch alive.
        let key = Bytes::copy_from_slice(&record.key.unwrap_or_default());
        let value = record.value;
        match value {
            Some(value) => self.entries.insert(key, Bytes::copy_from_slice(&value)),
            None => self.entries.remove(&key),
        };
    }

    /// Applies the latest commands to a job that has not ended.
    pub(super) fn apply_commands(&self, job: &mut Job) {
        if job.state.has_ended() {
            return;
        }
        job.rate = self
            .command("rate", &job.id)
            .and_then(|command| per_second(&command.what).ok())
            .or(job.rate);
        (job.state, job.why) = match self.command(COMMAND_KEY, &job.id) {
            Some(StoredCommand { what, by }) if what == "cancel" => (
                JobState::Cancelled,
                Some(format!("`{by}` has cancelled it")),
            ),
            Some(StoredCommand { what, by }) if what == "pause" => {
                (JobState::Paused, Some(format!("`{by}` has paused it")))
            }
            Some(_) | None => (JobState::Running, None),
        };
    }

    fn job(&self, id: &str, now: Timestamp) -> Option<Job> {
        let mut job: Job =
            serde_json::from_slice(self.entries.get(format!("job/{id}").as_bytes())?).ok()?;
        self.apply_commands(&mut job);
        if job.state == JobState::Running && !job.is_attended(now) {
            job.state = JobState::Interrupted;
        }
        Some(job)
    }

    fn command(&self, kind: &str, id: &str) -> Option<StoredCommand> {
        serde_json::from_slice(self.entries.get(format!("{kind}/{id}").as_bytes())?).ok()
    }
}

#[cfg(test)]
mod stored_format_tests;
