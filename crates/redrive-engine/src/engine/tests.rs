//! Drives one worker event by event. Each test checks one rule of the state machine.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "actions that a test does not check are collected"
)]

use bytes::Bytes;

use super::*;
use crate::control::lost_offsets::NotAccepted;
use crate::task::Task;
use redrive_core::config::policy::Policy;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::state::finished::RestoredFinished;
use redrive_core::worker::batch::{Batch, BatchResult};
use redrive_core::worker::event::{LaneStart, Report, Restored, StopReason};
use redrive_core::worker::fate::Fate;
use redrive_core::worker::read::{CaseLoad, LoadedCases, RestoredTask};
use std::sync::Arc;

use redrive_core::config::options::{CommitOrder, DefaultId};
use redrive_core::config::policy::fixture::policy;
use redrive_core::config::policy::{DuplicateInstances, Flow};
use redrive_core::failure::outcome::{Cause, Failure, Outcome, Output as OutputRecord, OutputName};
use redrive_core::operator::case::CaseIndex;
use redrive_core::record::class::{Class, Reason};
use redrive_core::record::headers::Packed;
use redrive_core::record::position::{Epoch, Lane};
use redrive_core::record::position::{InitialPartitionCount, Offset, Sequence, TierIndex};
use redrive_core::record::{Header, Record};
use redrive_core::state::Pause;
use redrive_core::state::commit_mark::{CommitMark, ResumeState};
use redrive_core::state::{GuardKey, LanePosition, PositionAccuracy, StateEntry};
use redrive_core::time::Monotonic;
use redrive_core::time::Timestamp;
use redrive_core::worker::calls::CallCounts;
use redrive_core::worker::event::{
    AbortCause, Delivery, Generation, Part, RecordDefect, Slot, Suspects, Target, Transaction,
    TransactionResult, Write,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

mod absent;
mod attempts;
mod backlog;
mod batch;
mod bisection;
mod breaker;
mod cases;
mod checkpoint;
mod commit;
mod consumer;
mod contiguous;
mod crash_isolation;
mod decoded;
mod deliver;
mod deployment;
mod drain;
mod empty_key;
mod expiry;
mod filter;
mod guard_fixture;
mod invariant;
mod jobs;
mod key_memory;
mod latest;
mod loss;
mod offset_check;
mod offsets;
mod options;
mod order_change;
mod orphan_check;
mod out_of_order;
mod overtaken;
mod park;
mod partial_rows;
mod pause;
mod postpone;
mod precision;
mod rate;
mod read_ahead;
mod refused;
mod reload;
mod replay;
mod replay_order;
mod request;
mod restart;
mod revocation;
mod rules;
mod skip;
mod sources;
mod stale;
mod status;
mod strict;
mod tenants;
mod tombstone;
mod verify;
mod withdrawal;

const P: Partition = Partition(0);
const WALL: i64 = 1_000_000;

/// An engine, and the outputs it has emitted, sorted by kind.
struct Worker {
    engine: Engine,
    /// The offsets that the filter excludes from the next fetch.
    excluded: Vec<Offset>,
    batches: Vec<Batch>,
    /// The committed records that the filter has excluded.
    filtered: u64,
    millis: u64,
    skew: i64,
    deliveries: Vec<Delivery>,
    transactions: Vec<Transaction>,
    /// The checkpoints that transactions have written. They are removed from `transactions`.
    checkpoints: Vec<(String, Offset, PositionAccuracy)>,
    /// Who ends a transaction that contains only checkpoints.
    checkpoint_only: EndedBy,
    /// The cases that are loaded automatically; `None` if the test sends them.
    cases: Option<CaseIndex>,
    others: Vec<Output>,
}

impl Worker {
    fn new(policy: Policy) -> Self {
        Self::with_servers(policy, 1)
    }

    /// A worker with routes to this many servers, of which the first gets all records.
    fn with_servers(policy: Policy, servers: usize) -> Self {
        let router: Router = Box::new(|_| 0);
        let config = EngineConfig::new(Arc::new(policy));
        let engine = Engine::new(config, Some((servers, router)), WriterId(7), 1);
        Self {
            engine,
            millis: 0,
            excluded: Vec::new(),
            batches: Vec::new(),
            filtered: 0,
            skew: 0,
            deliveries: Vec::new(),
            transactions: Vec::new(),
            checkpoints: Vec::new(),
            checkpoint_only: EndedBy::Test,
            cases: Some(CaseIndex::default()),
            others: Vec::new(),
        }
    }

    /// A worker with task 0, whose lanes are committed at offset 0.
    fn running(policy: Policy) -> Self {
        Self::with_cases(policy, Some(CaseIndex::default()))
    }

    /// Like [`Self::running`], with these cases.
    fn with_cases(policy: Policy, cases: Option<CaseIndex>) -> Self {
        let lanes = policy
            .topic_lanes()
            .map(|_| LaneStart::Committed(Offset(0)))
            .collect();
        let mut worker = Self {
            cases,
            ..Self::new(policy)
        };
        worker.handle(Input::Assigned(vec![P]));
        let epoch = worker.epoch();
        worker.handle(Input::Restored(RestoredTask {
            partition: P,
            epoch,
            found: Box::new(Restored {
                mark: None,
                initial_partitions: InitialPartitionCount(1),
                lanes,
                topics: Vec::new(),
                keys: None,
                ..Restored::default()
            }),
        }));
        worker
    }

    fn now(&self) -> Now {
        let millis = i64::try_from(self.millis).unwrap();
        let mono = Monotonic::from_start(Duration::from_millis(self.millis));
        Now {
            wall: Timestamp::from_millis(WALL + millis + self.skew),
            mono,
        }
    }

    fn handle(&mut self, mut event: Input) {
        if let Input::Fetched {
            lane: Lane::Source | Lane::Replay,
            filtered,
            ..
        } = &mut event
        {
            filtered.append(&mut self.excluded);
        }
        self.engine.handle(event, self.now());
        while let Some(action) = self.engine.poll() {
            match action {
                Output::Handle(delivery) => self.deliveries.push(delivery),
                Output::Transact(mut transaction) => {
                    let checkpoints = transaction
                        .writes
                        .extract_if(.., |write| is_checkpoint(write));
                    let checkpoints: Vec<Write> = checkpoints.collect();
                    let only_checkpoints = transaction.records == 0
                        && !checkpoints.is_empty()
                        && !transaction.writes.iter().any(changes_key);
                    self.checkpoints.extend(checkpoints.iter().map(position_in));
                    if only_checkpoints && self.checkpoint_only == EndedBy::Fixture {
                        let transaction = transaction.id;
                        let result = TransactionResult::Committed;
                        self.engine.handle(
                            Input::Transacted {
                                transaction,
                                result,
                            },
                            self.now(),
                        );
                    } else {
                        self.transactions.push(*transaction);
                    }
                }
                Output::LoadCases(CaseLoad { partition, epoch }) if self.cases.is_some() => {
                    let cases = Box::new(self.cases.clone().unwrap());
                    self.engine.handle(
                        Input::CasesLoaded(LoadedCases {
                            partition,
                            epoch,
                            cases,
                        }),
                        self.now(),
                    );
                }
                Output::Batch(batch) => self.batches.push(batch),
                Output::Committed(ref committed) => {
                    let counts = committed
                        .counts
                        .iter()
                        .filter(|((.., fate), _)| *fate == Fate::Filtered);
                    self.filtered += counts.map(|(_, count)| count).sum::<u64>();
                    self.others.push(action);
                }
                other => self.others.push(other),
            }
        }
    }

    fn wait(&mut self, millis: u64) {
        self.millis += millis;
        self.handle(Input::Tick);
    }

    fn epoch(&self) -> Epoch {
        self.engine.assignment.tasks.get(P).unwrap().epoch
    }

    fn fetch(&mut self, lane: Lane, records: Vec<Record>) {
        self.handle(Input::Fetched {
            partition: P,
            epoch: self.epoch(),
            lane,
            records,
            filtered: Vec::new(),
        });
    }

    /// Completes the oldest delivery in flight.
    fn answer(&mut self, outcome: Outcome) -> Delivery {
        let delivery = self.deliveries.remove(0);
        self.handle(Input::Handled(vec![(delivery.id, outcome)]));
        delivery
    }

    fn end(&mut self, result: TransactionResult) -> Transaction {
        let transaction = self.transactions.remove(0);
        self.handle(Input::Transacted {
            transaction: transaction.id,
            result,
        });
        transaction
    }

    fn breaches(&self) -> Vec<&Output> {
        self.others
            .iter()
            .filter(|action| matches!(action, Output::Report(Report::InvariantViolated(_))))
            .collect()
    }
}

/// Whether a transaction is committed automatically or ended by the test.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EndedBy {
    Fixture,
    Test,
}

