//! Drives the engine through a backlog, without Kafka, threads or a clock.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use redrive_core::failure::outcome::{Cause, Failure, Outcome};
use redrive_core::record::Record;
use redrive_core::record::class::{Class, ReasonName};
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::{Epoch, Lane, Offset, Partition, WriterId};
use redrive_core::state::Keys;
use redrive_core::state::guard::KeyHasher;
use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_core::worker::event::{
    Delivery, LaneStart, Restored, Target, Transaction, TransactionResult,
};
use redrive_core::worker::read::{LoadedCases, RestoredTask};
use redrive_engine::{Engine, EngineConfig, Input, Output};
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;
use serde::{Deserialize, Serialize};

use crate::load;
use crate::stage::{PARTITIONS, REASON, TIMEOUT};
use crate::value::Values;

/// Matches [`Worker::run_counted`].
pub(super) const COUNTED: &str = "*run_counted*";

const TOPOLOGY: &str = "edition = 2
app = 'bench'
kafka.bootstrap = ['kafka:9092']
[pipeline.work]
source = 'orders'
output = 'results'
start = 'earliest'
retry.tiers = ['1s']
handler.passthrough = {}
";

const START: Timestamp = Timestamp::from_millis(1_700_000_000_000);

// In virtual time. A transaction fills while the one before it commits, as at full speed.
const CALL_TIME: Duration = Duration::from_micros(5);
const COMMIT_TIME: Duration = Duration::from_millis(25);

/// The argument of `--engine`.
#[derive(Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) case: Case,
    pub(super) records: u32,
    pub(super) values: Values,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Case {
    NoneFails,
    TenthFails,
    Unordered,
    OffsetGuard,
}

/// Runs a job in this process, and prints the mean number of records in a transaction.
pub(crate) fn run(job: &str) -> Result<()> {
    let job: Job = serde_json::from_str(job)?;
    let guard = match job.case {
        Case::OffsetGuard => "order = { guard = 'latest', version = 'offset' }",
        Case::Unordered => "order = 'none'",
        Case::NoneFails | Case::TenthFails => "",
    };
    let mut topology = Topology::compile(&format!("{TOPOLOGY}{guard}"), "bench.toml", &Process)
        .map_err(|problems| anyhow!("{problems:?}"))?;
    let policy = topology.pipelines.pop().context("no pipeline")?.policy;
    let partitions = Vec::from_iter((0..PARTITIONS).map(Partition));
    let mut worker = Worker {
        engine: Engine::new(EngineConfig::new(Arc::new(policy)), None, WriterId(1), 1),
        case: job.case,
        elapsed: Duration::ZERO,
        logs: BTreeMap::new(),
        inputs: VecDeque::from([Input::Assigned(partitions.clone())]),
        fetches: VecDeque::new(),
        outcomes: Vec::new(),
        open: None,
        remaining: job.records,
        transactions: 0,
        fates: 0,
    };
    for (number, partition) in (0..job.records).zip(partitions.iter().cycle()) {
        let log = worker.logs.entry((*partition, Lane::Source)).or_default();
        log.append(Record {
            offset: Offset(0),
            timestamp: START,
            key: Some(load::key(number).into()),
            value: Some(job.values.of(number).into()),
            headers: Vec::new(),
            unnamed_headers: 0,
            decoded: None,
        });
    }
    worker.run_counted()?;
    println!("{}", worker.fates / worker.transactions.max(1));
    Ok(())
}

/// The engine, with stand-ins for the broker and the handler.
struct Worker {
    engine: Engine,
    case: Case,
    elapsed: Duration,
    logs: BTreeMap<(Partition, Lane), Log>,
    inputs: VecDeque<Input>,
    fetches: VecDeque<Fetch>,
    outcomes: Vec<(DeliveryId, Outcome)>,
    /// With the time at which it commits.
    open: Option<(Box<Transaction>, Duration)>,
    /// The records whose output is not committed.
    remaining: u32,
    transactions: usize,
    fates: usize,
}

/// One partition of a topic.
#[derive(Default)]
struct Log {
    unread: VecDeque<Record>,
    end: i64,
    /// A fetch that found no records.
    waiting: Option<Fetch>,
}

struct Fetch {
    partition: Partition,
    epoch: Epoch,
    lane: Lane,
    most: usize,
}

impl Log {
    fn append(&mut self, mut record: Record) {
        record.offset = Offset(self.end);
        self.end += 1;
        self.unread.push_back(record);
    }
}

impl Worker {
    /// Counting starts here, so it excludes the generation of the records.
    #[inline(never)]
    fn run_counted(&mut self) -> Result<()> {
        while self.remaining > 0 {
            let input = self.next_input()?;
            self.engine.handle(input, self.now());
            while let Some(output) = self.engine.poll() {
                self.execute(output)?;
            }
        }
        Ok(())
    }

