//! The lost workers of each instance. A process runs many pipelines, so it is one problem for all.

use std::collections::{BTreeMap, BTreeSet};

use super::of_party::named;
use super::{Action, ActionKind, PartyKind, Problem, ProblemKind};
use crate::lag::report::{DepartedWorker, PipelineLag};
use crate::lag::state::PipelineState;

/// A lost worker needs attention for this many milliseconds. After that, the others have its tasks.
const RECENT_LOSS_MILLIS: i64 = 600_000;

pub(super) fn find(pipelines: &[PipelineLag]) -> Vec<Problem> {
    let mut instances: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for lag in pipelines {
        for worker in lost_workers(lag) {
            // A worker's name starts with its instance.
            let instance = (worker.name.split('/').next(), &worker.host);
            instances.entry(instance).or_default().push((lag, worker));
        }
    }
    instances
        .values()
        .filter_map(|lost| problem(lost))
        .collect()
}

/// The workers that stopped without a shutdown. None while heartbeats cannot be read.
pub(in crate::lag) fn lost_workers(lag: &PipelineLag) -> impl Iterator<Item = &DepartedWorker> {
    let is_known = lag.total.is_some()
        && lag
            .findings
            .iter()
            .all(|finding| finding.state != PipelineState::Unknown);
    lag.departed_workers
        .iter()
        .filter(move |worker| is_known && !worker.graceful)
}

pub(super) fn has_recent_loss(lag: &PipelineLag) -> bool {
    lost_workers(lag).any(|worker| is_recent(lag, worker))
}

const fn is_recent(lag: &PipelineLag, worker: &DepartedWorker) -> bool {
    lag.at.saturating_sub(worker.last_seen) < RECENT_LOSS_MILLIS
}

fn problem(lost: &[(&PipelineLag, &DepartedWorker)]) -> Option<Problem> {
    let &(lag, first) = lost.first()?;
    let workers = listed("Worker", lost.iter().map(|(_, worker)| worker.name.clone()));
    let pipelines = BTreeSet::from_iter(lost.iter().map(|(lag, _)| lag.pipeline.clone()));
    let host = first.host.as_ref().map(|host| format!(" on {host}"));
    let title = format!(
        "{workers}{} stopped without a shutdown",
        host.unwrap_or_default()
    );
    let explanation = format!(
        "the process was killed, has crashed or hangs, or cannot reach the brokers. Its tasks in {} \
         wait until other workers take them over. Check its log, and restart it",
        listed("pipeline", pipelines.iter().map(|name| format!("`{name}`")))
    );
    let problem = Problem {
        needs_attention: lost.iter().any(|(lag, worker)| is_recent(lag, worker)),
        since: lost.iter().map(|(_, worker)| worker.last_seen).min(),
        other_pipelines: pipelines
            .into_iter()
            .filter(|name| *name != lag.pipeline)
            .collect(),
        explanation: Some(explanation),
        actions: vec![Action::new(lag, ActionKind::Workers)],
        ..Problem::new(lag, ProblemKind::WorkerLost, title)
    };
    Some(problem.about(named(PartyKind::Worker, &first.name), &first.name))
}

/// The noun, followed by each name once.
fn listed(noun: &str, names: impl Iterator<Item = String>) -> String {
    let names = Vec::from_iter(BTreeSet::from_iter(names));
    let ending = if names.len() == 1 { "" } else { "s" };
    format!("{noun}{ending} {}", names.join(", "))
}
