//! A worker that runs in virtual time, with simulated lanes and commits and a scripted handler.

use super::*;
use redrive_core::config::limits::PartitionCounts;
use redrive_core::failure::outcome::VerifyResult;
use redrive_core::operator::control::{Command, Request};
use redrive_core::record::envelope::Envelope;
use redrive_core::retry::job::JobStatus;
use redrive_core::state::deferred::{LoadFrom, SourceId, StoredDeferrals};
use redrive_core::state::finished::{FinishedField, FinishedOffsets};
use redrive_core::state::guard::KeyHasher;
use redrive_core::state::{Keys, Setting, Withdrawn, has_unordered_retries, loss};
use redrive_core::worker::batch::OutcomeScope;
use redrive_core::worker::breaker::BreakerState;
use redrive_core::worker::isolation::IsolationGrant;
use redrive_core::worker::read::{FoundRecord, RestoredTask};
use redrive_core::worker::status::TaskStatus;

/// One call of the handler.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) at: u64,
    pub(super) asks: bool,
    pub(super) delivery: Delivery,
}

/// The outcome of a call; `None` crashes the process.
type Handler = Box<dyn FnMut(&Delivery) -> Option<Outcome>>;

/// The result of a request, or of a poll if it has a location.
type Jobs = Box<dyn FnMut(&Delivery, Option<&str>) -> JobStatus>;

pub(super) struct Deployment {
    pub(super) policy: Policy,
    pub(super) worker: Worker,
    pub(super) handler: Handler,
    pub(super) jobs: Jobs,
    /// Decodes each record of a lane.
    pub(super) codec: fn(&mut Record),
    /// If set, the next owner has routes to two servers, and this chooses a record's.
    pub(super) router: Option<fn(&Envelope) -> usize>,
    /// The results of the next verifications. After those, the result is "not applied".
    pub(super) findings: VecDeque<VerifyResult>,
    /// How long a call takes, in ms.
    pub(super) takes: u64,
    /// How long a transaction takes, in ms.
    pub(super) commit_takes: u64,
    pub(super) aborts: bool,
    /// How many of the following records a lookup also returns.
    pub(super) lookup_ahead: i64,
    pub(super) calls: Vec<Call>,
    pub(super) written: Vec<Write>,
    pub(super) marks: BTreeMap<Partition, CommitMark>,
    pub(super) deaths: usize,
    /// Whether the next owners restore keys and deferred records, and can read the state topic.
    pub(super) has_state_topic: bool,
    /// The process is killed after this many further commits.
    pub(super) dies_after_commits: Option<usize>,
    is_rewound: bool,
    tasks: i32,
    logs: BTreeMap<(Partition, Lane), Vec<Record>>,
    pub(super) offsets: BTreeMap<(Partition, Lane), Offset>,
    finished: BTreeMap<Partition, BTreeMap<Lane, FinishedOffsets>>,
    commit_at: Option<u64>,
    answers: VecDeque<(u64, Input)>,
}

impl Deployment {
    pub(super) fn new(policy: Policy, tasks: i32) -> Self {
        let mut deployment = Self {
            worker: Worker::new(policy.clone()),
            policy,
            handler: Box::new(|_| Some(done())),
            jobs: Box::new(|_, _| done().into()),
            codec: |_| {},
            router: None,
            findings: VecDeque::new(),
            takes: 1,
            commit_takes: 0,
            aborts: false,
            lookup_ahead: 0,
            calls: Vec::new(),
            written: Vec::new(),
            marks: BTreeMap::new(),
            deaths: 0,
            has_state_topic: false,
            dies_after_commits: None,
            is_rewound: false,
            tasks,
            logs: BTreeMap::new(),
            offsets: BTreeMap::new(),
            finished: BTreeMap::new(),
            commit_at: None,
            answers: VecDeque::new(),
        };
        deployment.restart();
        deployment
    }

    /// Makes every further execution end with this outcome.
    pub(super) fn answers(&mut self, outcome: Outcome) {
        self.handler = Box::new(move |_| Some(outcome.clone()));
    }

