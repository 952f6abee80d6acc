//! A consumer that is created at its first use and kept across retries.
//!
//! A new client needs many round trips before its first response, so a client per attempt would
//! never succeed with distant brokers.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use rdkafka::ClientConfig;

use crate::client::error::ClientError;
use crate::client::lookup::LookupConsumer;
use crate::client::stopwatch::MonotonicTimer;
use redrive_topology::model::Kafka;

/// An unused consumer is closed after this long. It holds up to two connections per broker.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct LazyConsumer {
    consumer: RefCell<Option<Arc<LookupConsumer>>>,
    last_used: Cell<Option<MonotonicTimer>>,
}

impl LazyConsumer {
    /// Returns the consumer. Creates it from `config` if it is not open.
    pub(crate) fn get(
        &self,
        kafka: &Kafka,
        config: impl FnOnce() -> ClientConfig,
    ) -> Result<Arc<LookupConsumer>, ClientError> {
        self.last_used.set(Some(MonotonicTimer::start()));
        let mut slot = self.consumer.borrow_mut();
        let consumer = match &mut *slot {
            Some(consumer) => consumer,
            none => none.insert(Arc::new(LookupConsumer::new(&config(), kafka)?)),
        };
        Ok(Arc::clone(consumer))
    }

    /// Serves the log events of an open consumer, or closes it if it is idle.
    pub(crate) fn serve(&self) {
        self.close_if_unused(IDLE_TIMEOUT);
        if let Some(consumer) = &*self.consumer.borrow() {
            consumer.serve();
        }
    }

    pub(crate) fn close_if_unused(&self, time: Duration) {
        if self
            .last_used
            .get()
            .is_some_and(|used| used.elapsed() >= time)
        {
            self.close();
        }
    }

    pub(crate) fn close(&self) {
        self.consumer.take();
    }
}
