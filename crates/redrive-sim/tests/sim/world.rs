//! The simulated world: an event queue in virtual time, the cluster, the workers and the checker.

use std::collections::BTreeMap;
use std::time::Duration;

use redrive_core::config::policy::OrderKey;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::Record;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::{Epoch, Lane, Partition, TierIndex};
use redrive_core::time::Timestamp;
use redrive_core::worker::batch::BatchResult;
use redrive_core::worker::event::{StopReason, Target, TransactionResult};
use redrive_core::worker::invariant::Breach;
use redrive_core::worker::read::{CaseLoad, EndLookup, HeldLoad, TaskRestore};
use redrive_engine::{Input, Output};

use super::checker::Checker;
use super::cluster::group::{AssignmentStrategy, MemberId};
use super::cluster::log::Isolation;
use super::cluster::transactions::{ProducerEpoch, TransactionalId, TxnEnd, TxnNumber};
use super::cluster::{Cluster, TopicPartition};
use super::coverage::{Reached, Situation, of_fate};
use super::downstream::Downstream;
use super::engine::describe;
use super::exemption::Exemption;
use super::held_records::Counters;
use super::model::Finding;
use super::offset_expiry::OffsetChange;
use super::operators::OperatorTarget;
use super::plan::{Fault, Identities, MicroStep, Plan};
use super::planted_bugs::Bug;
use super::random::{Random, mix};
use super::run::Counts;
use super::script::{ScriptedCall, SharedScript};
use super::slot::{ReadBackJob, Slot};
use super::source;
use super::source::HandlerHealth;
use super::swarm::actions::Action;
use super::swarm::change::Changes;
use super::swarm::consumer::Consumer;
use super::swarm::interruption::cuts::LoggedCommit;
use super::swarm::jobs::{JobCall, JobService};
use super::swarm::sources::{Sources, value_keys};
use super::trace::Trace;
use super::transactor::SentCommit;

/// A scheduled step.
#[derive(Debug)]
pub(crate) enum Step {
    Fault(Fault),
    FaultsEnd,
    Act(Action),
    EndOutage(OffsetChange),
    Writable(Target),
    Accepted(Target),
    Mood,
    SourceRecord(TopicPartition, Box<Record>),
    /// A turn of the copiers.
    Copy,
    /// The workers' next look at the partition count.
    SeeGrowth,
    CheckChange,
    Request(TopicPartition, Box<Record>),
    Operate(OperatorTarget),
    /// An operator attends to the dead letter at this offset, which has stopped its key or is overtaken.
    Resolve(TopicPartition, i64),
    ForeignEnds(TxnNumber, TxnEnd),
    Marker(TxnNumber, TopicPartition),
    SettleOffsets(TxnNumber),
    TransactionTimeout(TxnNumber),
    EndArrives(SentCommit),
    SessionCheck(MemberId),
    RebalanceTimeout(u32),
    LeaderSyncs(u32),
    LeaveArrives(MemberId),
    Start(usize),
    Worker {
        slot: usize,
        life: u32,
        step: WorkerStep,
    },
}

/// A scheduled step of one process. It is ignored if that process has died.
#[derive(Debug)]
pub(crate) enum WorkerStep {
    Initialised,
    Enter,
    Join(MemberId),
    News(MemberId),
    Heartbeat(MemberId),
    Deliver(Box<Input>),
    Work,
    Shutdown,
    Restart(Partition),
    Tick(u64),
    Transactor,
    Verdict(Option<TxnNumber>),
    FencedAfterSend,
    Answer(TransactionResult),
    Renewed(usize),
    ReadBack(ReadBackJob),
    ReadMarks(ReadBackJob),
    Restore(i32, Epoch),
    ReadCases(Partition, Epoch),
    FetchReady(i32, Epoch, Lane),
    Watch(i32, Epoch, Lane),
    HandlerEnds(DeliveryId, Box<Outcome>),
    BatchEnds(BatchResult),
    JobCallEnds(Box<JobCall>),
    ScriptedCallEnds(Box<ScriptedCall>),
    /// A poison pill crashes the process.
    Crash,
}

/// What the lag counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LagUnit {
    /// All offsets, including transaction markers, as Kafka's own tools count.
    Offsets,
    /// Only records that a consumer could read. An evicted worker may leave transaction markers
    /// behind.
    Records,
}

/// Whether faults are still injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Faults {
    Strike,
    Over,
}

