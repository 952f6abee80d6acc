//! The reason why a record [waits for another topology](crate::failure::unsettled).

use std::fmt;

use crate::record::envelope::Envelope;

/// Why a record waits. It has the names of tables, columns and fields, but no record values, because
/// it is logged and served without a login.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unsettled(Box<str>);

impl Unsettled {
    /// `doubt` says what is ambiguous, and `remedy` names the line of the topology that settles it.
    pub fn new(doubt: &str, remedy: &str) -> Self {
        Self(format!("{doubt}; {remedy}").into())
    }

    /// The doubt that [decoding](crate::record::decoded::Decoded::unsettled) has raised about a record.
    pub fn of(envelope: &Envelope) -> Option<&Self> {
        envelope.facts.as_ref()?.unsettled.as_ref()
    }
}

impl fmt::Display for Unsettled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
