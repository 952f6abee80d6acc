//! Waits for a producer's events. The safe API can only poll with a timeout, and cannot be
//! interrupted.

use std::ffi::c_void;
use std::marker::PhantomData;
use std::ptr;
use std::sync::Arc;
use std::thread::{self, Thread};

use rdkafka::bindings;
use rdkafka::client::{Client, ClientContext};

/// A client's queue of delivery reports, errors, logs and statistics.
pub(crate) struct MainQueue<'client> {
    queue: *mut bindings::rd_kafka_queue_t,
    /// The callback has a pointer to it.
    _thread: Arc<Thread>,
    _client: PhantomData<&'client ()>,
}

impl<'client> MainQueue<'client> {
    /// Unparks the calling thread whenever the queue becomes non-empty, until this is dropped.
    pub(crate) fn watch<C: ClientContext>(client: &'client Client<C>) -> Self {
        let thread = Arc::new(thread::current());
        let opaque = Arc::as_ptr(&thread).cast_mut().cast();
        // SAFETY: the client outlives the queue handle, and `drop` removes the callback before
        // `thread` is freed.
        let queue = unsafe {
            let queue = bindings::rd_kafka_queue_get_main(client.native_ptr());
            bindings::rd_kafka_queue_cb_event_enable(queue, Some(unpark), opaque);
            queue
        };
        Self {
            queue,
            _thread: thread,
            _client: PhantomData,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        // SAFETY: the handle is valid until `drop`.
        unsafe { bindings::rd_kafka_queue_length(self.queue) == 0 }
    }
}

/// Whether a client has no event to serve.
pub(crate) fn is_served<C: ClientContext>(client: &Client<C>) -> bool {
    // SAFETY: the client outlives the queue handle, which is destroyed once.
    unsafe {
        let queue = bindings::rd_kafka_queue_get_main(client.native_ptr());
        let length = bindings::rd_kafka_queue_length(queue);
        bindings::rd_kafka_queue_destroy(queue);
        length == 0
    }
}

impl Drop for MainQueue<'_> {
    fn drop(&mut self) {
        // SAFETY: the handle is destroyed once. librdkafka calls and removes the callback under the
        // queue's lock, so no call is running afterwards.
        unsafe {
            bindings::rd_kafka_queue_cb_event_enable(self.queue, None, ptr::null_mut());
            bindings::rd_kafka_queue_destroy(self.queue);
        }
    }
}

/// # Safety
///
/// `thread` must point to a live [`Thread`].
unsafe extern "C" fn unpark(_: *mut bindings::rd_kafka_t, thread: *mut c_void) {
    // SAFETY: guaranteed by the caller.
    unsafe { &*thread.cast::<Thread>() }.unpark();
}
