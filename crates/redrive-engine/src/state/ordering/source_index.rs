//! The last record of each key in a section of the source.

use std::collections::BTreeMap;
use std::ops::Range;

use redrive_core::config::policy::OrderPolicy;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::Offset;
use redrive_core::state::guard::{KeyHash, KeyHasher};
use redrive_core::state::source_scan::LastRecord;
use redrive_core::time::Monotonic;

#[derive(Debug)]
pub(crate) struct SourceIndex {
    pub(crate) section: Range<Offset>,
    /// While it is not empty, a scan from its start is pending.
    pub(crate) unscanned: Range<Offset>,
    pub(crate) hasher: KeyHasher,
    pub(crate) last: BTreeMap<KeyHash, LastRecord>,
    pub(crate) used_at: Monotonic,
}

impl SourceIndex {
    pub(crate) fn on_source_record(&mut self, envelope: &Envelope, order: &OrderPolicy) {
        if let Some(key) = order.key_of(envelope) {
            self.update(self.hasher.hash(key), envelope.into());
        }
    }

    pub(crate) fn update(&mut self, key: KeyHash, record: LastRecord) {
        if let Some(last) = self.last.get_mut(&key) {
            *last = record.max(*last);
        }
    }
}
