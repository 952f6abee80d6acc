//! The thread that makes all HTTP calls of one worker.
//!
//! A request, its connection and its response stay on this thread, and calls and outcomes cross in
//! groups. On a runtime with several threads, wake-ups and cache misses cost more than the calls.
//!
//! The thread runs only while there are calls or connections. Its runtime lasts, and has nothing to poll
//! in between.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::task::{Context, Poll, ready};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::task::coop::unconstrained;

use super::execution::{Execution, Recorder};
use crate::runtime::panic::AbortOnPanic;
use crate::runtime::worker::mailbox::WorkerMessage;
use redrive_core::failure::outcome::{Cause, Failure, Outcome};
use redrive_core::record::position::Partition;
use redrive_handler::AnyHandler;

/// The most calls that start before the sockets are checked again. If all calls went round as one
/// group, this thread and the worker's would wait for each other.
const GROUP: usize = 16;

/// Dropping it cancels everything that runs on it.
#[derive(Debug)]
pub(super) struct HttpThread {
    handle: Handle,
    /// `None` only during the drop.
    runtime: Option<Arc<Runtime>>,
    commands: UnboundedSender<Command>,
    sent: u64,
    /// How many commands [`Calls`] had received when it last had no call.
    finished: Arc<AtomicU64>,
    /// The calls since the last [`Self::flush`].
    queued: Vec<Execution>,
    /// Dropping the sender stops the thread.
    thread: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

#[derive(Debug)]
enum Command {
    Start(Vec<Execution>),
    Cancel(Partition),
}

impl HttpThread {
    /// `timeout` is that of the handler's calls.
    pub(super) fn new(
        handler: AnyHandler,
        timeout: Duration,
        recorder: Recorder,
        messages: Sender<WorkerMessage>,
    ) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (commands, received) = unbounded_channel();
        let finished = Arc::default();
        let calls = Calls {
            handler,
            timeout,
            recorder,
            messages,
            waiting: VecDeque::new(),
            running: FuturesUnordered::new(),
            received: 0,
            finished: Arc::clone(&finished),
        };
        // The budget would end a poll after 128 channel operations, however many calls have ended.
        runtime.spawn(unconstrained(calls.run(received)));
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(Arc::new(runtime)),
            commands,
            sent: 0,
            finished,
            queued: Vec::new(),
            thread: None,
        })
    }

    /// For the other requests of the handler, which share its connections. They start at the latest
    /// with the next [`Self::flush`].
    pub(super) const fn runtime(&self) -> &Handle {
        &self.handle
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
        // `rest_if_idle` tries again, and reports a failure.
        let _ = self.resume_if_needed();
    }

    pub(super) fn cancel(&mut self, partition: Partition) {
        self.queued
            .retain(|execution| execution.delivery.id.partition != partition);
        self.send(Command::Cancel(partition));
    }

    /// Stops the thread if it has nothing to do. Must be called periodically.
    pub(super) fn rest_if_idle(&mut self) {
        if self.is_idle() {
            self.stop();
        }
        if let Err(error) = self.resume_if_needed() {
            tracing::warn!(%error, "cannot start the thread for HTTP calls: the calls wait");
        }
    }

    /// Connections, their timers and the other requests are tasks besides that of [`Calls`].
    fn is_idle(&self) -> bool {
        self.finished.load(Ordering::Acquire) == self.sent
            && self.handle.metrics().num_alive_tasks() == 1
    }

    fn resume_if_needed(&mut self) -> io::Result<()> {
        if self.thread.is_none()
            && !self.is_idle()
            && let Some(runtime) = self.runtime.clone()
        {
            let (stop, stopped) = oneshot::channel();
            let thread = thread::Builder::new().name("http-calls".to_owned());
            let thread = thread.spawn(move || {
                let _ = runtime.block_on(stopped);
            })?;
            self.thread = Some((stop, thread));
        }
        Ok(())
    }

    fn stop(&mut self) {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            // The panic hook has already reported a panic.
            let _ = thread.join();
        }
    }

    fn send(&mut self, command: Command) {
        self.sent += 1;
        // The receiver lives as long as the runtime.
        let _ = self.commands.send(command);
    }
}

