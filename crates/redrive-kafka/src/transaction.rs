//! The transactor: a background loop that executes one worker's transactions in sequence.
//!
//! Under load it alternates between two transactional producers, which hides the wait for the
//! previous transaction's markers. The engine decides what a transaction contains and how to react
//! to its result. Both ids are initialised first, so that a predecessor's open transactions end
//! before anything is read.

use std::cell::Cell;
use std::fmt;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError};

use crate::client::background::{BackgroundThread, CancelFlag};
use crate::client::cause::explain_authentication;
use crate::client::config::SettingsError;
use crate::consumer::epochs::Epochs;
use crate::consumer::group::{GroupMetadata, LatestMetadata};
use crate::transaction::stored_topology::StoredTopology;
use redrive_core::record::position::{Epoch, Offset, Partition, TopicName};
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::last_commit::CommitHistory;
use redrive_core::worker::event::{Target, Transaction, TransactionId, TransactionResult};
use redrive_core::worker::histories::Histories;
use redrive_telemetry::Telemetry;
use redrive_topology::model::{Kafka, Pipeline};

/// Backoff between attempts to resolve an unknown outcome.
const PAUSE: Duration = Duration::from_secs(1);
/// After this long without a job, the transactor gives up its thread. It then checks at this interval
/// whether a producer can close.
const IDLE: Duration = Duration::from_secs(2);

mod compression;
mod coordinator;
pub(crate) mod doubt;
mod execute;
mod fault;
mod load;
pub(crate) mod markers;
mod marks;
mod overlap;
pub(crate) mod producer;
mod producer_pair;
mod read_back;
mod send_order;
pub mod stored_topology;

pub use coordinator::CoordinatorOutage;
use coordinator::CoordinatorStatus;
use overlap::Overlap;
pub use producer_pair::RetryDecision;
use producer_pair::{ProducerPair, ReinitError};
use read_back::InDoubt;

/// The settings of a transactor.
#[derive(Clone, Debug)]
pub struct TransactorSettings {
    pub kafka: Kafka,
    pub pipeline: Arc<Pipeline>,
    /// The audit topic.
    pub audit: TopicName,
    /// The transactional id prefix, `<app>.<pipeline>.<instance>.<thread>`. The producer's slot is
    /// appended.
    pub transactional_id: String,
    /// The smallest `max.message.bytes` of the topics written. It caps the batch size, since the
    /// broker limits batches, not records.
    pub batch_bytes: usize,
    pub topology: StoredTopology,
}

impl TransactorSettings {
    fn topic(&self, target: Target) -> Option<&TopicName> {
        let pipeline = &self.pipeline;
        match target {
            Target::Output | Target::Named(_) => pipeline.policy.outputs.topic_of(target),
            Target::StaleOutput => pipeline.policy.order.stale_output(),
            Target::Tier(tier) => pipeline
                .tiers
                .get(tier.index())
                .map(|tier| &tier.topic.name),
            Target::Replay => Some(&pipeline.replay.name),
            Target::DeadLetter => Some(&pipeline.dead_letter.name),
            Target::State => Some(&pipeline.state.name),
            Target::Cases => Some(&pipeline.cases.name),
            Target::Audit => Some(&self.audit),
        }
    }
}

/// A message from the transactor to the worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactorEvent {
    /// Precedes the result of [`Transactor::transact`] if the transaction stores held records. It is
    /// sent again if a repair may have moved them.
    Stored {
        transaction: TransactionId,
        /// The index and offset of each such write.
        offsets: Vec<(usize, Offset)>,
    },
    /// The result of [`Transactor::transact`].
    Transacted {
        transaction: TransactionId,
        result: TransactionResult,
    },
    /// An attempt of [`Transactor::read_back`] failed and will be retried.
    NotYet { transaction: TransactionId },
    /// The result of [`Transactor::read_back`].
    ReadBack {
        transaction: TransactionId,
        /// The currently committed mark of each task in the transaction.
        marks: Vec<(Partition, Option<CommitMark>)>,
    },
    /// The transactor has failed permanently, and the process must exit.
    Fatal { detail: String },
}

/// A transactor cannot be started.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactorError {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// Authentication failed.
    #[error("authentication failed: {}", explain_authentication(detail))]
    Authentication { detail: String },
    /// The transactional id may not be used as configured.
    #[error(
        "the transactional id `{id}` cannot be used: {detail}\nhint: it needs WRITE and DESCRIBE on transactional ids"
    )]
    Refused { id: String, detail: String },
    /// No broker answered in time.
    #[error(
        "cannot initialise the producer `{id}` within {seconds} s: {detail}\nhint: are the brokers of `bootstrap` up and reachable?"
    )]
    Unreachable {
        id: String,
        seconds: u64,
        detail: String,
    },
    /// A thread could not be spawned.
    #[error("cannot spawn a thread for the transactor: {detail}")]
    Thread { detail: String },
}

/// The handle of a running transactor. Dropping it finishes the queued jobs and stops, and abandons a
/// failing read-back or a hung call.
pub struct Transactor {
    thread: BackgroundThread<TransactorJob>,
    coordinator: CoordinatorStatus,
    group: LatestMetadata,
}

enum TransactorJob {
    Restore(Partition, Epoch, CommitHistory),
    Transact(Box<Transaction>, GroupMetadata),
    ReadBack(TransactionId, Vec<Partition>),
}

