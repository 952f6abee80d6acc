//! A worker: one thread of one pipeline, which feeds events to the engine and executes its actions.
//!
//! It owns the consumers, the processor, the running handler calls, and the handles of the
//! transactor and the restorer. It waits on a single channel. The engine makes all decisions about
//! records and tasks.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use crate::runtime::clock::Clock;
use crate::runtime::limits::Allotment;
use crate::runtime::panic::AbortOnPanic;
use crate::runtime::worker::calls::Deliveries;
use crate::runtime::worker::fetch::{Met, Reading};
use crate::runtime::worker::heartbeat::Herald;
use crate::runtime::worker::isolation::Seat;
use crate::runtime::worker::mailbox::{Inbox, Note, Wakes};
use crate::runtime::worker::reporter::Account;
use redrive_core::envelope::DeliveryId;
use redrive_core::event::{Event, StopReason, TransactionId, TransactionResult};
use redrive_core::outcome::Outcome;
use redrive_core::position::{Lane, Partition, WriterId};
use redrive_core::time::Monotonic;
use redrive_engine::processor::Processor;
use redrive_kafka::client::error::ClientError;
use redrive_kafka::consumer::epochs::Owned;
use redrive_kafka::consumer::reader::LaneId;
use redrive_kafka::fail_point;
use redrive_kafka::restore::case_loader::Archivist;
use redrive_kafka::restore::expiry_scanner::Sweeper;
use redrive_kafka::restore::held_reader::Recaller;
use redrive_kafka::restore::restorer::{Found, Lookup};
use redrive_kafka::transaction::{Answer, Transactor, TransactorError, TransactorSettings};
use redrive_telemetry::event::{IdsRepeat, LimitsSampled};

mod actions;
pub(crate) mod calls;
pub(crate) mod decoder;
pub(crate) mod fetch;
pub(crate) mod fetch_requests;
pub(crate) mod heartbeat;
pub(crate) mod isolation;
mod lanes;
pub(crate) mod mailbox;
mod rebalance;
pub(crate) mod reporter;
mod start;
mod watch;

pub(super) use start::Parts;
use watch::{Ended, Watch};

/// The consumers are polled at least this often, well within all group protocol timeouts.
const SERVE_EVERY: Duration = Duration::from_millis(100);
/// The number of events handled before checking messages, the group and timers.
const BURST: usize = 64;
/// The timeout for leaving the group. After that, the session expires on the broker.
const LEAVE_WITHIN: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(crate) struct WorkerSettings {
    /// The client settings, pipeline and transactional ID, shared by the worker and its transactor.
    pub(crate) transactor: TransactorSettings,
    /// The source's partition count at startup.
    pub(crate) partitions: usize,
    /// Identifies this worker's commits. Never reused.
    pub(crate) writer: WriterId,
    /// For jitter and hashing.
    pub(crate) seed: u64,
}

/// A worker failed to start or cannot continue. The next owner of its tasks reprocesses uncommitted
/// records.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WorkerError {
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The transactor failed to start.
    #[error(transparent)]
    Transactor(#[from] TransactorError),
    #[error("the transactional producer failed: {detail}")]
    TransactorEnded { detail: String },
}

/// Whether the event loop continues.
enum Step {
    On,
    Stop(StopReason),
}

/// The state of a worker thread. Field order matters: users of the consumers must be dropped before
/// the consumers.
#[derive(Debug)]
pub(crate) struct Worker {
    processor: Processor,
    due: VecDeque<Event>,
    /// Outcomes of finished calls. They go to the engine in a batch, while their records are still
    /// cached.
    outcomes: Vec<(DeliveryId, Outcome)>,
    deliveries: Deliveries,
    seat: Seat,
    lookup: Lookup,
    archivist: Archivist,
    /// Present if the pipeline holds records.
    recaller: Option<Recaller>,
    /// Present if the pipeline expires keys.
    sweeper: Option<Sweeper>,
    transactor: Transactor,
    reading: Reading,
    epochs: Owned,
    /// The revocation in progress.
    revoked: Option<Revoked>,
    /// Lanes whose position is no longer valid. Their tasks will be restarted.
    misplaced: BTreeSet<LaneId>,
    served: Monotonic,
    clock: Clock,
    inbox: Inbox,
    wakes: Arc<Wakes>,
    settings: WorkerSettings,
    account: Account,
    herald: Herald,
    allotment: Allotment,
    /// The transaction in flight.
    under_way: Option<UnderWay>,
    watch: Watch,
    reach: Reach,
}

