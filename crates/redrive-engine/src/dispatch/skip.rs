//! Ends the delivery of a waiting record without a call.

use std::sync::Arc;

use redrive_core::record::class::{Reason, Verdict};
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::headers::{expiry, input, job};
use redrive_core::record::position::Lane;
use redrive_core::retry::job::JOB_ABANDONED;
use redrive_core::state::deferred::Section;
use redrive_core::state::recovery::CrashEvidence;
use redrive_core::time::format_duration;

use super::Completion;
use super::outcome::wait_for_poll;
use crate::context::Context;
use crate::delivery::{ActiveDelivery, Disposition, EffectStatus};
use crate::failure;
use crate::task::Task;

/// Why a waiting record is dead-lettered without a call: its job can no longer be polled, it crashes
/// the process, or it has expired.
pub(super) fn reason(task: &Task, id: DeliveryId, cx: &Context<'_>) -> Option<(Reason, String)> {
    if cx.policy.jobs.is_none()
        && id.lane != Lane::Source
        && task
            .waiting(id)
            .is_some_and(|pending| job::is_open(&pending.envelope))
    {
        let detail = "its job was still open when `handler.http.accepted` was removed";
        return Some((Reason::Named(JOB_ABANDONED), detail.to_owned()));
    }
    let expires_after = cx.policy.failure.expires_after;
    if expires_after.is_none() && task.dispatch.recovery.suspect.is_none() {
        return None;
    }
    let pending = task.waiting(id)?;
    // Verify or poll first: a record that was already applied is neither a poison pill nor expired.
    let verifies = pending.verifies_first(cx.policy) || job::is_open(&pending.envelope);
    let recovery = &task.dispatch.recovery;
    let lethal = CrashEvidence::CrashedTwice(input::offset(&pending.envelope));
    if recovery.suspect.is_some()
        && (!verifies || recovery.verify_crashes_process)
        && recovery.inherited.crash_evidence == Some(lethal)
    {
        let detail = "the process died twice while it handled this record and no other";
        return Some((Reason::Lethal, detail.to_owned()));
    }
    if verifies {
        return None;
    }
    let limit = expires_after?;
    expiry::has_expired(&pending.envelope, limit, cx.now.wall).then(|| {
        let created = pending.envelope.origin_timestamp.to_rfc3339();
        let limit = format_duration(limit);
        let detail = format!("it is from {created}, and `expires-after` is `{limit}`");
        (Reason::Expired, detail)
    })
}

/// Dead-letters a waiting record without calling the handler.
pub(super) fn dead_letter(
    task: &mut Task,
    id: DeliveryId,
    reason: Reason,
    detail: String,
    cx: &Context<'_>,
) -> Option<Completion> {
    task.dispatch.recovery.suspect = None;
    let mut pending = task.stage_mut(id)?.take_waiting()?;
    let life = &mut Arc::make_mut(&mut pending.envelope).life;
    life.attempt = life
        .attempt
        .saturating_add(u32::from(pending.executions > 0));
    let class = failure::class_of_waiting(&pending.envelope);
    let verdict = Verdict { class, reason };
    let detail = failure::with_previous_detail(detail, &pending.envelope);
    failure::record(&mut pending.envelope, id.lane, &verdict, detail, cx);
    Some(Completion {
        id,
        pending,
        fate: Disposition::DeadLetter(verdict),
    })
}

/// Defers a record that waits for its tenant or its destination. It uses no attempt, and keeps its
/// last failure.
pub(super) fn defer(task: &mut Task, id: DeliveryId, cx: &Context<'_>) -> Option<Completion> {
    let mut pending = task.stage_mut(id)?.take_waiting()?;
    let from = pending.read_from;
    // Behind deferred records that wait for a slot, the poll that frees one would never be made.
    if job::is_open(&pending.envelope)
        && let Some(fate) = wait_for_poll(&mut pending, None, cx)
    {
        return Some(Completion { id, pending, fate });
    }
    if pending.executions > 0 {
        end_attempt(&mut pending, cx);
        let life = &mut Arc::make_mut(&mut pending.envelope).life;
        // The header parser reads the last failure only if `executions > 0`.
        life.executions = life
            .executions
            .max(life.attempt)
            .max(life.last_failure.is_some().into());
    } else if id.lane == Lane::Source || from.deferred_at().is_some() {
        // It is unchanged, so it can be read again from where it is.
        let fate = Disposition::Defer;
        return Some(Completion { id, pending, fate });
    }
    // It blocks its key from now on, and the orphan check finds such records only in the front.
    let position = from
        .deferred_at()
        .filter(|at| Section::of(*at) == Section::Front);
    let fate = Disposition::Store {
        position: position.unwrap_or_else(|| task.deferral.new_position(Section::Front)),
        due: pending.due.unwrap_or(cx.now.wall),
        blocks_key: true,
    };
    Some(Completion { id, pending, fate })
}

/// Brings the retry state of a waiting record into the form that a copy needs.
fn end_attempt(pending: &mut ActiveDelivery, cx: &Context<'_>) {
    let has_failed = pending.executions > 0 && !pending.awaits_connection;
    let life = &mut Arc::make_mut(&mut pending.envelope).life;
    // A first attempt that has failed and waits for an in-place retry counts, as a probe would.
    life.attempt = life.attempt.max(has_failed.into());
    // The retry schedule may have been shortened.
    life.attempt = life
        .attempt
        .min(cx.policy.schedule.most_attempts().saturating_sub(1));
    let now = cx.now.wall;
    life.first_attempt_at.get_or_insert(now);
    life.deadline_at.get_or_insert(now.plus(cx.policy.deadline));
    pending.effect_status = EffectStatus::MayBeApplied;
}
