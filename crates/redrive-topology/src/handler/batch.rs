//! Parses the `batch` table of an HTTP or Rust handler.

use std::time::Duration;

use crate::key::{Setting, key, table};
use crate::kind::{Durations, Numbers, Sizes};
use crate::section::Section;
use crate::shape::{OFF, Shape, TableKeys};
use redrive_core::config::batch::BatchLimits;

/// Returns `None` if the handler takes one record per call.
pub(crate) fn read(handler: &Section<'_>) -> Option<BatchLimits> {
    let section = BATCH.section_unless_off(handler)?;
    let max_bytes = MAX_BYTES.read(&section);
    Some(BatchLimits {
        max_records: MAX_RECORDS.read(&section),
        max_bytes: usize::try_from(max_bytes).unwrap_or(usize::MAX),
        max_wait: MAX_WAIT.read(&section),
    })
}

pub(super) const BATCH: Setting = key(
    "batch",
    &Shape::AnyOf(&[Shape::Table(&BATCH_TABLE), OFF]),
    "Sends several records in one call. Each record still gets its own outcome. Default: {default}.",
)
.with_default("off");

table!(
    const BATCH_TABLE: TableKeys = TableKeys::new("batch");

    const MAX_RECORDS: Setting<usize> = key(
        "max-records",
        &Numbers(1..=10_000),
        "The most records in one call: {min} to {max}. Default: {default}.",
    )
    .with_default("100");

    /// The default is the default body limit of nginx.
    const MAX_BYTES: Setting<u64> = key(
        "max-bytes",
        &Sizes(1 << 10..=256 << 20),
        "The size limit of one request: {min} to {max}. A larger record is sent alone. Default: {default}.",
    )
    .with_default("1MiB");

    const MAX_WAIT: Setting<Duration> = key(
        "max-wait",
        &Durations(Duration::ZERO..=Duration::from_mins(1)),
        "How long a record waits for its batch to fill: {min} to {max}. Default: {default}.",
    )
    .with_default("10ms");
);
