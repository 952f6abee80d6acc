//! Dead letters of Wolverine (`DeadLetterQueueConstants.cs`, `KafkaRetryNaming.cs`,
//! `EnvelopeMapper.cs`).
//!
//! All headers are text, and every hop overwrites them. The envelope (`id`, `message-type`,
//! `content-type`, …) belongs to the sender and is kept, because Wolverine needs it to find a
//! handler.

use crate::failure::foreign::exception::ExceptionChain;
use crate::failure::foreign::{ForeignMetadata, ForeignSystem, class_after, field};
use crate::record::position::{Offset, Origin, Partition};
use crate::record::{Header, Record};
use crate::time::Timestamp;

pub(super) fn is_marker_header(name: &str, record: &Record) -> bool {
    // This name alone is too generic.
    name == "exception-type"
        && ["failed-at", "wolverine-protocol-version"]
            .iter()
            .any(|name| field::last(&record.headers, name).is_some())
}

pub(super) fn read(record: &Record) -> ForeignMetadata {
    let headers = record.headers.as_slice();
    // `exception-stack` holds frames only, no inner exception.
    let [class, message] =
        ["exception-type", "exception-message"].map(|name| field::text(headers, name));
    let chain = ExceptionChain::new(class.as_deref(), message.as_deref());
    let counts = ["attempts", "wolverine-kafka-retry-attempt"].into_iter();
    // The count is 0 if no handler was reached.
    let attempts = counts
        .filter_map(|name| field::decimal(field::last(headers, name)?))
        .max();
    let attempts = attempts.filter(|attempts| *attempts > 0);
    let own = field::own(record, |name| {
        ADDED.contains(&name) || name.starts_with("wolverine-kafka-retry-")
    });
    ForeignMetadata {
        origin: origin(headers),
        origin_timestamp: sent_at(headers),
        class: chain.class().unwrap_or(class_after(attempts)),
        attempts,
        ..ForeignMetadata::of_exception(ForeignSystem::Wolverine, &chain, own)
    }
}

const ADDED: [&str; 8] = [
    "exception-type",
    "exception-message",
    "exception-stack",
    "failed-at",
    "original-destination",
    "original-partition",
    "original-offset",
    "attempts",
];

fn origin(headers: &[Header]) -> Option<Origin> {
    let part = |name| field::last(headers, name);
    // The scheme is `kafka`, or the name of an additional broker.
    let (_, topic) = str::from_utf8(part("original-destination")?)
        .ok()?
        .split_once("://topic/")?;
    // After a retry topic, partition and offset refer to that topic. The original position is lost.
    if part("wolverine-kafka-retry-source").is_some_and(|source| source != topic.as_bytes()) {
        return None;
    }
    let partition = Partition(field::decimal(part("original-partition")?)?);
    field::origin(
        topic.as_bytes(),
        partition,
        Offset(field::decimal(part("original-offset")?)?),
    )
}

/// Reads `yyyy-MM-dd HH:mm:ss:ffffff Z`.
fn sent_at(headers: &[Header]) -> Option<Timestamp> {
    let text = field::text(headers, "sent-at")?;
    let (seconds, fraction) = text.strip_suffix(" Z")?.rsplit_once(':')?;
    Timestamp::from_rfc3339(format!("{seconds}.{fraction}Z").as_bytes()).and_then(field::known)
}
