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

/// Polls a producer until this is dropped.
pub(super) struct PollThread {
    stop: Arc<AtomicBool>,
    /// Locked while a callback runs.
    serving: Arc<Mutex<()>>,
    thread: Option<JoinHandle<()>>,
}

impl PollThread {
    pub(super) fn start<C: ProducerContext + 'static>(
        producer: Arc<BaseProducer<C>>,
    ) -> io::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let serving = Arc::new(Mutex::new(()));
        let shared = Arc::clone(&serving);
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
        Ok(Self {
            stop,
            serving,
            thread: Some(thread),
        })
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
        self.stop.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // The panic hook has already reported a panic.
            let _ = thread.join();
        }
    }
}
