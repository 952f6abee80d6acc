//! Commits settled records in transactions, one at a time.
//!
//! The [`CommitQueue`] tracks what waits for a commit; every component adds to it. The
//! [`Committer`] decides when a transaction begins, and owns it until its result is known.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::config::policy::Policy;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::headers::Packer;
use redrive_core::record::position::{Epoch, Lane, Offset, Partition};
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::deferred::BackloggedTopics;
use redrive_core::state::loss::Lost;
use redrive_core::state::tier_counts::TierCounts;
use redrive_core::time::Monotonic;
use redrive_core::worker::event::{Part, Target, TransactionId};
use redrive_core::worker::invariant::Breach;

use self::checkpoint::Checkpoint;
use self::duplicate_instance::DuplicateDetector;
use self::finished::FinishedPlan;
use self::write_backoff::{Scope, UnwritableTasks};
use crate::commit_queue::bisect::WriteIndex;
use crate::commit_queue::{CommitQueue, Workload};
use crate::context::Context;
use crate::deferral::DeferralChanges;
use crate::delivery::{Settled, TaskId};
use crate::dispatch::job_slots::SlotChanges;
use crate::ordering::state_write::KeyWrites;
use crate::outbox::Timer;
use crate::state::control::cases::StagedCases;
use crate::state::tier_tally::Counts;
use crate::tasks::Tasks;

mod abort;
mod build;
pub(crate) mod checkpoint;
mod duplicate_instance;
pub(crate) mod finished;
mod offset_check;
mod refused;
pub(crate) mod resolve;
mod tier_counts;
pub(crate) mod write_backoff;

#[derive(Debug)]
pub(crate) struct Committer {
    open: Option<OpenTransaction>,
    next_id: TransactionId,
    /// No transaction begins before this time.
    not_before: Monotonic,
    /// The next transaction starts with the task after this one, so that no task starves.
    last_served: Option<Partition>,
    /// The size limit of the next transaction. An abort lowers it to at most half, because what
    /// timed out once would time out again. A commit doubles it.
    max_bytes: usize,
    blocked: UnwritableTasks,
    /// The tasks that have failed an [`offset_check`], until the engine blocks them.
    breaches: BTreeMap<Partition, Breach>,
    /// The tasks that have committed that they are closed.
    closed: Vec<Partition>,
    duplicates: DuplicateDetector,
    packer: Packer,
    reports_records: bool,
    /// Committed records. They are freed after the runtime has the next transaction, so that freeing
    /// them does not delay it.
    #[expect(clippy::vec_box, reason = "unboxing would copy and free each record")]
    garbage: Vec<Box<Settled>>,
}

#[derive(Debug, Default)]
struct OpenTransaction {
    id: TransactionId,
    began_at: Monotonic,
    /// The estimated size of its records.
    bytes: usize,
    tasks: Vec<OpenTask>,
    sources: WriteSources,
    /// The state topic offsets of the records that it holds.
    stored: BTreeMap<DeliveryId, Offset>,
    cases: BTreeMap<Partition, StagedCases>,
}

/// Where the writes of a transaction came from, which an abort needs to find its cause.
#[derive(Debug, Default)]
struct WriteSources {
    /// Which part of which task wrote to which target.
    targets: BTreeSet<(Target, Partition, Part)>,
    records: WriteIndex,
    /// The suspects of a bisection that it tries.
    tried: BTreeSet<DeliveryId>,
}

/// One task's part of the open transaction.
#[derive(Debug)]
struct OpenTask {
    id: TaskId,
    mark: CommitMark,
    offsets: Vec<(Lane, Offset)>,
    finished: FinishedPlan,
    backlogged: BackloggedTopics,
    tiers: Counts,
    /// Those of `tiers` that the offset metadata has room for.
    stored_tiers: TierCounts,
    /// How many records of each lane it takes, by [`Lane::index`].
    counts: Vec<usize>,
    scope: Scope,
    checkpoints: Vec<Checkpoint>,
    key_writes: KeyWrites,
    deferrals: DeferralChanges,
    job_slots: SlotChanges,
    /// Whether the mark says that this owner calls the handler.
    writes_marker: bool,
    /// Whether it commits that an operator has accepted repeats.
    accepts_repeats: bool,
    /// The copier's lost offsets that the mark adds.
    lost_uncopied: Option<u64>,
    /// The loss that the state topic has afterwards.
    stored_loss: Option<Lost>,
    /// Whether the task was lost since the transaction began.
    lost: bool,
}

