//! Repartitions per-key state after the source has gained partitions.
//!
//! 1. Check the preconditions. A refusal here writes nothing.
//! 2. Add partitions to redrive's own topics and close all tasks, so that a worker that joins
//!    later starts none.
//! 3. Check again, since a worker may have joined earlier. A refusal reopens the tasks.
//! 4. Record the partitioner, move each key atomically, and reopen all tasks in the last
//!    transaction.
//!
//! With `sources`, the partitions are added only in step 4. The copier places records by the input
//! topic's partition count, so it must not run between that change and the move.

use std::collections::BTreeMap;
use std::num::{NonZeroU32, TryFromIntError};

use bytes::Bytes;
use serde::Serialize;

use redrive_core::config::policy::OrderKey;
use redrive_core::config::sources::Placement;
use redrive_core::record::headers::input::Copied;
use redrive_core::record::position::{Partition, TopicName};
use redrive_core::redact::{Redaction, Redactor};
use redrive_core::state::repartition::{
    KEYS_MOVED, KEYS_MOVED_KEY, Layout, Move, Partitioner, Put, STAGE_KEY, Stage, StateSnapshot,
    bases_above_all_tasks, return_copies,
};
use redrive_core::text::count::{agreeing, counted};
use redrive_core::time::Timestamp;
use redrive_core::worker::copier;
use redrive_kafka::admin::group_info::{GroupInfo, retry_request};
use redrive_kafka::admin::offsets::Isolation;
use redrive_kafka::admin::plan::{PlanVerdict, TopicAction, TopicPlan};
use redrive_kafka::admin::repartition::RepartitionWriter;
use redrive_kafka::admin::{self, AdminError};
use redrive_kafka::operator::control_client::OpsError;
use redrive_kafka::operator::producer::OpsProducer;
use redrive_kafka::operator::range_reader::RangeReader;
use redrive_kafka::operator::state_log::StateLog;
use redrive_topology::model::{Kafka, Pipeline, Topology};

mod tenants;

/// Record and byte counts at which a transaction commits after the current key. They keep it well
/// within the transaction timeout.
const TRANSACTION_LIMITS: (usize, usize) = (5_000, 4 << 20);

/// What the operator asks for.
#[derive(Clone, Copy, Debug)]
pub struct RepartitionRequest {
    /// The partitioner of the source topic's producers.
    pub partitioner: Partitioner,
    /// The target partition count. The default is that of the source.
    pub partitions: Option<NonZeroU32>,
    /// Continue even if keys or unread source records are not where the partitioner puts them.
    pub accept_misplaced: bool,
    /// Write nothing.
    pub dry_run: bool,
    /// The time of the request.
    pub now: Timestamp,
}

/// The keys that move, or the reasons why none may.
#[derive(Debug, Default, Serialize)]
pub struct RepartitionReport {
    /// The target partition count.
    pub partitions: u32,
    pub source_partitions: u32,
    /// All keys that have state.
    pub keys: usize,
    /// The keys whose state is rewritten.
    pub moved: usize,
    /// The held records that move.
    pub held: usize,
    /// The keys whose state is merged from several tasks.
    pub merged: usize,
    /// The keys that are copied to all tasks because they have no record key.
    pub copied: usize,
    pub refusals: Vec<String>,
}

/// How a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum RepartitionOutcome {
    /// No state moved. The report has the reasons.
    Refused,
    /// A dry run found changes to make.
    WouldChange,
    /// The state has the target partition count, which is below that of the source.
    SourceHasMorePartitions,
    /// redrive's own topics and the state match the source.
    Done,
}

