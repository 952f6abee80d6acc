//! One group membership and the partitions that were assigned under it.
//!
//! The broker checks a commit's member id and generation, but not who owns the partitions. And
//! librdkafka can rejoin without reporting a loss (`rd_kafka_cgrp_revoke_all_rejoin_maybe`):
//!
//! 1. A revocation of some partitions is pending, and the member's session expires.
//! 2. Another member processes all partitions.
//! 3. The client rejoins with a new member id, and keeps the partitions that were not revoked.
//!
//! So the partitions are tied to the member id. They are not tied to the generation, which advances
//! in every rebalance.

use std::collections::BTreeSet;
use std::ffi::CString;

use crate::client::raw::GroupMembership;
use crate::consumer::lease::{Lease, MembershipEnd};
use redrive_core::record::position::Partition;
use redrive_core::worker::event::Generation;

#[derive(Debug)]
pub(super) struct Membership {
    lease: Lease,
    /// The id under which `partitions` were assigned.
    member_id: Option<CString>,
    partitions: BTreeSet<Partition>,
}

impl Membership {
    pub(super) const fn new(lease: Lease) -> Self {
        Self {
            lease,
            member_id: None,
            partitions: BTreeSet::new(),
        }
    }

    pub(super) const fn lease(&self) -> &Lease {
        &self.lease
    }

    /// The assigned partitions, including those of a pending revocation.
    pub(super) const fn partitions(&self) -> &BTreeSet<Partition> {
        &self.partitions
    }

    /// Adds partitions. `client` must be read before the assignment is acknowledged, since the
    /// client may rejoin afterwards.
    pub(super) fn assign(&mut self, partitions: &[Partition], client: &GroupMembership) {
        if let GroupMembership::Member { id, .. } = client
            && self.partitions.is_empty()
        {
            self.member_id = Some(id.clone());
        }
        self.partitions.extend(partitions);
        self.verify(client);
    }

    pub(super) fn release(&mut self, partitions: &BTreeSet<Partition>) {
        self.partitions.retain(|owned| !partitions.contains(owned));
    }

    /// Returns the generation to commit with, if the client still has this membership. Ends the
    /// lease if it has partitions from another.
    pub(super) fn verify(&self, client: &GroupMembership) -> Option<Generation> {
        if let GroupMembership::Member { id, generation } = client
            && self.member_id.as_ref() == Some(id)
        {
            return self.lease.remaining().is_ok().then_some(*generation);
        }
        if !self.partitions.is_empty() {
            self.lease.end(MembershipEnd::Removed);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::CStr;
    use std::time::Duration;

    use super::*;
    use crate::client::stopwatch::MonotonicTimer;

    fn member(id: &CStr, generation: i32) -> GroupMembership {
        GroupMembership::Member {
            id: id.to_owned(),
            generation: Generation(generation),
        }
    }

    fn assigned_to(client: &GroupMembership) -> Membership {
        let mut membership = Membership::new(Lease::new(Duration::MAX, MonotonicTimer::start()));
        membership.assign(&[Partition(0)], client);
        membership
    }

    #[test]
    fn a_membership_continues_in_a_later_generation() {
        let membership = assigned_to(&member(c"a", 1));
        assert_eq!(membership.verify(&member(c"a", 3)), Some(Generation(3)));
    }

    #[test]
    fn an_assignment_under_another_id_does_not_adopt_earlier_partitions() {
        let mut membership = assigned_to(&member(c"a", 1));
        membership.assign(&[Partition(1)], &member(c"b", 3));
        assert_eq!(membership.verify(&member(c"b", 3)), None);
        assert_eq!(membership.lease().remaining(), Err(MembershipEnd::Removed));
    }

    #[test]
    fn a_member_that_was_outside_does_not_continue_with_the_same_id() {
        let membership = assigned_to(&member(c"a", 1));
        assert_eq!(membership.verify(&GroupMembership::Outside), None);
        assert_eq!(membership.verify(&member(c"a", 3)), None);
    }

    #[test]
    fn an_assignment_that_arrives_after_the_removal_ends_the_membership() {
        let membership = assigned_to(&GroupMembership::Outside);
        assert_eq!(membership.lease().remaining(), Err(MembershipEnd::Removed));
    }

    #[test]
    fn a_member_without_partitions_may_rejoin_with_another_id() {
        let mut membership = assigned_to(&member(c"a", 1));
        membership.release(&BTreeSet::from([Partition(0)]));
        assert_eq!(membership.verify(&GroupMembership::Outside), None);
        membership.assign(&[Partition(0)], &member(c"b", 3));
        assert_eq!(membership.verify(&member(c"b", 3)), Some(Generation(3)));
    }
}
