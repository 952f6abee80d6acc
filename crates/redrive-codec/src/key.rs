//! Decoded record keys, for routes and in the form that operators read and type.

use bytes::Bytes;
use serde_json::Value;

use crate::Codec;
use crate::document::{Rendered, SchemaResolver};
use crate::frame::{RecordParts, Side};
use crate::registry::Awaited;
use redrive_core::record::cdc::ORIGINAL_TOPIC;
use redrive_core::record::decoded::DecodeError;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::{Header, Record};

/// The JSON of a key.
#[derive(Clone, Debug)]
pub struct DecodedKey(Bytes);

impl SchemaResolver {
    /// `None` for a null key, and if keys are not decoded.
    pub(super) fn key_json(
        &mut self,
        parts: RecordParts<'_>,
        awaited: &mut Awaited,
    ) -> Result<Option<Bytes>, DecodeError> {
        let document = self.open(Side::Key, parts, awaited)?;
        Ok(document.map(|key| key.to_json()).transpose()?)
    }
}

impl Codec {
    /// The JSON of a key, if routes need it and cannot read it from the key that they get.
    pub(super) fn route_key(
        &mut self,
        parts: RecordParts<'_>,
        awaited: &mut Awaited,
    ) -> Result<Option<Bytes>, DecodeError> {
        if !self.routes_read_key || self.resolver.unwrap.is_some() || !self.renders_keys() {
            return Ok(None);
        }
        self.resolver.key_json(parts, awaited)
    }

    /// The key as routes read it without `unwrap`. `None` if it is null or cannot be decoded now.
    pub fn key_of(&mut self, envelope: &Envelope) -> Option<Bytes> {
        let json = self
            .route_key(envelope.into(), &mut Awaited::default())
            .ok()?;
        json.or_else(|| envelope.key.clone())
    }

    /// If so, the keys of tombstones are decoded too.
    pub(super) fn reads_key_field(&self) -> bool {
        self.routes_read_key
            || self
                .filter
                .as_ref()
                .is_some_and(|filter| filter.reads_key_field())
    }

    /// Whether the JSON of a key can differ from its bytes.
    pub fn renders_keys(&self) -> bool {
        self.resolver.renders(Side::Key)
    }

    /// [`Self::render`] without the value.
    pub fn render_key(&mut self, record: &Record) -> Rendered {
        let decoded = match &record.key {
            Some(key) if self.renders_keys() => {
                self.decode_key(key, &record.headers).ok().flatten()
            }
            Some(_) | None => None,
        };
        Rendered {
            key: decoded.map(|decoded| decoded.0),
            ..Rendered::default()
        }
    }

    /// Decodes a key, blocking for one request to the registry. `None` if keys are not decoded or this one does not fit its schema.
    ///
    /// With `sources`, `headers` must have `redrive-origin-topic`, which selects the subject.
    ///
    /// Fails with the registry's error if the schema cannot be fetched.
    pub fn decode_key(
        &mut self,
        key: &Bytes,
        headers: &[Header],
    ) -> Result<Option<DecodedKey>, String> {
        let mut awaited = Awaited::one_try();
        match self
            .resolver
            .key_json(RecordParts::of_key(key, headers), &mut awaited)
        {
            Ok(json) => Ok(json.map(DecodedKey)),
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
        // Debezium's topic router adds the table to each key.
        let mut columns = key.clone();
        if let Some(fields) = columns.as_object_mut() {
            fields.remove(ORIGINAL_TOPIC);
        }
        let only_field = columns
            .as_object()
            .filter(|fields| fields.len() == 1)
            .and_then(|fields| fields.values().next());
        only_field.into_iter().chain([&key, &columns]).any(|value| {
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
            (
                r#"{"id":7,"__dbz__physicalTableIdentifier":"a"}"#,
                "7",
                true,
            ),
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