/// Why repartitioning failed.
#[derive(Debug, thiserror::Error)]
pub enum RepartitionError {
    /// The topic plan is refused, or the source is missing. Nothing was written.
    #[error("topics do not match the topology\nhint: `redrive topics plan` shows which")]
    TopicsDiffer,
    /// The source has more partitions than Kafka can number.
    #[error(transparent)]
    PartitionCount(#[from] TryFromIntError),
    /// Kafka could not be read or written.
    #[error(transparent)]
    Kafka(#[from] OpsError),
    /// The tasks may be closed. The same request continues the run.
    #[error("repartitioning did not finish; run the same command again")]
    Unfinished(#[source] Box<Self>),
}

impl RepartitionError {
    /// The Kafka error that caused the failure, if any.
    pub fn kafka_error(&self) -> Option<&OpsError> {
        match self {
            Self::Kafka(error) => Some(error),
            Self::Unfinished(cause) => cause.kafka_error(),
            Self::TopicsDiffer | Self::PartitionCount(_) => None,
        }
    }
}

impl From<AdminError> for RepartitionError {
    fn from(error: AdminError) -> Self {
        Self::Kafka(error.into())
    }
}

struct Repartitioning<'a> {
    request: &'a RepartitionRequest,
    kafka: &'a Kafka,
    pipeline: &'a Pipeline,
    /// Has only this pipeline.
    topology: &'a Topology,
    plan: TopicPlan,
    group: GroupInfo<'a>,
    layout: Layout,
    /// The number of tasks before an input topic grows.
    tasks: NonZeroU32,
}

/// Repartitions the state of a pipeline that has per-key state or `sources`, or finishes an
/// interrupted run.
pub fn run(
    topology: &Topology,
    pipeline: &Pipeline,
    request: &RepartitionRequest,
) -> Result<(RepartitionOutcome, RepartitionReport), RepartitionError> {
    let kafka = &topology.kafka;
    let mut topology = topology.clone();
    topology.pipelines = vec![pipeline.clone()];
    let plan = admin::plan(&topology)?.released();
    let counts = partition_counts(&plan, &pipeline.source)
        .filter(|_| plan.verdict() != PlanVerdict::Refused);
    let (tasks, source) = counts.ok_or(RepartitionError::TopicsDiffer)?;
    let snapshot = snapshot(kafka, pipeline)?;
    let partitions = snapshot
        .unfinished()
        .map(|(_, to)| to)
        .or(request.partitions)
        .unwrap_or(source);
    let layout = Layout {
        partitioner: request.partitioner,
        partitions,
        source,
    };
    let repartitioning = Repartitioning {
        request,
        kafka,
        pipeline,
        topology: &topology,
        plan,
        group: GroupInfo::open(kafka, pipeline)?,
        layout,
        tasks,
    };
    let mut report = repartitioning.check(&snapshot)?;
    let is_closed = !snapshot.stages.is_empty();
    let is_done =
        !is_closed && report.moved == 0 && layout.all().all(|on| snapshot.placed.contains(&on));
    // Even after a refusal, reopen tasks that an interrupted run closed before it moved anything,
    // since lanes may have to be drained.
    let should_run =
        (report.refusals.is_empty() && !is_done) || (is_closed && snapshot.unfinished().is_none());
    drop(snapshot);
    if should_run && !request.dry_run {
        if pipeline.policy.sources.is_none() {
            admin::apply(&topology, &repartitioning.plan)?;
        }
        report = repartitioning
            .execute()
            .map_err(|error| RepartitionError::Unfinished(Box::new(error)))?;
    }
    let outcome = if !report.refusals.is_empty() {
        RepartitionOutcome::Refused
    } else if request.dry_run && !is_done {
        RepartitionOutcome::WouldChange
    } else if partitions < source {
        RepartitionOutcome::SourceHasMorePartitions
    } else {
        RepartitionOutcome::Done
    };
    Ok((outcome, report))
}

/// The partition count of the tasks' source before and after the plan.
fn partition_counts(plan: &TopicPlan, source: &TopicName) -> Option<(NonZeroU32, NonZeroU32)> {
    let step = plan.steps().iter().find(|it| it.topic == source.as_str())?;
    let TopicAction::Grow { from, to } = step.change else {
        return plan.kept(source).map(|it| (it, it));
    };
    let count = |it: usize| NonZeroU32::new(it.try_into().ok()?);
    count(from).zip(count(to))
}

fn snapshot(kafka: &Kafka, pipeline: &Pipeline) -> Result<StateSnapshot, RepartitionError> {
    let mut snapshot = StateSnapshot::default();
    StateLog::open(kafka, pipeline)?.read(|it| {
        snapshot.take(
            it.partition,
            it.key.unwrap_or_default(),
            it.value,
            it.headers,
        )
    })?;
    Ok(snapshot)
}

impl Repartitioning<'_> {
    fn execute(&self) -> Result<RepartitionReport, RepartitionError> {
        let Self {
            kafka,
            pipeline,
            layout,
            ..
        } = *self;
        let mark = |partitions, key, value: Option<Bytes>| {
            let put = move |partition| Put {
                partition,
                key: Bytes::from_static(key),
                value: value.clone(),
                headers: Vec::new(),
            };
            Layout {
                partitions,
                ..layout
            }
            .all()
            .map(put)
        };
        let stage = |tasks, stage: Option<Stage>| {
            mark(tasks, STAGE_KEY, stage.map(|stage| stage.to_bytes().into()))
        };
        let mut writer = RepartitionWriter::open(kafka, pipeline)?;
        let settled = || {
            retry_request(|| StateLog::open(kafka, pipeline)?.check_settled(kafka))?;
            snapshot(kafka, pipeline)
        };
        let is_begun = settled()?.unfinished().is_some();
        if !is_begun {
            writer.write(stage(self.tasks, Some(Stage::Closed)))?;
        }
        // Check for members before reading the state: one that leaves in between may have written
        // to it.
        let members = self.members()?;
        let has_copier = pipeline.policy.sources.is_some();
        if has_copier && members.is_none() {
            // A frozen process is no longer a member, but its copier could still commit.
            OpsProducer::transactional(kafka, pipeline, format!("{}.copier", pipeline.group))?;
        }
        let snapshot = settled()?;
        let mut report = self.check(&snapshot)?;
        if report.refusals.is_empty() {
            report.refusals.extend(members);
        }
        if !report.refusals.is_empty() {
            if !is_begun {
                writer.write(stage(self.tasks, None))?;
            }
            return Ok(report);
        }
        let moving = Some(Stage::Moving(layout.partitioner, layout.partitions));
        if has_copier {
            if !is_begun {
                writer.write(stage(self.tasks, moving))?;
            }
            admin::apply(self.topology, &self.plan)?;
            // The first writer does not know the new partitions.
            writer = RepartitionWriter::open(kafka, pipeline)?;
        }
        let mut puts: Vec<Put> = stage(layout.source, moving).collect();
        let mut bytes = 0;
        let returns = return_copies(&snapshot, layout.partitions).map(|put| vec![put]);
        for of_key in self.moves(&snapshot).map(|it| it.puts).chain(returns) {
            bytes += of_key
                .iter()
                .flat_map(|put| &put.value)
                .map(Bytes::len)
                .sum::<usize>();
            puts.extend(of_key);
            if puts.len() >= TRANSACTION_LIMITS.0 || bytes >= TRANSACTION_LIMITS.1 {
                writer.write(puts.drain(..))?;
                bytes = 0;
            }
        }
        puts.extend(snapshot.start_positions(&pipeline.policy, layout));
        if pipeline.policy.order.uses_offsets() {
            // A base that came after the mark below would hide the growth from its task.
            puts.extend(bases_above_all_tasks(
                &snapshot,
                layout.partitions,
                self.request.now,
            ));
        }
        puts.extend(
            mark(
                layout.partitions,
                KEYS_MOVED_KEY,
                Some(Bytes::from_static(KEYS_MOVED)),
            )
            .chain(stage(layout.source, None)),
        );
        writer.write(puts)?;
        Ok(report)
    }

    fn moves<'a>(&self, snapshot: &'a StateSnapshot) -> impl Iterator<Item = Move<'a>> + use<'a> {
        let policy = &self.pipeline.policy;
        let placement = policy.sources.as_ref().map(|it| it.placement);
        snapshot.plan_moves_by(&policy.order, self.layout, placement)
    }

