//! The simulated transactor. It executes a transaction in micro-steps, and a fault may fire between
//! any two.

use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::policy::Policy;
use redrive_core::record::position::{Epoch, Lane, Offset};
use redrive_core::record::{Header, Record};
use redrive_core::worker::event::{
    AbortCause, Target, TaskCommit, Transaction, TransactionResult, Write,
};
use redrive_engine::Input;

use super::checker::CommitAuthor;
use super::cluster::group::Process;
use super::cluster::transactions::{ProducerEpoch, Refusal, TxnEnd, TxnNumber};
use super::cluster::{Topic, TopicPartition};
use super::coverage::of_result;
use super::exemption::Exemption;
use super::plan::{Identities, LostResponse, MicroStep};
use super::planted_bugs::Bug;
use super::random::mix;
use super::slot::Job;
use super::swarm::interruption::cuts::LoggedCommit;
use super::versions::rules;
use super::world::{Step, WorkerStep, World};

/// The next micro-step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TxnStage {
    Begin,
    Produce(usize),
    Check,
    Offsets,
    Commit,
    Abort(AbortCause),
    /// The commit is in flight.
    Sent,
}

impl TxnStage {
    const fn micro(&self) -> MicroStep {
        match self {
            Self::Begin => MicroStep::Begin,
            Self::Produce(_) => MicroStep::Produce,
            Self::Check => MicroStep::Check,
            Self::Offsets => MicroStep::Offsets,
            Self::Commit => MicroStep::Commit,
            Self::Abort(_) => MicroStep::Abort,
            Self::Sent => MicroStep::Verdict,
        }
    }
}

/// A commit in flight to the broker. It arrives even if its sender has died.
#[derive(Clone, Debug)]
pub(crate) struct SentCommit {
    process: Process,
    turn: usize,
    epoch: ProducerEpoch,
    reply: Reply,
    /// The tasks it is for.
    tasks: Vec<(i32, Epoch)>,
    /// The sender's policy.
    policy: Arc<Policy>,
    logged: Vec<LoggedCommit>,
}

/// Whether the client receives the result of its commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reply {
    Heard,
    Lost,
}

fn passing(detail: &str) -> AbortCause {
    AbortCause::Transient {
        detail: detail.to_owned(),
    }
}

impl World {
    pub(crate) fn begin_job(&mut self, slot: usize, mut transaction: Box<Transaction>) {
        if let Some(bug) = self.bug {
            self.corrupt_finished_commit(bug, &mut transaction);
        }
        if self.tears_commits() {
            self.add_history(slot, &mut transaction);
        }
        let mut tasks = Vec::from_iter(
            transaction
                .tasks
                .iter()
                .filter(|task| task.mark.has_entries),
        );
        tasks.sort_by_key(|task| task.partition);
        if !tasks.is_empty() {
            let lanes = tasks.iter().flat_map(|task| {
                task.finished.iter().map(move |(lane, field)| {
                    (task.partition.0, lane, field.count, field.listed.ranges())
                })
            });
            self.log_line(format_args!(
                "w{slot} commits as finished {:?}",
                lanes.collect::<Vec<_>>()
            ));
        }
        let formed = self.checker.transaction_formed(
            &self.cluster,
            self.slots[slot].process(),
            &transaction,
            self.slots[slot].job.is_some(),
            self.now,
        );
        self.check(formed);
        let worker = &mut self.slots[slot];
        let turn = worker.turn;
        worker.turn = 1 - turn;
        worker.job = Some(Job {
            transaction,
            turn,
            membership: worker.membership,
            begun: self.now,
            stage: TxnStage::Begin,
            stale: false,
            stored: Vec::new(),
            offsets_taken: false,
        });
        self.next_stage(slot, TxnStage::Begin);
    }

    pub(crate) fn next_stage(&mut self, slot: usize, stage: TxnStage) {
        // A real client sends the records of a transaction together.
        let wait = match stage {
            TxnStage::Produce(1..) if self.script.is_some() => Duration::ZERO,
            _ => self.latency(),
        };
        if let Some(job) = &mut self.slots[slot].job {
            job.stage = stage;
        }
        self.worker_after(slot, wait, WorkerStep::Transactor);
    }

