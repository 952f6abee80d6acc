//! Dead letters of Spring Cloud Stream's Kafka binder (`KafkaMessageChannelBinder`, with `enableDlq`).
//!
//! Numbers are binary and big-endian. Each hop appends a full set of headers.

use crate::failure::foreign::exception::ExceptionChain;
use crate::failure::foreign::{ForeignMetadata, ForeignSystem, field};
use crate::record::Record;

const TOPIC: &str = "x-original-topic";
const TRACE: &str = "x-exception-stacktrace";
const EXCEPTION: [&str; 3] = ["x-exception-fqcn", "x-exception-message", TRACE];

pub(super) fn is_marker_header(name: &str, record: &Record) -> bool {
    name == TRACE && field::last(&record.headers, TOPIC).is_some()
}

pub(super) fn read(record: &Record) -> ForeignMetadata {
    let headers = record.headers.as_slice();
    let original = |part: &str| field::first(headers, &format!("x-original-{part}"));
    let hop = field::since_last(headers, TOPIC);
    let [class, message, trace] = EXCEPTION.map(|name| field::text(hop, name));
    let chain = ExceptionChain::new(class.as_deref(), message.as_deref()).traced(trace.as_deref());
    let own = field::own(record, is_added);
    ForeignMetadata {
        origin: field::binary_origin(original),
        origin_timestamp: original("timestamp").and_then(field::binary_time),
        is_undecodable: chain.is_of_spring_decoding(),
        ..ForeignMetadata::of_exception(ForeignSystem::CloudStream, &chain, own)
    }
}

/// Matches whole names, because applications may use the same prefixes.
fn is_added(name: &str) -> bool {
    let part = name.strip_prefix("x-original-");
    EXCEPTION.contains(&name)
        || matches!(
            part,
            Some("topic" | "partition" | "offset" | "timestamp" | "timestamp-type")
        )
}
