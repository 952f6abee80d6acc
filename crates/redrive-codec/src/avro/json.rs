//! A JSON document whose numbers keep their text. `serde_json::Value` would round them to doubles.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

/// The nesting limit of `serde_json`.
const MAX_LEVELS: usize = 128;

pub(super) type Members = BTreeMap<String, Json>;

#[derive(Clone, Debug)]
pub(super) enum Json {
    Null,
    Boolean(bool),
    Number(String),
    Text(String),
    List(Vec<Json>),
    Object(Members),
}

impl Json {
    /// The error says what the document should be, and does not quote it.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let source = serde_json::from_slice(bytes).map_err(|error| {
            let line = error.line();
            let column = error.column();
            format!("valid JSON (error at line {line}, column {column})")
        })?;
        Self::read(source, MAX_LEVELS).ok_or_else(|| {
            format!("valid JSON of up to {MAX_LEVELS} levels, without unpaired surrogates")
        })
    }

    pub(super) fn as_text(&self) -> Option<&str> {
        let Self::Text(text) = self else {
            return None;
        };
        Some(text)
    }

    /// The text of a number or of a string.
    pub(super) fn as_numeral(&self) -> Option<&str> {
        let (Self::Number(text) | Self::Text(text)) = self else {
            return None;
        };
        Some(text)
    }

    fn read(source: &RawValue, levels: usize) -> Option<Self> {
        let text = source.get();
        let inner = |source| Self::read(source, levels.checked_sub(1)?);
        Some(match text.bytes().next()? {
            b'n' => Self::Null,
            b't' => Self::Boolean(true),
            b'f' => Self::Boolean(false),
            b'"' => Self::Text(serde_json::from_str(text).ok()?),
            b'[' => {
                let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
                Self::List(items.into_iter().map(inner).collect::<Option<_>>()?)
            }
            b'{' => {
                let members: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
                let members = members
                    .into_iter()
                    .map(|(name, source)| Some((name, inner(source)?)));
                Self::Object(members.collect::<Option<_>>()?)
            }
            _ => Self::Number(text.to_owned()),
        })
    }
}

impl From<&Value> for Json {
    fn from(value: &Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(flag) => Self::Boolean(*flag),
            Value::Number(number) => Self::Number(number.to_string()),
            Value::String(text) => Self::Text(text.clone()),
            Value::Array(items) => Self::List(items.iter().map(Self::from).collect()),
            Value::Object(members) => {
                let members = members
                    .iter()
                    .map(|(name, member)| (name.clone(), member.into()));
                Self::Object(members.collect())
            }
        }
    }
}
