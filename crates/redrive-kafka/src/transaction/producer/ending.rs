//! Begins and ends the transactions of every producer, and decides when a producer is spent.

use std::time::Duration;

use rdkafka::error::KafkaError;
use rdkafka::producer::Producer as _;

use super::{Producer, TransactionCallError};
use crate::client::background::CancelFlag;
use crate::client::stopwatch::MonotonicTimer;
use crate::fail_point;

/// Timeout of one call to the coordinator. It is short, so that the caller can shut down.
pub(crate) const CALL: Duration = Duration::from_secs(5);

/// Whether a producer may begin a transaction.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stage {
    Idle,
    Open(MonotonicTimer),
    /// A request of its last transaction may still arrive, and only a new epoch makes that harmless.
    Spent,
}

impl Producer {
    /// Begins a transaction and clears the previous delivery reports.
    pub(crate) fn begin(&self) -> Result<(), TransactionCallError> {
        if self.is_spent() {
            let detail = "a request of the last transaction may still be on its way";
            return Err(TransactionCallError::Broken(detail.to_owned()));
        }
        self.client.context().reset();
        self.classify(self.client.begin_transaction())?;
        self.stage.set(Stage::Open(MonotonicTimer::start()));
        Ok(())
    }

    /// Commits. After an error, the outcome is unknown.
    ///
    /// A new coordinator completes the commit unless the transaction has timed out. Giving up earlier
    /// would abort what the old coordinator may have committed in part. So this waits for twice the
    /// timeout, since the broker looks for such transactions only at intervals.
    pub(crate) fn commit(&self, ending: &CancelFlag) -> Result<(), TransactionCallError> {
        self.end(self.timeout * 2, ending, || {
            self.client.commit_transaction(CALL)
        })
    }

    /// Aborts, dropping what is still queued. Without a response in time, the next producer of the id
    /// or the broker's timeout aborts.
    pub(crate) fn abort(
        &self,
        within: Duration,
        ending: &CancelFlag,
    ) -> Result<(), TransactionCallError> {
        self.end(within, ending, || {
            self.client.abort_transaction(CALL.min(within))
        })
    }

    /// Whether the producer must be recreated before the next transaction.
    pub(crate) fn is_spent(&self) -> bool {
        matches!(self.stage.get(), Stage::Spent)
    }

    fn end(
        &self,
        within: Duration,
        ending: &CancelFlag,
        call: impl Fn() -> Result<(), KafkaError>,
    ) -> Result<(), TransactionCallError> {
        let stage = self.stage.replace(Stage::Spent);
        let clock = MonotonicTimer::start();
        loop {
            match self.classify(call()) {
                Ok(()) => break,
                // Repeating the call resumes it.
                Err(TransactionCallError::Again(_))
                    if clock.remaining_of(within).is_some() && !ending.is_cancelled() =>
                {
                    fail_point!(Unanswered);
                }
                Err(error) => return Err(error),
            }
        }
        self.poll_thread.catch_up(&self.client);
        if let Stage::Open(begun) = stage
            && begun.elapsed() < self.timeout / 2
            && !self.client.context().has_broken_connection()
        {
            self.stage.set(Stage::Idle);
        }
        Ok(())
    }
}
