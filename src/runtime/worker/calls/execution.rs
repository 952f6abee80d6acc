//! What follows the handler's outcome for a record, on whichever thread it ends.

use std::sync::Arc;

use crate::runtime::clock::Clock;
use crate::runtime::jobs;
use redrive_codec::OutputEncoder;
use redrive_core::failure::outcome::{self, Cause, Failure, Outcome, VerifyResult};
use redrive_core::record::envelope::{DeliveryId, Envelope};
use redrive_core::record::mask::Mask;
use redrive_core::redact::Redactor;
use redrive_core::retry::job::JobStatus;
use redrive_core::time::Monotonic;
use redrive_core::worker::event::Delivery;
use redrive_telemetry::Telemetry;
use redrive_telemetry::event;
use redrive_telemetry::span::Span;

/// A record that is sent to the handler.
#[derive(Debug)]
pub(crate) struct Execution {
    pub(crate) delivery: Delivery,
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
    /// One that is neither traced nor timed.
    pub(crate) fn unrecorded(delivery: Delivery, encoder: Option<Box<OutputEncoder>>) -> Self {
        Self {
            delivery,
            encoder,
            span: None,
            began: Monotonic::default(),
        }
    }

    /// Masks a failure, or encodes the outputs and propagates the trace context.
    pub(crate) fn finish(&self, outcome: &mut Outcome, mask: &Mask) {
        let record = &self.delivery.envelope;
        if let Outcome::Failed(failure) = outcome {
            clear_reason(failure, record, self.encoder.as_deref(), mask);
        }
        if let Some(encoder) = &self.encoder {
            encoder.handled(outcome);
        }
        outcome::pass_on_trace(&record.foreign, outcome);
    }

    pub(super) fn redactor(&self, mask: &Mask) -> Redactor {
        redactor(&self.delivery.envelope, self.encoder.as_deref(), mask)
    }

    /// Finishes the outcome, records the call and ends its span.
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
        self.finish(&mut outcome, &recorder.mask);
        event::delivery::ended(
            &recorder.telemetry,
            &self.delivery,
            &outcome,
            now.since(self.began),
        );
        if let Some(span) = self.span {
            span.handled(&outcome);
        }
        (self.delivery.id, outcome)
    }
}

/// As [`Execution::finish`].
pub(crate) fn finish_verification(
    result: &mut VerifyResult,
    record: &Envelope,
    encoder: Option<&OutputEncoder>,
    mask: &Mask,
) {
    if let VerifyResult::NoAnswer(failure) | VerifyResult::Applied(Outcome::Failed(failure)) =
        result
    {
        clear_reason(failure, record, encoder, mask);
    }
    if let Some(encoder) = encoder {
        encoder.verified(result);
    }
    if let VerifyResult::Applied(outcome) = result {
        outcome::pass_on_trace(&record.foreign, outcome);
    }
}

/// As [`Execution::finish`].
pub(crate) fn finish_job(
    status: &mut JobStatus,
    record: &Envelope,
    encoder: Option<&OutputEncoder>,
    mask: &Mask,
) {
    if let JobStatus::Ended(Outcome::Failed(failure))
    | JobStatus::NotFound(failure)
    | JobStatus::NoAnswer(failure) = status
    {
        clear_reason(failure, record, encoder, mask);
    }
    jobs::finish(status, encoder, record);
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
    match encoder {
        Some(encoder) if encoder.has_parts_to_mask() => encoder
            .redactor(&record.foreign)
            .unwrap_or_else(|| Redactor::for_unconverted(record, mask)),
        Some(_) | None => Redactor::for_envelope(record, mask),
    }
}
