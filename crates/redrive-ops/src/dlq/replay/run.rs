//! Runs a replay job, sending for as long as its results allow.

use std::ops::ControlFlow;
use std::time::Duration;

use serde_json::{Value, json};

use crate::audit::{Actor, AuditAction, AuditLog};
use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::replay::feed::PlanReader;
use crate::dlq::replay::job::{HEARTBEAT_INTERVAL, Job, JobState, JobStore, JobTable};
use crate::dlq::replay::left_out::{CHANGED, EVIDENCE_LOST, REFUSED};
use crate::dlq::replay::plan::Replayer;
use crate::dlq::replay::results::{MAX_LISTED, ReplayResults};
use crate::dlq::replay::throttle::Throttle;
use crate::dlq::replay::{ParsedOptions, ReplayMode, ReplayOptions, ReplaySpec, copy};
use crate::dlq::select::CaseReader;
use crate::error::DlqError;
use redrive_core::config::policy::OrderPolicy;
use redrive_core::record::position::{Offset, Partition};
use redrive_core::record::replay::{ReplayId, ReplayResult};
use redrive_core::time::Monotonic;
use redrive_kafka::client::config::Isolation;
use redrive_kafka::client::error::OpsError;
use redrive_kafka::operator::control_client::RESPONSE_TIMEOUT;
use redrive_kafka::operator::producer::{OpsProducer, OutgoingRecord, WriteError};
use redrive_kafka::reader::range_reader::RangeReader;

/// The interval for polling results and commands.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The most records of a job without a result, under `park`. Workers hold them even beyond their
/// limits, to keep their order, so only the job can bound that memory.
const MAX_PARKED: u64 = 100_000;

/// A job with records in flight is stalled if it gets no new result for this long.
pub const STALLED_AFTER: Duration = RESPONSE_TIMEOUT;

/// Runs a job. Only one process does so at a time.
#[derive(Debug)]
pub struct Runner<'a> {
    client: &'a PipelineClient,
    actor: Actor,
    id: ReplayId,
    job: Job,
    rules: ParsedOptions,
    feed: PlanReader,
    producer: OpsProducer,
    results: ReplayResults,
    table: JobTable,
    /// Reads commands uncommitted, so that another job's open transaction does not delay them.
    commands: RangeReader,
    written: Monotonic,
    /// The most records in a transaction. Halved when the replay topic refuses one, until that
    /// record is sent alone.
    transaction_size: u64,
    /// The [`Job::older_keys`] of earlier processes. This one does not know which keys they are.
    older_keys_before: u64,
}

impl<'a> Replayer<'a> {
    /// Starts a job, or resumes the one with this id and fences its previous process. Sends no
    /// copies yet.
    pub fn begin(
        &self,
        id: &ReplayId,
        order: &ReplaySpec,
        actor: &Actor,
    ) -> Result<Runner<'a>, DlqError> {
        let mut action = AuditAction {
            actor,
            what: format!("{} {id}", order.kind.as_str()),
            filter: order.filter.words(&self.client.redactor()),
        };
        order.options.read(&self.client.pipeline)?;
        let jobs = JobStore::new(self.client);
        let allowed_job = |table: &JobTable| {
            let found = jobs.job_in(table, id)?;
            match refusal(id, found.as_ref(), order, actor) {
                Some(why) => Err(AuditLog::new(self.client).refuse(&action, &why)),
                None => Ok(found),
            }
        };
        // An invalid command must not fence a running job.
        allowed_job(&jobs.table_without_waiting()?)?;
        // Initialise the producer first. Only then is the progress of the previous process final.
        let producer = super::producer(self.client, id)?;
        let table = jobs.job_table()?;
        let (job, feed) = match allowed_job(&table)? {
            None => self.new_job(id, order, &action)?,
            Some(mut job) => {
                action.what = format!("go-on {id}");
                action.filter = job.order.filter.words(&self.client.redactor());
                let feed = self.plan_rest(&mut job, order)?.feed;
                (job, feed)
            }
        };
        let rules = job.order.options.read(&self.client.pipeline)?;
        let commands = self.client.reader(Isolation::Uncommitted)?;
        commands.follow(
            &self.client.topology.jobs.name,
            [(Partition(0), table.next.unwrap_or(Offset(0)))].into_iter(),
        )?;
        let results =
            ReplayResults::follow(self.client, id, &job.receipts_from, rules.failures_in_100)?;
        let actor = actor.clone();
        let id = id.clone();
        let written = self.client.monotonic();
        let transaction_size = u64::MAX;
        let older_keys_before = job.older_keys;
        let mut runner = Runner {
            client: self.client,
            actor,
            id,
            job,
            rules,
            feed,
            producer,
            results,
            table,
            commands,
            written,
            transaction_size,
            older_keys_before,
        };
        runner.table.apply_commands(&mut runner.job);
        runner.write(vec![AuditLog::new(self.client).record(
            &action,
            "",
            runner.counts(),
        )])?;
        Ok(runner)
    }

    fn new_job(
        &self,
        id: &ReplayId,
        order: &ReplaySpec,
        action: &AuditAction<'_>,
    ) -> Result<(Job, PlanReader), DlqError> {
        let plan = self.plan(order, &action.actor.by)?;
        AuditLog::new(self.client).check_digest(action, order.digest.as_ref(), &plan.digest)?;
        if let Some(why) = &plan.preview.refusal {
            let error = AuditLog::new(self.client).refuse(action, why);
            return Err(if plan.preview.overtaken() > 0 {
                DlqError::Overtaken(error.to_string())
            } else {
                error
            });
        }
        let job = Job {
            pipeline: self.client.pipeline.stored_name().to_owned(),
            ticket: action.actor.ticket.clone(),
            receipts_from: CaseReader::new(self.client).case_ends()?,
            ..plan.job(id, order, &action.actor.by)
        };
        Ok((job, plan.feed))
    }
}

