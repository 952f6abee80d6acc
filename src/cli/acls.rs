//! `redrive acls`: prints the Kafka ACLs that a role needs, without a broker.

use std::io::Write;
use std::process::ExitCode;

use clap::Args;
use serde_json::json;

use crate::cli::manifest::{FormatArgs, Target};
use crate::cli::output::print_json;
use redrive_ops::acls::{Grant, Role, parse_principal};
use redrive_topology::model::Topology;

mod format;

/// Print the Kafka ACLs that a role needs. Does not connect to Kafka
#[derive(Debug, Args)]
pub(crate) struct AclsArgs {
    /// The principal's role. Separate several with commas
    #[arg(long, value_enum, required = true, value_delimiter = ',')]
    role: Vec<Role>,
    /// The principal, such as User:shop or User:CN=shop. Default: User:APP-ROLE
    #[arg(long, value_parser = parse_principal)]
    principal: Option<String>,
    #[command(flatten)]
    format: FormatArgs,
}

pub(crate) fn run(
    args: &AclsArgs,
    topology: &Topology,
    out: &mut dyn Write,
) -> anyhow::Result<ExitCode> {
    let Grant {
        principal,
        roles,
        acls,
    } = Grant::of(topology, &args.role, args.principal.as_deref());
    match args.format.target()? {
        Target::Table => format::table(&acls, out)?,
        Target::Json => {
            let all = json!({ "principal": principal, "roles": roles, "acls": acls });
            print_json(out, &all)?;
        }
        Target::Strimzi { cluster } => {
            let user = format::StrimziUser::of(&principal, &topology.kafka)?;
            format::strimzi(&acls, &user, cluster, out)?;
        }
        Target::Terraform => format::terraform(&acls, &principal, out)?,
        Target::Shell => format::shell(&acls, &principal, topology, out)?,
    }
    Ok(ExitCode::SUCCESS)
}
