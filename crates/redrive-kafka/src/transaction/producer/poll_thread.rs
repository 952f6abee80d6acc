//! The thread that runs a producer's callbacks.
//!
//! It wakes only for an event. rdkafka's `ThreadedProducer` wakes every 100 ms, takes that long to
//! drop, and panics if it cannot start its thread.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rdkafka::producer::{BaseProducer, Producer as _, ProducerContext};

use crate::client::raw::main_queue::{self, MainQueue};

/// Polls a producer until this is stopped or dropped.
#[derive(Default)]
pub(super) struct PollThread {
    stop: Arc<AtomicBool>,
    /// Locked while a callback runs.
    serving: Arc<Mutex<()>>,
    thread: Option<JoinHandle<()>>,
}

impl PollThread {
    /// Does nothing while the thread runs.
    pub(super) fn start<C: ProducerContext + 'static>(
        &mut self,
        producer: &Arc<BaseProducer<C>>,
    ) -> io::Result<()> {
        if self.thread.is_some() {
            return Ok(());
        }
        // A connection that broke meanwhile must not count against the next transaction.
        self.catch_up(producer);
        self.stop.store(false, Ordering::Release);
        let stopped = Arc::clone(&self.stop);
        let shared = Arc::clone(&self.serving);
        let producer = Arc::clone(producer);
        let poll = move || {
            let queue = MainQueue::watch(producer.client());
            while !stopped.load(Ordering::Acquire) {
                if queue.is_empty() {
                    thread::park();
                } else {
                    let _serving = shared.lock().unwrap_or_else(PoisonError::into_inner);
                    producer.poll(Duration::ZERO);
                }
            }
        };
        let thread = thread::Builder::new()
            .name("producer-poll".to_owned())
            .spawn(poll)?;
        self.thread = Some(thread);
        Ok(())
    }

    pub(super) fn stop(&mut self) {
        self.stop.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // The panic hook has already reported a panic.
            let _ = thread.join();
        }
    }

    /// Returns once the callbacks of all events so far have run.
    pub(super) fn catch_up<C: ProducerContext>(&self, producer: &BaseProducer<C>) {
        let _serving = self.serving.lock().unwrap_or_else(PoisonError::into_inner);
        while !main_queue::is_served(producer.client()) {
            producer.poll(Duration::ZERO);
        }
    }
}

impl Drop for PollThread {
    fn drop(&mut self) {
        self.stop();
    }
}
