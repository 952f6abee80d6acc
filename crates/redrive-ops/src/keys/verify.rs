//! Checks the state topic for inconsistencies.
//!
//! The first pass stores only key hashes. A second pass finds the keys that have problems.

use std::fmt;

use redrive_core::state::guard::KeyHasher;
use redrive_kafka::operator::control_client::{OpsError, random};
use redrive_kafka::operator::state_log::StateLog;
use redrive_topology::model::{Pipeline, Topology};

mod verifier;

use verifier::StateVerifier;
pub use verifier::{EntryPosition, KeyNames, StateProblem};

/// A check of one pipeline's state topic.
pub struct StateCheck<'a> {
    pipeline: &'a Pipeline,
    log: StateLog<'a>,
}

/// The result of a [`StateCheck`].
#[derive(Debug)]
pub struct StateReport {
    /// The number of distinct live keys.
    pub keys: usize,
    /// All problems, ordered by partition and offset.
    pub problems: Vec<StateProblem>,
    /// The keys of the first problems, up to the limit of the check.
    pub names: KeyNames,
}

impl<'a> StateCheck<'a> {
    pub fn open(topology: &Topology, pipeline: &'a Pipeline) -> Result<Self, OpsError> {
        let log = StateLog::open(&topology.kafka, pipeline)?;
        Ok(Self { pipeline, log })
    }

    /// Finds all problems, and the keys of the first `limit`.
    pub fn run(&self, limit: usize) -> Result<StateReport, OpsError> {
        let hasher = KeyHasher::new(random());
        let mut verifier = StateVerifier::new(hasher, &self.pipeline.policy.order);
        self.log.read(|logged| verifier.take(logged))?;
        let keys = verifier.keys();
        let problems = verifier.problems();
        let mut names = KeyNames::of(hasher, problems.iter().take(limit));
        if !names.is_complete() {
            self.log.read(|logged| names.take(logged))?;
        }
        Ok(StateReport {
            keys,
            problems,
            names,
        })
    }
}

impl fmt::Debug for StateCheck<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateCheck")
            .field("pipeline", &self.pipeline.name)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
