//! A worker's membership in its consumer group.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::runtime::worker::suspension::{BrokerReachability, MembershipChange, Suspension};
use redrive_core::record::position::Partition;
use redrive_core::time::Monotonic;
use redrive_kafka::client::error::ClientError;
use redrive_kafka::consumer::source::SourceConsumer;
use redrive_kafka::fail_point;
use redrive_kafka::restore::source_check::Sources;
use redrive_kafka::transaction::CoordinatorOutage;

/// Limits the calls after a removal from the group while a blocking handler delays the next poll.
const VERIFY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Membership {
    /// Handler calls may start until this time without another check.
    verified_until: Monotonic,
    revocation: Option<Revocation>,
    /// The tasks whose positions are invalid.
    restarts: BTreeSet<Partition>,
    brokers: BrokerReachability,
    suspension: Suspension,
}

#[derive(Debug)]
struct Revocation {
    all: BTreeSet<Partition>,
    unreleased: BTreeSet<Partition>,
}

impl Membership {
    /// Whether a handler call may start. If not, the next poll of the consumers drops all tasks, so
    /// the call needs no outcome.
    pub(super) fn verify(&mut self, source: &SourceConsumer, now: Monotonic) -> bool {
        if now >= self.verified_until {
            let Ok(remaining) = source.verify_membership() else {
                return false;
            };
            self.verified_until = now.plus(remaining.min(VERIFY_INTERVAL));
        }
        true
    }

    pub(super) const fn is_revoking(&self) -> bool {
        self.revocation.is_some()
    }

    pub(super) fn request_restart(&mut self, partition: Partition) {
        self.restarts.insert(partition);
    }

    /// A restart unassigns the partition, which would acknowledge a pending revocation. So restarts
    /// wait until there is none.
    pub(super) fn next_restart(&mut self) -> Option<Partition> {
        if self.is_revoking() {
            return None;
        }
        self.restarts.pop_first()
    }

    pub(super) fn on_revoked(&mut self, partitions: &[Partition]) {
        let all: BTreeSet<_> = partitions.iter().copied().collect();
        let unreleased = all.clone();
        self.revocation = Some(Revocation { all, unreleased });
    }

    /// The engine has finished with a revoked task.
    pub(super) fn on_released(&mut self, partition: Partition) {
        if let Some(revocation) = &mut self.revocation {
            revocation.unreleased.remove(&partition);
        }
    }

    /// Acknowledges the revocation if all its tasks are released. The group accepts only one
    /// acknowledgement.
    pub(super) fn try_acknowledge(
        &mut self,
        source: &mut SourceConsumer,
    ) -> Result<(), ClientError> {
        if let Some(revocation) = self
            .revocation
            .take_if(|revocation| revocation.unreleased.is_empty())
        {
            source.answer(&revocation.all)?;
            fail_point!(GivenBack);
        }
        Ok(())
    }

    pub(super) fn on_lost(&mut self, now: Monotonic) {
        self.revocation = None;
        self.verified_until = now;
    }

    /// Returns whether this is a change.
    pub(super) fn set_brokers(&mut self, brokers: BrokerReachability) -> bool {
        std::mem::replace(&mut self.brokers, brokers) != brokers
    }

    pub(super) fn on_sources(&mut self, sources: Sources) {
        self.suspension.on_sources(sources);
    }

    /// Keeps the worker outside its group while it cannot commit, so that others get its tasks.
    /// Returns why it has left or cannot join.
    pub(super) fn update(
        &mut self,
        outage: Option<CoordinatorOutage>,
        source: &mut SourceConsumer,
        now: Monotonic,
    ) -> Option<String> {
        match self.suspension.update(outage, self.brokers, now) {
            Some(MembershipChange::Leave) => source.suspend(),
            Some(MembershipChange::Rejoin) => source.resume(),
            None => {}
        }
        let reason = self.suspension.reason().map(str::to_owned);
        reason.or_else(|| source.join_failure())
    }
}
