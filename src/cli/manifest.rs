//! The output formats of `redrive acls` and `redrive topics export`, and the parts that they share.

use clap::{Args, ValueEnum};

use crate::cli::check::OutputFormat;
use crate::cli::{BadInput, print_stderr};
use redrive_topology::model::Topology;

pub(super) mod name;
pub(super) mod quote;

/// The name in Strimzi's own examples.
const EXAMPLE_CLUSTER: &str = "my-cluster";

#[derive(Debug, Args)]
pub(super) struct FormatArgs {
    /// What to print
    #[arg(long, value_enum, default_value_t = Format::Table)]
    format: Format,
    /// Output format of the table
    #[arg(long, value_enum, default_value_t = OutputFormat::Text, conflicts_with = "format")]
    output: OutputFormat,
    /// Name of the Strimzi Kafka resource, for --format strimzi. Default: my-cluster
    #[arg(long, value_name = "NAME", value_parser = label_value)]
    cluster: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// A plain table
    Table,
    /// Custom resources for Strimzi 0.49 or later
    Strimzi,
    /// Resources for the Terraform provider Mongey/kafka
    Terraform,
    /// A shell script that calls Kafka's command-line tools
    Sh,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Target<'a> {
    Table,
    Json,
    Strimzi { cluster: &'a str },
    Terraform,
    Shell,
}

impl FormatArgs {
    pub(super) fn target(&self) -> Result<Target<'_>, BadInput> {
        Ok(match (self.format, self.cluster.as_deref()) {
            (Format::Strimzi, Some(cluster)) => Target::Strimzi { cluster },
            (Format::Strimzi, None) => {
                // Strimzi silently ignores a resource that names another cluster.
                print_stderr(format_args!(
                    "note: assuming that the Kafka resource is named `{EXAMPLE_CLUSTER}`; pass --cluster NAME"
                ));
                Target::Strimzi {
                    cluster: EXAMPLE_CLUSTER,
                }
            }
            (_, Some(_)) => {
                return Err(BadInput::Flag {
                    what: "--cluster applies only to Strimzi".to_owned(),
                    hint: "add --format strimzi".to_owned(),
                });
            }
            (Format::Table, None) if self.output == OutputFormat::Json => Target::Json,
            (Format::Table, None) => Target::Table,
            (Format::Terraform, None) => Target::Terraform,
            (Format::Sh, None) => Target::Shell,
        })
    }
}

/// The start of a Strimzi custom resource, up to `spec:`.
pub(super) fn strimzi_header(kind: &str, name: &str, cluster: &str) -> String {
    let name = quote::yaml(name);
    let cluster = quote::yaml(cluster);
    format!(
        "\
---
apiVersion: kafka.strimzi.io/v1
kind: {kind}
metadata:
  name: {name}
  labels:
    strimzi.io/cluster: {cluster}
spec:"
    )
}

/// The start of a Terraform file. The block is a comment, because a module can have only one.
pub(super) const TERRAFORM_HEADER: &str = r#"# The module must configure the provider "kafka", and declare it once, for example in versions.tf:
#
#   terraform {
#     required_providers {
#       kafka = { source = "Mongey/kafka" }
#     }
#   }"#;

/// The start of a script. It sets `$tool` to `kafka-<tool>.sh`, and `$bootstrap`.
pub(super) fn script_header(tool: &str, topology: &Topology) -> String {
    let variable = format!("KAFKA_{}", tool.to_ascii_uppercase());
    let bootstrap = quote::shell(&topology.kafka.bootstrap.join(","));
    format!(
        "\
#!/bin/sh
# Arguments, such as --command-config FILE, are passed to kafka-{tool}.sh. {variable} overrides its path.
set -eu
tool=${{{variable}:-kafka-{tool}.sh}}
bootstrap={bootstrap}
"
    )
}

/// How a line of such a script calls the tool.
pub(super) const SCRIPT_CALL: &str = r#""$tool" --bootstrap-server "$bootstrap" "$@""#;

fn label_value(text: &str) -> Result<String, &'static str> {
    (text.len() <= 63 && name::is_kubernetes_name(text))
        .then(|| text.to_owned())
        .ok_or("expected a Kubernetes name: up to 63 lower-case letters, digits, `-` and `.`")
}
