//! The search for a lethal record: one suspect at a time in the whole process.
//!
//! 1. the worker gets the floor, and all calls of the process have ended;
//! 2. the suspect is named in the mark of its task, and that is committed;
//! 3. it is handled;
//! 4. nothing else is, until a committed mark names it no more.

use std::collections::BTreeSet;

use super::Processor;
use crate::task::Task;
use redrive_core::isolation::{IsolationGrant, IsolationRequest};
use redrive_core::limits::Share;
use redrive_core::position::{Offset, Partition};
use redrive_core::recovery::{Claim, CrashEvidence, Standing};
use redrive_core::time::Now;

/// The trials of a worker.
#[derive(Debug, Default)]
pub(super) struct Trials {
    /// Tasks that are on trial, or whose marks may still name a suspect.
    pub(super) tasks: BTreeSet<Partition>,
    pub(super) floor: IsolationGrant,
    wants_floor: bool,
}

impl Trials {
    /// Whether records that are no suspects must wait.
    pub(super) fn hold_others(&self) -> bool {
        self.wants_floor || self.floor == IsolationGrant::Taken
    }
}

impl Processor {
    /// What this worker says to the [`IsolationLock`](redrive_core::isolation::IsolationLock) of its process.
    pub fn stance(&self) -> IsolationRequest {
        IsolationRequest {
            wants: self.trials.wants_floor,
            rests: self.trials.floor == IsolationGrant::Taken && self.running == 0,
        }
    }

    /// Takes the next step of the trials, if there is one to take.
    pub(super) fn see_to_trials(&mut self, now: Now) {
        self.trials.wants_floor = false;
        if self.trials.tasks.is_empty() {
            return;
        }
        let open = self.open.as_ref();
        let is_marked = |partition: Partition, task: &Task| {
            task.tenure.committed.suspect.is_some()
                || open.is_some_and(|open| open.names_suspect(partition))
        };
        self.trials.tasks.retain(|partition| {
            let task = self.tasks.get(partition);
            task.is_some_and(|task| {
                task.tenure.standing == Standing::OnTrial || is_marked(*partition, task)
            })
        });
        let tasks = || {
            self.trials
                .tasks
                .iter()
                .filter_map(|partition| Some((*partition, self.tasks.get(partition)?)))
        };
        // A mark that the owner before has left says the same however this one ends.
        let marked = || {
            tasks().filter(|(partition, task)| {
                task.tenure.claim != Claim::None && is_marked(*partition, task)
            })
        };

        if let Some((partition, task)) = tasks().find(|(_, task)| task.tenure.suspect.is_some()) {
            self.trials.wants_floor = true;
            let is_named = task.tenure.committed.suspect == task.tenure.suspect
                && task.tenure.claim == Claim::Made
                && open.is_none_or(|open| !open.holds(partition, task.epoch))
                && marked().all(|(other, _)| other == partition);
            let first = suspects(task).find(|(_, suspect)| Some(*suspect) == task.tenure.suspect);
            if let Some((share, _)) = first.filter(|_| is_named && self.running == 0) {
                self.let_first_through(partition, share, now);
            }
            return;
        }
        let mut next = tasks().find_map(|(partition, task)| Some((partition, next_suspect(task)?)));
        // While it waits for a token or a probe, other workers go on.
        if next.is_some()
            && let Some(until) = self.gate.shut_until(now.mono)
        {
            (self.gate.opens_at, next) = (Some(until), None);
        }
        let is_unmarked = marked().next().is_none();
        self.trials.wants_floor = next.is_some() || !is_unmarked;
        // Task after task: taking turns, kills at a fixed time after each start would hit the same suspect again.
        if let Some((partition, suspect)) = next.filter(|_| {
            is_unmarked && self.trials.floor == IsolationGrant::Ours && self.running == 0
        }) {
            self.tasks
                .entry(partition)
                .and_modify(|task| task.tenure.suspect = Some(suspect));
            self.touched.insert(partition);
        }
    }
}

/// The records of a task on trial that are first at the gate.
fn suspects(task: &Task) -> impl Iterator<Item = (Share, Offset)> {
    let shares = Share::ALL
        .into_iter()
        .filter(|_| task.tenure.standing == Standing::OnTrial && task.calls());
    shares.filter_map(|share| {
        Some((
            share,
            task.waiting(*task.at_gate.of(share).front()?)?
                .envelope
                .origin
                .offset,
        ))
    })
}

/// The accused, else one of the lane that has come least far: a source that never runs dry must not keep a tier on trial.
fn next_suspect(task: &Task) -> Option<Offset> {
    let rank = |(share, suspect): &(Share, Offset)| {
        let lane = task
            .at_gate
            .of(*share)
            .front()
            .and_then(|id| task.lanes.get(id.lane.index()));
        (
            task.tenure.inherited.charge.map(CrashEvidence::record) != Some(*suspect),
            lane.map(|lane| lane.done),
        )
    };
    suspects(task).min_by_key(rank).map(|(_, suspect)| suspect)
}
