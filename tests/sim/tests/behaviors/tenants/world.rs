//! Runs the workers of a plan: it executes their outputs, and passes the results back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::batch::{BatchId, BatchResult, OutcomeScope};
use redrive_core::config::limits::PartitionCounts;
use redrive_core::config::policy::Policy;
use redrive_core::config::tenant::TENANT_HEADER;
use redrive_core::failure::outcome::{Outcome, VerifyResult};
use redrive_core::operator::control::{Command, Request, RequestId};
use redrive_core::record::headers::name;
use redrive_core::record::position::{Epoch, Lane, Offset, Partition, TierIndex, WriterId};
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::state::deferred::{DEFERRED_LANE, Section, body_position};
use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_core::worker::event::{
    AbortCause, HandlerCall, RecordDefect, Report, Suspects, Target, Transaction,
    TransactionResult, Write,
};
use redrive_core::worker::isolation::IsolationGrant;
use redrive_core::worker::read::{
    CaseLoad, EndLookup, ExpiredKeys, FoundEnd, FoundRecord, HeldLoad, LoadedCases, LoadedHeld,
    RestoredTask, TaskRestore,
};
use redrive_engine::{Committed, Engine, EngineConfig, Input, Output};
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

use super::history::{Checked, History};
use super::kafka::Kafka;
use super::{Incident, Plan, Response, name};
use crate::random::Random;
use crate::scenario::{MS, SECOND};

/// The wall clock at the start of a run, in milliseconds.
const START: i64 = 1_700_000_000_000;

pub(super) struct World<'a> {
    plan: &'a Plan,
    random: Random,
    pub(super) policy: Arc<Policy>,
    pub(super) kafka: Kafka,
    pub(super) history: History,
    workers: Vec<Worker>,
    tasks: BTreeMap<Partition, Task>,
    /// By time, and then in the order of insertion.
    steps: BTreeMap<(u64, u64), Step>,
    inserted: u64,
    now: u64,
    /// The further keys of the `tenants` table, if there is one.
    table: Option<&'a str>,
    /// The pauses that were sent and not resumed, each with the offset of its request.
    pauses: BTreeMap<(i32, u32), Offset>,
}

struct Worker {
    engine: Engine,
    /// Steps for an earlier process are dropped.
    writer: WriterId,
    has_lock: bool,
    in_flight: usize,
}

#[derive(Default)]
struct Task {
    owner: usize,
    epoch: Epoch,
    positions: BTreeMap<Lane, Offset>,
    fetches: BTreeMap<Lane, usize>,
    is_revoked: bool,
}

enum Step {
    Produce(usize),
    Incident(Incident),
    Fetch(Partition, Lane),
    Input(WriterId, Input),
    Commit(WriterId, Box<Transaction>),
    Respond(WriterId, Vec<HandlerCall>, Input),
}

impl<'a> World<'a> {
    pub(super) fn new(plan: &'a Plan) -> Self {
        let mut world = Self {
            plan,
            random: Random::new(plan.seed),
            policy: config(plan, plan.tenants.as_deref()).policy,
            kafka: Kafka::default(),
            history: History::new(&plan.records),
            workers: Vec::new(),
            tasks: BTreeMap::new(),
            steps: BTreeMap::new(),
            inserted: 0,
            now: 0,
            table: plan.tenants.as_deref(),
            pauses: BTreeMap::new(),
        };

        world.workers = (0..plan.workers).map(|_| world.start_worker()).collect();
        for partition in 0..plan.partitions {
            world.assign(Partition(partition), partition as usize % plan.workers);
        }
        for (at, incident) in &plan.incidents {
            world.schedule(*at, Step::Incident(*incident));
        }
        world.schedule(plan.records[0].at, Step::Produce(0));
        world
    }

