//! Default event ids that differ between pipelines, clusters and incarnations of a source topic.
//!
//! An id depends on the source record alone, not on the broker's topic id. So every worker and
//! operator command derives the same one, and a record that takes over an offset after log
//! truncation gets another.

use bytes::Bytes;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use crate::record::envelope::Envelope;

/// The origin in a default id that has one.
pub fn origin_in(id: &str) -> Option<crate::record::position::Origin> {
    let read = crate::record::position::Origin::read;
    read(id).or_else(|| read(id.rsplit_once('-')?.0))
}

/// Returns whether `typed`, an operator's input, refers to `id`. An origin such as `orders/3/17`
/// also matches that record's unique id.
pub fn is_named_by(id: &str, typed: &str) -> bool {
    let is_hash =
        |hash: &str| hash.len() == 16 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    id == typed
        || id
            .rsplit_once('-')
            .is_some_and(|(origin, hash)| origin == typed && is_hash(hash))
            && crate::record::position::Origin::read(typed).is_some()
}

/// Handlers store these ids: the hash and its input must never change.
pub(crate) fn of(envelope: &Envelope, scope: &str) -> Bytes {
    let [scope, key, value] = [
        Some(scope.as_bytes()),
        envelope.key.as_deref(),
        envelope.value.as_deref(),
    ];
    let length = |part: Option<&[u8]>| {
        let length = part.and_then(|part| i64::try_from(part.len()).ok());
        length.unwrap_or(-1).to_be_bytes()
    };
    let hash = hash_of(&[
        &envelope.origin_timestamp.as_millis().to_be_bytes(),
        &length(scope),
        scope.unwrap_or_default(),
        &length(key),
        key.unwrap_or_default(),
        &length(value),
        value.unwrap_or_default(),
    ]);
    // With the exact capacity this takes one allocation. `format!` grows its buffer several times.
    envelope.origin.with_text_parts(|parts| {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        let mut id = Vec::with_capacity(length + 17);
        for part in parts {
            id.extend_from_slice(part.as_bytes());
        }
        id.push(b'-');
        id.extend_from_slice(hash.to_be_bytes().map(hex_digits).as_flattened());
        id.into()
    })
}

fn hex_digits(byte: u8) -> [u8; 2] {
    [byte >> 4, byte & 15].map(|digit| match digit {
        0..10 => b'0' + digit,
        _ => b'a' + (digit - 10),
    })
}

/// The XXH3-64 hash of the concatenated parts.
fn hash_of(parts: &[&[u8]]) -> u64 {
    // For a small record, a copy costs less than the state of the streaming hasher.
    let mut buffer = [0; 1024];
    if let Some(joined) = buffer.get_mut(..parts.iter().map(|part| part.len()).sum()) {
        let mut rest = &mut *joined;
        for part in parts {
            let (head, tail) = rest.split_at_mut(part.len());
            head.copy_from_slice(part);
            rest = tail;
        }
        return xxh3_64(joined);
    }
    let mut hash = Xxh3Default::new();
    parts.iter().for_each(|part| hash.update(part));
    hash.digest()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_of_every_size_get_the_hash_of_the_streaming_hasher() {
        let bytes: Vec<u8> = (0..=250).cycle().take(1_100).collect();
        for length in 0..=bytes.len() {
            let mut expected = Xxh3Default::new();
            expected.update(&bytes[..length]);
            let (head, tail) = bytes[..length].split_at(length / 3);
            assert_eq!(hash_of(&[head, tail]), expected.digest(), "{length}");
        }
    }
}
