//! The fields that a codec extracts from a record value.
//!
//! The codec only extracts the configured fields. This module decides whether they are valid ids or
//! versions. Nothing is extracted from a tombstone.

use std::fmt;

use bytes::Bytes;

use crate::record::class::Reason;
use crate::record::completeness::Completeness;
use crate::record::envelope::Envelope;
use crate::record::unsettled::Unsettled;
use crate::record::version::Version;

/// The result of decoding a value. `None` for a tombstone, or if the pipeline uses no field of the
/// value. Boxed, so that an undecoded record only pays for one pointer.
pub type Decoding = Option<Box<Result<Decoded, DecodeError>>>;

/// The configured fields of a value. A missing field is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decoded {
    /// The event id field.
    pub event_id: Option<Found>,
    /// The operation id field.
    pub operation_id: Option<Found>,
    /// The first `order.version` field that is present, with its index in that list.
    pub version: Option<(usize, Found)>,
    /// The order key field.
    pub order_key: Option<Found>,
    /// The schema registry id of the value.
    pub schema_id: Option<u32>,
    /// Meaningful only for a change event.
    pub completeness: Completeness,
    /// Set if only another topology can say whether the pipeline takes the record. Until then it keeps
    /// its key. It may lack any of the other fields, so nothing is decided by them.
    pub unsettled: Option<Unsettled>,
}

/// Why a key or value was not decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// Its schema has not been fetched yet. The engine defers such a record, so the runtime may pass
    /// it only [if the policy allows](crate::config::policy::Policy::defers_undecoded), and only as
    /// a source record or a deferred record.
    NotYet,
    /// Waiting does not help.
    Never(Undecodable),
}

impl From<Undecodable> for DecodeError {
    fn from(error: Undecodable) -> Self {
        Self::Never(error)
    }
}

impl DecodeError {
    /// Adds the schema id of the value to the error of a key.
    #[must_use]
    pub fn beside(self, schema_id: Option<u32>) -> Self {
        match self {
            Self::NotYet => Self::NotYet,
            Self::Never(error) => Self::Never(Undecodable { schema_id, ..error }),
        }
    }
}

/// The error for a value or key that is not in the configured format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undecodable {
    /// What is wrong and where. Never contains the value itself.
    pub detail: String,
    /// [`Reason::DecodeFailed`] or [`Reason::UnknownSchema`].
    pub reason: Reason,
    /// The schema registry id of the value.
    pub schema_id: Option<u32>,
}

/// The content of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// A UTF-8 string.
    Text(Bytes),
    /// An integer of any size, as canonical decimal digits with a leading `-` if negative.
    Whole(Bytes),
    /// Any other value, as display text.
    Other(Bytes),
    /// A number or timestamp from a typed format, in a version field.
    Version(Version),
    /// A description of a type that cannot be an id or a version.
    Unfit(&'static str),
}

/// A record's key and value as JSON, for a handler with `body = "json"`. See `docs/reference/payloads.md` for
/// the mapping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AsJson {
    /// The key as JSON. `None` for a null key, or if `decode-key` is not set.
    pub key: Option<Bytes>,
    /// The value as one UTF-8 JSON document.
    pub value: Bytes,
}

/// Returns the value's schema id, even if decoding failed.
pub fn schema_id_in(decoding: &Decoding) -> Option<u32> {
    match decoding.as_deref()? {
        Ok(decoded) => decoded.schema_id,
        Err(DecodeError::Never(error)) => error.schema_id,
        Err(DecodeError::NotYet) => None,
    }
}

/// Returns the fields, if decoding succeeded.
pub fn fields_in(decoding: &Decoding) -> Option<&Decoded> {
    decoding.as_deref()?.as_ref().ok()
}

/// The key that routes read: its JSON if a route names a field of it, or else its bytes.
pub fn route_key(envelope: &Envelope) -> Option<&Bytes> {
    let facts = envelope.facts.as_ref();
    let decoded = facts.and_then(|facts| facts.decoded_key.as_ref());
    decoded.or(envelope.key.as_ref())
}

