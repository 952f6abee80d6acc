//! Reads values from headers that may be repeated, null or malformed.

use std::borrow::Cow;
use std::str::FromStr;

use crate::record::position::{Offset, Origin, Partition, TopicName};
use crate::record::{Header, Record};
use crate::text::topic_name::topic_name_error;
use crate::time::Timestamp;

/// The value of the first header with this name. A null does not fall back to a later header, which
/// belongs to another hop.
pub(super) fn first<'a>(headers: &'a [Header], name: &str) -> Option<&'a [u8]> {
    headers
        .iter()
        .find(|header| header.name.as_str() == name)?
        .value
        .as_deref()
}

/// The value of the last header of this name.
pub(super) fn last<'a>(headers: &'a [Header], name: &str) -> Option<&'a [u8]> {
    headers
        .iter()
        .rfind(|header| header.name.as_str() == name)?
        .value
        .as_deref()
}

/// Like [`last`], as lossy UTF-8.
pub(super) fn text<'a>(headers: &'a [Header], name: &str) -> Option<Cow<'a, str>> {
    last(headers, name).map(String::from_utf8_lossy)
}

/// The headers that the last hop wrote, given the name that each hop writes first. All headers if
/// that name is absent.
pub(super) fn since_last<'a>(headers: &'a [Header], name: &str) -> &'a [Header] {
    let start = headers
        .iter()
        .rposition(|header| header.name.as_str() == name);
    start
        .and_then(|start| headers.get(start..))
        .unwrap_or(headers)
}

/// The headers of a record, except those that a system `added`.
pub(super) fn own(record: &Record, added: impl Fn(&str) -> bool) -> Vec<Header> {
    record
        .headers
        .iter()
        .filter(|header| !added(header.name.as_str()))
        .cloned()
        .collect()
}

/// A number in decimal digits, without a sign.
pub(super) fn decimal<T: FromStr>(value: &[u8]) -> Option<T> {
    let digits = str::from_utf8(value)
        .ok()
        .filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()))?;
    digits.parse().ok()
}

/// `None` for a time before 1970. For a missing time Kafka writes -1 and .NET the year 1.
pub(super) fn known(time: Timestamp) -> Option<Timestamp> {
    (time.as_millis() >= 0).then_some(time)
}

/// Reads the origin from the first `topic`, `partition` and `offset` headers with this prefix. The
/// numbers are decimal.
pub(super) fn decimal_origin(headers: &[Header], prefix: &str) -> Option<Origin> {
    let part = |name| first(headers, &format!("{prefix}{name}"));
    origin(
        part("topic")?,
        Partition(decimal(part("partition")?)?),
        Offset(decimal(part("offset")?)?),
    )
}

/// The origin, if it is a valid Kafka position.
pub(super) fn origin(topic: &[u8], partition: Partition, offset: Offset) -> Option<Origin> {
    let topic = str::from_utf8(topic).ok()?;
    let exists = topic_name_error(topic).is_none() && partition.0 >= 0 && offset.0 >= 0;
    exists.then(|| Origin {
        topic: TopicName::new(topic),
        partition,
        offset,
    })
}

/// An origin whose numbers are binary and big-endian. `part` returns the header for `topic`,
/// `partition` or `offset`.
pub(super) fn binary_origin<'a>(part: impl Fn(&str) -> Option<&'a [u8]>) -> Option<Origin> {
    let partition = int(part("partition")?)?;
    let offset = long(part("offset")?)?;
    origin(part("topic")?, Partition(partition), Offset(offset))
}

pub(super) fn binary_time(value: &[u8]) -> Option<Timestamp> {
    known(Timestamp::from_millis(long(value)?))
}

pub(super) fn int(value: &[u8]) -> Option<i32> {
    value.try_into().ok().map(i32::from_be_bytes)
}

fn long(value: &[u8]) -> Option<i64> {
    value.try_into().ok().map(i64::from_be_bytes)
}

/// The name of a consumer group, from the last header with this name.
pub(super) fn group(headers: &[Header], name: &str) -> Option<String> {
    text(headers, name)
        .filter(|group| !group.is_empty())
        .map(Cow::into_owned)
}
