//! Avro binary encoding (<https://avro.apache.org/docs/1.12.0/specification/>), read with the
//! writer's schema.
//!
//! Validating a value or finding a field does not allocate. Lengths and counts are not trusted
//! until their bytes are read. Depth and work are bounded for any schema and input.

use std::sync::Arc;

use crate::connect;
use json::Json;
use time::Temporal;

mod canonical;
mod cursor;
pub(crate) mod decimal;
mod find;
mod json;
mod parse;
mod render;
pub(crate) mod root_bytes;
mod time;
mod write;

pub use cursor::NotAvro;
pub(super) use cursor::zigzag;
pub use parse::BadSchema;
pub(super) use render::{LARGEST_JSON, look_alikes};
pub use write::Unfit;

/// The member that has the name of a record. Avro's specification allows no such field name.
const TYPE_MEMBER: &str = "@type";

/// Whether JSON has the member `@type` for the records in a union of several records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnionNames {
    Omitted,
    Written,
}

/// A parsed schema. Named types are stored once, so they can be recursive.
#[derive(Clone, Debug)]
pub struct Schema {
    types: Vec<Type>,
    root: TypeId,
    /// Whether a union has two records with the same field names.
    has_look_alikes: bool,
    /// The logical types that `unwrap` makes readable.
    pub(crate) connect: Arc<connect::Types>,
}

/// An index into a schema's types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TypeId(usize);

#[derive(Clone, Debug)]
enum Type {
    Null,
    Boolean,
    Int(Option<Temporal>),
    /// `per_milli` is the number of units per millisecond for a timestamp, and otherwise 1.
    Long {
        per_milli: i64,
        temporal: Option<Temporal>,
    },
    Float,
    Double,
    Bytes(LogicalType),
    String,
    Array(TypeId),
    Map(TypeId),
    Union(Box<[TypeId]>),
    Record {
        name: String,
        fields: Box<[AvroField]>,
    },
    Enum {
        name: String,
        symbols: Box<[String]>,
    },
    Fixed {
        name: String,
        size: usize,
        meaning: LogicalType,
    },
}

/// The logical type of `bytes` or `fixed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogicalType {
    None,
    Decimal { precision: usize, scale: usize },
    Uuid,
}

#[derive(Clone, Debug)]
struct AvroField {
    name: String,
    /// The name as a JSON key, including the colon.
    label: String,
    aliases: Vec<String>,
    default: Option<Json>,
    of: TypeId,
}

impl Schema {
    /// The CRC-64-AVRO of the schema's Parsing Canonical Form, with references inlined.
    pub fn fingerprint(&self) -> u64 {
        canonical::fingerprint(self)
    }

    /// Converts an encoded value to JSON.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::check`], and if the JSON would exceed 16 MiB.
    pub fn to_json(&self, bytes: &[u8]) -> Result<Vec<u8>, NotAvro> {
        self.to_json_with(bytes, UnionNames::Omitted)
    }

    pub(crate) fn to_json_with(&self, bytes: &[u8], names: UnionNames) -> Result<Vec<u8>, NotAvro> {
        render::to_json(self, bytes, names)
    }

    /// The name and the fields, if the type is a record.
    fn record(&self, id: TypeId) -> Option<(&str, &[AvroField])> {
        let Type::Record { name, fields } = self.type_of(id) else {
            return None;
        };
        Some((name, fields))
    }

    fn has_several_records(&self, branches: &[TypeId]) -> bool {
        let mut records = branches.iter().filter_map(|branch| self.record(*branch));
        records.nth(1).is_some()
    }

    /// Another record of a union that has the field names of the record `name`.
    fn look_alike(&self, branches: &[TypeId], name: &str, fields: &[AvroField]) -> Option<&str> {
        let has = |field: &AvroField| fields.iter().any(|own| own.name == field.name);
        let mut records = branches.iter().filter_map(|branch| self.record(*branch));
        let found = records.find(|(other, theirs)| {
            *other != name && theirs.len() == fields.len() && theirs.iter().all(has)
        });
        found.map(|(other, _)| other)
    }

    fn finds_look_alikes(&self) -> bool {
        self.types.iter().any(|of| {
            let Type::Union(branches) = of else {
                return false;
            };
            let mut records = branches.iter().filter_map(|branch| self.record(*branch));
            records.any(|(name, fields)| self.look_alike(branches, name, fields).is_some())
        })
    }

    fn type_of(&self, id: TypeId) -> &Type {
        // IDs are created with their types, so the lookup cannot fail.
        self.types.get(id.0).unwrap_or(&Type::Null)
    }
}

impl AvroField {
    fn is_called(&self, name: &str) -> bool {
        self.name == name || self.aliases.iter().any(|alias| alias == name)
    }
}
