//! Avro (<https://avro.apache.org/docs/1.12.0/specification/>): values by their writer's schema.
//!
//! Owns the binary encoding. Nothing is allocated to check a value or to find something in it; no length or count in it is
//! believed before its bytes are seen, and depth and work are bounded, whatever schema and bytes say.

use serde_json::Value;

mod canonical;
mod cursor;
mod decimal;
mod find;
mod parse;
mod render;
mod write;

pub use cursor::NotAvro;
pub(super) use cursor::zigzag;
pub use parse::BadSchema;
pub(super) use render::LARGEST_JSON;
pub use write::Unfit;

/// A schema with all its types. Named ones stand in it once, so they may refer to themselves.
#[derive(Clone, Debug)]
pub struct Schema {
    types: Vec<Type>,
    root: TypeId,
}

/// A place among the types of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TypeId(usize);

#[derive(Clone, Debug)]
enum Type {
    Null,
    Boolean,
    Int,
    /// With how many of it are a millisecond, where it is a timestamp; else 1.
    Long {
        per_milli: i64,
    },
    Float,
    Double,
    Bytes(Meaning),
    String,
    Array(TypeId),
    Map(TypeId),
    Union(Box<[TypeId]>),
    Record {
        name: String,
        fields: Box<[Field]>,
    },
    Enum {
        name: String,
        symbols: Box<[String]>,
    },
    Fixed {
        name: String,
        size: usize,
        meaning: Meaning,
    },
}

/// The logical type of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Meaning {
    None,
    Decimal { precision: usize, scale: usize },
    Uuid,
}

#[derive(Clone, Debug)]
struct Field {
    name: String,
    /// Its name in JSON, with the colon.
    label: String,
    aliases: Vec<String>,
    default: Option<Value>,
    of: TypeId,
}

impl Schema {
    fn type_of(&self, id: TypeId) -> &Type {
        // Ids are made with the types that they name.
        self.types.get(id.0).unwrap_or(&Type::Null)
    }
}

impl Field {
    fn is_called(&self, name: &str) -> bool {
        self.name == name || self.aliases.iter().any(|alias| alias == name)
    }
}
