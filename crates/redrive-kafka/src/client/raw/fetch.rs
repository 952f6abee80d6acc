//! Inspects and limits a consumer's fetches.

use std::ffi::{CStr, CString};
use std::ptr;
use std::sync::LazyLock;

use rdkafka::bindings;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::types::RDKafkaRespErr;
use rdkafka::util::get_rdkafka_version;

use redrive_core::record::position::{Offset, Partition};

/// The number of records, markers and errors in a partition's prefetch queue.
pub(crate) fn queue_length<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    topic: &CStr,
    partition: Partition,
) -> usize {
    let client = consumer.client().native_ptr();
    // SAFETY: the client is borrowed. The handle is used only before it is destroyed, which leaves
    // the queue intact.
    unsafe {
        let queue = bindings::rd_kafka_queue_get_partition(client, topic.as_ptr(), partition.0);
        if queue.is_null() {
            return 0;
        }
        let length = bindings::rd_kafka_queue_length(queue);
        bindings::rd_kafka_queue_destroy(queue);
        length
    }
}

/// A partition's high watermark in the latest fetch response. Sends no request.
pub(crate) fn high_watermark<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    topic: &CStr,
    partition: Partition,
) -> Option<Offset> {
    let mut low = 0;
    let mut high = 0;
    // SAFETY: the client and the name are borrowed, and the call writes only the two integers.
    let answer = unsafe {
        bindings::rd_kafka_get_watermark_offsets(
            consumer.client().native_ptr(),
            topic.as_ptr(),
            partition.0,
            &raw mut low,
            &raw mut high,
        )
    };
    (answer == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR && high >= 0).then_some(Offset(high))
}

/// An integer property that librdkafka reads again for every fetch request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FetchProperty {
    MaxBytes,
    WaitMaxMs,
}

/// The librdkafka release whose source was checked against the safety comment in [`set`]: 2.16.0.
const CHECKED_VERSION: i32 = 0x0210_00ff;

/// Whether [`set`] works with the linked librdkafka. An application can link another version than
/// the one in this repository's lock file.
pub(crate) fn is_adjustable() -> bool {
    static IS_CHECKED: LazyLock<bool> = LazyLock::new(|| {
        let (number, version) = get_rdkafka_version();
        if number != CHECKED_VERSION {
            tracing::warn!(
                version,
                "fetch sizes cannot be adjusted with this librdkafka version; throughput is lower \
                 unless `fetch.max.bytes` is set"
            );
        }
        number == CHECKED_VERSION
    });
    *IS_CHECKED
}

/// Changes a property for the following fetch requests. Does nothing unless [`is_adjustable`].
///
/// librdkafka documents a client's configuration as read-only, and has no other way to change a
/// fetch at run time. `docs/operations/memory.md` says what fixed values cost. The broker test `memory` fails
/// if the change has no effect.
pub(crate) fn set<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    property: FetchProperty,
    value: usize,
) {
    if !is_adjustable() {
        return;
    }
    let name = match property {
        FetchProperty::MaxBytes => c"fetch.max.bytes",
        FetchProperty::WaitMaxMs => c"fetch.wait.max.ms",
    };
    let Ok(value) = CString::new(value.to_string()) else {
        return;
    };
    // SAFETY: by C's rules this is a data race, because the broker threads load the value without a
    // lock. It is therefore made only in `CHECKED_VERSION`, where all of the following holds:
    // - The configuration is part of the borrowed client, in writable memory.
    // - The call allocates and frees nothing. It stores one aligned `int`, and sets the property's
    //   "modified" bit, which has been set since the client was created.
    // - A running consumer loads that `int` only in `rd_kafka_broker_fetch_toppars`, for a field of
    //   the request, its timeout and its blocking flag. No buffer size or index depends on it, and
    //   any mix of old and new values is valid.
    unsafe {
        bindings::rd_kafka_conf_set(
            bindings::rd_kafka_conf(consumer.client().native_ptr()).cast_mut(),
            name.as_ptr(),
            value.as_ptr(),
            ptr::null_mut(),
            0,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_linked_librdkafka_is_the_checked_version() {
        assert!(
            is_adjustable(),
            "check the safety comment in `set` against the source of librdkafka {:x?}, then update \
             `CHECKED_VERSION` and docs/operations/memory.md",
            get_rdkafka_version()
        );
    }
}
