//! Records a failure in the retry state of a record.

use std::sync::Arc;

use redrive_core::record::class::{Class, Reason, Verdict};
use redrive_core::record::envelope::{Envelope, FirstFailure, LastFailure};
use redrive_core::record::headers::{self, job};
use redrive_core::record::position::Lane;
use redrive_core::redact::Redactor;
use redrive_core::retry::Step;
use redrive_core::time::Timestamp;

use crate::context::Context;
use crate::delivery::Disposition;

/// Adds a failure to the history, and makes it the last failure.
pub(crate) fn record(
    envelope: &mut Arc<Envelope>,
    lane: Lane,
    verdict: &Verdict,
    detail: String,
    cx: &Context<'_>,
) {
    let lane = cx.lane_names.get(lane);
    let at = cx.now.wall;
    let life = &mut Arc::make_mut(envelope).life;
    let Verdict { class, reason } = verdict.clone();
    life.history
        .add(&String::from_utf8_lossy(&lane), verdict, at);
    life.first_failure
        .get_or_insert_with(|| FirstFailure::new(at, class, reason.clone(), lane));
    life.last_failure = Some(LastFailure::new(class, reason, headers::cut_detail(detail)));
}

/// Like [`record`], for a detail that may quote the record's masked fields.
pub(crate) fn record_masked(
    envelope: &mut Arc<Envelope>,
    lane: Lane,
    verdict: &Verdict,
    detail: String,
    cx: &Context<'_>,
) {
    let detail = Redactor::for_envelope(envelope, &cx.policy.dead_letters.mask).detail(&detail);
    record(envelope, lane, verdict, detail.into(), cx);
}

pub(crate) fn fate(
    envelope: &mut Arc<Envelope>,
    step: Step,
    verdict: Verdict,
    now: Timestamp,
) -> Disposition {
    // A previous owner may have made the call without counting it. The header parser rejects
    // `attempt > executions`, and reads the last failure only if `executions > 0`.
    let life = &mut Arc::make_mut(envelope).life;
    life.executions = life.executions.max(life.attempt).max(1);
    match step {
        Step::Tier { tier, wait } => Disposition::Retry {
            tier,
            due: now.plus(wait),
            verdict,
        },
        Step::DeadLetter(reason) => Disposition::DeadLetter(Verdict {
            class: verdict.class,
            reason,
        }),
    }
}

/// Appends the detail of the last failure, which the new failure is about to replace.
pub(crate) fn with_previous_detail(detail: String, envelope: &Envelope) -> String {
    match &envelope.life.last_failure {
        Some(last) if !last.detail.is_empty() => format!("{detail}; before that: {}", last.detail),
        Some(_) | None => detail,
    }
}

/// The class of a waiting record that becomes a dead letter without another call.
pub(crate) fn class_of_waiting(envelope: &Envelope) -> Class {
    match &envelope.life.last_failure {
        _ if job::is_open(envelope) => Class::Unknown,
        Some(last) => last.class,
        None => Class::Permanent,
    }
}

pub(crate) const fn permanent(reason: Reason) -> Verdict {
    Verdict {
        class: Class::Permanent,
        reason,
    }
}

pub(crate) const fn poison(reason: Reason) -> Verdict {
    Verdict {
        class: Class::Poison,
        reason,
    }
}
