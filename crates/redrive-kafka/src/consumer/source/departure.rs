//! Takes a client out of its group and closes it.

use std::convert::Infallible;
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TryRecvError, bounded};
use rdkafka::consumer::Consumer;

use super::CLIENT;
use super::session::{any_broker_responds, coordinator_responds};
use crate::client::error::ClientError;
use crate::client::raw::{self, GroupMembership};
use crate::client::stopwatch::MonotonicTimer;
use crate::consumer::reader::Reader;
use redrive_topology::model::{Pipeline, Protocol};

/// Poll interval while leaving the group. No callback signals completion.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The backoff between attempts to reach the coordinator.
const BACKOFF: Duration = Duration::from_millis(200);
/// How long a replaced client may take to leave once the coordinator responds. It covers the
/// client's reconnect backoff of 2 s.
const LEAVE_WITHIN: Duration = Duration::from_secs(5);

/// A replaced client. It closes on its own thread, because that blocks during an outage.
#[derive(Debug)]
pub(super) struct Departure {
    closed: Receiver<Infallible>,
    /// Dropping this ends the client's wait for the coordinator.
    cancel: Sender<Infallible>,
    awaited_since: Option<MonotonicTimer>,
}

impl Departure {
    pub(super) fn start(
        reader: Reader,
        protocol: Protocol,
        pipeline: &Pipeline,
    ) -> Result<Self, ClientError> {
        let (closing, closed) = bounded(0);
        let (cancel, cancelled) = bounded(0);
        // No transaction has offsets for this topic, so a request for them never waits.
        let topic = pipeline.state.name.clone();
        let leave = move || {
            // librdkafka sends no leave request without a connection. The next client would then
            // wait for this member's session, which is long under KIP-848.
            let retries = || cancelled.recv_timeout(BACKOFF) == Err(RecvTimeoutError::Timeout);
            while protocol == Protocol::Consumer
                && !coordinator_responds(reader.consumer(), &topic)
                && retries()
            {
                while !any_broker_responds(reader.consumer(), &topic) && retries() {}
            }
            // This precedes any acknowledgement, after which a subscribed client would rejoin.
            reader.consumer().unsubscribe();
            close(reader, LEAVE_WITHIN);
            drop(closing);
        };
        thread::Builder::new()
            .name(format!("{}-departure", pipeline.name))
            .spawn(leave)
            .map_err(|source| ClientError::Thread {
                client: CLIENT,
                source,
            })?;
        Ok(Self {
            closed,
            cancel,
            awaited_since: None,
        })
    }

    /// Whether the next client may join: this one has closed, or has had time to since the first
    /// call.
    pub(super) fn poll_finished(&mut self) -> bool {
        let since = self.awaited_since.get_or_insert_with(MonotonicTimer::start);
        since.elapsed() >= LEAVE_WITHIN || self.closed.try_recv() == Err(TryRecvError::Disconnected)
    }

    /// Waits for the client to close, for up to `timeout`.
    pub(super) fn finish(self, timeout: Duration) {
        drop(self.cancel);
        let _ = self.closed.recv_timeout(timeout);
    }
}

/// Waits for the response to a static member's first join, for up to `timeout`. The coordinator adds
/// the member when the request arrives, but only the response has the member id to leave with.
pub(super) fn await_member_id(reader: &mut Reader, timeout: Duration) {
    let begun = MonotonicTimer::start();
    while raw::membership(reader.consumer()) == GroupMembership::Outside
        && begun.elapsed() < timeout
        && reader.listen().is_ok()
    {
        thread::sleep(POLL_INTERVAL);
    }
}

/// Closes an unsubscribed client once it has left the group, or after `timeout`.
pub(super) fn close(mut reader: Reader, timeout: Duration) {
    reader.begin_close();
    let consumer = reader.consumer();
    let begun = MonotonicTimer::start();
    // librdkafka leaves some time after the last rebalance is served, and a static member does not
    // leave once it is closing.
    while raw::membership(consumer) != GroupMembership::Outside && begun.elapsed() < timeout {
        let _ = consumer.poll(POLL_INTERVAL);
    }
    drop(reader);
}
