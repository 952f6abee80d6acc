//! How far a task has come with forgetting keys: one pass of a [sweep](redrive_core::expiry), from the question to the last tombstone.

use std::collections::BTreeSet;

use bytes::Bytes;

use redrive_core::expiry::ExpiryScanResult;
use redrive_core::guard::KeyHash;

/// A few MiB of hashes. A pass during which more keys are renewed forgets nothing more.
const MOST_RENEWED: usize = 100_000;

/// One pass.
#[derive(Debug, Default)]
pub(crate) struct Forgetting {
    /// What is left of the answer, once that is there.
    pub(crate) found: Option<ExpiryScanResult>,
    /// The order keys whose tombstones are in the open transaction.
    pub(crate) leaving: Vec<Bytes>,
    renewed: BTreeSet<KeyHash>,
}

impl Forgetting {
    /// The entry of a key was written again with the version that it had: the table does not show that it is younger.
    pub(crate) fn renew(&mut self, key: KeyHash) {
        if self.renewed.len() < MOST_RENEWED {
            self.renewed.insert(key);
        }
    }

    /// Whether that may have happened to a key since the pass was asked for.
    pub(crate) fn may_be_renewed(&self, key: KeyHash) -> bool {
        self.renewed.len() >= MOST_RENEWED || self.renewed.contains(&key)
    }
}