    pub(crate) fn transactor_step(&mut self, slot: usize) {
        let Some(job) = &self.slots[slot].job else {
            return;
        };
        let stage = job.stage.clone();
        if self.holds(slot, stage.micro(), || WorkerStep::Transactor) {
            return;
        }
        // A fault may have switched the transaction to aborting.
        let Some(job) = &self.slots[slot].job else {
            return;
        };
        let stage = job.stage.clone();
        if self.stalled_until > self.now {
            self.next_stage(slot, stage);
            return;
        }
        match stage {
            TxnStage::Begin => self.begin(slot),
            TxnStage::Produce(index) => self.produce(slot, index),
            TxnStage::Check => self.check_epochs(slot),
            TxnStage::Offsets => self.send_offsets(slot),
            TxnStage::Commit if self.tear(slot) => {
                self.slots[slot].job.as_mut().unwrap().stage = TxnStage::Sent;
                let wait = self.delay(1, 12_000);
                self.worker_after(slot, wait, WorkerStep::Answer(TransactionResult::Unknown));
            }
            TxnStage::Commit => {
                let lost = self.slots[slot].lose_verdict.take();
                self.send_commit(slot, lost);
            }
            TxnStage::Abort(cause) => self.abort(slot, cause),
            TxnStage::Sent => {}
        }
    }

    pub(crate) fn job(&self, slot: usize) -> &Job {
        self.slots[slot]
            .job
            .as_ref()
            .expect("a transaction is in progress")
    }

    fn begin(&mut self, slot: usize) {
        if let Some(turn) = (0..2).find(|turn| self.slots[slot].discarded[*turn]) {
            self.fence(slot, turn);
            let wait = self.latency();
            return self.worker_after(slot, wait, WorkerStep::Renewed(turn));
        }
        let job = self.job(slot);
        let id = self.slots[slot].id(job.turn);
        if !self.cluster.transactions.is_settled(id) {
            // The markers of the last transaction of this producer are being written.
            self.worker_after(slot, Duration::from_millis(20), WorkerStep::Transactor);
            return;
        }
        if let Some(target) = job
            .transaction
            .probe
            .filter(|target| self.unwritable.contains_key(target))
        {
            let detail = "still away".to_owned();
            return self.next_stage(
                slot,
                TxnStage::Abort(AbortCause::Unwritable { target, detail }),
            );
        }
        if let Some(job) = &mut self.slots[slot].job {
            job.begun = self.now;
        }
        let first = match self.bug {
            Some(Bug::CommitBeforeProduce) => TxnStage::Check,
            Some(_) | None => TxnStage::Produce(0),
        };
        self.next_stage(slot, first);
    }

    fn produce(&mut self, slot: usize, index: usize) {
        let job = self.job(slot);
        let Some(write) = job.transaction.writes.get(index).cloned() else {
            return self.next_stage(slot, TxnStage::Check);
        };
        let turn = job.turn;
        let (place, record) = self.to_send(slot, &write);
        let failed = if self.unwritable.contains_key(&write.target) {
            let detail = "as planned".to_owned();
            Some(AbortCause::Unwritable {
                target: write.target,
                detail,
            })
        } else {
            self.refusal(slot, (index, &write), (place, &record))
        };
        if let Some(cause) = failed {
            if self.bug == Some(Bug::SendErrorSwallowed) {
                return self.next_stage(slot, TxnStage::Produce(index + 1));
            }
            return self.next_stage(slot, TxnStage::Abort(cause));
        }
        if self.bug.is_some_and(|bug| bug.puts_outside(&write)) {
            self.cluster.append_plain(place, record);
            return self.next_stage(slot, TxnStage::Produce(index + 1));
        }
        let producer = self.producer(slot, turn);
        match self.cluster.append(producer, place, record) {
            Ok(serial) => {
                self.note_stored(slot, index, place);
                self.broker_began(slot, serial);
                self.next_stage(slot, TxnStage::Produce(index + 1));
            }
            // The client accepts sends of a fenced producer. The error appears when the transaction
            // ends.
            Err(refusal) => self.refused(slot, refusal),
        }
    }

    pub(crate) fn to_send(&self, slot: usize, write: &Write) -> (TopicPartition, Record) {
        let partition = match write.target {
            Target::Output | Target::Named(_) | Target::StaleOutput => {
                let word = write.key.iter().flat_map(|key| key.iter());
                let hash = word.fold(0, |hash, byte| mix(hash ^ u64::from(*byte)));
                (hash % self.plan.partitions as u64) as i32
            }
            Target::Tier(_)
            | Target::DeadLetter
            | Target::State
            | Target::Cases
            | Target::Replay => write.partition.0,
            Target::Audit => 0,
        };
        let mut headers: Vec<Header> = write.headers.to_vec();
        let foreign = headers
            .iter()
            .position(|header| !header.name.as_str().starts_with("redrive-"));
        if let Some(index) = foreign
            && self.bug == Some(Bug::HeaderDropped)
            && write.target != Target::Output
        {
            headers.remove(index);
        }
        let record = Record {
            offset: Offset(0),
            timestamp: write.timestamp.unwrap_or(self.wall(slot)),
            key: write.key.clone(),
            value: write.value.clone(),
            headers,
            unnamed_headers: 0,
            decoded: None,
        };
        (
            TopicPartition {
                topic: Topic::from(write.target),
                partition,
            },
            record,
        )
    }