    /// Kills the process, and assigns its tasks to a new one.
    pub(super) fn restart(&mut self) {
        self.worker = Worker {
            millis: self.worker.millis,
            ..Worker::new(self.policy.clone())
        };
        if let Some(router) = self.router {
            let config = EngineConfig::new(Arc::new(self.policy.clone()));
            let router: Router = Box::new(router);
            self.worker.engine = Engine::new(config, Some((2, router)), WriterId(7), 1);
        }
        self.answers.clear();
        self.commit_at = None;
        let all = self.tasks.unsigned_abs();
        self.worker.handle(Input::PartitionCounts(PartitionCounts {
            pipeline: all,
            group: all,
        }));
        for partition in (0..self.tasks).map(Partition) {
            let own = || {
                self.written
                    .iter()
                    .filter(|write| write.partition == partition)
            };
            let mut cases = CaseIndex::default();
            let mut withdrawn = Withdrawn::default();
            cases::steps(own())
                .iter()
                .for_each(|step| cases.set(&step.id, &step.case));
            if self
                .marks
                .get(&partition)
                .is_some_and(|mark| mark.has_withdrawals)
            {
                let state = own().filter(|write| write.target == Target::State);
                state
                    .for_each(|write| withdrawn.take(write.key.as_deref(), write.value.as_deref()));
            }
            let job_slots = guard_fixture::job_slots_in(own());
            let loss = own().rfind(|write| write.key.as_deref() == Some(Setting::Loss.key()));
            let stored_loss = loss.and_then(|write| loss::from_value(write.value.as_deref()?));
            self.worker.cases = Some(cases);
            self.worker.handle(Input::Assigned(vec![partition]));
            let start = |lane| {
                LaneStart::Committed(*self.offsets.get(&(partition, lane)).unwrap_or(&Offset(0)))
            };
            let mut found = Box::new(Restored {
                // Round-trips the mark through its text form, as Kafka stores it.
                mark: self
                    .marks
                    .get(&partition)
                    .map(|mark| mark.to_string().parse().unwrap()),
                lanes: self.policy.topic_lanes().map(start).collect(),
                ends: self
                    .policy
                    .topic_lanes()
                    .map(|lane| self.end(partition, lane))
                    .collect(),
                withdrawn,
                job_slots,
                stored_loss,
                is_mark_missing: self.is_rewound && !self.marks.contains_key(&partition),
                finished: RestoredFinished {
                    lanes: self.finished.get(&partition).cloned().unwrap_or_default(),
                    ..RestoredFinished::default()
                },
                ..Restored::default()
            });
            if self.has_state_topic {
                self.restore_state(partition, &mut found);
            }
            let epoch = self.worker.engine.assignment.last_epoch();
            self.worker.handle(Input::Restored(RestoredTask {
                partition,
                epoch,
                found,
            }));
        }
    }

    fn state_topic(&self, partition: Partition) -> Vec<Record> {
        let own = self.to(Target::State).into_iter();
        own.filter(|write| write.partition == partition)
            .zip(0..)
            .map(|(write, offset)| guard_fixture::as_record(write, offset))
            .collect()
    }

    /// The keys of a task, as an owner with the present policy reads them.
    pub(super) fn keys(&self, partition: Partition) -> Keys {
        let mut keys = Keys::for_order(KeyHasher::new(1), &self.policy.order);
        for entry in self.state_topic(partition) {
            let headers = || entry.headers.clone();
            keys.take_record(
                entry.offset,
                entry.key.as_deref(),
                entry.value.as_deref(),
                headers,
            )
            .unwrap();
        }
        keys
    }

    fn restore_state(&self, partition: Partition, found: &mut Restored) {
        let mut keys = self.keys(partition);
        assert_eq!((keys.misfits(), keys.ignored_stops()), (0, 0));
        if let Some(offsets) = &mut keys.offsets {
            offsets.has_history = self.offsets.keys().any(|(of, _)| *of == partition);
        }
        found.keys = keys.is_needed().then(|| Box::new(keys));
        found.has_unordered_retries =
            has_unordered_retries(&self.policy.order, found.mark, found.keys.as_deref(), None);
        let mut deferrals = StoredDeferrals::default();
        for entry in self.state_topic(partition) {
            deferrals.take(entry.offset, entry.key.as_deref(), entry.value.as_deref());
        }
        let source = SourceId::new(&self.policy.source, None);
        *found.finished.deferrals =
            deferrals.restore(source, found.mark.and_then(|mark| mark.deferred));
    }

