//! Runs the engine against the handler of a scenario, with a Kafka that never fails.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::batch::{BatchId, BatchResult};
use redrive_core::config::policy::Policy;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::position::{Epoch, Lane, Offset, Partition, WriterId};
use redrive_core::record::{Header, Record};
use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_core::worker::event::{
    HandlerCall, LaneStart, Report, Restored, Target, Transaction, TransactionResult,
};
use redrive_core::worker::read::{CaseLoad, LoadedCases, RestoredTask, TaskRestore};
use redrive_engine::{Engine, EngineConfig, Input, Output, Router};
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

use crate::handler::{Handler, Response};
use crate::measurement::Measurement;
use crate::scenario::{MS, SECOND, Scenario, Who};

const COMMIT_TIME: u64 = 10 * MS;
/// The wall clock at the start of a run, in milliseconds.
const START: i64 = 1_700_000_000_000;

/// Runs until all good records have ended, or the retry schedule of the last one has.
pub(crate) fn run(scenario: Scenario) -> Measurement {
    let good = (0..scenario.records).filter(|record| !scenario.is_bad(*record));
    let until = scenario.produced_at(scenario.records) + 1_500 * SECOND;
    World::new(scenario, good.count()).run(until)
}

pub(crate) fn run_for(scenario: Scenario, seconds: u64) -> Measurement {
    World::new(scenario, usize::MAX).run(seconds * SECOND)
}

struct World {
    scenario: Scenario,
    policy: Arc<Policy>,
    workers: Vec<Engine>,
    handler: Handler,
    logs: BTreeMap<(Partition, Lane), Log>,
    /// By time, and then in the order of insertion.
    steps: BTreeMap<(u64, u64), Step>,
    inserted: u64,
    now: u64,
    in_flight: usize,
    /// The run ends after this many more good records.
    remaining: usize,
    measurement: Measurement,
}

#[derive(Default)]
struct Log {
    unread: VecDeque<Record>,
    end: i64,
    fetch: Option<(Epoch, usize)>,
}

enum Step {
    Produce(usize),
    Event(usize, Input),
    Fetch(Partition, Lane),
    Commit(usize, Transaction),
    Respond(usize, Option<BatchId>, Vec<HandlerCall>, Response),
}

impl World {
    fn new(scenario: Scenario, remaining: usize) -> Self {
        let topology = Topology::compile(&scenario.topology(), "topology.toml", &Process);
        let topology = topology.unwrap();
        let pipeline = &topology.pipelines[0];
        let policy = Arc::new(pipeline.policy.clone());
        let worker = |number: usize| {
            let number = number as u64;
            let seed = scenario.seed << 8 | number;
            let router: Router = Box::new(move |record| {
                usize::from(scenario.is_routed(number_in(record.value.as_ref())))
            });
            let routing =
                matches!(scenario.who, Who::Route | Who::RouteFor(_)).then_some((2, router));
            Engine::new(
                EngineConfig::new(Arc::clone(&policy)),
                routing,
                WriterId(number),
                seed,
            )
        };
        let mut world = Self {
            scenario,
            workers: (0..scenario.workers).map(worker).collect(),
            handler: Handler::new(scenario, policy.handler_timeout),
            policy,
            logs: BTreeMap::new(),
            steps: BTreeMap::new(),
            inserted: 0,
            now: 0,
            in_flight: 0,
            remaining,
            measurement: Measurement::new(scenario),
        };
        world.schedule(0, Step::Produce(0));
        for partition in (0..scenario.partitions as i32).map(Partition) {
            let assigned = Input::Assigned(vec![partition]);
            world.schedule(1, Step::Event(world.owner(partition), assigned));
        }
        world
    }

