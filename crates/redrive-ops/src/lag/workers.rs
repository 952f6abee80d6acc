//! Combines the heartbeats of a pipeline's live workers: task owners, pauses, blocked tasks,
//! circuit breakers and held records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::lag::calls::{self, age, seconds};
use crate::lag::heartbeat::{CaseSummary, Heartbeat, PauseSummary, TaskHeartbeat};
use crate::lag::memory::Memory;
use crate::lag::parties::Evidence;
use crate::lag::report::{Blocked, Calls, KeyStateReport, Paused, PipelineLag, WorkerReport};
use crate::lag::stops::StoppedKeys;
use crate::lag::task_list::grouped;
use crate::lag::tenants::Tenants;
use crate::lag::wait_reasons::{self, WaitReasons};
use crate::lag::{cases, stale};
use redrive_core::record::position::{Lane, Partition};
use redrive_core::state::commit_mark::ResumeState;
use redrive_core::state::repartition::Growth;
use redrive_core::time::Timestamp;
use redrive_kafka::admin::offsets::OffsetSnapshot;
use redrive_kafka::consumer::reader::LaneId;
use redrive_telemetry::blocked::{BlockedBy, unread};
use redrive_topology::model::Pipeline;

/// [`Blocked::by`] for tasks without an owner while other workers run.
pub(super) const NO_WORKER: &str = "no-worker";

/// Workers by name, and the owner of each task.
#[derive(Debug)]
pub(super) struct LiveWorkers<'a> {
    workers: BTreeMap<&'a str, &'a Heartbeat>,
    owners: BTreeMap<i32, &'a str>,
}

impl<'a> LiveWorkers<'a> {
    /// If two workers report a task, the one with the later heartbeat owns it.
    pub(super) fn of(live: &'a [(String, Arc<Heartbeat>)]) -> Self {
        let named = live
            .iter()
            .map(|(name, heartbeat)| (name.as_str(), &**heartbeat));
        let owners = named
            .clone()
            .flat_map(|(name, heartbeat)| heartbeat.tasks.keys().map(move |task| (*task, name)));
        Self {
            owners: owners.collect(),
            workers: named.collect(),
        }
    }