    /// Runs until the time of the plan, or until all records have ended.
    pub(super) fn run(&mut self) -> Checked {
        let (mut instant_steps, mut next_check) = (0, SECOND);
        loop {
            for worker in 0..self.workers.len() {
                self.act(worker)?;
            }
            let timeouts = self.workers.iter().filter_map(|worker| {
                let wait = worker
                    .engine
                    .poll_timeout(self.clock())?
                    .as_nanos()
                    .div_ceil(1_000);
                Some((self.now.saturating_add(wait as u64), worker.writer.0))
            });
            let next = self.steps.first_key_value().map(|((at, _), _)| *at);
            let (at, step) = match timeouts.min() {
                Some((at, writer)) if next.is_none_or(|next| at < next) => {
                    (at, Step::Input(WriterId(writer), Input::Tick))
                }
                _ => self
                    .steps
                    .pop_first()
                    .map(|((at, _), step)| (at, step))
                    .unwrap(),
            };
            instant_steps = (instant_steps + 1) * u32::from(at == self.now);
            assert!(instant_steps < 1_000_000, "a worker spins at {at}");
            self.now = at;
            self.take(step)?;
            if at >= next_check {
                next_check = at + SECOND;
                let held = self
                    .workers
                    .iter()
                    .map(|it| it.engine.memory_use().held)
                    .max();
                self.history.most_held_bytes = self.history.most_held_bytes.max(held.unwrap());
                if self.history.records.iter().all(|it| it.has_ended) {
                    break;
                }
            }
            if at > self.plan.until {
                break;
            }
        }
        let marks = self
            .tasks
            .keys()
            .filter_map(|task| self.kafka.mark(*task)?.lost);
        self.history.lost = marks.map(|lost| lost.records).sum();
        Ok(())
    }

    fn take(&mut self, step: Step) -> Checked {
        match step {
            Step::Produce(number) => {
                let produced = &self.plan.records[number];
                let headers = [("number", number as i64), ("rev", produced.version)];
                let headers =
                    headers.map(|(name, value)| header(HeaderName::new(name), value.to_string()));
                let key = produced.key.map(|key| key.to_string().into());
                let value = produced.tenant.map(|_| number.to_string().into());
                let (mut lane, mut headers) = (Lane::Source, Vec::from(headers));
                if (self.plan.is_resent)(produced) {
                    lane = Lane::Replay;
                    headers.extend(resend_headers(produced.partition, number));
                }
                self.append(Partition(produced.partition), lane, (key, value), headers);
                if let Some(next) = self.plan.records.get(number + 1) {
                    self.schedule(next.at, Step::Produce(number + 1));
                }
            }
            Step::Incident(incident) => self.apply(incident),
            Step::Fetch(partition, lane) => self.fetch(partition, lane),
            Step::Input(writer, input) => self.send(writer, input),
            Step::Commit(writer, transaction) => self.commit(writer, &transaction),
            Step::Respond(writer, deliveries, input) => {
                if let Some(worker) = self.worker(writer) {
                    self.workers[worker].in_flight -= 1;
                    for delivery in deliveries {
                        let task = &self.tasks[&delivery.id.partition];
                        if (task.owner, task.epoch) == (worker, delivery.id.epoch) {
                            self.history.end_call(
                                &self.plan.records[number_in(&delivery.envelope.foreign)],
                            );
                        }
                    }
                    self.send(writer, input);
                }
            }
        }
        Ok(())
    }

