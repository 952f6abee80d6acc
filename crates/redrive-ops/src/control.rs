//! Operations on a whole pipeline: pause and resume, also of one tenant, and acknowledging lost records.

use crate::dlq::DlqError;
use crate::lag::report::{LossReport, PipelineLag};
use redrive_core::control::Command;
use redrive_core::position::Partition;
use redrive_core::tenant::Tenant;
use redrive_core::time::Timestamp;
use redrive_kafka::ops::control_client::{Actor, ControlClient, OpsError, Responses, TaskCount};
use redrive_topology::config::PipelineConfig;
use redrive_topology::model::{Pipeline, Topology};

/// Why no request can be sent to a task.
pub const TOO_FEW_PARTITIONS: &str = "the source has more partitions than redrive's own topics";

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
