//! The rule of `expires-after`, and the header that exempts a replay from it.
//!
//! The exemption is among the headers of the [`Envelope`]. Retries and
//! held records keep it. No handler, output or dead letter gets it.

use std::sync::Arc;
use std::time::Duration;

use super::{BadControlHeader, input};

use super::read::{ControlHeaders, parsed};
use crate::record::envelope::Envelope;
use crate::record::{Header, HeaderName};
use crate::time::Timestamp;

/// `true` on a record that is being replayed with `--ignore-expiry`.
pub const IGNORE_EXPIRY: HeaderName = HeaderName::from_static("redrive-ignore-expiry");

/// Whether a record is too old for a call at the time `at`.
pub fn has_expired(envelope: &Envelope, limit: Duration, at: Timestamp) -> bool {
    let created = envelope.origin_timestamp;
    // Kafka uses -1 for a record without a timestamp.
    created.as_millis() >= 0 && at.since(created) > limit && exemption(envelope).is_none()
}

/// Prepares an envelope for a handler.
pub fn remove_exemption(envelope: &mut Arc<Envelope>) {
    if exemption(envelope).is_some() {
        let headers = &mut Arc::make_mut(envelope).foreign;
        headers.retain(|header| header.name != IGNORE_EXPIRY);
    }
}

pub(crate) fn exempt(envelope: &mut Envelope) {
    let headers = &mut envelope.foreign;
    headers.insert(input::visible_count(headers), header());
}

pub(crate) fn exemption(envelope: &Envelope) -> Option<&Header> {
    envelope
        .foreign
        .iter()
        .find(|header| header.name == IGNORE_EXPIRY)
}

/// Parses the header of a stored record.
pub(crate) fn stored(control: &ControlHeaders<'_>) -> Result<Option<Header>, BadControlHeader> {
    let is_exempt = control.optional(&IGNORE_EXPIRY, parsed)? == Some(true);
    Ok(is_exempt.then(header))
}

fn header() -> Header {
    Header {
        name: IGNORE_EXPIRY,
        value: Some("true".into()),
    }
}