    fn run(mut self, until: u64) -> Measurement {
        let mut steps_without_time = 0;
        while self.remaining > 0 {
            let timeouts = self
                .workers
                .iter()
                .enumerate()
                .filter_map(|(number, worker)| {
                    let wait = worker
                        .poll_timeout(self.clock())?
                        .as_nanos()
                        .div_ceil(1_000);
                    Some((self.now + wait as u64, number))
                });
            let next = self.steps.first_key_value().map(|((at, _), _)| *at);
            let (at, step) = match timeouts.min() {
                Some((at, worker)) if next.is_none_or(|next| at < next) => {
                    (at, Step::Event(worker, Input::Tick))
                }
                _ => self
                    .steps
                    .pop_first()
                    .map(|((at, _), step)| (at, step))
                    .unwrap(),
            };
            steps_without_time = (steps_without_time + 1) * u32::from(at == self.now);
            assert!(
                steps_without_time < 1_000_000,
                "a worker spins: {}",
                self.scenario
            );
            self.now = at.min(until);
            if at > until {
                break;
            }
            self.take(step);
            (0..self.workers.len()).for_each(|worker| self.act(worker));
        }
        self.measurement.ended_at = self.now;
        self.measurement
    }

    fn take(&mut self, step: Step) {
        let now = self.clock();
        match step {
            Step::Produce(number) => {
                let key = self.scenario.key(number);
                let partition = Partition((key % self.scenario.partitions) as i32);
                let text = |number: usize| Some(Bytes::from(number.to_string()));
                let record = record(now.wall, text(key), text(number), Vec::new());
                self.append(partition, Lane::Source, record);
                if number + 1 < self.scenario.records {
                    self.schedule(
                        self.scenario.produced_at(number + 1),
                        Step::Produce(number + 1),
                    );
                }
            }
            Step::Event(worker, event) => self.workers[worker].handle(event, now),
            Step::Fetch(partition, lane) => {
                let worker = self.owner(partition);
                let log = self.logs.entry((partition, lane)).or_default();
                if let Some((epoch, most)) = log.fetch.take_if(|_| !log.unread.is_empty()) {
                    let records = log.unread.drain(..most.min(log.unread.len())).collect();
                    self.workers[worker].handle(
                        Input::Fetched {
                            partition,
                            epoch,
                            lane,
                            records,
                            filtered: Vec::new(),
                        },
                        now,
                    );
                }
            }
            Step::Commit(worker, transaction) => self.commit(worker, transaction),
            Step::Respond(worker, batch, deliveries, mut response) => {
                self.handler.finish(&mut response);
                self.observe(&deliveries, &response);
                let outcomes = deliveries
                    .iter()
                    .map(|delivery| delivery.id)
                    .zip(response.outcomes);
                let (outcomes, scope) = (outcomes.collect(), response.scope);
                let input = match batch {
                    Some(id) => Input::BatchEnded(BatchResult {
                        id,
                        excluded: Vec::new(),
                        outcomes,
                        scope,
                    }),
                    None => Input::Handled(outcomes),
                };
                self.workers[worker].handle(input, now);
            }
        }
    }

    fn act(&mut self, worker: usize) {
        while let Some(action) = self.workers[worker].poll() {
            match action {
                Output::Restore(TaskRestore { partition, epoch }) => {
                    let lanes = || self.policy.topic_lanes();
                    let end =
                        |lane| Offset(self.logs.get(&(partition, lane)).map_or(0, |log| log.end));
                    let found = Box::new(Restored {
                        lanes: lanes().map(|_| LaneStart::Committed(Offset(0))).collect(),
                        ends: lanes().map(end).collect(),
                        ..Restored::default()
                    });
                    self.schedule(
                        self.now,
                        Step::Event(
                            worker,
                            Input::Restored(RestoredTask {
                                partition,
                                epoch,
                                found,
                            }),
                        ),
                    );
                }
                Output::LoadCases(CaseLoad { partition, epoch }) => {
                    let cases = Box::default();
                    self.schedule(
                        self.now,
                        Step::Event(
                            worker,
                            Input::CasesLoaded(LoadedCases {
                                partition,
                                epoch,
                                cases,
                            }),
                        ),
                    );
                }
                Output::Fetch {
                    partition,
                    epoch,
                    lane,
                    most,
                } => {
                    self.logs.entry((partition, lane)).or_default().fetch = Some((epoch, most));
                    self.schedule(self.now + MS, Step::Fetch(partition, lane));
                }
                Output::Transact(transaction) => {
                    self.schedule(self.now + COMMIT_TIME, Step::Commit(worker, *transaction));
                }
                Output::Batch(batch) => self.call(worker, Some(batch.id), batch.deliveries),
                Output::Handle(delivery) => self.call(worker, None, vec![delivery]),
                Output::Report(Report::Breaker(_)) => self.measurement.breaker_reports += 1,
                Output::Report(Report::InvariantViolated(breach)) => {
                    panic!("{}: {breach:?}", self.scenario)
                }
                _ => {}
            }
        }
    }

