//! The actions of operators and of the brokers' log cleaner in a swarm plan.

use super::reset::Reset;
use super::{Swarm, tenants};
use crate::plan::Plan;
use crate::random::Random;
use redrive_core::config::tenant::{Tenant, TenantLimits};
use std::sync::Arc;
use std::time::Duration;

/// How often the check of the reports looks for a moment of rest.
pub const TRIES: u32 = 40;

#[derive(Clone, Debug)]
pub enum Action {
    PauseTenant(Tenant),
    ResumeTenant(Tenant),
    ReloadTenants(Arc<TenantLimits>),
    /// Cancels this percentage of the deferred source records of a tenant, or of all tenants.
    CancelDeferred(Option<Tenant>, u64),
    /// Resends the finished records of a partition.
    Resend(i32),
    /// Stops all workers, and changes the group's offsets.
    Reset(Reset),
    /// Stops all workers, and corrects the offsets that a reset has left past the end.
    CorrectOffsets,
    /// Removes replaced records and tombstones from the source.
    Compact,
    Retention,
    /// Checks the reports at the next moment of rest, within this many tries.
    CheckReports(u32),
}

pub(super) fn draw(plan: &Plan, swarm: &Swarm, random: &mut Random) -> Vec<(Duration, Action)> {
    let mut actions = Vec::new();
    let end = plan.faults_end;
    // Longer than the short deadline, `forget-after`, `expires-after` and most gap timeouts.
    let stretched = end + Duration::from_secs(150);
    if let Some(tenants) = &swarm.tenants {
        for _ in 0..*random.pick(&[0, 1, 1, 3]) {
            let tenant = tenants::name(random.below(tenants.count));
            let from = random.time(Duration::ZERO, end);
            let soon = random.time(from, end);
            let until = *random.pick(&[soon, stretched]);
            actions.push((from, Action::PauseTenant(tenant.clone())));
            actions.push((until, Action::ResumeTenant(tenant)));
        }
        if actions.iter().any(|(at, _)| *at == stretched) {
            let at = stretched - Duration::from_secs(30);
            actions.push((at, Action::CheckReports(TRIES)));
        }
    }
    if swarm.is_calm {
        return actions;
    }
    let mut sometimes = |percent, action: &dyn Fn(&mut Random) -> Action| {
        for _ in 0..u64::from(random.chance(percent)) * random.between(1, 3) {
            let at = random.time(end / 4, end + Duration::from_secs(20));
            actions.push((at, action(random)));
        }
    };
    let partitions = plan.partitions as u64;
    sometimes(25, &|random| {
        Action::ReloadTenants(tenants::draw_limits(random))
    });
    sometimes(
        35,
        &|random| Action::Resend(random.below(partitions) as i32),
    );
    sometimes(25, &|random| {
        Action::Reset(Reset::rewind(*random.pick(&[0, 5, 1_000])))
    });
    sometimes(20, &|_| Action::Compact);
    sometimes(15, &|_| Action::Retention);
    if swarm.tenants.is_some() {
        sometimes(30, &|random| {
            Action::CancelDeferred(None, *random.pick(&[30, 100]))
        });
    }
    // Most records are deferred towards the end of a pause.
    for (until, action) in actions.clone() {
        if let Action::ResumeTenant(tenant) = action
            && random.chance(50)
        {
            let at = until.saturating_sub(random.millis(0, 3_000));
            let cancel = Action::CancelDeferred(Some(tenant), *random.pick(&[30, 100]));
            actions.push((at, cancel));
        }
    }
    actions
}
