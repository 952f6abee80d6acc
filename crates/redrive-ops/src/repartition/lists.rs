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

/// Starts the last line of a refusal that names keys.
const KEYS: &str = "\nkeys: ";

/// A refusal as it may be logged.
pub fn without_keys(refusal: &str) -> &str {
    refusal.split_once(KEYS).map_or(refusal, |(text, _)| text)
}

/// The last line of a refusal: the first keys, with the masks applied.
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
        0 => format!("{KEYS}{listed}"),
        more => format!("{KEYS}{listed} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_logged_refusal_has_no_keys() {
        let refusal = format!(
            "refused\nhint: wait{}",
            list_keys(&["ada"], &Policy::default())
        );
        assert!(refusal.contains("`ada`"), "{refusal}");
        assert_eq!(without_keys(&refusal), "refused\nhint: wait");
    }
}