    fn heartbeats(&self) -> impl Iterator<Item = &'a Heartbeat> + Clone {
        self.workers.values().copied()
    }

    pub(super) fn owner(&self, task: Partition) -> Option<(&'a Heartbeat, &'a TaskHeartbeat)> {
        let heartbeat = self.workers.get(self.owners.get(&task.0)?)?;
        Some((heartbeat, heartbeat.tasks.get(&task.0)?))
    }

    pub(super) fn works_on(&self, task: Partition) -> bool {
        self.owner(task)
            .is_some_and(|(worker, task)| worker.works_on(task))
    }

    /// Whether a worker reads a lane that this topology does not know of.
    pub(super) fn reads_beyond(&self, pipeline: &Pipeline) -> bool {
        let known = Vec::from_iter(
            pipeline
                .policy
                .topic_lanes()
                .map(|lane| pipeline.label_of(lane)),
        );
        let tasks = self.heartbeats().flat_map(|worker| worker.tasks.values());
        let mut read = tasks.flat_map(|task| task.heads.keys());
        read.any(|label| !known.contains(&label.as_str()))
    }

    pub(super) fn saw_growth(&self) -> bool {
        self.heartbeats().any(|worker| worker.saw_growth)
    }

    pub(super) fn memory(&self) -> Option<&'a Memory> {
        self.memories().next()
    }

    fn memories(&self) -> impl Iterator<Item = &'a Memory> {
        self.heartbeats()
            .filter_map(|worker| worker.memory.as_ref())
    }

    /// The cases of a task. While no owner has loaded them they cannot change, so any worker's memory
    /// of them will do.
    pub(super) fn cases(&self, task: Partition) -> Option<&'a CaseSummary> {
        self.loaded_cases(task)
            .or_else(|| self.memories().find_map(|memory| memory.cases.get(&task.0)))
    }

    pub(super) fn loaded_cases(&self, task: Partition) -> Option<&'a CaseSummary> {
        self.owner(task)?.1.cases.as_ref()
    }

    pub(super) fn lateness(&self, lane: &str) -> Option<f64> {
        self.heartbeats()
            .filter_map(|worker| worker.lateness.get(lane).copied())
            .reduce(f64::max)
    }

    pub(super) fn wait_reasons(&self) -> WaitReasons {
        wait_reasons::total(self.owning().map(|worker| &worker.wait_reasons))
    }

    /// Leaves out a worker whose tasks have all moved, because their new owners count the same records.
    fn owning(&self) -> impl Iterator<Item = &'a Heartbeat> + Clone {
        let owners = BTreeSet::from_iter(self.owners.values().copied());
        let workers = self.workers.iter();
        workers.filter_map(move |(name, worker)| owners.contains(name).then_some(*worker))
    }

    /// The part of a report that is not about lanes. For a task without an owner it uses the
    /// committed offset metadata.
    pub(super) fn report(
        &self,
        pipeline: &Pipeline,
        reading: &OffsetSnapshot,
        now: Timestamp,
    ) -> PipelineLag {
        let owned = |task: &i32| Some(self.owner(Partition(*task))?.1);
        let those = |is: fn(&TaskHeartbeat) -> bool| {
            let tasks = self.owners.keys().copied();
            tasks.filter(|task| owned(task).is_some_and(is)).collect()
        };
        let mut tasks = grouped(self.owners.clone());
        let worker = |(name, heartbeat): (&&'a str, &&Heartbeat)| {
            WorkerReport::new(name, tasks.remove(name).unwrap_or_default(), heartbeat)
        };
        let mut held = Vec::new();
        if pipeline.policy.order.keeps_state() {
            held.extend(reading.tasks().map(|task| self.held(task, reading, now)));
        }
        let all = Vec::from_iter(self.heartbeats());
        let recent = Vec::from_iter(all.iter().filter_map(|worker| worker.recent.as_ref()));
        let calls = all
            .iter()
            .map(|worker| worker.calls.clone())
            .reduce(together);
        let rate = |calls: &Calls| {
            calls
                .shares
                .values()
                .fold(0.0, |sum, used| sum + used.per_second)
        };
        let mut evidence = Evidence::of(&all, &pipeline.policy);
        evidence.blocking_topic = self
            .owners
            .keys()
            .find_map(|task| owned(task)?.blocking_topic.clone());
        evidence.awaiting_round = those(|news| news.growing);
        // Between two rounds a task runs, and only its mark shows the growth.
        let marks = reading.marks.iter();
        let unsettled = marks.filter(|(_, mark)| mark.growth != Growth::Settled);
        let mut growing = BTreeSet::from_iter(unsettled.map(|(task, _)| task.0));
        growing.extend(&evidence.awaiting_round);
        let mut restoring: Vec<i32> = those(|news| news.restoring);
        restoring.retain(|task| !growing.contains(task));
        PipelineLag {
            evidence,
            rate_per_second: calls.as_ref().map(rate),
            latency_seconds: recent
                .iter()
                .filter_map(|heartbeat| Some(heartbeat.latency?.recent().as_secs_f64()))
                .reduce(f64::max),
            recent_calls: calls::total(&recent),
            failure: calls::most_frequent(&recent),
            stale: stale::total(all.iter().map(|worker| worker.stale), pipeline),
            tenants: Tenants::of(all.iter().filter_map(|worker| worker.tenants.as_ref())),
            held,
            stopped_keys: StoppedKeys::of(
                self.owning().map(|worker| &worker.stopped_keys),
                pipeline.policy.dead_letters.max_replays,
                now,
            ),
            wait_reasons: self.wait_reasons(),
            paused: self.paused(reading),
            blocked: self.blocked(pipeline, reading),
            cases: cases::of(self, pipeline, reading, now),
            restoring,
            growing: growing.into_iter().collect(),
            on_trial: those(|news| news.on_trial),
            workers: self.workers.iter().map(worker).collect(),
            together: calls,
            ..PipelineLag::default()
        }
    }

    fn paused(&self, reading: &OffsetSnapshot) -> Vec<Paused> {
        // An owner knows of a pause only once it has loaded the task's state.
        let has_state = |news: &TaskHeartbeat| {
            let is_unusable = |by: &String| by == BlockedBy::StateUnusable.as_str();
            !news.restoring && !news.blocked.iter().any(is_unusable)
        };
        let pause = |task| match self.owner(task) {
            Some((_, news)) if news.pause.is_some() || has_state(news) => news.pause.clone(),
            _ => reading.marks.get(&task)?.paused.then(PauseSummary::default),
        };
        let pauses = reading
            .tasks()
            .filter_map(|task| Some((task.0, pause(task)?)));
        grouped(pauses)
            .into_iter()
            .map(|(PauseSummary { at, by, ticket }, tasks)| Paused {
                tasks,
                by,
                at,
                ticket,
            })
            .collect()
    }

    fn held(&self, task: Partition, reading: &OffsetSnapshot, now: Timestamp) -> KeyStateReport {
        let keys = self.owner(task).and_then(|(_, news)| news.keys);
        let committed = match reading.marks.get(&task).map(|mark| mark.resume) {
            Some(ResumeState::Holding(records)) => records,
            Some(ResumeState::On | ResumeState::Stale) | None => 0,
        };
        KeyStateReport {
            partition: task.0,
            records: keys.map_or(committed, |keys| keys.held),
            oldest_seconds: keys.map(|keys| keys.oldest_held.map_or(0.0, |at| age(at, now))),
            oldest_held: keys.and_then(|keys| keys.oldest_held),
            blocked_seconds: keys.and_then(|keys| keys.held_for).map(seconds),
            version_keys: keys.map(|keys| keys.versions),
        }
    }

    fn blocked(&self, pipeline: &Pipeline, reading: &OffsetSnapshot) -> Vec<Blocked> {
        let seen = |partition| {
            let mut lanes = pipeline.policy.topic_lanes();
            let (by, why) = lanes
                .find_map(|lane| Self::obstacle(pipeline, reading, LaneId { partition, lane }))?;
            Some((by.as_str(), why))
        };
        let reported = |task| {
            let Some((worker, news)) = self.owner(task) else {
                let why = "not assigned: a worker is down or starting, or the group is rebalancing";
                return (!self.workers.is_empty()).then(|| (NO_WORKER, why.to_owned()));
            };
            let by = worker.blocked.first().or(news.blocked.first())?;
            let known = BlockedBy::ALL
                .into_iter()
                .find(|known| known.as_str() == by);
            let mut why = match known {
                Some(BlockedBy::Held) if pipeline.policy.order.is_strict() => {
                    "stopped keys and waiting records have reached their memory limit, so the source is paused"
                        .to_owned()
                }
                Some(known) => describe(known),
                None => format!("blocked by `{by}`"),
            };
            why.extend(news.asks.as_ref().map(|asks| format!(": {asks}")));
            Some((by.as_str(), why))
        };
        let mut tasks: Vec<Partition> = reading.tasks().collect();
        // If the brokers are unreachable, only the workers know the tasks.
        if tasks.is_empty() {
            tasks.extend(self.owners.keys().copied().map(Partition));
        }
        let lacks_partitions = |(by, _): &(&str, String)| *by == BlockedBy::Partitions.as_str();
        // The owner of the first task knows why it cannot add them.
        let not_added = reported(Partition(0)).filter(lacks_partitions);
        let cause = |task| match seen(task) {
            Some(cause) if lacks_partitions(&cause) => not_added.clone().or(Some(cause)),
            cause => cause.or_else(|| reported(task)),
        };
        let causes = tasks
            .into_iter()
            .filter_map(|task| Some((task.0, cause(task)?)));
        let mut groups = grouped(causes);
        let broker = BlockedBy::Broker;
        let mut of_workers = self.heartbeats().flat_map(|worker| &worker.blocked);
        if groups.is_empty() && of_workers.any(|by| by == broker.as_str()) {
            groups.insert((broker.as_str(), describe(broker)), Vec::new());
        }
        let blocked = |((by, why), tasks): ((&str, _), _)| Blocked {
            tasks,
            by: by.to_owned(),
            why,
        };
        groups.into_iter().map(blocked).collect()
    }

    /// A problem with a lane that is visible in the broker's metadata and offsets.
    fn obstacle(
        pipeline: &Pipeline,
        reading: &OffsetSnapshot,
        id: LaneId,
    ) -> Option<(BlockedBy, String)> {
        let topic = pipeline.topic_of(id.lane);
        let tasks = reading.partitions.get(&Lane::Source)?;
        let by = unread(&pipeline.policy, id.lane);
        match (reading.partitions.get(&id.lane), reading.offsets.get(&id)) {
            (None, _) => Some((by?, format!("there is no topic `{topic}`"))),
            (Some(count), None) if count < tasks => {
                let mut why = format!("`{topic}` has {count} of the source's {tasks} partitions");
                if pipeline.policy.sources.is_none() {
                    let name = &pipeline.name;
                    why = format!("{why}; if no worker adds them: redrive topics grow {name}");
                }
                Some((BlockedBy::Partitions, why))
            }
            (Some(_), None) => Some((
                BlockedBy::Broker,
                format!("their partitions of `{topic}` have no leader"),
            )),
            (Some(_), Some(log)) if log.committed > Some(log.high) => Some((
                by?,
                format!(
                    "the group's offset is past the log end of `{topic}`; stop all workers and \
                     reset it to the offset that the worker logs"
                ),
            )),
            (Some(_), Some(_)) => None,
        }
    }
}

