//! What follows the handler's outcome for a record, on whichever thread it ends.

use std::sync::Arc;

use crate::runtime::clock::Clock;
use redrive_codec::OutputEncoder;
use redrive_core::failure::outcome::{self, Cause, Failure, Outcome};
use redrive_core::record::envelope::{DeliveryId, Envelope};
use redrive_core::record::mask::Mask;
use redrive_core::redact::Redactor;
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
    pub(super) mask: Arc<Mask>,
}

impl Execution {
    pub(super) fn redactor(&self, mask: &Mask) -> Redactor {
        redactor(&self.delivery.envelope, self.encoder.as_deref(), mask)
    }

    /// Encodes the outputs, records the call, ends its span and propagates the trace context.
    pub(super) fn end(self, outcome: Outcome, recorder: &Recorder) -> (DeliveryId, Outcome) {
        self.end_at(recorder.clock.mono(), outcome, recorder)
    }

    /// Like [`Self::end`], for records that ended together.
    pub(super) fn end_at(
        self,
        now: Monotonic,
        mut outcome: Outcome,
        recorder: &Recorder,
    ) -> (DeliveryId, Outcome) {
        if let Outcome::Failed(failure) = &mut outcome {
            let encoder = self.encoder.as_deref();
            clear_reason(failure, &self.delivery.envelope, encoder, &recorder.mask);
        }
        if let Some(encoder) = self.encoder {
            encoder.handled(&mut outcome);
        }
        event::delivery::ended(
            &recorder.telemetry,
            &self.delivery,
            &outcome,
            now.since(self.began),
        );
        if let Some(span) = self.span {
            span.handled(&outcome);
        }
        outcome::pass_on_trace(&self.delivery.envelope.foreign, &mut outcome);
        (self.delivery.id, outcome)
    }
}

/// See [`Redactor::clear_reason`]. It must run before the failure is logged, traced or counted.
pub(super) fn clear_reason(
    failure: &mut Failure,
    record: &Envelope,
    encoder: Option<&OutputEncoder>,
    mask: &Mask,
) {
    if !mask.is_empty()
        && matches!(
            failure.cause,
            Cause::Status {
                reason: Some(_),
                ..
            }
        )
    {
        redactor(record, encoder, mask).clear_reason(failure);
    }
}

fn redactor(record: &Envelope, encoder: Option<&OutputEncoder>, mask: &Mask) -> Redactor {
    let decoded = encoder.and_then(|encoder| encoder.redactor(&record.foreign));
    decoded.unwrap_or_else(|| Redactor::for_envelope(record, mask))
}
