//! The thread that makes all HTTP calls of one worker.
//!
//! A request, its connection and its response stay on this thread, and calls and outcomes cross in
//! groups. On a runtime with several threads, wake-ups and cache misses cost more than the calls.

use std::io;
use std::pin::Pin;
use std::sync::mpsc::Sender;
use std::task::{Context, Poll, ready};
use std::thread::{self, JoinHandle};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::runtime::{Builder, Handle};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::coop::unconstrained;

use super::execution::{Execution, Recorder};
use crate::runtime::panic::AbortOnPanic;
use crate::runtime::worker::mailbox::WorkerMessage;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::position::Partition;
use redrive_handler::AnyHandler;

/// The most responses that are read at a time. With all calls in one group, this thread and the
/// worker's would wait for each other.
const GROUP: usize = 16;

/// Dropping it cancels everything that runs on it.
#[derive(Debug)]
pub(super) struct HttpThread {
    runtime: Handle,
    commands: UnboundedSender<Command>,
    /// The calls since the last [`Self::flush`].
    queued: Vec<Execution>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
enum Command {
    Start(Vec<Execution>),
    Cancel(Partition),
    Stop,
}

impl HttpThread {
    pub(super) fn start(
        handler: AnyHandler,
        recorder: Recorder,
        messages: Sender<WorkerMessage>,
    ) -> io::Result<Self> {
        let runtime = Builder::new_current_thread()
            .max_io_events_per_tick(GROUP)
            .enable_all()
            .build()?;
        let (commands, received) = unbounded_channel();
        // The budget would end a poll after 128 channel operations, which is fewer than a group has.
        let calls = runtime.spawn(unconstrained(run(received, handler, recorder, messages)));
        let handle = runtime.handle().clone();
        let thread = thread::Builder::new().name("http-calls".to_owned());
        let thread = thread.spawn(move || {
            // The task aborts the process if it panics, and nothing cancels it.
            let _ = runtime.block_on(calls);
            // A DNS lookup cannot be cancelled.
            runtime.shutdown_background();
        })?;
        Ok(Self {
            runtime: handle,
            commands,
            queued: Vec::new(),
            thread: Some(thread),
        })
    }

    /// For the other requests of the handler, which share its connections.
    pub(super) const fn runtime(&self) -> &Handle {
        &self.runtime
    }

    pub(super) fn queue(&mut self, execution: Execution) {
        self.queued.push(execution);
    }

    /// Starts the queued calls.
    pub(super) fn flush(&mut self) {
        if !self.queued.is_empty() {
            let next = Vec::with_capacity(self.queued.len());
            let queued = std::mem::replace(&mut self.queued, next);
            self.send(Command::Start(queued));
        }
    }

    pub(super) fn cancel(&mut self, partition: Partition) {
        (self.queued).retain(|execution| execution.delivery.id.partition != partition);
        self.send(Command::Cancel(partition));
    }

    fn send(&self, command: Command) {
        // The receiver lives until it gets `Stop`.
        let _ = self.commands.send(command);
    }
}

impl Drop for HttpThread {
    fn drop(&mut self) {
        self.send(Command::Stop);
        if let Some(thread) = self.thread.take() {
            // The panic hook has already reported a panic.
            let _ = thread.join();
        }
    }
}

/// A call in flight.
struct Call {
    /// `None` once it has ended.
    execution: Option<Execution>,
    response: BoxFuture<'static, Outcome>,
}

impl Call {
    fn belongs_to(&self, partition: Partition) -> bool {
        (self.execution.as_ref()).is_some_and(|it| it.delivery.id.partition == partition)
    }
}

impl Future for Call {
    type Output = (Option<Execution>, Outcome);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = ready!(self.response.as_mut().poll(context));
        Poll::Ready((self.execution.take(), outcome))
    }
}

/// Polls all calls in one task. It is scheduled after the connections that became readable together,
/// so it finds their responses together.
async fn run(
    mut commands: UnboundedReceiver<Command>,
    handler: AnyHandler,
    recorder: Recorder,
    messages: Sender<WorkerMessage>,
) {
    let _abort = AbortOnPanic;
    let mut calls = FuturesUnordered::new();
    std::future::poll_fn(|context| {
        while let Poll::Ready(command) = commands.poll_recv(context) {
            match command {
                Some(Command::Start(executions)) => {
                    calls.extend(executions.into_iter().map(|execution| Call {
                        response: handler.handle(execution.delivery.clone().into()),
                        execution: Some(execution),
                    }));
                }
                Some(Command::Cancel(partition)) => {
                    let all = std::mem::take(&mut calls).into_iter();
                    calls = all.filter(|call| !call.belongs_to(partition)).collect();
                }
                Some(Command::Stop) | None => return Poll::Ready(()),
            }
        }
        let mut outcomes = Vec::new();
        while let Poll::Ready(Some((execution, outcome))) = calls.poll_next_unpin(context) {
            outcomes.extend(execution.map(|it| it.end(outcome, &recorder)));
        }
        if !outcomes.is_empty() {
            // If the worker has stopped, the tasks' next owners deliver the records again.
            let _ = messages.send(WorkerMessage::Handled(outcomes));
        }
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests;