    /// Notes that the broker knows the transaction, and will abort it when it times out.
    fn broker_began(&mut self, slot: usize, serial: TxnNumber) {
        let txn = self.cluster.transactions.of(serial);
        if txn.writes.len() + usize::from(!txn.offsets.is_empty()) == 1 {
            let check = self.random.millis(0, 500);
            let wait = self.plan.policy.flow.transaction_timeout + check;
            self.after(wait, Step::TransactionTimeout(serial));
            let open = self.cluster.transactions.open_of(slot);
            // Two workers with the same transactional ids may each have one open.
            if self.plan.identities == Identities::Each {
                let checked = self.checker.transaction_begun(slot, open);
                self.check(checked);
            }
        }
    }

    fn check_epochs(&mut self, slot: usize) {
        let worker = &self.slots[slot];
        let job = self.job(slot);
        let tasks = &job.transaction.tasks;
        let stale = tasks
            .iter()
            .any(|task| worker.epochs.get(&task.partition.0) != Some(&task.epoch));
        if let Some(job) = &mut self.slots[slot].job {
            job.stale = stale;
        }
        if stale && self.bug != Some(Bug::EpochUnchecked) {
            return self.next_stage(slot, TxnStage::Abort(passing("a task was lost meanwhile")));
        }
        self.next_stage(slot, TxnStage::Offsets);
    }

    fn send_offsets(&mut self, slot: usize) {
        let job = self.job(slot);
        let membership = match self.bug {
            Some(Bug::LaneMetadata) => None,
            Some(Bug::MetadataRefreshed) => self.slots[slot].membership,
            Some(_) | None => job.membership,
        };
        if membership.is_none() && self.bug != Some(Bug::LaneMetadata) {
            return self.next_stage(slot, TxnStage::Abort(passing("no member of the group")));
        }
        let mut offsets = Vec::new();
        for task in &job.transaction.tasks {
            for (lane, offset) in &task.offsets {
                let mut metadata = task.metadata(*lane);
                if self.bug == Some(Bug::FinishedInFormatOne) && *lane == Lane::Source {
                    metadata.replace_range(..1, "1");
                }
                offsets.push((
                    TopicPartition::lane(*lane, task.partition.0),
                    offset.0,
                    metadata,
                ));
            }
        }
        let turn = job.turn;
        let stale = job.stale;
        let tasks: Vec<i32> = job
            .transaction
            .tasks
            .iter()
            .map(|task| task.partition.0)
            .collect();
        // The broker accepts a task that was lost or restarted after the check, but not under a later
        // membership. The transactor then checks again.
        let epochs = &self.slots[slot].epochs;
        let is_newer = |task: &TaskCommit| {
            epochs
                .get(&task.partition.0)
                .is_some_and(|epoch| *epoch != task.epoch)
        };
        let is_lost = |task: &TaskCommit| epochs.get(&task.partition.0) != Some(&task.epoch);
        let aborts =
            job.transaction.tasks.iter().any(is_lost) && self.bug != Some(Bug::EpochUnchecked);
        let stale = stale
            || job.transaction.tasks.iter().any(is_newer)
                && (!aborts || membership != job.membership);
        if self.tears_commits() {
            offsets = self.offsets_with_history(slot);
        }
        let producer = self.producer(slot, turn);
        match self.cluster.send_offsets(producer, membership, offsets) {
            Ok(serial) => {
                self.broker_began(slot, serial);
                let process = self.slots[slot].process();
                let owned = self.offsets_accepted(process, &tasks, stale);
                self.check(owned);
                if let Some(job) = &mut self.slots[slot].job {
                    job.offsets_taken = true;
                }
                let next = if aborts {
                    TxnStage::Abort(passing("a task was lost meanwhile"))
                } else {
                    TxnStage::Commit
                };
                self.next_stage(slot, next);
            }
            Err(refusal) => {
                // The broker begins the transaction before the group refuses its offsets.
                if let Some(serial) = self.cluster.transactions.open(producer.0)
                    && self.cluster.transactions.of(serial).writes.is_empty()
                {
                    let wait = self.plan.policy.flow.transaction_timeout;
                    self.after(wait, Step::TransactionTimeout(serial));
                }
                self.refused(slot, refusal);
            }
        }
    }