fn is_checkpoint(write: &Write) -> bool {
    let read = StateEntry::read(write.key.as_deref(), write.value.as_deref());
    write.target == Target::State && matches!(read, Ok(StateEntry::Position { .. }))
}

fn changes_key(write: &Write) -> bool {
    write.key.as_deref().and_then(GuardKey::read).is_some()
        || matches!(
            StateEntry::read(write.key.as_deref(), write.value.as_deref()),
            Ok(StateEntry::Applied { applied: None, .. } | StateEntry::Tail { .. })
        )
}

fn position_in(write: &Write) -> (String, Offset, PositionAccuracy) {
    match StateEntry::read(write.key.as_deref(), write.value.as_deref()) {
        Ok(StateEntry::Position {
            lane,
            position: Some(LanePosition {
                offset, standing, ..
            }),
        }) => (lane, offset, standing),
        other => panic!("{other:?}"),
    }
}

fn record(offset: i64, key: &str) -> Record {
    let key = (!key.is_empty()).then(|| Bytes::copy_from_slice(key.as_bytes()));
    let timestamp = Timestamp::from_millis(WALL);
    Record {
        offset: Offset(offset),
        timestamp,
        key,
        value: Some(Bytes::from_static(b"v")),
        headers: vec![],
        unnamed_headers: 0,
        decoded: None,
    }
}

