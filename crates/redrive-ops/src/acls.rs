//! The Kafka ACLs that a principal needs for its roles. Does not connect to Kafka.

use redrive_kafka::admin::acl;
use redrive_topology::model::Topology;

pub use redrive_kafka::admin::acl::{Acl, PatternType, Resource, ResourceType};

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Role {
    /// `run`, with its admin API
    Worker,
    /// `status`, `lag`, `pause`, `dlq` and the other commands that operate a pipeline
    Operator,
    /// `topics plan`, `topics apply` and `canary --prepare`
    Provisioner,
}

/// The ACLs to grant to one principal.
#[derive(Debug)]
pub struct Grant {
    pub principal: String,
    /// The names of the roles, in a fixed order.
    pub roles: Vec<&'static str>,
    /// Sorted by resource.
    pub acls: Vec<Acl>,
}

impl Grant {
    /// The default principal is named after the app and the roles.
    pub fn of(topology: &Topology, roles: &[Role], principal: Option<&str>) -> Self {
        let all = [
            (Role::Worker, acl::Role::Worker, "worker"),
            (Role::Operator, acl::Role::Operator, "operator"),
            (Role::Provisioner, acl::Role::Provisioner, "provisioner"),
        ];
        let chosen = all.into_iter().filter(|(role, ..)| roles.contains(role));
        let (roles, names): (Vec<_>, Vec<_>) = chosen.map(|(_, role, name)| (role, name)).unzip();
        let default = || {
            // This is also a valid name for a Strimzi user.
            let app = topology.app.to_ascii_lowercase().replace('_', "-");
            format!("User:{app}-{}", names.join("-"))
        };
        Self {
            principal: principal.map_or_else(default, str::to_owned),
            acls: acl::required(topology, &roles),
            roles: names,
        }
    }
}

/// Parses `TYPE:NAME`, or a name of the type `User`.
pub fn parse_principal(text: &str) -> Result<String, &'static str> {
    let (kind, name) = text
        .split_once(':')
        .filter(|(kind, _)| kind.chars().all(|c| c.is_ascii_alphabetic()))
        .unwrap_or(("User", text));
    if kind.is_empty() || name.trim().is_empty() || name.contains(char::is_control) {
        return Err("expected a principal such as `User:shop`, without control characters");
    }
    // Kafka compares the type case-sensitively, so an ACL for `user:shop` would match nobody.
    let kind = if kind.eq_ignore_ascii_case("User") {
        "User"
    } else {
        kind
    };
    Ok(format!("{kind}:{name}"))
}

/// Groups the operations of a list that is sorted by resource.
pub fn by_resource(acls: &[Acl]) -> impl Iterator<Item = (&Resource, Vec<&'static str>)> {
    let groups = acls.chunk_by(|a, b| a.resource == b.resource);
    groups.filter_map(|group| {
        let operations = group.iter().map(|acl| acl.operation.as_str());
        Some((&group.first()?.resource, operations.collect()))
    })
}
