//! Arms the fail points of a test build.

use crate::cli::BadInput;

/// Enables the fail points that the environment names.
pub(super) fn arm_fail_points() -> Result<(), BadInput> {
    redrive_kafka::fail_point::arm().map_err(|error| BadInput::FailPoint(error.into()))
}
