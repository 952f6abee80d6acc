//! Deliveries that the handler has.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::Sender;

use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::AbortHandle;

use crate::runtime::clock::Clock;
use crate::runtime::panic::AbortOnPanic;
use crate::runtime::worker::mailbox::Note;
use redrive_codec::Epilogue;
use redrive_core::envelope::DeliveryId;
use redrive_core::event::Delivery;
use redrive_core::outcome::{Outcome, VerifyResult};
use redrive_core::position::Partition;
use redrive_core::trace;
use redrive_handler::{AnyHandler, Begun, Caller};
use redrive_telemetry::Telemetry;
use redrive_telemetry::event::{ExecutionEnded, ExecutionStarted};
use redrive_telemetry::span::{Call, Span, Tracer};

/// The handler of a worker and what it is working on.
#[derive(Debug)]
pub(crate) struct Deliveries {
    handler: AnyHandler,
    caller: Caller,
    tracer: Option<Arc<Tracer>>,
    outcomes: UnboundedSender<(DeliveryId, Outcome)>,
    runtime: Handle,
    notes: Sender<Note>,
    telemetry: Arc<Telemetry>,
    clock: Clock,
    running: BTreeMap<DeliveryId, AbortHandle>,
}

impl Deliveries {
    /// Handlers that are not ready at once run on `runtime` and end with a note.
    pub(crate) fn new(
        handler: AnyHandler,
        tracer: Option<Arc<Tracer>>,
        runtime: Handle,
        notes: Sender<Note>,
        telemetry: Arc<Telemetry>,
        clock: Clock,
    ) -> Self {
        let (outcomes, ended) = unbounded_channel();
        runtime.spawn(gather(ended, notes.clone()));
        Self {
            caller: handler.caller(),
            tracer,
            outcomes,
            handler,
            runtime,
            notes,
            telemetry,
            clock,
            running: BTreeMap::new(),
        }
    }

    /// Begins one execution. A handler that is ready at its first poll costs no task switch and answers here.
    pub(crate) fn begin(
        &mut self,
        mut delivery: Delivery,
        epilogue: Option<Box<Epilogue>>,
    ) -> Option<(DeliveryId, Outcome)> {
        let (id, clock) = (delivery.id, self.clock);
        let span = self.span(Call::Execution, &mut delivery);
        let began = clock.mono();
        self.telemetry.emit(ExecutionStarted {
            delivery: &delivery,
        });
        let work = match self.caller.begin(delivery.clone()) {
            Begun::Runs(work) => work,
            Begun::Ended(mut outcome) => {
                epilogue
                    .iter()
                    .for_each(|epilogue| epilogue.handled(&mut outcome));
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
            let mut outcome = work.await;
            epilogue
                .iter()
                .for_each(|epilogue| epilogue.handled(&mut outcome));
            let took = clock.mono().since(began);
            telemetry.emit(ExecutionEnded {
                delivery: &delivery,
                outcome: &outcome,
                took,
            });
            // A worker that is gone has given the task up; whoever has it now delivers the record again.
            let _ = outcomes.send((id, traced(outcome, &delivery, span)));
        });
        self.running.insert(id, task.abort_handle());
        None
    }

    /// Begins one verification.
    pub(crate) fn verify(&mut self, mut delivery: Delivery, epilogue: Option<Box<Epilogue>>) {
        let (id, notes) = (delivery.id, self.notes.clone());
        let span = self.span(Call::Verification, &mut delivery);
        let work = self.handler.verify(delivery.clone());
        let task = self.runtime.spawn(async move {
            let _abort = AbortOnPanic;
            let mut finding = work.await;
            epilogue
                .iter()
                .for_each(|epilogue| epilogue.verified(&mut finding));
            if let Some(span) = span {
                span.verified(&finding);
            }
            if let VerifyResult::Applied(outcome) = &mut finding {
                trace::pass_on(&delivery.envelope.foreign, outcome);
            }
            // A worker that is gone waits for no answer.
            let _ = notes.send(Note::Verified(id, finding));
        });
        self.running.insert(id, task.abort_handle());
    }

    /// One has ended by itself.
    pub(crate) fn ended(&mut self, id: DeliveryId) {
        self.running.remove(&id);
    }

    /// Drops what runs for a task that is no longer ours.
    pub(crate) fn give_up(&mut self, partition: Partition) {
        self.running.retain(|id, work| {
            let ours = id.partition != partition;
            if !ours {
                work.abort();
            }
            ours
        });
    }

    fn span(&self, call: Call, delivery: &mut Delivery) -> Option<Box<Span>> {
        self.tracer.as_ref()?.begin(call, delivery)
    }
}

/// Ends the span of an execution, and passes its context on to the output.
fn traced(mut outcome: Outcome, delivery: &Delivery, span: Option<Box<Span>>) -> Outcome {
    if let Some(span) = span {
        span.handled(&outcome);
    }
    trace::pass_on(&delivery.envelope.foreign, &mut outcome);
    outcome
}

/// Wakes the worker once for all executions that end before the runtime has nothing else to do.
async fn gather(mut ended: UnboundedReceiver<(DeliveryId, Outcome)>, notes: Sender<Note>) {
    while let Some(first) = ended.recv().await {
        tokio::task::yield_now().await;
        let mut outcomes = Vec::with_capacity(ended.len() + 1);
        outcomes.push(first);
        outcomes.extend(std::iter::from_fn(|| ended.try_recv().ok()));
        // A worker that is gone waits for no answer.
        let _ = notes.send(Note::Handled(outcomes));
    }
}

impl Drop for Deliveries {
    fn drop(&mut self) {
        for work in self.running.values() {
            work.abort();
        }
    }
}
