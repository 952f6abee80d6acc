//! Degrades a record that the broker refuses: first to a smaller form, then to a dead letter.

use std::sync::Arc;

use redrive_core::config::policy::Policy;
use redrive_core::record::class::{Class, Reason, Verdict};
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::Lane;
use redrive_core::worker::event::{RecordDefect, Target};

use crate::context::Context;
use crate::deferral::digest;
use crate::delivery::{CopyForm, Disposition, Settled};
use crate::dispatch::Dispatcher;
use crate::failure;
use crate::ordering::{reevaluate, strict};
use crate::task::Task;
use crate::write;

/// Why the broker has refused a write.
#[derive(Clone, Copy)]
pub(super) struct WriteRefusal<'a> {
    pub(super) target: Target,
    pub(super) defect: RecordDefect,
    pub(super) detail: &'a str,
}

enum Fallback {
    /// The same fate, in a smaller form.
    Smaller(CopyForm),
    /// A dead letter with the whole record.
    DeadLetter(Class),
}

/// Gives a settled record a fate that may be writable. Returns `false` if none is left.
pub(super) fn apply_fallback(
    task: &mut Task,
    id: DeliveryId,
    refusal: WriteRefusal<'_>,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) -> bool {
    let Some(settled) = task.settled_mut(id) else {
        return false;
    };
    let class = match fallback(settled, refusal.target) {
        None => return false,
        Some(Fallback::Smaller(form)) => {
            settled.form = form;
            settled.write_bytes = write::estimated_bytes(settled);
            return true;
        }
        Some(Fallback::DeadLetter(class)) => class,
    };
    let reason = match refusal.defect {
        RecordDefect::TooLarge => Reason::TooLarge,
        RecordDefect::Invalid => Reason::Refused,
    };
    let target = describe(refusal.target, cx.policy);
    let error = refusal.detail;
    let size = write::largest_payload(settled, refusal.target, cx.policy);
    let detail = format!("{target} refuses it: {error} ({size} bytes of key and value)");
    let detail = failure::with_previous_detail(detail, &settled.envelope);
    let succeeded = settled.fate.is_success();
    if succeeded {
        // The successful call counts as an attempt, because the record now becomes a dead letter.
        let life = &mut Arc::make_mut(&mut settled.envelope).life;
        life.executions = life.executions.saturating_add(1);
        life.attempt = life.attempt.saturating_add(1);
    }
    // The effect of a success is undone. That of a failure, which only starts a version sequence,
    // is kept.
    let effect = if succeeded {
        settled.effect.take()
    } else {
        None
    };
    let verdict = Verdict { class, reason };
    if cx.policy.order.is_strict() && settled.fate.hold_position().is_some() {
        return settled.envelope.value.is_some()
            && strict::hold_by_reference(task, id, verdict, detail).is_some();
    }
    failure::record(&mut settled.envelope, id.lane, &verdict, detail, cx);
    let from = settled.read_from;
    let key = digest(&settled.envelope, &cx.policy.order);
    let deferred_at = settled.fate.deferred_at(from, &settled.envelope);
    let before = std::mem::replace(&mut settled.fate, Disposition::DeadLetter(verdict));
    settled.form = CopyForm::Whole;
    settled.write_bytes = write::estimated_bytes(settled);
    if let Some(position) = deferred_at {
        task.deferral.cancel_deferral(position, from, key);
    }
    if succeeded {
        task.returns.on_refused(id);
    }
    reevaluate::on_dead_lettered(task, id, effect, &before, dispatcher, cx);
    true
}

fn fallback(settled: &Settled, target: Target) -> Option<Fallback> {
    match target {
        Target::Output
        | Target::Named(_)
        | Target::StaleOutput
        | Target::Tier(_)
        | Target::DeadLetter => {}
        Target::State
            if matches!(settled.fate, Disposition::Hold { .. }) || settled.writes_body() => {}
        // The source may accept larger records than the replay topic does.
        Target::Replay if settled.cancels_source_record() && settled.form == CopyForm::Whole => {
            return Some(Fallback::Smaller(CopyForm::Reference));
        }
        // These writes accompany a record. Their size is bounded, and they are never left out.
        Target::State | Target::Cases | Target::Audit | Target::Replay => return None,
    }
    let life = &settled.envelope.life;
    let last = life.last_failure.as_ref();
    let has_details = !life.history.is_empty() || last.is_some_and(|last| !last.detail.is_empty());
    let can_strip = settled.form == CopyForm::Whole && has_details;
    Some(match &settled.fate {
        Disposition::Retry { .. }
        | Disposition::Hop { .. }
        | Disposition::Wait { .. }
        | Disposition::Hold { .. }
        | Disposition::Store { .. }
        | Disposition::DeadLetter(_)
            if can_strip =>
        {
            Fallback::Smaller(CopyForm::WithoutFailureDetails)
        }
        // The handler's output, or the copy of a stale record, cannot be written.
        Disposition::Emit(_) | Disposition::Filtered | Disposition::Drop(_) => {
            Fallback::DeadLetter(Class::Permanent)
        }
        Disposition::Retry { verdict, .. } => Fallback::DeadLetter(verdict.class),
        Disposition::Defer if settled.writes_body() => Fallback::Smaller(CopyForm::Reference),
        Disposition::Hop { .. }
        | Disposition::Wait { .. }
        | Disposition::Hold { .. }
        | Disposition::Store { .. } => {
            Fallback::DeadLetter(failure::class_of_waiting(&settled.envelope))
        }
        Disposition::DeadLetter(_)
            if settled.form != CopyForm::Reference && settled.envelope.value.is_some() =>
        {
            Fallback::Smaller(CopyForm::Reference)
        }
        Disposition::DeadLetter(_) | Disposition::Defer | Disposition::Answered(_) => return None,
    })
}

fn describe(target: Target, policy: &Policy) -> String {
    match target {
        Target::Output => "the output".to_owned(),
        Target::Named(index) => {
            let output = policy.outputs.named.get(usize::from(index));
            format!(
                "the output `{}`",
                output.map_or("", |(name, _)| name.as_str())
            )
        }
        Target::Tier(tier) => format!("`{}`", policy.name_of(Lane::Tier(tier))),
        Target::StaleOutput => "the topic of stale records".to_owned(),
        Target::Replay => "the replay topic".to_owned(),
        Target::DeadLetter => "the dead letter topic".to_owned(),
        Target::State => "the state topic".to_owned(),
        Target::Cases => "the topic of cases".to_owned(),
        Target::Audit => "the audit topic".to_owned(),
    }
}
