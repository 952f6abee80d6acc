//! Kafka Connect's data: separates a payload from its schema, and makes its logical types readable.
//!
//! Everything else is copied as source text, so that no number loses digits.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::value::RawValue;

use crate::avro::LARGEST_JSON;
use crate::json::Finder;
use crate::schema::{LARGEST, parse_json, short};
pub(crate) use object::{Member, Object, text};
pub(crate) use toast::is_of_type_without_placeholder;
use types::Type;
pub(crate) use types::{TypeId, Types};

pub(crate) mod extended_json;
mod logical;
mod object;
mod toast;
mod types;

/// A key or value without its schema.
#[derive(Clone, Debug)]
pub(crate) struct Payload {
    /// Well-formed JSON, in which logical types still have their wire form.
    pub(crate) json: Bytes,
    pub(crate) types: Arc<Types>,
}

/// The schemas that `JsonConverter` repeats in every record, by their text.
#[derive(Clone, Debug, Default)]
pub(crate) struct EmbeddedSchemas {
    parsed: HashMap<Box<str>, Arc<Types>>,
    bytes: usize,
}

impl EmbeddedSchemas {
    /// Reads `{"schema": …, "payload": …}`. Any other document is a payload without a schema.
    pub(crate) fn split(&mut self, document: &Bytes) -> Result<Payload, String> {
        let plain = || Payload::untyped(document.clone());
        let Some(object) = str::from_utf8(document).ok().and_then(Object::parse) else {
            let checked = Finder::new(Vec::new()).read(document).map(drop);
            return checked.map(|()| plain()).map_err(|not| not.to_string());
        };
        let shared = |json: &str| document.slice_ref(json.as_bytes());
        match (
            object.members.len(),
            object.get("schema"),
            object.get("payload"),
        ) {
            (2, Some("null"), Some(payload)) => Ok(Payload::untyped(shared(payload))),
            (2, Some(schema), Some(payload)) if schema.starts_with('{') => Ok(Payload {
                json: shared(payload),
                types: self
                    .types(schema)
                    .map_err(|why| format!("a Connect envelope with an invalid `schema`: {why}"))?,
            }),
            (1, Some(schema), None) if self.types(schema).is_ok() => {
                Err("a Connect envelope without a `payload`".to_owned())
            }
            _ => Ok(plain()),
        }
    }

    fn types(&mut self, schema: &str) -> Result<Arc<Types>, String> {
        if let Some(types) = self.parsed.get(schema) {
            return Ok(Arc::clone(types));
        }
        if schema.len() > LARGEST {
            return Err(format!(
                "it exceeds the size limit of {} MiB",
                LARGEST >> 20
            ));
        }
        let types = Arc::new(Types::of_connect(&parse_json(schema)?)?);
        if self.bytes + schema.len() > LARGEST {
            *self = Self::default();
        }
        self.bytes += schema.len();
        self.parsed.insert(schema.into(), Arc::clone(&types));
        Ok(types)
    }
}

impl Payload {
    pub(crate) fn untyped(json: Bytes) -> Self {
        Self {
            json,
            types: Arc::default(),
        }
    }

    pub(crate) fn text(&self) -> &str {
        str::from_utf8(&self.json).unwrap_or_default().trim_ascii()
    }

    /// The whole payload, with readable logical types.
    pub(crate) fn readable(&self) -> Result<Bytes, String> {
        self.write(|writer| writer.value(self.text(), self.types.root))
    }

    /// An object with some members of a struct of this payload.
    pub(crate) fn readable_struct(
        &self,
        members: &[Member<'_>],
        of: TypeId,
    ) -> Result<Bytes, String> {
        self.write(|writer| writer.object(members, of))
    }

    fn write(
        &self,
        fill: impl FnOnce(&mut Writer<'_>) -> Result<(), Mismatch>,
    ) -> Result<Bytes, String> {
        let mut writer = Writer {
            types: &self.types,
            out: String::with_capacity(self.json.len()),
        };
        fill(&mut writer).map_err(|Mismatch { field, expected }| {
            let place = field.map_or("the payload".to_owned(), |name| format!("field `{name}`"));
            format!("not readable with its schema: {place} should be {expected}")
        })?;
        Ok(writer.out.into())
    }
}

/// A value that does not have the form of its type.
struct Mismatch {
    /// The innermost field. It comes from the schema, unlike the key of a map, which is data.
    field: Option<String>,
    expected: &'static str,
}

impl From<&'static str> for Mismatch {
    fn from(expected: &'static str) -> Self {
        Self {
            field: None,
            expected,
        }
    }
}

/// Recurses no deeper than an embedded schema or an Avro value, both of which have a nesting limit.
struct Writer<'a> {
    types: &'a Types,
    out: String,
}

impl Writer<'_> {
    fn value(&mut self, json: &str, of: TypeId) -> Result<(), Mismatch> {
        match self.types.get(of) {
            _ if json == "null" => self.out.push_str(json),
            Type::Plain => self.out.push_str(json),
            Type::Logical(logical) => {
                self.out.extend(["\"", &logical.format(json)?, "\""]);
                if self.out.len() > LARGEST_JSON {
                    return Err("within the limit of 16 MiB of JSON".into());
                }
            }
            Type::Array(items) => self.array(json, |writer, _, item| writer.value(item, *items))?,
            // A map whose keys are not strings is a list of pairs.
            Type::Map { keys, values } if json.starts_with('[') => {
                self.array(json, |writer, _, pair| {
                    writer.array(pair, |writer, at, part| {
                        writer.value(part, if at == 0 { *keys } else { *values })
                    })
                })?;
            }
            Type::Map { .. } | Type::Struct(_) => {
                self.object(&Object::parse(json).ok_or("an object")?.members, of)?;
            }
        }
        Ok(())
    }

    fn object(&mut self, members: &[Member<'_>], of: TypeId) -> Result<(), Mismatch> {
        self.out.push('{');
        for (at, member) in members.iter().enumerate() {
            self.out
                .extend([if at == 0 { "" } else { "," }, member.label, ":"]);
            let written = self.value(member.json, self.types.member(of, &member.name));
            written.map_err(|mut mismatch| {
                if matches!(self.types.get(of), Type::Struct(_)) {
                    mismatch.field.get_or_insert_with(|| short(&member.name));
                }
                mismatch
            })?;
        }
        self.out.push('}');
        Ok(())
    }

    fn array(
        &mut self,
        json: &str,
        write: impl Fn(&mut Self, usize, &str) -> Result<(), Mismatch>,
    ) -> Result<(), Mismatch> {
        let items: Vec<&RawValue> = serde_json::from_str(json).map_err(|_| "an array")?;
        self.out.push('[');
        for (at, item) in items.iter().enumerate() {
            if at > 0 {
                self.out.push(',');
            }
            write(self, at, item.get())?;
        }
        self.out.push(']');
        Ok(())
    }
}