fn together(mut all: Calls, one: Calls) -> Calls {
    for (share, used) in one.shares {
        let sum = all.shares.entry(share).or_default();
        sum.calls = sum.calls.saturating_add(used.calls);
        sum.per_second += used.per_second;
    }
    Calls {
        rate: [all.rate, one.rate].into_iter().sum(),
        tokens: [all.tokens, one.tokens].into_iter().sum(),
        ..all
    }
}

fn describe(by: BlockedBy) -> String {
    let words = match by {
        BlockedBy::Output
        | BlockedBy::StaleOutput
        | BlockedBy::Tier
        | BlockedBy::DeadLetter
        | BlockedBy::State => return format!("their {} topic cannot be written", by.as_str()),
        BlockedBy::Cases => "requests and dead letters wait: the cases topic cannot be written",
        BlockedBy::Audit => {
            "requests wait, but processing continues: the audit topic cannot be written"
        }
        BlockedBy::Source => "the source cannot be read",
        BlockedBy::PositionsStale => {
            "the group's offsets expired, or were deleted or reset after a crash, and an operator must accept repeated calls"
        }
        BlockedBy::Partitions => "the workers cannot follow the growth of the source",
        BlockedBy::Broker => "a worker reaches no broker",
        BlockedBy::MemberName => "another process holds their worker's group member name",
        BlockedBy::Held => "too many blocked keys or held records, so the source is paused",
        BlockedBy::StateUnusable => "their state is unusable",
        BlockedBy::Registry => "they wait for schemas",
        BlockedBy::Topology => "records wait for a change of the topology",
    };
    words.to_owned()
}
