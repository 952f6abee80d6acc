//! Runs handler calls and tracks those in flight.

use std::collections::BTreeMap;
use std::io;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use hashbrown::HashMap;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::AbortHandle;

use crate::runtime::clock::Clock;
use crate::runtime::panic::AbortOnPanic;
use crate::runtime::worker::mailbox::WorkerMessage;
use redrive_codec::OutputEncoder;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::mask::Mask;
use redrive_core::record::position::Partition;
use redrive_core::time::Monotonic;
use redrive_core::worker::batch::BatchId;
use redrive_core::worker::event::Delivery;
use redrive_handler::{AnyHandler, Caller, StartedCall};
use redrive_telemetry::Telemetry;
use redrive_telemetry::event;
use redrive_telemetry::span::{CallKind, Span, Tracer};

pub(crate) mod batch;
pub(crate) mod execution;
mod http_thread;
mod http_threads;
mod job;

use execution::{Execution, Recorder};
use http_thread::ThreadSetup;
use http_threads::HttpThreads;

/// A worker's handler and its calls in flight.
#[derive(Debug)]
pub(crate) struct HandlerCalls {
    handler: AnyHandler,
    executor: Executor,
    tracer: Option<Arc<Tracer>>,
    /// The runtime of the executor.
    runtime: Handle,
    messages: Sender<WorkerMessage>,
    recorder: Recorder,
    running: HashMap<DeliveryId, RunningCall>,
    batches: BTreeMap<BatchId, batch::RunningBatch>,
}

/// Where the calls of a worker run.
#[derive(Debug)]
pub(crate) enum RunsOn {
    /// One that all workers share.
    Runtime(Handle),
    HttpThreads {
        timeout: Duration,
        cores: NonZeroUsize,
    },
}

/// Starts single calls.
#[derive(Debug)]
enum Executor {
    /// Users' code may compute or block. It is polled once on the worker's thread, and continues in
    /// a task of its own.
    Tasks {
        caller: Caller,
        outcomes: UnboundedSender<(DeliveryId, Outcome)>,
    },
    Http(HttpThreads),
}

/// A single call, a verification or a poll in flight.
#[derive(Debug)]
struct RunningCall {
    /// `None` if [`HttpThreads`] cancels it.
    task: Option<AbortHandle>,
    began: Monotonic,
}

impl HandlerCalls {
    /// Calls that do not complete immediately report through `messages`.
    pub(crate) fn new(
        handler: AnyHandler,
        tracer: Option<Arc<Tracer>>,
        runs_on: RunsOn,
        messages: Sender<WorkerMessage>,
        telemetry: Arc<Telemetry>,
        clock: Clock,
        mask: Mask,
    ) -> io::Result<Self> {
        let recorder = Recorder {
            telemetry,
            clock,
            mask: Arc::new(mask),
        };
        let (runtime, executor) = match runs_on {
            RunsOn::Runtime(runtime) => {
                let caller = handler.caller();
                let (outcomes, ended) = unbounded_channel();
                runtime.spawn(forward_outcomes(ended, messages.clone()));
                (runtime, Executor::Tasks { caller, outcomes })
            }
            RunsOn::HttpThreads { timeout, cores } => {
                let setup = ThreadSetup {
                    handler: handler.clone(),
                    timeout,
                    recorder: recorder.clone(),
                    messages: messages.clone(),
                };
                let threads = HttpThreads::new(setup, cores)?;
                (threads.runtime().clone(), Executor::Http(threads))
            }
        };
        Ok(Self {
            handler,
            executor,
            tracer,
            runtime,
            messages,
            recorder,
            running: HashMap::new(),
            batches: BTreeMap::new(),
        })
    }

    /// Starts a call, at the latest with the next [`Self::flush`]. Returns the outcome if it is ready
    /// at once.
    pub(crate) fn begin(
        &mut self,
        delivery: Delivery,
        encoder: Option<Box<OutputEncoder>>,
        began: Monotonic,
    ) -> Option<(DeliveryId, Outcome)> {
        let id = delivery.id;
        let execution = self.execution(delivery, encoder, began);
        let task = match &mut self.executor {
            Executor::Http(threads) => {
                threads.queue(execution);
                None
            }
            Executor::Tasks { caller, outcomes } => {
                let call = match caller.begin(execution.delivery.clone()) {
                    StartedCall::Runs(call) => call,
                    StartedCall::Ended(outcome) => {
                        return Some(execution.end(outcome, &self.recorder));
                    }
                };
                let outcomes = outcomes.clone();
                let recorder = self.recorder.clone();
                let task = self.runtime.spawn(async move {
                    let _abort = AbortOnPanic;
                    // If the worker has stopped, the task's next owner delivers the record again.
                    let _ = outcomes.send(execution.end(call.await, &recorder));
                });
                Some(task.abort_handle())
            }
        };
        self.running.insert(id, RunningCall { task, began });
        None
    }

