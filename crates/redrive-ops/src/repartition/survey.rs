//! Finds out which keys move when a pipeline with `sources` gets more tasks, and what forbids that.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use super::lists::{list_counts, list_keys};
use super::tasks::Tasks;
use super::{RepartitionError, RepartitionReport, logs, tenants};
use redrive_core::config::sources::Placement;
use redrive_core::operator::control::{self, Command};
use redrive_core::record::Record;
use redrive_core::record::headers::input::Copied;
use redrive_core::record::position::{Partition, TopicName};
use redrive_core::state::repartition::Homes;
use redrive_core::text::count::{agreeing, counted};
use redrive_core::worker::copier;
use redrive_kafka::admin::plan::{TopicAction, TopicPlan};
use redrive_kafka::client::config::Isolation;
use redrive_kafka::reader::range_reader::RangeReader;
use redrive_topology::model::{Kafka, Pipeline};

pub(super) struct Surveyor<'a> {
    pipeline: &'a Pipeline,
    placement: Option<Placement>,
    /// The lanes whose topics exist, by name.
    lanes: Vec<(String, TopicName)>,
    reader: RangeReader,
}

impl<'a> Surveyor<'a> {
    pub(super) fn open(
        kafka: &Kafka,
        pipeline: &'a Pipeline,
        plan: &TopicPlan,
    ) -> Result<Self, RepartitionError> {
        let existing = plan.steps().iter();
        let existing = existing.filter(|step| !matches!(step.change, TopicAction::Create(_)));
        let lanes = existing.filter_map(|step| {
            let lane = step.lane(&pipeline.source)?;
            Some((lane.to_owned(), TopicName::new(&step.topic)))
        });
        let sources = pipeline.policy.sources.as_ref();
        Ok(Self {
            pipeline,
            placement: sources.map(|sources| sources.placement),
            lanes: lanes.collect(),
            reader: RangeReader::open(kafka, pipeline, Isolation::Committed)?,
        })
    }

    pub(super) fn survey(
        &self,
        tasks: &Tasks<'_>,
        homes: &Homes,
    ) -> Result<RepartitionReport, RepartitionError> {
        let state = tasks.state();
        let count = homes.layout().partitions;
        let mut report = self.moves(tasks, homes)?;
        let refusals = &mut report.refusals;
        if let Some((_, to)) = state.unfinished() {
            // The checks passed when the interrupted run began, and no task has run since.
            *refusals = Vec::from_iter((to != count).then(|| {
                format!(
                    "adding tasks did not finish\nhint: finish it with `topics.partitions = {to}`"
                )
            }));
        } else if tasks.has_workers() {
            refusals.push(format!(
                "group `{}` has members\nhint: stop all workers; a killed or static one remains a member until its session times out",
                self.pipeline.group
            ));
        } else {
            refusals.extend(self.misplaced_records(tasks, count)?);
            refusals.extend(tenants::wait(state, self.pipeline));
        }
        refusals.extend(state.unreadable.first().map(|(on, key)| format!(
            "an entry of task `{on}` cannot be read\nhint: a newer redrive may have written it: run that version{}",
            list_keys(&[key], &self.pipeline.policy)
        )));
        Ok(report)
    }

    /// A refusal for each lane with unfinished records that would be in the wrong task.
    fn misplaced_records(
        &self,
        tasks: &Tasks<'_>,
        count: NonZeroU32,
    ) -> Result<Vec<String>, RepartitionError> {
        let policy = &self.pipeline.policy;
        let stays = |task, record: &Record| {
            let key = record.key.as_deref();
            let place = |copy: Copied| copier::place(Placement::Key, &copy.origin, key, count);
            // Placement by source partition also depends on how the source has grown.
            self.placement == Some(Placement::Key)
                && Copied::read(&record.headers).ok().map(place) == Some(task)
        };
        let mut refusals = Vec::new();
        for (lane, topic) in &self.lanes {
            let mut counts: BTreeMap<Partition, u64> = BTreeMap::new();
            logs::each_waiting(&self.reader, lane, topic, |task, record| {
                let is_in_the_way = if *topic == policy.control {
                    is_pending_request(tasks, task, &record)
                } else {
                    !stays(task, &record)
                };
                if is_in_the_way {
                    *counts.entry(task).or_default() += 1;
                }
            })?;
            refusals.extend(list_counts(topic, counts).map(|counts| {
                let cause = if *topic == policy.source {
                    format!("the input topic is not drained: {counts}; pause the producers, so that the copier adds none")
                } else {
                    format!("records wait: {counts}")
                };
                format!("{cause}\nhint: start the workers, and run this command again")
            }));
        }
        Ok(refusals)
    }

    fn moves(
        &self,
        tasks: &Tasks<'_>,
        homes: &Homes,
    ) -> Result<RepartitionReport, RepartitionError> {
        let policy = &self.pipeline.policy;
        let partitions = homes.layout().partitions.get();
        let mut report = RepartitionReport {
            partitions,
            source_partitions: partitions,
            ..RepartitionReport::default()
        };
        let mut conflicts = Vec::new();
        let mut unexplained = 0;
        tasks.each_slice(|state| {
            for of_key in state.plan_moves(&policy.order, homes, self.placement, &|_| None) {
                report.count(&of_key);
                unexplained += usize::from(of_key.is_unexplained);
                if of_key.is_in_conflict {
                    conflicts.push(of_key.key.to_vec());
                }
            }
            Ok(())
        })?;
        if !conflicts.is_empty() {
            report.refusals.push(format!(
                "cannot merge the held records of {} with state in two tasks\n\
                 hint: run the workers until `redrive versions ls --held` no longer lists those keys{}",
                counted(conflicts.len(), "key"),
                list_keys(&conflicts, policy)
            ));
        }
        if unexplained > 0 {
            report.refusals.push(format!(
                "{} by source partition, which the state does not record\n\
                 hint: restore `topics.partitions`, or drain the pipeline and recreate its state topic",
                agreeing(unexplained, "key is placed", "keys are placed")
            ));
        }
        Ok(report)
    }
}

/// Whether a request may concern a key that moves. A task that has never started responds after the
/// move, and the offset of one that has closed itself can lag behind its state.
fn is_pending_request(tasks: &Tasks<'_>, task: Partition, request: &Record) -> bool {
    let is_answered =
        tasks.state().has_closed_itself(task) && control::read(request).1 == Ok(Command::CloseTask);
    task.0.unsigned_abs() < tasks.started() && !is_answered
}