    fn apply(&mut self, incident: Incident) {
        let partitions = || (0..self.plan.partitions).map(Partition);
        match incident {
            Incident::Pause(tenant) => {
                for partition in partitions() {
                    self.pauses
                        .entry((partition.0, tenant))
                        .or_insert(self.kafka.end(partition, Lane::Control));
                    self.request(
                        partition,
                        Command::PauseTenant(name(Some(tenant)).as_str().into()),
                    );
                }
            }
            Incident::Resume(tenant) => {
                self.pauses.retain(|(_, paused), _| *paused != tenant);
                self.history.paused.retain(|(_, paused)| *paused != tenant);
                for partition in partitions() {
                    self.request(
                        partition,
                        Command::ResumeTenant(name(Some(tenant)).as_str().into()),
                    );
                }
            }
            Incident::Kill(worker) => {
                self.history.abandon(|_, of| of == worker);
                self.workers[worker] = self.start_worker();
                for partition in partitions() {
                    if self.tasks[&partition].owner == worker {
                        self.assign(partition, worker);
                    }
                }
            }
            Incident::Move(partition) => {
                let task = self.tasks.get_mut(&Partition(partition)).unwrap();
                if !std::mem::replace(&mut task.is_revoked, true) {
                    let writer = self.workers[task.owner].writer;
                    self.send(writer, Input::Revoked(vec![Partition(partition)]));
                }
            }
            Incident::RemoveTable => {
                self.table = None;
                (self.pauses, self.history.paused) = (BTreeMap::new(), BTreeSet::new());
            }
            Incident::Reload(keys) => {
                self.table = Some(keys);
                let limits = config(self.plan, self.table)
                    .policy
                    .tenants
                    .clone()
                    .unwrap();
                for worker in 0..self.workers.len() {
                    let input = Input::TenantLimits(Arc::clone(&limits));
                    self.send(self.workers[worker].writer, input);
                }
            }
            Incident::ForeignCommit => partitions().for_each(|it| self.kafka.clear_metadata(it)),
            Incident::Retention => {
                self.history.has_retention = true;
                partitions().for_each(|partition| self.kafka.apply_retention(partition));
            }
            Incident::Compaction => self.kafka.is_compacted = true,
            Incident::CancelStored => {
                for partition in partitions() {
                    let found = self.kafka.restore(partition, &self.policy).finished;
                    for position in found.deferrals.records.bodies().keys() {
                        let (lane, offset) = (DEFERRED_LANE.to_owned(), Section::number(*position));
                        self.request(partition, Command::Cancel { lane, offset });
                    }
                }
            }
        }
    }

    fn request(&mut self, partition: Partition, command: Command) {
        let at = self.clock().wall;
        let request = Request {
            id: RequestId::draw(partition, at, self.random.next()),
            by: "ada".to_owned(),
            at,
            ticket: None,
            command,
        };
        let record = (Some(request.key()), Some(request.value()));
        self.append(partition, Lane::Control, record, Vec::new());
    }

    fn act(&mut self, worker: usize) -> Checked {
        let writer = self.workers[worker].writer;
        let Worker {
            engine, has_lock, ..
        } = &mut self.workers[worker];
        let wants = engine.isolation_request().wants;
        if std::mem::replace(has_lock, wants) != wants {
            let grant = if wants {
                IsolationGrant::Ours
            } else {
                IsolationGrant::default()
            };
            self.schedule(self.now, Step::Input(writer, Input::Isolation(grant)));
        }
        while let Some(output) = self.workers[worker].engine.poll() {
            if let Some(input) = self.execute(worker, output)? {
                let at = self.now + self.random.between(MS, 8 * MS);
                self.schedule(at, Step::Input(writer, input));
            }
        }
        Ok(())
    }