impl Drop for HttpThread {
    fn drop(&mut self) {
        self.stop();
        if let Some(runtime) = self.runtime.take().and_then(Arc::into_inner) {
            // A DNS lookup cannot be cancelled.
            runtime.shutdown_background();
        }
    }
}

/// A call in flight.
struct Call {
    /// `None` once it has ended.
    execution: Option<Execution>,
    response: BoxFuture<'static, Outcome>,
}

impl Future for Call {
    type Output = (Option<Execution>, Outcome);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = ready!(self.response.as_mut().poll(context));
        Poll::Ready((self.execution.take(), outcome))
    }
}

/// The task that polls all calls. It is scheduled after the connections that became readable
/// together, so it finds their responses together.
struct Calls {
    handler: AnyHandler,
    timeout: Duration,
    recorder: Recorder,
    messages: Sender<WorkerMessage>,
    waiting: VecDeque<Execution>,
    running: FuturesUnordered<Call>,
    received: u64,
    finished: Arc<AtomicU64>,
}

impl Calls {
    async fn run(mut self, mut commands: UnboundedReceiver<Command>) {
        let _abort = AbortOnPanic;
        while poll_fn(|context| self.poll_group(&mut commands, context))
            .await
            .is_continue()
        {
            tokio::task::yield_now().await;
        }
    }

    /// Starts a group of calls and reports those that have ended. Ready if more calls wait.
    fn poll_group(
        &mut self,
        commands: &mut UnboundedReceiver<Command>,
        context: &mut Context<'_>,
    ) -> Poll<ControlFlow<()>> {
        while let Poll::Ready(command) = commands.poll_recv(context) {
            match command {
                Some(Command::Start(executions)) => self.waiting.extend(executions),
                Some(Command::Cancel(partition)) => self.cancel(partition),
                None => return Poll::Ready(ControlFlow::Break(())),
            }
            self.received += 1;
        }
        let mut outcomes = Vec::new();
        let now = self.recorder.clock.mono();
        for execution in self.waiting.drain(..self.waiting.len().min(GROUP)) {
            // The process was frozen since the worker checked that it owns the task.
            if now.since(execution.began) > self.timeout {
                outcomes.push(execution.end(not_started(self.timeout), &self.recorder));
                continue;
            }
            self.running.push(Call {
                response: self.handler.handle(execution.delivery.clone()),
                execution: Some(execution),
            });
        }
        while let Poll::Ready(Some((execution, outcome))) = self.running.poll_next_unpin(context) {
            outcomes.extend(execution.map(|execution| execution.end(outcome, &self.recorder)));
        }
        if self.waiting.is_empty() && self.running.is_empty() {
            self.finished.store(self.received, Ordering::Release);
        }
        if !outcomes.is_empty() {
            // If the worker has stopped, the tasks' next owners deliver the records again.
            let _ = self.messages.send(WorkerMessage::Handled(outcomes));
        }
        if self.waiting.is_empty() {
            Poll::Pending
        } else {
            Poll::Ready(ControlFlow::Continue(()))
        }
    }

    fn cancel(&mut self, partition: Partition) {
        let stays = |execution: &Execution| execution.delivery.id.partition != partition;
        self.waiting.retain(stays);
        let all = std::mem::take(&mut self.running).into_iter();
        self.running = all
            .filter(|call| call.execution.as_ref().is_some_and(stays))
            .collect();
    }
}

fn not_started(timeout: Duration) -> Outcome {
    Outcome::Failed(Failure::new(
        Cause::NotSent,
        format!("the call did not start within {timeout:?}; the process may have been paused"),
    ))
}

#[cfg(test)]
mod tests;
