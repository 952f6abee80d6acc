//! Treats the failure of a team's own consumer as an attempt that has ended, without a call.

use std::sync::Arc;

use redrive_core::admission::Inspection;
use redrive_core::failure::classify::classify;
use redrive_core::failure::outcome::{Cause, Failure};
use redrive_core::record::Record;
use redrive_core::record::class::{OLD_ORIGIN, OTHER_GROUP, Reason, Verdict};
use redrive_core::record::envelope::{DeliveryId, Envelope};
use redrive_core::record::headers::{self, report::FailureReport};
use redrive_core::record::position::{Lane, Origin};
use redrive_core::redact::Redactor;
use redrive_core::retry;
use redrive_core::state::returns::history;
use redrive_core::worker::consumer::{NO_PAYLOAD, UNMATCHED_RETURN};
use redrive_core::worker::event::Dropped;

use super::decode::{Admission, dead_letter, decode_source};
use crate::context::Context;
use crate::delivery::Disposition;
use crate::dispatch::{self, Dispatcher};
use crate::failure;
use crate::returns::{Change, Match, Returns};
use crate::state::ordering::KeyOrder;

/// Decodes a copy in the input topic. Pass the change to [`on_admitted`].
pub(super) fn decode(
    keys: &mut KeyOrder,
    returns: &mut Returns,
    record: Record,
    found: Inspection,
    position: Origin,
    cx: &Context<'_>,
) -> (Admission, Option<Change>) {
    let mut report = FailureReport::read(&record.headers);
    let mut admission = decode_source(keys, record, found, position, cx);
    if admission.is_unsettled() {
        return (admission, None);
    }
    if let Admission::Deliver { envelope, .. } | Admission::Settle { envelope, .. } = &mut admission
        && let Some(first) = report.as_ref().ok().and_then(FailureReport::first_origin)
    {
        first.set(Arc::make_mut(envelope));
    }
    if let Admission::Deliver { envelope, .. } | Admission::Settle { envelope, .. } = &admission
        && let Ok(report) = &mut report
        && !can_mask(envelope, cx)
    {
        "`dead-letter.mask` hides the consumer's error".clone_into(&mut report.detail);
    }
    let admission = match (admission, report) {
        (Admission::Deliver { envelope, .. }, Ok(report)) => {
            return match_failure(returns, envelope, &report, cx);
        }
        (Admission::Deliver { envelope, .. }, Err(bad)) => {
            let verdict = failure::poison(Reason::BadControlHeader);
            dead_letter(Lane::Source, envelope, verdict, bad.to_string(), cx)
        }
        (
            Admission::Settle {
                envelope,
                fate: Disposition::DeadLetter(verdict),
            },
            Ok(report),
        ) => without_retry(envelope, verdict, &report, cx),
        (admission, _) => admission,
    };
    (admission, None)
}

/// Whether the masked fields can be found in an error. That takes the value, without an encoding.
fn can_mask(envelope: &Envelope, cx: &Context<'_>) -> bool {
    cx.policy.dead_letters.mask.is_empty()
        || (!envelope.life.is_by_reference && envelope.schema_id.is_none())
}

/// The record enters the window with this fate.
pub(super) fn on_admitted(
    returns: &mut Returns,
    id: DeliveryId,
    admission: &Admission,
    change: Option<Change>,
    dispatcher: &mut Dispatcher,
) {
    if let Some(change) = change {
        returns.stage(id, change);
    }
    // The window counts the dead letters of a flood.
    if let Admission::Settle { envelope, fate } = admission
        && matches!(fate, Disposition::Retry { .. } | Disposition::DeadLetter(_))
        && !dispatch::counts_as_flood(envelope, fate)
    {
        dispatcher.count_failure(envelope);
    }
}

fn match_failure(
    returns: &mut Returns,
    mut envelope: Arc<Envelope>,
    report: &FailureReport,
    cx: &Context<'_>,
) -> (Admission, Option<Change>) {
    returns.expire(cx.policy, cx.now.wall);
    let (earlier, change) = match returns.find(report, &envelope, cx.policy) {
        Match::New => (None, None),
        Match::Earlier(entry, change) => (Some(entry), change),
        Match::Duplicate => {
            let fate = Disposition::Drop(Dropped::Duplicate);
            return (Admission::Settle { envelope, fate }, None);
        }
        Match::Unmatched => {
            let detail = format!("redrive has no record of this return; {}", report.detail);
            let verdict = failure::permanent(UNMATCHED_RETURN);
            return (
                dead_letter(Lane::Source, envelope, verdict, detail, cx),
                None,
            );
        }
    };
    if let Some(entry) = &earlier {
        let envelope = Arc::make_mut(&mut envelope);
        if let Some(stored) = &entry.history {
            history::apply(stored, envelope);
        }
        envelope.life.attempt = entry.attempt;
        envelope.life.deadline_at = Some(entry.deadline_at);
    }
    let fate = end_attempt(&mut envelope, report, cx);
    let is_first_retry = earlier.is_none() && matches!(fate, Disposition::Retry { .. });
    let named = if is_first_retry {
        report.origin.as_ref()
    } else {
        None
    };
    let change = change.or_else(|| {
        named.map(|origin| returns.first_entry(&envelope, origin, cx.policy, cx.now.wall))
    });
    (Admission::Settle { envelope, fate }, change)
}

fn end_attempt(
    envelope: &mut Arc<Envelope>,
    report: &FailureReport,
    cx: &Context<'_>,
) -> Disposition {
    let policy = cx.policy;
    let now = cx.now.wall;
    let life = &mut Arc::make_mut(envelope).life;
    let attempt = life.attempt.saturating_add(1);
    life.attempt = attempt;
    life.executions = attempt;
    life.first_attempt_at.get_or_insert(now);
    life.deadline_at.get_or_insert(now.plus(policy.deadline));
    let reported = Failure::new(
        Cause::Named {
            class: report.class,
            reason: report.reason.clone(),
        },
        report.detail.clone(),
    )
    .with_retry_after(report.retry_after);
    let classified = classify(&policy.failure.rules, &reported);
    failure::record_masked(
        envelope,
        Lane::Source,
        &classified.verdict,
        reported.detail,
        cx,
    );
    let step = retry::after_failure(policy, &classified, attempt, &envelope.life, now);
    failure::fate(envelope, step, classified.verdict, now)
}

/// Skips another group's failure. Any other copy that cannot be returned is a dead letter, which
/// also shows the consumer's error.
fn without_retry(
    mut envelope: Arc<Envelope>,
    verdict: Verdict,
    report: &FailureReport,
    cx: &Context<'_>,
) -> Admission {
    if verdict.reason == OTHER_GROUP {
        let fate = Disposition::Filtered;
        return Admission::Settle { envelope, fate };
    }
    let error: String = Redactor::for_envelope(&envelope, &cx.policy.dead_letters.mask)
        .detail(&report.detail)
        .into();
    if let Some(last) = &mut Arc::make_mut(&mut envelope).life.last_failure {
        let cause = if verdict.reason == NO_PAYLOAD {
            "the failure lacks its record"
        } else if verdict.reason == OLD_ORIGIN {
            "the failure lacks its record, and names an offset of the old cluster"
        } else {
            last.detail.as_str()
        };
        last.detail = headers::cut_detail(
            format!("{cause}; {error}")
                .trim_end_matches("; ")
                .to_owned(),
        );
    }
    let fate = Disposition::DeadLetter(verdict);
    Admission::Settle { envelope, fate }
}
