//! Reacts to an aborted transaction: backs off, blocks the tasks whose target is unwritable, or
//! looks for the record that the broker refused.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::{Epoch, Partition};
use redrive_core::worker::event::{AbortCause, Part, Report, Suspects};

use super::refused::{self, WriteRefusal};
use super::{Committer, WriteSources};
use crate::context::Context;
use crate::delivery::Settled;
use crate::dispatch::Dispatcher;
use crate::ordering::gap;
use crate::state::commit::backoff;
use crate::tasks::Tasks;

/// The wait after the first abort. Each further one doubles it.
const FIRST_BACKOFF: Duration = Duration::from_millis(20);

/// The longest wait after an abort that names no target.
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// A smaller transaction is unlikely to fail because of its size: this takes the default timeout of
/// 10 s only below 7 kB/s. So a rebalance that aborts an idle commit does not collapse the limit.
const MIN_SLOW_BYTES: usize = 64 << 10;

/// The result of looking for a refused record.
enum Blame {
    /// The bisection continues, or the record can be written in another form.
    Handled,
    /// The records of these parts have no smaller form left.
    Stuck(BTreeSet<(Partition, Part)>),
    /// The error names no record that a task still has.
    NoRecord,
}

impl Committer {
    pub(super) fn on_aborted(
        &mut self,
        cause: &AbortCause,
        tasks: &mut Tasks,
        dispatcher: &mut Dispatcher,
        cx: &mut Context<'_>,
    ) {
        let sources = self
            .open
            .as_mut()
            .map(|open| std::mem::take(&mut open.sources))
            .unwrap_or_default();
        let epochs: BTreeMap<Partition, Epoch> = self
            .open_tasks()
            .map(|task| (task.id.partition, task.id.epoch))
            .collect();
        let aborts = cx.commit_queue.consecutive_aborts.saturating_add(1);
        match cause {
            AbortCause::Transient { .. } => self.halve_failed_size(),
            // The target is the likely cause, and the other tasks share the limit.
            AbortCause::Unwritable { .. } => self.halve_size_limit(),
            // A refusal is not caused by the size of the transaction.
            AbortCause::Refused { .. } => {}
        }
        self.resolve(|_| false, tasks, dispatcher, cx);

        let (target, detail, parts): (_, _, Vec<(Partition, Part)>) = match cause {
            AbortCause::Transient { .. } => return self.back_off(aborts, cx),
            AbortCause::Unwritable { target, detail } => {
                let writers = sources
                    .targets
                    .iter()
                    .filter(|(written, ..)| written == target);
                (
                    *target,
                    detail,
                    writers
                        .map(|(_, partition, part)| (*partition, *part))
                        .collect(),
                )
            }
            AbortCause::Refused {
                target,
                partition,
                defect,
                suspects,
                detail,
            } => {
                let refusal = WriteRefusal {
                    target: *target,
                    defect: *defect,
                    detail,
                };
                let parts = match blame(&sources, suspects, refusal, tasks, dispatcher, cx) {
                    Blame::Handled => return cx.commit_queue.recount(tasks),
                    Blame::Stuck(parts) => parts.into_iter().collect(),
                    Blame::NoRecord => {
                        let wrote = |part| sources.targets.contains(&(*target, *partition, part));
                        let part = if wrote(Part::Requests) && !wrote(Part::Records) {
                            Part::Requests
                        } else {
                            Part::Records
                        };
                        vec![(*partition, part)]
                    }
                };
                (*target, detail, parts)
            }
        };

        let mut blocked = Vec::new();
        for (partition, part) in parts {
            if let Some(task) = epochs
                .get(&partition)
                .and_then(|epoch| tasks.current(partition, *epoch))
            {
                self.blocked.block(task, part, target, cx.now.mono);
                gap::update_clock(task, cx);
                blocked.push((partition, part));
            }
        }
        if blocked.is_empty() {
            // This worker has none of those tasks any more, so it is like an abort that names no
            // target.
            return self.back_off(aborts, cx);
        }
        for part in Part::ALL {
            let of_part = blocked.iter().filter(|(_, blocked)| *blocked == part);
            let partitions: Vec<Partition> = of_part.map(|(partition, _)| *partition).collect();
            if !partitions.is_empty() {
                cx.outbox.report(Report::Blocked {
                    part,
                    partitions,
                    target,
                    detail: detail.clone(),
                });
            }
        }
        cx.commit_queue.recount(tasks);
    }

    /// Limits the next transaction to half of the open one, which may have timed out. Halving only
    /// the limit would repeat that transaction, and its timeout, until the limit is below its size.
    pub(super) fn halve_failed_size(&mut self) {
        if let Some(open) = &self.open
            && open.bytes >= MIN_SLOW_BYTES
        {
            self.max_bytes = self.max_bytes.min(open.bytes);
        }
        self.halve_size_limit();
    }

    fn halve_size_limit(&mut self) {
        self.max_bytes = (self.max_bytes / 2).max(1);
    }

    /// Delays the next transaction after this many consecutive aborts.
    pub(super) fn back_off(&mut self, aborts: u32, cx: &mut Context<'_>) {
        cx.commit_queue.consecutive_aborts = aborts;
        self.not_before =
            cx.now
                .mono
                .plus(backoff::exponential(FIRST_BACKOFF, aborts, MAX_BACKOFF));
    }
}

/// Narrows down the records that an error names, and degrades them once they are certain.
fn blame(
    sources: &WriteSources,
    suspects: &Suspects,
    refusal: WriteRefusal<'_>,
    tasks: &mut Tasks,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) -> Blame {
    let (Suspects::Each(writes) | Suspects::OneOf(writes)) = suspects;
    let records = writes
        .iter()
        .filter_map(|index| sources.records.record_of(*index));
    let named: BTreeSet<DeliveryId> = records.filter(|id| settled(tasks, *id).is_some()).collect();
    if named.is_empty() {
        return Blame::NoRecord;
    }
    if matches!(suspects, Suspects::OneOf(_)) && named.len() > 1 {
        cx.commit_queue
            .bisection
            .on_batch_refused(&sources.tried, &named);
        return Blame::Handled;
    }
    cx.commit_queue.bisection.on_found(&named, tasks);

    // Records with an effect go first. Those that depend on them are evaluated again, and may not
    // be written at all.
    let (with_effect, others): (Vec<_>, Vec<_>) = named
        .into_iter()
        .partition(|id| settled(tasks, *id).is_some_and(|settled| settled.effect.is_some()));
    let mut stuck = BTreeSet::new();
    for id in with_effect.into_iter().chain(others) {
        if let Some(task) = tasks.current(id.partition, id.epoch)
            && task.settled_mut(id).is_some()
            && !refused::apply_fallback(task, id, refusal, dispatcher, cx)
        {
            stuck.insert((id.partition, id.lane.part()));
        }
    }
    if stuck.is_empty() {
        Blame::Handled
    } else {
        Blame::Stuck(stuck)
    }
}

fn settled(tasks: &mut Tasks, id: DeliveryId) -> Option<&mut Settled> {
    tasks.current(id.partition, id.epoch)?.settled_mut(id)
}