    fn log(&self, partition: Partition, lane: Lane) -> &[Record] {
        self.logs.get(&(partition, lane)).map_or(&[], Vec::as_slice)
    }

    /// The response to a background read. A scan ends after eight records.
    fn read(&self, output: Output) -> Option<Input> {
        let at = |log: &[Record], offset: &Offset| log[usize::try_from(offset.0).unwrap()].clone();
        Some(match output {
            Output::ScanRetries(mut scan) => {
                let log = self.log(scan.partition, scan.lane);
                let offsets = (scan.offsets.start.0..scan.offsets.end.0).map(Offset);
                scan.records = offsets.take(8).map(|offset| at(log, &offset)).collect();
                scan.offsets.start = scan.records.last()?.offset.next();
                Input::RetriesScanned(scan)
            }
            Output::LoadHeld(load) => {
                let log = self.state_topic(load.partition);
                Input::HeldLoaded(LoadedHeld {
                    partition: load.partition,
                    epoch: load.epoch,
                    entries: load.offsets.iter().map(|offset| at(&log, offset)).collect(),
                })
            }
            Output::LoadDeferred(mut load) => {
                let log = match load.from {
                    LoadFrom::Source => self.log(load.partition, Lane::Source).to_vec(),
                    LoadFrom::State => self.state_topic(load.partition),
                };
                for offset in std::mem::take(&mut load.offsets) {
                    load.add(at(&log, &offset));
                }
                Input::DeferredLoaded(load)
            }
            Output::FindEnd(lookup) => Input::EndOffset(FoundEnd {
                partition: lookup.partition,
                epoch: lookup.epoch,
                lane: lookup.lane,
                end: self.end(lookup.partition, lookup.lane),
            }),
            _ => return None,
        })
    }

    /// The offsets that these writes get in the state topic, by their indexes.
    fn state_offsets(&self, writes: &[Write]) -> Vec<(usize, Offset)> {
        let mut ends = BTreeMap::new();
        let mut offsets = Vec::new();
        for (index, write) in writes.iter().enumerate() {
            if write.target == Target::State {
                let length = || self.state_topic(write.partition).len().try_into().unwrap();
                let end = ends
                    .entry(write.partition)
                    .or_insert_with(|| Offset(length()));
                offsets.push((index, *end));
                *end = end.next();
            }
        }
        offsets
    }

    /// Kills the process, and sets the source offsets to 0 as another client would.
    pub(super) fn rewind(&mut self) {
        self.offsets.retain(|(_, lane), _| *lane != Lane::Source);
        self.marks.clear();
        self.finished.clear();
        self.is_rewound = true;
        self.restart();
    }

    pub(super) fn restart_gracefully(&mut self) {
        self.worker.handle(Input::Shutdown(Vec::new()));
        while !self.worker.engine.shared.outbox.is_stopped() {
            self.run(1);
        }
        self.restart();
    }

    fn end(&self, partition: Partition, lane: Lane) -> Offset {
        Offset(
            self.logs
                .get(&(partition, lane))
                .map_or(0, Vec::len)
                .try_into()
                .unwrap(),
        )
    }

    pub(super) fn append(&mut self, partition: Partition, lane: Lane, mut record: Record) {
        (self.codec)(&mut record);
        let offset = self.end(partition, lane);
        self.logs
            .entry((partition, lane))
            .or_default()
            .push(Record { offset, ..record });
    }

    /// Sends this many records to each task, over a hundred keys.
    pub(super) fn send(&mut self, count: usize) {
        for partition in (0..self.tasks).map(Partition) {
            (0..count).for_each(|number| {
                self.append(
                    partition,
                    Lane::Source,
                    record(0, &(number % 100).to_string()),
                )
            });
        }
    }

