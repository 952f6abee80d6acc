//! Passes transactions to the transactor thread, and tracks the one in flight.
//!
//! A client call that never returns stalls all tasks while the event loop keeps running. Only the
//! age of the transaction reveals it.

use std::time::Duration;

use crate::runtime::clock::Clock;
use crate::runtime::worker::reporter::Reporter;
use redrive_core::record::position::{Epoch, Partition};
use redrive_core::state::last_commit::CommitHistory;
use redrive_core::time::Monotonic;
use redrive_core::worker::event::{AbortCause, Transaction, TransactionId, TransactionResult};
use redrive_engine::Input;
use redrive_kafka::consumer::source::SourceConsumer;
use redrive_kafka::fail_point;
use redrive_kafka::transaction::{CoordinatorOutage, Transactor, TransactorEvent};
use redrive_ops::http::health::ActiveTransaction;
use redrive_telemetry::event;

/// Dropping this waits for the transactor's queued jobs; see [`Transactor::end`].
#[derive(Debug)]
pub(super) struct Transactions {
    transactor: Transactor,
    timeout: Duration,
    clock: Clock,
    /// The transaction that has no result yet, its number of records, and its start.
    pending: Option<(TransactionId, usize, Monotonic)>,
    /// Unlike `pending`, this stays set while an unknown result is read back.
    active: Option<ActiveTransaction>,
    /// In an outage all transactions are slow, so only the first is reported.
    reported_slow: bool,
}

impl Transactions {
    pub(super) const fn new(transactor: Transactor, timeout: Duration, clock: Clock) -> Self {
        Self {
            transactor,
            timeout,
            clock,
            pending: None,
            active: None,
            reported_slow: false,
        }
    }

    /// Returns the result if the transaction cannot start. Captures the group metadata on the
    /// thread that handles rebalances, so that it matches the transaction.
    pub(super) fn begin(
        &mut self,
        transaction: Box<Transaction>,
        source: &SourceConsumer,
        reporter: &Reporter,
    ) -> Option<Input> {
        let since = self.clock.mono();
        self.pending = Some((transaction.id, transaction.records, since));
        let active = ActiveTransaction {
            since,
            heard: since,
            timeout: self.timeout,
        };
        self.set_active(Some(active), reporter);
        let Some(group) = source.metadata() else {
            let detail = "this worker is not currently a member of the group".to_owned();
            let result = TransactionResult::Aborted(AbortCause::Transient { detail });
            return Some(self.on_result(transaction.id, result, reporter));
        };
        fail_point!(Formed);
        self.transactor.transact(transaction, group);
        None
    }

    pub(super) fn restore(&self, task: Partition, epoch: Epoch, history: CommitHistory) {
        self.transactor.restore(task, epoch, history);
    }

    pub(super) fn read_back(
        &self,
        transaction: TransactionId,
        partitions: Vec<Partition>,
        source: &SourceConsumer,
    ) {
        self.transactor.set_group(source.metadata());
        self.transactor.read_back(transaction, partitions);
    }

    pub(super) fn coordinator_outage(&self) -> Option<CoordinatorOutage> {
        self.transactor.coordinator_outage()
    }

    /// Returns the input for the engine, or the message of a fatal error.
    pub(super) fn on_event(
        &mut self,
        event: TransactorEvent,
        source: &SourceConsumer,
        reporter: &Reporter,
    ) -> Result<Option<Input>, String> {
        Ok(match event {
            TransactorEvent::Transacted {
                transaction,
                result,
            } => {
                fail_point!(ResultArrived);
                Some(self.on_result(transaction, result, reporter))
            }
            TransactorEvent::Stored {
                transaction,
                offsets,
            } => Some(Input::Stored {
                transaction,
                offsets,
            }),
            TransactorEvent::NotYet { .. } => {
                self.transactor.set_group(source.metadata());
                self.on_progress(reporter);
                None
            }
            TransactorEvent::ReadBack { transaction, marks } => {
                self.set_active(None, reporter);
                self.reported_slow = false;
                Some(Input::ReadBack { transaction, marks })
            }
            TransactorEvent::Fatal { detail } => return Err(detail),
        })
    }

    pub(super) fn report_if_slow(&mut self, reporter: &Reporter) {
        if let (Some(active), false) = (self.active, self.reported_slow) {
            let age = self.clock.mono().since(active.since);
            if age > active.late_after() {
                self.reported_slow = true;
                event::transaction::late(reporter.telemetry(), age);
            }
        }
    }

    fn on_result(
        &mut self,
        transaction: TransactionId,
        result: TransactionResult,
        reporter: &Reporter,
    ) -> Input {
        if let Some((_, records, since)) = self.pending.take_if(|(id, ..)| *id == transaction) {
            let took = self.clock.mono().since(since);
            event::transaction::ended(reporter.telemetry(), &result, records, took);
        }
        match result {
            // The transactor reads back the committed offsets next.
            TransactionResult::Unknown => self.on_progress(reporter),
            TransactionResult::Committed => {
                self.set_active(None, reporter);
                self.reported_slow = false;
            }
            TransactionResult::Aborted(_) | TransactionResult::Fenced { .. } => {
                self.set_active(None, reporter)
            }
        }
        Input::Transacted {
            transaction,
            result,
        }
    }

    fn on_progress(&mut self, reporter: &Reporter) {
        if let Some(active) = &mut self.active {
            active.heard = self.clock.mono();
        }
        reporter.health().transacting(self.active);
    }

    fn set_active(&mut self, active: Option<ActiveTransaction>, reporter: &Reporter) {
        self.active = active;
        reporter.health().transacting(active);
    }
}
