//! Determines the memory budget of the process, and divides it among the workers.

use std::path::Path;

use redrive_telemetry::event::memory::{BudgetOrigin, MemoryBudgeted};
use redrive_topology::model::Topology;

mod cgroup;

/// The default without a cgroup limit, unless there are many workers.
const DEFAULT: usize = 1 << 30;
/// The default per worker in a process with many workers.
const DEFAULT_PER_WORKER: usize = 128 << 20;
/// The measured memory of an idle process without its workers.
const IDLE_PROCESS: usize = 32 << 20;
/// The measured memory of an idle worker's clients and threads.
const IDLE_WORKER: usize = 10 << 20;
/// A worker gets this much for records even if the budget is too small.
const SMALLEST_SHARE: usize = 8 << 20;

/// The memory budget of the process.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemoryBudget {
    bytes: usize,
    origin: BudgetOrigin,
    workers: usize,
}

/// The memory for the records of one worker, in bytes.
///
/// About 40% is not assigned. It covers responses in transit, the producer's copy of a transaction,
/// librdkafka's oversized decompression buffers, and freed pages that the allocator retains.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorkerMemory(usize);

impl MemoryBudget {
    pub(super) fn of(topology: &Topology) -> Self {
        let threads = topology
            .pipelines
            .iter()
            .map(|pipeline| pipeline.workers.threads);
        let limit = || cgroup::memory_limit(Path::new("/"));
        Self::new(topology.memory_budget, limit, threads.sum())
    }

    fn new(configured: Option<u64>, limit: impl FnOnce() -> Option<u64>, workers: usize) -> Self {
        let chosen = configured
            .map(|bytes| (bytes, BudgetOrigin::Topology))
            // The other half is left for version tables, Rust handlers and oversized batches.
            .or_else(|| Some((limit()? / 2, BudgetOrigin::Cgroup)));
        let (bytes, origin) = match chosen {
            Some((bytes, origin)) => (usize::try_from(bytes).unwrap_or(usize::MAX), origin),
            None => (
                DEFAULT.max(DEFAULT_PER_WORKER.saturating_mul(workers)),
                BudgetOrigin::Default,
            ),
        };
        Self {
            bytes,
            origin,
            workers: workers.max(1),
        }
    }

    pub(super) fn per_worker(self) -> WorkerMemory {
        let share = self.bytes.saturating_sub(IDLE_PROCESS) / self.workers;
        WorkerMemory(share.saturating_sub(IDLE_WORKER).max(SMALLEST_SHARE))
    }

    pub(super) fn event(self) -> MemoryBudgeted {
        let workers = (IDLE_WORKER + SMALLEST_SHARE).saturating_mul(self.workers);
        MemoryBudgeted {
            bytes: self.bytes,
            origin: self.origin,
            workers: self.workers,
            minimum: IDLE_PROCESS.saturating_add(workers),
        }
    }
}

impl WorkerMemory {
    /// For admitted records, their results and held records. The engine limits the connections and the
    /// responses in transit to as much again.
    pub(crate) const fn engine(self) -> usize {
        self.0 / 4
    }

    /// For the prefetch of the source.
    pub(crate) const fn source(self) -> usize {
        self.0 / 6
    }

    /// For the copier's prefetch and transaction. A pipeline with `sources` takes it from
    /// [`Self::source`].
    pub(crate) const fn copier(self) -> usize {
        self.source() / 2
    }

    /// For the prefetch of the other lanes.
    pub(crate) const fn lanes(self) -> usize {
        self.0 / 8
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(
        configured: Option<u64>,
        limit: Option<u64>,
        workers: usize,
    ) -> (usize, BudgetOrigin) {
        let budget = MemoryBudget::new(configured, || limit, workers);
        (budget.bytes >> 20, budget.origin)
    }

    #[test]
    fn the_topology_overrides_the_cgroup_which_overrides_the_default() {
        let limit = Some(1 << 30);
        assert_eq!(
            chosen(Some(2 << 30), limit, 1),
            (2048, BudgetOrigin::Topology)
        );
        assert_eq!(chosen(None, limit, 1), (512, BudgetOrigin::Cgroup));
        assert_eq!(chosen(None, None, 1), (1024, BudgetOrigin::Default));
        assert_eq!(chosen(None, None, 50), (6400, BudgetOrigin::Default));
    }

    #[test]
    fn workers_share_the_budget_down_to_a_minimum() {
        let budget = |workers| MemoryBudget::new(Some(256 << 20), || None, workers);
        let shares = [1, 4, 50].map(|workers| budget(workers).per_worker().0 >> 20);
        assert_eq!(shares, [214, 46, 8]);
        assert_eq!(budget(50).event().minimum >> 20, 932);
    }
}