    pub(super) fn ask(&mut self, command: Command) {
        let id = "1".parse().unwrap();
        let at = self.worker.now().wall;
        let request = Request {
            id,
            by: "ada".to_owned(),
            at,
            ticket: None,
            command,
        };
        let record = Record {
            key: Some(request.key()),
            value: Some(request.value()),
            ..record(0, "")
        };
        (0..self.tasks)
            .for_each(|partition| self.append(Partition(partition), Lane::Control, record.clone()));
    }

    pub(super) fn status(&self) -> TaskStatus {
        self.worker
            .engine
            .task_statuses(self.worker.now())
            .next()
            .unwrap()
            .1
    }

    pub(super) fn breaker(&self) -> BreakerState {
        self.worker.engine.worker_status(self.worker.now()).breaker
    }

    pub(super) fn to(&self, target: Target) -> Vec<&Write> {
        self.written
            .iter()
            .filter(|write| write.target == target)
            .collect()
    }

    /// One control header of every record written to a target.
    pub(super) fn header_values(&self, target: Target, name: &str) -> Vec<String> {
        self.to(target)
            .iter()
            .filter_map(|write| header(&write.headers, &format!("redrive-{name}")))
            .collect()
    }

    /// Runs for this many ms, waking the worker only at its timeouts. Returns the calls that
    /// started.
    pub(super) fn run(&mut self, millis: u64) -> Vec<Call> {
        let until = self.worker.millis + millis;
        let before = self.calls.len();
        loop {
            while self.serve() {}
            assert_eq!(self.worker.breaches(), Vec::<&Output>::new());
            let wait = self
                .worker
                .engine
                .poll_timeout(self.worker.now())
                .filter(|_| !self.worker.engine.shared.outbox.is_stopped());
            let tick = wait.map(|wait| {
                self.worker.millis + u64::try_from(wait.as_nanos().div_ceil(1_000_000)).unwrap()
            });
            let next = tick
                .into_iter()
                .chain(self.answers.front().map(|(at, _)| *at))
                .chain(self.commit_at)
                .min();
            self.worker.millis = next.unwrap_or(until).min(until);
            if next != Some(self.worker.millis) {
                return self.calls[before..].to_vec();
            }
            let answers = self
                .answers
                .front()
                .is_some_and(|(at, _)| Some(*at) == next);
            self.worker.handle(if answers {
                self.answers.pop_front().unwrap().1
            } else {
                Input::Tick
            });
        }
    }

    /// Executes one action of the worker.
    fn serve(&mut self) -> bool {
        let at = self.worker.millis;
        for delivery in std::mem::take(&mut self.worker.deliveries) {
            let Some(outcome) = (self.handler)(&delivery) else {
                self.deaths += 1;
                assert!(self.deaths < 100, "it dies forever");
                self.restart();
                return true;
            };
            self.answers.push_back((
                at + self.takes,
                Input::Handled(vec![(delivery.id, outcome)]),
            ));
            self.calls.push(Call {
                at,
                asks: false,
                delivery,
            });
        }
        for batch in std::mem::take(&mut self.worker.batches) {
            let outcome = |delivery: &Delivery| (delivery.id, (self.handler)(delivery).unwrap());
            let result = BatchResult {
                id: batch.id,
                excluded: Vec::new(),
                outcomes: batch.deliveries.iter().map(outcome).collect(),
                scope: OutcomeScope::Record,
            };
            self.answers
                .push_back((at + self.takes, Input::BatchEnded(result)));
        }
        for action in std::mem::take(&mut self.worker.others) {
            match action {
                Output::Verify(delivery) => {
                    let finding = self
                        .findings
                        .pop_front()
                        .unwrap_or(VerifyResult::NotApplied);
                    self.answers.push_back((
                        at + self.takes,
                        Input::Verified {
                            delivery: delivery.id,
                            finding,
                        },
                    ));
                    self.calls.push(Call {
                        at,
                        asks: true,
                        delivery,
                    });
                }
                Output::Job { call, poll } => {
                    let status = (self.jobs)(&call, poll.as_ref().map(|poll| poll.as_str()));
                    let delivery = call.id;
                    self.answers
                        .push_back((at + self.takes, Input::JobAnswered { delivery, status }));
                    self.calls.push(Call {
                        at,
                        asks: poll.is_some(),
                        delivery: call,
                    });
                }
                Output::ReadRecord(id) => {
                    let DeliveryId {
                        partition,
                        lane,
                        offset,
                        ..
                    } = id;
                    // The requested record comes last.
                    for offset in (offset.0..=offset.0 + self.lookup_ahead).rev().map(Offset) {
                        let mut log = self.logs.get(&(partition, lane)).into_iter().flatten();
                        let record = log
                            .find(|record| record.offset == offset)
                            .cloned()
                            .map(Box::new);
                        let sought = Input::RecordRead(FoundRecord {
                            at: DeliveryId { offset, ..id },
                            record,
                        });
                        self.answers.push_back((at + self.takes, sought));
                    }
                }
                Output::Report(Report::InvariantViolated(_)) => self.worker.others.push(action),
                _ if self.has_state_topic => {
                    let response = self.read(action);
                    self.answers
                        .extend(response.map(|input| (at + self.takes, input)));
                }
                _ => {}
            }
        }
        if self.dies_after_commits.take_if(|left| *left == 0).is_some() {
            self.deaths += 1;
            self.restart();
            return true;
        }
        let engine = &self.worker.engine;
        let floor = (engine.isolation_request().wants
            && engine.assignment.dispatcher.isolation_grant() == IsolationGrant::Shared)
            .then_some(Input::Isolation(IsolationGrant::Ours));
        let event = floor.or_else(|| self.commit()).or_else(|| self.fetch());
        event.map(|event| self.worker.handle(event)).is_some()
    }