fn done() -> Outcome {
    Outcome::Done(vec![OutputRecord::new(
        OutputName::Main,
        None,
        Some(Bytes::from_static(b"out")),
    )])
}

fn fails(class: Class) -> Outcome {
    let cause = Cause::Named {
        class,
        reason: "broken".parse().unwrap(),
    };
    Outcome::Failed(Failure::new(cause, "it broke"))
}

fn passing() -> TransactionResult {
    TransactionResult::Aborted(AbortCause::Transient {
        detail: "coordinator".to_owned(),
    })
}

fn header(headers: &Packed, name: &str) -> Option<String> {
    let header = headers
        .to_vec()
        .into_iter()
        .find(|header| header.name.as_str() == name)?;
    Some(String::from_utf8(header.value.clone()?.to_vec()).unwrap())
}

fn source_offset(transaction: &Transaction) -> Offset {
    transaction.tasks[0]
        .offsets
        .iter()
        .find(|(lane, _)| *lane == Lane::Source)
        .unwrap()
        .1
}

fn in_partition_order(policy: Policy) -> Policy {
    Policy {
        commit_order: CommitOrder::Partition,
        ..policy
    }
}

fn once(mut policy: Policy) -> Policy {
    policy.in_place.executions = 1;
    policy
}

/// A retry that was written at `WALL` and is due after `wait` ms.
fn waiting(offset: i64, wait: i64) -> Record {
    let mut worker = Worker::running(once(policy(&[5])));
    worker.fetch(Lane::Source, vec![record(offset, "a")]);
    worker.answer(fails(Class::Transient));
    let Write {
        key,
        value,
        headers,
        ..
    } = worker.transactions.remove(0).writes.remove(0);
    let mut headers = headers.to_vec();
    let due = headers
        .iter_mut()
        .find(|header| header.name.as_str() == "redrive-due")
        .unwrap();
    due.value = Some(Bytes::from((WALL + wait).to_string()));
    let timestamp = Timestamp::from_millis(WALL);
    Record {
        offset: Offset(offset),
        timestamp,
        key,
        value,
        headers,
        unnamed_headers: 0,
        decoded: None,
    }
}