    /// Time passes, and a transaction ends, only if there is nothing else to do.
    fn next_input(&mut self) -> Result<Input> {
        if let Some(input) = self.inputs.pop_front() {
            return Ok(input);
        }
        if !self.outcomes.is_empty() {
            let next = Vec::with_capacity(self.outcomes.len());
            return Ok(Input::Handled(mem::replace(&mut self.outcomes, next)));
        }
        while !self.engine.is_saturated()
            && let Some(fetch) = self.fetches.pop_front()
        {
            let log = self.logs.entry((fetch.partition, fetch.lane)).or_default();
            let count = fetch.most.min(log.unread.len());
            if count > 0 {
                return Ok(Input::Fetched {
                    partition: fetch.partition,
                    epoch: fetch.epoch,
                    lane: fetch.lane,
                    records: log.unread.drain(..count).collect(),
                    filtered: Vec::new(),
                });
            }
            log.waiting = Some(fetch);
        }
        if let Some((transaction, end)) = self.open.take() {
            self.elapsed = self.elapsed.max(end);
            return Ok(self.commit(*transaction));
        }
        match self.engine.poll_timeout(self.now()) {
            Some(wait) if self.elapsed < TIMEOUT => self.elapsed += wait.max(CALL_TIME),
            Some(_) | None => bail!("the engine leaves `{}` records", self.remaining),
        }
        Ok(Input::Tick)
    }

    fn execute(&mut self, output: Output) -> Result<()> {
        #[expect(clippy::wildcard_enum_match_arm, reason = "all others are errors")]
        match output {
            Output::Restore(task) => self.inputs.push_back(Input::Restored(RestoredTask {
                partition: task.partition,
                epoch: task.epoch,
                found: Box::new(self.new_task()),
            })),
            Output::LoadCases(load) => self.inputs.push_back(Input::CasesLoaded(LoadedCases {
                partition: load.partition,
                epoch: load.epoch,
                cases: Box::default(),
            })),
            Output::Fetch {
                partition,
                epoch,
                lane,
                most,
            } => self.fetches.push_back(Fetch {
                partition,
                epoch,
                lane,
                most,
            }),
            Output::Handle(call) => {
                self.elapsed += CALL_TIME;
                self.outcomes.push((call.id, self.outcome(&call)));
            }
            Output::Transact(transaction) => {
                self.open = Some((transaction, self.elapsed + COMMIT_TIME));
            }
            Output::Open { .. } | Output::Committed(_) | Output::Report(_) => {}
            other => bail!("the benchmark has no response to {other:?}"),
        }
        Ok(())
    }

    fn new_task(&self) -> Restored {
        let policy = &self.engine.config().policy;
        let mut restored = Restored {
            lanes: vec![LaneStart::Committed(Offset(0)); policy.topic_lanes().count()],
            ..Restored::default()
        };
        if policy.order.keeps_state() {
            let keys = Keys::for_order(KeyHasher::new(1), &policy.order);
            restored.keys = Some(Box::new(keys));
        }
        restored
    }

    fn outcome(&self, call: &Delivery) -> Outcome {
        let envelope = &call.envelope;
        let key = envelope.key.as_deref().unwrap_or_default();
        let may_fail = self.case == Case::TenthFails && call.attempt == 1;
        if !(may_fail && key.starts_with(load::TENTH.as_bytes())) {
            return Outcome::output(envelope, envelope.value.clone());
        }
        Outcome::Failed(Failure::new(
            Cause::Named {
                class: Class::Transient,
                reason: ReasonName::from_static(REASON),
            },
            "the benchmark asks for it",
        ))
    }

    fn commit(&mut self, transaction: Transaction) -> Input {
        self.transactions += 1;
        self.fates += transaction.records;
        for write in transaction.writes {
            if write.target == Target::Output {
                self.remaining -= 1;
            } else if let Target::Tier(tier) = write.target {
                let log = self.logs.entry((write.partition, Lane::Tier(tier)));
                let log = log.or_default();
                log.append(Record {
                    offset: Offset(0),
                    timestamp: write.timestamp.unwrap_or(START),
                    headers: write.headers.to_vec(),
                    key: write.key,
                    value: write.value,
                    unnamed_headers: 0,
                    decoded: None,
                });
                self.fetches.extend(log.waiting.take());
            }
        }
        Input::Transacted {
            transaction: transaction.id,
            result: TransactionResult::Committed,
        }
    }

    fn now(&self) -> Now {
        Now {
            wall: START.plus(self.elapsed),
            mono: Monotonic::from_start(self.elapsed),
        }
    }
}
