//! Questions about a record that only the topology can answer.
//!
//! The record waits like one whose schema is missing: it keeps its key, uses no attempt, and is
//! read again by a worker that starts with another topology.

use std::time::Duration;

use crate::failure::outcome::{Cause, Failure};

pub use crate::record::unsettled::Unsettled;

/// How often a waiting record is looked at again. That renews the report, and lets a newer record or
/// an operator end the wait.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(5);

impl Unsettled {
    /// The result of a call that was not made.
    pub fn before_call(&self) -> Failure {
        Failure::new(Cause::Unsettled, self.to_string())
    }

    /// The result of a call whose response cannot be interpreted. The handler must return
    /// [`Self::before_call`] for the next calls of this record, or it would be sent again and again.
    pub fn after_call(&self) -> Failure {
        Failure::new(Cause::UnsettledResponse, self.to_string())
    }
}
