//! Checks that no record is exhausted after 20 failed calls in a row for more than one key.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::config::policy::Policy;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::position::Origin;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::lineage::RecordOrigin;
use super::{Ownership, broken};
use crate::engine;

/// Counts by task, because a worker ignores the responses for a task that it has lost.
#[derive(Debug, Default)]
pub(crate) struct Outages {
    has_two_servers: bool,
    /// For each server, the calls that have failed since the last success of the process.
    runs: BTreeMap<(Ownership, usize), Run>,
    /// The records whose latest call has failed in an outage.
    covered: BTreeSet<(Ownership, RecordOrigin)>,
    /// Whether any worker has put an outage into a commit mark.
    pub(crate) was_marked: bool,
}

#[derive(Debug, Default)]
struct Run {
    calls: usize,
    keys: BTreeSet<Vec<u8>>,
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
        let Outcome::Failed(failure) = outcome else {
            return self
                .runs
                .retain(|((process, ..), to), _| (*process, *to) != (holding.0, server));
        };
        if matches!(failure.cause.http_status(), Some(500 | 503)) {
            let Run { calls, keys } = self.runs.entry((holding, server)).or_default();
            if *calls >= 20 && keys.len() > 1 {
                self.covered.insert((holding, root));
            }
            *calls += 1;
            keys.extend(key.map(<[u8]>::to_vec));
        }
    }

    pub(super) fn check_exhausted(
        &self,
        holding: Ownership,
        root: RecordOrigin,
        policy: &Policy,
    ) -> Result<(), Breach> {
        // With the other settings, a response is not always one call that counts, or there are
        // successes without one.
        let applies = policy.limits.breaker.is_some()
            && !policy.schedule.delays.is_empty()
            && policy.batch.is_none()
            && policy.limits.flood.is_none()
            && policy.jobs.is_none()
            && !policy.verifies();
        if applies && self.covered.contains(&(holding, root)) {
            let detail = format!("{root:?} is exhausted during an outage");
            return broken(Invariant::ATTEMPTS_WITHIN_LIMIT, detail);
        }
        Ok(())
    }
}
