//! Builds the records that operations write, and reads the headers of any record.

use std::str::FromStr;

use bytes::Bytes;

use redrive_core::record::position::{Offset, Origin, Partition, TopicName};
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::time::Timestamp;

pub(crate) fn header(name: HeaderName, value: impl ToString) -> Header {
    Header {
        name,
        value: Some(Bytes::from(value.to_string())),
    }
}

/// Builds a record to produce.
pub(crate) const fn record(
    at: Timestamp,
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<Header>,
) -> Record {
    Record {
        offset: Offset(0),
        timestamp: at,
        key,
        value,
        headers,
        unnamed_headers: 0,
        decoded: None,
    }
}

pub(crate) fn text<'a>(record: &'a Record, name: &HeaderName) -> Option<&'a str> {
    str::from_utf8(
        record
            .headers
            .iter()
            .rev()
            .find(|header| header.name == *name)?
            .value
            .as_ref()?,
    )
    .ok()
}

pub(crate) fn parsed<T: FromStr>(record: &Record, name: &HeaderName) -> Option<T> {
    text(record, name)?.parse().ok()
}

/// The place of a record that was read from this partition.
pub(crate) fn origin_of(topic: &TopicName, partition: Partition, record: &Record) -> Origin {
    Origin {
        topic: topic.clone(),
        partition,
        offset: record.offset,
    }
}