/// Whether any broker is reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reach {
    Found,
    Lost,
}

#[derive(Clone, Copy, Debug)]
struct UnderWay {
    id: TransactionId,
    records: usize,
    since: Monotonic,
}

#[derive(Debug)]
struct Revoked {
    all: BTreeSet<Partition>,
    open: BTreeSet<Partition>,
}

impl Worker {
    /// Runs until the engine stops, then leaves the group.
    pub(crate) fn run(mut self) -> Result<StopReason, WorkerError> {
        // Dropped before `self`.
        let _abort = AbortOnPanic;
        let result = self.work();
        self.account
            .record_last_calls(self.processor.take_call_counts());
        match result {
            Ok(reason) => {
                fail_point!(Drained);
                self.account.stopped(&reason);
                self.leave()?;
                Ok(reason)
            }
            Err(error) => {
                self.account.fatal(&error.to_string());
                Err(error)
            }
        }
    }

    fn work(&mut self) -> Result<StopReason, WorkerError> {
        loop {
            if let Step::Stop(reason) = self.settle()? {
                return Ok(reason);
            }
            if let Some(floor) = self.seat.ask(self.processor.stance(), self.clock.mono()) {
                self.due.push_front(Event::Floor(floor));
            }
            match self.inbox.recv_timeout(self.patience()) {
                Ok(note) => {
                    self.take(note)?;
                    // Take waiting messages too, so that the rest of the loop runs once per batch.
                    for note in self.inbox.try_iter().take(BURST).collect::<Vec<_>>() {
                        self.take(note)?;
                    }
                }
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {}
            }
            self.serve()?;
            self.account.turn(|account, now| {
                account.record_calls(self.processor.take_call_counts());
                account.telemetry().emit(LimitsSampled {
                    concurrency: self.processor.concurrency_limit(),
                    has_breaker: self.processor.has_breaker(),
                });
                self.herald.tell(&self.processor, account, now);
                self.processor.worker_status(now)
            });
            self.watch_transaction();
            // Any other event also advances the engine's time.
            if self.due.is_empty()
                && self.processor.poll_timeout(self.clock.now()) == Some(Duration::ZERO)
            {
                self.due.push_back(Event::Tick);
            }
        }
    }

    fn has_work(&self) -> bool {
        !self.due.is_empty() || !self.outcomes.is_empty() || self.may_read()
    }

    fn may_read(&self) -> bool {
        self.reading.demands.has_line() && !self.processor.is_saturated()
    }

    fn read_next(&mut self) {
        if let Some(lane) = self.reading.demands.next_in_line() {
            let met = self.reading.try_meet(lane);
            self.met(lane, met);
        }
    }

    fn patience(&self) -> Duration {
        if self.has_work() {
            return Duration::ZERO;
        }
        let now = self.clock.now();
        let serve = SERVE_EVERY.saturating_sub(now.mono.since(self.served));
        self.processor
            .poll_timeout(now)
            .map_or(serve, |timeout| timeout.min(serve))
    }

    /// Feeds events to the engine and executes its actions, until it is idle or has handled a full
    /// burst.
    fn settle(&mut self) -> Result<Step, WorkerError> {
        let mut handled = 0;
        while handled < BURST && self.has_work() {
            // Read even if a tick is queued: a timer may be due on every iteration.
            if self.due.iter().all(|event| matches!(event, Event::Tick)) && self.may_read() {
                self.read_next();
            }
            // Alternate between events and outcomes, so that neither starves.
            if let Some(event) = self.due.pop_front() {
                self.processor.handle(event, self.clock.now());
                if let stop @ Step::Stop(_) = self.act()? {
                    return Ok(stop);
                }
            }
            handled += 1 + self.outcomes.len();
            if !self.outcomes.is_empty() {
                self.processor
                    .handle_outcomes(self.outcomes.drain(..), self.clock.now());
                if let stop @ Step::Stop(_) = self.act()? {
                    return Ok(stop);
                }
            }
        }
        Ok(Step::On)
    }

