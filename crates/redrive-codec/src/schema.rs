//! A schema of any format, from a registry or the topology.

use serde_json::Value;

use crate::{avro, json_schema, protobuf};
use redrive_topology::model::Format;

/// The size limit in bytes of a schema and its references. Confluent Cloud allows 1 MB per schema.
pub(super) const LARGEST: usize = 4 << 20;

/// A referenced schema and its reference name.
#[derive(Clone, Debug)]
pub(super) struct ReferencedSchema {
    pub(super) name: String,
    pub(super) text: String,
}

#[derive(Debug)]
pub(super) struct CompiledSchema {
    /// The registry ID, if known.
    pub(super) id: Option<u32>,
    /// The size of its text, including references.
    pub(super) size: usize,
    pub(super) kind: SchemaKind,
    /// The name of an encryption rule that the registry has for it, ready for display.
    pub(super) encryption_rule: Option<String>,
}

#[derive(Debug)]
pub(super) enum SchemaKind {
    Avro(avro::Schema),
    Json(json_schema::CompiledJsonSchema),
    Protobuf(protobuf::ProtobufSchema),
    /// The schema cannot be used, for this reason.
    Unusable(String),
}

impl CompiledSchema {
    pub(super) const fn new(id: Option<u32>, size: usize, kind: SchemaKind) -> Self {
        Self {
            id,
            size,
            kind,
            encryption_rule: None,
        }
    }

    /// `kind` is the registry's `schemaType`. `referred` lists dependencies first.
    pub(super) fn parse(
        id: Option<u32>,
        kind: &str,
        text: &str,
        referred: &[ReferencedSchema],
    ) -> Self {
        let size = referred
            .iter()
            .map(|other| other.text.len())
            .fold(text.len(), usize::saturating_add);
        let parsed = match kind {
            _ if size > LARGEST => Err(format!(
                "it exceeds the size limit of {} MiB, including its references",
                LARGEST >> 20
            )),
            "AVRO" => {
                let before: Vec<&str> = referred.iter().map(|other| other.text.as_str()).collect();
                avro::Schema::parse(text, &before)
                    .map(SchemaKind::Avro)
                    .map_err(|bad| bad.to_string())
            }
            "JSON" => json_schema::CompiledJsonSchema::parse(text, referred).map(SchemaKind::Json),
            "PROTOBUF" => protobuf::ProtobufSchema::parse(text, referred).map(SchemaKind::Protobuf),
            other => Err(format!("its type is `{other}`")),
        };
        let kind = parsed.unwrap_or_else(|why| SchemaKind::Unusable(short(&why)));
        Self::new(id, size, kind)
    }

    /// Why this schema cannot decode `format`, or `None` if it can.
    pub(super) fn flaw(&self, format: Format) -> Option<String> {
        let own = match &self.kind {
            SchemaKind::Avro(_) => Format::Avro,
            SchemaKind::Json(_) => Format::JsonSchema,
            SchemaKind::Protobuf(_) => Format::Protobuf,
            SchemaKind::Unusable(why) => return Some(format!("cannot be read: {why}")),
        };
        (own != format).then(|| format!("is {}, not {}", own.as_str(), format.as_str()))
    }
}

/// The JSON text of an Avro schema or a JSON Schema.
pub(super) fn parse_json(text: &str) -> Result<Value, String> {
    serde_json::from_str(text).map_err(|error| match error.to_string() {
        // The parser's own limit, which has no error kind.
        message if message.starts_with("recursion limit") => {
            "it exceeds the nesting limit of 127 levels".to_owned()
        }
        message => message,
    })
}

/// Truncates a parser or server message to one line, because it may quote a whole schema.
pub(super) fn short(words: &str) -> String {
    words
        .chars()
        .take(300)
        .map(|letter| if letter.is_control() { ' ' } else { letter })
        .collect()
}
