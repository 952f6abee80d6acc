//! Injects Kafka node outages and moves of coordinators, one at a time. The next one waits for full
//! ISRs.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Result, anyhow};

use crate::cluster::{Cluster, Node};
use crate::leaders::{OFFSETS, TRANSACTIONS, leader, move_coordinators, partition_of};

/// The cluster and its current outage.
pub(super) struct Nodes {
    cluster: Arc<Cluster>,
    /// An outage hits the coordinator of one of these groups.
    groups: Vec<String>,
    /// A bounce can also hit the coordinator of one of these.
    transactional_ids: Vec<String>,
    absence: Option<JoinHandle<Result<()>>>,
}

impl Nodes {
    pub(super) fn of(
        cluster: &Arc<Cluster>,
        groups: Vec<String>,
        transactional_ids: Vec<String>,
    ) -> Self {
        Self {
            cluster: Arc::clone(cluster),
            groups,
            transactional_ids,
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
        let node = self.coordinator(OFFSETS, &self.groups, pick)?;
        Some(self.take_down(node, away, end))
    }

    /// Like [`Self::start_outage`], with a kill and an immediate restart. If the node is back within
    /// its old session, it acts as a coordinator again for a moment.
    pub(super) fn start_bounce(&mut self, pick: usize) -> Option<usize> {
        let node = if pick.is_multiple_of(4) {
            self.coordinator(OFFSETS, &self.groups, pick / 4)
        } else {
            self.coordinator(TRANSACTIONS, &self.transactional_ids, pick / 4)
        };
        Some(self.take_down(node?, Duration::ZERO, Cluster::kill))
    }

    /// The coordinator of one of the names. Returns `None` during an outage.
    fn coordinator(&self, topic: &str, names: &[String], pick: usize) -> Option<Node> {
        if self.absence.is_some() {
            return None;
        }
        let name = names.get(pick % names.len())?;
        let partition = partition_of(&self.cluster, topic, name).ok()?;
        let (node, _) = leader(&self.cluster, topic, partition).ok()?;
        Some(node)
    }

    fn take_down(
        &mut self,
        node: Node,
        away: Duration,
        end: fn(&Cluster, Node) -> Result<()>,
    ) -> usize {
        let cluster = Arc::clone(&self.cluster);
        self.absence = Some(std::thread::spawn(move || {
            end(&cluster, node)?;
            std::thread::sleep(away);
            cluster.restart(node)?;
            cluster.wait_until_whole()
        }));
        node.0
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
