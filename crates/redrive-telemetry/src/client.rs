//! Statistics of a worker's Kafka clients, and their metrics.

use std::time::Duration;

use crate::Telemetry;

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

/// Exports the statistics of one of the worker's clients.
pub fn client_sampled(t: &Telemetry, sample: &ClientSampled) {
    let families = t.metrics.families();
    let worker = t.worker.to_string();
    let labels = [t.pipeline.as_str(), &worker, sample.client];
    for (family, queued) in [
        (&families.client_records, sample.records),
        (&families.client_bytes, sample.bytes),
        (&families.client_requests, sample.requests),
    ] {
        family.with_label_values(&labels).set(queued);
    }
    for trips in &sample.round_trips {
        let labels = [t.pipeline.as_str(), sample.client, &trips.broker];
        families
            .client_responses
            .with_label_values(&labels)
            .inc_by(trips.count);
        families
            .client_rtt
            .with_label_values(&labels)
            .inc_by(trips.took.as_secs_f64());
    }
}
