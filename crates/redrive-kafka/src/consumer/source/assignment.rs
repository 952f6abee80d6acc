//! Detects source partitions that no group member owns.
//!
//! Under the classic protocol, a static member that restarts receives its previous assignment
//! without a rebalance (KIP-345). That can leave a cooperative rebalance unfinished:
//!
//! 1. the first round revokes partitions from member A and assigns them to no member;
//! 2. A crashes before it rejoins, which would have started the second round;
//! 3. A restarts within its session. The group is stable, and those partitions stay unassigned.
//!
//! Only a restart causes this, so each static member checks the group after it joins, until every
//! partition has an owner.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Buf;
use crossbeam_channel::RecvTimeoutError;
use rdkafka::consumer::Consumer;

use crate::client::background::BackgroundThread;
use crate::client::config;
use crate::client::error::ClientError;
use crate::client::lookup::LookupConsumer;
use crate::client::stopwatch::MonotonicTimer;
use redrive_topology::model::{Kafka, Pipeline};

/// The interval between two checks, and the timeout of each.
const INTERVAL: Duration = Duration::from_secs(2);

/// The check ends if the brokers do not describe a stable group for this long. Not every Kafka
/// service lists groups.
const GIVE_UP_AFTER: Duration = Duration::from_secs(3_600);

/// Checks the group's assignment in the background.
#[derive(Debug)]
pub(super) struct AssignmentCheck {
    incomplete: Arc<AtomicBool>,
    _thread: BackgroundThread<Infallible>,
}

impl AssignmentCheck {
    /// Starts to check that the members own at least `partitions` partitions.
    pub(super) fn start(
        kafka: &Kafka,
        pipeline: &Pipeline,
        partitions: usize,
    ) -> Result<Self, ClientError> {
        let client = LookupConsumer::new(&config::admin(kafka, &pipeline.group), kafka)?;
        let group = pipeline.group.clone();
        let flow = &pipeline.policy.flow;
        // Partitions are also unassigned while a live member completes a revocation.
        let revocation = flow.drain.max(flow.revoke) + flow.transaction_timeout;
        let incomplete = Arc::new(AtomicBool::new(false));
        let found = Arc::clone(&incomplete);
        let thread = BackgroundThread::start(
            format!("{}-assignment", pipeline.name),
            move |dropped, _| {
                let mut described = MonotonicTimer::start();
                let mut unassigned_since = None;
                while dropped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    match assigned(&client, &group) {
                        Some(count) if count >= partitions => return,
                        Some(_) => {
                            described = MonotonicTimer::start();
                            if unassigned_since.get_or_insert(described).elapsed() > revocation {
                                unassigned_since = None;
                                found.store(true, Ordering::Relaxed);
                            }
                        }
                        None if described.elapsed() > GIVE_UP_AFTER => return,
                        None => unassigned_since = None,
                    }
                }
            },
        );
        let thread = thread.map_err(|source| ClientError::Thread {
            client: "assignment",
            source,
        })?;
        Ok(Self {
            incomplete,
            _thread: thread,
        })
    }

    /// Whether partitions were found without an owner since the last call.
    pub(super) fn take_incomplete(&self) -> bool {
        self.incomplete.swap(false, Ordering::Relaxed)
    }
}

/// How many partitions the members own; `None` unless the brokers describe the group as stable.
fn assigned(LookupConsumer(client): &LookupConsumer, group: &str) -> Option<usize> {
    // Serves the client's logs.
    let _ = client.poll(Duration::ZERO);
    let groups = client.fetch_group_list(Some(group), INTERVAL).ok()?;
    let group = groups
        .groups()
        .first()
        .filter(|group| group.state() == "Stable")?;
    group
        .members()
        .iter()
        .map(|member| member.assignment().map_or(Some(0), partition_count))
        .sum()
}

/// Reads a `ConsumerProtocolAssignment`: a version, then topics, each with a name and its
/// partitions.
fn partition_count(mut assignment: &[u8]) -> Option<usize> {
    if assignment.is_empty() {
        return Some(0);
    }
    let _version = assignment.try_get_i16().ok()?;
    let mut total = 0_usize;
    for _ in 0..assignment.try_get_i32().ok()? {
        let name_length = assignment.try_get_u16().ok()?;
        assignment = assignment.get(usize::from(name_length)..)?;
        let partitions = usize::try_from(assignment.try_get_i32().ok()?).ok()?;
        assignment = assignment.get(partitions.checked_mul(size_of::<i32>())?..)?;
        total = total.checked_add(partitions)?;
    }
    Some(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_counted_and_a_truncated_assignment_is_unknown() {
        let assignment = b"\0\0\0\0\0\x01\0\x02in\0\0\0\x02\0\0\0\x02\0\0\0\x03\xff\xff\xff\xff";
        assert_eq!(partition_count(assignment), Some(2));
        assert_eq!(partition_count(b"\0\0\0\0\0\0"), Some(0));
        assert_eq!(partition_count(&assignment[..18]), None);
    }
}