    /// Returns the result of a read.
    fn execute(&mut self, worker: usize, output: Output) -> Result<Option<Input>, String> {
        let writer = self.workers[worker].writer;
        match output {
            Output::Restore(TaskRestore { partition, epoch }) => {
                self.tasks.get_mut(&partition).unwrap().epoch = epoch;
                let found = Box::new(self.kafka.restore(partition, &self.policy));
                return Ok(Some(Input::Restored(RestoredTask {
                    partition,
                    epoch,
                    found,
                })));
            }
            Output::LoadCases(CaseLoad { partition, epoch }) => {
                return Ok(Some(Input::CasesLoaded(LoadedCases {
                    partition,
                    epoch,
                    cases: Box::default(),
                })));
            }
            Output::FindEnd(EndLookup {
                partition,
                epoch,
                lane,
            }) => {
                let end = self.kafka.end(partition, lane);
                return Ok(Some(Input::EndOffset(FoundEnd {
                    partition,
                    epoch,
                    lane,
                    end,
                })));
            }
            Output::LoadHeld(HeldLoad {
                partition,
                epoch,
                offsets,
            }) => {
                let log = self.kafka.log(partition, Lane::Held);
                let entries = offsets
                    .iter()
                    .map(|at| log[at.0 as usize].clone())
                    .collect();
                return Ok(Some(Input::HeldLoaded(LoadedHeld {
                    partition,
                    epoch,
                    entries,
                })));
            }
            Output::ReadRecord(at) => {
                let log = self.kafka.log(at.partition, at.lane);
                let record = log.get(at.offset.0 as usize).cloned().map(Box::new);
                return Ok(Some(Input::RecordRead(FoundRecord { at, record })));
            }
            Output::ScanExpiry(scan) => {
                return Ok(Some(Input::ExpiryScanned(ExpiredKeys {
                    partition: scan.partition,
                    epoch: scan.epoch,
                    found: self.kafka.scan(&scan),
                })));
            }
            Output::LoadDeferred(mut load) => {
                let is_cut = self.random.chance(self.plan.aborts);
                self.kafka
                    .load(&mut load, if is_cut { 3 } else { usize::MAX });
                return Ok(Some(Input::DeferredLoaded(load)));
            }
            Output::Open {
                partition, lanes, ..
            } => {
                self.tasks.get_mut(&partition).unwrap().positions = lanes.into_iter().collect();
            }
            Output::Fetch {
                partition,
                lane,
                most,
                ..
            } => {
                self.tasks
                    .get_mut(&partition)
                    .unwrap()
                    .fetches
                    .insert(lane, most);
                self.schedule(self.now + MS, Step::Fetch(partition, lane));
            }
            Output::Release { partition, .. } => {
                let partitions = self.plan.partitions as u32;
                self.history
                    .abandon(|key, _| key % partitions == partition.0 as u32);
                self.assign(partition, (worker + 1) % self.workers.len());
            }
            Output::Transact(transaction) => {
                self.schedule(self.now + 10 * MS, Step::Commit(writer, transaction));
            }
            Output::Handle(delivery) => self.call(worker, None, vec![delivery])?,
            Output::Batch(batch) => self.call(worker, Some(batch.id), batch.deliveries)?,
            Output::Verify(delivery) => {
                let finding = match self.history.records[number_in(&delivery.envelope.foreign)]
                    .succeeded_at
                {
                    Some(_) => VerifyResult::Applied(Outcome::Done(Vec::new())),
                    None => VerifyResult::NotApplied,
                };
                return Ok(Some(Input::Verified {
                    delivery: delivery.id,
                    finding,
                }));
            }
            Output::DeferredLost { count, .. } => self.history.loss_reports.push(count),
            Output::Committed(committed) => self.committed(committed)?,
            Output::Report(Report::Breaker(state)) => {
                self.history.breaker_opened |= state.is_open()
            }
            Output::Report(Report::RetriesMissing { .. }) | Output::HeldMissing { .. } => {
                return Err(format!("{output:?}"));
            }
            Output::Report(Report::InvariantViolated(breach)) => return Err(format!("{breach:?}")),
            _ => {}
        }
        Ok(None)
    }

