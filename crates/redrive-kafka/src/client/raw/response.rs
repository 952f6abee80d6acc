//! Checks the response to an admin request before its results are read.

use std::slice;

use rdkafka::bindings as c;
use rdkafka::error::RDKafkaErrorCode;

use super::code;

/// Returns the error of an admin request as a whole.
///
/// # Safety
///
/// The event must be null or live.
pub(super) unsafe fn check_event(event: *mut c::rd_kafka_event_t) -> Result<(), RDKafkaErrorCode> {
    if event.is_null() {
        return Err(RDKafkaErrorCode::OperationTimedOut);
    }
    // SAFETY: by the caller.
    let error = unsafe { code::of_event(event) }.known();
    if error == RDKafkaErrorCode::NoError {
        Ok(())
    } else {
        Err(error)
    }
}

/// Returns one result for each of the `requested` resources. If the broker omits a resource,
/// librdkafka leaves a null at its position, or ends the list early.
///
/// # Safety
///
/// `list` must be null, or point to `count` pointers that live for `'event`.
pub(super) unsafe fn results<'event, T>(
    list: *const *const T,
    count: usize,
    requested: usize,
) -> Result<&'event [*const T], RDKafkaErrorCode> {
    let results = if list.is_null() {
        &[]
    } else {
        // SAFETY: by the caller.
        unsafe { slice::from_raw_parts(list, count) }
    };
    if results.len() != requested || results.iter().any(|result| result.is_null()) {
        return Err(RDKafkaErrorCode::BadMessage);
    }
    Ok(results)
}