    fn offsets_accepted(
        &self,
        process: Process,
        tasks: &[i32],
        stale: bool,
    ) -> Result<(), redrive_core::worker::invariant::Breach> {
        for partition in tasks {
            let owner = self.cluster.group.owner(*partition);
            self.checker
                .offsets_accepted(*partition, process, owner, stale)?;
        }
        Ok(())
    }

    /// Handles the broker's rejection of a step before the commit.
    fn refused(&mut self, slot: usize, refusal: Refusal) {
        match refusal {
            Refusal::Fenced => self.fenced(slot),
            Refusal::Concurrent => {
                self.worker_after(slot, Duration::from_millis(20), WorkerStep::Transactor);
            }
            Refusal::Group(reason) => {
                self.next_stage(slot, TxnStage::Abort(passing(&format!("{reason:?}"))));
            }
        }
    }

    /// Sends the commit. Its response arrives as a separate step, or never.
    pub(crate) fn send_commit(&mut self, slot: usize, lost: Option<LostResponse>) {
        let turn = self.job(slot).turn;
        let process = self.slots[slot].process();
        let (_, epoch) = self.producer(slot, turn);
        let way = self.latency();
        let sent = match lost {
            None => vec![(way, Reply::Heard)],
            Some(LostResponse::ReplyLost) => vec![(way, Reply::Lost)],
            Some(LostResponse::RequestLost) => Vec::new(),
            Some(LostResponse::RequestLate(late)) => vec![(way + late, Reply::Lost)],
            Some(LostResponse::Repeated(later)) => {
                vec![(way, Reply::Lost), (way + later, Reply::Heard)]
            }
        };
        let is_told = sent.iter().any(|(_, reply)| *reply == Reply::Heard);
        let tasks: Vec<_> = self
            .job(slot)
            .transaction
            .tasks
            .iter()
            .map(|task| (task.partition.0, task.epoch))
            .collect();
        let policy = self.slots[slot]
            .machine
            .as_ref()
            .map(|machine| Arc::clone(machine.policy()));
        let policy = policy.unwrap_or_else(|| Arc::clone(&self.plan.policy));
        let logged = self.logged_commits(slot, &self.job(slot).transaction);
        if let Some(job) = &mut self.slots[slot].job {
            job.stage = TxnStage::Sent;
        }
        self.log_line(format_args!("w{slot} sends its commit, {lost:?}"));
        for (wait, reply) in sent {
            let tasks = tasks.clone();
            let policy = Arc::clone(&policy);
            let commit = SentCommit {
                process,
                turn,
                epoch,
                reply,
                tasks,
                policy,
                logged: logged.clone(),
            };
            self.after(wait, Step::EndArrives(commit));
        }
        if !is_told {
            let result = match self.bug {
                Some(Bug::UnknownAsAborted) => TransactionResult::Aborted(passing("no verdict")),
                Some(_) | None => TransactionResult::Unknown,
            };
            self.worker_after(slot, way, WorkerStep::Answer(result));
        } else if self.bug == Some(Bug::CommittedTooEarly) {
            self.finish_job(slot, TransactionResult::Committed);
        }
    }

    pub(crate) fn end_arrives(&mut self, commit: SentCommit) {
        if self.stalled_until > self.now {
            let until = self.stalled_until;
            return self.schedule(until, Step::EndArrives(commit));
        }
        let SentCommit {
            process: Process { slot, life },
            turn,
            epoch,
            reply,
            ref tasks,
            ref policy,
            logged,
        } = commit;
        let id = self.slots[slot].id(turn);
        let ended = self.cluster.end((id, epoch), TxnEnd::Committed);
        let back = self.latency();
        match ended {
            Ok(Some(serial)) => {
                self.ended(serial, TxnEnd::Committed);
                self.counts.commits += 1;
                self.commits.extend(logged);
                let skew = self.slots[slot].largest_skew(Duration::ZERO);
                let by = CommitAuthor {
                    now: self.now,
                    process: commit.process,
                    tasks,
                    skew,
                    policy,
                };
                if !Exemption::DeploymentChanged.covers(self.plan.change().is_some()) {
                    let checked = self.checker.committed(&self.cluster, serial, &by);
                    self.check(checked);
                }
                if self.plan.policy.consumer.is_some() && self.breach.is_none() {
                    let checked = self.check_returns(serial);
                    self.judge(checked);
                }
                if self.plan.policy.jobs.is_some() {
                    self.note_jobs(serial);
                }
                self.react_to_dead_letters(serial);
                if reply == Reply::Heard {
                    let step = WorkerStep::Verdict(Some(serial));
                    self.after(back, Step::Worker { slot, life, step });
                }
            }
            Ok(None) => {
                // The commit was resent after it took effect, so the broker repeats its response.
                self.log_line(format_args!("commit of w{slot} is repeated"));
                if reply == Reply::Heard {
                    self.after(
                        back,
                        Step::Worker {
                            slot,
                            life,
                            step: WorkerStep::Verdict(None),
                        },
                    );
                }
            }
            Err(refusal) => {
                self.log_line(format_args!("commit of w{slot} is refused, {refusal:?}"));
                if reply == Reply::Heard {
                    self.after(
                        back,
                        Step::Worker {
                            slot,
                            life,
                            step: WorkerStep::FencedAfterSend,
                        },
                    );
                }
            }
        }
    }

