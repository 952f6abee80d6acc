//! Lets the copier continue with source topics that have grown, and whose partitioner it cannot infer.
//!
//! That concerns only topics that are placed by source partition. With the partitioner, their keys stay
//! in their tasks. Otherwise they all go to one task, once their earlier records have ended.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::thread;
use std::time::Duration;

use super::lists::{list_counts, list_keys};
use super::progress::Progress;
use super::tasks::{Closure, Tasks};
use super::{
    POLL_INTERVAL, RepartitionError, RepartitionOutcome, RepartitionReport, RepartitionRequest,
    logs, tenants,
};
use redrive_core::config::sources::Sources;
use redrive_core::operator::control::{Command, CopyLimit};
use redrive_core::record::headers::input;
use redrive_core::record::position::{Partition, TopicName};
use redrive_core::record::source_key;
use redrive_core::state::repartition::{Homes, Layout, Partitioner, opening_entries};
use redrive_core::time::Monotonic;
use redrive_core::worker::copier::{CopyMark, PartitionerFit, TopicGrowth};
use redrive_kafka::client::config::Isolation;
use redrive_kafka::copier;
use redrive_kafka::reader::range_reader::RangeReader;
use redrive_topology::model::{Pipeline, Topology};

/// A request is lost if task 0 moves before its copier has acted on it.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(15);

/// A source topic of which only the old partitions have offsets.
struct GrownTopic {
    name: TopicName,
    growth: TopicGrowth,
    mark: CopyMark,
}

struct Continuation<'a> {
    request: &'a RepartitionRequest,
    sources: &'a Sources,
    tasks: Tasks<'a>,
    /// Readers for the pipeline's group and for the copier's.
    lanes: RangeReader,
    copier: RangeReader,
    asked_at: BTreeMap<TopicName, Monotonic>,
    progress: Progress<'a>,
}

/// Returns once no source topic waits for a partitioner, or one cannot continue.
pub fn run(
    topology: &Topology,
    pipeline: &Pipeline,
    sources: &Sources,
    request: &RepartitionRequest,
    on_wait: &mut dyn FnMut(&[String]),
) -> Result<(RepartitionOutcome, RepartitionReport), RepartitionError> {
    let mut as_copier = pipeline.clone();
    as_copier.group.clone_from(&sources.group);
    let mut continuation = Continuation {
        request,
        sources,
        tasks: Tasks::open(topology, pipeline, request)?,
        lanes: RangeReader::open(&topology.kafka, pipeline, Isolation::Committed)?,
        copier: RangeReader::open(&topology.kafka, &as_copier, Isolation::Committed)?,
        asked_at: BTreeMap::new(),
        progress: Progress::new(on_wait),
    };
    let mut report = RepartitionReport::default();
    if continuation.tasks.is_any_closed() && !request.dry_run {
        report.refusals.extend(continuation.raise_bases()?);
    }
    while report.refusals.is_empty() {
        continuation.tasks.refresh()?;
        let grown = continuation.grown_topics()?;
        report.waits.clear();
        if grown.is_empty() {
            return Ok((RepartitionOutcome::Done, report));
        }
        for topic in &grown {
            report.partitions = topic.growth.to.get();
            report.source_partitions = topic.growth.to.get();
            continuation.advance(topic, &mut report)?;
        }
        if request.dry_run && report.refusals.is_empty() {
            return Ok((RepartitionOutcome::WouldChange, report));
        }
        if report.refusals.is_empty() {
            continuation.progress.show(&report.waits);
            thread::sleep(POLL_INTERVAL);
        }
    }
    report.waits.clear();
    Ok((RepartitionOutcome::Refused, report))
}

