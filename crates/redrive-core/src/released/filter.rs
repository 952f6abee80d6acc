//! The released form of a call that the filter has prevented.

use crate::failure::outcome::{Cause, Failure, Outcome};
use crate::record::class::{Reason, ReasonName};

/// The released `Codec` fails with this cause, and the released `Processor` accepts it.
pub const FILTERED_OUT: Cause =
    Cause::Undecodable(Reason::Named(ReasonName::from_static("filtered")));

/// Returns the failure of a record that the filter excludes.
pub const fn exclusion() -> Failure {
    Failure {
        cause: FILTERED_OUT,
        detail: String::new(),
        retry_after: None,
    }
}

/// Returns whether an outcome says that the filter excludes its record.
pub fn is_exclusion(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Failed(failure) if failure.cause == FILTERED_OUT)
}
