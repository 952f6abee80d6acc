//! Handler call events.

use std::time::Duration;

use tracing::debug;

use crate::{Telemetry, cause};
use redrive_core::failure::classify::classify;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::class::Verdict;
use redrive_core::record::trace::TraceContext;
use redrive_core::worker::calls::FailureKind;
use redrive_core::worker::event::Delivery;

/// A handler call started.
pub fn started(t: &Telemetry, delivery: &Delivery) {
    if let (Some(late), Some(lane)) = (delivery.lateness, t.lane(delivery.id.lane)) {
        lane.lateness.observe(late.as_secs_f64());
    }
}

/// A handler call finished.
pub fn ended(t: &Telemetry, delivery: &Delivery, outcome: &Outcome, took: Duration) {
    t.series.executions.observe(outcome, took.as_secs_f64());
    let Outcome::Failed(failure) = outcome else {
        return;
    };
    let Verdict { class, reason } = classify(&[], failure).verdict;
    let status = failure.cause.http_status();
    let kind = FailureKind {
        class,
        reason,
        status,
    };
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
        reason = %kind.reason,
        status,
        detail = cause::shown_detail(t.handler_url(), &kind, &failure.detail),
        "a call failed"
    );
}