/// Why the job may not be started or resumed.
pub fn refusal(
    id: &ReplayId,
    found: Option<&Job>,
    order: &ReplaySpec,
    actor: &Actor,
) -> Option<String> {
    let Some(job) = found else {
        return actor
            .ticket
            .is_none()
            .then(|| "no ticket given\nhint: --ticket OPS-1234".to_owned());
    };
    let is_bare = order.filter.is_empty() && order.options == ReplayOptions::default();
    if job.state.has_ended() {
        Some(format!(
            "job `{id}` is {}\nhint: `redrive dlq jobs show {id}` has its report; start a new replay for the remaining records",
            job.state.as_str()
        ))
    } else if !is_bare
        && (order.kind, &order.filter, &order.options)
            != (job.order.kind, &job.order.filter, &job.order.options)
    {
        Some(format!(
            "job `{id}` has another filter or other options\nhint: to resume it, pass only --replay-id"
        ))
    } else if job.order.kind == ReplayMode::Edit && job.sent == 0 && order.value.is_none() {
        Some(format!(
            "job `{id}` has not sent its corrected value, and that value is not stored\nhint: edit the case again"
        ))
    } else {
        None
    }
}

impl<'a> Runner<'a> {
    pub const fn job(&self) -> &Job {
        &self.job
    }

    /// Runs until the job ends or `turn` breaks. `turn` is called several times a second.
    pub fn run(mut self, mut turn: impl FnMut(&Job) -> ControlFlow<()>) -> Result<Job, DlqError> {
        let mut pace = Throttle::new(self.now());
        let mut wait = Duration::ZERO;
        loop {
            self.results
                .poll_receipts(std::mem::replace(&mut wait, POLL_INTERVAL / 5))?;
            self.commands
                .hear(&self.client.topology.jobs.name, Duration::ZERO, |record| {
                    self.table.take(record)
                })?;
            self.table.apply_commands(&mut self.job);
            self.check_end();
            if self.job.state.has_ended() {
                return self.end();
            }
            if turn(&self.job).is_break() {
                // Makes readers see at once that the job is interrupted.
                self.job.written = 0;
                let entry = self.entry();
                self.producer.write(vec![entry])?;
                return Ok(Job {
                    state: JobState::Interrupted,
                    ..self.job
                });
            }
            let allowed = pace.next_batch(&self.job, self.room(), self.rules.batch, self.now());
            if allowed > 0 {
                pace.took(self.send(allowed)?);
                wait = Duration::ZERO;
            } else if self.now().since(self.written) >= HEARTBEAT_INTERVAL {
                self.results.follow_new_partitions()?;
                self.write(Vec::new())?;
            }
        }
    }

