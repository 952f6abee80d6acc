//! The header of a record whose fate is known before its turn, under `guard = "strict"`.
//!
//! Only the first unfinished record of a key may wait in a tier or become a dead letter. A later one
//! is held with this header, and gets the fate when it is released. Only the state topic stores the
//! header, and no handler sees it.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::read::ControlHeaders;
use super::{BadControlHeader, Payload};
use crate::record::class::Verdict;
use crate::record::envelope::Envelope;
use crate::record::{Header, HeaderName};
use crate::time::Timestamp;

pub(super) const HELD_FATE: HeaderName = HeaderName::from_static("redrive-held-fate");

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
    /// It is decoded again, because the topology or its schema may have been corrected. Unless that
    /// changes its fate, it becomes a dead letter without a call.
    Unreadable { verdict: Verdict, detail: String },
    /// It was decoded again, and the filter excludes it.
    Filtered,
}

impl HeldFate {
    pub fn of(envelope: &Envelope) -> Option<&Self> {
        envelope.facts.as_ref()?.held_fate.as_deref()
    }

    /// Replaces the fate that the envelope has.
    pub fn set(self, envelope: &mut Arc<Envelope>) {
        Arc::make_mut(envelope).facts_mut().held_fate = Some(Box::new(self));
    }

    /// Removes it from the envelope.
    pub fn take(envelope: &mut Arc<Envelope>) -> Option<Self> {
        Self::of(envelope)?;
        let fate = Arc::make_mut(envelope).facts_mut().held_fate.take();
        fate.map(|fate| *fate)
    }

    /// Whether the headers of a state entry have [`Self::Unreadable`].
    pub fn is_unreadable(headers: &[Header]) -> bool {
        let fate = Self::stored(&ControlHeaders(headers));
        matches!(fate, Ok(Some(Self::Unreadable { .. })))
    }

    /// Replaces the fate in the headers of a state entry.
    pub fn set_in(&self, headers: &mut Vec<Header>) {
        super::set(headers, HELD_FATE, self);
    }

    /// Parses the header of a stored record.
    pub(super) fn stored(control: &ControlHeaders<'_>) -> Result<Option<Self>, BadControlHeader> {
        control.optional(&HELD_FATE, Self::read)
    }

    fn read(value: &Bytes) -> Option<Self> {
        let text = str::from_utf8(value).ok()?;
        let (kind, rest) = text.split_once(' ').unwrap_or((text, ""));
        let failure = || {
            let mut words = rest.splitn(3, ' ');
            let verdict = Verdict {
                class: words.next()?.parse().ok()?,
                reason: words.next()?.parse().ok()?,
            };
            Some((verdict, words.next()?.to_owned()))
        };
        let dead_letter = |payload| {
            failure().map(|(verdict, detail)| Self::DeadLetter {
                verdict,
                payload,
                detail,
            })
        };
        match kind {
            "due" => Some(Self::Due(Timestamp::from_millis(rest.parse().ok()?))),
            "dead-letter" => dead_letter(Payload::Carried),
            "reference" => dead_letter(Payload::AtOrigin),
            "unreadable" => failure().map(|(verdict, detail)| Self::Unreadable { verdict, detail }),
            "filtered" => Some(Self::Filtered),
            _ => None,
        }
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
            Self::Unreadable {
                verdict: Verdict { class, reason },
                detail,
            } => write!(f, "unreadable {class} {reason} {detail}"),
            Self::Filtered => f.write_str("filtered"),
        }
    }
}