/// The whole state of a simulation.
pub(crate) struct World {
    pub(crate) now: Duration,
    order: u64,
    agenda: BTreeMap<(Duration, u64), Step>,
    pub(crate) plan: Plan,
    pub(crate) bug: Option<Bug>,
    pub(crate) script: Option<SharedScript>,
    pub(crate) random: Random,
    pub(crate) cluster: Cluster,
    pub(crate) slots: Vec<Slot>,
    pub(crate) checker: Checker,
    pub(crate) dependency: Downstream,
    pub(crate) trace: Trace,
    pub(crate) counts: Counts,
    pub(crate) reached: Reached,
    pub(crate) stalled_until: Duration,
    pub(crate) unwritable: BTreeMap<Target, Duration>,
    pub(crate) refused: BTreeMap<Target, Duration>,
    pub(crate) mood: (HandlerHealth, Duration),
    /// The version counters of the keys, and their random stream.
    pub(crate) counters: (Counters, Random),
    /// How the next rebalance assigns partitions.
    pub(crate) shuffle: AssignmentStrategy,
    pub(crate) faults: Faults,
    pub(crate) closing: bool,
    /// No worker starts until the group's offsets have expired.
    pub(crate) in_outage: bool,
    /// The number of workers that exited because of a duplicate instance.
    pub(crate) duplicates_exited: usize,
    /// When the tasks were blocked in order to test that they still respond to requests.
    pub(crate) blocked_since: Option<Duration>,
    seen_version: u64,
    pub(crate) breach: Option<Breach>,
    pub(crate) finding: Option<Finding>,
    /// The scheduled actions of a swarm seed.
    pub(crate) actions_left: usize,
    /// When retention last deleted source records.
    pub(crate) deleted_at: Option<Duration>,
    pub(crate) sources: Option<Box<Sources>>,
    pub(crate) consumer: Consumer,
    pub(crate) service: JobService,
    pub(crate) changes: Changes,
    /// What the write logs of the tasks are made of.
    pub(crate) commits: Vec<LoggedCommit>,
}

impl World {
    pub(crate) fn new(plan: Plan, bug: Option<Bug>, lines: Option<usize>) -> Self {
        let tiers = plan.policy.schedule.delays.len();
        let mut world = Self {
            now: plan.starts_at(),
            order: 0,
            agenda: BTreeMap::new(),
            bug,
            script: None,
            random: Random::new(plan.seed ^ 0x5eed),
            cluster: Cluster::new(plan.partitions, tiers),
            slots: (0..plan.workers).map(Slot::new).collect(),
            checker: Checker::new(&plan),
            dependency: Downstream::default(),
            trace: Trace::new(lines),
            counts: Counts::default(),
            reached: Reached::new(),
            stalled_until: Duration::ZERO,
            unwritable: BTreeMap::new(),
            refused: BTreeMap::new(),
            mood: (HandlerHealth::Well, Duration::ZERO),
            counters: (Counters::default(), Random::new(mix(plan.seed ^ 0xc0))),
            shuffle: AssignmentStrategy::Sticky,
            faults: Faults::Strike,
            closing: false,
            in_outage: false,
            duplicates_exited: 0,
            blocked_since: None,
            seen_version: 0,
            breach: None,
            finding: None,
            actions_left: 0,
            deleted_at: None,
            sources: Sources::new(&plan),
            consumer: Consumer::default(),
            service: JobService::default(),
            changes: Changes::default(),
            commits: Vec::new(),
            plan,
        };
        if world.plan.identities == Identities::Twins {
            world.slots.iter_mut().for_each(|slot| slot.identity = 0);
        }
        world.schedule_plan();
        world.schedule_operators();
        world
    }

