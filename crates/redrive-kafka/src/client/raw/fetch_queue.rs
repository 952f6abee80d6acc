//! One prefetch queue for many partitions. Unlike those of the safe API, its errors name their
//! topic, and an end of partition has its offset.

use std::ffi::{CStr, CString, c_int, c_void};
use std::marker::PhantomData;
use std::ptr::{self, NonNull};
use std::slice;
use std::time::Duration;

use rdkafka::bindings as c;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::RDKafkaErrorCode;

use super::RawHeader;
use super::code::RawCode;
use crate::client::context::CallbackContext;
use crate::client::rebootstrap::WatchedClient;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_core::time::Timestamp;

/// A consumer whose prefetch limits apply to all its partitions together.
pub(crate) struct FetchQueue {
    queue: *mut c::rd_kafka_queue_t,
    consumer: WatchedClient<BaseConsumer<CallbackContext>>,
}

impl FetchQueue {
    pub(crate) fn new(consumer: WatchedClient<BaseConsumer<CallbackContext>>) -> Self {
        // SAFETY: the client lives, and is dropped after the queue.
        let queue = unsafe { c::rd_kafka_queue_new(consumer.client().native_ptr()) };
        Self { queue, consumer }
    }

    pub(crate) fn consumer(&self) -> &BaseConsumer<CallbackContext> {
        &self.consumer
    }

    /// Must precede the assignment of a partition.
    pub(crate) fn attach(&self, topic: &TopicName, partition: Partition) {
        // A topic name has no NUL.
        let topic = CString::new(topic.as_str()).unwrap_or_default();
        let client = self.consumer.client().native_ptr();
        // SAFETY: the client and both queues live. Destroying the handle leaves the forwarding.
        unsafe {
            let own = c::rd_kafka_queue_get_partition(client, topic.as_ptr(), partition.0);
            if !own.is_null() {
                c::rd_kafka_queue_forward(own, self.queue);
                c::rd_kafka_queue_destroy(own);
            }
        }
    }

    pub(crate) fn next(&self, timeout: Duration) -> Option<Fetched<'_>> {
        let millis = c_int::try_from(timeout.as_millis()).unwrap_or(c_int::MAX);
        // SAFETY: the queue lives. The caller owns the message.
        let message = NonNull::new(unsafe { c::rd_kafka_consume_queue(self.queue, millis) })?;
        Some(Fetched(message, PhantomData))
    }
}

impl Drop for FetchQueue {
    fn drop(&mut self) {
        // SAFETY: the queue is owned, its client still lives, and no message is borrowed.
        unsafe { c::rd_kafka_queue_destroy(self.queue) };
    }
}

/// A record, or an error of its partition. Fields are read through the pointer, since the error
/// code may be outside its enum.
pub(crate) struct Fetched<'queue>(NonNull<c::rd_kafka_message_t>, PhantomData<&'queue ()>);

impl Fetched<'_> {
    pub(crate) fn error(&self) -> Option<RDKafkaErrorCode> {
        // SAFETY: the message lives, and the field is a C enum of the size of `RawCode`.
        let code = unsafe { (&raw const (*self.0.as_ptr()).err).cast::<RawCode>().read() };
        Some(code.known()).filter(|code| *code != RDKafkaErrorCode::NoError)
    }

    /// `None` for an error of the whole client.
    pub(crate) fn place(&self) -> Option<(&str, Partition, Offset)> {
        let message = self.0.as_ptr();
        // SAFETY: the message lives, and keeps its topic alive.
        unsafe {
            let topic = NonNull::new((*message).rkt)?;
            let name = CStr::from_ptr(c::rd_kafka_topic_name(topic.as_ptr()));
            let partition = (*message).partition;
            let offset = (*message).offset;
            Some((name.to_str().ok()?, Partition(partition), Offset(offset)))
        }
    }

    /// -1 if the record has none.
    pub(crate) fn timestamp(&self) -> Timestamp {
        // SAFETY: the message lives, and the type is optional.
        let millis = unsafe { c::rd_kafka_message_timestamp(self.0.as_ptr(), ptr::null_mut()) };
        Timestamp::from_millis(millis)
    }

    pub(crate) fn key_and_value(&self) -> (Option<&[u8]>, Option<&[u8]>) {
        let message = self.0.as_ptr();
        // SAFETY: a part that is not null has this length, and lives as long as the message.
        unsafe {
            let part = |start: *mut c_void, length| {
                (!start.is_null()).then(|| slice::from_raw_parts(start.cast::<u8>(), length))
            };
            (
                part((*message).key, (*message).key_len),
                part((*message).payload, (*message).len),
            )
        }
    }

    pub(crate) fn headers(&self) -> impl Iterator<Item = RawHeader<'_>> {
        // SAFETY: the message lives as long as `self`.
        unsafe { super::headers_of(self.0.as_ptr()) }
    }
}

impl Drop for Fetched<'_> {
    fn drop(&mut self) {
        // SAFETY: the message is owned, and its client still lives.
        unsafe { c::rd_kafka_message_destroy(self.0.as_ptr()) };
    }
}
