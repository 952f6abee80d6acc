//! Events for errors of the Kafka client that a worker keeps retrying.

use tracing::{error, info, warn};

use crate::Telemetry;
use crate::event::TelemetryEvent;

/// A worker cannot join its group or has left it, or that cause has ended.
#[derive(Clone, Copy, Debug)]
pub struct OutsideGroup<'a> {
    /// The cause and the remedy. `None` once the cause has ended.
    pub detail: Option<&'a str>,
}

impl TelemetryEvent for OutsideGroup<'_> {
    fn tell(self, t: &Telemetry) {
        let pipeline = &t.pipeline;
        let worker = t.worker;
        match self.detail {
            Some(detail) => error!(pipeline, worker, detail, "worker is not in its group"),
            None => info!(pipeline, worker, "worker is joining its group again"),
        }
    }
}

/// A consumer reported an error that no other event covers.
#[derive(Clone, Copy, Debug)]
pub struct ConsumerFailed<'a> {
    /// The Kafka client's error message.
    pub detail: &'a str,
}

impl TelemetryEvent for ConsumerFailed<'_> {
    fn tell(self, t: &Telemetry) {
        warn!(
            pipeline = t.pipeline,
            worker = t.worker,
            detail = self.detail,
            "Kafka consumer error; retrying"
        );
    }
}