    fn members(&self) -> Result<Option<String>, RepartitionError> {
        let group = &self.pipeline.group;
        Ok(self.group.has_members()?.then(|| format!(
            "group `{group}` has members\nhint: stop all workers; a killed or static one remains a member until its session times out"
        )))
    }

    fn check(&self, snapshot: &StateSnapshot) -> Result<RepartitionReport, RepartitionError> {
        let Layout {
            partitioner,
            partitions,
            source,
        } = self.layout;
        let mut report = RepartitionReport {
            partitions: partitions.get(),
            source_partitions: source.get(),
            ..RepartitionReport::default()
        };
        let mut conflicts = Vec::new();
        let mut unexplained = 0;
        for of_key in self.moves(snapshot) {
            report.keys += 1;
            report.moved += usize::from(!of_key.puts.is_empty());
            report.held += of_key.held;
            report.merged += usize::from(of_key.is_merged);
            report.copied += usize::from(of_key.is_copied);
            unexplained += usize::from(of_key.is_unexplained);
            conflicts.extend(of_key.is_in_conflict.then_some(of_key.key));
        }
        let redactor =
            Redactor::without_record(&self.pipeline.policy.dead_letters.mask, Redaction::Masked);
        let shown = |key: &[u8]| redactor.name(&key.escape_ascii().to_string());
        let refusals = &mut report.refusals;
        refusals.extend(self.members()?);
        refusals.extend(snapshot.unreadable.first().map(|(on, key)| format!(
            "the entry `{}` of task `{on}` cannot be read\nhint: a newer redrive may have written it: run that version", shown(key)
        )));
        refusals.extend(tenants::refusal(snapshot, self.pipeline));
        if let Some((by, to)) = snapshot.unfinished() {
            // The other checks passed when the interrupted run began, and no task has run since.
            let name = format!("{by:?}").to_lowercase();
            refusals.extend(((by, to) != (partitioner, partitions)).then(|| format!(
                "repartitioning to {to} partitions did not finish\nhint: finish it with `--partitioner {name}`"
            )));
            return Ok(report);
        }
        let begun = snapshot
            .positions
            .keys()
            .map(|(_, on)| on)
            .chain(&snapshot.placed);
        let least = begun.max().map_or(1, |last| last.0.cast_unsigned() + 1);
        refusals.extend((partitions > source || partitions.get() < least).then(|| format!(
            "cannot repartition to {partitions} partitions\nhint: `--partitions` must be from {least} to {source}"
        )));
        refusals.extend(conflicts.first().map(|key| {
            let keys = counted(conflicts.len(), "key");
            let key = shown(key);
            if self.pipeline.policy.order.is_strict {
                return format!(
                    "cannot move {keys} with a stop, or with held records in two tasks, such as `{key}`\n\
                     hint: run the workers, and replay or close the case of each stopped key first: `redrive versions ls --held`"
                );
            }
            format!(
                "cannot merge the held records of {keys} with state in two tasks, such as `{key}`\n\
                 hint: run the workers until those are released or their gaps time out: `redrive versions ls --held`"
            )
        }));
        refusals.extend((unexplained > 0 && !self.request.accept_misplaced).then(|| {
            if self.pipeline.policy.sources.is_some() {
                return format!(
                    "{} by source partition, which the state does not record\n\
                     hint: restore `topics.partitions`, or drain the pipeline and recreate its state topic", agreeing(unexplained, "key is placed", "keys are placed")
                );
            }
            format!(
                "{} that this partitioner would not have chosen\n\
             hint: pass the partitioner that the producers use; if this is correct, pass `--accept-misplaced`", agreeing(unexplained, "key is on a partition", "keys are on partitions")
            )
        }));
        for step in self
            .plan
            .steps()
            .iter()
            .filter(|step| !matches!(step.change, TopicAction::Create(_)))
        {
            if let Some(lane) = step.lane(&self.pipeline.source) {
                refusals.extend(self.unread(lane, &TopicName::new(&step.topic), snapshot)?);
            }
        }
        Ok(report)
    }

