//! A service that accepts records as jobs, and the checks of the requests that it gets.
//!
//! A job counts as open until the service has told its end, which is later than a real service
//! needs. Only the task's owner reaches the service, because the runtime stops the calls of others.

use std::collections::BTreeMap;
use std::time::Duration;

use redrive_core::failure::outcome::{Cause, Failure, Outcome, VerifyResult};
use redrive_core::failure::rule::Condition;
use redrive_core::record::class::ReasonName;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::headers::job::JobLocation;
use redrive_core::retry::job::{JOB_LOCATION, JOB_STATE, JOB_VANISHED, JobStatus, unknown_state};
use redrive_core::worker::event::Delivery;
use redrive_engine::Input;
use redrive_topology::model::{Accepted, BodyField, JobRule, PollMeaning};

use super::comparison;
use super::sources::burst::is_in_burst;
use crate::cluster::Topic;
use crate::cluster::log::Stored;
use crate::cluster::transactions::TxnNumber;
use crate::coverage::Situation;
use crate::exemption::Exemption;
use crate::lineage::{self, RecordOrigin};
use crate::model::{Finding, found};
use crate::planted_bugs::Bug;
use crate::random::Random;
use crate::source;
use crate::world::{WorkerStep, World};

#[derive(Default)]
pub(crate) struct JobService {
    /// The location of a job is its index.
    jobs: Vec<Job>,
    /// The latest job of each record that has not ended.
    current: BTreeMap<RecordOrigin, usize>,
}

struct Job {
    root: RecordOrigin,
    /// The order key, if the job must hold it.
    key: Option<Vec<u8>>,
    posted_as: DeliveryId,
    posted_at: Duration,
    ends_at: Duration,
    retry_after: Option<Duration>,
    /// `None` if it vanishes or is cancelled.
    outcome: Option<Outcome>,
    is_cancelled: bool,
    /// redrive has committed it as open.
    is_stored: bool,
    is_open: bool,
}

/// A request or a poll in flight.
#[derive(Debug)]
pub(crate) struct JobCall {
    call: Delivery,
    status: JobStatus,
}

impl JobService {
    fn open(&self) -> impl Iterator<Item = (usize, &Job)> {
        let jobs = self
            .current
            .values()
            .map(|index| (*index, &self.jobs[*index]));
        jobs.filter(|(_, job)| job.is_open)
    }

    /// Whether a verification finds the job of a record running. Otherwise it tells the end.
    pub(crate) fn is_running(&mut self, root: RecordOrigin, now: Duration) -> bool {
        self.current.get(&root).is_some_and(|index| {
            let job = &mut self.jobs[*index];
            job.is_open &= now < job.ends_at;
            job.is_open
        })
    }

    fn running(&self, index: usize) -> JobStatus {
        JobStatus::Running {
            location: JobLocation::new(format!("/{index}")).expect("a path"),
            retry_after: self.jobs[index].retry_after,
        }
    }
}

fn index_in(location: &str) -> Option<usize> {
    location.strip_prefix('/')?.split('#').next()?.parse().ok()
}

fn job_rules() -> Accepted {
    let rule = |code: &str| {
        vec![JobRule {
            when: Condition {
                code: vec![code.to_owned()],
                ..Condition::default()
            },
            ..JobRule::default()
        }]
    };
    Accepted {
        code: Some("/state".parse().expect("a pointer")),
        running: rule("running"),
        failed: rule("failed"),
        succeeded: rule("done"),
        ..Accepted::default()
    }
}

impl World {
    pub(crate) fn post(&mut self, slot: usize, call: Delivery) {
        let (mut outcome, takes) = self.handler_response(&call);
        let mut status = JobStatus::Ended(outcome.clone());
        if self.is_by_owner(slot, &call) {
            let checked = self.check_post(&call);
            self.judge(checked);
            if let Some(accepted) = self.accept(&call, &mut outcome) {
                status = accepted;
            }
            let checked = self.check_open_jobs();
            self.judge(checked);
        }
        if !self.begin_execution(slot, &call, &outcome) {
            return self.crash_in_call(slot, takes);
        }
        let step = WorkerStep::JobCallEnds(Box::new(JobCall { call, status }));
        self.worker_after(slot, takes, step);
    }

