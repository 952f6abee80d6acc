//! Decides when a round is due, which task then has each key, and how far each task may read.
//!
//! 1. While a producer may still use the old partition count, a task reads only the records that the last
//!    round has seen. All keys continue, round by round.
//! 2. Then the limits are lifted. A key with unfinished work in an old task stays there, and its new task
//!    [defers](super::Turn) its records. Further rounds move such keys once their work has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::ops::Range;
use std::time::Duration;

use super::key_work::KeyWork;
use super::unfinished::Scan;
use super::{
    Access, Homes, KeyId, Layout, Logs, Partitioner, Reads, SourcePartition, StateEntryKind,
    StateSnapshot, Turn, inference,
};
use crate::config::policy::{OrderKey, Policy};
use crate::record::position::{Offset, Partition};
use crate::state::deferred::KeyDigest;
use crate::time::Monotonic;

#[derive(Clone, Copy, Debug)]
pub struct PlannerOptions {
    /// The partitioner that an operator has named.
    pub partitioner: Option<Partitioner>,
    /// Whether the partitioner is [custom](Partitioner::Custom) if it does not fit the records.
    pub accept_misplaced: bool,
    /// The producers have switched once no record has arrived by the old count for this long.
    pub settle: Duration,
    /// The longest time that a producer keeps the old count. The records of a custom partitioner do not
    /// show which count they have.
    pub metadata_age: Duration,
}

/// Surveys a pipeline again and again, from the first sign of a growth until its end.
#[derive(Debug)]
pub struct Planner {
    pub options: PlannerOptions,
    /// Since when the tasks have needed limits.
    limited_since: Option<Monotonic>,
    /// When a stranded record last arrived, as far as the surveys show.
    stranded_at: Option<Monotonic>,
    /// The end of each partition at the previous survey.
    ends: BTreeMap<Partition, Offset>,
    /// The tasks without limits whose deferred records are known not to be stranded.
    clean: BTreeSet<Partition>,
}

#[derive(Debug)]
#[must_use]
pub enum Survey {
    Plan(Plan),
    Refused(Refusal),
}

/// Why the keys cannot move without an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The records contradict the partitioner that the operator has named.
    Misfit { fits: Option<Partitioner> },
    /// No known partitioner fits, so every task would need the versions of all keys.
    Versions,
    /// No known partitioner fits, and a stop does not show the record key, because the order key is in
    /// the value.
    Stops,
}

/// What a round does now. It may be carried out only if all tasks were closed before the survey.
#[derive(Debug)]
pub struct Plan {
    pub step: Step,
    pub homes: Homes,
    /// The keys whose records wait in some task for another.
    pub waiting_keys: usize,
    reads: BTreeMap<Partition, Reads>,
    pub(super) turns: BTreeMap<(Partition, KeyId), Turn>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Round,
    /// A round would let no record continue.
    Wait,
    Done,
}

/// The offset from which each task reads only what the partitioner puts there.
type Open = BTreeMap<Partition, Offset>;

impl Plan {
    /// Whether the tasks read only up to limits after this round.
    pub fn has_limits(&self) -> bool {
        let mut reads = self.reads.values();
        reads.any(|reads| matches!(reads, Reads::Until(_)))
    }

    pub(super) fn reads(&self, task: Partition) -> Reads {
        let reads = self.reads.get(&task).copied();
        reads.unwrap_or(Reads::Until(Offset(0)))
    }

    pub(super) fn turn(&self, task: Partition, key: KeyId) -> Option<Turn> {
        self.turns.get(&(task, key)).copied()
    }

    /// Whether a record that is deferred for its turn would continue, or a version gap could time out.
    fn frees_records(&self, snapshot: &StateSnapshot, policy: &Policy) -> bool {
        let deferred = snapshot.deferred_keys(&policy.source);
        let deferring = BTreeSet::from_iter(deferred.iter().map(|(_, task)| *task));
        let held = snapshot.waiting.iter().map(|((.., on), key)| (*on, *key));
        let held = BTreeSet::from_iter(held);
        snapshot.turns().any(|(task, key, turn)| {
            let may_wait = match policy.order.key {
                OrderKey::Record => deferred.contains(&(key.digest(), task)),
                OrderKey::Partition | OrderKey::Value(_) => deferring.contains(&task),
            };
            let next = self
                .turn(task, key)
                .map_or(Access::Kept, |next| next.access);
            let has_gap = policy.order.mode.is_contiguous() && held.contains(&(task, key));
            (may_wait || has_gap && next == Access::Kept)
                && ![Access::Kept, next].contains(&turn.access)
                && next != Access::Awaited
        })
    }
}

