//! Lets the copier continue with source topics that have grown to no multiple of their partition count.
//!
//! It works in the same [rounds](redrive_core::state::repartition::Backlog), but no state moves. The
//! copier gets its limits as requests to its task.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::thread;

use super::backlog::{self, SourceScanner, list_counts, list_keys};
use super::progress::Progress;
use super::tasks::{Closure, Tasks};
use super::{
    POLL_INTERVAL, RepartitionError, RepartitionOutcome, RepartitionReport, RepartitionRequest,
    tenants,
};
use redrive_core::config::sources::Sources;
use redrive_core::operator::control::{Command, CopyLimit};
use redrive_core::record::headers::input;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_core::record::source_key;
use redrive_core::state::repartition::{Layout, Partitioner, Reads};
use redrive_core::worker::copier::{CopyMark, GrowthRisk};
use redrive_kafka::client::config::Isolation;
use redrive_kafka::copier;
use redrive_kafka::reader::range_reader::RangeReader;
use redrive_topology::model::{Pipeline, Topology};

/// A source topic of which only the old partitions have offsets.
struct GrownTopic {
    name: TopicName,
    positions: BTreeMap<Partition, Offset>,
    from: NonZeroU32,
    to: NonZeroU32,
    risk: GrowthRisk,
}

struct Continuation<'a> {
    request: &'a RepartitionRequest,
    sources: &'a Sources,
    tasks: Tasks<'a>,
    /// Readers for the pipeline's group and for the copier's.
    lanes: RangeReader,
    copier: RangeReader,
    scanners: BTreeMap<TopicName, SourceScanner<'a>>,
    /// The positions in each topic at the previous check.
    positions: BTreeMap<TopicName, BTreeMap<Partition, Offset>>,
    progress: Progress<'a>,
}

/// Returns once the copier reads all partitions of all source topics, or cannot.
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
        scanners: BTreeMap::new(),
        positions: BTreeMap::new(),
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
            report.partitions = topic.to.get();
            report.source_partitions = topic.to.get();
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
            let last = offsets
                .last_key_value()
                .map(|(last, _)| last.0.unsigned_abs());
            let from = last.and_then(|last| NonZeroU32::new(last + 1));
            let Some((from, count)) = from.zip(NonZeroU32::new(to.try_into()?)) else {
                continue;
            };
            let mark = offsets
                .values()
                .find_map(|(_, metadata)| CopyMark::read(metadata));
            let first = mark.map_or(from, |mark| mark.first_count);
            let risk = GrowthRisk::of(policy, first, from.get().try_into()?, to);
            let positions = offsets.into_iter().map(|(on, (next, _))| (on, next));
            if risk != GrowthRisk::None {
                grown.push(GrownTopic {
                    name,
                    positions: positions.collect(),
                    from,
                    to: count,
                    risk,
                });
            }
        }
        Ok(grown)
    }

    /// Gives the copier the next limit for a topic, or adds to `report` why not.
    fn advance(
        &mut self,
        topic: &GrownTopic,
        report: &mut RepartitionReport,
    ) -> Result<(), RepartitionError> {
        let name = &topic.name;
        let request = self.request;
        let layout = Layout {
            partitioner: request.partitioner,
            partitions: topic.to,
            source: topic.to,
        };
        let scanner = self.scanners.entry(name.clone());
        let scanner = scanner.or_insert_with(|| SourceScanner::new(request));
        let first = |on| topic.positions.get(&on).copied();
        let source = (name, &self.tasks.pipeline().policy.order.key);
        let scanned = scanner.scan(&self.copier, source, (layout, topic.from), first, |_, _| {
            false
        })?;
        let mut waits = Vec::from_iter(scanner.producers_wait(name));
        if !request.accept_misplaced {
            let refusals = scanned.refusals(name, &self.tasks.pipeline().policy);
            report.refusals.extend(refusals);
        }
        if !self.tasks.has_workers() {
            report.refusals.push(format!(
                "`{name}` has grown, and no copier runs\nhint: start the workers, and run this command again"
            ));
        }
        if topic.risk == GrowthRisk::Tasks {
            waits.extend(self.unfinished_copies(name)?);
            if waits.is_empty() && !request.accept_misplaced {
                report.refusals.extend(self.keys_with_state(name));
            }
        }
        let stranded = list_counts(name, scanned.backlog.stranded());
        let limits = scanned.backlog.limits().into_values();
        let limit = CopyLimit {
            topic: name.clone(),
            partitions: topic.to.get().try_into()?,
            until: stranded.is_some().then(|| limits.collect()),
        };
        // A copier that moves is still working towards its last limit.
        let previous = self.positions.insert(name.clone(), topic.positions.clone());
        let is_ready = waits.is_empty() && previous.as_ref() == Some(&topic.positions);
        report.waits.append(&mut waits);
        report.waits.push(match stranded {
            Some(counts) => format!("keys that have moved still have uncopied records: {counts}"),
            None => format!("the copier, to continue with `{name}`"),
        });
        if !is_ready || request.dry_run || !report.refusals.is_empty() {
            return Ok(());
        }
        if topic.risk == GrowthRisk::Tasks && self.tasks.pipeline().policy.order.uses_offsets() {
            report.refusals.extend(self.raise_bases()?);
        }
        if report.refusals.is_empty() {
            let refused = self
                .tasks
                .ask(vec![(copier::TASK, Command::CopyUntil(limit))])?;
            report.refusals.extend(refused.into_values());
            self.positions.remove(name);
        }
        Ok(())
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
            backlog::each_waiting(&self.lanes, &lane, &topic, |task, record| {
                if input::topic_in(&record.headers) == Some(source.as_str()) {
                    *counts.entry(task).or_default() += 1;
                }
            })?;
            waits.extend(list_counts(&topic, counts).map(|list| format!("records wait: {list}")));
        }
        Ok(waits)
    }

    fn keys_with_state(&self, topic: &TopicName) -> Option<String> {
        let policy = &self.tasks.pipeline().policy;
        let placement = Some(self.sources.placement);
        let state = self.tasks.state();
        let all = state.plan_moves(
            &policy.order,
            self.task_layout(),
            placement,
            BTreeMap::new(),
        );
        let of_topic = all.filter_map(|moved| {
            let (of, key) = source_key::split(moved.key)?;
            (of == topic.as_str()).then_some(key)
        });
        let keys = Vec::from_iter(of_topic);
        (!keys.is_empty()).then(|| format!(
            "the records of `{topic}` are placed by source partition, so the state of its keys cannot follow them: {}\n\
             hint: pass `--accept-misplaced`; the guard then accepts the first version that it sees of a key that has moved",
            list_keys(&keys, policy)
        ))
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
        };
        match refusal {
            Some(_) => self.tasks.reopen()?,
            None => self
                .tasks
                .start(Vec::new(), self.task_layout(), |_| Reads::All)?,
        }
        Ok(refusal)
    }

    fn task_layout(&self) -> Layout {
        let tasks = NonZeroU32::new(self.tasks.started()).unwrap_or(self.sources.partitions);
        Layout {
            partitioner: Partitioner::Java,
            partitions: tasks,
            source: tasks,
        }
    }
}
