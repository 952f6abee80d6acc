//! Operations on a whole pipeline: pause and resume, also of one tenant, and acknowledging lost records.

use serde::Serialize;

use crate::audit::Actor;
use crate::dlq::DlqError;
use crate::lag::report::{LossReport, PipelineLag};
use redrive_core::control::{Command, RequestId, RequestStatus};
use redrive_core::position::Partition;
use redrive_core::tenant::Tenant;
use redrive_core::time::Timestamp;
use redrive_kafka::ops::control_client::{
    ControlClient, OpsError, QUEUED, RequestState, Responses, TaskCount,
};
use redrive_topology::config::PipelineConfig;
use redrive_topology::model::{Pipeline, Topology};

/// Why no request can be sent to a task.
pub const TOO_FEW_PARTITIONS: &str = "the source has more partitions than redrive's own topics";

/// The result of one request.
#[derive(Debug, Serialize)]
pub struct RequestResult {
    pub partition: Option<i32>,
    pub request: String,
    /// `obeyed`, `refused`, `queued`, or `unreadable`.
    pub result: &'static str,
    pub words: String,
    at: Option<i64>,
    writer: Option<String>,
}

impl RequestResult {
    pub fn of((id, state): (RequestId, RequestState)) -> Self {
        let (at, writer) = if let RequestState::Answered(answer) = &state {
            (
                Some(answer.at.as_millis()),
                Some(format!("{:016x}", answer.writer.0)),
            )
        } else {
            (None, None)
        };
        let (result, words) = state.describe();
        Self {
            partition: id.asked().map(|(Partition(partition), _)| partition),
            request: id.to_string(),
            result,
            words,
            at,
            writer,
        }
    }

    pub fn is_applied(&self) -> bool {
        self.result == RequestStatus::Obeyed.as_str()
    }

    /// Whether the request is in the control topic and has no response yet.
    pub fn is_queued(&self) -> bool {
        self.result == QUEUED
    }
}

/// Checks that a pipeline has tenants, if a request names one.
pub fn tenant_of(
    topology: &Topology,
    pipeline: &Pipeline,
    name: Option<&str>,
) -> Result<Option<Tenant>, DlqError> {
    if name.is_some() && PipelineConfig::of(topology, pipeline).tenants.is_none() {
        return Err(DlqError::Input(format!(
            "pipeline `{0}` has no tenants\nhint: set `key` under [pipeline.{0}.tenants], or name no tenant",
            pipeline.name
        )));
    }
    Ok(name.map(Tenant::from))
}

/// Sends a request to every task that can receive one. The responses are in task order.
pub fn send_to_all_tasks(
    topology: &Topology,
    pipeline: &Pipeline,
    command: &Command,
    tenant: Option<Tenant>,
    actor: &Actor,
    now: Timestamp,
) -> Result<(TaskCount, Responses), OpsError> {
    let client = ControlClient::open(topology, pipeline)?.for_tenant(tenant);
    let tasks = client.tasks()?;
    let commands = tasks.reachable().map(|task| (task, command.clone()));
    Ok((tasks, client.ask(actor, now, commands, |_| ())?))
}

/// Sends each command to its task, and waits for the responses.
pub fn send(
    topology: &Topology,
    pipeline: &Pipeline,
    commands: impl IntoIterator<Item = (Partition, Command)>,
    actor: &Actor,
    now: impl FnOnce() -> Timestamp,
) -> Result<Vec<RequestResult>, OpsError> {
    let client = ControlClient::open(topology, pipeline)?;
    let responses = client.ask(actor, now(), commands, |_| ())?;
    Ok(responses.into_iter().map(RequestResult::of).collect())
}

/// Waits for the responses to earlier requests.
pub fn await_results(
    topology: &Topology,
    pipeline: &Pipeline,
    ids: &[RequestId],
    now: impl FnOnce() -> Timestamp,
) -> Result<Vec<RequestResult>, OpsError> {
    let responses = ControlClient::open(topology, pipeline)?.await_responses(ids, now())?;
    Ok(responses.into_iter().map(RequestResult::of).collect())
}

/// Fails if the report has no loss to acknowledge, although records may be lost.
pub fn check_losses_are_known(lag: &PipelineLag) -> Result<(), DlqError> {
    if lag.losses.is_empty() && lag.total.is_none_or(|total| total.lost > 0) {
        return Err(DlqError::Refused(format!(
            "cannot acknowledge losses of `{}`: {}\nhint: {}",
            lag.pipeline, lag.reason, lag.next
        )));
    }
    Ok(())
}

/// The request that acknowledges this loss, and no later one.
pub const fn acknowledgement(loss: &LossReport) -> (Partition, Command) {
    (
        Partition(loss.partition),
        Command::AcknowledgeLoss(Timestamp::from_millis(loss.at)),
    )
}