    /// Schedules the markers of a decided transaction, one by one.
    pub(crate) fn ended(&mut self, serial: TxnNumber, ending: TxnEnd) {
        if ending == TxnEnd::Aborted {
            self.counts.aborts += 1;
            if self.bug == Some(Bug::AbortedVisible) {
                self.cluster.reveal(serial);
            }
            let checked = self.checker.check_conservation(&self.cluster);
            self.check(checked);
        }
        self.log_line(format_args!("{serial:?} is {ending:?}"));
        let (places, has_offsets) = self.cluster.unmarked(serial);
        let slowest = if self.random.chance(5) && !self.plan.is_undisturbed() {
            300
        } else {
            3
        };
        for place in places {
            let mut wait = self.random.millis(0, slowest);
            if place.topic == Topic::State && rules(&self.plan.policy.order).is_some() {
                // Slow markers make a task's new owner run into the pending transaction.
                wait *= 30;
            }
            self.after(wait, Step::Marker(serial, place));
        }
        if has_offsets {
            let wait = self.random.millis(0, slowest);
            self.after(wait, Step::SettleOffsets(serial));
        }
    }

    pub(crate) fn time_out(&mut self, serial: TxnNumber) {
        if self.cluster.time_out(serial) {
            self.log_line(format_args!("{serial:?} times out at the broker"));
            self.ended(serial, TxnEnd::Aborted);
        }
    }

    pub(crate) fn receive_commit_result(&mut self, slot: usize, serial: Option<TxnNumber>) {
        if self.slots[slot].job.is_none() {
            return;
        }
        if self.holds(slot, MicroStep::Verdict, || WorkerStep::Verdict(serial)) {
            return;
        }
        // The transactor gives no two commits the same timestamp.
        let wait = self.random.millis(u64::from(self.tears_commits()), 1);
        self.worker_after(slot, wait, WorkerStep::Answer(TransactionResult::Committed));
    }

    fn abort(&mut self, slot: usize, cause: AbortCause) {
        let turn = self.job(slot).turn;
        let producer = self.producer(slot, turn);
        match self.cluster.end(producer, TxnEnd::Aborted) {
            Ok(serial) => {
                if let Some(serial) = serial {
                    self.ended(serial, TxnEnd::Aborted);
                }
                let wait = self.latency();
                let result = TransactionResult::Aborted(cause);
                self.worker_after(slot, wait, WorkerStep::Answer(result));
            }
            Err(_) => self.fenced(slot),
        }
    }

    pub(crate) fn finish_job(&mut self, slot: usize, result: TransactionResult) {
        if self.slots[slot].job.is_none() {
            return;
        }
        if self.holds(slot, MicroStep::Answer, || {
            WorkerStep::Answer(result.clone())
        }) {
            return;
        }
        let Some(job) = self.slots[slot].job.take() else {
            return;
        };
        self.reached.insert(of_result(&result));
        if result == TransactionResult::Committed && self.tears_commits() {
            self.on_commit_confirmed(slot);
        }
        if result == TransactionResult::Unknown {
            self.slots[slot].doubtful = Some(job.turn);
            self.slots[slot].doubtful_mark = job.transaction.tasks.first().map(|task| task.mark);
        }
        let transaction = job.transaction.id;
        if !job.stored.is_empty() {
            self.feed(
                slot,
                Input::Stored {
                    transaction,
                    offsets: job.stored,
                },
            );
        }
        self.feed(
            slot,
            Input::Transacted {
                transaction,
                result,
            },
        );
    }
}