    fn act(&mut self) -> Result<Step, WorkerError> {
        while let Some(action) = self.processor.poll_action() {
            if let stop @ Step::Stop(_) = self.carry_out(action)? {
                return Ok(stop);
            }
        }
        Ok(Step::On)
    }

    fn take(&mut self, note: Note) -> Result<(), WorkerError> {
        match note {
            Note::Wake => {
                for lane in self.wakes.take_lanes() {
                    let met = self.reading.woke(lane);
                    self.met(lane, met);
                }
            }
            Note::Handled(outcomes) => {
                outcomes
                    .iter()
                    .for_each(|(delivery, _)| self.deliveries.ended(*delivery));
                self.outcomes.extend(outcomes);
            }
            Note::Verified(delivery, finding) => {
                self.deliveries.ended(delivery);
                self.due.push_back(Event::Verified { delivery, finding });
            }
            Note::Transactor(Answer::Transacted {
                transaction,
                result,
            }) => {
                fail_point!(ResultArrived);
                self.transacted(transaction, result);
            }
            Note::Transactor(Answer::Stored {
                transaction,
                offsets,
            }) => {
                self.due.push_back(Event::Stored {
                    transaction,
                    offsets,
                });
            }
            Note::Transactor(Answer::NotYet { transaction: _ }) => self.goes_on(),
            Note::Transactor(Answer::ReadBack { transaction, marks }) => {
                self.ended(Ended::Answered);
                self.due.push_back(Event::ReadBack { transaction, marks });
            }
            Note::Transactor(Answer::Fatal { detail }) => {
                return Err(WorkerError::TransactorEnded { detail });
            }
            Note::Looked(found) => self.looked(found)?,
            Note::Allotted(limits, spread) => self
                .due
                .extend([Event::Spread(spread), Event::Limits(limits)]),
            Note::Schemas => self.reading.schemas_came(),
            Note::Drain => self.drain()?,
        }
        Ok(())
    }

    /// Starts the shutdown. The lanes' final positions go into the last commit. Records fetched on
    /// the way are not started.
    fn drain(&mut self) -> Result<(), WorkerError> {
        fail_point!(Draining);
        let earlier = self.due.len();
        while self.reading.demands.has_line() {
            self.read_next();
        }
        self.meet_demands(usize::MAX)?;
        self.due.push_back(Event::Drain);
        let found = self.due.make_contiguous().split_at_mut(earlier).1;
        found.sort_by_key(|event| matches!(event, Event::Fetched { .. }));
        Ok(())
    }

    fn met(&mut self, id: LaneId, met: Met) {
        match met {
            Met::Records { epoch, records } => {
                let LaneId { partition, lane } = id;
                self.account.fetched(lane, &records);
                self.due.push_back(Event::Fetched {
                    partition,
                    epoch,
                    lane,
                    records,
                });
            }
            Met::Nothing => {}
            Met::OutOfRange { epoch, topic, next } => {
                self.lookup.lost_position(id, topic, next, epoch)
            }
        }
    }

