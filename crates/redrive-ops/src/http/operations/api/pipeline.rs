//! Pauses and resumes a pipeline, and acknowledges its losses.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::outcomes::{Outcomes, by_task, preview_or_outcomes};
use super::{Context, Request};
use crate::audit::AuditLog;
use crate::control::{
    self, ControlResult, PauseChange, PauseOperation, PausePreview, TOO_FEW_PARTITIONS,
};
use crate::dlq::digest::Digest;
use crate::http::operations::response::ApiError;
use crate::lag::report::{LossReport, PipelineLag};
use crate::request::RequestOutcome;

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(in crate::http::operations) struct PauseRequest {
    /// Limits the change to this tenant. The empty name stands for records without one.
    tenant: Option<String>,
    /// Applies the change. The default is a preview.
    yes: bool,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(in crate::http::operations) struct AcknowledgeRequest {
    /// Acknowledges only the losses of the preview with this digest.
    digest: Option<Digest>,
    /// Applies the change. The default is a preview.
    yes: bool,
}

#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http::operations) struct LossPreview {
    losses: Vec<LossReport>,
    digest: Digest,
}

preview_or_outcomes!(PauseReply, PausePreview);
preview_or_outcomes!(AcknowledgeReply, LossPreview);

pub(in crate::http::operations) fn pause(
    request: PauseRequest,
    context: &Context<'_>,
) -> Result<PauseReply, ApiError> {
    request.run(PauseChange::Pause, context)
}

pub(in crate::http::operations) fn resume(
    request: PauseRequest,
    context: &Context<'_>,
) -> Result<PauseReply, ApiError> {
    request.run(PauseChange::Resume, context)
}

pub(in crate::http::operations) fn acknowledge(
    request: AcknowledgeRequest,
    context: &Context<'_>,
) -> Result<AcknowledgeReply, ApiError> {
    let client = context.client;
    let action = &context.action;
    let lag = latest_report(context)?;
    match control::check_losses_are_known(&lag) {
        Err(error) if request.yes => {
            return Err(AuditLog::new(client)
                .refuse(action, &error.to_string())
                .into());
        }
        known => known?,
    }
    let losses = lag.losses;
    let digest = Digest::of(&Vec::from_iter(
        losses.iter().map(|loss| (loss.partition, loss.at)),
    ));
    if !request.yes {
        return Ok(AcknowledgeReply::Preview(LossPreview { losses, digest }));
    }
    AuditLog::new(client).check_digest(action, request.digest.as_ref(), &digest)?;
    if losses.is_empty() {
        return Err(AuditLog::new(client)
            .refuse(action, "there is no loss to acknowledge")
            .into());
    }
    let commands = losses.iter().map(control::acknowledgement);
    let results = control::send(
        client.topology(),
        client.pipeline(),
        commands,
        action.actor,
        || client.now(),
    )?;
    Ok(AcknowledgeReply::Sent(Outcomes::of(
        by_task(results).collect(),
    )))
}

impl PauseRequest {
    fn run(self, change: PauseChange, context: &Context<'_>) -> Result<PauseReply, ApiError> {
        let client = context.client;
        let actor = context.action.actor;
        let topology = client.topology();
        let pipeline = client.pipeline();
        let operation =
            PauseOperation::prepare(topology, pipeline, change, self.tenant.as_deref())?;
        if !self.yes {
            operation.check_tenant(client);
            return Ok(PauseReply::Preview(PausePreview::of(&latest_report(
                context,
            )?)));
        }
        let sent = operation.send(actor, client.now())?;
        operation.check_tenant(client);
        let unsent = sent.unreachable.iter().map(|task| RequestOutcome {
            subject: format!("task {task}"),
            result: ControlResult::NotSent,
            words: TOO_FEW_PARTITIONS.to_owned(),
            request: String::new(),
        });
        Ok(PauseReply::Sent(Outcomes::of(
            by_task(sent.results).chain(unsent).collect(),
        )))
    }
}

fn latest_report(context: &Context<'_>) -> Result<PipelineLag, ApiError> {
    let lag = context
        .executor
        .lag
        .latest()
        .ok_or_else(ApiError::not_ready)?;
    let own = lag.pipeline(&context.client.pipeline().name);
    own.cloned().ok_or_else(ApiError::not_ready)
}

impl Request for PauseRequest {}
impl Request for AcknowledgeRequest {}
