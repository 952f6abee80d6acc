//! The channel through which other threads send messages to a worker.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};

use crate::runtime::worker::growth::GrowthEvent;
use redrive_core::config::limits::{Limits, PartitionCounts};
use redrive_core::config::tenant::TenantLimits;
use redrive_core::failure::outcome::{Outcome, VerifyResult};
use redrive_core::record::envelope::DeliveryId;
use redrive_core::retry::job::JobStatus;
use redrive_core::worker::batch::BatchResult;
use redrive_kafka::consumer::reader::{LaneId, Wake};
use redrive_kafka::restore::restorer::BackgroundResult;
use redrive_kafka::transaction::TransactorEvent;

#[derive(Debug)]
pub(crate) enum WorkerMessage {
    /// A consumer needs polling; see [`Wakes`].
    Wake,
    /// Asynchronous handler calls have finished.
    Handled(Vec<(DeliveryId, Outcome)>),
    BatchEnded(BatchResult),
    Verified(DeliveryId, VerifyResult),
    JobAnswered(DeliveryId, JobStatus),
    Transactor(TransactorEvent),
    /// A result from a background reader.
    Background(BackgroundResult),
    Growth(GrowthEvent),
    /// New limits and partition counts.
    LimitsChanged(Box<Limits>, PartitionCounts),
    TenantLimitsChanged(Arc<TenantLimits>),
    /// The schema registry has responded.
    Schemas,
    /// Shutdown was requested.
    Drain,
}

/// Coalesces consumer wake-ups, so that at most one message is pending.
///
/// 1. A consumer thread adds its lane, then sends a message unless one is pending.
/// 2. The worker receives the message, clears the pending flag, then takes the lanes.
///
/// A lane added after step 2 finds the flag clear and sends a new message.
#[derive(Debug)]
pub(crate) struct Wakes {
    is_pending: AtomicBool,
    consumer: AtomicBool,
    lanes: Mutex<BTreeSet<LaneId>>,
    messages: Sender<WorkerMessage>,
}

impl Wakes {
    pub(crate) fn new(messages: Sender<WorkerMessage>) -> Arc<Self> {
        let is_pending = AtomicBool::new(false);
        let consumer = AtomicBool::new(false);
        Arc::new(Self {
            is_pending,
            consumer,
            lanes: Mutex::new(BTreeSet::new()),
            messages,
        })
    }

    /// Takes the lanes woken since the last call. Call this on [`WorkerMessage::Wake`].
    pub(crate) fn take_lanes(&self) -> BTreeSet<LaneId> {
        self.is_pending.store(false, Ordering::SeqCst);
        std::mem::take(&mut *self.lanes.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whether a consumer itself, rather than a lane, was woken since the last call.
    pub(crate) fn take_consumer(&self) -> bool {
        self.consumer.swap(false, Ordering::SeqCst)
    }

    fn send(&self) {
        if !self.is_pending.swap(true, Ordering::SeqCst) {
            // Fails only if the worker has stopped.
            let _ = self.messages.send(WorkerMessage::Wake);
        }
    }
}

impl Wake for Wakes {
    fn lane(&self, lane: LaneId) {
        self.lanes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(lane);
        self.send();
    }

    fn consumer(&self) {
        self.consumer.store(true, Ordering::SeqCst);
        self.send();
    }
}

/// The receiving end, owned by the worker's thread.
///
/// This is the standard library's channel because crossbeam's yields the CPU four times before it
/// reports that it is empty, even with a zero timeout. A worker checks between batches, and would
/// lose four time slices each time on a busy machine.
pub(crate) type Mailbox = Receiver<WorkerMessage>;

/// Needs no bound: there is at most one message per running call, and one of each other kind.
#[derive(Debug)]
pub(crate) struct Channel {
    pub(crate) messages: Sender<WorkerMessage>,
    pub(crate) inbox: Mailbox,
}

impl Channel {
    pub(crate) fn new() -> Self {
        let (messages, inbox) = channel();
        Self { messages, inbox }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_core::record::position::{Lane, Partition};

    const LANE: LaneId = LaneId {
        partition: Partition(1),
        lane: Lane::Source,
    };
    const OTHER: LaneId = LaneId {
        partition: Partition(2),
        lane: Lane::Source,
    };

    #[test]
    fn wakes_are_coalesced_into_one_message() {
        let (messages, inbox) = channel();
        let wakes = Wakes::new(messages);
        wakes.lane(LANE);
        wakes.lane(OTHER);
        wakes.consumer();
        assert!(matches!(inbox.try_recv(), Ok(WorkerMessage::Wake)));
        assert!(inbox.try_recv().is_err());
        assert_eq!(wakes.take_lanes(), BTreeSet::from([LANE, OTHER]));
        assert!(wakes.take_consumer());
        assert!(!wakes.take_consumer());
    }

    #[test]
    fn a_wake_after_the_message_was_taken_sends_another() {
        let (messages, inbox) = channel();
        let wakes = Wakes::new(messages);
        wakes.lane(LANE);
        assert!(matches!(inbox.try_recv(), Ok(WorkerMessage::Wake)));
        wakes.take_lanes();
        wakes.lane(LANE);
        assert!(matches!(inbox.try_recv(), Ok(WorkerMessage::Wake)));
        assert_eq!(wakes.take_lanes(), BTreeSet::from([LANE]));
    }
}
