//! Runs handler calls and tracks those in flight.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::AbortHandle;

use crate::runtime::clock::Clock;
use crate::runtime::panic::AbortOnPanic;
use crate::runtime::worker::mailbox::WorkerMessage;
use redrive_codec::OutputEncoder;
use redrive_core::config::batch::BatchId;
use redrive_core::failure::outcome::{Outcome, VerifyResult};
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::mask::Mask;
use redrive_core::record::position::Partition;
use redrive_core::record::trace;
use redrive_core::time::Monotonic;
use redrive_core::worker::event::HandlerCall;
use redrive_handler::{AnyHandler, Caller, StartedCall};
use redrive_telemetry::Telemetry;
use redrive_telemetry::event::{ExecutionEnded, ExecutionStarted};
use redrive_telemetry::span::{CallKind, Span, Tracer};

mod batch;
mod job;

/// A worker's handler and its calls in flight.
#[derive(Debug)]
pub(crate) struct HandlerCalls {
    handler: AnyHandler,
    caller: Caller,
    tracer: Option<Arc<Tracer>>,
    outcomes: UnboundedSender<(DeliveryId, Outcome)>,
    runtime: Handle,
    messages: Sender<WorkerMessage>,
    telemetry: Arc<Telemetry>,
    clock: Clock,
    mask: Arc<Mask>,
    running: BTreeMap<DeliveryId, RunningCall>,
    batches: BTreeMap<BatchId, batch::RunningBatch>,
}

/// A single call, a verification or a poll in flight.
#[derive(Debug)]
struct RunningCall {
    task: AbortHandle,
    began: Monotonic,
}

impl HandlerCalls {
    /// Calls that do not complete immediately run on `runtime` and report through `messages`.
    pub(crate) fn new(
        handler: AnyHandler,
        tracer: Option<Arc<Tracer>>,
        runtime: Handle,
        messages: Sender<WorkerMessage>,
        telemetry: Arc<Telemetry>,
        clock: Clock,
        mask: Mask,
    ) -> Self {
        let (outcomes, ended) = unbounded_channel();
        runtime.spawn(forward_outcomes(ended, messages.clone()));
        Self {
            caller: handler.caller(),
            tracer,
            outcomes,
            handler,
            runtime,
            messages,
            telemetry,
            clock,
            mask: Arc::new(mask),
            running: BTreeMap::new(),
            batches: BTreeMap::new(),
        }
    }

    /// Starts a call. Returns the outcome if it is ready at the first poll, without spawning a
    /// task.
    pub(crate) fn begin(
        &mut self,
        mut delivery: HandlerCall,
        encoder: Option<Box<OutputEncoder>>,
        began: Monotonic,
    ) -> Option<(DeliveryId, Outcome)> {
        let (id, clock) = (delivery.id, self.clock);
        let span = self.span(CallKind::Execution, &mut delivery);
        self.telemetry.emit(ExecutionStarted {
            delivery: &delivery,
        });
        let call = match self.caller.begin(delivery.clone().into()) {
            StartedCall::Runs(call) => call,
            StartedCall::Ended(mut outcome) => {
                encoder
                    .iter()
                    .for_each(|encoder| encoder.handled(&mut outcome));
                let took = clock.mono().since(began);
                self.telemetry.emit(ExecutionEnded {
                    delivery: &delivery,
                    outcome: &outcome,
                    took,
                });
                return Some((id, traced(outcome, &delivery, span)));
            }
        };
        let (outcomes, telemetry) = (self.outcomes.clone(), Arc::clone(&self.telemetry));
        let task = self.runtime.spawn(async move {
            let _abort = AbortOnPanic;
            let mut outcome = call.await;
            encoder
                .iter()
                .for_each(|encoder| encoder.handled(&mut outcome));
            let took = clock.mono().since(began);
            telemetry.emit(ExecutionEnded {
                delivery: &delivery,
                outcome: &outcome,
                took,
            });
            // If the worker has stopped, the task's next owner delivers the record again.
            let _ = outcomes.send((id, traced(outcome, &delivery, span)));
        });
        let task = task.abort_handle();
        self.running.insert(id, RunningCall { task, began });
        None
    }

    /// Starts a verification.
    pub(crate) fn verify(
        &mut self,
        mut delivery: HandlerCall,
        encoder: Option<Box<OutputEncoder>>,
    ) {
        let (id, messages) = (delivery.id, self.messages.clone());
        let span = self.span(CallKind::Verification, &mut delivery);
        let call = self.handler.verify(delivery.clone().into());
        let task = self.runtime.spawn(async move {
            let _abort = AbortOnPanic;
            let mut result = call.await;
            encoder
                .iter()
                .for_each(|encoder| encoder.verified(&mut result));
            if let Some(span) = span {
                span.verified(&result);
            }
            if let VerifyResult::Applied(outcome) = &mut result {
                trace::pass_on(&delivery.envelope.foreign, outcome);
            }
            // Fails only if the worker has stopped.
            let _ = messages.send(WorkerMessage::Verified(id, result));
        });
        let (task, began) = (task.abort_handle(), self.clock.mono());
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
                call.task.abort();
            }
            keep
        });
        self.batches
            .retain(|_, batch| !batch.partitions.contains(&partition));
    }

    fn span(&self, call: CallKind, delivery: &mut HandlerCall) -> Option<Box<Span>> {
        self.tracer.as_ref()?.begin(call, delivery)
    }
}

/// Ends the span of a call and propagates the trace context to the output.
fn traced(mut outcome: Outcome, delivery: &HandlerCall, span: Option<Box<Span>>) -> Outcome {
    if let Some(span) = span {
        span.handled(&outcome);
    }
    trace::pass_on(&delivery.envelope.foreign, &mut outcome);
    outcome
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
            call.task.abort();
        }
    }
}
