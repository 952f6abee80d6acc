//! Injects Kafka node outages. Only one node is down at a time, and the next outage waits for full
//! ISRs.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Result, anyhow};

use crate::cluster::{Cluster, Node};

/// The cluster and its current outage.
pub(super) struct Nodes {
    cluster: Arc<Cluster>,
    absence: Option<JoinHandle<Result<()>>>,
}

impl Nodes {
    pub(super) fn of(cluster: &Arc<Cluster>) -> Self {
        Self {
            cluster: Arc::clone(cluster),
            absence: None,
        }
    }

    /// Stops a node with `end`, schedules its restart, and returns it. Returns `None` during
    /// another outage.
    pub(super) fn start_outage(
        &mut self,
        pick: usize,
        away: Duration,
        end: fn(&Cluster, Node) -> Result<()>,
    ) -> Option<usize> {
        if self.absence.is_some() {
            return None;
        }
        let node = Cluster::NODES
            .into_iter()
            .cycle()
            .nth(pick % Cluster::NODES.len())?;
        let cluster = Arc::clone(&self.cluster);
        self.absence = Some(std::thread::spawn(move || {
            end(&cluster, node)?;
            std::thread::sleep(away);
            cluster.restart(node)?;
            cluster.wait_until_whole()
        }));
        Some(node.0)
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
