//! Statistics of a worker's Kafka clients, and their metrics.

use std::time::Duration;

use prometheus::{CounterVec, IntCounterVec, IntGaugeVec, Opts, Registry};

use crate::Telemetry;
use crate::event::TelemetryEvent;
use crate::metrics::register;

/// A Kafka client reported its statistics.
#[derive(Clone, Debug)]
pub struct ClientSampled {
    /// The client's role in the worker.
    pub client: &'static str,
    /// The number of records that are prefetched or awaiting delivery.
    pub records: i64,
    /// The size of those records.
    pub bytes: i64,
    /// The number of requests that are unsent or awaiting a response.
    pub requests: i64,
    /// Round trips since the previous sample.
    pub round_trips: Vec<RoundTrips>,
}

/// Completed requests to one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoundTrips {
    /// The broker id, or `coordinator`.
    pub broker: String,
    /// The number of responses.
    pub count: u64,
    /// The sum of the round-trip times.
    pub took: Duration,
}

impl TelemetryEvent for ClientSampled {
    fn tell(self, t: &Telemetry) {
        let families = &t.metrics.families().client;
        let worker = t.worker.to_string();
        let labels = [t.pipeline.as_str(), &worker, self.client];
        families
            .records
            .with_label_values(&labels)
            .set(self.records);
        families.bytes.with_label_values(&labels).set(self.bytes);
        families
            .requests
            .with_label_values(&labels)
            .set(self.requests);
        for RoundTrips {
            broker,
            count,
            took,
        } in &self.round_trips
        {
            let labels = [t.pipeline.as_str(), self.client, broker];
            families.responses.with_label_values(&labels).inc_by(*count);
            families
                .rtt
                .with_label_values(&labels)
                .inc_by(took.as_secs_f64());
        }
    }
}

/// Round trips are counters, so they can be summed across workers and a removed broker leaves no
/// stale value.
#[derive(Debug)]
pub(super) struct ClientFamilies {
    records: IntGaugeVec,
    bytes: IntGaugeVec,
    requests: IntGaugeVec,
    responses: IntCounterVec,
    rtt: CounterVec,
}

impl ClientFamilies {
    pub(super) fn new(registry: &Registry) -> Self {
        let queue = |name: &str, help: &str| {
            register(
                registry,
                IntGaugeVec::new(Opts::new(name, help), &["pipeline", "worker", "client"]),
            )
        };
        let by_broker = ["pipeline", "client", "broker"];
        let responses = Opts::new(
            "client_responses_total",
            "Responses received from a broker.",
        );
        let rtt = Opts::new(
            "client_rtt_seconds_total",
            "Total round-trip time of completed requests.",
        );
        Self {
            records: queue(
                "client_queued_records",
                "Records fetched ahead, or not yet delivered.",
            ),
            bytes: queue(
                "client_queued_bytes",
                "Bytes of values fetched ahead, or not yet delivered.",
            ),
            requests: queue(
                "client_queued_requests",
                "Requests not yet sent, or not yet answered.",
            ),
            responses: register(registry, IntCounterVec::new(responses, &by_broker)),
            rtt: register(registry, CounterVec::new(rtt, &by_broker)),
        }
    }
}
