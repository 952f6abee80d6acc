//! The runtime: threads, clocks and signals around the engine.
//!
//! It starts the workers of all pipelines and shuts them down. The engine makes all decisions about
//! records.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::{io, thread};

use crossbeam_channel::Sender;

use redrive_core::record::position::WriterId;
use redrive_core::text::count::counted;
use redrive_core::worker::data_warning::DataWarnings;
use redrive_core::worker::event::StopReason;
use redrive_handler::{Handlers, build_with};
use redrive_kafka::admin::Verified;
use redrive_kafka::client::error::AdminError;
use redrive_kafka::client::random;
use redrive_kafka::operator::heartbeat::HeartbeatProducer;
use redrive_kafka::transaction::stored_topology::StoredTopology;
use redrive_kafka::transaction::{TransactorError, TransactorSettings};
use redrive_ops::http::health::Health;
use redrive_ops::lag::cache::HeartbeatCache;
use redrive_ops::lag::tenants::NameVisibility;
use redrive_telemetry::Telemetry;
use redrive_telemetry::event;
use redrive_telemetry::metrics::Metrics;
use redrive_topology::model::{HandlerSpec, HttpHandler, Pipeline, Topology};

pub(crate) mod canary;
pub(crate) mod clock;
mod error;
pub(crate) mod host;
pub(crate) mod http;
pub(crate) mod jobs;
mod limits;
mod memory;
pub(crate) mod observer;
pub(crate) mod open_files;
mod otlp;
mod panic;
pub(crate) mod preflight;
mod reload;
mod run;
mod run_async;
mod shutdown;
mod startup;
pub(crate) mod worker;

use clock::Clock;
use http::HttpServers;
use limits::LimitDistributor;
use memory::MemoryBudget;
use observer::{Observation, Observer};
use worker::heartbeat::HeartbeatPublisher;
use worker::mailbox::Channel;
use worker::reporter::Reporter;
use worker::{WorkerError, WorkerLoop, WorkerSetup};

pub use error::{Ended, RunError};
use error::{thread_error, worst};
pub use reload::Reload;
pub use run::{run, run_reloading};
pub use run_async::run_async;
pub use shutdown::Shutdown;

/// The batch size limit if the topics' limit is unknown: about the broker's default.
const BATCH_BYTES: usize = 1_000_000;

