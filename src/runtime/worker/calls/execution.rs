//! What follows the handler's outcome for a record, on whichever thread it ends.

use std::sync::Arc;

use crate::runtime::clock::Clock;
use redrive_codec::OutputEncoder;
use redrive_core::failure::outcome::{self, Outcome};
use redrive_core::record::envelope::DeliveryId;
use redrive_core::time::Monotonic;
use redrive_core::worker::event::Delivery;
use redrive_telemetry::Telemetry;
use redrive_telemetry::event;
use redrive_telemetry::span::Span;

/// A record that is sent to the handler.
#[derive(Debug)]
pub(super) struct Execution {
    pub(super) delivery: Delivery,
    pub(super) encoder: Option<Box<OutputEncoder>>,
    pub(super) span: Option<Box<Span>>,
    pub(super) began: Monotonic,
}

/// Where the ends of executions are recorded.
#[derive(Clone, Debug)]
pub(super) struct Recorder {
    pub(super) telemetry: Arc<Telemetry>,
    pub(super) clock: Clock,
}

impl Execution {
    /// Encodes the outputs, records the call, ends its span and propagates the trace context.
    pub(super) fn end(self, outcome: Outcome, recorder: &Recorder) -> (DeliveryId, Outcome) {
        self.end_at(recorder.clock.mono(), outcome, &recorder.telemetry)
    }

    /// Like [`Self::end`], for records that ended together.
    pub(super) fn end_at(
        self,
        now: Monotonic,
        mut outcome: Outcome,
        telemetry: &Telemetry,
    ) -> (DeliveryId, Outcome) {
        if let Some(encoder) = self.encoder {
            encoder.handled(&mut outcome);
        }
        event::delivery::ended(telemetry, &self.delivery, &outcome, now.since(self.began));
        if let Some(span) = self.span {
            span.handled(&outcome);
        }
        outcome::pass_on_trace(&self.delivery.envelope.foreign, &mut outcome);
        (self.delivery.id, outcome)
    }
}
