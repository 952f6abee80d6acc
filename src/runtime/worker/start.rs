//! Creates a worker and its clients.

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::Sender;
use std::thread;

use crate::runtime::clock::Clock;
use crate::runtime::limits::LimitDistributor;
use crate::runtime::memory::WorkerMemory;
use crate::runtime::observer::Observer;
use crate::runtime::panic::AbortOnPanic;
use crate::runtime::startup::{self, CoordinatorWait};
use crate::runtime::worker::calls::{HandlerCalls, RunsOn};
use crate::runtime::worker::decoder::Decoder;
use crate::runtime::worker::fetch::Fetcher;
use crate::runtime::worker::growth::GrowthLeader;
use crate::runtime::worker::heartbeat::HeartbeatPublisher;
use crate::runtime::worker::isolation::IsolationHandle;
use crate::runtime::worker::mailbox::{Channel, Wakes, WorkerMessage};
use crate::runtime::worker::reporter::Reporter;
use crate::runtime::worker::{Membership, Transactions, WorkerError, WorkerLoop};
use redrive_codec::Codec;
use redrive_core::record::position::WriterId;
use redrive_core::state::guard::KeyHasher;
use redrive_engine::{Engine, EngineConfig};
use redrive_handler::AnyHandler;
use redrive_kafka::consumer::epochs::{Epochs, OwnedEpochs};
use redrive_kafka::consumer::lanes::Lanes;
use redrive_kafka::consumer::prefetch::PrefetchLimit;
use redrive_kafka::consumer::reader::Wake;
use redrive_kafka::consumer::source::SourceConsumer;
use redrive_kafka::copier::CopierThread;
use redrive_kafka::fail_point;
use redrive_kafka::restore::restorer::Restorer;
use redrive_kafka::restore::source_check::SourceCheck;
use redrive_kafka::task_reader::case_loader::CaseLoader;
use redrive_kafka::task_reader::expiry_scanner::ExpiryScanner;
use redrive_kafka::task_reader::held_reader::HeldReader;
use redrive_kafka::transaction::{Transactor, TransactorSettings};
use redrive_telemetry::span::Tracer;
use redrive_topology::model::{HandlerSpec, HttpProtocol, Start, Topology};

/// Everything that a worker is created from.
#[derive(Debug)]
pub(crate) struct WorkerSetup {
    /// The client settings, pipeline and transactional ID, shared by the worker and its transactor.
    pub(crate) transactor: TransactorSettings,
    /// The topology with only this worker's pipeline, as the file has it.
    pub(crate) topology: Arc<Topology>,
    /// The source's partition count at startup.
    pub(crate) partitions: usize,
    pub(crate) memory: WorkerMemory,
    /// Identifies this worker's commits. Never reused.
    pub(crate) writer: WriterId,
    /// For jitter and hashing.
    pub(crate) seed: u64,
    pub(crate) handler: AnyHandler,
    pub(crate) codec: Codec,
    /// Present if spans are exported.
    pub(crate) tracer: Option<Arc<Tracer>>,
    /// Runs the calls of a Rust handler that do not complete immediately.
    pub(crate) runtime: tokio::runtime::Handle,
    pub(crate) clock: Clock,
    pub(crate) reporter: Reporter,
    /// Present only in `redrive dev`.
    pub(crate) observer: Option<Observer>,
    pub(crate) heartbeat_publisher: HeartbeatPublisher,
    /// Receives the source's partition count.
    pub(crate) distributor: LimitDistributor,
    pub(crate) channel: Channel,
    /// Set on shutdown. Needed because nothing reads the channel until the event loop runs.
    pub(crate) ending: Arc<AtomicBool>,
}

