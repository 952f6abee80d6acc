//! One worker's slot in the simulation: its current process and the state of its runtime.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use redrive_core::record::position::{Epoch, Lane};
use redrive_core::state::Keys;
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_core::worker::event::{Transaction, TransactionId};
use redrive_engine::Input;

use super::cluster::group::{Membership, Process};
use super::cluster::transactions::{ProducerEpoch, TransactionalId};
use super::engine::SimEngine;
use super::plan::{LostResponse, MicroStep, START_TIME, WorkerFault};
use super::transactor::TxnStage;

/// The fetch state of one lane of an open task.
#[derive(Debug)]
pub(crate) struct Reader {
    pub(crate) epoch: Epoch,
    pub(crate) position: i64,
    /// The maximum number of records that the engine requested.
    pub(crate) asked: Option<usize>,
    /// The response is in flight.
    pub(crate) answering: bool,
    /// A check for an idle lane is scheduled.
    pub(crate) watched: bool,
}

/// The transaction that the transactor is executing.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) transaction: Box<Transaction>,
    pub(crate) turn: usize,
    /// Captured when the batch was built.
    pub(crate) membership: Option<Membership>,
    pub(crate) begun: Duration,
    pub(crate) stage: TxnStage,
    /// An epoch was stale at the runtime's epoch check.
    pub(crate) stale: bool,
    /// The write indexes and offsets of the held records that it wrote.
    pub(crate) stored: Vec<(usize, redrive_core::record::position::Offset)>,
    /// The broker accepted its offsets.
    pub(crate) offsets_taken: bool,
}

/// The read-back that the transactor is executing.
#[derive(Clone, Debug)]
pub(crate) struct ReadBackJob {
    pub(crate) transaction: TransactionId,
    pub(crate) partitions: Vec<i32>,
    /// The mark of the first task if the transaction was committed.
    pub(crate) mark: Option<CommitMark>,
}

/// One worker.
#[derive(Debug)]
pub(crate) struct Slot {
    pub(crate) index: usize,
    /// The worker whose transactional ids it uses: itself, or another worker if misconfigured.
    pub(crate) identity: usize,
    /// The incarnation of the process, counted from 1. Steps that an earlier one scheduled are
    /// ignored.
    pub(crate) life: u32,
    /// The process is running while this is set.
    pub(crate) machine: Option<SimEngine>,
    pub(crate) born: Duration,
    /// The skews of its wall clock from true time, each with the time at which it began.
    pub(crate) skews: Vec<(Duration, i64)>,
    pub(crate) paused_until: Duration,
    /// When its heartbeats stopped.
    pub(crate) silent_since: Option<Duration>,
    pub(crate) membership: Option<Membership>,
    /// What the client believes is assigned to it.
    pub(crate) assigned: BTreeSet<i32>,
    /// The result of a rebalance is in flight.
    pub(crate) awaits_news: bool,
    pub(crate) revoking: BTreeSet<i32>,
    /// Added partitions, which the engine receives once the revoked ones are released.
    pub(crate) adding: Vec<i32>,
    /// The epochs that the transactor considers valid.
    pub(crate) epochs: BTreeMap<i32, Epoch>,
    pub(crate) readers: BTreeMap<(i32, Lane), Reader>,
    /// The versions of each task as they were first read. Only a planted bug uses them.
    pub(crate) kept: BTreeMap<i32, Box<Keys>>,
    /// Events that the worker's thread has not processed. The first is in progress or delayed.
    pub(crate) inbox: VecDeque<Input>,
    pub(crate) producers: [ProducerEpoch; 2],
    /// The producers that were fenced and not yet reinitialised.
    pub(crate) discarded: [bool; 2],
    pub(crate) turn: usize,
    pub(crate) job: Option<Job>,
    /// The producer of the transaction in doubt.
    pub(crate) doubtful: Option<usize>,
    /// The mark that shows whether that transaction was committed.
    pub(crate) doubtful_mark: Option<CommitMark>,
    pub(crate) tick: u64,
    /// The next commit gets no response.
    pub(crate) lose_verdict: Option<LostResponse>,
    pub(crate) armed: Vec<(MicroStep, WorkerFault)>,
    pub(crate) draining: bool,
    /// The delay before it restarts.
    pub(crate) restart: Duration,
}

impl Slot {
    pub(crate) fn new(index: usize) -> Self {
        Self {
            index,
            identity: index,
            life: 0,
            machine: None,
            born: Duration::ZERO,
            skews: vec![(Duration::ZERO, 0)],
            paused_until: Duration::ZERO,
            silent_since: None,
            membership: None,
            assigned: BTreeSet::new(),
            awaits_news: false,
            revoking: BTreeSet::new(),
            adding: Vec::new(),
            epochs: BTreeMap::new(),
            readers: BTreeMap::new(),
            kept: BTreeMap::new(),
            inbox: VecDeque::new(),
            producers: [0; 2],
            discarded: [false; 2],
            turn: 0,
            job: None,
            doubtful: None,
            doubtful_mark: None,
            tick: 0,
            lose_verdict: None,
            armed: Vec::new(),
            draining: false,
            restart: Duration::from_millis(100),
        }
    }

    /// Discards the process and all its state.
    pub(crate) fn die(&mut self) {
        let fresh = Self::new(self.index);
        let old = std::mem::replace(self, fresh);
        self.identity = old.identity;
        self.life = old.life + 1;
        self.skews = old.skews;
        self.tick = old.tick;
        self.armed = old.armed;
    }

    pub(crate) fn process(&self) -> Process {
        Process {
            slot: self.index,
            life: self.life,
        }
    }

    pub(crate) fn id(&self, turn: usize) -> TransactionalId {
        TransactionalId {
            slot: self.identity,
            turn,
        }
    }

    pub(crate) fn skew(&self) -> i64 {
        self.skews.last().map_or(0, |(_, skew)| *skew)
    }

    /// The largest skew that held at some time from `since` to now.
    pub(crate) fn largest_skew(&self, since: Duration) -> i64 {
        let before = self.skews.iter().rev().find(|(at, _)| *at <= since);
        let later = self.skews.iter().filter(|(at, _)| *at > since);
        before
            .into_iter()
            .chain(later)
            .map(|(_, skew)| *skew)
            .max()
            .unwrap_or(0)
    }

    pub(crate) fn wall(&self, now: Duration) -> Timestamp {
        Timestamp::from_millis(START_TIME + now.as_millis() as i64 + self.skew())
    }

    pub(crate) fn clocks(&self, now: Duration) -> Now {
        let elapsed = now.saturating_sub(self.born);
        Now {
            wall: self.wall(now),
            mono: Monotonic::from_start(elapsed),
        }
    }
}

/// Converts a wall-clock time with this skew to true time in milliseconds.
pub(crate) fn true_millis(wall: i64, skew: i64) -> i64 {
    wall - START_TIME - skew
}
