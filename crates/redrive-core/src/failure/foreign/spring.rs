//! Dead letters of Spring for Apache Kafka's `DeadLetterPublishingRecoverer`, with the names in
//! `KafkaHeaders`.
//!
//! Numbers are binary and big-endian. A custom recoverer writes `kafka_dlt-*` and appends the
//! position at every hop. The retry-topic recoverer writes the same names without `dlt-`, keeps the
//! first position and appends `retry_topic-*`. Each replaces only the exception of its own header
//! family, so a record that passed through both has two.

use crate::failure::foreign::exception::ExceptionChain;
use crate::failure::foreign::{ForeignMetadata, ForeignSystem, class_after, field};
use crate::record::class::Class;
use crate::record::{Header, Record};

pub(super) fn is_marker_header(name: &str) -> bool {
    [
        "kafka_dlt-",
        "kafka_original-",
        "kafka_exception-",
        "kafka_key-exception-",
    ]
    .iter()
    .any(|prefix| name.starts_with(prefix))
}

pub(super) fn read(record: &Record) -> ForeignMetadata {
    let headers = record.headers.as_slice();
    let names = || headers.iter().map(|header| header.name.as_str());
    let first_family = names()
        .find_map(|name| family(name, "original-topic"))
        .unwrap_or(DLT);
    let original = |part: &str| field::first(headers, &format!("{first_family}original-{part}"));

    // If both key and value are invalid, the value's exception is written last.
    let thrown = names().rev().find_map(|name| {
        let of = |part| Some((family(name, &format!("{part}exception-fqcn"))?, part));
        of("").or_else(|| of("key-"))
    });
    let (last_family, part) = thrown.unwrap_or((first_family, ""));
    let hop = field::since_last(headers, &format!("{last_family}{part}exception-fqcn"));
    let [class, message, trace] = ["fqcn", "message", "stacktrace"]
        .map(|name| field::text(hop, &format!("{last_family}{part}exception-{name}")));
    let cause = field::text(hop, &format!("{last_family}exception-cause-fqcn"));
    // The message combines those of the wrapper and the cause.
    let chain = ExceptionChain::new(class.as_deref(), message.as_deref())
        .caused_by(cause.as_deref(), cause.as_ref().and(message.as_deref()))
        .traced(trace.as_deref());

    // The retry-topic recoverer keeps the group that an earlier recoverer has written.
    let group = if last_family != DLT && names().any(|name| name == "kafka_dlt-original-topic") {
        None
    } else {
        field::group(headers, "kafka_dlt-original-consumer-group")
    };
    let attempts = attempts(headers);
    let own = field::own(record, is_added);
    ForeignMetadata {
        origin: field::binary_origin(original),
        origin_timestamp: original("timestamp").and_then(field::binary_time),
        // No listener is called after deserialisation fails, so the outcome is known even after a
        // timeout.
        class: if chain.has("DeserializationException") {
            Class::Poison
        } else {
            chain.class().unwrap_or(class_after(attempts))
        },
        attempts,
        is_undecodable: chain.is_of_spring_decoding(),
        group,
        ..ForeignMetadata::of_exception(ForeignSystem::Spring, &chain, own)
    }
}

const DLT: &str = "kafka_dlt-";

/// The prefix of `name`, if it is the header `rest` of one of the two families.
fn family(name: &str, rest: &str) -> Option<&'static str> {
    [DLT, "kafka_"]
        .into_iter()
        .find(|prefix| name.strip_prefix(prefix) == Some(rest))
}

fn attempts(headers: &[Header]) -> Option<u32> {
    let made = match field::last(headers, "retry_topic-attempts") {
        // The number of the next attempt. Old versions write one byte
        // (`DeadLetterPublishingRecovererFactory`).
        Some([next]) => i32::from(*next) - 1,
        Some(next) => field::int(next)?.checked_sub(1)?,
        None => field::int(field::last(headers, "kafka_deliveryAttempt")?)?,
    };
    u32::try_from(made).ok().filter(|made| *made > 0)
}

fn is_added(name: &str) -> bool {
    is_marker_header(name)
        || name.starts_with("retry_topic-")
        || name.starts_with("springDeserializerException")
        || matches!(name, "kafka_deliveryAttempt" | "kafka_listenerInfo")
}
