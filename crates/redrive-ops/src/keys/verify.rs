//! Checks the state topic for inconsistencies.
//!
//! The first pass stores only key hashes. A second pass finds the keys that have problems.

use redrive_core::state::guard::KeyHasher;
use redrive_kafka::client::error::OpsError;
use redrive_kafka::client::random;
use redrive_kafka::operator::state_log::StateLog;
use redrive_topology::model::{Pipeline, Topology};

mod verifier;

use verifier::StateVerifier;
pub use verifier::{EntryPosition, KeyNames, StateProblem};

/// The result of a [`check`].
#[derive(Debug)]
pub struct StateReport {
    /// The number of distinct live keys.
    pub keys: usize,
    /// All problems, ordered by partition and offset.
    pub problems: Vec<StateProblem>,
    /// The keys of the first problems, up to the limit of the check.
    pub names: KeyNames,
}

/// Finds all problems, and the keys of the first `limit`.
pub fn check(
    topology: &Topology,
    pipeline: &Pipeline,
    limit: usize,
) -> Result<StateReport, OpsError> {
    let log = StateLog::open(&topology.kafka, pipeline)?;
    let hasher = KeyHasher::new(random());
    let mut verifier = StateVerifier::new(hasher, &pipeline.policy.order);
    log.read(|logged| verifier.take(logged))?;
    let keys = verifier.keys();
    let problems = verifier.problems();
    let mut names = KeyNames::of(hasher, problems.iter().take(limit));
    if !names.is_complete() {
        log.read(|logged| names.take(logged))?;
    }
    Ok(StateReport {
        keys,
        problems,
        names,
    })
}

#[cfg(test)]
mod tests;
