//! Checks that no record is exhausted by a failure that speaks of the handler, or while the first calls
//! of many keys fail.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::config::policy::Policy;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::position::Origin;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::lineage::RecordOrigin;
use super::{Ownership, broken};
use crate::engine;

/// After this many keys, every sample of the engine shows the outage.
const FAILED_KEYS: usize = 100;

/// Counts by task, because a worker ignores the responses for a task that it has lost.
#[derive(Debug, Default)]
pub(crate) struct Outages {
    has_two_servers: bool,
    /// For each server, the keys whose first calls have failed since it last responded to the process.
    failed_keys: BTreeMap<(Ownership, usize), BTreeSet<Vec<u8>>>,
    called: BTreeSet<RecordOrigin>,
    /// The records whose latest failure is not their own.
    covered: BTreeMap<(Ownership, RecordOrigin), Evidence>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Evidence {
    Status(u16),
    OtherKeys,
}

impl Outages {
    pub(super) fn new(has_two_servers: bool) -> Self {
        Self {
            has_two_servers,
            ..Self::default()
        }
    }

    pub(super) fn server_of(&self, origin: &Origin) -> usize {
        if self.has_two_servers {
            engine::server_of(origin)
        } else {
            0
        }
    }

    pub(super) fn on_response(
        &mut self,
        holding: Ownership,
        root: RecordOrigin,
        server: usize,
        key: Option<&[u8]>,
        outcome: &Outcome,
    ) {
        self.covered.remove(&(holding, root));
        let status = match outcome {
            Outcome::Done(_) => None,
            Outcome::Failed(failure) => failure.cause.http_status(),
        };
        if !matches!(status, Some(429 | 500 | 503)) {
            return self
                .failed_keys
                .retain(|((process, ..), to), _| (*process, *to) != (holding.0, server));
        }
        let keys = self.failed_keys.entry((holding, server)).or_default();
        if let Some(status @ (429 | 503)) = status {
            self.covered
                .insert((holding, root), Evidence::Status(status));
        } else if keys.len() >= FAILED_KEYS {
            self.covered.insert((holding, root), Evidence::OtherKeys);
        }
        if self.called.insert(root) {
            keys.extend(key.map(<[u8]>::to_vec));
        }
    }

    /// `holds_records` tells whether later records of its key may wait for it.
    pub(super) fn check_exhausted(
        &self,
        holding: Ownership,
        root: RecordOrigin,
        holds_records: impl FnOnce() -> bool,
        policy: &Policy,
    ) -> Result<(), Breach> {
        // With the other settings, the last response to an execution is not always the last failure.
        let applies = policy.limits.breaker.is_some()
            && !policy.schedule.delays.is_empty()
            && policy.jobs.is_none()
            && !policy.verifies();
        let is_covered = match self.covered.get(&(holding, root)) {
            Some(Evidence::Status(status)) => !has_own_tiers(policy, *status),
            Some(Evidence::OtherKeys) => {
                policy.batch.is_none() && policy.limits.flood.is_none() && !holds_records()
            }
            None => false,
        };
        if applies && is_covered {
            let detail = format!("{root:?} is exhausted during an outage");
            return broken(Invariant::ATTEMPTS_WITHIN_LIMIT, detail);
        }
        Ok(())
    }
}

/// A failure rule with its own tiers ends a record whatever the status.
fn has_own_tiers(policy: &Policy, status: u16) -> bool {
    policy.failure.rules.iter().any(|rule| {
        let statuses = &rule.when.status;
        let matches = statuses.is_empty() || statuses.iter().any(|range| range.contains(&status));
        matches && rule.tiers.is_some()
    })
}