    /// Returns a refusal if the lane has records that must be consumed before keys move.
    fn unread(
        &self,
        lane: &str,
        topic: &TopicName,
        snapshot: &StateSnapshot,
    ) -> Result<Option<String>, RepartitionError> {
        let is_source = *topic == self.pipeline.source;
        let sources = self.pipeline.policy.sources.as_ref();
        if (self.pipeline.policy.order.key == OrderKey::Partition && sources.is_none())
            || (is_source && self.request.accept_misplaced)
        {
            return Ok(None);
        }
        let offsets = self
            .group
            .offsets(topic, self.layout.source.get().try_into()?)?;
        let from = |on| {
            offsets
                .get(&on)
                .copied()
                .or_else(|| Some(snapshot.positions.get(&(topic.clone(), on))?.offset))
        };
        let partitions: Vec<_> = offsets.keys().copied().collect();
        let logs = RangeReader::open(self.kafka, self.pipeline, Isolation::Committed)?;
        let committed = retry_request(|| logs.progress(lane, topic, &partitions))?;
        let mut counts: BTreeMap<Partition, u64> = BTreeMap::new();
        StateLog::of(self.kafka, self.pipeline, topic)?.read_from(from, |it| {
            let is_in_the_way = if *topic == self.pipeline.policy.control {
                // A task that has never started responds after the repartitioning.
                from(it.partition).is_some()
            } else if let Some(sources) = sources {
                let count = self.layout.partitions;
                let place =
                    |copy: Copied| copier::place(sources.placement, &copy.origin, it.key, count);
                // Placement by source partition also depends on how the source has grown.
                sources.placement != Placement::Key
                    || Copied::read(&(it.headers)()).ok().map(place) != Some(it.partition)
            } else {
                it.key
                    .map_or(!is_source, |key| self.layout.strands(key, it.partition))
            };
            let progress = committed.get(&it.partition);
            if is_in_the_way && progress.is_none_or(|progress| !progress.is_committed(it.offset)) {
                *counts.entry(it.partition).or_default() += 1;
            }
        })?;
        let places: Vec<_> = counts
            .iter()
            .map(|(on, count)| format!("`{count}` in `{topic}/{on}`"))
            .collect();
        let (what, more) = if is_source && sources.is_some() {
            (
                "the input topic is not drained",
                "; pause the producers first, so that the copier adds none",
            )
        } else if is_source {
            (
                "keys that would move still have unread records",
                "; if the source grew twice, apply the first increase with `--partitions`; if `start` skips these records, pass `--accept-misplaced`",
            )
        } else {
            ("records wait", "")
        };
        Ok((!places.is_empty()).then(|| {
            format!(
                "{what}: {}\nhint: run the workers until they are handled{more}",
                places.join(", ")
            )
        }))
    }
}
