//! Spreads the HTTP calls of one worker over the cores.
//!
//! The threads share the worker's handler, so they add neither calls nor connections.

use std::io;
use std::iter;
use std::num::NonZeroUsize;

use tokio::runtime::Handle;

use super::execution::Execution;
use super::http_thread::{HttpThread, ThreadSetup};
use redrive_core::record::position::Partition;

/// A call takes about 2.5 times the CPU time that the worker's own thread needs for its record. More
/// threads would wait for that one.
const MAX_THREADS: usize = 3;

/// A thread with this many calls shares further ones. It works on fewer in larger groups, which costs less.
const SHARES_FROM: usize = 32;

/// Dropping it cancels all calls.
#[derive(Debug)]
pub(super) struct HttpThreads {
    first: HttpThread,
    /// Added when the others are busy.
    further: Vec<HttpThread>,
    most: usize,
    setup: ThreadSetup,
}

impl HttpThreads {
    /// The worker's own thread and the Kafka clients keep one of the `cores`.
    pub(super) fn new(setup: ThreadSetup, cores: NonZeroUsize) -> io::Result<Self> {
        Ok(Self {
            first: HttpThread::new(setup.clone())?,
            further: Vec::new(),
            most: (cores.get() - 1).clamp(1, MAX_THREADS),
            setup,
        })
    }

    /// See [`HttpThread::runtime`].
    pub(super) const fn runtime(&self) -> &Handle {
        self.first.runtime()
    }

    /// Gives a call to the first thread that has few, or else to the one with the fewest.
    pub(super) fn queue(&mut self, execution: Execution) {
        if self.further.len() + 1 < self.most
            && self.all().all(|thread| thread.load() >= SHARES_FROM)
        {
            // Without further open files, the existing threads make the calls.
            self.further.extend(HttpThread::new(self.setup.clone()));
        }
        let rank = |thread: &&mut HttpThread| thread.load().max(SHARES_FROM - 1);
        if let Some(thread) = self.all().min_by_key(rank) {
            thread.queue(execution);
        }
    }

    /// Starts the queued calls.
    pub(super) fn flush(&mut self) {
        self.all().for_each(HttpThread::flush);
    }

    pub(super) fn cancel(&mut self, partition: Partition) {
        self.all().for_each(|thread| thread.cancel(partition));
    }

    /// Stops the threads if none has anything to do. Must be called periodically.
    ///
    /// The threads stop together, because a call can use the connection and the timer of another thread.
    pub(super) fn rest_if_idle(&mut self) {
        if self.all().all(|thread| thread.is_idle()) {
            self.all().for_each(HttpThread::stop);
        }
        if let Err(error) = self.all().try_for_each(HttpThread::resume_if_needed) {
            tracing::warn!(%error, "cannot start a thread for HTTP calls: its calls wait");
        }
    }

    fn all(&mut self) -> impl Iterator<Item = &mut HttpThread> {
        iter::once(&mut self.first).chain(&mut self.further)
    }
}

impl Drop for HttpThreads {
    fn drop(&mut self) {
        // No runtime may end while a call on another thread can poll its timer.
        self.all().for_each(HttpThread::stop);
    }
}

#[cfg(test)]
mod tests;
