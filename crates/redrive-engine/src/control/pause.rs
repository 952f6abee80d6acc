//! Pauses and resumes a task, or one of its tenants, for an operator.
//!
//! A pause takes effect when it is read. If it is never committed, the next owner reads it again
//! before any record.

use redrive_core::config::tenant::Tenant;
use redrive_core::operator::control::{Applied, Trace};
use redrive_core::record::position::Lane;
use redrive_core::state::Pause;
use redrive_core::worker::event::{Report, Restored};

use super::request;
use crate::context::Context;
use crate::dispatch::Dispatcher;
use crate::lane::LaneState;
use crate::ordering::gap;
use crate::state::control::Control;
use crate::task::Task;

/// Restores the pause of a task whose lanes are set up.
pub(crate) fn restore(task: &mut Task, found: &mut Restored, cx: &mut Context<'_>) {
    if task
        .lane(Lane::Control)
        .is_some_and(|lane| !lane.has_caught_up(0))
    {
        task.control.catching_up = true;
    }
    // A pause survives the loss of either the state topic or the group's offsets.
    let in_mark = found
        .mark
        .filter(|mark| mark.paused)
        .map(|_| Pause::default());
    let pause = found.pause.take().or(in_mark);
    if pause.is_some() {
        task.control.pause_is_committed = true;
    }
    set(task, pause, cx);
}

/// Lets a task admit records once it has read the requests from before its assignment.
pub(crate) fn finish_catch_up(task: &mut Task, cx: &mut Context<'_>) {
    if task.control.is_catching_up()
        && task
            .lane(Lane::Control)
            .is_some_and(|lane| lane.has_caught_up(lane.window.all_ready()))
    {
        task.control.catching_up = false;
        gap::update_clock(task, cx);
    }
}

/// Whether the state topic has a pause after a transaction that takes `counts` records of the
/// lanes.
pub(crate) fn is_paused_after(control: &Control, lanes: &[LaneState], counts: &[usize]) -> bool {
    request::traces(lanes, counts).fold(control.pause_is_committed, |paused, trace| {
        if let Trace::Pause(pause) = trace {
            pause.is_some()
        } else {
            paused
        }
    })
}

pub(super) fn set(task: &mut Task, pause: Option<Pause>, cx: &mut Context<'_>) {
    if task.control.pause == pause {
        return;
    }
    task.control.pause.clone_from(&pause);

    cx.outbox.report(Report::Pause {
        partition: task.partition,
        pause,
    });
    gap::update_clock(task, cx);
}

/// Pauses a tenant. The task's next transaction stores that. Returns the text of the response,
/// which leaves the name out because it is record data.
pub(super) fn pause_tenant(
    task: &mut Task,
    tenant: &Tenant,
    request: Pause,
    dispatcher: &mut Dispatcher,
    cx: &Context<'_>,
) -> Result<String, String> {
    check_has_tenants(cx)?;
    let partition = task.partition;
    if !task.deferral.pause(tenant.clone()) {
        return Err(format!(
            "task `{partition}` has reached its limit of paused tenants: resume one, or pause the pipeline"
        ));
    }
    task.deferral.pause_requests.insert(tenant.clone(), request);
    dispatcher
        .turns
        .pause_tenant(task.partition, tenant, cx.now.mono);
    Ok(format!("the tenant is paused in task `{partition}`"))
}

/// Resumes a tenant. The task's next transaction stores that.
pub(super) fn resume_tenant(
    task: &mut Task,
    tenant: &Tenant,
    dispatcher: &mut Dispatcher,
    cx: &Context<'_>,
) -> Result<Applied, String> {
    check_has_tenants(cx)?;
    let partition = task.partition;
    let applied = if task.deferral.paused().contains(tenant) {
        Applied::Done(format!("the tenant is resumed in task `{partition}`"))
    } else {
        Applied::TenantNotPaused(partition)
    };
    task.deferral.resume(tenant);
    dispatcher.turns.tenants.resume(tenant, cx.now.mono);
    Ok(applied)
}

fn check_has_tenants(cx: &Context<'_>) -> Result<(), String> {
    if cx.policy.tenants.is_some() {
        return Ok(());
    }
    let pipeline = &cx.policy.name;
    Err(format!(
        "this worker runs pipeline `{pipeline}` without `tenants`"
    ))
}
