//! Injects Kafka node outages and moves of coordinators, one at a time. The next one waits for full
//! ISRs.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Result, anyhow};

use crate::cluster::{Cluster, Node};
use crate::leaders::{OFFSETS, leader, move_coordinators, partition_of};

/// The cluster and its current outage.
pub(super) struct Nodes {
    cluster: Arc<Cluster>,
    /// An outage hits the coordinator of one of these groups.
    groups: Vec<String>,
    absence: Option<JoinHandle<Result<()>>>,
}

impl Nodes {
    pub(super) fn of(cluster: &Arc<Cluster>, groups: Vec<String>) -> Self {
        Self {
            cluster: Arc::clone(cluster),
            groups,
            absence: None,
        }
    }

    /// Stops a node with `end`, schedules its restart, and returns it. Returns `None` during
    /// another outage, or while the group has no coordinator.
    pub(super) fn start_outage(
        &mut self,
        pick: usize,
        away: Duration,
        end: fn(&Cluster, Node) -> Result<()>,
    ) -> Option<usize> {
        if self.absence.is_some() {
            return None;
        }
        let group = self.groups.get(pick % self.groups.len())?;
        let partition = partition_of(&self.cluster, OFFSETS, group).ok()?;
        let (node, _) = leader(&self.cluster, OFFSETS, partition).ok()?;
        let cluster = Arc::clone(&self.cluster);
        self.absence = Some(std::thread::spawn(move || {
            end(&cluster, node)?;
            std::thread::sleep(away);
            cluster.restart(node)?;
            cluster.wait_until_whole()
        }));
        Some(node.0)
    }

    /// Starts to move all coordinators. Returns `false` during an outage.
    pub(super) fn start_moves(&mut self) -> bool {
        if self.absence.is_some() {
            return false;
        }
        let cluster = Arc::clone(&self.cluster);
        self.absence = Some(std::thread::spawn(move || move_coordinators(&cluster)));
        true
    }

    /// Whether all nodes are up and in sync. Returns the error of the last outage, if any.
    pub(super) fn are_healthy(&mut self) -> Result<bool> {
        match self.absence.take() {
            None => Ok(true),
            Some(absence) if absence.is_finished() => {
                absence
                    .join()
                    .map_err(|_| anyhow!("the thread that started a node again panicked"))??;
                Ok(true)
            }
            Some(absence) => {
                self.absence = Some(absence);
                Ok(false)
            }
        }
    }
}
