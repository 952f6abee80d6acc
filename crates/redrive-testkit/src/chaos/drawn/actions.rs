//! The drawn operator actions that a round can perform.
//!
//! It leaves out resends and offset resets, whose repeats the ledger would report as doubled, and
//! compaction and retention, because the audit needs every source record. It sends no request for a
//! single record or case, such as a cancel, because the audit knows each record's fate in advance.

use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::tenant::{Tenant, TenantLimits};
use redrive_core::operator::control::{self, Command};
use redrive_sim::swarm::actions::Action as Simulated;

use super::Drawn;
use super::settings::SPEED;

const LONGEST_PAUSE: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub(super) enum Action {
    /// Pauses a tenant or the pipeline, and resumes it after this time.
    Pause(Option<Tenant>, Duration),
    Reload(Arc<TenantLimits>),
}

impl Drawn {
    /// The actions in order. Each is due once its number of records has a fate.
    pub(super) fn actions(&self, records: usize) -> Vec<(usize, Action)> {
        let mut actions = Vec::new();
        let mut paused_at = Duration::ZERO;
        let pause = |tenant, from: Duration, until: Duration| {
            let lasts = (until.saturating_sub(from) / SPEED).min(LONGEST_PAUSE);
            (from, Action::Pause(tenant, lasts))
        };
        // In both lists, a resume directly follows its pause.
        for (at, action) in self.plan.swarm.iter().flat_map(|swarm| &swarm.actions) {
            match action {
                Simulated::PauseTenant(_) => paused_at = *at,
                Simulated::ResumeTenant(tenant) => {
                    actions.push(pause(Some(tenant.clone()), paused_at, *at))
                }
                Simulated::ReloadTenants(limits) => {
                    // With `sources`, `partitioned` places the records, and a change blocks the tasks.
                    let reloaded = self.policy().tenants.as_ref().map(|first| TenantLimits {
                        is_partitioned: first.is_partitioned,
                        ..TenantLimits::clone(limits)
                    });
                    actions.extend(reloaded.map(|limits| (*at, Action::Reload(Arc::new(limits)))));
                }
                Simulated::CancelDeferred(..)
                | Simulated::Resend(_)
                | Simulated::Reset(..)
                | Simulated::CorrectOffsets
                | Simulated::Compact
                | Simulated::Retention
                | Simulated::CheckReports(_) => {}
            }
        }
        for (at, _, record) in &self.plan.requests {
            match control::read(record).1 {
                Ok(Command::Pause) => paused_at = *at,
                Ok(Command::Resume) => actions.push(pause(None, paused_at, *at)),
                Ok(_) | Err(_) => {}
            }
        }
        actions.sort_by_key(|(at, _)| *at);
        let place = |(at, action)| (self.records_before(at, records), action);
        actions.into_iter().map(place).collect()
    }

    /// Maps a simulated time to a number of records. The last tenth of a round starts nothing.
    pub(super) fn records_before(&self, at: Duration, records: usize) -> usize {
        let percent = (at.as_millis() * 90 / self.plan.faults_end.as_millis()).min(90);
        records * usize::try_from(percent).unwrap_or_default() / 100
    }
}