    fn commit(&mut self) -> Option<Input> {
        self.worker.transactions.last()?;
        let now = self.worker.millis;
        self.commit_at.get_or_insert(now + self.commit_takes);
        self.commit_at.take_if(|at| *at <= now)?;
        let Transaction {
            id, tasks, writes, ..
        } = self.worker.transactions.pop()?;
        if self.aborts {
            // Halving the transaction size would hide how much is in flight.
            *self.worker.engine.assignment.committer.max_bytes_mut() = usize::MAX;
            return Some(Input::Transacted {
                transaction: id,
                result: passing(),
            });
        }
        for task in tasks {
            let finished = self.finished.entry(task.partition).or_default();
            for (lane, _) in &task.offsets {
                let field = FinishedField::read(&task.metadata(*lane)).unwrap();
                finished.insert(*lane, field.listed);
            }
            self.marks.insert(task.partition, task.mark);
            self.offsets.extend(
                task.offsets
                    .iter()
                    .map(|(lane, offset)| ((task.partition, *lane), *offset)),
            );
        }
        for write in &writes {
            let lane = match write.target {
                Target::Tier(tier) => Lane::Tier(tier),
                Target::Replay => Lane::Replay,
                _ => continue,
            };
            self.append(write.partition, lane, guard_fixture::as_record(write, 0));
        }
        if self.has_state_topic {
            let offsets = self.state_offsets(&writes);
            self.worker.handle(Input::Stored {
                transaction: id,
                offsets,
            });
        }
        self.dies_after_commits = self.dies_after_commits.map(|left| left - 1);
        self.written.extend(writes);
        Some(Input::Transacted {
            transaction: id,
            result: TransactionResult::Committed,
        })
    }

    /// The source goes first, because nothing may rely on requests arriving sooner.
    fn fetch(&self) -> Option<Input> {
        self.logs.iter().find_map(|(&(partition, lane), log)| {
            let task = self
                .worker
                .engine
                .assignment
                .tasks
                .get(partition)
                .filter(|task| task.is_running())?;
            let state = task
                .lanes
                .get(lane.index())
                .filter(|state| state.fetching)?;
            let records: Vec<Record> = log[usize::try_from(state.next_read.0).unwrap()..]
                .iter()
                .take(8)
                .cloned()
                .collect();
            (!records.is_empty()).then_some(Input::Fetched {
                partition,
                epoch: task.epoch,
                lane,
                records,
                filtered: Vec::new(),
            })
        })
    }
}

pub(super) const TIER: Target = Target::Tier(TierIndex(0));

pub(super) fn failure(cause: Cause) -> Failure {
    Failure::new(cause, "")
}

pub(super) fn status(status: u16) -> Outcome {
    Outcome::Failed(failure(Cause::status(status)))
}
