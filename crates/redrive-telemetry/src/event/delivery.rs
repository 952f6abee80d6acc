//! Handler call events.

use std::time::Duration;

use tracing::debug;

use crate::Telemetry;
use crate::event::TelemetryEvent;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::trace::TraceContext;
use redrive_core::redact::Redactor;
use redrive_core::worker::event::Delivery;

/// A handler call started.
#[derive(Clone, Copy, Debug)]
pub struct ExecutionStarted<'a> {
    /// The delivery passed to the handler.
    pub delivery: &'a Delivery,
}

impl TelemetryEvent for ExecutionStarted<'_> {
    fn tell(self, t: &Telemetry) {
        if let (Some(late), Some(lane)) = (self.delivery.lateness, t.lane(self.delivery.id.lane)) {
            lane.lateness.observe(late.as_secs_f64());
        }
    }
}

/// A handler call finished.
#[derive(Clone, Copy, Debug)]
pub struct ExecutionEnded<'a> {
    /// The delivery passed to the handler.
    pub delivery: &'a Delivery,
    /// The result of the call.
    pub outcome: &'a Outcome,
    /// The duration of the call.
    pub took: Duration,
}

impl TelemetryEvent for ExecutionEnded<'_> {
    fn tell(self, t: &Telemetry) {
        t.series
            .executions
            .of(self.outcome)
            .observe(self.took.as_secs_f64());
        let Outcome::Failed(failure) = self.outcome else {
            return;
        };
        let envelope = &self.delivery.envelope;
        let redacted = |text: &str| Redactor::for_envelope(envelope, &t.mask).detail(text);
        let context = || TraceContext::of(&self.delivery.envelope.foreign);
        debug!(
            pipeline = t.pipeline,
            worker = t.worker,
            origin = %self.delivery.envelope.origin,
            trace_id = context().map(|context| format!("{:032x}", context.trace_id)),
            span_id = context().map(|context| format!("{:016x}", context.span_id)),
            attempt = self.delivery.attempt,
            execution = self.delivery.execution,
            took = ?self.took,
            cause = redacted(&format!("{:?}", failure.cause)).as_str(),
            detail = redacted(&failure.detail).as_str(),
            "execution failed"
        );
    }
}
