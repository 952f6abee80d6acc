//! What `edition = 2` would change for a topology of edition 1.

use std::path::Path;

use serde::Serialize;

use crate::cli::check::failure::{transient_statuses, unknown};
use redrive_core::config::options::{BreakerCounts, CommitOrder, DefaultId};
use redrive_core::time::format_duration;
use redrive_topology::config::PipelineConfig;
use redrive_topology::environment::Environment;
use redrive_topology::model::{
    CloudEvents, Edition, HandlerSpec, Membership, OutputHeaders, Pipeline, Topology,
};

/// The result of compiling the same file as edition 2.
#[derive(Serialize)]
pub(super) struct Upgrade {
    changes: Vec<EditionChange>,
    /// Why the file would not compile.
    problems: Vec<String>,
}

#[derive(Serialize)]
struct EditionChange {
    pipeline: String,
    key: &'static str,
    from: String,
    to: String,
}

impl Upgrade {
    /// `None` if the topology has edition 2 already.
    pub(super) fn of(
        topology: &Topology,
        file: &Path,
        environment: &dyn Environment,
    ) -> Option<Self> {
        if topology.edition != Edition::One {
            return None;
        }
        let upgraded = match Topology::load_as(file, environment, Some(Edition::Two)) {
            Ok(upgraded) => upgraded,
            Err(diagnostics) => {
                let problems = diagnostics
                    .iter()
                    .map(|problem| format!("line {}: {}", problem.line, problem.message));
                return Some(Self {
                    changes: Vec::new(),
                    problems: problems.collect(),
                });
            }
        };
        let changes = topology
            .pipelines
            .iter()
            .zip(&upgraded.pipelines)
            .flat_map(|(old, new)| {
                let pairs = values(topology, old)
                    .into_iter()
                    .zip(values(&upgraded, new));
                pairs
                    .filter(|(from, to)| from != to)
                    .map(|((key, from), (_, to))| EditionChange {
                        pipeline: old.name.clone(),
                        key,
                        from,
                        to,
                    })
            });
        Some(Self {
            changes: changes.collect(),
            problems: Vec::new(),
        })
    }

    pub(super) fn to_text(&self) -> String {
        let changes = self.changes.iter().map(|change| {
            let pipeline = &change.pipeline;
            let key = change.key;
            format!(
                "  pipeline.{pipeline}.{key}: {} → {}\n",
                change.from, change.to
            )
        });
        let problems = self
            .problems
            .iter()
            .map(|problem| format!("  it would not compile, {problem}\n"));
        let lines: String = changes.chain(problems).collect();
        if lines.is_empty() {
            return "\nedition 2 would change nothing\n".to_owned();
        }
        format!("\nedition 2 would change (upgrade steps: docs/operations/editions.md)\n{lines}")
    }
}

/// The effective value of each key whose default depends on the edition, spelled as in the file.
fn values(topology: &Topology, pipeline: &Pipeline) -> Vec<(&'static str, String)> {
    let policy = &pipeline.policy;
    let config = PipelineConfig::of(topology, pipeline);
    let quoted = |text: &str| format!("\"{text}\"");
    let mut values = Vec::new();
    if let HandlerSpec::Http(http) = &pipeline.handler {
        let cloudevents = match config.http.cloudevents {
            CloudEvents::Wrap => "wrap",
            CloudEvents::Forward => "forward",
        };
        let output_headers = match config.http.output_headers {
            OutputHeaders::Copy => "copy",
            OutputHeaders::DescribeResponse => "describe-response",
        };
        values.push((
            "handler.http.timeout",
            quoted(&format_duration(http.timeout)),
        ));
        values.push(("handler.http.cloudevents", quoted(cloudevents)));
        values.extend(
            pipeline
                .output
                .as_ref()
                .map(|_| ("handler.http.output-headers", quoted(output_headers))),
        );
    }
    let default_id = match config.pipeline.policy.default_id {
        DefaultId::Origin => "origin",
        DefaultId::Unique { .. } => "unique",
        DefaultId::Content { .. } => "content",
    };
    let breaker = match (policy.limits.breaker, config.pipeline.policy.breaker_counts) {
        (None, _) => "\"off\"",
        (Some(_), BreakerCounts::Failures) => "{ counts = \"failures\" }",
        (Some(_), BreakerCounts::Outages) => "{ counts = \"outages\" }",
    };
    let membership = match pipeline.workers.membership {
        Membership::Dynamic => "false",
        Membership::Static if config.static_needs_name => "\"if-named\"",
        Membership::Static => "true",
    };
    let commit_order = match config.pipeline.policy.commit_order {
        CommitOrder::Partition => "partition",
        CommitOrder::Key => "key",
    };
    values.extend([
        ("identity.default-id", quoted(default_id)),
        ("retry.unknown", quoted(unknown(policy))),
        (
            "retry.transient-statuses",
            format!("{:?}", transient_statuses(pipeline)),
        ),
        ("limits.breaker", breaker.to_owned()),
        ("workers.commit-order", quoted(commit_order)),
        ("workers.drain", quoted(&format_duration(policy.flow.drain))),
        ("workers.static-membership", membership.to_owned()),
    ]);
    values
}
