//! A snapshot of the source consumer's membership: what lets the broker refuse the offsets of an old owner.

use std::fmt;

use rdkafka::consumer::ConsumerGroupMetadata;

use redrive_core::event::Generation;

/// Member and generation of a source consumer at the moment when a transaction was formed.
///
/// Made only by [`Source::metadata`](crate::consumer::source::Source::metadata), which refuses to make one without a member: the
/// broker would take the offsets of nobody without asking who owns the partition.
pub struct GroupMetadata {
    pub(crate) snapshot: ConsumerGroupMetadata,
    /// As it was at that moment, or a moment later.
    pub(crate) generation: Generation,
}

impl fmt::Debug for GroupMetadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GroupMetadata")
    }
}