/// Runs all pipelines until `shutdown` is triggered or a worker fails. For `redrive dev`, sends each
/// worker's activity to `observations`, with the index of its pipeline.
pub(crate) fn run_with(
    topology: &Topology,
    handlers: &Handlers,
    instance: &str,
    shutdown: &Shutdown,
    reload: Option<Reload>,
    observations: Option<&Sender<(usize, Observation)>>,
) -> Result<(), RunError> {
    let distributor = LimitDistributor::new(&topology.pipelines);
    let reload = reload.map(|reload| reload.serve(topology.clone(), distributor.clone()));
    let _reloading = reload.transpose().map_err(thread_error)?;
    open_files::reserve(topology)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(thread_error)?;
    // Clients may need a Tokio runtime when they are built.
    let _entered = runtime.enter();
    runtime.spawn(open_files::watch());
    // Report handler configuration errors before contacting any other service.
    for pipeline in &topology.pipelines {
        if pipeline.workers.threads > 0 {
            build_with(pipeline, handlers, &DataWarnings::default(), None)?;
        }
    }
    let codecs = redrive_codec::build_all(&topology.pipelines)?;
    let clock = Clock::start();
    let metrics = Metrics::for_topology(topology);
    let budget = MemoryBudget::of(topology);
    budget.event().tell(&metrics);
    let memory = budget.per_worker();
    let export = otlp::export(topology, instance, &metrics)?;
    let health = Health::new(worker_names(topology), clock.mono());
    let heartbeats = HeartbeatCache::default();
    let publisher = Arc::new(HeartbeatProducer::open(topology).map_err(AdminError::from)?);
    let _servers = HttpServers::open(
        topology,
        health.clone(),
        metrics.clone(),
        Some((heartbeats.clone(), Arc::clone(&publisher))),
        clock,
    )?;
    let mut waiting = reporters(&topology.pipelines, &metrics, &health, clock);
    let Some(verified) = startup::until_verified(topology, &mut waiting, clock, shutdown)? else {
        return Ok(());
    };
    // Advice on production settings does not apply to the temporary broker of `redrive dev`.
    if observations.is_none() {
        for warning in &verified.warnings {
            event::process::topic_warning(&warning.topic, &warning.text);
        }
    }
    for (name, found) in &verified.pipelines {
        distributor.count(name, found.partitions);
    }
    let mut pipelines = topology.pipelines.clone();
    for pipeline in &mut pipelines {
        adjust_to_cluster(pipeline, &verified);
        pipeline.policy.memory_bytes = Some(memory.engine());
    }
    open_files::limit_concurrency(&mut pipelines, verified.brokers);
    let mut reporters = reporters(&pipelines, &metrics, &health, clock).into_iter();

    let mut workers = Vec::new();
    for (index, (pipeline, codec)) in pipelines.into_iter().zip(codecs).enumerate() {
        let pipeline = Arc::new(pipeline);
        let alone = Arc::new(only(topology, &pipeline));
        let found = verified.pipelines.get(&pipeline.name);
        let partitions = found.map_or(1, |found| found.partitions);
        jobs::check_limit(&pipeline.policy, partitions)?;
        let batch_bytes = found.map_or(BATCH_BYTES, |found| found.batch_bytes);
        for (thread, reporter) in (0..pipeline.workers.threads).zip(&mut reporters) {
            let writer = WriterId(random());
            let key = format!("{}/{instance}/{thread}", pipeline.stored_name());
            let transactor = TransactorSettings {
                kafka: topology.kafka.clone(),
                pipeline: Arc::clone(&pipeline),
                audit: topology.audit.name.clone(),
                transactional_id: format!("{}.{instance}.{thread}", pipeline.group),
                batch_bytes,
                topology: StoredTopology::of(&pipeline),
            };
            let setup = WorkerSetup {
                transactor,
                topology: Arc::clone(&alone),
                partitions,
                memory,
                writer,
                seed: random(),
                heartbeat_publisher: HeartbeatPublisher::new(
                    key,
                    writer,
                    heartbeats.clone(),
                    Arc::clone(&publisher),
                    NameVisibility::of(&pipeline),
                ),
                handler: build_with(&pipeline, handlers, codec.warnings(), None)?,
                codec: codec.clone(),
                tracer: export.as_ref().map(|export| export.tracer(&pipeline)),
                runtime: runtime.handle().clone(),
                clock,
                reporter,
                observer: observations.map(|sender| Observer::new(index, sender.clone())),
                channel: Channel::new(),
                ending: Arc::default(),
                distributor: distributor.clone(),
            };
            distributor.join(&pipeline.name, setup.channel.messages.clone());
            workers.push(setup);
        }
    }
    run_workers(workers, shutdown, &health)
}

/// Runs each worker on a thread until all have ended. A failure shuts the others down.
fn run_workers(
    workers: Vec<WorkerSetup>,
    shutdown: &Shutdown,
    health: &Health,
) -> Result<(), RunError> {
    let (results, ended) = crossbeam_channel::unbounded();
    let mut threads = Vec::new();
    for setup in workers {
        match spawn(setup, shutdown, results.clone()) {
            Ok(thread) => threads.push(thread),
            // Report it as a worker failure, so that the other workers stop too.
            Err(error) => drop(results.send(Err(thread_error(error)))),
        }
    }
    drop(results);
    let mut result = Ok(());
    for end in ended {
        if let Err(error) = end {
            health.fatal(&error.detail);
            shutdown.drain();
            result = worst(result, error);
        }
    }
    for thread in threads {
        // A worker that panics aborts the process, so this cannot fail.
        let _ = thread.join();
    }
    result
}

/// The topology without its other pipelines.
fn only(topology: &Topology, pipeline: &Pipeline) -> Topology {
    let mut alone = topology.clone();
    alone.pipelines.retain(|other| other.name == pipeline.name);
    alone
}

fn worker_names(topology: &Topology) -> impl Iterator<Item = String> {
    topology.pipelines.iter().flat_map(|pipeline| {
        (0..pipeline.workers.threads).map(move |thread| format!("{}/{thread}", pipeline.name))
    })
}