impl Transactor {
    /// Initialises both producers, which fences this worker's predecessor, and starts the thread.
    /// Blocks until the brokers respond or `waits` gives up. `waits` is called twice a second with
    /// the latest error.
    pub fn start(
        settings: TransactorSettings,
        epochs: Arc<Epochs>,
        telemetry: Arc<Telemetry>,
        waits: &mut dyn FnMut(&str) -> RetryDecision,
        answer: impl Fn(TransactorEvent) + Send + 'static,
    ) -> Result<Self, TransactorError> {
        let settings = Arc::new(settings);
        let slots = ProducerPair::start(Arc::clone(&settings), Arc::clone(&telemetry), waits)?;
        let group = LatestMetadata::default();
        let coordinator = slots.coordinator().clone();
        let ending = CancelFlag::default();
        let mut work = TransactorLoop {
            settings,
            slots,
            epochs,
            overlap: Overlap::default(),
            histories: Histories::default(),
            omits_histories: Cell::new(false),
            in_doubt: None,
            group: group.clone(),
            telemetry,
            ending: ending.clone(),
        };
        BackgroundThread::pooled("transactor".to_owned(), ending, move |jobs| {
            work.run(jobs, &answer)
        })
        .map(|thread| Self {
            thread,
            coordinator,
            group,
        })
        .map_err(|error| TransactorError::Thread {
            detail: error.to_string(),
        })
    }

    /// Sets the history that the commits of a task continue.
    pub fn restore(&self, task: Partition, epoch: Epoch, history: CommitHistory) {
        self.thread
            .order(TransactorJob::Restore(task, epoch, history));
    }

    /// Queues a transaction, with the group metadata captured when it was built. The result is
    /// [`TransactorEvent::Transacted`].
    pub fn transact(&self, transaction: Box<Transaction>, group: GroupMetadata) {
        self.thread
            .order(TransactorJob::Transact(transaction, group));
    }

    /// Resolves [`TransactionResult::Unknown`]: recreates the producer, completes the transaction if
    /// it is torn, and fetches the committed marks. Retries until it succeeds. The result is
    /// [`TransactorEvent::ReadBack`].
    pub fn read_back(&self, transaction: TransactionId, partitions: Vec<Partition>) {
        self.thread
            .order(TransactorJob::ReadBack(transaction, partitions));
    }

    /// Sets the membership under which the next attempt of a read-back may commit offsets.
    pub fn set_group(&self, group: Option<GroupMetadata>) {
        self.group.replace(group);
    }

    /// Returns the current outage of the transaction coordinator. During one, the transactor keeps
    /// trying to reach it, even without transactions.
    pub fn coordinator_outage(&self) -> Option<CoordinatorOutage> {
        self.coordinator.outage()
    }
}

impl fmt::Debug for Transactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transactor").finish_non_exhaustive()
    }
}

/// The state of the transactor thread.
struct TransactorLoop {
    settings: Arc<TransactorSettings>,
    slots: ProducerPair,
    epochs: Arc<Epochs>,
    overlap: Overlap,
    histories: Histories,
    /// Whether the broker has refused offset metadata as too large.
    omits_histories: Cell<bool>,
    /// The last transaction, from an unknown result until its read-back.
    in_doubt: Option<InDoubt>,
    group: LatestMetadata,
    telemetry: Arc<Telemetry>,
    ending: CancelFlag,
}

impl TransactorLoop {
    /// Runs until it is idle. Returns the time until its next turn, or `None` once it has ended.
    fn run(
        &mut self,
        inbox: &Receiver<TransactorJob>,
        answer: &dyn Fn(TransactorEvent),
    ) -> Option<Duration> {
        let mut wait = Duration::ZERO;
        loop {
            let mut job = match inbox.recv_timeout(wait) {
                Ok(job) => job,
                Err(RecvTimeoutError::Timeout) => {
                    self.slots.poll();
                    self.slots.close_if_idle();
                    return Some(IDLE);
                }
                Err(RecvTimeoutError::Disconnected) => return None,
            };
            wait = IDLE;
            // Borrowed, so that the records are freed after the result is sent, while the worker
            // builds the next transaction.
            let answered = match job {
                TransactorJob::Restore(task, epoch, history) => {
                    self.histories.restore(task, epoch, history);
                    Ok(None)
                }
                TransactorJob::Transact(ref mut transaction, ref group) => {
                    self.histories.add_entries(transaction);
                    self.execute(transaction, group, answer).map(|result| {
                        Some(TransactorEvent::Transacted {
                            transaction: transaction.id,
                            result,
                        })
                    })
                }
                TransactorJob::ReadBack(transaction, partitions) => {
                    match self.read_back(transaction, &partitions, answer) {
                        Ok(Some(marks)) => {
                            Ok(Some(TransactorEvent::ReadBack { transaction, marks }))
                        }
                        Ok(None) => return None,
                        Err(fatal) => Err(fatal),
                    }
                }
            };
            if let Err(Fatal(detail)) = answered
                .map(|event| event.into_iter().for_each(answer))
                .and_then(|()| self.await_coordinator(inbox))
            {
                answer(TransactorEvent::Fatal { detail });
                return None;
            }
        }
    }

    /// Recreates the producers until the coordinator responds, a job arrives or shutdown begins.
    fn await_coordinator(&mut self, inbox: &Receiver<TransactorJob>) -> Result<(), Fatal> {
        while self.slots.coordinator().outage().is_some()
            && inbox.is_empty()
            && !self.ending.is_cancelled()
        {
            match self.slots.reinit(&self.ending) {
                Ok(()) => break,
                Err(ReinitError::Again(_)) => thread::sleep(PAUSE),
                Err(ReinitError::Never(detail)) => return Err(Fatal(detail)),
            }
        }
        Ok(())
    }
}

/// A permanent failure of the transactor.
struct Fatal(String);

#[cfg(test)]
mod injected;
#[cfg(test)]
#[cfg(feature = "broker-tests")]
mod tests;