    /// Starts the calls that wait to be passed to another thread together.
    pub(crate) fn flush(&mut self) {
        if let Executor::Http(threads) = &mut self.executor {
            threads.flush();
        }
    }

    /// Gives up the threads of HTTP calls while there are none. Must be called periodically.
    pub(crate) fn rest_if_idle(&mut self) {
        if let Executor::Http(threads) = &mut self.executor {
            threads.rest_if_idle();
        }
    }

    /// Records the start of an execution.
    fn execution(
        &self,
        mut delivery: Delivery,
        encoder: Option<Box<OutputEncoder>>,
        began: Monotonic,
    ) -> Execution {
        let span = self.span(CallKind::Execution, &mut delivery);
        event::delivery::started(&self.recorder.telemetry, &delivery);
        Execution {
            delivery,
            encoder,
            span,
            began,
        }
    }

    /// Starts a verification.
    pub(crate) fn verify(&mut self, mut delivery: Delivery, encoder: Option<Box<OutputEncoder>>) {
        let id = delivery.id;
        let messages = self.messages.clone();
        let span = self.span(CallKind::Verification, &mut delivery);
        let mask = Arc::clone(&self.recorder.mask);
        let call = self.handler.verify(delivery.clone());
        let task = self.runtime.spawn(async move {
            let _abort = AbortOnPanic;
            let mut result = call.await;
            execution::finish_verification(
                &mut result,
                &delivery.envelope,
                encoder.as_deref(),
                &mask,
            );
            if let Some(span) = span {
                span.verified(&result);
            }
            // Fails only if the worker has stopped.
            let _ = messages.send(WorkerMessage::Verified(id, result));
        });
        let task = Some(task.abort_handle());
        let began = self.recorder.clock.mono();
        self.running.insert(id, RunningCall { task, began });
    }

    /// For how long each call, verification and batch has been running.
    pub(crate) fn ages(&self, now: Monotonic) -> impl Iterator<Item = Duration> {
        let calls = self.running.values().map(|call| call.began);
        let batches = self.batches.values().map(|batch| batch.began);
        calls.chain(batches).map(move |began| now.since(began))
    }

    /// Forgets a call that has completed.
    pub(crate) fn ended(&mut self, id: DeliveryId) {
        self.running.remove(&id);
    }

    /// Cancels the calls of a task that this worker no longer owns, and the batches that have one of
    /// its records.
    pub(crate) fn stop_task(&mut self, partition: Partition) {
        self.running.retain(|id, call| {
            let keep = id.partition != partition;
            if !keep {
                call.task.iter().for_each(AbortHandle::abort);
            }
            keep
        });
        if let Executor::Http(threads) = &mut self.executor {
            threads.cancel(partition);
        }
        self.batches
            .retain(|_, batch| !batch.partitions.contains(&partition));
    }

    fn span(&self, call: CallKind, delivery: &mut Delivery) -> Option<Box<Span>> {
        self.tracer.as_ref()?.begin(call, delivery)
    }
}

/// Batches outcomes, so that calls which finish together wake the worker once.
async fn forward_outcomes(
    mut ended: UnboundedReceiver<(DeliveryId, Outcome)>,
    messages: Sender<WorkerMessage>,
) {
    while let Some(first) = ended.recv().await {
        tokio::task::yield_now().await;
        let mut outcomes = Vec::with_capacity(ended.len() + 1);
        outcomes.push(first);
        outcomes.extend(std::iter::from_fn(|| ended.try_recv().ok()));
        // Fails only if the worker has stopped.
        let _ = messages.send(WorkerMessage::Handled(outcomes));
    }
}

impl Drop for HandlerCalls {
    fn drop(&mut self) {
        for call in self.running.values() {
            call.task.iter().for_each(AbortHandle::abort);
        }
    }
}