/// Creates one reporter per worker.
fn reporters(
    pipelines: &[Pipeline],
    metrics: &Metrics,
    health: &Health,
    clock: Clock,
) -> Vec<Reporter> {
    let workers = pipelines
        .iter()
        .flat_map(|pipeline| (0..pipeline.workers.threads).map(move |thread| (pipeline, thread)));
    workers
        .enumerate()
        .filter_map(|(index, (pipeline, thread))| {
            let telemetry = Arc::new(Telemetry::for_worker(metrics, pipeline, thread));
            // There is one health entry per worker, in the same order.
            health
                .worker(index)
                .map(|health| Reporter::new(telemetry, health, clock))
        })
        .collect()
}

/// Starts a worker thread, which sends its result to `results`.
fn spawn(
    setup: WorkerSetup,
    shutdown: &Shutdown,
    results: Sender<Result<(), RunError>>,
) -> io::Result<JoinHandle<()>> {
    let messages = setup.channel.messages.clone();
    let ending = Arc::clone(&setup.ending);
    shutdown.on_drain(move || {
        ending.store(true, Ordering::Relaxed);
        // Fails only if the worker has stopped.
        let _ = messages.send(worker::mailbox::WorkerMessage::Drain);
    });
    let id = setup.transactor.transactional_id.clone();
    let ending = Arc::clone(&setup.ending);
    thread::Builder::new().name(id.clone()).spawn(move || {
        let _entered = setup.runtime.clone().enter();
        let run = |worker: Option<_>| worker.map_or(Ok(StopReason::Drained), WorkerLoop::run);
        let end = match WorkerLoop::start(setup).and_then(run) {
            Ok(reason) => check_stop(&reason, &id),
            // Shutdown came while the worker was still waiting for brokers.
            Err(WorkerError::Transactor(TransactorError::Unreachable { .. }))
                if ending.load(Ordering::Relaxed) =>
            {
                Ok(())
            }
            Err(error) => Err(error.into()),
        };
        let _ = results.send(end);
    })
}

/// Fails unless the worker `id` has shut down gracefully.
fn check_stop(reason: &StopReason, id: &str) -> Result<(), RunError> {
    let (ended, detail) = match reason {
        StopReason::Drained => return Ok(()),
        StopReason::CutOff { records: 0 } => (
            Ended::NeedsPerson,
            format!(
                "worker `{id}` could not finish its last transaction during shutdown: nothing is lost, \
                 it either commits or aborts as a whole\nhint: check for unreachable brokers or an unwritable topic"
            ),
        ),
        StopReason::CutOff { records } => (
            Ended::NeedsPerson,
            format!(
                "worker `{id}` could not commit {} during shutdown: nothing is lost, \
                 the next owner of its tasks processes them again\nhint: check for unreachable brokers or an unwritable topic",
                counted(records, "finished record")
            ),
        ),
        StopReason::DuplicateInstance { times } => (
            Ended::Fatal,
            format!(
                "another process uses the transactional id `{id}`: fenced {}\nhint: give each process an \
                 instance of its own",
                counted(times, "time")
            ),
        ),
    };
    Err(RunError { ended, detail })
}

/// Adds the tiers that are still draining, recommits idle lanes at least four times per offset
/// retention period, keeps revocation well within the session timeout, and derives the default
/// response size limit from the output topic's.
fn adjust_to_cluster(pipeline: &mut Pipeline, verified: &Verified) {
    let found = verified.pipelines.get(&pipeline.name);
    let drained = verified.drained.of(&pipeline.name).to_vec();
    *pipeline = pipeline.clone().draining(drained);
    if let Some(kept) = verified.offsets_retention {
        let flow = &mut pipeline.policy.flow;
        flow.recommit = flow.recommit.min(kept / 4);
    }
    if let Some(session) = found.and_then(|found| found.session) {
        pipeline.workers.session_timeout = session;
        pipeline.policy.flow.revoke = session / 3;
    }
    let by_topic = found.and_then(|found| found.output_bytes.map(HttpHandler::response_size_for));
    if let HandlerSpec::Http(http) = &mut pipeline.handler {
        http.max_response_size = http.max_response_size.or(by_topic);
    }
}
