//! Measures the round trip to the brokers, and derives request timeouts from it.
//!
//! A short fixed timeout never succeeds with distant brokers. librdkafka closes a connection when a
//! request on it times out (`socket.max.fails`), so every retry has to connect again.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};

use crate::client::stopwatch::MonotonicTimer;
use redrive_core::record::position::TopicName;

/// A request may need two new connections: to a bootstrap server, and to a leader or coordinator.
/// Each takes up to eight round trips, for TCP, TLS, `ApiVersions`, SCRAM and the request itself.
const ROUND_TRIPS_PER_REQUEST: u32 = 16;
/// Below the time that a shutdown waits for a background thread.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of each request of a background measurement. It can delay a shutdown.
pub(crate) const MEASURE_TIMEOUT: Duration = Duration::from_secs(2);
/// The first two requests may each have to wait for a connection.
const SAMPLES: usize = 3;

/// Times metadata requests and returns the shortest. Their timeout closes no connection.
pub(crate) fn measure<C: ConsumerContext>(
    client: &BaseConsumer<C>,
    topic: Option<&TopicName>,
    timeout: Duration,
) -> KafkaResult<Duration> {
    (0..SAMPLES).try_fold(timeout, |shortest, _| {
        let clock = MonotonicTimer::start();
        client.fetch_metadata(topic.map(TopicName::as_str), timeout)?;
        Ok(shortest.min(clock.elapsed()))
    })
}

/// Returns a request timeout that suffices at this round trip, and is at least `least`.
pub(crate) fn request_timeout(round_trip: Duration, least: Duration) -> Duration {
    round_trip
        .saturating_mul(ROUND_TRIPS_PER_REQUEST)
        .min(LONGEST_TIMEOUT)
        .max(least)
}

/// Whether a request got no response, so that it may succeed on the same client later.
pub(crate) fn is_unanswered(error: &KafkaError) -> bool {
    matches!(error, KafkaError::NoMessageReceived)
        || matches!(
            error.rdkafka_error_code(),
            Some(
                RDKafkaErrorCode::OperationTimedOut
                    | RDKafkaErrorCode::TimedOutQueue
                    | RDKafkaErrorCode::BrokerTransportFailure
                    | RDKafkaErrorCode::AllBrokersDown
// The client dropped the broker in order to bootstrap again.
| RDKafkaErrorCode::DestroyBroker
            )
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_grows_with_the_round_trip_within_its_bounds() {
        let millis = |round_trip| {
            request_timeout(
                Duration::from_millis(round_trip),
                Duration::from_millis(500),
            )
            .as_millis()
        };
        assert_eq!(
            [1, 100, 300, 1_900].map(millis),
            [500, 1_600, 4_800, 10_000]
        );
    }
}
