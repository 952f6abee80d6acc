//! Warnings about the data of a pipeline.

use tracing::warn;

use crate::Telemetry;
use redrive_core::worker::data_warning::DataWarning;

pub fn found(t: &Telemetry, warning: &DataWarning) {
    warn!(
        pipeline = t.pipeline,
        worker = t.worker,
        kind = warning.kind,
        hint = warning.hint,
        "{}",
        warning.message
    );
}