    /// A batch takes as long as its slowest record, and times out whole.
    fn call(
        &mut self,
        worker: usize,
        batch: Option<BatchId>,
        deliveries: Vec<HandlerCall>,
    ) -> Checked {
        let (plan, now, timeout) = (
            self.plan,
            self.now,
            self.policy.handler_timeout.as_micros() as u64,
        );
        let numbers: Vec<_> = deliveries
            .iter()
            .map(|it| number_in(&it.envelope.foreign))
            .collect();
        let mut responses: Vec<_> = numbers
            .iter()
            .map(|n| (plan.handler)(&plan.records[*n], now))
            .collect();
        let is_of_call =
            |it: &&Response| matches!(it, Response::Hang | Response::BatchRetryAfter(_));
        let of_call = responses.iter().find(is_of_call).copied();
        if let Some(response) = of_call {
            responses.fill(response);
        }
        let ends_at = now + responses.iter().map(|it| it.of(timeout).0).max().unwrap();
        let mut outcomes = Vec::new();
        for ((delivery, number), response) in deliveries.iter().zip(numbers).zip(responses) {
            let succeeds_at = matches!(response, Response::Success(_)).then_some(ends_at);
            let lane = match (delivery.id.lane, delivery.attempt) {
                (Lane::Held, 2..) => Lane::Tier(TierIndex(0)),
                (lane, _) => lane,
            };
            let from = (worker, lane, &*self.policy);
            self.history
                .call((number, &plan.records[number]), from, (now, succeeds_at))?;
            self.history.records[number].last_attempt = delivery.attempt;
            let last = delivery.envelope.life.last_failure.as_ref();
            self.history.records[number].last_class = last.map(|it| it.class);
            outcomes.push((delivery.id, response.of(timeout).1));
        }
        let scope = if of_call.is_some() {
            OutcomeScope::Call
        } else {
            OutcomeScope::Record
        };
        let input = match batch {
            Some(id) => Input::BatchEnded(BatchResult {
                id,
                excluded: Vec::new(),
                outcomes,
                scope,
            }),
            None => Input::Handled(outcomes),
        };
        let Worker {
            writer, in_flight, ..
        } = &mut self.workers[worker];
        *in_flight += 1;
        self.history.most_in_flight = self.history.most_in_flight.max(*in_flight);
        let step = Step::Respond(*writer, deliveries, input);
        self.schedule(ends_at, step);
        Ok(())
    }

    fn commit(&mut self, writer: WriterId, transaction: &Transaction) {
        if self.worker(writer).is_none() {
            return;
        }
        let id = transaction.id;
        let mut result = TransactionResult::Aborted(AbortCause::Transient {
            detail: String::new(),
        });
        let mut writes = transaction.writes.iter();
        let is_body =
            |it: &Write| it.value.is_some() && it.key.as_deref().and_then(body_position).is_some();
        if let Some(index) = writes.position(|it| self.plan.refuses_bodies && is_body(it)) {
            result = TransactionResult::Aborted(AbortCause::Refused {
                target: Target::State,
                partition: transaction.writes[index].partition,
                defect: RecordDefect::TooLarge,
                suspects: Suspects::Each(vec![index]),
                detail: String::new(),
            });
        } else if !self.random.chance(self.plan.aborts) {
            let offsets = self.kafka.commit(transaction, self.clock().wall);
            self.send(
                writer,
                Input::Stored {
                    transaction: id,
                    offsets,
                },
            );
            result = TransactionResult::Committed;
        }
        self.send(
            writer,
            Input::Transacted {
                transaction: id,
                result,
            },
        );
        for write in (transaction.writes.iter()).filter(|it| it.target == Target::Replay) {
            self.schedule(self.now + MS, Step::Fetch(write.partition, Lane::Replay));
        }
        for task in &transaction.tasks {
            for (tier, _) in self.policy.schedule.tiers().collect::<Vec<_>>() {
                self.schedule(self.now + MS, Step::Fetch(task.partition, Lane::Tier(tier)));
            }
        }
        for (&(partition, tenant), offset) in &self.pauses {
            if self.kafka.committed(Partition(partition), Lane::Control).0 > *offset {
                self.history.paused.insert((partition, tenant));
            }
        }
    }

    fn committed(&mut self, committed: Committed) -> Checked {
        let records = committed
            .records
            .into_iter()
            .filter(|(id, ..)| id.lane != Lane::Control);
        let fates = records.map(|(_, envelope, fate)| {
            let number = number_in(&envelope.foreign);
            (number, self.plan.records[number], fate)
        });
        self.history
            .commit(&fates.collect::<Vec<_>>(), &self.policy)
    }

