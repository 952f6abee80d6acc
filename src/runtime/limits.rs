//! Distributes each pipeline's limits and partition counts to its workers.
//!
//! Every process runs every pipeline, so its own workers report the partition count of each source
//! in a limit group. The engine computes a worker's share of a limit.

use std::collections::BTreeMap;
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::runtime::worker::mailbox::WorkerMessage;
use redrive_core::config::limits::{Limits, PartitionCounts};
use redrive_core::config::tenant::TenantLimits;
use redrive_topology::model::Pipeline;

/// Clones share state. Messages are sent under the lock, so a worker receives the newest limits
/// last.
#[derive(Clone, Debug)]
pub(crate) struct LimitDistributor(Arc<Mutex<Pipelines>>);

type Pipelines = BTreeMap<String, PipelineLimits>;

#[derive(Debug, Default)]
struct PipelineLimits {
    limits: Limits,
    tenants: Option<Arc<TenantLimits>>,
    partitions: u32,
    counts: PartitionCounts,
    workers: Vec<Sender<WorkerMessage>>,
}

impl LimitDistributor {
    pub(super) fn new(pipelines: &[Pipeline]) -> Self {
        let entry = |pipeline: &Pipeline| {
            let limits = PipelineLimits {
                limits: pipeline.policy.limits.clone(),
                tenants: pipeline.policy.tenants.clone(),
                ..PipelineLimits::default()
            };
            (pipeline.name.clone(), limits)
        };
        Self(Arc::new(Mutex::new(pipelines.iter().map(entry).collect())))
    }

    /// Sends a worker the current limits and subscribes it to changes. A worker reads its first
    /// messages before it polls the group, so if it subscribes before starting, it has the limits
    /// before its first task.
    pub(super) fn join(&self, pipeline: &str, worker: Sender<WorkerMessage>) {
        if let Some(entry) = self.lock().get_mut(pipeline) {
            entry.send_to(&worker);
            entry.workers.push(worker);
        }
    }

    /// Updates the partition count of a pipeline's source.
    pub(super) fn count(&self, pipeline: &str, partitions: usize) {
        let mut all = self.lock();
        if let Some(entry) = all.get_mut(pipeline) {
            entry.partitions = u32::try_from(partitions).unwrap_or(u32::MAX);
        }
        notify(&mut all, &[]);
    }

    /// Applies new limits. Returns the running pipelines whose limits changed.
    pub(super) fn limit<'a>(
        &self,
        pipelines: impl IntoIterator<Item = &'a Pipeline>,
    ) -> Vec<&'a Pipeline> {
        let mut all = self.lock();
        let mut changed = Vec::new();
        for pipeline in pipelines {
            let limits = &pipeline.policy.limits;
            let Some(entry) = all.get_mut(&pipeline.name) else {
                continue;
            };
            // Adding or removing the table needs a restart.
            let tenants = entry.tenants.as_ref();
            let tenants = tenants
                .map(|old| pipeline.policy.tenants.as_ref().unwrap_or(old))
                .cloned();
            if entry.limits != *limits || entry.tenants != tenants {
                entry.limits = limits.clone();
                entry.tenants = tenants;
                changed.push(pipeline);
            }
        }
        notify(&mut all, &changed);
        changed
    }

    fn lock(&self) -> MutexGuard<'_, Pipelines> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PipelineLimits {
    fn send_to(&self, worker: &Sender<WorkerMessage>) {
        // Fails only if the worker has stopped.
        let _ = worker.send(WorkerMessage::LimitsChanged(
            Box::new(self.limits.clone()),
            self.counts,
        ));
        if let Some(tenants) = &self.tenants {
            let _ = worker.send(WorkerMessage::TenantLimitsChanged(Arc::clone(tenants)));
        }
    }
}

