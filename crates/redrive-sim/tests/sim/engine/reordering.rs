//! A planted bug: a record is committed before an earlier record of its key that came from another
//! lane.
//!
//! If a record of another lane follows a lane's records in a transaction, the bug postpones that
//! lane's writes to the task's next transaction.

use std::collections::BTreeMap;

use redrive_core::record::position::{Epoch, Lane, Offset, Partition};
use redrive_core::state::StateEntry;
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::worker::event::{
    AbortCause, Delivery, Suspects, Target, TaskCommit, Transaction, TransactionResult, Write,
};
use redrive_engine::Input;

use super::super::lineage::{self, RecordOrigin};
use super::super::rejection::is_taken;

/// The postponed part of a task's transaction.
#[derive(Debug)]
struct Postponed {
    partition: Partition,
    epoch: Epoch,
    lane: Lane,
    /// The offset up to which its records were read.
    to: Offset,
    writes: Vec<Write>,
    stage: PostponedStage,
    /// The mark of the open transaction.
    mark: CommitMark,
}

/// The progress of the postponed writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PostponedStage {
    /// The transaction that they were removed from is open.
    Leaving,
    /// That transaction is committed.
    Left,
    /// The transaction that they were added to is open.
    Coming,
}

/// The lane positions of each task, and the postponed writes.
#[derive(Debug)]
pub(super) struct Reordering {
    seed: u64,
    /// The position of each lane.
    next: BTreeMap<(Partition, Epoch, Lane), Offset>,
    /// The position of each record that was passed to a handler.
    handed: BTreeMap<(Epoch, RecordOrigin), (Lane, Offset)>,
    left: Option<Postponed>,
    /// The engine's index of each write in the open transaction, if the bug changed that
    /// transaction.
    places: Option<Vec<usize>>,
}

