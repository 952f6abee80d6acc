//! Injects each broker error of a transaction with librdkafka's mock cluster.
//!
//! The mock has no transactional semantics: aborted records are visible, offsets are not stored and
//! nothing is fenced. These tests only assert which branch is taken and that the next transaction
//! commits. Tests on a real Kafka verify the guarantees.
#![expect(
    unsafe_code,
    reason = "the safe API cannot delay one response or count unused injected errors"
)]

use std::sync::Mutex;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use rdkafka::bindings;
use rdkafka::consumer::{BaseConsumer, Consumer, DefaultConsumerContext};
use rdkafka::mocking::MockCluster;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};

use super::*;
use crate::client::config;
use crate::client::rebootstrap::WatchedClient;
use crate::fixture;
use redrive_core::record::position::{
    Epoch, InitialPartitionCount, Lane, Offset, Sequence, TierIndex, WriterId,
};
use redrive_core::state::commit_mark::ResumeState;
use redrive_core::worker::event::{AbortCause, Target, TaskCommit, Write};
use redrive_telemetry::metrics::Metrics;

mod calls;
mod distant;
mod table;

use table::{Ends, LISTED, Occasion, Row, rows};

const TASK: Partition = Partition(1);
const EPOCH: Epoch = Epoch(1);
const TIER: Target = Target::Tier(TierIndex(0));
/// Ten times the duration of the slowest row on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);
/// Enough errors to outlast the client's retries.
const FOR_EVER: usize = 1_000;
/// Rows run concurrently, since they mostly wait.
const AT_ONCE: usize = 12;

/// The broker that returns the errors.
const BROKER: i32 = 1;

/// A mock cluster with a pipeline's topics.
struct Rig {
    bootstrap: String,
    pipeline: Arc<Pipeline>,
    epochs: Arc<Epochs>,
    /// Owns the mock cluster. Has the group id but is not a member.
    outsider: WatchedClient<BaseConsumer<DefaultConsumerContext>>,
    metrics: Metrics,
}

/// A transactor and its results.
struct RunningTransactor {
    transactor: Transactor,
    answers: Receiver<TransactorEvent>,
}

impl Rig {
    fn new() -> Self {
        Self::of_brokers(1)
    }

    fn of_brokers(count: i32) -> Self {
        let mut pipeline = fixture::pipeline("mock");
        pipeline.policy.flow.transaction_timeout = PATIENCE / 4;
        let pipeline = Arc::new(pipeline);
        let unused = fixture::kafka("127.0.0.1:1");
        let mut config = config::lane_consumer(&unused, &pipeline);
        config.set("test.mock.num.brokers", count.to_string());
        let outsider: WatchedClient<BaseConsumer<_>> =
            config::create(&config, DefaultConsumerContext, &unused).unwrap();
        let cluster = outsider.client().mock_cluster().unwrap();
        let output = pipeline.output().unwrap();
        let tiers = pipeline.tiers.iter().map(|tier| &tier.topic.name);
        for topic in tiers.chain([&pipeline.source, output, &pipeline.dead_letter.name]) {
            cluster.create_topic(topic.as_str(), 3, 1).unwrap();
        }
        let bootstrap = cluster.bootstrap_servers();
        drop(cluster);
        let epochs = Arc::new(Epochs::default());
        epochs.set(TASK, EPOCH);
        Self {
            bootstrap,
            pipeline,
            epochs,
            outsider,
            metrics: Metrics::new("t"),
        }
    }

    /// Only for tests that wait for a timeout. In others it would race with the client's backoffs.
    fn with_short_timeout() -> Self {
        let mut rig = Self::new();
        let flow = &mut Arc::make_mut(&mut rig.pipeline).policy.flow;
        // The client waits half a second before it asks a coordinator again.
        flow.transaction_timeout = Duration::from_millis(2_500);
        rig
    }

    fn for_row(row: &Row) -> Self {
        if row.times == FOR_EVER {
            Self::with_short_timeout()
        } else {
            Self::new()
        }
    }

