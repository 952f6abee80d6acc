//! The column types for which Debezium's PostgreSQL connector has no placeholder.
//!
//! It sends null for an unchanged large value of such a type. It has placeholders for strings, bytes
//! and `hstore`, and for the arrays in [`ITEMS_WITH_PLACEHOLDER`]; see
//! `UnchangedToastedReplicationMessageColumn` in its source.

use std::collections::BTreeSet;

use serde_json::Value;

/// In the notations of Connect and Avro. Some arrays without a placeholder, such as `inet[]` and
/// `oid[]`, have the same schemas as `text[]` and `bigint[]`.
const ITEMS_WITH_PLACEHOLDER: [&str; 9] = [
    "string",
    "bytes",
    "int",
    "int32",
    "long",
    "int64",
    "io.debezium.data.Json",
    "io.debezium.data.Uuid",
    "io.debezium.time.Date",
];

/// The structs that can be large.
const LARGE_STRUCTS: [&str; 3] = ["Geometry", "Geography", "SparseDoubleVector"];

/// The columns without a placeholder in the schema of a change event, or in that of its row.
pub(super) fn columns_without_placeholder(schema: &Value) -> BTreeSet<String> {
    let rows = fields(schema).filter(|(name, _)| ["before", "after"].contains(name));
    // In Avro, an event can refer to a separate schema for its row. A flattened row is its own.
    let name = schema["name"].as_str().unwrap_or_default();
    let own = (name.rsplit('.').next() == Some("Value")).then_some(schema);
    let columns = rows.map(|(_, row)| row).chain(own).flat_map(fields);
    let found = columns.filter(|(_, of)| {
        if of["type"] == "array" {
            !ITEMS_WITH_PLACEHOLDER.contains(&type_name(not_null(&of["items"])))
        } else {
            let name = type_name(of).rsplit('.').next();
            name.is_some_and(|name| LARGE_STRUCTS.contains(&name))
        }
    });
    found.map(|(name, _)| name.to_owned()).collect()
}

/// Whether a value without a schema shows that its column has no placeholder: a geometry, a sparse
/// vector, or an array of floats, booleans or structs.
pub(crate) fn is_of_type_without_placeholder(json: &str) -> bool {
    let inside = |bracket: char| json.strip_prefix(bracket).map(str::trim_ascii_start);
    if let Some(items) = inside('[') {
        let first = items.split([',', ']']).next().unwrap_or_default();
        return first.starts_with(['{', 't', 'f'])
            || !first.starts_with('"') && first.contains('.');
    }
    inside('{').is_some_and(|members| {
        members.starts_with("\"wkb\"") || members.starts_with("\"dimensions\"")
    })
}

/// The names and types of a struct's fields. Connect has the type in the field, and Avro below it.
fn fields(schema: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let all = schema["fields"].as_array().into_iter().flatten();
    all.filter_map(|field| match field["field"].as_str() {
        Some(name) => Some((name, field)),
        None => Some((field["name"].as_str()?, not_null(&field["type"]))),
    })
}

fn not_null(schema: &Value) -> &Value {
    let mut branches = schema.as_array().into_iter().flatten();
    branches.find(|branch| *branch != "null").unwrap_or(schema)
}

/// The most specific name of a type.
fn type_name(schema: &Value) -> &str {
    let keys = ["connect.name", "name", "connect.type", "type"];
    let named = keys.into_iter().find_map(|key| schema[key].as_str());
    named.or(schema.as_str()).unwrap_or_default()
}
