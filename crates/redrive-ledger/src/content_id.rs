//! Computes content ids from their description in `docs/reference/ids.md`.

use sha2::{Digest, Sha256};

use super::Seen;
use super::control::foreign;

/// An id has this many bytes of the hash.
const LENGTH: usize = 28;

/// `scope` is `<app>.<pipeline>`.
pub(crate) fn of(source: &Seen, scope: &str) -> String {
    let parts = [
        Some(scope.as_bytes()),
        source.key.as_deref(),
        source.value.as_deref(),
    ];
    let headers =
        foreign(source).flat_map(|(name, value)| [Some(name.as_bytes()), value.as_deref()]);
    let mut hash = Sha256::new_with_prefix(source.timestamp.to_be_bytes());
    for part in parts.into_iter().chain(headers) {
        let length = part.map_or(-1, |bytes| i64::try_from(bytes.len()).unwrap_or(i64::MAX));
        hash.update(length.to_be_bytes());
        hash.update(part.unwrap_or_default());
    }
    let bytes = hash.finalize().into_iter().take(LENGTH);
    bytes.fold("c1-".to_owned(), |id, byte| format!("{id}{byte:02x}"))
}
