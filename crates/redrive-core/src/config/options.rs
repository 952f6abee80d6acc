//! The values of some settings of a [`Policy`](crate::config::policy::Policy).

use bytes::Bytes;

use crate::record::envelope::Envelope;
use crate::record::headers::input;
use crate::record::{content_id, unique_id};

/// Which earlier records of its lane a finished record waits for before it is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitOrder {
    /// All of them.
    Partition,
    /// Only those of its own key.
    Key,
}

/// An upper bound for a task's offset metadata, without its counts of tier records, its list of
/// finished offsets and its write log.
pub const MARK_BYTES: usize = 376;

/// The offset metadata that a cluster must accept. It is the fixed limit of Azure Event Hubs.
pub const METADATA_BYTES: usize = 1_024;

/// The room for the counts of tier records and a list of finished offsets. A longer list goes to the
/// state topic.
pub const FINISHED_BYTES: usize = METADATA_BYTES - MARK_BYTES;

/// The bounds of [`CommitOrder::Key`]. The simulation lowers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutOfOrderLimits {
    /// The longest list of finished offsets in the offset metadata, as far as the mark leaves room.
    pub metadata_bytes: usize,
    /// The most records of a lane that queue behind their keys without taking a slot of the window.
    pub queued: usize,
}

impl Default for OutOfOrderLimits {
    fn default() -> Self {
        Self {
            // A quarter of the broker's default `offset.metadata.max.bytes`.
            metadata_bytes: 1_024,
            // Every commit visits these records, and their state entry stays below 200 kB.
            queued: 20_000,
        }
    }
}

/// The thresholds of deferral. The simulation lowers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeferralLimits {
    /// The most tenants of a task whose backlogs are checked and loaded at a time.
    pub tenants: usize,
    /// The most records of one tenant that are loaded at a time.
    pub load_size: usize,
    /// The offsets that one tenant's part of a load may span. Other tenants wait for the whole load.
    pub load_span: u64,
    /// New records do not queue behind a backlog of at most this size.
    pub short_backlog: u64,
    /// The copier waits while a task has more deferred copies of a topic than this.
    pub topic_backlog: u64,
    /// A key with fewer queued records is not what fills the queues.
    pub long_queue: usize,
    /// With tenants, a task parks at most this many records. Further ones are deferred.
    pub parked: usize,
}

impl Default for DeferralLimits {
    fn default() -> Self {
        Self {
            tenants: 1_000,
            load_size: 512,
            load_span: 20_000,
            // Two loads.
            short_backlog: 1_024,
            // It lasts until the copier has resumed, at up to about 10,000 records/s per task.
            topic_backlog: 5_000,
            long_queue: 8,
            parked: 1_000,
        }
    }
}

/// Which failures open the circuit breaker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BreakerCounts {
    /// Every transient, throttled or unknown failure.
    Failures,
    /// Only failed connections, timeouts, 401, 408, 429 and 502 to 504. A failed connection costs a
    /// record no attempt.
    #[default]
    Outages,
}

/// The event id of a record that has no configured one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DefaultId {
    /// `topic/partition/offset`. It repeats when the topic is recreated, and in every pipeline that
    /// reads the topic.
    Origin,
    /// `topic/partition/offset-hash`, with a hash of the record's timestamp, key and value.
    Unique {
        /// Also hashed, so that pipelines on one source get different ids: `<app>.<pipeline>`.
        scope: String,
    },
    /// A hash of the record's timestamp, key, value and user headers. A mirror's copy of the record
    /// has the same id, and so has an equal record at another offset.
    Content {
        /// As in [`Self::Unique`].
        scope: String,
        /// The headers that are not hashed, besides those that never are.
        ignored: Vec<String>,
    },
}

impl DefaultId {
    /// Returns the default id of an unmodified source record. Returns `None` if it has an event id
    /// or its origin serves as one.
    pub fn of(&self, envelope: &Envelope) -> Option<Bytes> {
        match self {
            _ if envelope.identity.event_id.is_some() => None,
            Self::Origin => None,
            // Without their values, different records could have the same content.
            Self::Content { scope, ignored } if !envelope.life.is_by_reference => {
                let topic = &envelope.origin.topic;
                let of_topic = input::is_copy(envelope).then(|| format!("{scope}/{topic}"));
                let scope = of_topic.as_ref().unwrap_or(scope);
                Some(content_id::of(envelope, scope, ignored))
            }
            Self::Unique { scope } | Self::Content { scope, .. } => {
                Some(unique_id::of(envelope, scope))
            }
        }
    }

    /// The id that a record had before its pipeline changed to content ids, if it was a unique one.
    pub fn before_content(&self, envelope: &Envelope) -> Option<Bytes> {
        let Self::Content { scope, .. } = self else {
            return None;
        };
        let has_default = envelope.identity.event_id.is_none();
        has_default.then(|| unique_id::of(envelope, scope))
    }

    /// Whether a header with this name changes the id of its record.
    pub fn hashes_header(&self, name: &str) -> bool {
        matches!(self, Self::Content { ignored, .. } if content_id::is_hashed(name, ignored))
    }

    /// Whether ids are hashes of the content, which several records can share.
    pub const fn is_content(&self) -> bool {
        matches!(self, Self::Content { .. })
    }
}