impl Planner {
    pub const fn new(options: PlannerOptions) -> Self {
        Self {
            options,
            limited_since: None,
            stranded_at: None,
            ends: BTreeMap::new(),
            clean: BTreeSet::new(),
        }
    }

    /// `tasks` is the number of tasks that have started.
    pub fn survey<L: Logs>(
        &mut self,
        policy: &Policy,
        snapshot: &StateSnapshot,
        logs: &L,
        tasks: u32,
        now: Monotonic,
    ) -> Result<Survey, L::Error> {
        let source = logs.source();
        let count = u32::try_from(source.len()).ok().and_then(NonZeroU32::new);
        let count = count.unwrap_or(NonZeroU32::MIN);
        let before = NonZeroU32::new(tasks).unwrap_or(count);
        let fitting = inference::fitting(logs, &policy.order.key, [before, count])?;
        let layout = match self.choose(&fitting, policy, snapshot, count) {
            Ok(partitioner) => Layout::new(partitioner, count),
            Err(refusal) => return Ok(Survey::Refused(refusal)),
        };
        let stored = stored_reads(snapshot, policy, layout, source);
        let open = stored.as_ref().and_then(open_from);
        // The records that a custom partitioner writes from then on are in their final tasks.
        let is_closed_set = open.is_some() && layout.partitioner == Partitioner::Custom;

        let mut scan = Scan::new(logs, snapshot, policy, layout, stored.as_ref());
        if policy.order.key != OrderKey::Partition {
            scan.add_stranded(&self.ranges(layout, source, open.as_ref()), before)?;
            if !is_closed_set {
                scan.add_finished()?;
            }
            scan.add_placed()?;
            scan.add_retries()?;
            add_waiting(&mut scan.keys, snapshot, policy, layout);
        }
        if is_closed_set {
            let with_turns = BTreeSet::from_iter(snapshot.turns().map(|(_, key, _)| key));
            scan.keys.retain(|key, _| with_turns.contains(key));
        }

        let is_cut = scan.found.values().any(|found| found.cut.is_some());
        let last_stranded = |task| scan.found.get(&task)?.last_stranded;
        let has_settled = self.has_settled(layout, source, open.as_ref(), last_stranded, now);
        let open = open.filter(|open| !has_arrived(layout, open, last_stranded));
        let has_limits = !has_settled || is_cut && open.is_none();
        let read = |(task, partition): (Partition, &SourcePartition)| {
            let cut = scan.found.get(&task).and_then(|found| found.cut);
            let from = open.as_ref().and_then(|open| open.get(&task));
            let reads = if has_limits {
                Reads::Until(cut.map_or(partition.limit, |cut| cut.min(partition.limit)))
            } else {
                Reads::PlacedFrom(from.copied().unwrap_or(partition.end))
            };
            (task, reads)
        };
        let mut plan = Plan {
            step: Step::Round,
            homes: Homes::new(layout),
            waiting_keys: 0,
            reads: layout.all().zip(source).map(read).collect(),
            turns: BTreeMap::new(),
        };
        let first_unread = |task| scan.found.get(&task)?.first_unread;
        let has_reached_limit = |(task, stored): (&Partition, &Reads)| match (
            *stored,
            first_unread(*task),
            plan.reads(*task),
        ) {
            (Reads::Until(until), Some(first), Reads::Until(next)) => {
                (until..next).contains(&first)
            }
            (Reads::Until(_), _, next) => !matches!(next, Reads::Until(_)),
            (Reads::PlacedFrom(_) | Reads::All, _, next) => next != *stored,
        };
        let changes_reads = stored
            .as_ref()
            .is_none_or(|stored| stored.iter().any(has_reached_limit));

        let deferred = is_closed_set.then(|| snapshot.deferred_keys(&policy.source));
        assign_turns(&mut plan, scan, deferred.as_ref());
        let is_finished = !has_limits && plan.turns.is_empty();
        let has_stored_turns = snapshot.turns().next().is_some();
        let is_due = changes_reads
            || !snapshot.stages.is_empty()
            || is_finished && has_stored_turns
            || plan.frees_records(snapshot, policy);
        plan.step = match (is_due, is_finished) {
            (true, _) => Step::Round,
            (false, true) => Step::Done,
            (false, false) => Step::Wait,
        };
        Ok(Survey::Plan(plan))
    }

