//! Finds out which keys can move now, what they wait for, and what forbids their move.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use bytes::Bytes;

use super::backlog::{self, SourceScanner, list_counts, list_keys};
use super::tasks::Tasks;
use super::{RepartitionError, RepartitionReport, RepartitionRequest, tenants};
use redrive_core::config::policy::{OrderKey, Policy};
use redrive_core::config::sources::Placement;
use redrive_core::operator::control::{self, Command};
use redrive_core::record::Record;
use redrive_core::record::headers::input::Copied;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_core::state::repartition::{
    Backlog, Layout, Move, NextStep, Placed, Reads, StateSnapshot,
};
use redrive_core::text::count::{agreeing, counted};
use redrive_core::worker::copier;
use redrive_kafka::admin::plan::{TopicAction, TopicPlan};
use redrive_kafka::client::config::Isolation;
use redrive_kafka::operator::group_info::retry_request;
use redrive_kafka::reader::range_reader::RangeReader;
use redrive_topology::model::{Kafka, Pipeline};

pub(super) struct Surveyor<'a> {
    request: &'a RepartitionRequest,
    pipeline: &'a Pipeline,
    layout: Layout,
    /// The lanes whose topics exist, by name.
    lanes: Vec<(String, TopicName)>,
    logs: RangeReader,
    scanner: SourceScanner<'a>,
}

/// The pipeline at one moment.
pub(super) struct Survey {
    pub(super) layout: Layout,
    pub(super) step: NextStep,
    /// Whether an earlier run has left nothing to do.
    pub(super) is_done: bool,
    pub(super) report: RepartitionReport,
    homes: BTreeMap<Bytes, Partition>,
    reads: BTreeMap<Partition, Reads>,
    /// Whether something keeps all keys from moving.
    is_held_up: bool,
}

impl Survey {
    pub(super) fn may_move(&self) -> bool {
        self.report.refusals.is_empty() && !self.is_held_up && self.step != NextStep::Wait
    }

    pub(super) fn moves<'a>(
        &self,
        state: &'a StateSnapshot,
        policy: &Policy,
    ) -> impl Iterator<Item = Move<'a>> + use<'a> {
        let placement = policy.sources.as_ref().map(|sources| sources.placement);
        state.plan_moves(&policy.order, self.layout, placement, self.homes.clone())
    }

    /// What a task may read after the moves.
    pub(super) fn reads(&self, task: Partition) -> Reads {
        self.reads.get(&task).copied().unwrap_or(Reads::All)
    }

    fn hold_up(&mut self, wait: Option<String>) {
        self.is_held_up |= wait.is_some();
        self.report.waits.extend(wait);
    }
}

impl<'a> Surveyor<'a> {
    pub(super) fn open(
        kafka: &Kafka,
        pipeline: &'a Pipeline,
        request: &'a RepartitionRequest,
        plan: &TopicPlan,
        layout: Layout,
    ) -> Result<Self, RepartitionError> {
        let existing = plan.steps().iter();
        let existing = existing.filter(|step| !matches!(step.change, TopicAction::Create(_)));
        let lanes = existing.filter_map(|step| {
            let lane = step.lane(&pipeline.source)?;
            Some((lane.to_owned(), TopicName::new(&step.topic)))
        });
        Ok(Self {
            request,
            pipeline,
            layout,
            lanes: lanes.collect(),
            logs: RangeReader::open(kafka, pipeline, Isolation::Committed)?,
            scanner: SourceScanner::new(request),
        })
    }

    pub(super) fn survey(&mut self, tasks: &Tasks<'_>) -> Result<Survey, RepartitionError> {
        let state = tasks.state();
        let policy = &self.pipeline.policy;
        let mut survey = Survey {
            layout: self.layout,
            step: NextStep::Finish,
            is_done: false,
            report: RepartitionReport {
                partitions: self.layout.partitions.get(),
                source_partitions: self.layout.source.get(),
                ..RepartitionReport::default()
            },
            homes: BTreeMap::new(),
            reads: BTreeMap::new(),
            is_held_up: false,
        };
        if policy.sources.is_some() {
            self.add_copies(&mut survey, tasks)?;
        } else if policy.order.key != OrderKey::Partition {
            self.add_backlog(&mut survey, tasks)?;
        }
        survey.hold_up(tenants::wait(state, self.pipeline));
        self.add_moves(&mut survey, state);
        let is_placed = |task| {
            let limit = state.placement_of(task).and_then(Placed::until);
            state.placed.contains(&task) && limit.is_none()
        };
        survey.is_done = survey.step == NextStep::Finish
            && survey.report.moved == 0
            && !tasks.is_any_closed()
            && self.layout.all().all(is_placed);
        if let Some((by, to)) = state.unfinished() {
            // The checks passed when the interrupted run began, and no task has run since.
            let name = format!("{by:?}").to_lowercase();
            let is_other = (by, to) != (self.layout.partitioner, self.layout.partitions);
            survey.report.refusals = Vec::from_iter(is_other.then(|| format!(
                "repartitioning to {to} partitions did not finish\nhint: finish it with `--partitioner {name}`"
            )));
            survey.is_held_up = false;
            if survey.step == NextStep::Wait {
                survey.step = NextStep::Round;
            }
        } else {
            self.add_refusals(&mut survey, tasks);
        }
        let refusals = &mut survey.report.refusals;
        refusals.extend(state.unreadable.first().map(|(on, key)| format!(
            "the entry {} of task `{on}` cannot be read\nhint: a newer redrive may have written it: run that version",
            list_keys(&[key], policy)
        )));
        Ok(survey)
    }