    pub(crate) fn poll_job(&mut self, slot: usize, call: Delivery, location: &JobLocation) {
        self.called(slot, &call);
        let started = self
            .checker
            .poll_starts(&self.cluster, &self.slots[slot], &call, self.now);
        self.check(started);
        let Some(index) = index_in(location.as_str()) else {
            self.reached
                .insert(Situation::Swarm("job without a location"));
            let status = self.slow_failure(JOB_LOCATION);
            let step = WorkerStep::JobCallEnds(Box::new(JobCall { call, status }));
            return self.worker_after(slot, Duration::ZERO, step);
        };
        let checked = self.check_poll(&call, index);
        self.judge(checked);
        let is_heard = self.is_by_owner(slot, &call)
            && self.mood.0 == source::HandlerHealth::Well
            && (self.plan.is_calm() || self.random.chance(90));
        let status = if !is_heard {
            self.reached.insert(Situation::Swarm("poll failed"));
            let causes = [Cause::NotSent, Cause::TimedOut, Cause::status(500)];
            JobStatus::NoAnswer(Failure::new(self.random.pick(&causes).clone(), ""))
        } else {
            self.answer_poll(index, &call)
        };
        let takes = self.delay(1, 50);
        let step = WorkerStep::JobCallEnds(Box::new(JobCall { call, status }));
        self.worker_after(slot, takes, step);
    }

    /// The service answers with a status and a state, and the topology's rules give them their meaning.
    fn answer_poll(&mut self, index: usize, call: &Delivery) -> JobStatus {
        let job = &mut self.service.jobs[index];
        let is_disturbed = !self.plan.is_calm() && self.random.chance(10);
        let is_new = self.now < job.posted_at + Duration::from_secs(5);
        let has_ended = self.now >= job.ends_at;
        let (status, state) = match &job.outcome {
            _ if is_disturbed && is_new => (404, ""),
            _ if !has_ended && is_disturbed => (200, "paused"),
            _ if !has_ended => *self.random.pick(&[(202, ""), (200, "running")]),
            Some(Outcome::Done(_)) => (200, "done"),
            Some(Outcome::Failed(_)) => (200, "failed"),
            None if job.is_cancelled => (200, "cancelled"),
            None => (404, ""),
        };
        if has_ended && !(is_disturbed && is_new) {
            job.is_open = false;
            self.reached.insert(Situation::Swarm("job ended"));
        }
        let outcome = job.outcome.clone().filter(|_| has_ended);
        let mut rules = job_rules();
        if self.bug == Some(Bug::UnlistedStateSucceeds) {
            let mut any_state = JobRule::default();
            any_state.when.status.push(200..=200);
            rules.succeeded = vec![any_state];
        }
        match rules.meaning(status, |_| BodyField::Code(state.to_owned())) {
            PollMeaning::Running => self.service.running(index),
            PollMeaning::Succeeded | PollMeaning::Failed => {
                let root = RecordOrigin::of(&call.envelope);
                JobStatus::Ended(outcome.unwrap_or_else(|| source::done(&self.plan, root, call)))
            }
            PollMeaning::Vanished => {
                self.reached.insert(Situation::Swarm("job not found"));
                JobStatus::NotFound(Failure::new(Cause::status(status), ""))
            }
            _ if has_ended => self.slow_failure(JOB_STATE),
            _ => JobStatus::NoAnswer(unknown_state(JOB_STATE, String::new())),
        }
    }

    /// The result of all polls until the deadline, of which a run can afford only a few.
    fn slow_failure(&self, reason: ReasonName) -> JobStatus {
        JobStatus::NoAnswer(
            unknown_state(reason, String::new())
                .with_retry_after(Some(self.plan.policy.deadline / 5)),
        )
    }

    pub(crate) fn job_call_ends(&mut self, slot: usize, JobCall { call, status }: JobCall) {
        let process = self.slots[slot].process();
        let delivery = call.id;
        let outcome = match &status {
            JobStatus::Ended(outcome) => Some(outcome.clone()),
            JobStatus::Running { .. } | JobStatus::NotFound(_) | JobStatus::NoAnswer(_) => None,
        };
        if !matches!(status, JobStatus::Ended(_)) {
            let root = RecordOrigin::of(&call.envelope);
            self.checker
                .verified(process, &call, root, &VerifyResult::Pending);
        }
        if let Some(outcome) = outcome {
            self.checker
                .on_handler_response(process, delivery, &outcome);
        }
        self.checker.handler_ends(process, delivery);
        self.feed(slot, Input::JobAnswered { delivery, status });
    }