    fn choose(
        &self,
        fitting: &[Partitioner],
        policy: &Policy,
        snapshot: &StateSnapshot,
        count: NonZeroU32,
    ) -> Result<Partitioner, Refusal> {
        let order = &policy.order;
        let stored = snapshot.placement_of(Partition(0));
        let stays_custom = stored.is_some_and(|placed| {
            placed.partitioner == Partitioner::Custom && placed.partitions == count
        });
        let stored = stored.map(|placed| placed.partitioner);
        let fits = stored
            .filter(|stored| fitting.contains(stored))
            .or(fitting.first().copied());
        // The tasks of an interrupted move stay closed until a round finishes it.
        let begun = snapshot.unfinished().map(|(partitioner, _)| partitioner);
        let was_custom = [stored, begun].contains(&Some(Partitioner::Custom));
        let chosen = match (self.options.partitioner, fits) {
            _ if order.key == OrderKey::Partition => return Ok(Partitioner::Java),
            (Some(named), _) if named == Partitioner::Custom || fitting.contains(&named) => named,
            (Some(_), _) if !self.options.accept_misplaced => return Err(Refusal::Misfit { fits }),
            (None, Some(_)) if stays_custom => Partitioner::Custom,
            (_, Some(fits)) => fits,
            (_, None)
                if order.versions().is_empty() || was_custom || self.options.accept_misplaced =>
            {
                Partitioner::Custom
            }
            (_, None) => return Err(Refusal::Versions),
        };
        let mut waiting = snapshot.waiting.keys();
        if chosen == Partitioner::Custom
            && order.key != OrderKey::Record
            && waiting.any(|(_, kind, _)| *kind == StateEntryKind::Stop)
        {
            return Err(Refusal::Stops);
        }
        Ok(chosen)
    }

    /// Where stranded records can be.
    fn ranges(
        &self,
        layout: Layout,
        source: &[SourcePartition],
        open: Option<&Open>,
    ) -> Vec<Range<Offset>> {
        let range = |(task, partition): (Partition, &SourcePartition)| match open
            .and_then(|open| open.get(&task))
        {
            Some(from) if layout.partitioner == Partitioner::Custom => partition.first..*from,
            Some(_) if self.clean.contains(&task) => partition.next..partition.end,
            Some(_) | None => partition.first..partition.end,
        };
        layout.all().zip(source).map(range).collect()
    }

    /// Notes the stranded records that have arrived, and returns whether all producers have switched.
    fn has_settled(
        &mut self,
        layout: Layout,
        source: &[SourcePartition],
        open: Option<&Open>,
        last_stranded: impl Fn(Partition) -> Option<Offset>,
        now: Monotonic,
    ) -> bool {
        let has_arrived = has_arrived(layout, open.unwrap_or(&self.ends), &last_stranded);
        if self.ends.len() != source.len() {
            // The source has grown again, and the producers must learn that count too.
            self.limited_since = None;
        }
        self.ends = layout
            .all()
            .zip(source.iter().map(|partition| partition.end))
            .collect();
        self.clean.clear();
        if open.is_some() && !has_arrived {
            self.clean
                .extend(layout.all().filter(|task| last_stranded(*task).is_none()));
            self.limited_since = None;
            return true;
        }
        let since = *self.limited_since.get_or_insert(now);
        if has_arrived {
            self.stranded_at = Some(now);
        }
        let PlannerOptions {
            settle,
            metadata_age,
            ..
        } = self.options;
        if layout.partitioner == Partitioner::Custom {
            return now.since(since) >= metadata_age.saturating_add(settle);
        }
        now.since(self.stranded_at.map_or(since, |at| at.max(since))) >= settle
    }
}

