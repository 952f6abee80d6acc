//! Parses the `batch` table of an HTTP or Rust handler.

use std::time::Duration;

use crate::parser::Parser;
use crate::section::Section;
use crate::setting::{DurationKey, NumberKey, SizeKey, duration, number, size};
use crate::shape::{Key, OFF, Shape, TableKeys, key};
use redrive_core::config::batch::BatchLimits;

/// Returns `None` if the handler takes one record per call.
pub(crate) fn read(parser: &Parser<'_>, handler: &Section<'_>) -> Option<BatchLimits> {
    let section = handler.section_unless_off(parser, "batch", BATCH)?;
    let max_bytes = MAX_BYTES.read(parser, &section);
    Some(BatchLimits {
        max_records: MAX_RECORDS.read(parser, &section),
        max_bytes: usize::try_from(max_bytes).unwrap_or(usize::MAX),
        max_wait: MAX_WAIT.read(parser, &section),
    })
}

const MAX_RECORDS: NumberKey<usize> = number(
    "max-records",
    1..=10_000,
    "The most records in one call: {min} to {max}. Default: {default}.",
)
.with_default(100);

/// The default is the default body limit of nginx.
const MAX_BYTES: SizeKey = size(
    "max-bytes",
    1 << 10..=256 << 20,
    "The size limit of one request: {min} to {max}. A larger record is sent alone. Default: {default}.",
)
.with_default(1 << 20);

const MAX_WAIT: DurationKey = duration(
    "max-wait",
    Duration::ZERO..=Duration::from_mins(1),
    "How long a record waits for its batch to fill: {min} to {max}. Default: {default}.",
)
.with_default(Duration::from_millis(10));

const BATCH: TableKeys = TableKeys {
    id: "batch",
    keys: &[MAX_RECORDS.key(), MAX_BYTES.key(), MAX_WAIT.key()],
};

pub(crate) const BATCH_KEY: Key = key(
    "batch",
    Shape::AnyOf(&[Shape::Table(&BATCH), OFF]),
    r#"Sends several records in one call. Each record still gets its own outcome. Default: `"off"`."#,
);