    /// Adds the unfinished records of a pipeline with one `source`.
    fn add_backlog(
        &mut self,
        survey: &mut Survey,
        tasks: &Tasks<'_>,
    ) -> Result<(), RepartitionError> {
        let state = tasks.state();
        let source = &self.pipeline.source;
        let accepts = self.request.accept_misplaced;
        let all = Vec::from_iter((0..self.layout.source.get().cast_signed()).map(Partition));
        let progress = retry_request(|| self.logs.progress("source", source, &all))?;
        let first = |task| {
            let noted = || Some(state.positions.get(&(source.clone(), task))?.offset);
            let committed = progress
                .get(&task)
                .map(|progress| progress.first_uncommitted());
            committed.or_else(noted)
        };
        let before = NonZeroU32::new(tasks.started()).unwrap_or(self.layout.source);
        let mut backlog = if accepts && !tasks.has_workers() {
            Backlog::new(self.layout, before, BTreeMap::new())
        } else {
            let is_finished = |task, offset| {
                progress
                    .get(&task)
                    .is_some_and(|progress| progress.is_committed(offset))
            };
            let counts = (self.layout, before);
            let scanned = self.scanner.scan(
                &self.logs,
                (source, &self.pipeline.policy.order.key),
                counts,
                first,
                is_finished,
            )?;
            if !accepts {
                survey.report.refusals = scanned.refusals(source, &self.pipeline.policy);
            }
            scanned.backlog
        };
        // Closed tasks must not wait, and a record that arrives now is not lost either.
        if tasks.has_workers() && !tasks.is_any_closed() {
            survey.hold_up(self.scanner.producers_wait(source));
        }
        survey.report.waits.extend(
            list_counts(source, backlog.stranded())
                .map(|counts| format!("keys that would move still have unread records: {counts}")),
        );
        self.add_waiting(survey, tasks, &mut backlog)?;
        survey.step = backlog.next_step(|task| state.placement_of(task)?.until());
        survey.homes = backlog.homes();
        let limits = backlog.limits();
        let reads = |task| match survey.step {
            NextStep::Finish if accepts => Reads::All,
            NextStep::Finish => Reads::PlacedFrom(first(task).unwrap_or(Offset(0))),
            NextStep::Round | NextStep::Wait => {
                Reads::Until(limits.get(&task).copied().unwrap_or(Offset(0)))
            }
        };
        survey.reads = self.layout.all().map(|task| (task, reads(task))).collect();
        Ok(())
    }

    /// Adds the retries, the replays and the requests.
    fn add_waiting(
        &self,
        survey: &mut Survey,
        tasks: &Tasks<'_>,
        backlog: &mut Backlog,
    ) -> Result<(), RepartitionError> {
        let policy = &self.pipeline.policy;
        for (lane, topic) in self
            .lanes
            .iter()
            .filter(|(_, topic)| *topic != policy.source)
        {
            let mut counts: BTreeMap<Partition, u64> = BTreeMap::new();
            let mut holds_up = false;
            backlog::each_waiting(&self.logs, lane, topic, |task, record| {
                let key = policy.order.key.placed_by(record.key.as_deref());
                let is_in_the_way = match key {
                    _ if *topic == policy.control => is_pending_request(tasks, task, &record),
                    Some(key) => {
                        backlog.add_waiting(task, key);
                        self.layout.strands(key, task)
                    }
                    // Its order key may belong to any record key.
                    None => policy.order.key != OrderKey::Record,
                };
                if is_in_the_way {
                    *counts.entry(task).or_default() += 1;
                    holds_up |= key.is_none() || *topic == policy.control;
                }
            })?;
            survey.is_held_up |= holds_up;
            let waits = list_counts(topic, counts).map(|counts| format!("records wait: {counts}"));
            survey.report.waits.extend(waits);
        }
        Ok(())
    }

