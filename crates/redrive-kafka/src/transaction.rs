//! The transactor: a thread that carries out the transactions of one worker, whole and one after another.
//!
//! Owns the worker's two transactional producers and takes them in turn, which hides the time that one of them waits for
//! the markers of its last transaction. Decides nothing: what a transaction holds is the core's, and so is what follows
//! from its result. Producers are initialised before the first transaction, so that what this worker's past left open
//! is ended before anything is read.

use std::fmt;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crossbeam_channel::Receiver;

use crate::client::background::{Ending, SideThread};
use crate::client::config::SettingsError;
use crate::consumer::epochs::Epochs;
use crate::consumer::group::GroupMetadata;
use redrive_core::event::{Transaction, TransactionId, TransactionResult};
use redrive_core::position::{CommitMark, Offset, Partition, TopicName};
use redrive_telemetry::Telemetry;
use redrive_topology::model::{Kafka, Pipeline};

/// Between two tries to learn an outcome, of which the first failed at once.
const PAUSE: Duration = Duration::from_secs(1);

mod execute;
mod fault;
mod marks;
pub(crate) mod producer;
mod producer_pair;

use marks::{Marks, MarksError};
pub use producer_pair::Patience;
use producer_pair::{HealError, Slots};

/// What a transactor needs to know.
#[derive(Clone, Debug)]
pub struct TransactorSettings {
    /// Where Kafka is.
    pub kafka: Kafka,
    /// The pipeline whose topics it writes.
    pub pipeline: Arc<Pipeline>,
    /// The topic that tells what operators did.
    pub audit: TopicName,
    /// What its transactional ids begin with: `<app>.<pipeline>.<instance>.<thread>`; the producer's slot is added.
    pub transactional_id: String,
    /// The smallest `max.message.bytes` of the topics it writes: the most bytes that go out in one batch, since the
    /// broker measures batches, not records.
    pub batch_bytes: usize,
}

/// What a transactor answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// To [`Transactor::transact`], before its answer, where it holds records behind their keys.
    Stored {
        /// Which transaction.
        transaction: TransactionId,
        /// The places of their writes, with their offsets.
        offsets: Vec<(usize, Offset)>,
    },
    /// To [`Transactor::transact`].
    Transacted {
        /// Which transaction.
        transaction: TransactionId,
        /// How it ended.
        result: TransactionResult,
    },
    /// To [`Transactor::read_back`], before its answer: it was tried in vain, and is tried again.
    NotYet {
        /// Which transaction is in doubt.
        transaction: TransactionId,
    },
    /// To [`Transactor::read_back`].
    ReadBack {
        /// Which transaction was in doubt.
        transaction: TransactionId,
        /// The mark of each of its tasks as committed now.
        marks: Vec<(Partition, Option<CommitMark>)>,
    },
    /// It cannot go on and has ended; the process must, too.
    Fatal {
        /// Why.
        detail: String,
    },
}

/// A transactor cannot be started.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactorError {
    /// The client refuses its settings.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The brokers refuse who we say we are.
    #[error(
        "the brokers refuse the login: {detail}\nhint: look at `sasl.*` and `ssl.*` under [kafka.properties]"
    )]
    Authentication {
        /// The client's words.
        detail: String,
    },
    /// The transactional id may not be used as configured.
    #[error(
        "the transactional id `{id}` cannot be used: {detail}\nhint: it needs WRITE and DESCRIBE on transactional ids"
    )]
    Refused {
        /// The id.
        id: String,
        /// The client's words.
        detail: String,
    },
    /// No broker answered in time.
    #[error(
        "no producer `{id}` within `{seconds}` s: {detail}\nhint: are the brokers of `bootstrap` up and reachable?"
    )]
    Unreachable {
        /// The id.
        id: String,
        /// How long it was tried.
        seconds: u64,
        /// The client's words.
        detail: String,
    },
    /// The system gives no thread.
    #[error("no thread for the transactor: {detail}")]
    Thread {
        /// The system's words.
        detail: String,
    },
}

/// The handle of a running transactor.
pub struct Transactor(SideThread<Job>);

enum Job {
    Transact(Box<Transaction>, GroupMetadata),
    ReadBack(TransactionId, Vec<Partition>),
}