/// Notifies the workers of pipelines whose partition counts or limits have changed.
fn notify(all: &mut Pipelines, changed: &[&Pipeline]) {
    let mut groups: BTreeMap<String, u32> = BTreeMap::new();
    for PipelineLimits {
        limits, partitions, ..
    } in all.values()
    {
        if let Some(group) = &limits.group {
            let sum = groups.entry(group.clone()).or_default();
            *sum = sum.saturating_add(*partitions);
        }
    }
    for (name, entry) in all {
        let group = entry
            .limits
            .group
            .as_ref()
            .and_then(|group| groups.get(group))
            .copied();
        let counts = PartitionCounts {
            pipeline: entry.partitions,
            group: group.unwrap_or(entry.partitions),
        };
        if entry.counts != counts || changed.iter().any(|pipeline| pipeline.name == *name) {
            entry.counts = counts;
            entry
                .workers
                .iter()
                .for_each(|worker| entry.send_to(worker));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::worker::mailbox::{Channel, Mailbox};
    use redrive_core::config::limits::{BreakerPolicy, BreakerRule};
    use redrive_kafka::fixture;

    fn pipeline(name: &str, group: Option<&str>) -> Pipeline {
        let mut pipeline = fixture::pipeline(name);
        pipeline.policy.limits.group = group.map(str::to_owned);
        pipeline
    }

    /// `a` and `b` share a limit group.
    fn distributor() -> LimitDistributor {
        let groups = [
            ("a", Some("bank")),
            ("b", Some("bank")),
            ("c", None),
            ("d", None),
        ];
        let distributor = LimitDistributor::new(&groups.map(|(name, group)| pipeline(name, group)));
        for (name, partitions) in [("a", 2), ("b", 3), ("c", 4), ("d", 8)] {
            distributor.count(name, partitions);
        }
        distributor
    }

    fn worker(distributor: &LimitDistributor, pipeline: &str) -> Mailbox {
        let Channel { messages, inbox } = Channel::new();
        distributor.join(pipeline, messages);
        inbox
    }

    fn received_counts(worker: &Mailbox) -> Vec<(u32, u32)> {
        let counts = |message| {
            let WorkerMessage::LimitsChanged(_, counts) = message else {
                panic!("{message:?}")
            };
            (counts.pipeline, counts.group)
        };
        worker.try_iter().map(counts).collect()
    }

    #[test]
    fn new_limits_reach_workers_that_run_and_workers_that_join_later() {
        let distributor = distributor();
        let early = worker(&distributor, "c");
        let new = [
            pipeline("c", Some("alone")),
            pipeline("d", None),
            pipeline("added", Some("alone")),
        ];
        assert_eq!(distributor.limit(&new).len(), 1);
        for worker in [early, worker(&distributor, "c")] {
            let Some(WorkerMessage::LimitsChanged(limits, counts)) = worker.try_iter().last()
            else {
                panic!("no message")
            };
            assert_eq!((limits.group.as_deref(), counts.group), (Some("alone"), 4));
        }
    }

    #[test]
    fn a_new_breaker_rule_is_sent_even_if_the_thresholds_equal_their_defaults() {
        let distributor = distributor();
        let worker = worker(&distributor, "c");
        for rule in [BreakerRule::Automatic, BreakerRule::Thresholds] {
            let mut changed = pipeline("c", None);
            changed.policy.limits.breaker = Some(BreakerPolicy {
                rule,
                ..BreakerPolicy::default()
            });
            distributor.limit(&[changed]);
            let Some(WorkerMessage::LimitsChanged(limits, _)) = worker.try_iter().last() else {
                panic!("no message")
            };
            assert_eq!(limits.breaker.unwrap().rule, rule);
        }
    }

    #[test]
    fn a_pipeline_that_leaves_its_group_leaves_the_rate_to_the_others() {
        let distributor = distributor();
        let other = worker(&distributor, "b");
        distributor.limit(&[pipeline("a", None)]);
        assert_eq!(received_counts(&other), [(3, 5), (3, 3)]);
    }

    #[test]
    fn a_new_partition_count_is_sent_once_and_only_within_the_limit_group() {
        let distributor = distributor();
        let workers = ["a", "a", "b", "c"].map(|name| worker(&distributor, name));
        assert_eq!(
            workers.each_ref().map(received_counts),
            [[(2, 5)], [(2, 5)], [(3, 5)], [(4, 4)]]
        );
        distributor.count("a", 6);
        distributor.count("a", 6);
        assert_eq!(
            workers.each_ref().map(received_counts),
            [vec![(6, 9)], vec![(6, 9)], vec![(3, 9)], vec![]]
        );
    }
}
