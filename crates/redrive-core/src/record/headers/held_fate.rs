//! The header of a record whose fate is known before its turn, under `guard = "strict"`.
//!
//! Only the first unfinished record of a key may wait in a tier or become a dead letter. A later one
//! is held with this header, and gets the fate when it is released. [`Envelope`] is released and
//! cannot gain a field. Only the entry of a held record stores the header, and no handler sees it.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use super::read::{ControlHeaders, parsed};
use super::{BadControlHeader, Payload, input};
use crate::record::class::Verdict;
use crate::record::envelope::Envelope;
use crate::record::{Header, HeaderName};
use crate::time::Timestamp;

const HELD_FATE: HeaderName = HeaderName::from_static("redrive-held-fate");

/// What happens to a record when it is next for its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeldFate {
    /// It is called, but not before this time.
    Due(Timestamp),
    /// It becomes a dead letter without a call.
    DeadLetter {
        verdict: Verdict,
        payload: Payload,
        detail: String,
    },
}

impl HeldFate {
    pub fn of(envelope: &Envelope) -> Option<Self> {
        parsed(header(envelope)?.value.as_ref()?)
    }

    /// Replaces the fate that the envelope has.
    pub fn set(&self, envelope: &mut Arc<Envelope>) {
        let headers = &mut Arc::make_mut(envelope).foreign;
        headers.retain(|header| header.name != HELD_FATE);
        let header = Header {
            name: HELD_FATE,
            value: Some(self.to_string().into()),
        };
        headers.insert(input::visible_count(headers), header);
    }

    /// Removes it from the envelope.
    pub fn take(envelope: &mut Arc<Envelope>) -> Option<Self> {
        let fate = Self::of(envelope)?;
        let headers = &mut Arc::make_mut(envelope).foreign;
        headers.retain(|header| header.name != HELD_FATE);
        Some(fate)
    }
}

impl fmt::Display for HeldFate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Due(due) => write!(f, "due {}", due.as_millis()),
            Self::DeadLetter {
                verdict: Verdict { class, reason },
                payload,
                detail,
            } => {
                let kind = match payload {
                    Payload::Carried => "dead-letter",
                    Payload::AtOrigin => "reference",
                };
                write!(f, "{kind} {class} {reason} {detail}")
            }
        }
    }
}

impl FromStr for HeldFate {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let read = || {
            let (kind, rest) = text.split_once(' ')?;
            let payload = match kind {
                "due" => return Some(Self::Due(Timestamp::from_millis(rest.parse().ok()?))),
                "dead-letter" => Payload::Carried,
                "reference" => Payload::AtOrigin,
                _ => return None,
            };
            let mut words = rest.splitn(3, ' ');
            let verdict = Verdict {
                class: words.next()?.parse().ok()?,
                reason: words.next()?.parse().ok()?,
            };
            Some(Self::DeadLetter {
                verdict,
                payload,
                detail: words.next()?.to_owned(),
            })
        };
        read().ok_or(())
    }
}

pub(super) fn header(envelope: &Envelope) -> Option<&Header> {
    envelope.headers().last().filter(|it| it.name == HELD_FATE)
}

/// Adds the header of a stored record to its envelope.
pub(super) fn restore(
    control: &ControlHeaders<'_>,
    envelope: Envelope,
) -> Result<Envelope, BadControlHeader> {
    let mut envelope = Arc::new(envelope);
    if let Some(fate) = control.optional(&HELD_FATE, parsed::<HeldFate>)? {
        fate.set(&mut envelope);
    }
    Ok(Arc::unwrap_or_clone(envelope))
}
