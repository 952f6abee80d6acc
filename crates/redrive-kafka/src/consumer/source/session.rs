//! Renews a member's [`Lease`] while the process runs and reaches the group coordinator.
//!
//! librdkafka does not expose its heartbeats. It applies the session timeout only under the classic
//! protocol and between rebalances (`rd_kafka_cgrp_serve`). So a thread sends requests of its own.
//! It uses another client, because a JoinGroup request blocks the member's connection for a whole
//! rebalance.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::RDKafkaErrorCode;

use crate::client::background::{BackgroundThread, CancelFlag};
use crate::client::error::ClientError;
use crate::client::offsets::{self, is_coordinator_moving};
use crate::client::session::{REQUEST_TIMEOUT, SessionClient};
use crate::client::stopwatch::MonotonicTimer;
use crate::client::{config, retried};
use crate::consumer::lease::Lease;
use redrive_core::record::position::{Partition, TopicName};
use redrive_topology::model::{Kafka, Pipeline, Protocol};

const CLIENT: &str = "session";

/// The longest interval between requests. It shortens the pause that a worker survives.
const MAX_INTERVAL: Duration = Duration::from_secs(1);

/// Renews the current lease, and replaces an ended one when the coordinator responds.
#[derive(Debug)]
pub(super) struct SessionMonitor {
    current: Arc<Mutex<Lease>>,
    thread: BackgroundThread<Infallible>,
}

impl SessionMonitor {
    /// The first lease starts now, which is before the member's session does.
    pub(super) fn start(kafka: &Kafka, pipeline: &Pipeline) -> Result<Self, ClientError> {
        let client = SessionClient::of(kafka, pipeline)?;
        let duration = lease_duration(kafka.protocol, pipeline.workers.session_timeout);
        let interval = (duration / 10).min(MAX_INTERVAL);
        let current = Arc::new(Mutex::new(Lease::new(duration, MonotonicTimer::start())));
        let shared = Arc::clone(&current);
        let topic = pipeline.source.clone();
        let name = format!("{}-{CLIENT}", pipeline.name);
        let ending = CancelFlag::default();
        let thread = BackgroundThread::pooled(name, ending.clone(), move |_| {
            if !ending.is_cancelled() {
                renew(&shared, duration, &client, &topic);
            }
            Some(interval)
        });
        let thread = thread.map_err(|source| ClientError::Thread {
            client: CLIENT,
            source,
        })?;
        Ok(Self { current, thread })
    }

    /// Returns the latest lease, which may have ended.
    pub(super) fn lease(&self) -> Lease {
        lock(&self.current).clone()
    }

    /// Sends the next request without waiting for the interval.
    pub(super) fn wake(&self) {
        self.thread.wake();
    }
}

/// Renews the lease if the coordinator responds, or replaces it if it has ended.
fn renew(current: &Mutex<Lease>, duration: Duration, client: &SessionClient, topic: &TopicName) {
    client.serve();
    let has_ended = lock(current).remaining().is_err();
    if has_ended && !any_broker_responds(client, topic) {
        return;
    }
    // A response may wait in the socket during a pause, so the request's time counts.
    let sent = MonotonicTimer::start();
    if coordinator_responds(client, topic) {
        let mut lease = lock(current);
        if lease.renew(sent).is_err() {
            *lease = Lease::new(duration, sent);
        }
    }
}

/// Sends an OffsetFetch request, which needs no further ACL and has no effect on the group.
pub(super) fn coordinator_responds(
    client: &BaseConsumer<impl ConsumerContext>,
    topic: &TopicName,
) -> bool {
    let list = offsets::list([(topic, Partition(0))]);
    let Err(error) = client.committed_offsets(list, REQUEST_TIMEOUT) else {
        return true;
    };
    // For example a missing ACL, which the member reports with its remedy.
    let is_response = error.rdkafka_error_code().is_some_and(is_from_coordinator);
    if !is_response {
        retried::log("reach the group coordinator", &error);
    }
    is_response
}

#[expect(
    clippy::as_conversions,
    reason = "only its number shows who raised an error"
)]
const fn is_from_coordinator(code: RDKafkaErrorCode) -> bool {
    // librdkafka's own codes are below -1, which is UNKNOWN_SERVER_ERROR.
    code as i32 >= -1
        && !is_coordinator_moving(code)
        && !matches!(code, RDKafkaErrorCode::RequestTimedOut)
}

/// Use this to wait out an outage. librdkafka reconnects without backoff while an OffsetFetch
/// request waits for the coordinator.
pub(super) fn any_broker_responds(
    client: &BaseConsumer<impl ConsumerContext>,
    topic: &TopicName,
) -> bool {
    client
        .fetch_metadata(Some(topic.as_str()), REQUEST_TIMEOUT)
        .inspect_err(|error| retried::log("reach a broker to rejoin the group", error))
        .is_ok()
}

fn lock(lease: &Mutex<Lease>) -> MutexGuard<'_, Lease> {
    lease.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A session is measured from the last heartbeat, which may precede a renewal by one interval.
fn lease_duration(protocol: Protocol, session: Duration) -> Duration {
    session.saturating_sub(match protocol {
        Protocol::Classic => config::heartbeat_interval(session),
        // The brokers set the interval. By default they allow at most 15 s, with sessions of at
        // least 45 s.
        Protocol::Consumer => session / 3,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::offsets::tests::Coordinators;

    #[test]
    fn a_coordinator_that_has_moved_or_was_down_is_found_again() {
        let test = Coordinators::start();
        let client = SessionClient::of(&test.kafka, &test.pipeline).unwrap();
        test.assert_reads((), || {
            let responds = coordinator_responds(&client, &test.pipeline.source);
            responds.then_some(()).ok_or("no response")
        });
    }
}