    fn cluster(&self) -> MockCluster<'_, DefaultConsumerContext> {
        self.outsider.client().mock_cluster().unwrap()
    }

    fn kafka(&self) -> Kafka {
        fixture::kafka(&self.bootstrap)
    }

    fn start(&self) -> Result<RunningTransactor, TransactorError> {
        let settings = TransactorSettings {
            topology: Default::default(),
            kafka: self.kafka(),
            pipeline: Arc::clone(&self.pipeline),
            audit: redrive_core::record::position::TopicName::new("t.audit"),
            transactional_id: "t.mock.0.0".to_owned(),
            batch_bytes: 1_000_000,
        };
        let telemetry = Arc::new(Telemetry::for_worker(&self.metrics, &self.pipeline, 0));
        let (sender, answers) = channel();
        let transactor = Transactor::start(
            settings,
            Arc::clone(&self.epochs),
            telemetry,
            &mut |_| RetryDecision::TryAgain,
            move |answer| {
                let _ = sender.send(answer);
            },
        )?;
        Ok(RunningTransactor {
            transactor,
            answers,
        })
    }

    fn inject(&self, request: RDKafkaApiKey, error: RDKafkaRespErr, times: usize) {
        if times == FOR_EVER {
            self.cluster().request_errors(request, &vec![error; times]);
        } else {
            (0..times).for_each(|_| self.answer(request, error, Duration::ZERO));
        }
    }

    /// Clears the injected errors.
    fn heal(&self, request: RDKafkaApiKey) {
        self.cluster().clear_request_errors(request);
    }

    /// Makes the next such request return `error` after a delay.
    fn answer(&self, request: RDKafkaApiKey, error: RDKafkaRespErr, after: Duration) {
        let after = i32::try_from(after.as_millis()).unwrap();
        // SAFETY: the brokers live as long as the client that owns them; one error and its delay
        // follow, as announced.
        let pushed = unsafe {
            let cluster =
                bindings::rd_kafka_handle_mock_cluster(self.outsider.client().native_ptr());
            bindings::rd_kafka_mock_broker_push_request_error_rtts(
                cluster,
                BROKER,
                request.into(),
                1,
                error,
                after,
            )
        };
        assert_eq!(pushed, RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR);
    }

    /// Returns how many injected responses are still unused.
    fn not_given(&self, request: RDKafkaApiKey) -> usize {
        let mut count = 0;
        // SAFETY: as above; `count` outlives the call.
        let asked = unsafe {
            let cluster =
                bindings::rd_kafka_handle_mock_cluster(self.outsider.client().native_ptr());
            bindings::rd_kafka_mock_broker_error_stack_cnt(
                cluster,
                BROKER,
                request.into(),
                &raw mut count,
            )
        };
        assert_eq!(asked, RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR);
        count
    }

    fn transact(
        &self,
        running: &RunningTransactor,
        number: u64,
        values: &[&[u8]],
    ) -> TransactorEvent {
        let group = GroupMetadata::unchecked(self.outsider.group_metadata().unwrap());
        running
            .transactor
            .transact(Box::new(transaction(number, values)), group);
        running.answers.recv_timeout(PATIENCE).unwrap()
    }

    /// Returns how many producers were recreated.
    fn remade(&self) -> u64 {
        let told = self.metrics.text();
        let counts = told
            .lines()
            .filter(|line| line.starts_with("redrive_producer_reinits_total"));
        counts
            .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
            .sum()
    }
}

fn transaction(number: u64, values: &[&[u8]]) -> Transaction {
    let offset = Offset(i64::try_from(number).unwrap());
    let mark = CommitMark {
        has_withdrawals: false,
        has_unordered_retries: false,
        parking: None,
        growth: Default::default(),
        order_epoch: None,
        sequence: Sequence(number),
        writer: WriterId(0xab),
        initial_partitions: InitialPartitionCount::default(),
        topic: None,
        resume: ResumeState::On,
        paused: false,
        lost: None,
        recovery: Default::default(),
        has_entries: false,
        deferred: None,
        jobs: None,
    };
    let offsets = vec![(Lane::Source, offset), (Lane::Tier(TierIndex(0)), offset)];
    let tasks = vec![TaskCommit {
        partition: TASK,
        epoch: EPOCH,
        offsets,
        mark,
        topics: Vec::new(),
        finished: Default::default(),
        backlogged: Default::default(),
        tier_counts: Default::default(),
        summary: None,
    }];
    let write = |value: &&[u8]| Write {
        target: TIER,
        partition: TASK,
        timestamp: None,
        key: Some(Bytes::from_static(b"key")),
        value: Some(Bytes::copy_from_slice(value)),
        headers: Default::default(),
    };
    let writes: Vec<Write> = values.iter().map(write).collect();
    Transaction {
        id: TransactionId(number),
        tasks,
        records: writes.len(),
        writes,
        probe: None,
    }
}

/// Runs one row of the table and returns its outcome.
fn ending(rig: &Rig, row: &Row) -> Ends {
    let Row {
        request,
        error,
        times,
        occasion,
        ..
    } = *row;
    if occasion == Occasion::Start {
        rig.inject(request, error, times);
    }
    let running = match rig.start() {
        Ok(running) => running,
        Err(TransactorError::Refused { .. }) => return Ends::RefusedAtStart,
        Err(other) => panic!("{row:?}: {other}"),
    };
    ending_after_start(rig, &running, row)
}

