//! Checks, at run time, the invariants that cost nothing per record.

use redrive_core::record::class::Reason;
use redrive_core::record::envelope::{DeliveryId, Envelope};
use redrive_core::time::Monotonic;
use redrive_core::worker::invariant::Invariant;

use crate::context::Context;
use crate::delivery::Disposition;

/// Checks that a record is not handled before it is due.
pub(crate) fn check_due(id: DeliveryId, release: Option<Monotonic>, cx: &mut Context<'_>) {
    if let Some(release) = release.filter(|release| *release > cx.now.mono) {
        let early = release.since(cx.now.mono);
        let detail = format!("{} is handled {early:?} before it is due", describe(id));
        cx.outbox.breach(Invariant::NOT_HANDLED_BEFORE_DUE, detail);
    }
}

/// Checks that the last attempt is not retried.
pub(crate) fn check_attempts(
    id: DeliveryId,
    envelope: &Envelope,
    fate: &Disposition,
    cx: &mut Context<'_>,
) {
    let attempt = envelope.life.attempt;
    let most = cx.policy.schedule.most_attempts();
    if matches!(fate, Disposition::Retry { verdict, .. } if verdict.reason != Reason::Pending)
        && attempt >= most
    {
        let detail = format!(
            "{} is tried again after attempt {attempt} of {most}",
            describe(id)
        );
        cx.outbox.breach(Invariant::ATTEMPTS_WITHIN_LIMIT, detail);
    }
}

/// Reports a record that did not own its key until it was settled.
pub(crate) fn report_unowned_key(id: DeliveryId, cx: &mut Context<'_>) {
    let detail = format!("{} was handled while its key was free", describe(id));
    cx.outbox.breach(Invariant::ONE_CALL_PER_KEY, detail);
}

fn describe(id: DeliveryId) -> String {
    format!("{:?} of task {}: {}", id.lane, id.partition, id.offset)
}
