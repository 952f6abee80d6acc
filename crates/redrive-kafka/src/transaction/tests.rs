//! The transactor against a real Kafka.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use bytes::Bytes;
use rdkafka::consumer::{BaseConsumer, Consumer, DefaultConsumerContext};

use super::{RetryDecision, Transactor, TransactorEvent, TransactorSettings};
use crate::client::config;
use crate::consumer::epochs::Epochs;
use crate::consumer::group::GroupMetadata;
use crate::fixture;
use redrive_core::record::position::{
    Epoch, InitialPartitionCount, Lane, Offset, Partition, Sequence, TierIndex, TopicName, WriterId,
};
use redrive_core::record::{Header, HeaderName};
use redrive_core::state::commit_mark::{CommitMark, ResumeState};
use redrive_core::worker::event::{
    Target, TaskCommit, Transaction, TransactionId, TransactionResult, Write,
};
use redrive_telemetry::Telemetry;
use redrive_telemetry::metrics::Metrics;
use redrive_testkit::kafka::{self as broker, BROKER_TIMEOUT};
use redrive_topology::model::{Kafka, Pipeline, Protocol};

mod commit;
mod fencing;
mod membership;
mod outage;
mod read_back;
mod refusal;
mod under_load;

const TASK: Partition = Partition(1);
const EPOCH: Epoch = Epoch(1);
const TIER: Target = Target::Tier(TierIndex(0));

/// A pipeline with its topics, one member of its group, and a transactor.
struct Rig {
    broker: &'static broker::Kafka,
    kafka: Kafka,
    pipeline: Arc<Pipeline>,
    epochs: Arc<Epochs>,
    member: BaseConsumer<DefaultConsumerContext>,
    metrics: Metrics,
    transactor: Transactor,
    answers: Receiver<TransactorEvent>,
}

impl Rig {
    fn new() -> Self {
        Self::with(broker::Kafka::shared(), |_| {})
    }

    /// Only for tests that wait for a delivery to time out.
    fn with_short_timeout() -> Self {
        Self::with(broker::Kafka::shared(), |pipeline| {
            pipeline.policy.flow.transaction_timeout = Duration::from_secs(10);
        })
    }

    fn with(broker: &'static broker::Kafka, change: impl FnOnce(&mut Pipeline)) -> Self {
        Self::of(broker, Protocol::Classic, change)
    }

    fn of(
        broker: &'static broker::Kafka,
        protocol: Protocol,
        change: impl FnOnce(&mut Pipeline),
    ) -> Self {
        let kafka = Kafka {
            protocol,
            ..fixture::kafka(broker.bootstrap())
        };
        let mut pipeline = fixture::pipeline(&broker.name("tx"));
        // No session expires and no transaction times out, unless the test changes these.
        pipeline.workers.session_timeout = Duration::from_secs(300);
        pipeline.policy.flow.transaction_timeout = Duration::from_secs(120);
        change(&mut pipeline);
        let pipeline = Arc::new(pipeline);
        let output = pipeline.output().unwrap();
        let tiers = pipeline.tiers.iter().map(|tier| &tier.topic.name);
        for topic in tiers.chain([&pipeline.source, output, &pipeline.dead_letter.name]) {
            broker.create(topic.as_str(), 3, &[]);
        }
        let member = member(&kafka, &pipeline);
        let epochs = Arc::new(Epochs::default());
        epochs.set(TASK, EPOCH);
        let metrics = Metrics::new("t");
        let (transactor, answers) = start(&kafka, &pipeline, &epochs, &metrics);
        Self {
            broker,
            kafka,
            pipeline,
            epochs,
            member,
            metrics,
            transactor,
            answers,
        }
    }

    fn group(&self) -> GroupMetadata {
        GroupMetadata::unchecked(self.member.group_metadata().unwrap())
    }

    fn transact(&self, transaction: Transaction) -> TransactionResult {
        self.transactor
            .transact(Box::new(transaction), self.group());
        result(&self.answers)
    }

    fn read_back(&self) -> Vec<(Partition, Option<CommitMark>)> {
        self.transactor.read_back(TransactionId(0), vec![TASK]);
        marks(&self.answers)
    }

    fn topic(&self, target: Target) -> &str {
        match target {
            Target::Output => self.pipeline.output().unwrap().as_str(),
            Target::Named(place) => self.pipeline.policy.outputs.named[usize::from(place)]
                .1
                .as_str(),
            Target::StaleOutput => self.pipeline.policy.order.stale_output().unwrap().as_str(),
            Target::Tier(tier) => self.pipeline.tiers[tier.index()].topic.name.as_str(),
            Target::DeadLetter => self.pipeline.dead_letter.name.as_str(),
            Target::State => self.pipeline.state.name.as_str(),
            Target::Cases => self.pipeline.cases.name.as_str(),
            Target::Audit => "t.audit",
            Target::Replay => self.pipeline.replay.name.as_str(),
        }
    }

