//! The ACLs that each role needs for a topology.
//!
//! redrive's own resources are granted by the app's prefix. That also covers the canary, drained
//! tiers and pipelines that are added later.

use serde::Serialize;

use redrive_core::record::position::TopicName;
use redrive_topology::model::{Pipeline, Protocol, Topology};

use Operation::{Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};
use ResourceType::{Group, Topic, TransactionalId};

/// A set of commands that one principal runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// `run`, with its admin API.
    Worker,
    /// The commands that inspect and operate a pipeline.
    Operator,
    /// `topics plan`, `topics apply` and `canary --prepare`.
    Provisioner,
}

/// One operation to allow on one resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Acl {
    #[serde(flatten)]
    pub resource: Resource,
    pub operation: Operation,
    /// What does not work without it.
    pub needed_for: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Resource {
    pub resource_type: ResourceType,
    pub pattern_type: PatternType,
    pub name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ResourceType {
    Topic,
    Group,
    TransactionalId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum PatternType {
    Literal,
    Prefixed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    DescribeConfigs,
    AlterConfigs,
}

/// Returns the ACLs of a principal with these roles, sorted by resource. None implies another.
pub fn required(topology: &Topology, roles: &[Role]) -> Vec<Acl> {
    let mut list = AclList {
        topology,
        acls: Vec::new(),
    };
    for role in roles {
        match role {
            Role::Worker => list.worker(),
            Role::Operator => list.operator(),
            Role::Provisioner => list.provisioner(),
        }
    }
    list.acls.sort_by(|a, b| a.resource.cmp(&b.resource));
    list.acls
}

impl Operation {
    /// The name that `kafka-acls.sh`, Strimzi and Terraform use.
    pub const fn as_str(self) -> &'static str {
        match self {
            Read => "Read",
            Write => "Write",
            Create => "Create",
            Delete => "Delete",
            Alter => "Alter",
            Describe => "Describe",
            DescribeConfigs => "DescribeConfigs",
            AlterConfigs => "AlterConfigs",
        }
    }
}

impl Acl {
    /// Follows the rules in the documentation of `org.apache.kafka.common.acl.AclOperation`.
    fn implies(&self, other: &Self) -> bool {
        let own = &self.resource;
        let wanted = &other.resource;
        let has_name = match own.pattern_type {
            PatternType::Literal => own == wanted || own.name == ANY_NAME,
            PatternType::Prefixed => wanted.name.starts_with(&own.name),
        };
        let has_operation = self.operation == other.operation
            || matches!(
                (self.operation, other.operation),
                (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
            );
        own.resource_type == wanted.resource_type && has_name && has_operation
    }
}

/// The literal name that matches every resource of its type.
const ANY_NAME: &str = "*";

type Needs<'a> = &'a [(Operation, &'static str)];

struct AclList<'a> {
    topology: &'a Topology,
    acls: Vec<Acl>,
}

impl AclList<'_> {
    fn worker(&mut self) {
        let own = [
            (Read, "retries, state and requests"),
            (Write, "retries, dead letters and state"),
            (Delete, "trimming finished records"),
            (AlterConfigs, "the startup check, and raising the retention"),
        ];
        let [read, _, trim, _] = own;
        let describe = (DescribeConfigs, "the startup check");
        let grow = (Alter, "following a source that grows");
        let limit = (DescribeConfigs, "checking size limits");
        self.prefixed(Topic, "", &own);
        self.prefixed(Group, "", &[(Read, "joining and committing offsets")]);
        self.session_timeout();
        self.prefixed(TransactionalId, "", &[(Write, "transactions")]);
        for pipeline in &self.topology.pipelines {
            self.sources(pipeline, &[(Read, "consuming"), limit]);
            let check = (Read, "finding and repairing torn transactions");
            self.topics(
                pipeline.policy.output_topics(),
                &[(Write, "producing results"), check, limit],
            );
            self.topics(
                pipeline.policy.return_to(),
                &[(Read, "matching failures by their position")],
            );
            self.consumer_group(pipeline);
            self.topics(created(pipeline), &own);
            self.topics(retired(pipeline), &[read, trim, describe]);
            if pipeline.policy.sources.is_none() {
                self.prefixed(Topic, "", &[grow]);
                self.topics(created(pipeline).chain(retired(pipeline)), &[grow]);
            }
            self.start_groups(pipeline);
        }
    }

    fn operator(&mut self) {
        let read = (Read, "inspecting records and state");
        let expiry = (DescribeConfigs, "retention warnings of lag and status");
        let Topology { audit, jobs, .. } = self.topology;
        self.prefixed(Topic, "", &[read, expiry]);
        self.topics([&audit.name], &[(Write, "the audit log")]);
        self.topics([&jobs.name], &[(Write, "replay jobs")]);
        self.prefixed(Group, "", &[(Describe, "committed offsets")]);
        self.prefixed(
            TransactionalId,
            "replay.",
            &[(Write, "replays and imports")],
        );
        for pipeline in &self.topology.pipelines {
            let control = &pipeline.control.name;
            let replay = &pipeline.replay.name;
            self.sources(pipeline, &[(Read, "lag, trace and resend"), expiry]);
            self.topics(pipeline.policy.output_topics(), &[(Read, "trace")]);
            self.consumer_group(pipeline);
            self.topics(created(pipeline).chain(retired(pipeline)), &[read]);
            let tiers = tiers(pipeline).chain(retired(pipeline));
            let expiring = tiers.chain([control, replay]).chain(input(pipeline));
            self.topics(expiring, &[expiry]);
            self.topics([control], &[(Write, "pause, resume and case changes")]);
            self.topics([replay], &[(Write, "replays and imports")]);
        }
    }

    fn provisioner(&mut self) {
        let grow = (Alter, "adding partitions");
        let own = [
            (Create, "creating topics"),
            grow,
            (AlterConfigs, "checking and raising settings"),
        ];
        let limit = (DescribeConfigs, "checking size limits");
        self.prefixed(Topic, "", &own);
        self.prefixed(Group, "", &[(Describe, "the backlog of removed tiers")]);
        self.session_timeout();
        for pipeline in &self.topology.pipelines {
            self.sources(pipeline, &[(Describe, "the partition count"), limit]);
            self.topics(
                pipeline.policy.output_topics(),
                &[(Describe, "checking that it exists"), limit],
            );
            self.topics(created(pipeline), &own);
            self.topics(retired(pipeline), &[grow]);
            self.start_groups(pipeline);
        }
    }

    fn start_groups(&mut self, pipeline: &Pipeline) {
        for group in pipeline.start.groups() {
            let needs = [(Describe, "the start offsets")];
            self.add(Group, PatternType::Literal, group, &needs);
        }
    }

    fn consumer_group(&mut self, pipeline: &Pipeline) {
        if let Some(consumer) = &pipeline.policy.consumer {
            let needs = [(Describe, "checking that it reads return-to")];
            self.add(Group, PatternType::Literal, &consumer.group, &needs);
        }
    }

    /// Under KIP-848, the session timeout is a setting of the group.
    fn session_timeout(&mut self) {
        if self.topology.kafka.protocol == Protocol::Consumer {
            self.prefixed(
                Group,
                "",
                &[(DescribeConfigs, "checking the session timeout")],
            );
        }
    }

    /// Adds ACLs for the names that start with `<app>.<start>`.
    fn prefixed(&mut self, resource_type: ResourceType, start: &str, needs: Needs<'_>) {
        let prefix = format!("{}.{start}", self.topology.app);
        self.add(resource_type, PatternType::Prefixed, &prefix, needs);
    }

    /// ACLs match only by prefix, so those of a glob can cover more topics than it does.
    fn sources(&mut self, pipeline: &Pipeline, needs: Needs<'_>) {
        let Some(sources) = &pipeline.policy.sources else {
            return self.topics([&pipeline.source], needs);
        };
        for pattern in &sources.list.include {
            match (pattern.name(), pattern.prefix()) {
                (Some(name), _) => self.add(Topic, PatternType::Literal, name, needs),
                (None, "") => self.add(Topic, PatternType::Literal, ANY_NAME, needs),
                (None, prefix) => self.add(Topic, PatternType::Prefixed, prefix, needs),
            }
        }
    }

    fn topics<'t>(&mut self, topics: impl IntoIterator<Item = &'t TopicName>, needs: Needs<'_>) {
        for topic in topics {
            self.add(Topic, PatternType::Literal, topic.as_str(), needs);
        }
    }

    fn add(
        &mut self,
        resource_type: ResourceType,
        pattern_type: PatternType,
        name: &str,
        needs: Needs<'_>,
    ) {
        for &(operation, needed_for) in needs {
            let acl = Acl {
                resource: Resource {
                    resource_type,
                    pattern_type,
                    name: name.to_owned(),
                },
                operation,
                needed_for,
            };
            if !self.acls.iter().any(|known| known.implies(&acl)) {
                self.acls.retain(|known| !acl.implies(known));
                self.acls.push(acl);
            }
        }
    }
}

fn input(pipeline: &Pipeline) -> Option<&TopicName> {
    pipeline.policy.sources.as_ref().map(|_| &pipeline.source)
}

fn tiers(pipeline: &Pipeline) -> impl Iterator<Item = &TopicName> {
    pipeline.tiers.iter().map(|tier| &tier.topic.name)
}

fn retired(pipeline: &Pipeline) -> impl Iterator<Item = &TopicName> {
    pipeline.retired.iter().map(|tier| &tier.topic.name)
}

/// The topics that redrive creates for a pipeline. `topics.names` can move them out of the prefix.
pub(super) fn created(pipeline: &Pipeline) -> impl Iterator<Item = &TopicName> {
    let others = [
        &pipeline.dead_letter,
        &pipeline.state,
        &pipeline.control,
        &pipeline.cases,
        &pipeline.replay,
    ];
    let others = others.map(|topic| &topic.name);
    tiers(pipeline).chain(others).chain(input(pipeline))
}