impl Transactor {
    /// Initialises both producers, which fences what this worker's past left behind, and starts the thread. Blocks until
    /// the brokers answered, or `waits`, asked twice a second with the client's words, gives up.
    pub fn start(
        settings: TransactorSettings,
        epochs: Arc<Epochs>,
        telemetry: Arc<Telemetry>,
        waits: &mut dyn FnMut(&str) -> Patience,
        answer: impl Fn(Answer) + Send + 'static,
    ) -> Result<Self, TransactorError> {
        let settings = Arc::new(settings);
        let slots = Slots::start(Arc::clone(&settings), telemetry, waits)?;
        let marks = Marks::new(&settings)?;
        SideThread::start("transactor".to_owned(), move |jobs, ending| {
            Work {
                settings,
                slots,
                marks,
                epochs,
                ending,
            }
            .run(&jobs, &answer)
        })
        .map(Self)
        .map_err(|error| TransactorError::Thread {
            detail: error.to_string(),
        })
    }

    /// Has one transaction carried out, with the group's metadata as captured when it was formed. Answered by
    /// [`Answer::Transacted`].
    pub fn transact(&self, transaction: Box<Transaction>, group: GroupMetadata) {
        self.0.order(Job::Transact(transaction, group));
    }

    /// After [`TransactionResult::Unknown`]: has the producer made anew and then the committed marks fetched. Tried until
    /// it succeeds. Answered by [`Answer::ReadBack`].
    pub fn read_back(&self, transaction: TransactionId, partitions: Vec<Partition>) {
        self.0.order(Job::ReadBack(transaction, partitions));
    }

    /// Carries out what was ordered and ends. A read-back that does not succeed is given up, and so is a call that does not return.
    pub fn end(self) {
        drop(self);
    }
}

impl fmt::Debug for Transactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transactor").finish_non_exhaustive()
    }
}

/// What the transactor's thread owns.
struct Work {
    settings: Arc<TransactorSettings>,
    slots: Slots,
    marks: Marks,
    epochs: Arc<Epochs>,
    ending: Ending,
}

impl Work {
    fn run(mut self, inbox: &Receiver<Job>, answer: &dyn Fn(Answer)) {
        for job in inbox {
            // Borrowed: its records are freed behind the answer, while the worker forms the next transaction.
            let answered = match job {
                Job::Transact(ref transaction, ref group) => self
                    .carry_out(transaction, group, answer)
                    .map(|result| Answer::Transacted {
                        transaction: transaction.id,
                        result,
                    }),
                Job::ReadBack(transaction, partitions) => {
                    match self.marks_of(&partitions, &mut || answer(Answer::NotYet { transaction }))
                    {
                        Ok(Some(marks)) => Ok(Answer::ReadBack { transaction, marks }),
                        Ok(None) => return,
                        Err(fatal) => Err(fatal),
                    }
                }
            };
            match answered {
                Ok(answered) => answer(answered),
                Err(Fatal(detail)) => {
                    answer(Answer::Fatal { detail });
                    return;
                }
            }
        }
    }

    /// `None`: told to end before it was known.
    #[expect(
        clippy::type_complexity,
        reason = "the shape of the answer, maybe missing, maybe fatal"
    )]
    fn marks_of(
        &mut self,
        partitions: &[Partition],
        not_yet: &mut dyn FnMut(),
    ) -> Result<Option<Vec<(Partition, Option<CommitMark>)>>, Fatal> {
        loop {
            // The order matters: a producer made anew has ended the transaction in doubt, one way or the other, and only
            // then do the committed offsets say which.
            let detail = match self.slots.heal(&self.ending) {
                Ok(()) => match self.marks.committed(partitions) {
                    Ok(marks) => return Ok(Some(marks)),
                    Err(MarksError::Again(detail)) => detail,
                    Err(MarksError::Foreign(detail)) => return Err(Fatal(detail)),
                },
                Err(HealError::Again(detail)) => detail,
                Err(HealError::Never(detail)) => return Err(Fatal(detail)),
            };
            tracing::warn!(detail, "the outcome of a transaction is not known yet");
            if self.ending.has_begun() {
                return Ok(None);
            }
            not_yet();
            thread::sleep(PAUSE);
        }
    }
}

/// The transactor cannot go on.
struct Fatal(String);

#[cfg(test)]
mod injected;
#[cfg(test)]
#[cfg(feature = "broker-tests")]
mod tests;