    /// Notes the jobs that a committed transaction stores, and forgets those whose records end.
    pub(crate) fn note_jobs(&mut self, serial: TxnNumber) {
        let checked = self.check_job_ends(serial);
        self.judge(checked);
        let JobService { jobs, current } = &mut self.service;
        for tier in self.plan.policy.topic_lanes().map(Topic::from) {
            for (.., copy) in self.cluster.written(serial, tier) {
                if let Some(location) = lineage::text(&copy.record.headers, "redrive-job") {
                    let of_record = || current.get(&copy.origin?).copied();
                    if let Some(index) = index_in(location).or_else(of_record) {
                        jobs[index].is_stored = true;
                    }
                }
            }
        }
        current.retain(|root, index| {
            let has_ended = self.checker.has_ended(*root, jobs[*index].posted_as);
            if has_ended {
                // A replay posts again.
                self.dependency.forget(*root);
            }
            !has_ended
        });
    }

    /// A stored job succeeds or vanishes only if it has done so at the service.
    fn check_job_ends(&self, serial: TxnNumber) -> Result<(), Finding> {
        let stored_job = |record: &Stored| {
            let job = &self.service.jobs[*self.service.current.get(&record.origin?)?];
            job.is_stored.then_some(job)
        };
        for (.., output) in self.cluster.written(serial, Topic::Output) {
            if let Some(job) = stored_job(output).filter(|job| job.is_open || job.outcome.is_none())
            {
                return found(
                    "job end",
                    format!("{:?} succeeds without its job", job.root),
                );
            }
        }
        for (.., letter) in self.cluster.written(serial, Topic::DeadLetter) {
            let reason = lineage::text(&letter.record.headers, "redrive-reason");
            if let Some(job) = stored_job(letter).filter(|_| reason == Some(JOB_VANISHED.as_str()))
                && (job.outcome.is_some() || job.is_open)
            {
                return found(
                    "job end",
                    format!("the job of {:?} has not vanished", job.root),
                );
            }
        }
        Ok(())
    }

    fn is_by_owner(&self, slot: usize, call: &Delivery) -> bool {
        let process = self.slots[slot].process();
        self.checker
            .is_owner((process, call.id.partition.0, call.id.epoch))
    }

    /// Opens a job that ends with `outcome`, or finds the open one and takes its outcome. With `None`,
    /// `outcome` is the response to the request.
    fn accept(&mut self, call: &Delivery, outcome: &mut Outcome) -> Option<JobStatus> {
        let root = RecordOrigin::of(&call.envelope);
        if self.plan.is_calm() {
            // Its job must be the same in all compared runs.
            let record = (&call.envelope.foreign[..], call.envelope.origin_timestamp);
            self.random = Random::new(source::calm_temper(
                &self.plan,
                root,
                record,
                10 + u64::from(call.attempt),
            ));
        }
        let existing = self.service.open().find(|(_, job)| job.root == root);
        match outcome {
            Outcome::Failed(failure) if failure.cause == Cause::NotSent => return None,
            Outcome::Failed(failure) if !failure.had_no_effect() => {
                if existing.is_none() && self.random.chance(50) {
                    self.reached.insert(Situation::Swarm("202 lost"));
                    self.open_job(call, source::done(&self.plan, root, call));
                }
                return None;
            }
            Outcome::Failed(_) if self.random.chance(40) => return None,
            Outcome::Done(_) | Outcome::Failed(_) => {}
        }
        if let Some((index, job)) = existing {
            *outcome = job.outcome.clone().unwrap_or(outcome.clone());
            self.reached.insert(Situation::Swarm("job found again"));
            return Some(self.service.running(index));
        }
        if self.random.chance(15) {
            return None;
        }
        let index = self.open_job(call, outcome.clone());
        if self.plan.is_calm() || self.random.chance(98) {
            return Some(self.service.running(index));
        }
        Some(JobStatus::Running {
            location: JobLocation::UNKNOWN,
            retry_after: None,
        })
    }