#[derive(Clone, Copy)]
enum Purpose {
    /// Commits whatever is ready.
    Regular,
    /// Tests whether the target that blocks a part of a task is writable again.
    Probe(Partition, Part, Target),
    /// Tries some suspects, with the records that precede them in their lanes.
    Bisect,
}

impl Committer {
    pub(crate) fn new(reports_records: bool) -> Self {
        Self {
            reports_records,
            open: None,
            next_id: TransactionId(1),
            not_before: Monotonic::default(),
            last_served: None,
            max_bytes: build::MAX_BYTES,
            blocked: UnwritableTasks::default(),
            breaches: BTreeMap::new(),
            closed: Vec::new(),
            duplicates: DuplicateDetector::default(),
            packer: Packer::default(),
            garbage: Vec::new(),
        }
    }

    /// Begins a transaction if none is open and one is due.
    pub(crate) fn begin_if_due(
        &mut self,
        tasks: &mut Tasks,
        workload: Workload,
        cx: &mut Context<'_>,
    ) {
        cx.commit_queue.refresh(tasks);
        if self.open.is_some() || cx.now.mono < self.not_before {
            return;
        }
        if let Some(purpose) = self.next_transaction_purpose(tasks, workload, cx) {
            self.begin(purpose, tasks, cx);
        }
        // No transaction has begun if all ready records are behind a suspect.
        if self.open.is_none()
            && self.breaches.is_empty()
            && cx.commit_queue.bisection.can_proceed(tasks)
        {
            self.begin(Purpose::Bisect, tasks, cx);
        }
    }

    /// When a transaction may become due without another event.
    pub(crate) fn next_deadline(
        &self,
        tasks: &Tasks,
        workload: Workload,
        queue: &CommitQueue,
        policy: &Policy,
    ) -> Option<Monotonic> {
        if self.open.is_some() {
            return None;
        }
        let at_once = (queue.has_urgent_requests(workload) || queue.bisection.can_proceed(tasks))
            .then_some(self.not_before);
        let ready = queue.commit_deadline(policy, workload).map(|at| {
            if workload == Workload::Idle || revocation_awaits_commit(tasks) {
                self.not_before
            } else {
                at
            }
        });
        let probe = self
            .blocked
            .backoffs(tasks)
            .map(|(_, _, backoff)| backoff.retry_at)
            .min();
        let earliest = [at_once, ready, probe].into_iter().flatten().min()?;
        Some(earliest.max(self.not_before))
    }

    /// Records the offsets at which the open transaction wrote held records. They count only if it
    /// commits.
    pub(crate) fn on_stored(&mut self, id: TransactionId, offsets: Vec<(usize, Offset)>) {
        let Some(open) = self.open.as_mut().filter(|open| open.id == id) else {
            return;
        };
        let by_record = |(index, offset)| Some((open.sources.records.record_of(index)?, offset));
        open.stored = offsets.into_iter().filter_map(by_record).collect();
    }

    /// Makes revoked tasks checkpoint their positions with their last commit.
    pub(crate) fn checkpoint_revoking(&self, tasks: &mut Tasks, cx: &mut Context<'_>) {
        tasks.for_each_revoking(|task| {
            if task.dispatch.in_flight() == 0 && checkpoint::is_needed(task) {
                task.commit.request_checkpoint();
                if !self.includes(task.id()) {
                    cx.commit_queue.request_if_changed(task.partition);
                }
            }
        });
    }

    /// Returns a task that must be blocked before the next transaction begins.
    pub(crate) fn pop_breach(&mut self) -> Option<(Partition, Breach)> {
        self.breaches.pop_first()
    }

