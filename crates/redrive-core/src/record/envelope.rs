//! A record with its identity, origin and retry state.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::record::class::{Class, Reason};
use crate::record::facts::{ENTRY_WEIGHT, Facts};
use crate::record::headers;
use crate::record::history::History;
use crate::record::position::{Lane, Origin};
use crate::record::replay::Replay;
use crate::record::version::Version;
use crate::record::{Header, Record};
use crate::time::Timestamp;

/// A record as a handler sees it: the payload, plus its identity, origin and retry state.
///
/// The key, value and user headers are those of the source record on every attempt.
///
/// ```
/// # mod redrive { pub use redrive_core::worker::event::Delivery; }
/// use redrive::Delivery;
///
/// let envelope = Delivery::builder().origin("orders", 3, 17).build().envelope;
/// let idempotency_key = envelope.operation_id();
/// assert_eq!(idempotency_key, "orders/3/17");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Envelope {
    /// The record key. `None` is a null key.
    pub key: Option<Bytes>,
    /// The record value. `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The user headers, in order: all headers not named `redrive-*`.
    pub foreign: Vec<Header>,
    /// The ids found on the record. [`Self::event_id`] and [`Self::operation_id`] apply the
    /// defaults.
    pub identity: Identity,
    /// The topic, partition and offset of the source record. Retries do not change it.
    pub origin: Origin,
    /// The timestamp of the source record.
    pub origin_timestamp: Timestamp,
    /// The record's version, if the pipeline has a guard and the record has a version.
    pub version: Option<Version>,
    /// The earliest time, on the task clock, at which the version gap before this record times out.
    /// Set only if there was no room to hold the record.
    pub gap_due: Option<Duration>,
    /// The order key, if it is read from the value.
    pub order_key: Option<Bytes>,
    /// The schema registry id of the value, if the pipeline decodes it.
    pub schema_id: Option<u32>,
    /// The attempts and failures so far.
    pub life: RetryState,
    pub(crate) facts: Option<Box<Facts>>,
}

/// A record's event id and operation id. `None` means the default, which is computed on demand.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Identity {
    /// The id from the configured header or field. Defaults to the origin.
    pub event_id: Option<Bytes>,
    /// The id from the configured header or field. Defaults to the event id.
    pub operation_id: Option<Bytes>,
}

impl Envelope {
    /// The envelope of a record without ids and attempts. Drops its control headers.
    pub(crate) fn new(record: Record, origin: Origin) -> Self {
        Self {
            key: record.key,
            value: record.value,
            foreign: headers::foreign(record.headers),
            identity: Identity::default(),
            origin,
            origin_timestamp: record.timestamp,
            version: None,
            gap_due: None,
            order_key: None,
            schema_id: None,
            life: RetryState::default(),
            facts: None,
        }
    }

    pub(crate) fn facts_mut(&mut self) -> &mut Facts {
        self.facts.get_or_insert_default()
    }

    /// The headers of the source record, in order, without those named `redrive-*`.
    pub fn headers(&self) -> &[Header] {
        &self.foreign
    }

    /// Returns the id of this record: the one in [`Self::identity`], or else the origin as
    /// `topic/partition/offset`.
    pub fn event_id(&self) -> Bytes {
        self.identity
            .event_id
            .clone()
            .unwrap_or_else(|| self.origin.with_text_parts(|parts| parts.concat().into()))
    }

    /// Estimates the memory that the envelope uses, in bytes.
    pub fn weight(&self) -> usize {
        /// Overhead of the fixed-size fields.
        const FIXED: usize = 512;
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = self
            .foreign
            .iter()
            .map(|header| length(&header.value).saturating_add(ENTRY_WEIGHT));
        let facts = self.facts.as_deref().map_or(0, Facts::weight);
        headers
            .chain([length(&self.key), length(&self.value), facts])
            .fold(FIXED, usize::saturating_add)
    }

    /// Returns the configured operation id, or else the event id.
    ///
    /// The id is the same on every attempt, so use it as the idempotency key for side effects.
    pub fn operation_id(&self) -> Bytes {
        self.identity
            .operation_id
            .clone()
            .unwrap_or_else(|| self.event_id())
    }
}

/// A record's attempts and failures since it was read from the source or last replayed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetryState {
    /// The number of completed attempts.
    pub attempt: u32,
    /// The number of completed handler calls, including in-place retries.
    pub executions: u32,
    /// When the first attempt started.
    pub first_attempt_at: Option<Timestamp>,
    /// The retry deadline, fixed at the first attempt.
    pub deadline_at: Option<Timestamp>,
    /// The first failure.
    pub first_failure: Option<FirstFailure>,
    /// The most recent failure.
    pub last_failure: Option<LastFailure>,
    /// A summary of all failures.
    pub history: History,
    /// Whether an earlier call may have taken effect. If so, the record is verified before it is
    /// handled again.
    pub in_doubt: bool,
    /// The replay that put the record back into the pipeline.
    pub replay: Option<Arc<Replay>>,
    /// Whether the record was imported as a dead letter that only references its origin.
    pub is_by_reference: bool,
}

/// The first failure of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FirstFailure {
    /// When it happened.
    pub at: Timestamp,
    /// Its class.
    pub class: Class,
    /// Its reason.
    pub reason: Reason,
    /// Where the record was read, such as `source` or `retry.5s`.
    pub lane: Bytes,
}

impl FirstFailure {
    /// Creates one that happened `at` this time in `lane`.
    pub const fn new(at: Timestamp, class: Class, reason: Reason, lane: Bytes) -> Self {
        Self {
            at,
            class,
            reason,
            lane,
        }
    }
}

/// The most recent failure of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LastFailure {
    /// Its class.
    pub class: Class,
    /// Its reason.
    pub reason: Reason,
    /// Truncated free text for operators. May be empty.
    pub detail: String,
}

impl LastFailure {
    /// Creates one. `detail` is not truncated.
    pub const fn new(class: Class, reason: Reason, detail: String) -> Self {
        Self {
            class,
            reason,
            detail,
        }
    }
}

/// Identifies a delivery by where its record was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeliveryId {
    /// The task's partition.
    pub partition: crate::record::position::Partition,
    /// The task's epoch. Results from an older epoch are dropped.
    pub epoch: crate::record::position::Epoch,
    /// The lane that the record was read from.
    pub lane: Lane,
    /// The record's offset in that lane.
    pub offset: crate::record::position::Offset,
}