    fn looked(&mut self, found: Found) -> Result<(), WorkerError> {
        match found {
            Found::Task {
                partition,
                epoch,
                found,
                losses,
                remade,
            } => {
                if self.epochs.is_current(partition, epoch) {
                    self.account.has_partitions(partition);
                    self.account.usable(partition);
                    if self.processor.ids_are_offsets()
                        && remade.iter().any(|(id, _)| id.lane == Lane::Source)
                    {
                        self.account.telemetry().emit(IdsRepeat { partition });
                    }
                    remade
                        .into_iter()
                        .for_each(|(id, left)| self.account.remade(id, left));
                    losses
                        .into_iter()
                        .for_each(|loss| self.account.records_lost(loss));
                    if self.settings.transactor.pipeline.policy.order.is_guarded() {
                        self.account.versions(partition, &found);
                    }
                    self.due.push_back(Event::Restored {
                        partition,
                        epoch,
                        found,
                    });
                }
            }
            Found::Position { epoch, loss } => {
                // A repeated request gets a second response, by which time the lane has moved on.
                let is_unmoved = self
                    .reading
                    .position(loss.id)
                    .is_some_and(|(_, next)| next == loss.from);
                // Restarting the source would acknowledge a pending revocation too early. The
                // request will be repeated.
                let free = self.revoked.is_none() || loss.id.lane != Lane::Source;
                if is_unmoved && free && self.epochs.is_current(loss.id.partition, epoch) {
                    self.account.records_lost(loss);
                    self.reading.begin_anew(loss.id, loss.to)?;
                    // Commit the new position even if no record follows, or the next owner would
                    // count the same loss again.
                    let LaneId { partition, lane } = loss.id;
                    self.due.push_back(Event::Deleted {
                        partition,
                        epoch,
                        lane,
                        offsets: loss.from..loss.to,
                    });
                }
            }
            Found::End {
                id: LaneId { partition, lane },
                epoch,
                end,
            } => {
                self.due.push_back(Event::End {
                    partition,
                    epoch,
                    lane,
                    end,
                });
            }
            Found::Entries {
                partition,
                epoch,
                entries,
            } => {
                self.due.push_back(Event::Recalled {
                    partition,
                    epoch,
                    entries,
                });
            }
            Found::Read(event) => self.due.push_back(event),
            Found::Swept {
                partition,
                epoch,
                found,
            } => {
                let found =
                    found.inspect_err(|detail| self.account.sweep_failed(partition, detail));
                self.due.push_back(Event::Swept {
                    partition,
                    epoch,
                    found: found.unwrap_or_default(),
                });
            }
            Found::TooFewPartitions { partition, detail } => {
                self.account.too_few_partitions(partition, &detail);
            }
            Found::Unusable { partition, detail } => self.account.unusable(partition, detail),
            Found::BehindEnd { id, next, end } => {
                self.account.behind_end(id, next, end);
                self.misplaced.insert(id);
            }
            Found::Source { partitions } => self
                .allotment
                .count(&self.settings.transactor.pipeline.name, partitions),
            Found::Vanished { lane } => self.vanished(lane),
            Found::Back { lane } => self.back(lane),
            Found::Remade { lane } => self.misplace(lane),
            Found::Restores(progress) => self.account.restores(progress),
            Found::Waits { partition, detail } => self.account.waits(partition, &detail),
            Found::Broker => {
                self.reach = Reach::Found;
                self.account.broker_found();
            }
            Found::StartOffsets => self.account.start_offsets_committed(),
            Found::Failed(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn transacted(&mut self, transaction: TransactionId, result: TransactionResult) {
        if let Some(UnderWay { records, since, .. }) = self
            .under_way
            .take_if(|under_way| under_way.id == transaction)
        {
            self.account
                .transacted(&result, records, self.clock.mono().since(since));
        }
        match result {
            // The transactor reads back the committed offsets next.
            TransactionResult::Unknown => self.goes_on(),
            TransactionResult::Committed => self.ended(Ended::Answered),
            TransactionResult::Aborted(_) | TransactionResult::Fenced { .. } => {
                self.ended(Ended::GivenUp)
            }
        }
        self.due.push_back(Event::Transacted {
            transaction,
            result,
        });
    }

    /// Stops everything that depends on group membership, then leaves the group. All work is
    /// committed by now.
    fn leave(self) -> Result<(), WorkerError> {
        let Self {
            deliveries,
            lookup,
            archivist,
            transactor,
            reading: Reading { source, tiers, .. },
            ..
        } = self;
        drop(deliveries);
        // This may take longest, and the other threads' calls can finish meanwhile.
        transactor.end();
        drop(lookup);
        drop(archivist);
        drop(tiers);
        fail_point!(BeforeLeave);
        Ok(source.leave(LEAVE_WITHIN)?)
    }
}