    /// Returns a task that must be discarded before the next transaction begins.
    pub(crate) fn pop_closed(&mut self) -> Option<Partition> {
        self.closed.pop()
    }

    pub(crate) const fn is_idle(&self) -> bool {
        self.open.is_none()
    }

    /// Whether the task is part of the open transaction.
    pub(crate) fn includes(&self, task: TaskId) -> bool {
        self.open_tasks().any(|open| open.id == task)
    }

    pub(crate) fn open_mark(&self, partition: Partition) -> Option<(Epoch, CommitMark)> {
        let open = self
            .open_tasks()
            .find(|open| open.id.partition == partition)?;
        Some((open.id.epoch, open.mark))
    }

    pub(crate) fn staged_cases(&self, partition: Partition) -> Option<&StagedCases> {
        self.open.as_ref()?.cases.get(&partition)
    }

    /// The group has assigned the task to another member.
    pub(crate) fn mark_lost(&mut self, task: TaskId) {
        for open in self.open.iter_mut().flat_map(|open| &mut open.tasks) {
            open.lost |= open.id == task;
        }
    }

    pub(crate) fn remove_task(&mut self, partition: Partition) {
        self.blocked.remove(partition);
    }

    pub(crate) fn start_draining(&mut self) {
        self.duplicates.start_draining();
    }

    /// While transactions follow each other, it frees only as many records as one fetch admits. Those
    /// then reuse memory that is still in the CPU's cache.
    pub(crate) fn free_committed(&mut self) {
        const FETCH: usize = 128;
        let kept = match self.open {
            Some(_) => self.garbage.len().saturating_sub(FETCH),
            None => 0,
        };
        self.garbage.truncate(kept);
    }

    #[cfg(test)]
    pub(crate) const fn blocked(&self) -> &BTreeSet<Partition> {
        self.blocked.partitions()
    }

    #[cfg(test)]
    pub(crate) const fn max_bytes_mut(&mut self) -> &mut usize {
        &mut self.max_bytes
    }

    fn open_tasks(&self) -> impl Iterator<Item = &OpenTask> {
        self.open.iter().flat_map(|open| &open.tasks)
    }

    fn next_transaction_purpose(
        &self,
        tasks: &Tasks,
        workload: Workload,
        cx: &Context<'_>,
    ) -> Option<Purpose> {
        let queue = &*cx.commit_queue;
        let now = cx.now.mono;
        if let Some((partition, part, backoff)) = self
            .blocked
            .backoffs(tasks)
            .find(|(_, _, backoff)| backoff.retry_at <= now)
        {
            return Some(Purpose::Probe(partition, part, backoff.target));
        }
        let bisects = queue.bisection.can_proceed(tasks);
        let deadline = queue.commit_deadline(cx.policy, workload);
        let is_overdue = deadline.is_some_and(|at| at <= now);
        let regular = queue.has_urgent_requests(workload)
            || queue.is_saturated(cx.policy)
            || (queue.has_ready()
                && (workload == Workload::Idle
                    || bisects
                    || cx.memory.is_exhausted()
                    || revocation_awaits_commit(tasks)
                    || is_overdue));
        if bisects && (queue.bisection.goes_next() || !regular) {
            return Some(Purpose::Bisect);
        }
        regular.then_some(Purpose::Regular)
    }
}

pub(crate) fn schedule_recommit(task: TaskId, cx: &mut Context<'_>) {
    let at = cx.now.mono.plus(cx.policy.flow.recommit);
    cx.outbox.set_timer(at, Timer::Recommit(task));
}

/// Commits the offsets of a task again, so that those of idle lanes do not expire.
pub(crate) fn on_recommit_timer(task: TaskId, cx: &mut Context<'_>) {
    cx.commit_queue.require(task.partition);
    schedule_recommit(task, cx);
}

/// Whether a revoked task waits for nothing but its commit.
fn revocation_awaits_commit(tasks: &Tasks) -> bool {
    tasks
        .revoking()
        .any(|task| task.dispatch.in_flight() == 0 && task.ready_count() > 0)
}
