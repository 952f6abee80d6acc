//! Dead letters of SmallRye Reactive Messaging (`KafkaDeadLetterQueue`, `DeserializationFailureHandler`).
//!
//! All headers are text. Each hop writes its own before those of the record, so the first are the
//! newest. Only they are read.

use crate::failure::foreign::exception::ExceptionChain;
use crate::failure::foreign::{ForeignMetadata, ForeignSystem, field};
use crate::record::Record;
use crate::record::class::Class;

const PREFIX: &str = "dead-letter-";
/// The only header that every version writes.
pub(super) const REASON: &str = "dead-letter-reason";
const UNDECODED: &str = "deserialization-failure-";
const EXCEPTIONS: [&str; 4] = [
    "exception-class-name",
    "reason",
    "cause-class-name",
    "cause",
];

pub(super) fn read(record: &Record) -> ForeignMetadata {
    let headers = record.headers.as_slice();
    let mut hops = headers.split_inclusive(|header| header.name.as_str() == "dead-letter-offset");
    let hop = hops.next().unwrap_or_default();
    let [class, message, cause, cause_message] = EXCEPTIONS
        .map(|name| field::first(hop, &format!("{PREFIX}{name}")).map(String::from_utf8_lossy));
    let chain = ExceptionChain::new(class.as_deref(), message.as_deref())
        .caused_by(cause.as_deref(), cause_message.as_deref());
    let has = |name: &str| field::last(headers, &format!("{UNDECODED}{name}")).is_some();
    let is_undecoded = has("reason") || has("data");
    // A part that could not be deserialised may be written as null.
    let key_data = field::last(headers, &format!("{UNDECODED}key-data"));
    // The bytes of such a key can also take the place of the value.
    let lacks_part = record.value.is_none()
        || key_data.is_some() && (record.key.is_none() || record.value.as_deref() == key_data);
    let own = field::own(record, is_added);
    ForeignMetadata {
        origin: field::decimal_origin(hop, PREFIX),
        class: if is_undecoded {
            Class::Poison
        } else {
            chain.class().unwrap_or(Class::Permanent)
        },
        has_payload: !(is_undecoded && lacks_part),
        is_undecodable: is_undecoded,
        ..ForeignMetadata::of_exception(ForeignSystem::SmallRye, &chain, own)
    }
}

/// Matches whole names, because applications may use the same prefix.
fn is_added(name: &str) -> bool {
    let is_known =
        |part| EXCEPTIONS.contains(&part) || matches!(part, "topic" | "partition" | "offset");
    name.strip_prefix(PREFIX).is_some_and(is_known) || name.starts_with(UNDECODED)
}
