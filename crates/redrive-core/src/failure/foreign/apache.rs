//! Dead letters of Kafka Connect, Kafka Streams and share groups.
//!
//! All headers are text. Connect and Streams append a full set of headers at every hop and keep the
//! timestamp of the record. The broker writes only its own headers, and uses the write time.

use crate::failure::foreign::exception::ExceptionChain;
use crate::failure::foreign::{ForeignMetadata, ForeignSystem, field};
use crate::record::Record;
use crate::record::class::{Class, Reason, ReasonName};

/// The prefix of `DeadLetterQueueReporter` (KIP-298).
pub(super) const CONNECT: &str = "__connect.errors.";
/// The prefix of `ExceptionHandlerUtils` (KIP-1034).
pub(super) const STREAMS: &str = "__streams.errors.";
/// The prefix of `ShareGroupDLQStateManager` (KIP-1191).
pub(super) const SHARE_GROUP: &str = "__dlq.errors.";

pub(super) fn read_connect(record: &Record) -> ForeignMetadata {
    let hop = field::since_last(&record.headers, &format!("{CONNECT}stage"));
    let [stage, class, message, trace] = [
        "stage",
        "exception.class.name",
        "exception.message",
        "exception.stacktrace",
    ]
    .map(|name| field::text(hop, &format!("{CONNECT}{name}")));
    let chain = ExceptionChain::new(class.as_deref(), message.as_deref()).traced(trace.as_deref());
    // Connect retries only this exception, until `errors.retry.timeout`.
    let retried = chain.has("RetriableException");
    let converting = stage.is_some_and(|stage| stage.ends_with("_CONVERTER"));
    let class = match (converting, retried) {
        (true, true) => Class::Transient,
        (true, false) => Class::Poison,
        (false, true) => chain.class().unwrap_or(Class::Transient),
        (false, false) => chain.class().unwrap_or(Class::Permanent),
    };
    let own = field::own(record, |name| name.starts_with(CONNECT));
    ForeignMetadata {
        origin: field::decimal_origin(&record.headers, CONNECT),
        origin_timestamp: field::known(record.timestamp),
        class,
        is_undecodable: converting && !retried,
        // The default name of a sink's group.
        group: field::group(&record.headers, &format!("{CONNECT}connector.name"))
            .map(|name| format!("connect-{name}")),
        ..ForeignMetadata::of_exception(ForeignSystem::Connect, &chain, own)
    }
}

pub(super) fn read_streams(record: &Record) -> ForeignMetadata {
    let [class, message, trace] = ["exception", "message", "stacktrace"]
        .map(|name| field::text(&record.headers, &format!("{STREAMS}{name}")));
    let chain = ExceptionChain::new(class.as_deref(), message.as_deref()).traced(trace.as_deref());
    let own = field::own(record, |name| name.starts_with(STREAMS));
    ForeignMetadata {
        origin: field::decimal_origin(&record.headers, STREAMS),
        origin_timestamp: field::known(record.timestamp),
        has_payload: has_key_or_value(record),
        ..ForeignMetadata::of_exception(ForeignSystem::Streams, &chain, own)
    }
}

pub(super) fn read_share_group(record: &Record) -> ForeignMetadata {
    const LIMIT: ReasonName = ReasonName::from_static("delivery-count-exceeded");
    const REJECT: ReasonName = ReasonName::from_static("client-reject");
    let message = field::text(&record.headers, &format!("{SHARE_GROUP}message"));
    // The two causes of `ShareGroupDLQManager`; the broker never learns the consumer's exception.
    let (class, reason) = match message.as_deref() {
        Some("Offset delivery count exceeded the threshold.") => {
            (Class::Transient, Reason::Named(LIMIT))
        }
        Some("Offset rejected by client.") => (Class::Permanent, Reason::Named(REJECT)),
        Some(_) | None => (Class::Permanent, ForeignSystem::ShareGroup.reason()),
    };
    ForeignMetadata {
        origin: field::decimal_origin(&record.headers, SHARE_GROUP),
        origin_timestamp: None,
        class,
        reason,
        detail: ExceptionChain::new(None, message.as_deref()).detail(),
        attempts: field::last(&record.headers, &format!("{SHARE_GROUP}delivery.count"))
            .and_then(field::decimal),
        headers: field::own(record, |name| name.starts_with(SHARE_GROUP)),
        group: field::group(&record.headers, &format!("{SHARE_GROUP}group")),
        has_payload: has_key_or_value(record),
        is_undecodable: false,
    }
}

/// No header distinguishes a dead letter without a copied payload from a copy of a record with
/// neither key nor value. The latter is far rarer.
fn has_key_or_value(record: &Record) -> bool {
    record.key.is_some() || record.value.is_some()
}