    fn schedule_plan(&mut self) {
        for slot in 0..self.slots.len() {
            let at = self.now + self.random.millis(0, 2_000);
            self.schedule(at, Step::Start(slot));
        }
        if self.plan.has_history {
            // Another application has committed source offsets with this group.
            (0..self.plan.partitions)
                .for_each(|partition| self.cluster.commit_as_another_client(partition, 0));
        }
        for (at, fault) in self.plan.faults.clone() {
            self.schedule(at, Step::Fault(fault));
        }
        if let Some(swarm) = self.plan.swarm.clone() {
            // The records must not depend on the number of workers.
            self.random = Random::new(self.plan.seed ^ 0x50c3 ^ self.now.as_micros() as u64);
            self.actions_left = swarm.actions.len();
            for (at, action) in swarm.actions {
                self.schedule(at, Step::Act(action));
            }
        }
        let end = self.plan.faults_end;
        self.schedule(end, Step::FaultsEnd);
        // Duplicate instances must still have work after the last fault.
        let last = match self.plan.identities {
            Identities::Each => end,
            Identities::Twins => end + Duration::from_secs(60),
        };
        for partition in 0..self.plan.partitions {
            for _ in 0..self.plan.records {
                let at = self.random.time(self.now, last);
                let at = self
                    .plan
                    .out_of_order
                    .as_ref()
                    .map_or(at, |plan| plan.arrival(at));
                let timestamp = Slot::new(0).wall(at);
                let record = source::record(&self.plan, &mut self.random, timestamp);
                let partition = self
                    .plan
                    .partition_of(record.key.as_deref())
                    .unwrap_or(partition);
                let place = TopicPartition::lane(Lane::Source, partition);
                self.schedule(at, Step::SourceRecord(place, Box::new(record)));
            }
        }
        self.schedule_burst();
        for (at, partition, record) in self.plan.requests.clone() {
            self.schedule(
                at,
                Step::Request(
                    TopicPartition::lane(Lane::Control, partition),
                    Box::new(record),
                ),
            );
        }
        for _ in 0..self.plan.external_records {
            let lane = Lane::Tier(TierIndex::at(
                self.random.index(self.plan.policy.schedule.delays.len()),
            ));
            let place = TopicPartition::lane(
                lane,
                self.random.index(self.plan.partitions as usize) as i32,
            );
            let at = self.random.time(self.now, end);
            let timestamp = Slot::new(0).wall(at);
            let record = source::record(&self.plan, &mut self.random, timestamp);
            self.schedule(at, Step::SourceRecord(place, Box::new(record)));
        }
    }

    pub(crate) fn schedule(&mut self, at: Duration, step: Step) {
        self.order += 1;
        self.agenda.insert((at.max(self.now), self.order), step);
    }

    pub(crate) fn after(&mut self, wait: Duration, step: Step) {
        self.schedule(self.now + wait, step);
    }

    /// Schedules a step in this worker's process.
    pub(crate) fn worker_after(&mut self, slot: usize, wait: Duration, step: WorkerStep) {
        let life = self.slots[slot].life;
        self.after(wait, Step::Worker { slot, life, step });
    }

    pub(crate) fn log_line(&mut self, text: std::fmt::Arguments<'_>) {
        self.trace.log_line(self.now, text);
    }

    /// Keeps the first violation.
    pub(crate) fn check(&mut self, result: Result<(), Breach>) {
        if let Err(breach) = result
            && !Exemption::DeploymentChanged.covers(self.plan.change().is_some())
        {
            self.breach.get_or_insert(breach);
        }
    }

    /// Keeps the first finding.
    pub(crate) fn judge(&mut self, result: Result<(), Finding>) {
        if let Err(finding) = result {
            self.finding.get_or_insert(finding);
        }
    }

    /// Runs the next step. Returns false if there is none.
    pub(crate) fn step(&mut self) -> bool {
        let Some(((at, _), step)) = self.agenda.pop_first() else {
            return false;
        };
        self.now = at;
        match step {
            Step::Worker { slot, life, step } => self.worker_step(slot, life, step),
            Step::Fault(fault) => self.inject_fault(fault),
            Step::FaultsEnd => self.end_faults(),
            Step::Act(action) => self.perform(action),
            Step::EndOutage(change) => self.end_outage(change),
            Step::Writable(target) => {
                self.unwritable
                    .retain(|known, until| *known != target || *until > at);
            }
            Step::Accepted(target) => self
                .refused
                .retain(|known, until| *known != target || *until > at),
            Step::Mood => {
                if self.mood.1 <= at {
                    self.mood = (HandlerHealth::Well, at);
                }
            }
            Step::SourceRecord(place, record) => self.write_source(place, *record),
            Step::Copy => self.copy(),
            Step::SeeGrowth => self.see_growth(),
            Step::CheckChange => self.check_change(),
            Step::Request(place, record) => self.write_request(place, *record),
            Step::Operate(aim) => self.operate(aim),
            Step::Resolve(place, offset) => self.resolve(place, offset),
            Step::ForeignEnds(serial, ending) => self.cluster.end_foreign(serial, ending),
            Step::Marker(serial, place) => self.cluster.write_marker(serial, place),
            Step::SettleOffsets(serial) => self.cluster.settle_offsets(serial),
            Step::TransactionTimeout(serial) => self.time_out(serial),
            Step::EndArrives(commit) => self.end_arrives(commit),
            Step::SessionCheck(member) => self.session_check(member),
            Step::RebalanceTimeout(generation) => self.rebalance_timeout(generation),
            Step::LeaderSyncs(generation) => self.leader_syncs(generation),
            Step::LeaveArrives(member) => self.remove_member(member, "left"),
            Step::Start(slot) => self.start(slot),
        }
        self.wake_readers();
        true
    }

