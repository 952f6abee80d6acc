//! Keeps the commit mark ahead of the calls: starts without progress, and which records may have been executed.

use super::{Mode, Processor};
use crate::lane::{Entry, LaneState};
use crate::task::{Phase, Task};
use redrive_core::event::{Action, LaneStart, Report, Restored};
use redrive_core::limits::Share;
use redrive_core::position::{Lane, Partition};
use redrive_core::recovery::{Claim, RecoveryInfo, Standing};
use redrive_core::time::Now;

impl Processor {
    /// Takes in what the last owner of a task has left.
    pub(super) fn inherit(&mut self, partition: Partition, found: &Restored) {
        let Some(task) = self.tasks.get_mut(&partition) else {
            return;
        };
        let left = found.mark.map(|mark| mark.custody).unwrap_or_default();
        let mut inherited = RecoveryInfo::default();
        if let Some(most) = self.policy.most_in_doubt() {
            let is_stale = found
                .lanes
                .iter()
                .any(|lane| matches!(lane, LaneStart::Stale { .. }));
            inherited.doubt = match (is_stale, found.mark_is_gone) {
                (true, _) => usize::MAX,
                (false, true) => most,
                (false, false) => left.doubt,
            };
            // Any record that is held now may have been released.
            let all = found
                .ends
                .first()
                .filter(|_| is_stale)
                .copied()
                .or(found.lanes.first().map(|source| source.offset()));
            let held = if inherited.doubt > 0 {
                all
            } else {
                left.doubt_held
            };
            inherited.doubt_held = held.filter(|_| self.policy.order.holds());
        }
        if let Some(limit) = self.policy.failure.crash_limit {
            (inherited.starts, task.tenure.standing) = (left.starts, Standing::Unproven);
            if left.starts >= limit {
                (inherited.charge, task.tenure.standing) = (left.charge_after(), Standing::OnTrial);
                task.tenure.asking_kills =
                    left.suspect.is_some() && left.charge == inherited.charge;
                self.trials.tasks.insert(partition);
                let RecoveryInfo { starts, charge, .. } = inherited;
                self.actions.push_back(Action::Report(Report::Trial {
                    partition,
                    starts,
                    charge,
                }));
            }
        }
        (task.tenure.inherited, task.tenure.committed) = (inherited, left);
    }

    /// Whether records of a task may go to the handler beside others.
    pub(super) fn may_call(&self, task: &Task, now: Now) -> bool {
        task.calls() && task.tenure.standing != Standing::OnTrial && !self.needs_claim(task, now)
    }

    /// Sees whether a task has made progress, and asks for a transaction where its mark is to change.
    pub(super) fn see_to_custody(&mut self, partition: Partition, now: Now) {
        let Some(task) = self
            .tasks
            .get_mut(&partition)
            .filter(|task| task.notes.begun)
        else {
            return;
        };
        let is_cleared = match task.tenure.standing {
            Standing::Clear => false,
            Standing::Unproven => has_survived(task, 1, now),
            Standing::OnTrial => {
                task.tenure.suspect.is_none() && has_survived(task, self.policy.flow.window, now)
            }
        };
        if is_cleared && std::mem::take(&mut task.tenure.standing) == Standing::OnTrial {
            self.actions
                .push_back(Action::Report(Report::TrialOver { partition }));
            self.touched.insert(partition);
        }
        // A call that a hand-over cuts off is no evidence either.
        if !task.executes() || !task.calls() && task.running == 0 {
            task.tenure.suspect = None;
        }
        let waits = task.calls()
            && Share::ALL
                .into_iter()
                .any(|share| !task.at_gate.of(share).is_empty());
        if waits
            && self
                .tasks
                .get(&partition)
                .is_some_and(|task| self.needs_claim(task, now))
        {
            self.tasks
                .entry(partition)
                .and_modify(|task| task.tenure.claim = Claim::Wanted);
        }
        if self
            .tasks
            .get(&partition)
            .is_some_and(|task| self.owes_a_mark(task))
        {
            self.pace.hinted.insert(partition);
        }
    }

    /// Whether the mark of a task is to be committed even if nothing else is.
    pub(super) fn owes_a_mark(&self, task: &Task) -> bool {
        let claims = task.tenure.claim == Claim::Wanted && task.executes() && self.must_claim(task);
        task.notes.begun && (claims || self.custody_after(task, &[]) != task.tenure.committed)
    }

    /// What the mark says that a transaction commits which takes `counts` records of the lanes.
    pub(super) fn custody_after(&self, task: &Task, counts: &[usize]) -> RecoveryInfo {
        let (tenure, leaves) = (&task.tenure, matches!(task.phase, Phase::GivingBack { .. }));
        let has_claimed = tenure.claim != Claim::None;
        let mut custody = RecoveryInfo {
            suspect: tenure.suspect,
            ..tenure.inherited
        };
        // A rebalance proves nothing: processes that die in turn cause many.
        if tenure.standing == Standing::Clear
            || self.mode == Mode::Draining && leaves && task.running == 0
        {
            (custody.starts, custody.charge) = (0, None);
        } else if has_claimed && !(leaves && task.running == 0) {
            custody.starts = custody.starts.saturating_add(1);
        }
        let Some(most) = self.policy.most_in_doubt() else {
            return custody;
        };
        let lanes = || {
            let of_records = task.lanes().filter(|(lane, _)| *lane != Lane::Control);
            of_records.map(|(lane, state)| (state, counts.get(lane.index()).copied().unwrap_or(0)))
        };
        if custody.doubt > 0
            && !lanes().any(|(lane, count)| {
                lane.is_inherited(count, lane.offset_after(count), custody.doubt)
            })
        {
            custody.doubt = 0;
        }
        let was_called = |entry: &Entry| {
            entry
                .stage
                .waiting()
                .is_none_or(|pending| pending.envelope.life.in_doubt)
        };
        if has_claimed
            && (!leaves
                || lanes().any(|(lane, count)| lane.window.iter().skip(count).any(was_called)))
        {
            custody.doubt = custody.doubt.max(most);
        }
        custody
    }

    /// With `verify` a claim lasts for a part of the session only: a worker that was frozen, or has lost its brokers, would
    /// execute what the next owner has applied meanwhile.
    fn needs_claim(&self, task: &Task, now: Now) -> bool {
        match task.tenure.claim {
            Claim::None | Claim::Wanted => self.must_claim(task),
            Claim::Made => {
                self.policy.verifies()
                    && now.mono.since(task.tenure.confirmed) > self.policy.flow.revoke
            }
        }
    }

    /// Whether the next owner would have to know that this one has called.
    fn must_claim(&self, task: &Task) -> bool {
        self.policy.verifies() || task.tenure.standing != Standing::Clear
    }
}

/// Whether each lane has committed so many records under this owner, or all that an earlier one can have died of. Progress of one
/// lane alone would hide a lethal record at the head of another for ever.
fn has_survived(task: &Task, records: usize, now: Now) -> bool {
    let has_no_more = |lane: Lane, state: &LaneState| {
        let is_empty = state.window.is_empty();
        match lane {
            Lane::Control => true,
            Lane::Held => {
                is_empty
                    && task
                        .guarded
                        .as_ref()
                        .is_none_or(|guarded| guarded.held.rests())
            }
            Lane::Source => state.has_caught_up(0) || is_empty && task.is_full(),
            Lane::Replay | Lane::Tier(_) => {
                state.has_caught_up(0) || is_empty && state.held_until(now.mono).is_some()
            }
        }
    };
    task.lanes()
        .all(|(lane, state)| state.done >= records || has_no_more(lane, state))
}