impl WorkerLoop {
    /// Creates the clients. Blocks until the brokers have ended the previous instance's open
    /// transactions, or until shutdown. Subscribes to the source only after that. Returns `None` on
    /// a shutdown while the group consumes another source.
    pub(crate) fn start(mut setup: WorkerSetup) -> Result<Option<Self>, WorkerError> {
        let epochs = Arc::new(Epochs::default());
        let transactor = setup.start_transactor(&epochs)?;
        let Some(restorer) = setup.start_restorer(&epochs)? else {
            return Ok(None);
        };
        let settings = setup.transactor;
        let clock = setup.clock;
        let mut reporter = setup.reporter;
        let codec = setup.codec;
        let Channel { messages, inbox } = setup.channel;
        let kafka = &settings.kafka;
        let pipeline = &settings.pipeline;
        let result_sink = || forward(&messages, WorkerMessage::Background);
        let order = &pipeline.policy.order;
        let case_loader = CaseLoader::new(kafka, pipeline, Arc::clone(&epochs), result_sink());
        let upkeep = super::Upkeep::new(&setup.topology, pipeline, result_sink());
        let held_reader = HeldReader::new(kafka, pipeline, Arc::clone(&epochs), result_sink());
        let expiry_scanner =
            |_| ExpiryScanner::start(kafka, pipeline, Arc::clone(&epochs), result_sink());
        let expiry_scanner = order.forget_after.map(expiry_scanner).transpose()?;
        let schema_sender = messages.clone();
        // Sending fails only if the worker has stopped.
        codec.watch(move || drop(schema_sender.send(WorkerMessage::Schemas)));
        let wakes = Wakes::new(messages.clone());
        let wake = || -> Arc<dyn Wake> { wakes.clone() };
        let prefetch = |bytes| PrefetchLimit {
            bytes,
            partitions: setup.partitions,
        };
        let tiers = Lanes::new(kafka, pipeline, prefetch(setup.memory.lanes()), wake())?;
        let copier_bytes = setup.memory.copier();
        let copier = CopierThread::start(
            &settings,
            Arc::clone(reporter.telemetry()),
            copier_bytes,
            result_sink(),
        )?;
        let source_bytes = setup.memory.source() - copier.as_ref().map_or(0, |_| copier_bytes);
        fail_point!(BeforeSubscribe);
        let source = SourceConsumer::subscribe(
            kafka,
            pipeline,
            &settings.transactional_id,
            prefetch(source_bytes),
            wake(),
        )?;
        if pipeline.tenants.is_some() {
            reporter.expect_tenants();
        }
        reporter.watch_data(codec.warnings().clone());
        reporter.started(&settings.transactional_id);
        let mut engine_config = EngineConfig::new(Arc::new(pipeline.policy.clone()));
        engine_config.reports_records = setup.observer.is_some();
        let routing = super::destinations::routing(pipeline, codec.clone());
        let growth = GrowthLeader::new(setup.topology, clock, messages.clone());
        Ok(Some(Self {
            engine: Engine::new(engine_config, routing, setup.writer, setup.seed),
            inputs: VecDeque::new(),
            outcomes: Vec::new(),
            batch_results: VecDeque::new(),
            calls: HandlerCalls::new(
                setup.handler,
                setup.tracer,
                runs_on(&pipeline.handler, setup.runtime),
                messages,
                Arc::clone(reporter.telemetry()),
                clock,
                pipeline.policy.dead_letters.mask.clone(),
            )?,
            isolation: IsolationHandle::new(setup.writer),
            restorer,
            growth,
            case_loader,
            letter_check: super::LetterCheck::default(),
            upkeep,
            upkeep_schedule: super::UpkeepSchedule::default(),
            held_reader,
            expiry_scanner,
            copier,
            has_new_list: false,
            source_partitions: None,
            transactions: Transactions::new(
                transactor,
                pipeline.policy.flow.transaction_timeout,
                clock,
            ),
            fetcher: Fetcher::new(source, tiers, Decoder::new(codec, &pipeline.policy)),
            epochs: OwnedEpochs::new(epochs),
            membership: Membership::default(),
            clock,
            inbox,
            wakes,
            settings,
            reporter,
            observer: setup.observer,
            heartbeat_publisher: setup.heartbeat_publisher,
            distributor: setup.distributor,
        }))
    }
}

impl WorkerSetup {
    /// Waits for the transaction coordinator, and fails if shutdown comes first.
    fn start_transactor(&mut self, epochs: &Arc<Epochs>) -> Result<Transactor, WorkerError> {
        let telemetry = Arc::clone(self.reporter.telemetry());
        let mut starting =
            CoordinatorWait::begin(&mut self.reporter, self.clock, Arc::clone(&self.ending));
        let transactor = Transactor::start(
            self.transactor.clone(),
            Arc::clone(epochs),
            telemetry,
            &mut |detail: &str| starting.should_continue(detail),
            forward(&self.channel.messages, WorkerMessage::Transactor),
        )?;
        starting.over();
        Ok(transactor)
    }

    /// Waits while the group consumes another source. Returns `None` if shutdown comes first.
    fn start_restorer(&mut self, epochs: &Arc<Epochs>) -> Result<Option<Restorer>, WorkerError> {
        let kafka = &self.transactor.kafka;
        let pipeline = &self.transactor.pipeline;
        let mut check = SourceCheck::new(kafka, pipeline);
        let reporter = &mut self.reporter;
        if startup::until_same_source(&mut check, reporter, self.clock, &self.ending)?.is_break() {
            return Ok(None);
        }
        let restorer = Restorer::start(
            kafka,
            pipeline,
            self.transactor.topology.clone(),
            check,
            KeyHasher::new(self.seed),
            Arc::clone(epochs),
            forward(&self.channel.messages, WorkerMessage::Background),
        )?;
        // Every other start resolves to a later offset if it is resolved again.
        // The copier may wait long for a start group, and then skips nothing.
        let waits_for_groups =
            pipeline.policy.sources.is_some() && matches!(pipeline.start, Start::Group(_));
        if pipeline.start != Start::Earliest && !waits_for_groups {
            reporter.health().await_start_offsets();
            restorer.await_start_offsets();
        }
        Ok(Some(restorer))
    }
}

fn runs_on(handler: &HandlerSpec, runtime: tokio::runtime::Handle) -> RunsOn {
    match handler {
        HandlerSpec::Http(spec) => RunsOn::HttpThreads {
            timeout: spec.timeout,
            cores: match spec.protocol {
                // This count respects a container's CPU limit.
                HttpProtocol::Http1 => thread::available_parallelism().unwrap_or(NonZeroUsize::MIN),
                // The calls share few connections, and each connection has a lock.
                HttpProtocol::Http2 => NonZeroUsize::MIN,
            },
        },
        HandlerSpec::Passthrough(_) | HandlerSpec::Rust { .. } => RunsOn::Runtime(runtime),
    }
}

/// Returns the callback through which another thread sends its results to the worker.
fn forward<T>(
    to: &Sender<WorkerMessage>,
    wrap: fn(T) -> WorkerMessage,
) -> impl Fn(T) + Clone + use<T> {
    let sender = to.clone();
    let abort = AbortOnPanic;
    move |result| {
        // Moves the guard to that thread. After a panic without an abort, the worker would hang.
        let _ = &abort;
        // Fails only if the worker has stopped.
        let _ = sender.send(wrap(result));
    }
}
