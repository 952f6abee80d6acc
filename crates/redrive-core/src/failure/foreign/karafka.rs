//! Dead letters of Karafka Pro (`strategies/dlq/default.rb`).
//!
//! All headers are text, named `source_*` since 2.5 and `original_*` before. Every hop overwrites
//! them. No header names the error.

use crate::failure::foreign::{ForeignMetadata, ForeignSystem, class_after, field};
use crate::record::Record;

const NEW: &str = "source_";
const OLD: &str = "original_";

pub(super) fn is_marker_header(name: &str, record: &Record) -> bool {
    let has = |name| field::last(&record.headers, name).is_some();
    match name {
        // A record that was only piped to another topic also has the position, but no attempts.
        "source_attempts" => has("source_topic"),
        // The first versions wrote no attempts.
        "original_offset" => has("original_topic") && has("original_partition"),
        _ => false,
    }
}

pub(super) fn read(record: &Record) -> ForeignMetadata {
    let prefix = if field::last(&record.headers, "source_topic").is_some() {
        NEW
    } else {
        OLD
    };
    let part = |name| field::last(&record.headers, &format!("{prefix}{name}"));
    let attempts = part("attempts").and_then(field::decimal);
    // Before 2.5 the partition number replaced the key, to keep the order. The last of those
    // versions put the key in a header, which is empty for a null key.
    let key = record.key.as_deref();
    let key_replaced = match part("key") {
        Some(original) => key.unwrap_or_default() != original,
        None => prefix == OLD && key.is_some() && key == part("partition"),
    };
    ForeignMetadata {
        origin: field::decimal_origin(&record.headers, prefix),
        origin_timestamp: None,
        class: class_after(attempts),
        reason: ForeignSystem::Karafka.reason(),
        detail: String::new(),
        attempts,
        headers: field::own(record, is_added),
        has_payload: !key_replaced,
        is_undecodable: false,
        group: field::group(&record.headers, &format!("{prefix}consumer_group")),
    }
}

/// Matches whole names, because applications may use the same prefixes.
fn is_added(name: &str) -> bool {
    let part = name.strip_prefix(NEW).or_else(|| name.strip_prefix(OLD));
    matches!(
        part,
        Some("topic" | "partition" | "offset" | "consumer_group" | "key" | "attempts")
    ) || name == "source_trace_id"
}