/// Sets the JSON that [`route_key`] returns.
pub fn set_decoded_key(envelope: &mut Envelope, json: Bytes) {
    envelope.facts_mut().decoded_key = Some(json);
}

/// Fields are truncated to this many characters for display.
const LONGEST_SHOWN: usize = 40;

impl Found {
    /// Returns the field as an id, if it is a string or an integer. `"7"` and `7` yield the same
    /// id, so that one entity never has two.
    pub const fn name(&self) -> Option<&Bytes> {
        match self {
            Self::Text(name) | Self::Whole(name) => Some(name),
            Self::Other(_) | Self::Version(_) | Self::Unfit(_) => None,
        }
    }

    /// Returns the field as a version. As for a header, it must be a 64-bit integer or a timestamp.
    pub fn version(&self) -> Option<Version> {
        if let Self::Version(version) = self {
            Some(*version)
        } else {
            Version::from_header(self.name()?)
        }
    }
}

/// Formats the field for error messages, truncated.
impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, found) = match self {
            Self::Version(version) => return write!(f, "`{version}`"),
            Self::Unfit(words) => return f.write_str(words),
            Self::Other(found) if found.starts_with(b"{") => return f.write_str("an object"),
            Self::Other(found) if found.starts_with(b"[") => return f.write_str("a list"),
            Self::Text(found) => ("the text ", found),
            Self::Whole(found) | Self::Other(found) => ("", found),
        };
        let shown: String = String::from_utf8_lossy(found)
            .chars()
            .take(LONGEST_SHOWN)
            .collect();
        write!(f, "{kind}`{}`", shown.escape_debug())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Found {
        Found::Text(Bytes::copy_from_slice(text.as_bytes()))
    }

    fn whole(digits: &'static str) -> Found {
        Found::Whole(Bytes::from_static(digits.as_bytes()))
    }

    fn other(written: &'static str) -> Found {
        Found::Other(Bytes::from_static(written.as_bytes()))
    }

    #[test]
    fn integers_and_valid_header_strings_are_versions() {
        for (found, version) in [
            (whole("0"), 0),
            (whole("-7"), -7),
            (whole("9223372036854775807"), i64::MAX),
            (whole("-9223372036854775808"), i64::MIN),
            (text("42"), 42),
            (text("2024-02-29T12:00:00.5+01:30"), 1_709_202_600_500),
        ] {
            assert_eq!(found.version(), Some(Version(version)), "{found}");
        }
        for found in [
            whole("9223372036854775808"),
            whole("-9223372036854775809"),
            text(""),
            text("ten"),
            text(" 7"),
            text("2024-02-29"),
            other("1.0"),
            other("1e3"),
            other("null"),
            other("true"),
            other("[1]"),
        ] {
            assert_eq!(found.version(), None, "{found}");
        }
    }

    #[test]
    fn an_integer_and_its_string_yield_the_same_id() {
        assert_eq!(text("7").name(), whole("7").name());
        assert_ne!(text("07").name(), whole("7").name());
        assert_eq!(text("").name(), Some(&Bytes::new()));
        for found in ["7.0", "true", "null", "{}", "[]"].map(other) {
            assert_eq!(found.name(), None, "{found}");
        }
    }

    #[test]
    fn a_field_is_displayed_truncated_on_one_line() {
        assert_eq!(other("{\"secret\":1}").to_string(), "an object");
        assert_eq!(other("[1]").to_string(), "a list");
        assert_eq!(other("null").to_string(), "`null`");
        assert_eq!(whole("7").to_string(), "`7`");
        assert_eq!(text("a\nb").to_string(), "the text `a\\nb`");
        assert_eq!(
            text(&"é".repeat(500)).to_string(),
            format!("the text `{}`", "é".repeat(40))
        );
    }

    #[test]
    fn decoding_is_the_size_of_one_pointer() {
        assert_eq!(size_of::<Decoding>(), size_of::<usize>());
    }
}
