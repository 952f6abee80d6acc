//! Reads and publishes the history on the heartbeat topic.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use super::Histories;
use super::refill::refill;
use crate::client::Clocks;
use crate::lock::locked;
use redrive_core::time::Monotonic;
use redrive_kafka::operator::heartbeat::HeartbeatProducer;
use redrive_kafka::reader::scan::Scan;
use redrive_topology::model::Topology;

/// The time between the starts of two attempts to refill. It exceeds the longest attempt.
const REFILL_INTERVAL: Duration = Duration::from_secs(120);

pub(in crate::lag) struct Exchange {
    histories: Histories,
    topology: Topology,
    /// Not a strong reference, because a thread may outlive the flush at shutdown.
    producer: Weak<HeartbeatProducer>,
    clocks: Clocks,
    scan: Scan,
    refill_at: Mutex<Monotonic>,
    /// An earlier publication would replace the stored history with an almost empty one.
    is_refilled: AtomicBool,
}

impl Exchange {
    /// Without a `producer`, it only reads.
    pub(in crate::lag) fn new(
        histories: Histories,
        topology: &Topology,
        producer: Option<&Arc<HeartbeatProducer>>,
        clocks: Clocks,
    ) -> Arc<Self> {
        Arc::new(Self {
            histories,
            topology: topology.clone(),
            producer: producer.map_or_else(Weak::new, Arc::downgrade),
            refill_at: Mutex::new(clocks().mono),
            clocks,
            scan: Scan::default(),
            is_refilled: AtomicBool::new(false),
        })
    }

    /// Publishes the histories that are due, or starts the refill on its own thread. Does not block.
    pub(in crate::lag) fn advance(self: &Arc<Self>, now: Monotonic) {
        if self.is_refilled.load(Ordering::Relaxed) {
            return self.publish(Some(now));
        }
        let mut refill_at = locked(&self.refill_at);
        if now >= *refill_at {
            *refill_at = now.plus(REFILL_INTERVAL);
            let this = Arc::clone(self);
            // The lag report shows a heartbeat topic that cannot be read.
            drop(
                thread::Builder::new()
                    .name("history".to_owned())
                    .spawn(move || {
                        if refill(&this.histories, &this.topology, &this.scan, now).is_ok() {
                            this.is_refilled.store(true, Ordering::Relaxed);
                        }
                    }),
            );
        }
    }

    /// Ends a refill, or publishes every history.
    pub(in crate::lag) fn close(&self) {
        self.scan.cancel();
        if self.is_refilled.load(Ordering::Relaxed) {
            self.publish(None);
        }
    }

    fn publish(&self, now: Option<Monotonic>) {
        if let Some(producer) = self.producer.upgrade() {
            for (key, value) in self.histories.take_due(now) {
                // The workers report that this topic cannot be written.
                let _ = producer.publish(&key, Some(&value), (self.clocks)().wall);
            }
        }
    }
}
