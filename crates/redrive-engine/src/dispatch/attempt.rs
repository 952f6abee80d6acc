//! Tells the calls that are likely to fail because of their record from the others.

use hashbrown::HashSet;
use redrive_core::record::position::Lane;
use redrive_core::state::guard::KeyHash;

use crate::call::CallKind;

/// A key must recur quickly to distort the order of failures, so a few are enough.
const MAX_KEYS: usize = 4_096;

/// Keys whose latest call has failed. Failures are often faster than successes, so under a backlog
/// these keys get most of the calls.
#[derive(Debug, Default)]
pub(super) struct FailingKeys(HashSet<KeyHash>);

impl FailingKeys {
    pub(super) fn attempt(&self, lane: Lane, key: Option<KeyHash>) -> CallKind {
        match lane {
            Lane::Tier(_) | Lane::Replay => CallKind::Retry,
            _ if key.is_some_and(|key| self.0.contains(&key)) => CallKind::FailingKey,
            Lane::Source | Lane::Held | Lane::Control => CallKind::First,
        }
    }

    pub(super) fn record_failure(&mut self, key: Option<KeyHash>) {
        if self.0.len() == MAX_KEYS {
            self.0.clear();
        }
        self.0.extend(key);
    }

    pub(super) fn record_success(&mut self, key: Option<KeyHash>) {
        if let Some(key) = key
            && !self.0.is_empty()
        {
            self.0.remove(&key);
        }
    }
}
