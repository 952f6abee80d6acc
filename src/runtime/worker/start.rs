//! Creates a worker and its clients.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::runtime::clock::Clock;
use crate::runtime::limits::Allotment;
use crate::runtime::panic::AbortOnPanic;
use crate::runtime::startup::Starting;
use crate::runtime::worker::calls::Deliveries;
use crate::runtime::worker::fetch::Reading;
use crate::runtime::worker::heartbeat::Herald;
use crate::runtime::worker::isolation::Seat;
use crate::runtime::worker::mailbox::{Channel, Note, Wakes};
use crate::runtime::worker::reporter::Account;
use crate::runtime::worker::{Reach, Watch, Worker, WorkerError, WorkerSettings};
use redrive_codec::Codec;
use redrive_core::guard::KeyHasher;
use redrive_core::options::Options;
use redrive_engine::processor::Processor;
use redrive_handler::AnyHandler;
use redrive_kafka::consumer::epochs::{Epochs, Owned};
use redrive_kafka::consumer::lanes::Lanes;
use redrive_kafka::consumer::reader::Wake;
use redrive_kafka::consumer::source::Source;
use redrive_kafka::fail_point;
use redrive_kafka::restore::case_loader::Archivist;
use redrive_kafka::restore::expiry_scanner::Sweeper;
use redrive_kafka::restore::held_reader::Recaller;
use redrive_kafka::restore::restorer::Lookup;
use redrive_kafka::transaction::Transactor;
use redrive_telemetry::span::Tracer;
use redrive_topology::model::Start;

/// A worker's dependencies.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) handler: AnyHandler,
    /// Engine settings that are not part of the policy.
    pub(crate) options: Options,
    pub(crate) codec: Codec,
    /// Present if spans are exported.
    pub(crate) tracer: Option<Arc<Tracer>>,
    /// Runs handler calls that do not complete immediately.
    pub(crate) runtime: tokio::runtime::Handle,
    pub(crate) clock: Clock,
    pub(crate) account: Account,
    pub(crate) herald: Herald,
    /// Receives the source's partition count.
    pub(crate) allotment: Allotment,
    pub(crate) channel: Channel,
    /// Set on shutdown. Needed because nothing reads the channel until the event loop runs.
    pub(crate) ending: Arc<AtomicBool>,
}

impl Worker {
    /// Creates the clients. Blocks until the brokers have ended the previous instance's open
    /// transactions, or until shutdown. Subscribes to the source only after that.
    pub(crate) fn start(settings: WorkerSettings, parts: Parts) -> Result<Self, WorkerError> {
        let Parts {
            handler,
            options,
            codec,
            tracer,
            runtime,
            clock,
            mut account,
            herald,
            allotment,
            channel: Channel { notes, inbox },
            ending,
        } = parts;
        let (kafka, pipeline) = (&settings.transactor.kafka, &settings.transactor.pipeline);
        let epochs = Arc::new(Epochs::default());
        let (answers, abort) = (notes.clone(), AbortOnPanic);
        let (settled, telemetry) = (settings.transactor.clone(), account.telemetry());
        let mut starting = Starting::begin(&mut account, clock, ending);
        let mut waits = |detail: &str| starting.goes_on(detail);
        let transactor = Transactor::start(
            settled,
            Arc::clone(&epochs),
            telemetry,
            &mut waits,
            move |answer| {
                // Moves the guard to the transactor thread. If that thread panicked without an
                // abort, the worker would wait forever.
                let _ = &abort;
                // Fails only if the worker has stopped.
                let _ = answers.send(Note::Transactor(answer));
            },
        )?;
        starting.over();
        let result_sink = || {
            let (answers, abort) = (notes.clone(), AbortOnPanic);
            move |found| {
                // As above.
                let _ = &abort;
                let _ = answers.send(Note::Looked(found));
            }
        };
        let lookup = Lookup::start(
            kafka,
            pipeline,
            KeyHasher::new(settings.seed),
            result_sink(),
        )?;
        // Every other start resolves to a later offset if it is resolved again.
        if pipeline.start != Start::Earliest {
            account.await_start_offsets();
            lookup.await_start_offsets();
        }
        let archivist = Archivist::start(kafka, pipeline, Arc::clone(&epochs), result_sink())?;
        let recaller = || Recaller::start(kafka, pipeline, Arc::clone(&epochs), result_sink());
        let recaller = pipeline.policy.order.holds().then(recaller).transpose()?;
        let sweeper = |_| Sweeper::start(kafka, pipeline, Arc::clone(&epochs), result_sink());
        let sweeper = pipeline
            .policy
            .order
            .forget_after
            .map(sweeper)
            .transpose()?;
        let schema_sender = notes.clone();
        // Sending fails only if the worker has stopped.
        codec.watch(move || drop(schema_sender.send(Note::Schemas)));
        let wakes = Wakes::new(notes.clone());
        let wake = || -> Arc<dyn Wake> { wakes.clone() };
        let tiers = Lanes::new(kafka, pipeline, settings.partitions, wake())?;
        fail_point!(BeforeSubscribe);
        let source = Source::subscribe(
            kafka,
            pipeline,
            &settings.transactor.transactional_id,
            settings.partitions,
            wake(),
        )?;
        account.started(&settings.transactor.transactional_id);
        let policy = Arc::new(pipeline.policy.clone());
        Ok(Self {
            processor: Processor::with_options(policy, options, settings.writer, settings.seed),
            due: VecDeque::new(),
            outcomes: Vec::new(),
            deliveries: Deliveries::new(
                handler,
                tracer,
                runtime,
                notes,
                account.telemetry(),
                clock,
            ),
            seat: Seat::new(settings.writer),
            lookup,
            archivist,
            recaller,
            sweeper,
            transactor,
            reading: Reading::new(source, tiers, codec),
            epochs: Owned::new(epochs),
            revoked: None,
            misplaced: BTreeSet::new(),
            served: clock.mono(),
            clock,
            inbox,
            wakes,
            settings,
            account,
            herald,
            allotment,
            under_way: None,
            watch: Watch::default(),
            reach: Reach::Found,
        })
    }
}