    fn call(&mut self, worker: usize, batch: Option<BatchId>, deliveries: Vec<HandlerCall>) {
        let numbers = deliveries
            .iter()
            .map(|delivery| number_in(delivery.envelope.value.as_ref()));
        let numbers: Vec<usize> = numbers.collect();
        for number in &numbers {
            self.measurement.first_called_at[*number].get_or_insert(self.now);
        }
        self.in_flight += 1;
        self.measurement.most_in_flight = self.measurement.most_in_flight.max(self.in_flight);
        let response = self.handler.call(&numbers, self.now);
        self.schedule(
            response.at,
            Step::Respond(worker, batch, deliveries, response),
        );
    }

    fn observe(&mut self, deliveries: &[HandlerCall], response: &Response) {
        self.in_flight -= 1;
        let mut has_success = false;
        for (delivery, outcome) in deliveries.iter().zip(&response.outcomes) {
            if matches!(outcome, Outcome::Done(_)) {
                let number = number_in(delivery.envelope.value.as_ref());
                let at = &mut self.measurement.succeeded_at[number];
                assert_eq!(at.replace(self.now), None, "{}", self.scenario);
                self.remaining -= usize::from(!self.scenario.is_bad(number));
                has_success = true;
            }
        }
        self.measurement.calls.push((response.started, has_success));
    }

    fn commit(&mut self, worker: usize, transaction: Transaction) {
        for write in transaction.writes {
            match write.target {
                Target::Tier(tier) => {
                    let headers = write.headers.to_vec();
                    let copy = record(write.timestamp.unwrap(), write.key, write.value, headers);
                    self.append(write.partition, Lane::Tier(tier), copy);
                    self.measurement.retry_copies += 1;
                }
                Target::DeadLetter => {
                    let number = number_in(write.value.as_ref());
                    self.remaining -= usize::from(!self.scenario.is_bad(number));
                    self.measurement.dead_letters.push(number);
                }
                _ => {}
            }
        }
        let (transaction, result) = (transaction.id, TransactionResult::Committed);
        self.take(Step::Event(
            worker,
            Input::Transacted {
                transaction,
                result,
            },
        ));
    }

    fn append(&mut self, partition: Partition, lane: Lane, record: Record) {
        let log = self.logs.entry((partition, lane)).or_default();
        let offset = Offset(log.end);
        log.unread.push_back(Record { offset, ..record });
        log.end += 1;
        if log.unread.len() == 1 {
            self.schedule(self.now + MS, Step::Fetch(partition, lane));
        }
    }

    fn schedule(&mut self, at: u64, step: Step) {
        self.inserted += 1;
        self.steps.insert((at, self.inserted), step);
    }

    fn owner(&self, partition: Partition) -> usize {
        partition.0 as usize % self.workers.len()
    }

    fn clock(&self) -> Now {
        Now {
            wall: Timestamp::from_millis(START + (self.now / MS) as i64),
            mono: Monotonic::from_start(Duration::from_micros(self.now)),
        }
    }
}

fn record(
    timestamp: Timestamp,
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<Header>,
) -> Record {
    Record {
        offset: Offset(0),
        timestamp,
        key,
        value,
        headers,
        unnamed_headers: 0,
        decoded: None,
    }
}

/// The value of a record is its number.
fn number_in(value: Option<&Bytes>) -> usize {
    str::from_utf8(value.unwrap()).unwrap().parse().unwrap()
}