/// Like [`ending`], on a transactor that is already running.
fn ending_after_start(rig: &Rig, running: &RunningTransactor, row: &Row) -> Ends {
    let Row {
        request,
        error,
        times,
        occasion,
        ..
    } = *row;
    let written: &[&[u8]] = &[b"value"];
    match occasion {
        Occasion::Start => {}
        Occasion::Commit => rig.inject(request, error, times),
        Occasion::Abort => {
            rig.inject(request, error, times);
            rig.epochs.set(TASK, EPOCH.next());
        }
        Occasion::Remake => {
            rig.inject(
                RDKafkaApiKey::Produce,
                RDKafkaRespErr::RD_KAFKA_RESP_ERR_INVALID_TXN_STATE,
                1,
            );
            rig.inject(request, error, times);
        }
    }
    let answer = rig.transact(running, 1, written);
    let ends = match (answer, occasion) {
        (TransactorEvent::Transacted { .. }, Occasion::Remake) if times == FOR_EVER => {
            let answer = rig.transact(running, 1, written);
            assert!(
                matches!(answer, TransactorEvent::Fatal { .. }),
                "{row:?}: {answer:?}"
            );
            return Ends::Fatal;
        }
        (TransactorEvent::Transacted { result, .. }, _) => ends(rig, running, result, request),
        (other, _) => panic!("{row:?}: {other:?}"),
    };
    assert_eq!(
        rig.not_given(request),
        0,
        "{row:?}: the injected error was not consumed"
    );
    rig.heal(request);
    rig.epochs.set(TASK, EPOCH);
    // Some errors show only in the second transaction after them.
    for number in 2..=3 {
        let answer = rig.transact(running, number, written);
        let TransactorEvent::Transacted {
            result: TransactionResult::Committed,
            ..
        } = answer
        else {
            panic!("{row:?}: transaction {number} after it: {answer:?}");
        };
    }
    if ends == Ends::Fenced {
        assert_eq!(rig.remade(), 1, "{row:?}");
    }
    ends
}

fn ends(
    rig: &Rig,
    running: &RunningTransactor,
    result: TransactionResult,
    request: RDKafkaApiKey,
) -> Ends {
    match (result, rig.remade()) {
        (TransactionResult::Committed, 0) => Ends::Committed,
        (TransactionResult::Aborted(AbortCause::Transient { .. }), 0) => Ends::Transient,
        (TransactionResult::Aborted(AbortCause::Transient { .. }), 1) => {
            Ends::TransientWithNewProducer
        }
        (TransactionResult::Aborted(AbortCause::Unwritable { target, .. }), made) => {
            assert_eq!(target, TIER);
            if made == 0 {
                Ends::Unwritable
            } else {
                Ends::UnwritableWithNewProducer
            }
        }
        (
            TransactionResult::Aborted(AbortCause::Refused {
                target, partition, ..
            }),
            made,
        ) => {
            assert_eq!((target, partition), (TIER, TASK));
            if made == 0 {
                Ends::Refused
            } else {
                Ends::RefusedWithNewProducer
            }
        }
        // A fenced producer is recreated only for the next transaction.
        (TransactionResult::Fenced { .. }, 0) => Ends::Fenced,
        (TransactionResult::Unknown, 0) => {
            rig.heal(request);
            // The mock has no markers, so its records would look committed without their offsets.
            let forbidden = RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED;
            rig.inject(RDKafkaApiKey::ListOffsets, forbidden, FOR_EVER);
            running.transactor.read_back(TransactionId(1), vec![TASK]);
            let answer = running.answers.recv_timeout(PATIENCE).unwrap();
            assert!(
                matches!(answer, TransactorEvent::ReadBack { .. }),
                "{answer:?}"
            );
            assert_eq!(rig.remade(), 1, "before its marks are read");
            let metrics = rig.metrics.text();
            assert!(metrics.contains(r#""unchecked",app="t"} 1"#), "{metrics}");
            Ends::UnknownAndReadBack
        }
        (other, made) => panic!("{other:?} with {made} producers recreated"),
    }
}

#[test]
fn every_injected_error_has_the_expected_outcome() {
    check_rows(rows(), |row| {
        let found = ending(&Rig::for_row(row), row);
        (found != row.ends).then_some(found)
    });
}

/// Runs rows concurrently. `unexpected` returns a row's outcome if it is wrong.
fn check_rows(rows: Vec<Row>, unexpected: impl Fn(&Row) -> Option<Ends> + Sync) {
    let open = Mutex::new(rows);
    let wrong = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            scope.spawn(|| {
                while let Some(row) = { open.lock().unwrap().pop() } {
                    if let Some(found) = unexpected(&row) {
                        wrong
                            .lock()
                            .unwrap()
                            .push(format!("{row:?}, but it is {found:?}"));
                    }
                }
            });
        }
    });
    let wrong = wrong.into_inner().unwrap();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn no_error_is_missing_from_the_table() {
    let rows = rows();
    for (kind, requests, errors) in LISTED {
        for (request, error) in requests
            .iter()
            .flat_map(|request| errors.iter().map(move |error| (request, error)))
        {
            let found = rows
                .iter()
                .filter(|row| row.request == *request && row.error == *error);
            let fits = found.filter(|row| row.ends.is_of(kind)).count();
            assert!(
                fits > 0,
                "no row says that {request:?} answered by {error:?} is {kind:?}"
            );
        }
    }
}
