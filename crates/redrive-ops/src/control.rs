//! Operations on a whole pipeline: pause, resume, and acknowledging lost records.

use crate::dlq::DlqError;
use crate::lag::report::{LossReport, PipelineLag};
use redrive_core::control::Command;
use redrive_core::position::Partition;
use redrive_core::time::Timestamp;
use redrive_kafka::ops::control_client::{Actor, ControlClient, OpsError, Responses, TaskCount};
use redrive_topology::model::{Pipeline, Topology};

/// Why no request can be sent to a task.
pub const TOO_FEW_PARTITIONS: &str = "the source has more partitions than redrive's own topics";

/// Sends a request to every task that can receive one. The responses are in task order.
pub fn send_to_all_tasks(
    (topology, pipeline): (&Topology, &Pipeline),
    command: &Command,
    actor: &Actor,
    now: Timestamp,
) -> Result<(TaskCount, Responses), OpsError> {
    let client = ControlClient::open(topology, pipeline)?;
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
