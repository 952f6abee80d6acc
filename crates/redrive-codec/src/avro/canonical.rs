//! Schema fingerprints for single-object encoding.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{AvroField, Schema, Type, TypeId};

/// The CRC-64-AVRO of empty input, which is also the polynomial.
const EMPTY: u64 = 0xc15d_213a_a4d7_a795;

pub(super) fn fingerprint(schema: &Schema) -> u64 {
    let step = |print: u64, _| (print >> 1) ^ (EMPTY & (print & 1).wrapping_neg());
    canonical(schema, schema.root, &mut BTreeSet::new())
        .bytes()
        .fold(EMPTY, |print, byte| {
            (0..8).fold(print ^ u64::from(byte), step)
        })
}

fn canonical(schema: &Schema, id: TypeId, defined: &mut BTreeSet<String>) -> String {
    let quoted = |text: &str| Value::from(text).to_string();
    let of = schema.type_of(id);
    if let Type::Record { name, .. } | Type::Enum { name, .. } | Type::Fixed { name, .. } = of
        && !defined.insert(name.clone())
    {
        return quoted(name);
    }
    let mut inner = |id: &TypeId| canonical(schema, *id, defined);
    let named = |name: &str, kind: &str, rest: String| {
        format!(r#"{{"name":{},"type":{kind}{rest}}}"#, quoted(name))
    };
    match of {
        Type::Null => quoted("null"),
        Type::Boolean => quoted("boolean"),
        Type::Int(_) => quoted("int"),
        Type::Long { .. } => quoted("long"),
        Type::Float => quoted("float"),
        Type::Double => quoted("double"),
        Type::Bytes(_) => quoted("bytes"),
        Type::String => quoted("string"),
        Type::Array(items) => format!(r#"{{"type":"array","items":{}}}"#, inner(items)),
        Type::Map(values) => format!(r#"{{"type":"map","values":{}}}"#, inner(values)),
        Type::Union(branches) => {
            format!(
                "[{}]",
                branches.iter().map(inner).collect::<Vec<_>>().join(",")
            )
        }
        Type::Record { name, fields } => {
            let field = |field: &AvroField| named(&field.name, &inner(&field.of), String::new());
            let fields: Vec<_> = fields.iter().map(field).collect();
            named(
                name,
                &quoted("record"),
                format!(r#","fields":[{}]"#, fields.join(",")),
            )
        }
        Type::Enum { name, symbols } => named(
            name,
            &quoted("enum"),
            format!(r#","symbols":{}"#, Value::from(symbols.to_vec())),
        ),
        Type::Fixed { name, size, .. } => {
            named(name, &quoted("fixed"), format!(r#","size":{size}"#))
        }
    }
}
