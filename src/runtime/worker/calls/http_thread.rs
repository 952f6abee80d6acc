//! A thread that makes HTTP calls for one worker.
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
use std::sync::atomic::{AtomicUsize, Ordering};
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
    /// The calls that [`Calls`] was given, and has neither ended nor cancelled.
    open: Arc<AtomicUsize>,
    /// The calls since the last [`Self::flush`].
    queued: Vec<Execution>,
    /// Dropping the sender stops the thread.
    thread: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

/// Everything that a thread is created from.
#[derive(Clone, Debug)]
pub(super) struct ThreadSetup {
    pub(super) handler: AnyHandler,
    /// The timeout of the handler's calls.
    pub(super) timeout: Duration,
    pub(super) recorder: Recorder,
    pub(super) messages: Sender<WorkerMessage>,
}

#[derive(Debug)]
enum Command {
    Start(Vec<Execution>),
    Cancel(Partition),
}

impl HttpThread {
    pub(super) fn new(setup: ThreadSetup) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (commands, received) = unbounded_channel();
        let open = Arc::default();
        let calls = Calls {
            setup,
            waiting: VecDeque::new(),
            running: FuturesUnordered::new(),
            open: Arc::clone(&open),
        };
        // The budget would end a poll after 128 channel operations, however many calls have ended.
        runtime.spawn(unconstrained(calls.run(received)));
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(Arc::new(runtime)),
            commands,
            open,
            queued: Vec::new(),
            thread: None,
        })
    }

    /// For the other requests of the handler, which share its connections. They start at the latest
    /// with the next [`Self::flush`].
    pub(super) const fn runtime(&self) -> &Handle {
        &self.handle
    }

    /// The calls that are queued or in flight.
    pub(super) fn load(&self) -> usize {
        self.open.load(Ordering::Acquire) + self.queued.len()
    }

    pub(super) fn queue(&mut self, execution: Execution) {
        self.queued.push(execution);
    }

    /// Starts the queued calls.
    pub(super) fn flush(&mut self) {
        if !self.queued.is_empty() {
            let next = Vec::with_capacity(self.queued.len());
            let queued = std::mem::replace(&mut self.queued, next);
            self.open.fetch_add(queued.len(), Ordering::Relaxed);
            self.send(Command::Start(queued));
        }
        // The periodic check tries again, and reports a failure.
        let _ = self.resume_if_needed();
    }

    pub(super) fn cancel(&mut self, partition: Partition) {
        self.queued
            .retain(|execution| execution.delivery.id.partition != partition);
        self.send(Command::Cancel(partition));
    }

    /// Connections, their timers and the other requests are tasks besides that of [`Calls`].
    pub(super) fn is_idle(&self) -> bool {
        self.load() == 0 && self.handle.metrics().num_alive_tasks() == 1
    }

    pub(super) const fn is_running(&self) -> bool {
        self.thread.is_some()
    }

    pub(super) fn resume_if_needed(&mut self) -> io::Result<()> {
        if !self.is_running()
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

    pub(super) fn stop(&mut self) {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            // The panic hook has already reported a panic.
            let _ = thread.join();
        }
    }

    fn send(&self, command: Command) {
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
    setup: ThreadSetup,
    waiting: VecDeque<Execution>,
    running: FuturesUnordered<Call>,
    open: Arc<AtomicUsize>,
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
        }
        let ThreadSetup {
            handler,
            timeout,
            recorder,
            messages,
        } = &self.setup;
        let mut outcomes = Vec::new();
        let now = recorder.clock.mono();
        for execution in self.waiting.drain(..self.waiting.len().min(GROUP)) {
            // The process was frozen since the worker checked that it owns the task.
            if now.since(execution.began) > *timeout {
                outcomes.push(execution.end(not_started(*timeout), recorder));
                continue;
            }
            self.running.push(Call {
                response: handler.handle(execution.delivery.clone()),
                execution: Some(execution),
            });
        }
        while let Poll::Ready(Some((execution, outcome))) = self.running.poll_next_unpin(context) {
            outcomes.extend(execution.map(|execution| execution.end(outcome, recorder)));
        }
        if !outcomes.is_empty() {
            self.open.fetch_sub(outcomes.len(), Ordering::Release);
            // If the worker has stopped, the tasks' next owners deliver the records again.
            let _ = messages.send(WorkerMessage::Handled(outcomes));
        }
        if self.waiting.is_empty() {
            Poll::Pending
        } else {
            Poll::Ready(ControlFlow::Continue(()))
        }
    }

    fn cancel(&mut self, partition: Partition) {
        let stays = |execution: &Execution| execution.delivery.id.partition != partition;
        let before = self.waiting.len() + self.running.len();
        self.waiting.retain(stays);
        let all = std::mem::take(&mut self.running).into_iter();
        self.running = all
            .filter(|call| call.execution.as_ref().is_some_and(stays))
            .collect();
        let cancelled = before - self.waiting.len() - self.running.len();
        self.open.fetch_sub(cancelled, Ordering::Release);
    }
}

fn not_started(timeout: Duration) -> Outcome {
    Outcome::Failed(Failure::new(
        Cause::NotSent,
        format!("the call did not start within {timeout:?}; the process may have been paused"),
    ))
}
