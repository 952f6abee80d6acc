//! The progress of a scan for expired keys.

use std::collections::BTreeSet;

use bytes::Bytes;
use redrive_core::state::expiry::ExpiryScanResult;
use redrive_core::state::guard::KeyHash;

/// Limits the renewed keys to a few MiB. Beyond the limit, the pass deletes no more keys.
const MAX_RENEWED: usize = 100_000;

/// One pass of a [scan](redrive_core::state::expiry), from the request to the last tombstone.
#[derive(Debug, Default)]
pub(crate) struct ExpiryPass {
    /// The candidates that are left, once the result has arrived.
    pub(crate) result: Option<ExpiryScanResult>,
    /// The order keys whose tombstones are in the open transaction.
    pub(crate) tombstones: Vec<Bytes>,
    renewed: BTreeSet<KeyHash>,
}

impl ExpiryPass {
    /// Protects a key that was rewritten with the same version from this pass. The version table
    /// does not show such a write.
    pub(crate) fn renew(&mut self, key: KeyHash) {
        if self.renewed.len() < MAX_RENEWED {
            self.renewed.insert(key);
        }
    }

    pub(crate) fn may_be_renewed(&self, key: KeyHash) -> bool {
        self.renewed.len() >= MAX_RENEWED || self.renewed.contains(&key)
    }
}