    fn worker_step(&mut self, slot: usize, life: u32, step: WorkerStep) {
        let worker = &self.slots[slot];
        if worker.life != life || worker.machine.is_none() {
            return;
        }
        if worker.paused_until > self.now {
            let until = worker.paused_until;
            self.schedule(until, Step::Worker { slot, life, step });
            return;
        }
        match step {
            WorkerStep::Initialised => self.initialised(slot),
            WorkerStep::Crash => {
                self.end_process(slot);
                self.after(Duration::from_millis(100), Step::Start(slot));
            }
            WorkerStep::Enter => self.enter_group(slot),
            WorkerStep::Join(member) => self.join_group(slot, member),
            WorkerStep::News(member) => self.receive_assignment(slot, member),
            WorkerStep::Heartbeat(member) => self.heartbeat(slot, member),
            WorkerStep::Deliver(event) => self.feed(slot, *event),
            WorkerStep::Shutdown => self.shut_down(slot),
            WorkerStep::Restart(partition) => self.restart_task(slot, partition),
            WorkerStep::Work => self.work(slot),
            WorkerStep::Tick(tick) => {
                if self.slots[slot].tick == tick {
                    self.feed(slot, Input::Tick);
                }
            }
            WorkerStep::Transactor => self.transactor_step(slot),
            WorkerStep::Verdict(serial) => self.receive_commit_result(slot, serial),
            WorkerStep::FencedAfterSend => self.finish_job(slot, TransactionResult::Unknown),
            WorkerStep::Answer(result) => self.finish_job(slot, result),
            WorkerStep::Renewed(turn) => self.renewed(slot, turn),
            WorkerStep::ReadBack(doubt) => self.read_back(slot, doubt),
            WorkerStep::ReadMarks(doubt) => self.read_marks(slot, doubt),
            WorkerStep::Restore(partition, epoch) => self.restore(slot, partition, epoch),
            WorkerStep::ReadCases(partition, epoch) => self.read_cases(slot, partition, epoch),
            WorkerStep::FetchReady(partition, epoch, lane) => {
                self.fetch_ready(slot, Partition(partition), epoch, lane);
            }
            WorkerStep::Watch(partition, epoch, lane) => {
                self.watch(slot, Partition(partition), epoch, lane)
            }
            WorkerStep::ScriptedCallEnds(call) => self.scripted_call_ends(slot, *call),
            WorkerStep::JobCallEnds(call) => self.job_call_ends(slot, *call),
            WorkerStep::BatchEnds(result) => self.batch_ends(slot, result),
            WorkerStep::HandlerEnds(delivery, outcome) => {
                self.handler_ends(slot, delivery, *outcome)
            }
        }
    }

    /// Queues an event for the worker's thread.
    pub(crate) fn feed(&mut self, slot: usize, event: Input) {
        let worker = &mut self.slots[slot];
        worker.inbox.push_back(event);
        if worker.inbox.len() == 1 {
            self.work(slot);
        }
    }

    /// Processes events until the inbox is empty or the thread is delayed.
    fn work(&mut self, slot: usize) {
        while !self.slots[slot].inbox.is_empty() {
            if self.holds(slot, MicroStep::Event, || WorkerStep::Work) {
                return;
            }
            let Some(event) = self.slots[slot].inbox.front().cloned() else {
                return;
            };
            self.take(slot, event);
            if self.breach.is_some() {
                return;
            }
            self.slots[slot].inbox.pop_front();
        }
    }

