//! Everything that reaches a worker's thread from others, through one channel.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};

use redrive_core::envelope::DeliveryId;
use redrive_core::limits::{Limits, PartitionCounts};
use redrive_core::outcome::{Outcome, VerifyResult};
use redrive_kafka::consumer::reader::{LaneId, Wake};
use redrive_kafka::restore::restorer::Found;
use redrive_kafka::transaction::Answer;

/// What another thread tells a worker.
#[derive(Debug)]
pub(crate) enum Note {
    /// Consumers have something; see [`Wakes`].
    Wake,
    /// Executions that were not ready at once have ended.
    Handled(Vec<(DeliveryId, Outcome)>),
    /// A verification has ended.
    Verified(DeliveryId, VerifyResult),
    /// From the transactor.
    Transactor(Answer),
    /// From the lookup.
    Looked(Found),
    /// These limits hold from now on, over so many partitions.
    Allotted(Box<Limits>, PartitionCounts),
    /// The schema registry has answered.
    Schemas,
    /// The process is to end.
    Drain,
}

/// Wakes of a worker's consumers, brought together: however many there are, one note is under way.
///
/// 1. a consumer's thread adds its lane, then sends a note if none is under way;
/// 2. the worker takes the note, says that none is under way, then takes the lanes.
///
/// So a lane that is added behind 2 finds none under way and sends the next.
#[derive(Debug)]
pub(crate) struct Wakes {
    under_way: AtomicBool,
    consumer: AtomicBool,
    lanes: Mutex<BTreeSet<LaneId>>,
    notes: Sender<Note>,
}

impl Wakes {
    /// Wakes that go to `notes`.
    pub(crate) fn new(notes: Sender<Note>) -> Arc<Self> {
        let (under_way, consumer) = (AtomicBool::new(false), AtomicBool::new(false));
        Arc::new(Self {
            under_way,
            consumer,
            lanes: Mutex::new(BTreeSet::new()),
            notes,
        })
    }

    /// Takes the lanes that woke since the last call; to be called when [`Note::Wake`] was received.
    pub(crate) fn take_lanes(&self) -> BTreeSet<LaneId> {
        self.under_way.store(false, Ordering::SeqCst);
        std::mem::take(&mut *self.lanes.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whether a consumer woke, apart from its lanes, since the last call.
    pub(crate) fn take_consumer(&self) -> bool {
        self.consumer.swap(false, Ordering::SeqCst)
    }

    fn send(&self) {
        if !self.under_way.swap(true, Ordering::SeqCst) {
            // A worker that is gone needs no waking.
            let _ = self.notes.send(Note::Wake);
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
/// The standard library's: crossbeam's yields the core four times before it says that nothing is there, even to whoever does not
/// wait. A worker asks between its batches, and on a busy machine would lose four time slices for each.
pub(crate) type Inbox = Receiver<Note>;

/// Both ends. Notes are as many as handlers run, and one each of the others: the channel needs no bound of its own.
#[derive(Debug)]
pub(crate) struct Channel {
    /// For those who tell.
    pub(crate) notes: Sender<Note>,
    /// For the worker.
    pub(crate) inbox: Inbox,
}

impl Channel {
    /// An empty channel.
    pub(crate) fn new() -> Self {
        let (notes, inbox) = channel();
        Self { notes, inbox }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_core::position::{Lane, Partition};

    const LANE: LaneId = LaneId {
        partition: Partition(1),
        lane: Lane::Source,
    };
    const OTHER: LaneId = LaneId {
        partition: Partition(2),
        lane: Lane::Source,
    };

    #[test]
    fn many_wakes_are_one_note() {
        let (notes, inbox) = channel();
        let wakes = Wakes::new(notes);
        wakes.lane(LANE);
        wakes.lane(OTHER);
        wakes.consumer();
        assert!(matches!(inbox.try_recv(), Ok(Note::Wake)));
        assert!(inbox.try_recv().is_err());
        assert_eq!(wakes.take_lanes(), BTreeSet::from([LANE, OTHER]));
        assert!(wakes.take_consumer());
        assert!(!wakes.take_consumer());
    }

    #[test]
    fn a_wake_after_the_note_was_taken_sends_the_next() {
        let (notes, inbox) = channel();
        let wakes = Wakes::new(notes);
        wakes.lane(LANE);
        assert!(matches!(inbox.try_recv(), Ok(Note::Wake)));
        wakes.take_lanes();
        wakes.lane(LANE);
        assert!(matches!(inbox.try_recv(), Ok(Note::Wake)));
        assert_eq!(wakes.take_lanes(), BTreeSet::from([LANE]));
    }
}