    /// Returns the values visible under `read_committed`.
    fn values(&self, target: Target) -> Vec<String> {
        texts(self.broker.read_stable(self.topic(target)))
    }
}

fn texts(found: Vec<broker::FetchedRecord>) -> Vec<String> {
    found
        .into_iter()
        .map(|found| String::from_utf8(found.value.unwrap_or_default()).unwrap())
        .collect()
}

/// A member of the pipeline's group that owns all partitions.
fn member(kafka: &Kafka, pipeline: &Pipeline) -> BaseConsumer<DefaultConsumerContext> {
    let config = config::source_consumer(kafka, pipeline, "t.p.0.0", 1);
    let member: BaseConsumer<_> = config.create_with_context(DefaultConsumerContext).unwrap();
    member.subscribe(&[pipeline.source.as_str()]).unwrap();
    while member.assignment().unwrap().count() == 0 {
        // Nothing is committed, so the poll reports an offset reset error.
        let _ = member.poll(Duration::from_millis(100));
    }
    member
}

fn start(
    kafka: &Kafka,
    pipeline: &Arc<Pipeline>,
    epochs: &Arc<Epochs>,
    metrics: &Metrics,
) -> (Transactor, Receiver<TransactorEvent>) {
    let (sender, answers) = channel();
    let settings = settings_of(kafka, pipeline);
    let telemetry = telemetry(metrics, pipeline);
    let transactor = Transactor::start(
        settings,
        Arc::clone(epochs),
        telemetry,
        &mut |_| RetryDecision::TryAgain,
        move |answer| {
            let _ = sender.send(answer);
        },
    );
    (transactor.unwrap(), answers)
}

fn telemetry(metrics: &Metrics, pipeline: &Pipeline) -> Arc<Telemetry> {
    Arc::new(Telemetry::for_worker(metrics, pipeline, 0))
}

fn settings_of(kafka: &Kafka, pipeline: &Arc<Pipeline>) -> TransactorSettings {
    TransactorSettings {
        topology: Default::default(),
        kafka: kafka.clone(),
        pipeline: Arc::clone(pipeline),
        audit: TopicName::new("t.audit"),
        transactional_id: format!("{}.0.0", pipeline.group),
        batch_bytes: 1_000_000,
    }
}

fn result(answers: &Receiver<TransactorEvent>) -> TransactionResult {
    let answer = answers.recv_timeout(BROKER_TIMEOUT).unwrap();
    let TransactorEvent::Transacted { result, .. } = answer else {
        panic!("{answer:?}")
    };
    result
}

fn marks(answers: &Receiver<TransactorEvent>) -> Vec<(Partition, Option<CommitMark>)> {
    // An attempt fails if a broker's restart outlasts it, and is then repeated.
    let answer = std::iter::repeat_with(|| answers.recv_timeout(BROKER_TIMEOUT).unwrap())
        .find(|answer| !matches!(answer, TransactorEvent::NotYet { .. }))
        .unwrap();
    let TransactorEvent::ReadBack { marks, .. } = answer else {
        panic!("{answer:?}")
    };
    marks
}

/// The `number`-th transaction of [`TASK`].
fn transaction(number: u64, writes: Vec<Write>) -> Transaction {
    let offset = Offset(i64::try_from(number).unwrap());
    let tasks = vec![TaskCommit {
        partition: TASK,
        epoch: EPOCH,
        offsets: vec![
            (Lane::Source, offset),
            (Lane::Tier(TierIndex(0)), offset.next()),
        ],
        mark: mark(number),
        topics: Vec::new(),
        finished: Default::default(),
        backlogged: Default::default(),
        tier_counts: Default::default(),
        summary: None,
    }];
    Transaction {
        id: TransactionId(number),
        tasks,
        records: writes.len(),
        writes,
        probe: None,
    }
}

fn mark(number: u64) -> CommitMark {
    CommitMark {
        has_withdrawals: false,
        has_unordered_retries: false,
        parking: None,
        growth: Default::default(),
        order_epoch: None,
        sequence: Sequence(number),
        writer: WriterId(0xab),
        initial_partitions: InitialPartitionCount(1),
        topic: None,
        resume: ResumeState::On,
        paused: false,
        lost: None,
        recovery: Default::default(),
        has_entries: false,
        deferred: None,
        jobs: None,
    }
}

fn write(target: Target, value: impl Into<Bytes>) -> Write {
    Write {
        target,
        partition: TASK,
        timestamp: None,
        key: Some(Bytes::from_static(b"key")),
        value: Some(value.into()),
        headers: vec![Header {
            name: HeaderName::from_static("h"),
            value: Some(Bytes::from_static(b"v")),
        }]
        .into(),
    }
}