    /// Passes an event to the worker's engine and executes the resulting actions.
    fn take(&mut self, slot: usize, mut event: Input) {
        if matches!(self.plan.policy.order.key, OrderKey::Value(_)) {
            value_keys::decode(&mut event);
        }
        self.withhold_schema(slot, &mut event);
        if let Input::Fetched {
            partition,
            epoch,
            lane,
            records,
            ..
        } = &event
        {
            let worker = &self.slots[slot];
            let offsets = records.iter().map(|record| record.offset);
            let holding = (worker.process(), partition.0, *epoch);
            self.checker
                .records_seen(holding, *lane, offsets, (self.now, worker.skew()));
        }
        self.log_line(format_args!("w{slot} <- {}", describe::event(&event)));
        let process = self.slots[slot].process();
        self.checker.tenant_calls.on_input(process, &event);
        self.forget_deleted_requests(slot, &event);
        let clocks = self.slots[slot].clocks(self.now);
        let worker = &mut self.slots[slot];
        if let Some(machine) = &mut worker.machine {
            machine.handle(event, clocks);
            if !machine.has_tasks() {
                let checked = self.check_memory_released(slot);
                self.check(checked);
            }
        }
        loop {
            let life = self.slots[slot].life;
            let Some(action) = self.slots[slot]
                .machine
                .as_mut()
                .and_then(|core| core.poll())
            else {
                break;
            };
            self.log_line(format_args!("w{slot} -> {}", describe::action(&action)));
            self.checker.tenant_calls.on_output(process, &action);
            self.act(slot, action);
            let _ = self.struck(slot, MicroStep::Action);
            if self.slots[slot].life != life || self.breach.is_some() {
                return;
            }
        }
        let worker = &mut self.slots[slot];
        worker.tick += 1;
        let tick = worker.tick;
        let wait = worker
            .machine
            .as_ref()
            .and_then(|machine| machine.poll_timeout(clocks));
        if let Some(wait) = wait {
            let late = Duration::from_micros(self.random.below(500));
            self.worker_after(slot, wait + late, WorkerStep::Tick(tick));
        }
    }

    fn act(&mut self, slot: usize, action: Output) {
        let Some(action) = self.offer_to_script(slot, action) else {
            return;
        };
        match action {
            Output::Restore(TaskRestore { partition, epoch }) => {
                self.slots[slot].epochs.insert(partition.0, epoch);
                let wait = self.delay(0, 5);
                self.worker_after(slot, wait, WorkerStep::Restore(partition.0, epoch));
            }
            Output::Open {
                partition,
                epoch,
                lanes,
            } => self.open_task(slot, partition, epoch, &lanes),
            Output::Fetch {
                partition,
                epoch,
                lane,
                most,
            } => {
                self.ask_records(slot, partition, epoch, lane, most);
            }
            Output::FindEnd(EndLookup {
                partition,
                epoch,
                lane,
            }) => self.find_end(slot, partition, epoch, lane),
            Output::CountPartitions(task) => self.count_partitions(slot, Some(task)),
            Output::SourceWaits { partition, wait } => self.source_waits(partition, wait),
            Output::CopyUntil(_) => unreachable!("no seed sends that request"),
            Output::ScanExpiry(scan) => self.scan_expiry(slot, &scan),
            Output::Job { call, poll: None } => self.post(slot, call),
            Output::Job {
                call,
                poll: Some(location),
            } => self.poll_job(slot, call, &location),
            Output::Verify(delivery) => self.verify(slot, &delivery),
            Output::LoadHeld(HeldLoad {
                partition,
                epoch,
                offsets,
            }) => self.recall(slot, partition, epoch, &offsets),
            Output::LoadCases(CaseLoad { partition, epoch }) => {
                self.ask_cases(slot, partition, epoch)
            }
            Output::LoadDeferred(load) => self.load_deferred(slot, load),
            Output::ScanRetries(scan) => self.scan_retries(slot, scan),
            Output::ScanSource(scan) => self.scan_source(slot, scan),
            // The commit mark counts them, which the checker verifies.
            Output::DeferredLost { .. } => {}
            Output::Block { detail, .. } => self.judge(super::model::found("blocked", detail)),
            Output::ReadRecord(at) => self.seek(slot, at),
            Output::HeldMissing { .. } => self.fail_on_reported_loss(&action),
            Output::Handle(delivery) => self.handle(slot, delivery),
            Output::Transact(transaction) => self.begin_job(slot, transaction),
            Output::Batch(batch) => self.handle_batch(slot, batch),
            Output::Committed(committed) => {
                let fates = committed.counts.keys();
                self.reached
                    .extend(fates.filter_map(|(.., fate)| of_fate(fate)));
            }
            Output::Restart(partition) => {
                let wait = self.delay(0, 100);
                self.worker_after(slot, wait, WorkerStep::Restart(partition));
            }
            Output::ReadBack {
                transaction,
                partitions,
            } => {
                let partitions = partitions
                    .into_iter()
                    .map(|partition| partition.0)
                    .collect();
                let mark = self.slots[slot].doubtful_mark;
                let doubt = ReadBackJob {
                    transaction,
                    partitions,
                    mark,
                };
                let wait = self.delay(0, 2);
                self.worker_after(slot, wait, WorkerStep::ReadBack(doubt));
            }
            Output::Release { partition, epoch } => self.give_back(slot, partition, epoch),
            Output::Report(report) => self.report(&report),
            Output::Stop(reason) => self.stop(slot, reason),
        }
    }