impl Reordering {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            seed,
            next: BTreeMap::new(),
            handed: BTreeMap::new(),
            left: None,
            places: None,
        }
    }

    /// Notes the offsets at which the lanes of a task are opened.
    pub(super) fn opened(&mut self, partition: Partition, epoch: Epoch, lanes: &[(Lane, Offset)]) {
        self.next.extend(
            lanes
                .iter()
                .map(|(lane, next)| ((partition, epoch, *lane), *next)),
        );
    }

    /// Notes that a record is passed to a handler.
    pub(super) fn handed(&mut self, delivery: &Delivery) {
        let Delivery { id, envelope, .. } = delivery;
        let origin = &envelope.origin;
        let root = RecordOrigin::new(
            origin.topic.as_str(),
            origin.partition.0.into(),
            origin.offset.0,
        );
        self.handed
            .extend(root.map(|root| ((id.epoch, root), (id.lane, id.offset))));
    }

    /// Observes the result of the last transaction.
    pub(super) fn hear(&mut self, event: &mut Input) {
        if let Input::Transacted {
            result: TransactionResult::Aborted(cause),
            ..
        } = event
            && let Some(places) = self.places.take()
        {
            blame_own(cause, &places);
        }
        let Some(left) = &mut self.left else { return };
        let is_committed = match event {
            // The read-back of the marks decides.
            Input::Transacted {
                result: TransactionResult::Unknown,
                ..
            } => return,
            Input::Transacted { result, .. } => *result == TransactionResult::Committed,
            Input::ReadBack { marks, .. } => marks.contains(&(left.partition, Some(left.mark))),
            _ => return,
        };
        match (left.stage, is_committed) {
            (PostponedStage::Leaving, false) | (PostponedStage::Coming, true) => self.left = None,
            (PostponedStage::Leaving, true)
            | (PostponedStage::Coming | PostponedStage::Left, false) => {
                left.stage = PostponedStage::Left
            }
            (PostponedStage::Left, true) => {}
        }
    }

    /// Adds the postponed writes to the transaction, or postpones some of its writes.
    pub(super) fn apply_bug(&mut self, transaction: &mut Transaction) {
        self.places = None;
        match &mut self.left {
            Some(left) => {
                let of = |task: &&mut TaskCommit| {
                    task.partition == left.partition && task.epoch == left.epoch
                };
                if let Some(task) = transaction.tasks.iter_mut().find(of) {
                    if task.offsets.iter().all(|(lane, _)| *lane != left.lane) {
                        task.offsets.push((left.lane, left.to));
                    }
                    left.stage = PostponedStage::Coming;
                    left.mark = task.mark;
                    self.places = Some((0..transaction.writes.len()).collect());
                    transaction.writes.extend(left.writes.clone());
                }
            }
            None => self.leave(transaction),
        }
        for task in &transaction.tasks {
            let next = task
                .offsets
                .iter()
                .map(|(lane, next)| ((task.partition, task.epoch, *lane), *next));
            self.next.extend(next);
        }
    }

    fn leave(&mut self, transaction: &mut Transaction) {
        for index in 0..transaction.tasks.len() {
            let task = &transaction.tasks[index];
            let Some(lane) = self.followed(task, &transaction.writes) else {
                continue;
            };
            let partition = task.partition;
            let epoch = task.epoch;
            let mark = task.mark;
            let writes = std::mem::take(&mut transaction.writes);
            let of_lane: Vec<bool> = writes
                .iter()
                .map(|write| self.lane_of(task, write) == Some(lane))
                .collect();
            let kept = of_lane.iter().enumerate().filter(|(_, leaves)| !**leaves);
            self.places = Some(kept.map(|(place, _)| place).collect());
            let mut left = Vec::new();
            let mut kept = Vec::new();
            for (write, leaves) in writes.into_iter().zip(of_lane) {
                if leaves {
                    left.push(write)
                } else {
                    kept.push(write)
                }
            }
            transaction.writes = kept;
            let from = self.next[&(partition, epoch, lane)];
            let mut offsets = transaction.tasks[index].offsets.iter_mut();
            let Some((_, to)) = offsets.find(|(of, _)| *of == lane) else {
                return;
            };
            let to = std::mem::replace(to, from);
            let stage = PostponedStage::Leaving;
            self.left = Some(Postponed {
                partition,
                epoch,
                lane,
                to,
                writes: left,
                stage,
                mark,
            });
            return;
        }
    }

    /// Finds a lane with a record that a record of another lane follows. All writes of that lane
    /// must be known, and the broker must accept them.
    fn followed(&self, task: &TaskCommit, writes: &[Write]) -> Option<Lane> {
        let own: Vec<&Write> = writes
            .iter()
            .filter(|write| write.partition == task.partition)
            .filter(|write| !is_key_bookkeeping(write))
            .collect();
        let lanes: Option<Vec<Lane>> = own.iter().map(|write| self.lane_of(task, write)).collect();
        let outputs: Vec<(&Write, Lane)> = own
            .iter()
            .copied()
            .zip(lanes?)
            .filter(|(write, _)| write.target == Target::Output)
            .collect();
        let (_, lane) = outputs
            .iter()
            .enumerate()
            .filter(|(_, (_, lane))| *lane != Lane::Held)
            .find_map(|(place, (first, lane))| {
                let mut behind = outputs.iter().skip(place);
                behind
                    .any(|(write, of)| write.key == first.key && of != lane)
                    .then_some((first, *lane))
            })?;
        // Postponed writes move to another transaction, where the engine would blame its own writes
        // for a rejection.
        let mut left = own
            .iter()
            .filter(|write| self.lane_of(task, write) == Some(lane));
        left.all(|write| root_of(write).is_some_and(|root| is_taken(self.seed, root)))
            .then_some(lane)
    }

    /// The lane from which the record of a write was read.
    fn lane_of(&self, task: &TaskCommit, write: &Write) -> Option<Lane> {
        let root = root_of(write).filter(|_| write.partition == task.partition)?;
        let within = |lane: Lane, offset: i64| {
            let from = self.next.get(&(task.partition, task.epoch, lane));
            let to = task
                .offsets
                .iter()
                .find(|(of, _)| *of == lane)
                .map(|(_, to)| to);
            from.zip(to)
                .is_some_and(|(from, to)| (from.0..to.0).contains(&offset))
        };
        if root == RecordOrigin::source(task.partition.0, root.offset)
            && within(Lane::Source, root.offset)
        {
            return Some(Lane::Source);
        }
        let (lane, offset) = self.handed.get(&(task.epoch, root)).copied()?;
        (lane == Lane::Held || within(lane, offset.0)).then_some(lane)
    }
}

/// Maps the indexes of rejected writes back to the engine's own.
fn blame_own(cause: &mut AbortCause, places: &[usize]) {
    let AbortCause::Refused {
        suspects: Suspects::Each(suspects) | Suspects::OneOf(suspects),
        ..
    } = cause
    else {
        return;
    };
    *suspects = suspects
        .iter()
        .filter_map(|place| places.get(*place).copied())
        .collect();
    if suspects.is_empty() {
        *cause = AbortCause::Transient {
            detail: "the broker rejected postponed writes".to_owned(),
        };
    }
}

/// Whether a write is a state entry that stays in its transaction, whichever lane is postponed.
fn is_key_bookkeeping(write: &Write) -> bool {
    let entry = StateEntry::read(write.key.as_deref(), write.value.as_deref());
    write.target == Target::State
        && matches!(
            entry,
            Ok(StateEntry::Held { held: None, .. } | StateEntry::Clock(_))
        )
}

/// The original record of a write.
fn root_of(write: &Write) -> Option<RecordOrigin> {
    if write.target == Target::State {
        let read = StateEntry::read(write.key.as_deref(), write.value.as_deref());
        let Ok(StateEntry::Applied {
            applied: Some(applied),
            ..
        }) = read
        else {
            return None;
        };
        return RecordOrigin::new(applied.topic, applied.partition.0.into(), applied.offset.0);
    }
    lineage::origin_of_write(&write.headers.to_vec(), write.value.as_ref())
}
