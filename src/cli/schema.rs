//! `redrive schema`: the JSON Schema of the topology file.

use std::io::Write;
use std::process::ExitCode;

use crate::cli::output::print_json;
use redrive_topology::schema::json_schema;

/// Print the JSON Schema of the topology file, for completion and validation in editors
#[derive(Debug, clap::Args)]
pub(crate) struct SchemaArgs {}

pub(crate) fn run(_: &SchemaArgs, out: &mut dyn Write) -> anyhow::Result<ExitCode> {
    print_json(out, &json_schema())?;
    Ok(ExitCode::SUCCESS)
}