/// Whether a stranded record has arrived since the partitions had these ends.
fn has_arrived(
    layout: Layout,
    ends: &BTreeMap<Partition, Offset>,
    last_stranded: impl Fn(Partition) -> Option<Offset>,
) -> bool {
    layout
        .all()
        .any(|task| last_stranded(task).is_some_and(|last| Some(&last) >= ends.get(&task)))
}

/// What each task may read now. `None` unless the last round holds for this layout and these offsets.
fn stored_reads(
    snapshot: &StateSnapshot,
    policy: &Policy,
    layout: Layout,
    source: &[SourcePartition],
) -> Option<BTreeMap<Partition, Reads>> {
    let reads = |(task, partition): (Partition, &SourcePartition)| {
        let placed = snapshot.placement_of(task)?;
        let holds = (placed.partitioner, placed.partitions)
            == (layout.partitioner, layout.partitions)
            && placed.has_cases
            && !partition.has_other_offsets(task, snapshot, &policy.source);
        holds.then_some((task, placed.reads))
    };
    layout.all().zip(source).map(reads).collect()
}

/// `None` if a task has a limit.
fn open_from(reads: &BTreeMap<Partition, Reads>) -> Option<Open> {
    let from = |(task, reads): (&Partition, &Reads)| match reads {
        Reads::PlacedFrom(from) => Some((*task, *from)),
        Reads::Until(_) | Reads::All => None,
    };
    reads.iter().map(from).collect()
}

/// Adds the keys with held records or a stop. Those move with the key, unless its next task is unknown,
/// or has such records too.
fn add_waiting(
    keys: &mut BTreeMap<KeyId, KeyWork>,
    snapshot: &StateSnapshot,
    policy: &Policy,
    layout: Layout,
) {
    let mut previous = None;
    for ((order_key, _, on), key) in &snapshot.waiting {
        let other = previous.filter(|(of, task)| of == order_key && task != on);
        previous = Some((*order_key, *on));
        if let Some((_, other)) = other
            && !policy.order.mode.is_contiguous()
        {
            keys.entry(*key).or_default().add_retry(other.min(*on));
        }
        if layout.partitioner == Partitioner::Custom {
            keys.entry(*key).or_default().waits_in = Some(*on);
        }
    }
}

/// `deferred` has the deferred records whose tasks are the final ones of their keys.
fn assign_turns<L: Logs>(
    plan: &mut Plan,
    scan: Scan<'_, L>,
    deferred: Option<&BTreeSet<(KeyDigest, Partition)>>,
) {
    let layout = plan.homes.layout();
    let has_limits = plan.has_limits();
    let mut kept = BTreeMap::new();
    for (key, mut work) in scan.keys {
        let next_task = deferred.and_then(|deferred| {
            let tasks = (key.digest(), Partition(0))..=(key.digest(), Partition(i32::MAX));
            let mut tasks = deferred.range(tasks).map(|(_, task)| *task);
            tasks.find(|task| Some(*task) != work.waits_in)
        });
        if let Some(task) = next_task
            && !work.is_unfinished()
        {
            kept.insert(key, task);
            continue;
        }
        let destination = work.destination;
        let end_of = |task| plan.reads(task).seen_before();
        if !has_limits {
            work.forget_records_from(end_of);
        }
        let Some((holder, mut turns)) = work.take_turns(scan.precedence, end_of) else {
            continue;
        };
        kept.insert(key, holder);
        // Within their limits, only the tasks in which the scan has found the key can read it.
        let may_get_key = |task: &Partition| destination.map_or(!has_limits, |to| to == *task);
        for task in layout.all().filter(may_get_key) {
            turns.entry(task).or_insert(Turn::AWAITED);
        }
        let is_shared = turns.len() > 1;
        plan.waiting_keys += usize::from(is_shared);
        if is_shared || turns.values().any(|turn| turn.overtaken_before > Offset(0)) {
            plan.turns
                .extend(turns.into_iter().map(|(task, turn)| ((task, key), turn)));
        }
    }
    plan.homes = Homes::new(layout).with_kept(kept);
}

#[cfg(test)]
mod tests;