    fn room(&self) -> u64 {
        if self.feed.is_empty() {
            return 0;
        }
        let order = &self.client.pipeline.policy.order;
        allowance(&self.job, &self.results, self.rules.batch, order)
    }

    fn send(&mut self, most: u64) -> Result<u64, DlqError> {
        let client = self.client;
        let now = self.client.now();
        let replay = &client.pipeline.replay.name;
        let letters = self.feed.take(client, most.min(self.transaction_size))?;
        let copy = |letter: &DeadLetter| {
            (
                replay,
                letter.task,
                copy::of(
                    letter.clone(),
                    &self.feed.places,
                    &self.job,
                    &self.rules,
                    &client.pipeline.policy.order,
                    now,
                ),
            )
        };
        let lines: Vec<OutgoingRecord<'_>> = letters.iter().map(copy).collect();
        let count = u64::try_from(lines.len()).unwrap_or(u64::MAX);
        self.job.sent += count;
        let lost = std::mem::take(&mut self.feed.lost);
        if lost > 0 {
            self.job.lost += lost;
            *self
                .job
                .left_out
                .entry(EVIDENCE_LOST.to_owned())
                .or_default() += lost;
        }
        // The job's record in this transaction must count them, because the process may die after it.
        let kind = self.job.order.kind;
        for letter in &letters {
            self.results.promises.on_sent(kind, letter);
        }
        match self.try_write(lines) {
            Ok(()) => {
                self.transaction_size = self.transaction_size.saturating_mul(2);
                Ok(count)
            }
            Err(WriteError::Refused { topic, detail, .. }) if topic == *replay => {
                self.job.sent -= count;
                for name in letters.iter().map(|letter| kind.name_of(letter)) {
                    let promises = &mut self.results.promises;
                    promises.on_result(&name, ReplayResult::Dropped);
                }
                self.transaction_size = (count / 2).max(1);
                if let [letter] = letters.as_slice() {
                    self.leave_out(letter, &detail);
                } else {
                    // The broker refuses whole batches and does not name the record.
                    self.feed.put_back(letters);
                }
                Ok(0)
            }
            Err(error) => Err(OpsError::from(error).into()),
        }
    }

    /// Records that the replay topic refuses a record. Its case does not change.
    fn leave_out(&mut self, letter: &DeadLetter, detail: &str) {
        let job = &mut self.job;
        let topic = &self.client.pipeline.replay.name;
        job.lost += 1;
        *job.left_out.entry(REFUSED.to_owned()).or_default() += 1;
        if job.refused.len() < MAX_LISTED {
            let name = job.order.kind.name_of(letter);
            job.refused.push(format!(
                "{name} refused by topic `{topic}`: {detail}; see `redrive topics plan`"
            ));
        }
    }

    /// Ends the job if it is complete or a threshold is reached.
    fn check_end(&mut self) {
        let job = &mut self.job;
        let results = &self.results;
        let options = &job.order.options;
        let failed = results.count(ReplayResult::Failed);
        let why = if options.canary.is_some_and(|canary| job.sent <= canary) && failed > 0 {
            Some("the canary has failed".to_owned())
        } else if options
            .stop_after_failures
            .is_some_and(|most| failed >= most)
        {
            Some(format!("`{failed}` have failed"))
        } else if results.has_tripped
            && let Some(rate) = &options.stop_at_failure_rate
        {
            Some(format!("{rate} of the last 100 have failed"))
        } else {
            None
        };
        let is_all_sent = self.feed.is_empty() || job.sent >= job.planned;
        if is_all_sent && results.ended() >= job.sent {
            job.state = JobState::Done;
            job.why = None;
            let passed_over = job.planned.saturating_sub(job.sent + job.lost);
            if passed_over > 0 {
                job.left_out.insert(CHANGED.to_owned(), passed_over);
            }
        } else if !is_all_sent && why.is_some() {
            job.state = JobState::Stopped;
            job.why = why;
        }
        job.note(results, &self.rules.expect, self.client.wording());
    }

