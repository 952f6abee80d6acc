//! Finds a poison pill that crashes the process, by handling one suspect at a time in the whole
//! process.
//!
//! 1. The worker gets the isolation lock, and all calls of the process end.
//! 2. The suspect is named in the commit mark of its task, and the mark is committed.
//! 3. The suspect is handled.
//! 4. Nothing else is handled until a committed mark no longer names it.

use std::collections::BTreeSet;

use redrive_core::config::limits::Share;
use redrive_core::record::headers::input;
use redrive_core::record::position::{Epoch, Offset, Partition};
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::recovery::{CrashEvidence, InFlightMarker};
use redrive_core::time::Monotonic;
use redrive_core::worker::isolation::{IsolationGrant, IsolationRequest};

use crate::context::Context;
use crate::task::Task;
use crate::tasks::Tasks;

#[derive(Debug, Default)]
pub(super) struct CrashIsolation {
    /// Tasks that are isolated, or whose commit marks may still name a suspect.
    partitions: BTreeSet<Partition>,
    grant: IsolationGrant,
    wants_lock: bool,
    /// With tenants, the task whose suspect is in flight. That call holds no slot of its tenant, so
    /// it stays the worker's only one, even after a revocation has withdrawn the suspicion.
    calling: Option<Partition>,
}

/// What the dispatcher does for crash isolation.
pub(super) enum IsolationStep {
    None,
    /// The suspect is first in this queue, and may be called now.
    Call(Partition, Share),
    /// The next suspect waits for a token or a probe.
    WaitUntil(Monotonic),
}

impl CrashIsolation {
    pub(super) fn add(&mut self, partition: Partition) {
        self.partitions.insert(partition);
    }

    pub(super) fn contains(&self, partition: Partition) -> bool {
        self.partitions.contains(&partition)
    }

    pub(super) fn is_active(&self) -> bool {
        !self.partitions.is_empty()
    }

    pub(super) const fn set_grant(&mut self, grant: IsolationGrant) {
        self.grant = grant;
    }

    #[cfg(test)]
    pub(super) const fn grant(&self) -> IsolationGrant {
        self.grant
    }

    /// Whether records that are not suspects must wait.
    pub(super) fn blocks_others(&self) -> bool {
        self.wants_lock || self.grant == IsolationGrant::Taken || self.calling.is_some()
    }

    pub(super) fn request(&self, in_flight: usize) -> IsolationRequest {
        IsolationRequest {
            wants: self.wants_lock,
            rests: self.grant == IsolationGrant::Taken && in_flight == 0,
        }
    }

    /// Takes the next step, given the worker's calls in flight and until when its limits allow no
    /// call.
    pub(super) fn step(
        &mut self,
        tasks: &mut Tasks,
        open_mark: impl Fn(Partition) -> Option<(Epoch, CommitMark)>,
        in_flight: usize,
        blocked_until: Option<Monotonic>,
        cx: &mut Context<'_>,
    ) -> IsolationStep {
        self.wants_lock = false;
        self.calling = self.calling.filter(|partition| {
            tasks
                .get(*partition)
                .is_some_and(|task| task.dispatch.in_flight() > 0)
        });
        if !self.is_active() {
            return IsolationStep::None;
        }
        let names_suspect = |task: &Task| {
            task.dispatch.recovery.committed.suspect.is_some()
                || open_mark(task.partition)
                    .is_some_and(|(_, mark)| mark.recovery.suspect.is_some())
        };
        self.partitions.retain(|partition| {
            tasks
                .get(*partition)
                .is_some_and(|task| task.dispatch.is_isolated() || names_suspect(task))
        });
        let isolated = || {
            self.partitions
                .iter()
                .filter_map(|partition| tasks.get(*partition))
        };
        // A mark that the previous owner left says the same however this owner ends.
        let marked = || {
            isolated().filter(|task| {
                task.dispatch.recovery.in_flight_marker != InFlightMarker::None
                    && names_suspect(task)
            })
        };

        if let Some(task) = isolated().find(|task| task.dispatch.recovery.suspect.is_some()) {
            self.wants_lock = true;
            let state = &task.dispatch.recovery;
            let is_committed = state.committed.suspect == state.suspect
                && state.in_flight_marker == InFlightMarker::Committed
                && open_mark(task.partition).is_none_or(|(epoch, _)| epoch != task.epoch)
                && marked().all(|other| other.partition == task.partition);
            return match candidates(task).find(|(_, origin)| Some(*origin) == state.suspect) {
                Some((share, _)) if is_committed && in_flight == 0 => {
                    self.calling = cx.policy.has_turns().then_some(task.partition);
                    IsolationStep::Call(task.partition, share)
                }
                Some(_) | None => IsolationStep::None,
            };
        }

        // One task after another. If tasks took turns, kills at a fixed time after each start would
        // hit the same suspect again.
        let next = isolated().find_map(|task| Some((task.partition, next_suspect(task)?)));
        let is_marked = marked().next().is_some();
        self.wants_lock = is_marked;
        let Some((partition, suspect)) = next else {
            return IsolationStep::None;
        };
        if let Some(until) = blocked_until {
            // Other workers continue while this one waits for a token or a probe.
            return IsolationStep::WaitUntil(until);
        }
        self.wants_lock = true;
        if !is_marked
            && self.grant == IsolationGrant::Ours
            && in_flight == 0
            && let Some(task) = tasks.get_mut(partition)
        {
            task.dispatch.recovery.suspect = Some(suspect);
            cx.outbox.mark_dirty(partition);
        }
        IsolationStep::None
    }
}

/// The source offsets of the records that are first in the call queues of an isolated task.
fn candidates(task: &Task) -> impl Iterator<Item = (Share, Offset)> {
    Share::ALL.into_iter().filter_map(|share| {
        if !task.dispatch.is_isolated() || !task.can_call() {
            return None;
        }
        let pending = task.waiting(task.dispatch.first(share)?)?;
        Some((share, input::offset(&pending.envelope)))
    })
}

/// Prefers the record that an earlier crash points to, then the lane with the least progress. A
/// source that never runs dry must not keep a tier isolated.
fn next_suspect(task: &Task) -> Option<Offset> {
    let suspected = task
        .dispatch
        .recovery
        .inherited
        .crash_evidence
        .map(CrashEvidence::record);
    let rank = |(share, origin): &(Share, Offset)| {
        let lane = task
            .dispatch
            .first(*share)
            .and_then(|id| task.lane(id.lane));
        (
            suspected != Some(*origin),
            lane.map(|lane| lane.committed_records),
        )
    };
    candidates(task).min_by_key(rank).map(|(_, origin)| origin)
}
