//! Tells the failures of some tenants from an outage or an overload of the handler.
//!
//! An outage also hits the tenants that were healthy. So while those get responses, the failures of
//! the others say nothing about the handler, however many they are.

use std::time::Duration;

use redrive_core::config::tenant::Tenant;
use redrive_core::time::Monotonic;

/// For this long, a response to a healthy tenant outweighs the failures of the others. It bounds
/// the delay in noticing an outage if no healthy tenant has a record.
const RESPONSE_LASTS: Duration = Duration::from_secs(2);

/// For this long after a failing tenant has got a response, rejections can mean overload.
const RECOVERY_LASTS: Duration = Duration::from_secs(10);

/// What is known about the tenant of a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Standing {
    /// Its previous call got a response.
    Healthy,
    #[default]
    Unknown,
    Failing,
    /// It hangs or its breaker is open, although the handler has responded to others since.
    FailingAlone,
}

#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// The two tenants whose calls last said something about the handler, the latest first, and
    /// whether it responded.
    last_results: [Option<(Tenant, bool)>; 2],
    /// When the latest call that the handler responded to had started.
    responded_from: Monotonic,
    serves_healthy_until: Monotonic,
    recovers_until: Monotonic,
}

impl Evidence {
    pub(super) fn record_response(
        &mut self,
        tenant: &Tenant,
        standing: Standing,
        started: Monotonic,
        now: Monotonic,
    ) {
        self.responded_from = self.responded_from.max(started);
        match standing {
            Standing::Healthy => self.serves_healthy_until = now.plus(RESPONSE_LASTS),
            Standing::Failing | Standing::FailingAlone => {
                self.recovers_until = now.plus(RECOVERY_LASTS);
            }
            Standing::Unknown => {}
        }
        self.push(tenant, true);
    }

    pub(super) fn record_failure(&mut self, tenant: &Tenant, standing: Standing, now: Monotonic) {
        let is_telling = match standing {
            Standing::Healthy => true,
            Standing::Unknown | Standing::Failing => !self.serves_healthy(now),
            Standing::FailingAlone => false,
        };
        if is_telling {
            self.push(tenant, false);
        }
    }

    pub(super) const fn responded_from(&self) -> Monotonic {
        self.responded_from
    }

    /// Whether the latest result of another tenant is a response.
    pub(super) fn has_other_responded(&self, tenant: &Tenant) -> bool {
        let mut results = self.last_results.iter().flatten();
        let other = results.find(|(of, _)| of != tenant);
        other.is_some_and(|(_, is_up)| *is_up)
    }

    /// Whether the handler keeps serving some tenants and keeps rejecting others. Under overload,
    /// a rejected tenant would get a response now and then.
    pub(super) fn rejects_by_tenant(&self, now: Monotonic) -> bool {
        self.serves_healthy(now) && self.recovers_until <= now
    }

    pub(super) fn serves_healthy(&self, now: Monotonic) -> bool {
        now < self.serves_healthy_until
    }

    fn push(&mut self, tenant: &Tenant, is_up: bool) {
        let [latest, before] = &mut self.last_results;
        let replaced = latest.replace((tenant.clone(), is_up));
        if replaced.as_ref().is_some_and(|(of, _)| of != tenant) {
            *before = replaced;
        }
    }
}
