//! The rule of `expires-after`, and the header that exempts a replay from it.
//!
//! Retries and held records keep the header. No handler, output or dead letter gets it.

use std::time::Duration;

use super::BadControlHeader;
use super::read::{ControlHeaders, parsed};
use crate::record::HeaderName;
use crate::record::envelope::Envelope;
use crate::record::unsettled::Unsettled;
use crate::time::Timestamp;

/// `true` on a record that is being replayed with `--ignore-expiry`.
pub const IGNORE_EXPIRY: HeaderName = HeaderName::from_static("redrive-ignore-expiry");

/// Whether a record is too old for a call at the time `at`. One that the filter may exclude is not.
pub fn has_expired(envelope: &Envelope, limit: Duration, at: Timestamp) -> bool {
    let created = envelope.origin_timestamp;
    // Kafka uses -1 for a record without a timestamp.
    created.as_millis() >= 0
        && at.since(created) > limit
        && !is_exempt(envelope)
        && Unsettled::of(envelope).is_none()
}

pub(crate) fn is_exempt(envelope: &Envelope) -> bool {
    envelope
        .facts
        .as_ref()
        .is_some_and(|facts| facts.ignores_expiry)
}

/// Parses the header of a stored record.
pub(crate) fn stored(control: &ControlHeaders<'_>) -> Result<bool, BadControlHeader> {
    Ok(control.optional(&IGNORE_EXPIRY, parsed)? == Some(true))
}
