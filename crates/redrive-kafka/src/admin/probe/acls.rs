//! Compares the principal's permissions with those that a worker needs to read and write.
//!
//! The topic plan covers DESCRIBE_CONFIGS, and the test transaction covers the transactional id.

use std::collections::{BTreeMap, BTreeSet};

use rdkafka::consumer::Consumer;

use crate::admin::plan::retention;
use crate::admin::probe::{ClusterProbe, REQUEST_TIMEOUT};
use crate::admin::{acl, topic_spec};
use crate::client::error::AdminError;
use crate::client::offsets::topic_names;
use crate::client::raw::authorization::{self, Authorized, Resource};
use crate::concurrent;
use crate::drained::Drained;
use crate::operator::group_info::retry_request;
use redrive_topology::model::Topology;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclReport {
    pub missing: Vec<MissingAcl>,
    /// The topics to which a worker cannot add partitions. It needs that only when the source grows.
    pub without_alter: Vec<String>,
    /// The topics that a worker cannot trim.
    pub without_delete: Vec<String>,
    /// The outputs in which a worker cannot look for a torn transaction.
    pub without_read: Vec<String>,
    /// The resources for which the brokers report no permissions, or that do not exist yet.
    pub unchecked: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingAcl {
    /// `READ` or `WRITE`.
    pub operation: &'static str,
    /// The type and the name.
    pub resource: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Operation {
    Read,
    Write,
    Alter,
    Delete,
    ReadOutput,
}

impl ClusterProbe<'_> {
    pub fn acls(&self) -> Result<AclReport, AdminError> {
        let mut report = AclReport::default();
        let mut copied = Vec::new();
        let pipelines = self.topology.pipelines.iter();
        let lists =
            Vec::from_iter(pipelines.filter_map(|pipeline| pipeline.policy.sources.as_ref()));
        if !lists.is_empty() {
            let all = retry_request(|| topic_names(&self.client, REQUEST_TIMEOUT))
                .map_err(|error| self.unreachable(&error))?;
            for settings in lists {
                copied.extend(all.iter().filter(|topic| settings.matches(topic)).cloned());
                copied.extend(settings.list.names().map(str::to_owned));
            }
        }
        let needed = Vec::from_iter(needed(self.topology, &copied));
        let granted = concurrent::try_map(&needed, |(resource, _)| self.authorized(*resource))?;
        for ((resource, operations), authorized) in needed.into_iter().zip(granted) {
            let name = match resource {
                Resource::Topic(name) => format!("topic `{name}`"),
                Resource::Group(name) => format!("group `{name}`"),
            };
            let Authorized::Operations {
                read,
                write,
                alter,
                delete,
            } = authorized
            else {
                report.unchecked.push(name);
                continue;
            };
            for operation in operations {
                let (operation, is_allowed) = match operation {
                    Operation::Read => ("READ", read),
                    Operation::Write => ("WRITE", write),
                    Operation::Delete => {
                        report
                            .without_delete
                            .extend((!delete).then(|| name.clone()));
                        continue;
                    }
                    Operation::ReadOutput => {
                        report.without_read.extend((!read).then(|| name.clone()));
                        continue;
                    }
                    Operation::Alter => {
                        report.without_alter.extend((!alter).then(|| name.clone()));
                        continue;
                    }
                };
                if !is_allowed {
                    let resource = name.clone();
                    report.missing.push(MissingAcl {
                        operation,
                        resource,
                    });
                }
            }
        }
        Ok(report)
    }

    /// Retries, because a new cluster creates its group coordinator at the first request.
    fn authorized(&self, resource: Resource<'_>) -> Result<Authorized, AdminError> {
        let describe = |probe: &Self| {
            authorization::describe(probe.client.client(), resource, REQUEST_TIMEOUT)
                .map_err(|error| probe.unreachable(&error))
        };
        // Only a new client finds a coordinator that has moved.
        describe(self).or_else(|_| retry_request(|| describe(&Self::open(self.topology)?)))
    }
}

/// `copied` has the topics of all `sources`.
fn needed<'a>(
    topology: &'a Topology,
    copied: &'a [String],
) -> BTreeMap<Resource<'a>, BTreeSet<Operation>> {
    let mut needed = BTreeMap::<_, BTreeSet<_>>::new();
    let mut add = |resource, operation| needed.entry(resource).or_default().insert(operation);
    for topic in copied {
        add(Resource::Topic(topic), Operation::Read);
    }
    for pipeline in &topology.pipelines {
        if let Some(sources) = &pipeline.policy.sources {
            add(Resource::Group(&sources.group), Operation::Read);
            add(Resource::Topic(pipeline.source.as_str()), Operation::Write);
        }
        add(Resource::Group(&pipeline.group), Operation::Read);
        let lanes = pipeline
            .policy
            .topic_lanes()
            .map(|lane| pipeline.topic_of(lane));
        let restored = [&pipeline.state, &pipeline.cases, &topology.bulletins];
        for topic in lanes.chain(restored.map(|topic| &topic.name)) {
            add(Resource::Topic(topic.as_str()), Operation::Read);
        }
        if pipeline.policy.sources.is_none() {
            for topic in acl::created(pipeline) {
                add(Resource::Topic(topic.as_str()), Operation::Alter);
            }
        }
        for topic in pipeline.policy.output_topics() {
            add(Resource::Topic(topic.as_str()), Operation::ReadOutput);
        }
        let trimmed = retention::trimmed_topics(pipeline, &Drained::default(), &BTreeMap::new());
        for topic in acl::created(pipeline) {
            if trimmed.iter().any(|trimmed| trimmed.name == *topic) {
                add(Resource::Topic(topic.as_str()), Operation::Delete);
            }
        }
        let others = [&pipeline.replay, &topology.audit, &topology.bulletins];
        for topic in topic_spec::written(pipeline).chain(others.map(|topic| &topic.name)) {
            add(Resource::Topic(topic.as_str()), Operation::Write);
        }
    }
    needed
}
