//! Lists the tenants that have waiting records, in the order of their turns.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use redrive_core::config::tenant::Tenant;
use redrive_core::time::Monotonic;

use super::activity::Activity;

/// Leaves out the tenants that wait for the end of a call.
#[derive(Debug, Default)]
pub(super) struct Ranking {
    turns: BTreeMap<Rank, Tenant>,
    /// The tenants that wait for a time.
    blocked: BTreeSet<(Monotonic, Tenant)>,
    last_number: u64,
}

/// The lowest rank of a group has its next turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    pub(super) group: Group,
    /// The tenant's slots and its slot time, each divided by its weight.
    pub(super) share: usize,
    pub(super) used: Duration,
    /// The order of arrival.
    pub(super) number: u64,
}

/// The tenants that are ranked together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Group {
    /// Their latest calls got responses.
    Healthy,
    Other,
    /// These tenants share the [hanging slots](super::hanging).
    Hanging,
}

/// Where a tenant is listed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Listing {
    Turns(Rank),
    Blocked(Monotonic),
}

impl Ranking {
    /// Lists a tenant again after a change.
    pub(super) fn update(&mut self, tenant: &Tenant, activity: &mut Activity, now: Monotonic) {
        let listing = if activity.waiting() == 0 || activity.is_full() {
            None
        } else if let Some(at) = activity.blocked_until(now) {
            Some(Listing::Blocked(at))
        } else {
            let rank = |number| Rank {
                group: activity.group(),
                share: activity.slots * 10_000 / activity.weight.try_into().unwrap_or(1),
                used: activity.used,
                number,
            };
            // Most changes leave the rank as it is.
            if matches!(activity.listing, Some(Listing::Turns(old)) if old == rank(old.number)) {
                return;
            }
            self.last_number += 1;
            Some(Listing::Turns(rank(self.last_number)))
        };
        match std::mem::replace(&mut activity.listing, listing) {
            Some(Listing::Turns(rank)) => drop(self.turns.remove(&rank)),
            Some(Listing::Blocked(at)) => drop(self.blocked.remove(&(at, tenant.clone()))),
            None => {}
        }
        match listing {
            Some(Listing::Turns(rank)) => drop(self.turns.insert(rank, tenant.clone())),
            Some(Listing::Blocked(at)) => drop(self.blocked.insert((at, tenant.clone()))),
            None => {}
        }
    }

    /// The first tenant of each group.
    pub(super) fn firsts(&self) -> impl Iterator<Item = (&Rank, &Tenant)> {
        // This runs several times for each call, and usually all tenants are in one group.
        let last = self.turns.last_key_value().map(|(rank, _)| rank.group);
        std::iter::successors(self.turns.first_key_value(), move |(rank, _)| {
            let end = Rank {
                share: usize::MAX,
                ..**rank
            };
            (Some(rank.group) != last).then(|| self.turns.range(end..).next())?
        })
    }

    /// The first tenant of a group, if it holds no slot.
    pub(super) fn first_without_slot(&self, group: Group) -> Option<&Tenant> {
        let (rank, tenant) = self.firsts().find(|(rank, _)| rank.group == group)?;
        (rank.share == 0).then_some(tenant)
    }

    /// A tenant whose wait has ended.
    pub(super) fn unblocked(&self, now: Monotonic) -> Option<&Tenant> {
        let (at, tenant) = self.blocked.first()?;
        (*at <= now).then_some(tenant)
    }

    pub(super) fn next_unblocking(&self) -> Option<Monotonic> {
        self.blocked.first().map(|(at, _)| *at)
    }
}
