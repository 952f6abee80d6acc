//! Events for the worker lifecycle and broker connectivity.

use std::time::Duration;

use tracing::error;
use tracing::{info, warn};

use crate::Telemetry;
use crate::blocked::BlockedBy;
use crate::event::TelemetryEvent;
use redrive_core::time::{Monotonic, format_duration};
use redrive_core::worker::event::StopReason;

/// A worker started.
#[derive(Clone, Copy, Debug)]
pub struct WorkerStarted<'a> {
    /// The transactional ids of its producers.
    pub transactional_ids: &'a [String],
}

impl TelemetryEvent for WorkerStarted<'_> {
    fn tell(self, t: &Telemetry) {
        let ids = self.transactional_ids.join(", ");
        info!(
            pipeline = t.pipeline,
            worker = t.worker,
            transactional_ids = ids,
            "worker started"
        );
    }
}

/// The engine stopped a worker.
#[derive(Clone, Copy, Debug)]
pub struct WorkerStopped<'a> {
    /// Why the worker stopped.
    pub reason: &'a StopReason,
}

impl TelemetryEvent for WorkerStopped<'_> {
    fn tell(self, t: &Telemetry) {
        match self.reason {
            StopReason::Drained => {
                info!(
                    pipeline = t.pipeline,
                    worker = t.worker,
                    "worker drained and stopped"
                )
            }
            StopReason::CutOff { records } => warn!(
                pipeline = t.pipeline,
                worker = t.worker,
                records,
                "worker stopped before it could commit its processed records; the next owner of \
                 its tasks reprocesses them"
            ),
            StopReason::DuplicateInstance { times } => error!(
                pipeline = t.pipeline,
                worker = t.worker,
                times,
                "worker stopped: another process uses its transactional ids; give each process \
                 its own --instance"
            ),
        }
    }
}

/// A Kafka client error that terminates the process.
#[derive(Clone, Copy, Debug)]
pub struct FatalError<'a> {
    /// The Kafka client's error message.
    pub detail: &'a str,
}

impl TelemetryEvent for FatalError<'_> {
    fn tell(self, t: &Telemetry) {
        error!(
            pipeline = t.pipeline,
            worker = t.worker,
            detail = self.detail,
            "fatal error of the Kafka client"
        );
    }
}

/// The brokers denied access to a topic or to the consumer group. The worker keeps retrying.
#[derive(Clone, Copy, Debug)]
pub struct AccessRefused<'a> {
    /// The Kafka client's error message.
    pub detail: &'a str,
}

impl TelemetryEvent for AccessRefused<'_> {
    fn tell(self, t: &Telemetry) {
        error!(
            pipeline = t.pipeline,
            worker = t.worker,
            detail = self.detail,
            hint = super::acl_hint(self.detail),
            "the brokers refuse access: READ is needed on the pipeline's topics and its group; \
             tasks wait until it is granted"
        );
    }
}

/// The worker cannot join the group because its `group.instance.id` is in use.
#[derive(Clone, Copy, Debug)]
pub struct InstanceIdInUse<'a> {
    /// The group instance id.
    pub name: &'a str,
    /// How long the worker keeps retrying.
    pub within: Duration,
    /// The Kafka client's error message.
    pub detail: &'a str,
    /// The time of the event.
    pub now: Monotonic,
}

impl TelemetryEvent for InstanceIdInUse<'_> {
    fn tell(self, t: &Telemetry) {
        t.advance(self.now);
        t.blocked_clock().block_worker(BlockedBy::MemberName);
        warn!(
            pipeline = t.pipeline,
            worker = t.worker,
            name = self.name,
            within = format_duration(self.within),
            detail = self.detail,
            "group instance id is in use: the previous process was killed and its session has not \
             expired, or another process has the same instance; retrying for the time in \
             `within`, then giving up"
        );
    }
}

/// The worker joined the group with its `group.instance.id`.
#[derive(Clone, Copy, Debug)]
pub struct InstanceIdAcquired {
    /// The time of the event.
    pub now: Monotonic,
}

impl TelemetryEvent for InstanceIdAcquired {
    fn tell(self, t: &Telemetry) {
        t.advance(self.now);
        t.blocked_clock().unblock_worker(BlockedBy::MemberName);
        info!(
            pipeline = t.pipeline,
            worker = t.worker,
            "group instance id is free again; joined the group"
        );
    }
}

/// All brokers are unreachable.
#[derive(Clone, Copy, Debug)]
pub struct BrokersUnreachable<'a> {
    /// The Kafka client's error message.
    pub detail: &'a str,
    /// The time of the event.
    pub now: Monotonic,
}

impl TelemetryEvent for BrokersUnreachable<'_> {
    fn tell(self, t: &Telemetry) {
        t.advance(self.now);
        t.blocked_clock().block_worker(BlockedBy::Broker);
        error!(
            pipeline = t.pipeline,
            worker = t.worker,
            detail = self.detail,
            "no broker answers; nothing is lost, and processing resumes when one is reachable"
        );
    }
}

/// A broker is reachable again.
#[derive(Clone, Copy, Debug)]
pub struct BrokerReachable {
    /// The time of the event.
    pub now: Monotonic,
}

impl TelemetryEvent for BrokerReachable {
    fn tell(self, t: &Telemetry) {
        t.advance(self.now);
        t.blocked_clock().unblock_worker(BlockedBy::Broker);
        info!(
            pipeline = t.pipeline,
            worker = t.worker,
            "a broker answers again"
        );
    }
}

/// A clock tick, emitted about once a second so that blocked time is counted as it accrues.
#[derive(Clone, Copy, Debug)]
pub struct TimePassed {
    /// The current time.
    pub now: Monotonic,
}

impl TelemetryEvent for TimePassed {
    fn tell(self, t: &Telemetry) {
        t.advance(self.now);
    }
}

/// A worker's group membership has ended, or may have.
#[derive(Clone, Copy, Debug)]
pub struct MembershipEnded<'a> {
    /// Why it ended, with the next step if there is one.
    pub cause: &'a str,
}

impl TelemetryEvent for MembershipEnded<'_> {
    fn tell(self, t: &Telemetry) {
        warn!(
            pipeline = t.pipeline,
            worker = t.worker,
            cause = self.cause,
            "group membership ended; the worker drops its tasks and rejoins"
        );
    }
}

/// The group is stable, but some source partitions have no owner.
#[derive(Clone, Copy, Debug)]
pub struct PartitionsUnassigned;

impl TelemetryEvent for PartitionsUnassigned {
    fn tell(self, t: &Telemetry) {
        warn!(
            pipeline = t.pipeline,
            worker = t.worker,
            "source partitions have no owner after an interrupted rebalance; rejoining the group"
        );
    }
}