    fn open_job(&mut self, call: &Delivery, outcome: Outcome) -> usize {
        let root = RecordOrigin::of(&call.envelope);
        let random = &mut self.random;
        let policy = &self.plan.policy;
        let index = self.service.jobs.len();
        let (lasts, retry_after) = match random.below(50) {
            0 if !self.plan.is_calm() => (policy.deadline * 2, Some(policy.deadline / 5)),
            1..=5 => (random.millis(0, 20_000), Some(random.millis(2_000, 30_000))),
            _ => (policy.schedule.delays[0] * random.below(5) as u32, None),
        };
        let key = self.parked_key(call);
        self.service.jobs.push(Job {
            root,
            key,
            posted_as: call.id,
            posted_at: self.now,
            ends_at: self.now + lasts,
            retry_after,
            outcome: (self.plan.is_calm() || self.random.chance(97)).then_some(outcome),
            is_cancelled: self.random.chance(50),
            is_stored: false,
            is_open: true,
        });
        self.service.current.insert(root, index);
        index
    }

    /// The key of a record under `park`. A replay and a scheduled record join their key late.
    fn parked_key(&self, call: &Delivery) -> Option<Vec<u8>> {
        let policy = &self.plan.policy;
        let envelope = &call.envelope;
        let is_scheduled = envelope
            .foreign
            .iter()
            .any(|header| Some(&header.name) == policy.due.as_ref());
        if !policy.order.parks() {
            return None;
        }
        let key = policy.order.key_of(envelope)?;
        (!Exemption::JoinsKeyLate.covers(envelope.life.replay.is_some() || is_scheduled))
            .then(|| key.to_vec())
    }

    fn check_post(&self, call: &Delivery) -> Result<(), Finding> {
        let root = RecordOrigin::of(&call.envelope);
        let key = self.parked_key(call);
        if let Some(job) = self
            .service
            .current
            .get(&root)
            .map(|index| &self.service.jobs[*index])
            && job.is_stored
            && (job.is_open || !matches!(job.outcome, Some(Outcome::Failed(_))))
        {
            return found("posted again", format!("{root:?} has a stored job"));
        }
        let holds_key = |(_, job): &(usize, &Job)| {
            job.is_stored && job.root.place == root.place && key.is_some() && job.key == key
        };
        match self.service.open().find(holds_key) {
            Some((_, job)) => found("parked job", format!("{root:?} passes {:?}", job.root)),
            None => Ok(()),
        }
    }

    fn check_poll(&self, call: &Delivery, index: usize) -> Result<(), Finding> {
        let root = RecordOrigin::of(&call.envelope);
        let job = &self.service.jobs[index];
        if job.root != root {
            return found("poll", format!("{root:?} polls the job of {:?}", job.root));
        }
        let late = call
            .due
            .map_or(Duration::ZERO, |due| self.wall(0).since(due));
        if late > comparison::MAX_DELAY * 5
            && !Exemption::Saturated.covers(!comparison::is_unhindered(&self.plan))
            && !Exemption::TroubledTenant.covers(is_in_burst(&call.envelope.foreign))
        {
            return found("poll", format!("{root:?} is polled {late:?} late"));
        }
        Ok(())
    }

    fn check_open_jobs(&mut self) -> Result<(), Finding> {
        let policy = &self.plan.policy;
        // Each task has a slot, also after a growth.
        let most = policy
            .jobs
            .expect("it has jobs")
            .max_open
            .max(self.plan.partitions as u32);
        let open = self
            .service
            .open()
            .filter(|(_, job)| self.now < job.posted_at + policy.deadline);
        let open: Vec<_> = open.map(|(_, job)| job.root).collect();
        if open.len() == most as usize {
            self.reached.insert(Situation::Swarm("max-open reached"));
        }
        match self.service.open().count() > most as usize
            && !Exemption::JobPastDeadline.covers(open.len() <= most as usize)
        {
            true => found("max-open", format!("{open:?} are open, of {most}")),
            false => Ok(()),
        }
    }
}