    /// Adds the tenant, as the codec does.
    fn fetch(&mut self, partition: Partition, lane: Lane) {
        let task = self.tasks.get_mut(&partition).unwrap();
        let (Some(next), Some(most)) = (task.positions.get_mut(&lane), task.fetches.get(&lane))
        else {
            return;
        };
        let unread = self.kafka.log(partition, lane).iter().skip(next.0 as usize);
        let mut records: Vec<_> = unread.take(*most).cloned().collect();
        let Some(last) = records.last() else { return };
        *next = last.offset.next();
        task.fetches.remove(&lane);
        for record in records.iter_mut().filter(|_| lane != Lane::Control) {
            let tenant = self.plan.records[number_in(&record.headers)].tenant;
            record.headers.push(header(TENANT_HEADER, name(tenant)));
        }
        let (epoch, writer, filtered) = (task.epoch, self.workers[task.owner].writer, Vec::new());
        self.send(
            writer,
            Input::Fetched {
                partition,
                epoch,
                lane,
                records,
                filtered,
            },
        );
    }

    fn append(
        &mut self,
        partition: Partition,
        lane: Lane,
        (key, value): (Option<Bytes>, Option<Bytes>),
        headers: Vec<Header>,
    ) {
        let record = Record {
            offset: Offset(0),
            timestamp: self.clock().wall,
            key,
            value,
            headers,
            unnamed_headers: 0,
            decoded: None,
        };
        self.kafka.append(partition, lane, record);
        if self.tasks[&partition].fetches.contains_key(&lane) {
            self.schedule(self.now + MS, Step::Fetch(partition, lane));
        }
    }

    fn start_worker(&mut self) -> Worker {
        let writer = WriterId(self.random.next());
        let mut engine = Engine::new(config(self.plan, self.table), None, writer, writer.0);
        let partitions = self.plan.partitions as u32;
        let counts = PartitionCounts {
            pipeline: partitions,
            group: partitions,
        };
        engine.handle(Input::PartitionCounts(counts), self.clock());
        Worker {
            engine,
            writer,
            has_lock: false,
            in_flight: 0,
        }
    }

    fn assign(&mut self, partition: Partition, owner: usize) {
        self.tasks.insert(
            partition,
            Task {
                owner,
                ..Task::default()
            },
        );
        self.send(self.workers[owner].writer, Input::Assigned(vec![partition]));
    }

    fn send(&mut self, writer: WriterId, input: Input) {
        let now = self.clock();
        if let Some(worker) = self.worker(writer) {
            self.workers[worker].engine.handle(input, now);
        }
    }

    fn worker(&self, writer: WriterId) -> Option<usize> {
        self.workers.iter().position(|it| it.writer == writer)
    }

    fn schedule(&mut self, at: u64, step: Step) {
        self.inserted += 1;
        self.steps.insert((at, self.inserted), step);
    }

    fn clock(&self) -> Now {
        Now {
            mono: Monotonic::from_start(Duration::from_micros(self.now)),
            wall: Timestamp::from_millis(START + (self.now / MS) as i64),
        }
    }
}

fn config(plan: &Plan, table: Option<&str>) -> EngineConfig {
    let topology = Topology::compile(&plan.topology(table), "topology.toml", &Process);
    let topology = topology.unwrap_or_else(|problems| panic!("{problems}"));
    let pipeline = &topology.pipelines[0];
    let mut policy = pipeline.policy.clone();
    policy.memory_bytes = Some(plan.memory);
    EngineConfig {
        reports_records: true,
        ..EngineConfig::new(Arc::new(policy))
    }
}

fn header(name: HeaderName, value: String) -> Header {
    let value = Some(value.into());
    Header { name, value }
}

fn resend_headers(partition: i32, number: usize) -> [Header; 6] {
    [
        header(name::REPLAY_ID, "resend".to_owned()),
        header(name::REPLAYS, "1".to_owned()),
        header(name::ORIGIN_TOPIC, "earlier".to_owned()),
        header(name::ORIGIN_PARTITION, partition.to_string()),
        header(name::ORIGIN_OFFSET, number.to_string()),
        header(name::ORIGIN_TIMESTAMP, START.to_string()),
    ]
}

fn number_in(headers: &[Header]) -> usize {
    let header = headers
        .iter()
        .find(|it| it.name.as_str() == "number")
        .unwrap();
    str::from_utf8(header.value.as_ref().unwrap())
        .unwrap()
        .parse()
        .unwrap()
}
