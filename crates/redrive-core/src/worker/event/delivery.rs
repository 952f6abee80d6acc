//! What a handler is called with.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::record::decoded::AsJson;
use crate::record::envelope::{DeliveryId, Envelope};
use crate::time::Timestamp;

/// The input of one handler call: a record and its retry counters.
///
/// [`Self::body`] returns the payload. [`Self::envelope`] has the key, headers and ids.
///
/// ```
/// # mod redrive { pub use redrive_core::worker::event::Delivery; }
/// use redrive::Delivery;
///
/// let retry = Delivery::builder().value("42").attempt(2).build();
/// assert_eq!(retry.body(), Some(&"42".into()));
/// assert_eq!(retry.attempt, 2);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delivery {
    /// The topic and offset that the record was read from. Matches the outcome to this call.
    pub id: DeliveryId,
    /// The record, with its identity, origin and earlier failures.
    pub envelope: Arc<Envelope>,
    /// The attempt number, from 1. It grows with each retry through a tier and restarts after a
    /// replay.
    pub attempt: u32,
    /// The number of this call within the attempt, from 1. It grows with each in-place retry.
    pub execution: u32,
    /// When the retry was due. `None` for a source record.
    pub due: Option<Timestamp>,
    /// How long after `due` the call starts. `None` for a source record and for in-place retries.
    pub lateness: Option<Duration>,
    /// The key and value as JSON, if the handler has `body = "json"`. `None` for a tombstone. The
    /// envelope keeps the original bytes.
    pub json: Option<Arc<AsJson>>,
}

impl Delivery {
    /// Returns the payload: the value as JSON with `body = "json"`, otherwise the original bytes.
    /// Returns `None` for a tombstone.
    pub fn body(&self) -> Option<&Bytes> {
        self.json
            .as_ref()
            .map(|json| &json.value)
            .or(self.envelope.value.as_ref())
    }
}

/// Returns the first call of the envelope's next attempt, without a due time.
pub fn first_call(id: DeliveryId, envelope: Arc<Envelope>) -> Delivery {
    Delivery {
        id,
        attempt: envelope.life.attempt.saturating_add(1),
        envelope,
        execution: 1,
        due: None,
        lateness: None,
        json: None,
    }
}