    fn stop(&mut self, slot: usize, reason: StopReason) {
        let after = match reason {
            // A drain that is cut off acts like a crash: the next process ends the open
            // transaction.
            StopReason::Drained | StopReason::CutOff { .. } => self.slots[slot].restart,
            StopReason::DuplicateInstance { .. } => {
                self.reached.insert(Situation::Twin);
                self.duplicates_exited += 1;
                Duration::from_secs(1)
            }
        };
        if let Some(membership) = self.slots[slot].membership {
            let wait = self.delay(0, 20);
            self.after(wait, Step::LeaveArrives(membership.member));
        }
        self.end_process(slot);
        if self.plan.identities == Identities::Each {
            self.after(after, Step::Start(slot));
        }
    }

    /// Whether nothing is left to do: every record has its fate, nothing lags, no transaction is open.
    pub(crate) fn is_quiet(&self) -> bool {
        self.is_done() && self.lag(LagUnit::Offsets) == 0
    }

    /// Whether no step is scheduled before this time.
    pub(crate) fn is_idle_until(&self, until: Duration) -> bool {
        self.agenda.keys().next().is_none_or(|(at, _)| *at > until)
    }

    fn is_done(&self) -> bool {
        self.faults == Faults::Over
            && !self.in_outage
            && self.actions_left == 0
            && self
                .sources
                .as_ref()
                .is_none_or(|sources| sources.is_copied())
            && self.checker.is_finished()
            && !self.cluster.transactions.any_open()
    }

    /// Shuts down all workers without restarting them.
    pub(crate) fn close(&mut self) {
        self.log_line(format_args!("all workers shut down"));
        self.closing = true;
        for slot in 0..self.slots.len() {
            self.drain(slot, Duration::ZERO);
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        let unread = self.lag(LagUnit::Records);
        self.slots.iter().all(|slot| slot.machine.is_none()) && self.is_done() && unread == 0
    }

    /// The lag behind the committed offsets.
    pub(crate) fn lag(&self, what: LagUnit) -> i64 {
        let lanes = self.cluster.lanes().flat_map(|lane| {
            (0..self.cluster.partitions())
                .map(move |partition| TopicPartition::lane(lane, partition))
        });
        lanes
            .map(|place| {
                let from = self
                    .cluster
                    .committed(place)
                    .map_or(0, |committed| committed.offset);
                match what {
                    LagUnit::Offsets => self.cluster.log(place).end() - from,
                    LagUnit::Records => self
                        .cluster
                        .read(place, from, usize::MAX, Isolation::Committed)
                        .len() as i64,
                }
            })
            .sum()
    }

    pub(crate) fn wake_readers(&mut self) {
        let version = self.cluster.readable_version();
        if version != self.seen_version {
            self.seen_version = version;
            for slot in 0..self.slots.len() {
                self.pump(slot);
            }
        }
    }

    /// The current time on this worker's wall clock.
    pub(crate) fn wall(&self, slot: usize) -> Timestamp {
        self.slots[slot].wall(self.now)
    }

    pub(crate) fn producer(&self, slot: usize, turn: usize) -> (TransactionalId, ProducerEpoch) {
        let worker = &self.slots[slot];
        (worker.id(turn), worker.producers[turn])
    }

    /// The duration of one runtime step.
    pub(crate) fn latency(&mut self) -> Duration {
        let base = Duration::from_micros(self.random.between(50, 1_500));
        let stalled = self.stalled_until.saturating_sub(self.now);
        base + stalled
    }
}
