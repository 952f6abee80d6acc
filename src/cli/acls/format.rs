//! Writes ACLs as a table, or as input for Strimzi, Terraform or `kafka-acls.sh`.

use std::io::{self, Write};

use crate::cli::manifest::{self, SCRIPT_CALL, name, quote};
use crate::cli::{BadInput, table};
use redrive_ops::acls::{Acl, PatternType, Resource, ResourceType, by_resource};
use redrive_topology::model::{Kafka, Topology};

/// The limit of a certificate's common name (RFC 5280). Strimzi applies it only to TLS users.
const MAX_COMMON_NAME: usize = 64;

/// The `KafkaUser` from which Strimzi derives a principal.
pub(super) struct StrimziUser<'a> {
    name: &'a str,
    /// `None` if Strimzi does not manage the credentials.
    authentication: Option<&'static str>,
}

impl<'a> StrimziUser<'a> {
    pub(super) fn of(principal: &'a str, kafka: &Kafka) -> Result<Self, BadInput> {
        let mechanisms =
            ["sasl.mechanism", "sasl.mechanisms"].map(|name| kafka.properties.get(name));
        let mut mechanisms = mechanisms.into_iter().flatten();
        let is_scram =
            mechanisms.any(|mechanism| mechanism.plain.eq_ignore_ascii_case("SCRAM-SHA-512"));
        let (name, authentication) = match principal.strip_prefix("User:CN=") {
            Some(name) => (Some(name), Some("tls")),
            None => (
                principal.strip_prefix("User:"),
                is_scram.then_some("scram-sha-512"),
            ),
        };
        let name = name.filter(|name| name::is_kubernetes_name(name));
        let name = name.ok_or_else(|| BadInput::Flag {
            what: format!("a Strimzi user cannot have the principal `{principal}`"),
            hint: "pass --principal User:NAME, or User:CN=NAME for mutual TLS, where NAME has \
                   lower-case letters, digits, `-` and `.`"
                .to_owned(),
        })?;
        if authentication == Some("tls") && name.len() > MAX_COMMON_NAME {
            return Err(BadInput::Flag {
                what: format!(
                    "the name of a Strimzi user with TLS authentication has at most \
                     {MAX_COMMON_NAME} characters, and `{name}` has {}",
                    name.len()
                ),
                hint: "pass --principal User:CN=NAME with a shorter name".to_owned(),
            });
        }
        Ok(Self {
            name,
            authentication,
        })
    }
}

pub(super) fn table(acls: &[Acl], out: &mut dyn Write) -> io::Result<()> {
    let header = table::row(&["RESOURCE", "PATTERN", "NAME", "OPERATION", "NEEDED FOR"]);
    let rows = acls.iter().map(|acl| {
        let (resource_type, pattern_type) = kafka_names(&acl.resource);
        let name = &acl.resource.name;
        let operation = acl.operation.as_str();
        table::row(&[resource_type, pattern_type, name, operation, acl.needed_for])
    });
    table::print_with_head(out, header, rows)
}

pub(super) fn strimzi(
    acls: &[Acl],
    user: &StrimziUser<'_>,
    cluster: &str,
    out: &mut dyn Write,
) -> io::Result<()> {
    writeln!(
        out,
        "{}",
        manifest::strimzi_header("KafkaUser", user.name, cluster)
    )?;
    if let Some(authentication) = user.authentication {
        writeln!(out, "  authentication:\n    type: {authentication}")?;
    }
    writeln!(out, "  authorization:\n    type: simple\n    acls:")?;
    for (resource, operations) in by_resource(acls) {
        let resource_type = match resource.resource_type {
            ResourceType::Topic => "topic",
            ResourceType::Group => "group",
            ResourceType::TransactionalId => "transactionalId",
        };
        let pattern_type = match resource.pattern_type {
            PatternType::Literal => "literal",
            PatternType::Prefixed => "prefix",
        };
        let name = quote::yaml(&resource.name);
        writeln!(
            out,
            "      - resource: {{ type: {resource_type}, patternType: {pattern_type}, name: {name} }}"
        )?;
        writeln!(out, "        operations: [{}]", operations.join(", "))?;
    }
    Ok(())
}

pub(super) fn terraform(acls: &[Acl], principal: &str, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "{}", manifest::TERRAFORM_HEADER)?;
    let user = principal.strip_prefix("User:").unwrap_or(principal);
    for Acl {
        resource,
        operation,
        ..
    } in acls
    {
        let resource_type = match resource.resource_type {
            ResourceType::Topic => "Topic",
            ResourceType::Group => "Group",
            ResourceType::TransactionalId => "TransactionalID",
        };
        let operation = operation.as_str();
        let (pattern_type, wildcard) = match resource.pattern_type {
            PatternType::Literal => ("Literal", ""),
            PatternType::Prefixed => ("Prefixed", "Prefix"),
        };
        let label = format!(
            "{user}.{operation}.{resource_type}{wildcard}.{}",
            resource.name
        );
        writeln!(
            out,
            "\nresource \"kafka_acl\" \"{}\" {{",
            name::terraform(&label)
        )?;
        for (argument, value) in [
            ("resource_type", resource_type),
            ("resource_pattern_type_filter", pattern_type),
            ("resource_name", &resource.name),
            ("acl_principal", principal),
            ("acl_host", "*"),
            ("acl_operation", operation),
            ("acl_permission_type", "Allow"),
        ] {
            writeln!(out, "  {argument:28} = {}", quote::hcl(value))?;
        }
        writeln!(out, "}}")?;
    }
    Ok(())
}

pub(super) fn shell(
    acls: &[Acl],
    principal: &str,
    topology: &Topology,
    out: &mut dyn Write,
) -> io::Result<()> {
    write!(out, "{}", manifest::script_header("acls", topology))?;
    writeln!(out, "principal={}", quote::shell(principal))?;
    for (resource, operations) in by_resource(acls) {
        let (resource_type, pattern_type) = kafka_names(resource);
        writeln!(
            out,
            "\n{SCRIPT_CALL} --add --allow-principal \"$principal\" \\"
        )?;
        writeln!(
            out,
            "  --resource-pattern-type {pattern_type} --{resource_type} {} --operation {}",
            quote::shell(&resource.name),
            operations.join(" --operation ")
        )?;
    }
    Ok(())
}

/// The resource type and pattern type as `kafka-acls.sh` spells them.
const fn kafka_names(resource: &Resource) -> (&'static str, &'static str) {
    let resource_type = match resource.resource_type {
        ResourceType::Topic => "topic",
        ResourceType::Group => "group",
        ResourceType::TransactionalId => "transactional-id",
    };
    match resource.pattern_type {
        PatternType::Literal => (resource_type, "literal"),
        PatternType::Prefixed => (resource_type, "prefixed"),
    }
}
