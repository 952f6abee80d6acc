//! Counts of handler calls by tenant, server, source topic and key, so that a report can say who is
//! affected.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::config::tenant::Tenant;
use crate::record::position::TopicName;
use crate::state::guard::KeyHash;
use crate::time::Timestamp;
use crate::worker::calls::FailureKind;

/// A call counts as hung after a third of the default timeout, so that it is reported for
/// most of its duration.
pub const HUNG_AFTER: Duration = Duration::from_secs(10);

/// Producers choose tenants and keys freely. Busy ones are the most likely to be among the first.
const MAX_COUNTED: usize = 1024;

/// A part of a pipeline's traffic that can fail on its own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    /// The index of a destination.
    Server(usize),
    Topic(TopicName),
    Tenant(Tenant),
}

/// One failure of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExampleFailure {
    pub kind: FailureKind,
    /// Masked.
    pub detail: String,
    /// See [`Failure::server`](crate::failure::outcome::Failure::server).
    pub server: Option<Box<str>>,
    /// The number of the record's attempt, from 1.
    pub attempt: u32,
    /// When the record first failed.
    pub since: Option<Timestamp>,
}

/// How the calls of one party ended during one period.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartyCalls {
    pub succeeded: u64,
    pub failed: u64,
    /// The first failure.
    pub example: Option<ExampleFailure>,
}

/// The calls of one period by party, and the latest failure of each key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartyCounts {
    pub calls: BTreeMap<Party, PartyCalls>,
    pub keys: BTreeMap<KeyHash, ExampleFailure>,
}

impl PartyCounts {
    pub fn add_success(&mut self, party: Party) {
        if let Some(calls) = self.calls_of(party) {
            calls.succeeded += 1;
        }
    }

    pub fn add_failure(&mut self, party: Party, failure: &ExampleFailure) {
        if let Some(calls) = self.calls_of(party) {
            calls.failed += 1;
            calls.example.get_or_insert_with(|| failure.clone());
        }
    }

    pub fn add_key_failure(&mut self, key: KeyHash, failure: ExampleFailure) {
        if self.keys.len() < MAX_COUNTED {
            self.keys.insert(key, failure);
        }
    }

    fn calls_of(&mut self, party: Party) -> Option<&mut PartyCalls> {
        if self.calls.len() < MAX_COUNTED {
            Some(self.calls.entry(party).or_default())
        } else {
            self.calls.get_mut(&party)
        }
    }
}
