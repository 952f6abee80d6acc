//! Handler call events.

use std::time::Duration;

use tracing::debug;

use crate::Telemetry;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::trace::TraceContext;
use redrive_core::redact::Redactor;
use redrive_core::worker::event::Delivery;

/// A handler call started.
pub fn started(t: &Telemetry, delivery: &Delivery) {
    if let (Some(late), Some(lane)) = (delivery.lateness, t.lane(delivery.id.lane)) {
        lane.lateness.observe(late.as_secs_f64());
    }
}

/// A handler call finished.
pub fn ended(t: &Telemetry, delivery: &Delivery, outcome: &Outcome, took: Duration) {
    t.series.executions.of(outcome).observe(took.as_secs_f64());
    let Outcome::Failed(failure) = outcome else {
        return;
    };
    let envelope = &delivery.envelope;
    let redacted = |text: &str| Redactor::for_envelope(envelope, &t.mask).detail(text);
    let context = || TraceContext::of(&delivery.envelope.foreign);
    debug!(
        pipeline = t.pipeline,
        worker = t.worker,
        origin = %delivery.envelope.origin,
        trace_id = context().map(|context| format!("{:032x}", context.trace_id)),
        span_id = context().map(|context| format!("{:016x}", context.span_id)),
        attempt = delivery.attempt,
        execution = delivery.execution,
        ?took,
        cause = redacted(&format!("{:?}", failure.cause)).as_str(),
        detail = redacted(&failure.detail).as_str(),
        "execution failed"
    );
}
