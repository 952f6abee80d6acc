//! Questions about a record that only the topology can answer.
//!
//! The record waits like one whose schema is missing: it keeps its key, uses no attempt, and is
//! read again by a worker that starts with another topology.

use std::fmt;
use std::time::Duration;

use crate::failure::outcome::{Cause, Failure};

/// How often a waiting record is looked at again. That renews the report, and lets a newer record or
/// an operator end the wait.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Why a record waits. It has the names of tables, columns and fields, but no record values, because
/// it is logged and served without a login.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unsettled(Box<str>);

impl Unsettled {
    /// `doubt` says what is ambiguous, and `remedy` names the line of the topology that settles it.
    pub fn new(doubt: &str, remedy: &str) -> Self {
        Self(format!("{doubt}; {remedy}").into())
    }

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

impl fmt::Display for Unsettled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
