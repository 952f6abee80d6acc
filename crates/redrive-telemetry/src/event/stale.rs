//! Summaries of the records that the guard dropped as stale.

use tracing::{info, warn};

use crate::Telemetry;
use crate::event::Partitions;
use crate::stale_log::{StaleKind, StaleLogEntry};

pub fn dropped(t: &Telemetry, entry: &StaleLogEntry) {
    match entry.kind {
        StaleKind::Source => warn!(
            pipeline = t.pipeline,
            worker = t.worker,
            partitions = %Partitions(&entry.partitions),
            count = entry.count,
            hint = t.stale_hint,
            "stale source records dropped"
        ),
        StaleKind::Retry => info!(
            pipeline = t.pipeline,
            worker = t.worker,
            partitions = %Partitions(&entry.partitions),
            count = entry.count,
            "stale retries dropped"
        ),
    }
}
