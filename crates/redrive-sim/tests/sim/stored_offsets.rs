//! Decodes the stored forms of finished offsets and deferred records. It shares no code with the
//! product, so the checks also pin the formats.

use crate::offset_set::OffsetSet;

/// The name in the key of a position entry: two parts, each after its length in four bytes.
pub(crate) fn position_name(key: &[u8]) -> Option<&str> {
    let name = key.strip_prefix(b"\0\0\0\x01p")?.get(4..)?;
    str::from_utf8(name).ok()
}

/// The lane that a state entry has the finished offsets of.
pub(crate) fn entry_lane(key: &[u8]) -> Option<&str> {
    position_name(key)?.strip_prefix("finished:")
}

pub(crate) fn in_entry(value: &[u8]) -> OffsetSet {
    decode(str::from_utf8(value.strip_prefix(&[2]).expect("format 2")).expect("text"))
}

/// The count and the listed offsets in the metadata of a committed offset.
pub(crate) fn in_metadata(metadata: &str) -> (usize, OffsetSet) {
    let mut words = metadata.split(' ');
    let field = words.find_map(|word| word.strip_prefix("finished=")?.split_once(':'));
    field.map_or_else(Default::default, |(count, listed)| {
        (count.parse().expect("a count"), decode(listed))
    })
}

/// The finished offsets above a committed offset. `None` if the count in its metadata is wrong.
pub(crate) fn at_commit(
    offset: i64,
    metadata: &str,
    entry: Option<&OffsetSet>,
) -> Option<OffsetSet> {
    let (count, mut finished) = in_metadata(metadata);
    if finished.len() < count {
        let stored = entry?.starting_at(offset);
        finished = finished.ranges().chain(stored.ranges()).collect();
    }
    (finished.len() == count).then_some(finished)
}

/// The count of the deferred records in the metadata of a source offset, and when the oldest stored
/// one became due.
pub(crate) fn deferred_in(metadata: &str) -> (usize, Option<i64>) {
    let value = |name| metadata.split(' ').find_map(|word| word.strip_prefix(name));
    let count = value("deferred=").and_then(|summary| summary.split_once('@'));
    (
        count.map_or(0, |(count, _)| count.parse().expect("a count")),
        value("stored-due=").map(|due| due.parse().expect("a time")),
    )
}

/// The position in the key of an entry that stores a deferred record.
pub(crate) fn body_position(key: &[u8]) -> Option<i64> {
    let position = key.strip_prefix(b"\0\0\0\x01h\0\0\0\x17\0redrive: deferred body\0\0\0\x08")?;
    Some(i64::from_be_bytes(position.try_into().ok()?))
}

fn decode(text: &str) -> OffsetSet {
    const DIGITS: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let mut bounds = Vec::new();
    let mut bound = 0;
    let mut shift = 0;
    for digit in text.chars().map(|c| DIGITS.find(c).expect("a digit")) {
        bound += (digit as i64 % 32) << shift;
        shift += 5;
        if digit < 32 {
            bounds.push(bound);
            shift = 0;
        }
    }
    assert!(shift == 0 && bounds.len().is_multiple_of(2), "`{text}`");
    bounds.chunks(2).map(|run| run[0]..run[1]).collect()
}
