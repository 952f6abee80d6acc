//! Record data to which the masks have been applied.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;

use super::is_json;
use crate::record::mask::MASKED;

/// A text that may be shown. Only a [`Redactor`](super::Redactor) creates one from record data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Redacted(pub(super) String);

/// Bytes that may be shown. In JSON a Kafka null is `null` instead, and empty bytes are `""`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum BytesView {
    /// Valid UTF-8.
    Text(Redacted),
    /// Any other bytes.
    Binary { b64: Redacted },
    /// A placeholder like `<412 bytes json>`.
    Hidden { hidden: Redacted },
    /// Partly masked text.
    Masked { masked: Redacted },
}

impl Redacted {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub(super) fn masked() -> Self {
        Self(MASKED.to_owned())
    }
}

impl AsRef<str> for Redacted {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl From<Redacted> for String {
    fn from(text: Redacted) -> Self {
        text.0
    }
}

impl fmt::Display for Redacted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl BytesView {
    /// Shows nothing, not even a size.
    pub fn masked() -> Self {
        Self::Masked {
            masked: Redacted::masked(),
        }
    }

    /// Shows only the size and the kind of the bytes.
    pub fn hidden(bytes: &[u8]) -> Self {
        let kind = match str::from_utf8(bytes) {
            Ok(_) if is_json(bytes) => "json",
            Ok(_) => "text",
            Err(_) => "binary",
        };
        Self::Hidden {
            hidden: Redacted(format!("<{} bytes {kind}>", bytes.len())),
        }
    }

    /// Whether nothing of it is hidden or masked.
    pub const fn is_whole(&self) -> bool {
        matches!(self, Self::Text(_) | Self::Binary { .. })
    }

    /// Formats a value for display.
    pub fn display(shown: Option<&Self>) -> String {
        match shown {
            None => "null".to_owned(),
            Some(Self::Text(text)) if text.0.is_empty() => "\"\"".to_owned(),
            Some(
                Self::Text(text) | Self::Hidden { hidden: text } | Self::Masked { masked: text },
            ) => text.to_string(),
            Some(Self::Binary { b64 }) => format!("base64:{b64}"),
        }
    }

    /// The bytes as they are.
    pub(super) fn of(bytes: &[u8]) -> Self {
        str::from_utf8(bytes).map_or_else(
            |_| Self::Binary {
                b64: Redacted(STANDARD.encode(bytes)),
            },
            |text| Self::Text(Redacted(text.to_owned())),
        )
    }
}
