//! The payload section of `redrive check`.

use std::path::Path;

use serde_json::{Value, json};

use redrive_codec::Codec;
use redrive_core::time;
use redrive_topology::code::Code;
use redrive_topology::diagnostic::{Diagnostic, Diagnostics};
use redrive_topology::model::{
    Body, Format, OutputSchema, Payload, Pipeline, SchemaRegistry, Topology,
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
    let urls = registry.urls.join(", ");
    let after = time::format_duration(registry.unknown_after);
    format!("schemas from {urls}; waits up to {after} for an unknown schema\n")
}

/// Labelled lines for the payload settings that differ from raw bytes.
pub(super) fn describe(pipeline: &Pipeline) -> impl Iterator<Item = (&'static str, String)> {
    let Payload {
        decode_key,
        schemas,
        body,
        encode,
        ..
    } = &pipeline.payload;
    let name_of = |format: Format| (format != Format::Bytes).then(|| format.as_str().to_owned());
    let lines = [
        ("decode", name_of(pipeline.payload.decode)),
        ("decode-key", name_of(*decode_key)),
        (
            "unwrap",
            pipeline
                .payload
                .unwrap
                .map(|unwrap| unwrap.as_str().to_owned()),
        ),
        (
            "schemas",
            (!schemas.is_empty()).then(|| format!("{} for single-object encoding", schemas.len())),
        ),
        ("body", (*body == Body::Json).then(|| "json".to_owned())),
        (
            "encode",
            encode.as_ref().map(|schema| match schema {
                OutputSchema::Id(id) => format!("avro, by schema {id}"),
                OutputSchema::Latest { subject } => {
                    format!("avro, by the latest schema of subject {subject}")
                }
                OutputSchema::Given { subject, .. } => {
                    format!("avro, by the given schema of subject {subject}")
                }
            }),
        ),
    ];
    lines
        .into_iter()
        .filter_map(|(name, what)| Some((name, what?)))
}

pub(super) fn to_json(
    Payload {
        decode_key,
        schemas,
        body,
        encode,
        ..
    }: &Payload,
) -> Value {
    json!({
        "decode_key": decode_key.as_str(),
        "schemas": schemas.len(),
        "body": if *body == Body::Json { "json" } else { "raw" },
        "encode": encode.as_ref().map(|schema| match schema {
            OutputSchema::Id(id) => json!({ "id": id }),
            OutputSchema::Latest { subject } => json!({ "subject": subject, "schema": "latest" }),
            OutputSchema::Given { subject, .. } => json!({ "subject": subject, "schema": "given" }),
        }),
    })
}