    /// Waits a limited time for the results of sent records, then writes the final report.
    fn end(mut self) -> Result<Job, DlqError> {
        let began = self.now();
        while self.results.ended() < self.job.sent && self.now().since(began) < RESPONSE_TIMEOUT {
            self.results.poll_receipts(POLL_INTERVAL)?;
        }
        self.job
            .note(&self.results, &self.rules.expect, self.client.wording());
        self.job.older_keys = self.older_keys();
        let action = AuditAction {
            actor: &self.actor,
            what: format!("end {}", self.id),
            filter: self.job.order.filter.words(&self.client.redactor()),
        };
        let words = [self.job.state.as_str().to_owned()]
            .into_iter()
            .chain(self.job.why.clone())
            .chain(self.job.older_data())
            .chain(self.job.differences.clone());
        let line = AuditLog::new(self.client).record(
            &action,
            &words.collect::<Vec<_>>().join("; "),
            self.counts(),
        );
        self.write(vec![line])?;
        Ok(self.job)
    }

    /// Writes these records and the updated job in one transaction.
    fn write(&mut self, lines: Vec<OutgoingRecord<'a>>) -> Result<(), DlqError> {
        Ok(self.try_write(lines).map_err(OpsError::from)?)
    }

    fn try_write(&mut self, mut lines: Vec<OutgoingRecord<'a>>) -> Result<(), WriteError> {
        self.job.written = self.client.now().as_millis();
        lines.push(self.entry());
        self.written = self.now();
        self.producer.try_write(&lines)
    }

    /// The job's record, with the ranges that the feed has not handed out.
    fn entry(&mut self) -> OutgoingRecord<'a> {
        let left = if self.job.state == JobState::Done {
            Vec::new()
        } else {
            self.feed.ranges()
        };
        self.job.older_keys = self.older_keys();
        self.job.set_sent_runs(&self.feed.sent_ahead(&left));
        self.job.left = left.iter().map(ToString::to_string).collect();
        JobStore::new(self.client).entry("job", &self.id, &self.job)
    }

    fn older_keys(&self) -> u64 {
        let recovered = self.results.count(ReplayResult::Recovered);
        let filtered = self.results.count(ReplayResult::Filtered);
        let has_kept_all = recovered + filtered >= self.job.planned && self.job.overtaken() == 0;
        let before = if has_kept_all {
            0
        } else {
            self.older_keys_before
        };
        before + self.results.promises.open_count()
    }

    fn counts(&self) -> Value {
        let Job {
            planned,
            sent,
            left_out,
            results,
            order,
            ..
        } = &self.job;
        json!({ "planned": planned, "sent": sent, "left_out": left_out, "results": results, "options": order.options })
    }

    fn now(&self) -> Monotonic {
        self.client.monotonic()
    }
}

/// How many more records the plan, the canary and the results so far allow.
fn allowance(job: &Job, results: &ReplayResults, batch: u64, order: &OrderPolicy) -> u64 {
    let options = &job.order.options;
    // A record that waits in a tier may still fail. With a threshold it counts as in flight
    // until it has a result.
    let back = if options.has_threshold() {
        results.ended()
    } else {
        results.taken
    };
    let canary = options
        .canary
        .filter(|canary| job.sent <= *canary && results.ended() < *canary);
    let most = canary
        .unwrap_or(job.planned)
        .min(job.planned)
        .min(back.saturating_add(batch));
    let parks = order.parks();
    let most_parked = parks.then(|| results.ended().saturating_add(MAX_PARKED));
    most.min(most_parked.unwrap_or(most))
        .saturating_sub(job.sent)
}

#[cfg(test)]
mod tests {
    use redrive_core::config::policy::OrderMode;

    use super::*;

    /// What a job of a million records sends if workers read them all, and only `ended` get a result.
    fn sent(mode: OrderMode, ended: u64) -> u64 {
        let order = OrderPolicy::from(mode);
        let mut job = Job {
            planned: 1_000_000,
            ..Job::default()
        };
        let mut results = ReplayResults::new(&"job".parse().unwrap(), None);
        while let more @ 1.. = allowance(&job, &results, 3_000, &order) {
            job.sent += more;
            results.taken = job.sent;
            let recovered = ended.min(job.sent);
            results.counts.insert(ReplayResult::Recovered, recovered);
        }
        job.sent
    }

    #[test]
    fn only_under_park_a_job_waits_while_100000_records_have_no_result() {
        assert_eq!(sent(OrderMode::Key, 0), 100_000);
        assert_eq!(sent(OrderMode::Key, 7), 100_007);
        assert_eq!(sent(OrderMode::Key, 950_000), 1_000_000);
        assert_eq!(sent(OrderMode::None, 0), 1_000_000);
    }
}
