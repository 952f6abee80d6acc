//! Finds out whether a missing response means that no worker is running.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;

use crate::client::config::Isolation;
use crate::client::error::OpsError;
use crate::client::raw::group::{self, AssignedTopics};
use crate::operator::control_client::RESPONSE_TIMEOUT;
use crate::reader::range_reader::RangeReader;
use redrive_core::time::Timestamp;
use redrive_topology::model::{Pipeline, Topology};

/// Why workers have not responded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Silence {
    /// The consumer group is empty, and no recent heartbeat was found.
    NoWorker,
    /// A worker is running, or the group could not be described.
    NoResponse,
}

impl Silence {
    /// Asks the brokers. Needs only DESCRIBE on the group.
    pub fn diagnose(topology: &Topology, pipeline: &Pipeline, now: Timestamp) -> Self {
        // A blocked worker may have left its group. Not every operator may read its heartbeats.
        if group_is_empty(topology, pipeline)
            && !has_heartbeat(topology, pipeline, now).unwrap_or(false)
        {
            Self::NoWorker
        } else {
            Self::NoResponse
        }
    }
}

impl fmt::Display for Silence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoWorker => "no worker is running",
            Self::NoResponse => {
                "no response yet; `redrive status` shows whether the task is blocked"
            }
        })
    }
}

fn group_is_empty(Topology { kafka, .. }: &Topology, pipeline: &Pipeline) -> bool {
    group::describe(kafka, pipeline, &pipeline.group, RESPONSE_TIMEOUT)
        == Ok(AssignedTopics::NoMembers)
}

fn has_heartbeat(
    topology: &Topology,
    pipeline: &Pipeline,
    now: Timestamp,
) -> Result<bool, OpsError> {
    let reader = RangeReader::open(&topology.kafka, pipeline, Isolation::Uncommitted)?;
    let all = reader.bounds(&topology.bulletins.name)?;
    let recent = reader.since(all, |_| now.minus(RESPONSE_TIMEOUT))?;
    let prefix = format!("{}/", pipeline.stored_name());
    let mut is_running = BTreeMap::new();
    reader.read(&recent, |_, record| {
        if let Some(worker) = record.key.filter(|key| key.starts_with(prefix.as_bytes())) {
            // A worker writes a tombstone when it shuts down.
            is_running.insert(worker, record.value.is_some());
        }
        ControlFlow::Continue(())
    })?;
    Ok(is_running.into_values().any(|is_running| is_running))
}
