//! Builds the records that redrive would write, for the baseline loops. Their ids have the default
//! form, with a hash of the value.

use std::io::Write;

use anyhow::Result;
use rdkafka::message::{BorrowedMessage, Header, Headers, Message, OwnedHeaders};
use redrive_core::record::position::{Offset, Partition};
use redrive_core::state::Applied;
use redrive_core::state::guard::{Version, fingerprint};
use redrive_core::time::Timestamp;

use crate::load::VERSION;
use crate::stage::REASON;

const EVENT_ID: &str = "redrive-event-id";
const DUE: &str = "redrive-due";

/// The headers of an output record.
pub(crate) const RESULT: [&str; 2] = [EVENT_ID, "redrive-operation-id"];

/// The headers of a copy in a tier.
pub(crate) const COPY: [&str; 19] = [
    EVENT_ID,
    "redrive-operation-id",
    "redrive-origin-topic",
    "redrive-origin-partition",
    "redrive-origin-offset",
    "redrive-origin-timestamp",
    "redrive-first-attempt-at",
    "redrive-first-failed-at",
    "redrive-first-class",
    "redrive-first-reason",
    "redrive-first-lane",
    "redrive-deadline-at",
    "redrive-detail",
    "redrive-history",
    "redrive-attempt",
    "redrive-executions",
    "redrive-class",
    "redrive-reason",
    DUE,
];

/// The output headers for a source record or a retry copy. `text` is a scratch buffer.
pub(super) fn of_result(record: &BorrowedMessage<'_>, text: &mut Vec<u8>) -> Result<OwnedHeaders> {
    let mut headers = OwnedHeaders::new_with_capacity(3);
    text.clear();
    if let Some(id) = header(record, EVENT_ID) {
        text.extend_from_slice(id);
    } else {
        write!(
            text,
            "{}/{}/{}-{:016x}",
            record.topic(),
            record.partition(),
            record.offset(),
            fingerprint(record.payload())
        )?;
        headers = record
            .headers()
            .into_iter()
            .flat_map(Headers::iter)
            .fold(headers, OwnedHeaders::insert);
    }
    Ok(RESULT.into_iter().fold(headers, |headers, key| {
        headers.insert(Header {
            key,
            value: Some(&*text),
        })
    }))
}

/// The headers of the retry copy of a record whose first attempt failed at `at`.
pub(crate) fn of_copy(
    (topic, partition, offset): (&str, i32, i64),
    value: &[u8],
    at: i64,
    due: i64,
) -> OwnedHeaders {
    let [partition, offset, deadline, due, at] =
        [partition.into(), offset, at + 86_400_000, due, at].map(|number| number.to_string());
    let id = format!(
        "{topic}/{partition}/{offset}-{:016x}",
        fingerprint(Some(value))
    );
    let history = ["source transient", REASON, "1", &at, &at].join(" ");
    let class = "transient";
    let detail = "a rule of handler.passthrough.fail asks for it";
    let values: [&str; COPY.len()] = [
        &id, &id, topic, &partition, &offset, &at, &at, &at, class, REASON, "source", &deadline,
        detail, &history, "1", "1", class, REASON, &due,
    ];
    let headers = COPY.into_iter().zip(values).map(|(key, value)| Header {
        key,
        value: Some(value),
    });
    headers.fold(
        OwnedHeaders::new_with_capacity(COPY.len()),
        OwnedHeaders::insert,
    )
}

/// The state entry that marks a record's version as applied.
pub(super) fn applied(record: &BorrowedMessage<'_>) -> Result<bytes::Bytes> {
    let applied = Applied {
        record_key: None,
        version: Version(str::from_utf8(header(record, VERSION).unwrap_or_default())?.parse()?),
        first: None,
        skipped_from: None,
        fingerprint: fingerprint(record.payload()),
        at: Timestamp::from_millis(record.timestamp().to_millis().unwrap_or_default()),
        topic: record.topic(),
        partition: Partition(record.partition()),
        offset: Offset(record.offset()),
    };
    Ok(applied.to_bytes())
}

/// The due time of a retry copy.
pub(crate) fn due(record: &BorrowedMessage<'_>) -> Option<i64> {
    str::from_utf8(header(record, DUE)?).ok()?.parse().ok()
}

pub(crate) fn header<'a>(record: &'a BorrowedMessage<'_>, name: &str) -> Option<&'a [u8]> {
    record
        .headers()?
        .iter()
        .find(|header| header.key == name)?
        .value
}
