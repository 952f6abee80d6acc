//! Operations on a whole pipeline: pause and resume, also of one tenant, and acknowledging lost records.

use std::fmt;

use serde::{Serialize, Serializer};

use crate::audit::Actor;
use crate::dlq::DlqError;
use crate::lag::report::{LossReport, PipelineLag};
use redrive_core::control::{Command, Decision, RequestId, RequestStatus};
use redrive_core::position::Partition;
use redrive_core::tenant::Tenant;
use redrive_core::time::Timestamp;
use redrive_kafka::operator::control_client::{
    ControlClient, OpsError, RequestState, Responses, TaskCount,
};
use redrive_topology::config::PipelineConfig;
use redrive_topology::model::{Pipeline, Topology};

/// Why no request can be sent to a task.
pub const TOO_FEW_PARTITIONS: &str = "the source has more partitions than redrive's own topics";

/// How far a control request has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlResult {
    Answered(Decision),
    /// The response has a format that this version does not know.
    Unreadable,
    /// It is in the control topic and has no response yet.
    Queued,
    /// Its task does not respond, or cannot receive requests.
    NotSent,
    /// A version skip was not sent, because the request before it has no response.
    NotSkipped,
}

impl ControlResult {
    /// The result of a request, and its description.
    pub(crate) fn of(state: RequestState) -> (Self, String) {
        match state {
            RequestState::Answered(answer) => (Self::Answered(answer.decision), answer.message),
            RequestState::Unreadable(bad) => (Self::Unreadable, bad.to_string()),
            RequestState::Queued(silence) => (Self::Queued, silence.to_string()),
            RequestState::NotSent => (
                Self::NotSent,
                "the task does not respond; check `redrive status`, then repeat the request"
                    .to_owned(),
            ),
        }
    }

    pub(crate) fn is_applied(self) -> bool {
        matches!(self, Self::Answered(decision) if decision.status() == RequestStatus::Obeyed)
    }

    /// The name in JSON and text output.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Answered(decision) => decision.status().as_str(),
            Self::Unreadable => "unreadable",
            Self::Queued => "queued",
            Self::NotSent => "not-sent",
            Self::NotSkipped => "not-skipped",
        }
    }
}

impl fmt::Display for ControlResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for ControlResult {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

/// The result of one request.
#[derive(Debug, Serialize)]
pub struct RequestResult {
    pub partition: Option<i32>,
    pub request: String,
    pub result: ControlResult,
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
        let (result, words) = ControlResult::of(state);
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
        self.result.is_applied()
    }

    /// Whether the request is in the control topic and has no response yet.
    pub fn is_queued(&self) -> bool {
        self.result == ControlResult::Queued
    }
}

/// A pause or a resume, of all records or of one tenant's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseChange {
    Pause,
    Resume,
}

impl PauseChange {
    pub fn command(self, tenant: Option<Tenant>) -> Command {
        match self {
            Self::Pause => tenant.map_or(Command::Pause, Command::PauseTenant),
            Self::Resume => tenant.map_or(Command::Resume, Command::ResumeTenant),
        }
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
    actor: &Actor,
    now: Timestamp,
) -> Result<(TaskCount, Responses), OpsError> {
    let client = ControlClient::open(topology, pipeline)?;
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
