//! Record keys with a schema, in the form that operators read and type.

use bytes::Bytes;
use serde_json::Value;

use crate::Codec;
use crate::document::{DecodeError, Rendered};
use crate::frame::{RecordParts, Side};
use crate::registry::Awaited;
use redrive_core::record::{Header, Record};

/// The JSON of a key.
#[derive(Clone, Debug)]
pub struct DecodedKey(Bytes);

impl Codec {
    /// [`Self::render`] without the value.
    pub fn render_key(&mut self, record: &Record) -> Rendered {
        let decoded = record
            .key
            .as_ref()
            .and_then(|key| self.decode_key(key, &record.headers).ok()?);
        Rendered {
            key: decoded.map(|decoded| decoded.0),
            ..Rendered::default()
        }
    }

    /// Decodes a key, blocking for one request to the registry. `None` if keys have no schema or this one does not fit its schema.
    ///
    /// Fails with the registry's error if the schema cannot be fetched.
    pub fn decode_key(
        &mut self,
        key: &Bytes,
        headers: &[Header],
    ) -> Result<Option<DecodedKey>, String> {
        if !self.resolver.format(Side::Key).has_schema() {
            return Ok(None);
        }
        let mut awaited = Awaited::one_try();
        match self
            .resolver
            .open(Side::Key, RecordParts::of_key(key, headers), &mut awaited)
        {
            Ok(document) => Ok(document
                .and_then(|document| document.to_json().ok())
                .map(DecodedKey)),
            Err(DecodeError::Never(_)) => Ok(None),
            Err(DecodeError::NotYet) => Err(awaited
                .hindrance()
                .unwrap_or_else(|| "the registry was unavailable".to_owned())),
        }
    }
}

impl DecodedKey {
    /// The content of a string, and the JSON of anything else.
    pub fn text(&self) -> String {
        serde_json::from_slice(&self.0)
            .unwrap_or_else(|_| String::from_utf8_lossy(&self.0).into_owned())
    }

    /// Whether an operator means this key: by its JSON, the content of a string, or the value of a record's only field.
    pub fn matches(&self, typed: &[u8]) -> bool {
        let Ok(key) = serde_json::from_slice::<Value>(&self.0) else {
            return false;
        };
        let typed_json = serde_json::from_slice::<Value>(typed).ok();
        let only_field = key
            .as_object()
            .filter(|fields| fields.len() == 1)
            .and_then(|fields| fields.values().next());
        only_field.into_iter().chain([&key]).any(|value| {
            typed_json.as_ref() == Some(value)
                || value.as_str().is_some_and(|text| text.as_bytes() == typed)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_matches_its_json_its_text_and_its_only_field() {
        for (key, typed, is_match) in [
            (r#""b""#, "b", true),
            (r#""b""#, r#""b""#, true),
            (r#""b""#, "bb", false),
            (r#""7""#, "7", true),
            ("7", "7", true),
            (r#"{"id":7}"#, "7", true),
            (
                r#"{"id":7,"shop":"a"}"#,
                r#"{ "shop": "a", "id": 7 }"#,
                true,
            ),
            (r#"{"id":7,"shop":"a"}"#, "7", false),
        ] {
            assert_eq!(
                DecodedKey(key.into()).matches(typed.as_bytes()),
                is_match,
                "{key} and {typed}"
            );
        }
    }
}