    /// Adds the unfinished records of a pipeline with `sources` that would be in the wrong task.
    fn add_copies(&self, survey: &mut Survey, tasks: &Tasks<'_>) -> Result<(), RepartitionError> {
        let policy = &self.pipeline.policy;
        let placement = policy.sources.as_ref().map(|sources| sources.placement);
        let stays = |task, record: &Record| {
            let place = |copy: Copied| {
                let key = record.key.as_deref();
                copier::place(Placement::Key, &copy.origin, key, self.layout.partitions)
            };
            // Placement by source partition also depends on how the source has grown.
            placement == Some(Placement::Key)
                && Copied::read(&record.headers).ok().map(place) == Some(task)
        };
        for (lane, topic) in &self.lanes {
            let mut counts: BTreeMap<Partition, u64> = BTreeMap::new();
            backlog::each_waiting(&self.logs, lane, topic, |task, record| {
                let is_in_the_way = if *topic == policy.control {
                    is_pending_request(tasks, task, &record)
                } else {
                    !stays(task, &record)
                };
                if is_in_the_way {
                    *counts.entry(task).or_default() += 1;
                }
            })?;
            survey.hold_up(list_counts(topic, counts).map(|counts| {
                if *topic == policy.source {
                    format!("the input topic is not drained: {counts}; pause the producers, so that the copier adds none")
                } else {
                    format!("records wait: {counts}")
                }
            }));
        }
        Ok(())
    }

    fn add_moves(&self, survey: &mut Survey, state: &StateSnapshot) {
        let policy = &self.pipeline.policy;
        let mut conflicts = Vec::new();
        let mut unexplained = 0;
        let moves = survey.moves(state, policy);
        let report = &mut survey.report;
        for of_key in moves {
            report.keys += 1;
            report.moved += usize::from(!of_key.puts.is_empty());
            report.held += of_key.held;
            report.merged += usize::from(of_key.is_merged);
            report.copied += usize::from(of_key.is_copied);
            unexplained += usize::from(of_key.is_unexplained);
            if of_key.is_in_conflict {
                conflicts.push(of_key.key);
            }
        }
        if !conflicts.is_empty() {
            let count = counted(conflicts.len(), "key");
            let keys = list_keys(&conflicts, policy);
            report.refusals.push(if policy.order.is_strict() {
                format!(
                    "cannot move {count} with a stop, or with held records in two tasks: {keys}\n\
                     hint: run the workers, and replay or close the case of each stopped key first: `redrive versions ls --held`"
                )
            } else {
                format!(
                    "cannot merge the held records of {count} with state in two tasks: {keys}\n\
                     hint: run the workers until those are released or their gaps time out: `redrive versions ls --held`"
                )
            });
        }
        if unexplained > 0 && !self.request.accept_misplaced {
            report.refusals.push(if policy.sources.is_some() {
                format!(
                    "{} by source partition, which the state does not record\n\
                     hint: restore `topics.partitions`, or drain the pipeline and recreate its state topic",
                    agreeing(unexplained, "key is placed", "keys are placed")
                )
            } else {
                format!(
                    "{} that this partitioner would not have chosen\n\
                     hint: pass the partitioner that the producers use; if this is correct, pass `--accept-misplaced`",
                    agreeing(unexplained, "key is on a partition", "keys are on partitions")
                )
            });
        }
    }

    fn add_refusals(&self, survey: &mut Survey, tasks: &Tasks<'_>) {
        let Layout {
            partitions, source, ..
        } = self.layout;
        let refusals = &mut survey.report.refusals;
        let least = tasks.started().clamp(1, source.get());
        if partitions > source || partitions.get() < least {
            refusals.push(format!(
            "cannot repartition to {partitions} partitions\nhint: `--partitions` must be from {least} to {source}"
        ));
        }
        if !tasks.has_workers() {
            let refusal = |wait: String| {
                if wait.contains("\nhint: ") {
                    return wait;
                }
                format!("{wait}\nhint: start the workers, and run this command again")
            };
            refusals.extend(survey.report.waits.drain(..).map(refusal));
        } else if self.pipeline.policy.sources.is_some() {
            refusals.push(format!(
                "group `{}` has members\nhint: stop all workers; a killed or static one remains a member until its session times out",
                self.pipeline.group
            ));
        }
    }
}

/// Whether a request may concern a key that moves. A task that has never started responds after the
/// move, and the offset of one that has closed itself can lag behind its state.
fn is_pending_request(tasks: &Tasks<'_>, task: Partition, request: &Record) -> bool {
    let is_answered =
        tasks.state().has_closed_itself(task) && control::read(request).1 == Ok(Command::CloseTask);
    task.0.unsigned_abs() < tasks.started() && !is_answered
}
