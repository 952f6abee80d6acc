//! Parses the `batch` table of an HTTP or Rust handler.

use std::time::Duration;

use crate::parser::Parser;
use crate::section::Section;
use crate::shape::{Key, OFF, Shape, TableKeys, key};
use crate::value::or;
use redrive_core::batch::BatchLimits;

/// The default body limit of nginx.
const MAX_BYTES: u64 = 1 << 20;

/// Returns `None` if the handler takes one record per call.
pub(crate) fn read(parser: &Parser<'_>, handler: &Section<'_>) -> Option<BatchLimits> {
    let section = handler.section_unless_off(parser, "batch", BATCH)?;
    let max_bytes = or(section.field("max-bytes"), MAX_BYTES, |field| {
        field.size(parser, &(1 << 10..=256 << 20))
    });
    Some(BatchLimits {
        max_records: or(section.field("max-records"), 100, |field| {
            field.number(parser, &(1..=10_000))
        }),
        max_bytes: usize::try_from(max_bytes).unwrap_or(usize::MAX),
        max_wait: or(
            section.field("max-wait"),
            Duration::from_millis(10),
            |field| field.duration(parser, &(Duration::ZERO..=Duration::from_secs(60))),
        ),
    })
}

const BATCH: TableKeys = TableKeys {
    id: "batch",
    keys: &[
        key(
            "max-records",
            Shape::Integer,
            "The most records in one call: 1 to 10000. Default: `100`.",
        ),
        key(
            "max-bytes",
            Shape::Size,
            r#"The size limit of one request: 1KiB to 256MiB. A larger record is sent alone. Default: `"1MiB"`."#,
        ),
        key(
            "max-wait",
            Shape::Duration,
            r#"How long a record waits for its batch to fill: 0ms to 1m. Default: `"10ms"`."#,
        ),
    ],
};

pub(crate) const BATCH_KEY: Key = key(
    "batch",
    Shape::AnyOf(&[Shape::Table(&BATCH), OFF]),
    r#"Sends several records in one call. Each record still gets its own outcome. Default: `"off"`."#,
);
