//! The payload section of `redrive check`.

use std::path::Path;

use serde_json::{Value, json};

use crate::cli::check::lines::Lines;
use redrive_codec::Codec;
use redrive_core::time;
use redrive_topology::code::Code;
use redrive_topology::diagnostic::{Diagnostic, Diagnostics};
use redrive_topology::model::{
    Body, Format, OutputSchema, Payload, SchemaRegistry, Topology, Unwrap,
};

/// Validates the topology's inline schemas without contacting a registry.
pub(super) fn checked(file: &Path, topology: Topology) -> Result<Topology, Diagnostics> {
    let name = file.display().to_string();
    let errors = topology
        .pipelines
        .iter()
        .filter_map(|pipeline| Codec::for_pipeline(pipeline, None).err());
    let bad: Vec<_> = errors
        .map(|error| Diagnostic::of_file(Code::BadSchema, &name, error.to_string()))
        .collect();
    if bad.is_empty() {
        Ok(topology)
    } else {
        Err(Diagnostics::new(&name, bad))
    }
}

pub(super) fn describe_registry(registry: &SchemaRegistry) -> String {
    let urls = Vec::from_iter(registry.urls.iter().map(ToString::to_string)).join(", ");
    let after = time::format_duration(registry.unknown_after);
    format!("schemas from {urls}; waits up to {after} for an unknown schema\n")
}

/// Describes the settings that differ from raw bytes.
pub(super) fn describe(payload: &Payload, lines: &mut Lines) {
    for (label, format) in [
        ("decode", payload.decode),
        ("decode-key", payload.decode_key),
    ] {
        if format != Format::Bytes {
            lines.add(label, format.as_str());
        }
    }
    lines.add_each("unwrap", payload.unwrap.map(Unwrap::as_str));
    let schemas = payload.schemas.len();
    if schemas > 0 {
        lines.add("schemas", format!("{schemas} for single-object encoding"));
    }
    if payload.body == Body::Json {
        lines.add("body", "json");
    }
    if let Some(schema) = &payload.encode {
        let schema = match schema {
            OutputSchema::Id(id) => format!("schema {id}"),
            OutputSchema::Latest { subject } => format!("the latest schema of subject {subject}"),
            OutputSchema::Given { subject, .. } => format!("the given schema of subject {subject}"),
        };
        lines.add("encode", format!("avro, by {schema}"));
    }
}

pub(super) fn to_json(payload: &Payload) -> Value {
    json!({
        "decode_key": payload.decode_key.as_str(),
        "schemas": payload.schemas.len(),
        "body": if payload.body == Body::Json { "json" } else { "raw" },
        "encode": payload.encode.as_ref().map(|schema| match schema {
            OutputSchema::Id(id) => json!({ "id": id }),
            OutputSchema::Latest { subject } => json!({ "subject": subject, "schema": "latest" }),
            OutputSchema::Given { subject, .. } => json!({ "subject": subject, "schema": "given" }),
        }),
    })
}