impl Continuation<'_> {
    fn grown_topics(&self) -> Result<Vec<GrownTopic>, RepartitionError> {
        let policy = &self.tasks.pipeline().policy;
        let mut grown = Vec::new();
        let names = self.copier.topic_names()?;
        for name in names.iter().filter(|name| self.sources.matches(name)) {
            let name = TopicName::new(name);
            let to = self.copier.partitions(&name)?.unwrap_or(0);
            let offsets = self
                .copier
                .group_offsets(&name, (0..).take(to).map(Partition))?;
            let last = offsets.keys().next_back();
            let from = last.and_then(|last| NonZeroU32::new(last.0.unsigned_abs() + 1));
            let Some((from, to)) = from.zip(NonZeroU32::new(to.try_into()?)) else {
                continue;
            };
            let mark = offsets
                .values()
                .find_map(|(_, metadata)| CopyMark::read(metadata));
            let mark = mark.unwrap_or(CopyMark::new(None, from));
            let growth = TopicGrowth { from, to };
            if from < to && growth.changes_tasks(policy, &mark) {
                grown.push(GrownTopic { name, growth, mark });
            }
        }
        Ok(grown)
    }

    /// Tells the copier how to place the records of a topic, or adds to `report` why not.
    fn advance(
        &mut self,
        topic: &GrownTopic,
        report: &mut RepartitionReport,
    ) -> Result<(), RepartitionError> {
        let name = &topic.name;
        let now = (self.request.clocks)().mono;
        report
            .waits
            .push(format!("the copier, to continue with `{name}`"));
        if self
            .asked_at
            .get(name)
            .is_some_and(|at| now.since(*at) < ASK_AGAIN_AFTER)
        {
            return Ok(());
        }
        if !self.tasks.has_workers() {
            report.refusals.push(format!(
                "`{name}` has grown, and no copier runs\nhint: start the workers, and run this command again"
            ));
        }
        let partitioner = self.partitioner(topic)?;
        let changes_tasks = partitioner == Some(Partitioner::Custom);
        if partitioner.is_none() {
            report.refusals.push(format!(
                "this partitioner would not have put the keys of `{name}` where they are\n\
                 hint: pass the partitioner that the producers use, or `--partitioner custom`"
            ));
        } else if changes_tasks {
            let waits = self.unfinished_copies(name)?;
            if !waits.is_empty() {
                report.waits.extend(waits);
                return Ok(());
            }
            if !self.request.accept_misplaced {
                report.refusals.extend(self.keys_with_state(name)?);
            }
        }
        if self.request.dry_run || !report.refusals.is_empty() {
            return Ok(());
        }
        if changes_tasks && self.tasks.pipeline().policy.order.uses_offsets() {
            report.refusals.extend(self.raise_bases()?);
        }
        if report.refusals.is_empty() {
            let command = Command::CopyUntil(CopyLimit {
                topic: name.clone(),
                partitions: topic.growth.to.get().try_into()?,
                until: None,
                partitioner,
            });
            let refused = self.tasks.ask(vec![(copier::TASK, command)])?;
            report.refusals.extend(refused.into_values());
            self.asked_at
                .insert(name.clone(), (self.request.clocks)().mono);
        }
        Ok(())
    }

    /// `None` if the topic's last records contradict the request.
    fn partitioner(&self, topic: &GrownTopic) -> Result<Option<Partitioner>, RepartitionError> {
        let Some(mut fit) = topic.growth.fit(&topic.mark) else {
            return Ok(Some(Partitioner::Custom));
        };
        let mut ranges = self.copier.ranges(&topic.name)?;
        for range in &mut ranges {
            range.from = PartitionerFit::sample(&(range.from..range.to)).start;
        }
        let order = &self.tasks.pipeline().policy.order.key;
        self.copier.read_all(&ranges, |on, record| {
            fit.inspect(order, on, record.key.as_deref());
        })?;
        Ok(match fit.partitioner().or(self.request.partitioner) {
            _ if fit.has_unplaced() => Some(Partitioner::Custom),
            Some(named) if !fit.contradicts(named) => Some(named),
            Some(_) | None => self.request.accept_misplaced.then_some(Partitioner::Custom),
        })
    }

    /// The next records of a key go to another task, so its earlier ones must have ended.
    fn unfinished_copies(&self, source: &TopicName) -> Result<Vec<String>, RepartitionError> {
        let pipeline = self.tasks.pipeline();
        let policy = &pipeline.policy;
        let mut waits = Vec::from_iter(tenants::wait(self.tasks.state(), pipeline));
        let lanes = policy
            .topic_lanes()
            .map(|lane| (policy.name_of(lane), policy.topic_of(lane).clone()));
        let removed = self.lanes.removed_tiers()?.into_iter();
        for (lane, topic) in lanes.chain(removed.map(|tier| (tier.label, tier.topic.name))) {
            let mut counts: BTreeMap<Partition, u64> = BTreeMap::new();
            logs::each_waiting(&self.lanes, &lane, &topic, |task, record| {
                if input::topic_in(&record.headers) == Some(source.as_str()) {
                    *counts.entry(task).or_default() += 1;
                }
            })?;
            waits.extend(list_counts(&topic, counts).map(|list| format!("records wait: {list}")));
        }
        Ok(waits)
    }

    fn keys_with_state(&self, topic: &TopicName) -> Result<Option<String>, RepartitionError> {
        let policy = &self.tasks.pipeline().policy;
        let placement = Some(self.sources.placement);
        let homes = Homes::new(self.task_layout());
        let mut keys = Vec::new();
        self.tasks.each_slice(|state| {
            for of_key in state.plan_moves(&policy.order, &homes, placement, &|_| None) {
                let own = source_key::split(of_key.key).filter(|(of, _)| *of == topic.as_str());
                keys.extend(own.map(|(_, key)| key.to_vec()));
            }
            Ok(())
        })?;
        Ok((!keys.is_empty()).then(|| format!(
            "without the partitioner of `{topic}`, the state of its keys cannot follow them\n\
             hint: pass `--accept-misplaced`; the guard then accepts the first version that it sees of a key that has moved{}",
            list_keys(&keys, policy)
        )))
    }

    /// Puts the later versions of every task above the earlier ones of all. Returns a refusal.
    fn raise_bases(&mut self) -> Result<Option<String>, RepartitionError> {
        if self.tasks.state().unfinished().is_some() {
            let refusal =
                "adding tasks did not finish\nhint: run this command without `--partitioner`";
            return Ok(Some(refusal.to_owned()));
        }
        let refusal = match self.tasks.close(&mut self.progress)? {
            Closure::Closed => tenants::wait(self.tasks.state(), self.tasks.pipeline()),
            Closure::Refused(reason) => Some(reason),
            Closure::Cancelled => Some("cancelled\nhint: run this command again".to_owned()),
        };
        if refusal.is_some() {
            self.tasks.reopen()?;
        } else {
            let policy = &self.tasks.pipeline().policy;
            let now = (self.request.clocks)().wall;
            let opening = opening_entries(self.tasks.state(), policy, self.task_layout(), now);
            self.tasks.start(opening)?;
        }
        Ok(refusal)
    }

    fn task_layout(&self) -> Layout {
        let tasks = NonZeroU32::new(self.tasks.started()).unwrap_or(self.sources.partitions);
        Layout::new(Partitioner::Java, tasks)
    }
}
