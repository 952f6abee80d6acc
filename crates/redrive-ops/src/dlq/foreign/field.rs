//! Values out of headers that may be repeated, null or malformed.

use std::borrow::Cow;
use std::str::FromStr;

use redrive_core::position::{Offset, Origin, Partition, TopicName};
use redrive_core::record::{Header, Record};
use redrive_core::time::Timestamp;
use redrive_topology::name::flaw_of_topic;

/// The value of the first header of this name. A null there is no reason to take a later one, which is of another hop.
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

/// As [`last`], for people to read.
pub(super) fn text<'a>(headers: &'a [Header], name: &str) -> Option<Cow<'a, str>> {
    last(headers, name).map(String::from_utf8_lossy)
}

/// The headers from the last one of this name on, or all: what the last hop wrote, if it begins with that name.
pub(super) fn since_last<'a>(headers: &'a [Header], name: &str) -> &'a [Header] {
    let start = headers
        .iter()
        .rposition(|header| header.name.as_str() == name);
    start
        .and_then(|start| headers.get(start..))
        .unwrap_or(headers)
}

/// The headers of a record but for those that a system has `added`.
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

/// A time, unless it lies before 1970: Kafka writes -1 for none, .NET the year 1.
pub(super) fn known(time: Timestamp) -> Option<Timestamp> {
    (time.as_millis() >= 0).then_some(time)
}

/// The origin in the first headers `topic`, `partition` and `offset` behind a prefix, with numbers in decimal.
pub(super) fn decimal_origin(headers: &[Header], prefix: &str) -> Option<Origin> {
    let part = |name| first(headers, &format!("{prefix}{name}"));
    origin(
        part("topic")?,
        Partition(decimal(part("partition")?)?),
        Offset(decimal(part("offset")?)?),
    )
}

/// The origin, if Kafka can have such a place.
pub(super) fn origin(topic: &[u8], partition: Partition, offset: Offset) -> Option<Origin> {
    let topic = str::from_utf8(topic).ok()?;
    let exists = flaw_of_topic(topic).is_none() && partition.0 >= 0 && offset.0 >= 0;
    exists.then(|| Origin {
        topic: TopicName::new(topic),
        partition,
        offset,
    })
}
