//! Lists partitions and keys in messages.

use redrive_core::config::policy::Policy;
use redrive_core::record::position::{Partition, TopicName};
use redrive_core::redact::{Redaction, Redactor};

/// A message lists this many keys.
const LISTED_KEYS: usize = 20;

/// The counts as "`2` in `orders/0`, `1` in `orders/1`". `None` if there are none.
pub(super) fn list_counts(
    topic: &TopicName,
    counts: impl IntoIterator<Item = (Partition, u64)>,
) -> Option<String> {
    let place = |(on, count)| format!("`{count}` in `{topic}/{on}`");
    let places = Vec::from_iter(counts.into_iter().map(place));
    (!places.is_empty()).then(|| places.join(", "))
}

/// The first keys, with the masks applied.
pub(super) fn list_keys<K: AsRef<[u8]>>(keys: &[K], policy: &Policy) -> String {
    let redactor = Redactor::without_record(&policy.dead_letters.mask, Redaction::Masked);
    let shown = |key: &K| {
        format!(
            "`{}`",
            redactor.name(&key.as_ref().escape_ascii().to_string())
        )
    };
    let listed = Vec::from_iter(keys.iter().take(LISTED_KEYS).map(shown)).join(", ");
    match keys.len().saturating_sub(LISTED_KEYS) {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}
