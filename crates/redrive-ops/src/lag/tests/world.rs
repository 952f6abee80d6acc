//! Simulates the offsets and heartbeats of a pipeline with two tasks and one worker, in virtual
//! time. Records arrive on partition 0.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::source_topics::SourceTopics;
use super::traffic::Traffic;
use crate::lag::cache::HeartbeatCache;
use crate::lag::calls::hung_calls;
use crate::lag::heartbeat::{
    CaseSummary, EVERY, HeadSummary, Heartbeat, KeySummary, PauseSummary, TaskHeartbeat,
};
use crate::lag::report::PipelineLag;
use crate::lag::tracker::{PipelineSample, Tracker};
use crate::lag::workers::LiveWorkers;
use redrive_core::config::policy::OwnConsumer;
use redrive_core::config::tenant::Tenant;
use redrive_core::record::HeaderName;
use redrive_core::record::position::{Lane, Offset, Partition, TopicName};
use redrive_core::state::commit_mark::{CommitMark, ResumeState};
use redrive_core::state::deferred::{BackloggedTopics, DeferredSummary};
use redrive_core::state::finished::FinishedField;
use redrive_core::state::loss::Lost;
use redrive_core::state::repartition::Growth;
use redrive_core::state::tier_counts::{TierCount, TierCounts, TierPosition};
use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_kafka::admin::offsets::{OffsetSnapshot, Offsets, Peek, Retention};
use redrive_kafka::consumer::reader::LaneId;
use redrive_topology::environment::Process;
use redrive_topology::model::{Pipeline, Topology};

const TOPOLOGY: &str = "edition = 2\napp = 'shop'\nkafka.bootstrap = ['kafka:9092']\n[pipeline.pay]\nsource = 'in'\nstart = 'earliest'\n\
                        handler.passthrough = {}\nretry = { tiers = ['1m', '2d'], deadline = '7d' }\norder.while-retrying = 'park'";

#[derive(Default)]
pub(super) struct Log {
    /// The timestamp of each offset, and whether it is a record.
    pub(super) entries: Vec<(Timestamp, bool)>,
    pub(super) start: usize,
    /// The next offset to handle. It is the group's offset unless a call hangs.
    pub(super) committed: usize,
    /// The offset of a record whose call hangs while later records finish.
    hanging: Option<usize>,
    open: Option<usize>,
}

impl Log {
    pub(super) fn offsets(&self) -> Offsets {
        Offsets {
            start: offset(self.start),
            committed: Some(offset(self.hanging.unwrap_or(self.committed))),
            first_waiting: None,
            stable: offset(self.stable()),
            high: offset(self.entries.len()),
        }
    }

    pub(super) fn stable(&self) -> usize {
        self.open.unwrap_or(self.entries.len())
    }

    pub(super) fn first(&self, from: usize) -> Option<(Offset, Timestamp)> {
        let (place, (stamp, _)) = self
            .entries
            .iter()
            .enumerate()
            .skip(from)
            .find(|(_, (_, is_record))| *is_record)?;
        Some((offset(place), *stamp))
    }
}

pub(super) fn offset(place: usize) -> Offset {
    Offset(place.try_into().unwrap())
}

pub(super) struct World {
    pipeline: Pipeline,
    time: Duration,
    logs: BTreeMap<Lane, Log>,
    mark: CommitMark,
    retention: Retention,
    /// Per second.
    arrive: usize,
    handle: usize,
    /// One in this many records needs a call. The others are filtered out.
    call_every: usize,
    deferred: Option<DeferredSummary>,
    backlogged: BackloggedTopics,
    switches: BTreeSet<String>,
    pub(super) worker: Heartbeat,
    /// Of task 0 in the last heartbeat. Steps change those in `worker`.
    sent_keys: Option<KeySummary>,
    board: HeartbeatCache,
    tracker: Tracker,
    traffic: Option<Traffic>,
    pub(super) peeks: usize,
    pub(super) topics: SourceTopics,
    pub(super) lag: PipelineLag,
}

impl World {
    pub(super) fn new() -> Self {
        let pipeline = Topology::compile(TOPOLOGY, "f", &Process)
            .unwrap()
            .pipelines
            .remove(0);
        Self {
            logs: pipeline
                .policy
                .topic_lanes()
                .map(|lane| (lane, Log::default()))
                .collect(),
            pipeline,
            time: Duration::ZERO,
            mark: "1 seq=1 by=1 of=2".parse().unwrap(),
            retention: Retention::Age(Duration::from_secs(7 * 86_400)),
            arrive: 0,
            handle: 100,
            call_every: 1,
            deferred: None,
            backlogged: BackloggedTopics::default(),
            switches: BTreeSet::new(),
            worker: Heartbeat {
                tasks: [0, 1].map(|task| (task, TaskHeartbeat::default())).into(),
                ..Heartbeat::default()
            },
            sent_keys: None,
            board: HeartbeatCache::default(),
            tracker: Tracker::default(),
            traffic: None,
            peeks: 0,
            topics: SourceTopics::default(),
            lag: PipelineLag::default(),
        }
    }

    fn now(&self) -> Now {
        Now {
            wall: Timestamp::from_millis(1_700_000_000_000).plus(self.time),
            mono: Monotonic::from_start(self.time),
        }
    }

    fn is(&self, switch: &str) -> bool {
        self.switches.contains(switch)
    }

    fn lane(&self, word: &str) -> Lane {
        self.pipeline
            .policy
            .topic_lanes()
            .find(|lane| self.pipeline.label_of(*lane) == word)
            .unwrap()
    }

    fn log(&mut self, word: &str) -> &mut Log {
        if self.topics.list.contains(word) {
            return self.topics.logs.entry(word.to_owned()).or_default();
        }
        self.logs.get_mut(&self.lane(word)).unwrap()
    }

    fn task(&mut self, number: &str) -> &mut TaskHeartbeat {
        self.worker.tasks.get_mut(&number.parse().unwrap()).unwrap()
    }

    fn traffic(&mut self) -> &mut Traffic {
        self.traffic.as_mut().unwrap()
    }

    pub(super) fn hear(&self, key: &str, heartbeat: &serde_json::Value) {
        let value = heartbeat.to_string();
        self.board
            .ingest(key.as_bytes(), Some(value.as_bytes()), self.now().mono);
    }

    /// Runs timeline steps, which `tests/vectors/lag-timelines.txt` documents.
    #[expect(clippy::too_many_lines, reason = "one arm for each step")]
    pub(super) fn play(&mut self, steps: &str) {
        for step in steps.split(',') {
            let now = self.now();
            let count = |word: &str| word.parse::<usize>().unwrap();
            let ago = |word: &str| {
                Timestamp::from_millis(now.wall.as_millis() - 1000 * word.parse::<i64>().unwrap())
            };
            match step.split_whitespace().collect::<Vec<_>>()[..] {
                ["wait", seconds] => (0..count(seconds)).for_each(|_| self.second()),
                ["skip", seconds] => self.time += Duration::from_secs(seconds.parse().unwrap()),
                ["arrive", rate] => self.arrive = count(rate),
                ["handle", rate] => self.handle = count(rate),
                ["rate", rate] => self.worker.calls.rate = rate.parse().ok(),
                ["call-every", records] => self.call_every = count(records),
                ["write", lane, records, age] => {
                    self.log(lane)
                        .entries
                        .extend(vec![(ago(age), true); count(records)])
                }
                ["defer", summary] => {
                    self.deferred = DeferredSummary::read(&format!("2 deferred={summary}"))
                }
                ["backlogged", topic] => {
                    self.backlogged = BackloggedTopics::new(vec![(1, &Tenant::from(topic))]);
                }
                ["stored-due", age] => self.deferred.as_mut().unwrap().stored_due = Some(ago(age)),
                ["tenant", name, state, deferred] => {
                    let top = [(name, state, count(deferred), 0)];
                    let summary = serde_json::json!({ "names": "private", "top": top });
                    self.worker.tenants = serde_json::from_value(summary).unwrap();
                }
                ["hang", lane] => self.log(lane).hanging = Some(self.log(lane).committed),
                ["unhang", lane] => {
                    self.log(lane).hanging = None;
                    let progress = &mut self.task("0").progress;
                    progress.completed += 1;
                    progress.taken += u64::from(lane == "source");
                }
                ["open", lane] => self.log(lane).open = Some(self.log(lane).entries.len()),
                ["end", lane] => {
                    self.log(lane).open = None;
                    self.log(lane).entries.push((now.wall, false));
                }
                ["delete", lane, records] => self.log(lane).start += count(records),
                ["sources", ref patterns @ ..] => {
                    self.pipeline.policy.sources = Some(self.topics.configure(patterns).into())
                }
                ["forbid", topic] => drop(self.topics.forbidden.insert(topic.to_owned())),
                [step @ ("copier" | "no-copier")] => self.topics.has_no_copier = step != "copier",
                ["drop", topic] if self.topics.list.contains(topic) => {
                    drop(self.topics.logs.remove(topic))
                }
                ["drop", lane] => drop(self.logs.remove(&self.lane(lane))),
                ["retention", "never"] => self.retention = Retention::Never,
                ["retention", "size"] => self.retention = Retention::Size,
                ["retention", seconds] => {
                    self.retention = Retention::Age(now.wall.since(ago(seconds)))
                }
                ["hold", records] => self.mark.resume = ResumeState::Holding(count(records)),
                ["oldest-held", age] => {
                    let keys = self.task("0").keys.get_or_insert_with(KeySummary::default);
                    keys.oldest_held = (age != "none").then(|| ago(age).as_millis());
                }
                ["new-owner"] => self.sent_keys = None,
                ["strict"] => {
                    self.pipeline.policy.order.mode =
                        redrive_core::config::policy::OrderMode::Strict
                }
                ["due"] => self.pipeline.policy.due = Some(HeaderName::new("at")),
                ["stop-key", case, age, waiting] => {
                    let oldest = [(ago(age).as_millis(), case, count(waiting))];
                    let summary = serde_json::json!({ "count": 1, "waiting": count(waiting), "oldest": oldest });
                    self.worker.stopped_keys = serde_json::from_value(summary).unwrap();
                }
                ["memory-full"] => {
                    let summary = serde_json::json!({ "is_full": true });
                    self.worker.tenants = serde_json::from_value(summary).unwrap();
                }
                ["hung-calls", calls] => {
                    let ages = std::iter::repeat_n(Duration::from_secs(20), count(calls));
                    self.worker.hung =
                        hung_calls(ages, Some(64), self.pipeline.policy.handler_timeout);
                }
                ["data-warning", text] => self.worker.data_warnings.push(text.to_string()),
                ["timeout", seconds] => {
                    self.pipeline.policy.handler_timeout = now.wall.since(ago(seconds))
                }
                ["consumer"] => {
                    let policy = &mut self.pipeline.policy;
                    let group = "billing".to_owned();
                    policy.consumer = Some(OwnConsumer::new(group));
                    policy.outputs.main = Some(TopicName::new("billing.retry"));
                }
                [jobs, ..] if jobs.starts_with("jobs=") => {
                    let mark = format!("1 seq=1 by=1 of=2 {}", step.trim());
                    self.mark.jobs = mark.parse::<CommitMark>().unwrap().jobs;
                }
                ["traffic"] => self.traffic = Some(Traffic::default()),
                ["fail", who, share, status] => {
                    let fault = (who.to_owned(), share.parse().unwrap(), status.parse().ok());
                    self.traffic().faults.push(fault);
                }
                ["stall", who] => self.traffic().faults.push((who.to_owned(), 100, None)),
                ["heal"] => {
                    self.traffic().faults.clear();
                    self.traffic().latency = None;
                }
                ["blocker", attempt] => self.traffic().blocker = attempt.parse().ok(),
                ["first-failure", age] => self.traffic().blocked_since = Some(ago(age)),
                ["first-tier", seconds] => {
                    self.pipeline.policy.schedule.delays[0] = now.wall.since(ago(seconds))
                }
                ["names", names] => {
                    let summary = serde_json::json!({ "names": names });
                    self.worker.tenants = serde_json::from_value(summary).unwrap();
                }
                ["paused-tenant", name, deferred] => {
                    let top = [(name, "paused", count(deferred), 0)];
                    let pauses =
                        serde_json::json!({ name: { "by": "ada", "at": 5, "ticket": "OPS-1" } });
                    let summary =
                        serde_json::json!({ "names": "private", "top": top, "pauses": pauses });
                    self.worker.tenants = serde_json::from_value(summary).unwrap();
                }
                ["cases", open] => {
                    let mut cases = CaseSummary::default();
                    self.task("1").cases = Some(cases.clone());
                    let open = (open.parse().unwrap(), now.wall.as_millis());
                    cases.states.insert("open".to_owned(), open);
                    self.task("0").cases = Some(cases);
                }
                ["peer"] => {
                    let heartbeat =
                        serde_json::json!({ "at": now.wall.as_millis(), "host": "shop-1" });
                    self.board
                        .ingest(b"pay/1/0", Some(heartbeat.to_string().as_bytes()), now.mono);
                }
                ["peer-stops"] => self.board.ingest(b"pay/1/0", None, now.mono),
                ["ack"] => self.mark.lost = None,
                ["pause", task] => {
                    self.task(task).pause = Some(PauseSummary {
                        by: Some("ada".to_owned()),
                        ..PauseSummary::default()
                    })
                }
                ["block", by] => self.task("0").blocked = vec![by.to_owned()],
                ["ask", ref words @ ..] => self.task("0").asks = Some(words.join(" ")),
                ["block-all", by] => self.worker.blocked = vec![by.to_owned()],
                ["trip", why] => (self.worker.open, self.worker.breaker) = (true, why.to_owned()),
                ["restore"] => self.task("0").restoring = true,
                ["growing"] => self.task("0").growing = true,
                ["keys-move"] => self.mark.growth = Growth::Moving,
                ["revoke"] => drop(self.worker.tasks.remove(&1)),
                ["go-on"] => {
                    self.worker = Heartbeat {
                        writer: self.worker.writer + 1,
                        ..Self::new().worker
                    };
                    self.switches.clear();
                }
                ["stop"] => {
                    self.board.ingest(b"pay/0/0", None, now.mono);
                    self.play("killed");
                }
                ["new-tracker"] => self
                    .board
                    .note("pay", std::mem::take(&mut self.tracker).learnt),
                ["new-reader"] => {
                    let learnt = std::mem::take(&mut self.tracker).learnt;
                    self.board = HeartbeatCache::default();
                    self.board.note("pay", learnt);
                }
                ["load", calls, noise, seed] => {
                    let [calls, noise, seed] =
                        [calls, noise, seed].map(|word| word.parse().unwrap());
                    self.traffic().set_load(calls, noise, seed);
                }
                ["latency", millis] => {
                    self.traffic().latency = Some(Duration::from_millis(millis.parse().unwrap()))
                }
                [
                    switch @ ("killed" | "mute" | "outage" | "deaf" | "failing" | "limited"
                    | "unfetched" | "transactional" | "grown" | "leaderless" | "ahead"
                    | "uncounted"),
                ] => drop(self.switches.insert(switch.to_owned())),
                _ => panic!("`{step}` is not a step"),
            }
        }
    }

    fn second(&mut self) {
        self.time += EVERY;
        let now = self.now();
        let written =
            &[(now.wall, true), (now.wall, false)][..=usize::from(self.is("transactional"))];
        self.logs
            .entry(Lane::Source)
            .and_modify(|log| log.entries.extend(written.repeat(self.arrive)));
        if !self.is("killed") {
            if let Some(input) = self.logs.get_mut(&Lane::Source) {
                self.topics.copy(input, now.wall);
            }
            let mut before = self.worker.clone();
            before.tasks.entry(0).or_default().keys = self.sent_keys;
            self.work(
                now.wall
                    .plus(Duration::from_secs(if self.is("ahead") { 600 } else { 0 })),
            );
            if let Some(traffic) = &mut self.traffic {
                traffic.second(
                    &mut self.worker,
                    self.pipeline.policy.handler_timeout,
                    now.mono,
                );
            }
            self.worker.follow(&before, EVERY);
            self.sent_keys = self.task("0").keys;
            if !self.is("mute") && !self.is("deaf") {
                self.board.ingest(
                    b"pay/0/0",
                    Some(&serde_json::to_vec(&self.worker).unwrap()),
                    now.mono,
                );
            }
        }
        if self.time.as_secs().is_multiple_of(2) {
            self.refresh(now);
        }
    }

    fn work(&mut self, now: Timestamp) {
        self.worker.at = now.as_millis();
        let learnt = self.board.learnt("pay/0/0");
        self.worker.saw_growth = learnt.saw_growth;
        self.worker.memory = learnt.memory;
        let works =
            self.worker.works_on(&self.worker.tasks[&0]) && !self.worker.tasks[&0].restoring;
        let succeeds = !self.is("failing");
        let queued = self.is("limited");
        let fetches = works && !self.is("unfetched");
        let task = self.worker.tasks.get_mut(&0).unwrap();
        task.heads.clear();
        for (lane, log) in self.logs.iter_mut().filter(|_| fetches) {
            if log.committed < log.start {
                self.mark.lost = Some(Lost::after(
                    self.mark.lost,
                    offset(log.start).since(offset(log.committed)),
                    now,
                ));
                log.committed = log.start;
            }
            for left in (0..=self.handle).rev() {
                let Some((at, stamp)) = log
                    .first(log.committed)
                    .filter(|(at, _)| *at < offset(log.stable()))
                else {
                    log.committed = log.stable();
                    break;
                };
                let due = self
                    .pipeline
                    .policy
                    .delay_of(*lane)
                    .map_or(stamp.min(now), |delay| stamp.plus(delay));
                if left == 0 || due > now {
                    let head = HeadSummary {
                        offset: at.0,
                        stamp: stamp.as_millis(),
                        due: due.as_millis(),
                        queued,
                        ..HeadSummary::default()
                    };
                    task.heads
                        .insert(self.pipeline.label_of(*lane).to_owned(), head);
                    break;
                }
                log.committed = at.next().0.try_into().unwrap();
                self.mark.sequence = self.mark.sequence.next();
                if log.hanging.map(offset) == Some(at) {
                    continue;
                }
                let share = self.worker.calls.shares.entry("new".to_owned());
                share.or_default().calls +=
                    u64::from(log.committed.is_multiple_of(self.call_every));
                task.progress.completed += u64::from(succeeds);
                if *lane == Lane::Source {
                    task.progress.offset = log.hanging.map_or(at.next(), offset).0;
                    task.progress.taken += 1;
                }
            }
            if let Some((at, stamp)) = log.hanging.and_then(|at| log.first(at)) {
                let delay = self.pipeline.policy.delay_of(*lane).unwrap_or_default();
                let head = HeadSummary {
                    offset: at.0,
                    stamp: stamp.as_millis(),
                    due: stamp.plus(delay).as_millis(),
                    ..HeadSummary::default()
                };
                task.heads
                    .insert(self.pipeline.label_of(*lane).to_owned(), head);
            }
        }
    }

    fn reading(&self, now: Timestamp) -> OffsetSnapshot {
        let mut reading = OffsetSnapshot {
            marks: [(Partition(0), self.mark)].into(),
            deferred: self
                .deferred
                .iter()
                .map(|deferred| (Partition(0), *deferred))
                .collect(),
            backlogged: self.backlogged.clone(),
            sources: self
                .pipeline
                .policy
                .sources
                .as_ref()
                .map(|_| self.topics.snapshot()),
            ..OffsetSnapshot::default()
        };
        for (&lane, log) in &self.logs {
            let partitions = if self.is("grown") && lane != Lane::Source {
                1
            } else {
                2
            };
            reading.partitions.insert(lane, partitions);
            reading.retention.insert(lane, self.retention);
            let led = if self.is("leaderless") { 1 } else { partitions };
            for (partition, log) in (0..).map(Partition).zip([log, &Log::default()]).take(led) {
                let waits = |delay| {
                    log.entries
                        .iter()
                        .position(|(stamp, _)| stamp.plus(delay) >= now)
                };
                let offsets = log.offsets();
                let finished = offsets.committed.unwrap().next()..offset(log.committed);
                if !finished.is_empty() {
                    let field = FinishedField {
                        count: finished.end.since(finished.start),
                        listed: std::iter::once(finished).collect(),
                    };
                    reading.finished.insert(LaneId { partition, lane }, field);
                    reading.format_2.insert(partition);
                }
                let first_waiting = self
                    .pipeline
                    .policy
                    .delay_of(lane)
                    .and_then(waits)
                    .map(offset);
                reading.offsets.insert(
                    LaneId { partition, lane },
                    Offsets {
                        first_waiting,
                        ..offsets
                    },
                );
            }
        }
        if !self.is("uncounted") {
            let counts = self.tier_counts(&reading);
            reading.tier_counts.insert(Partition(0), counts);
        }
        reading
    }

    /// The open jobs are the first records of the tiers.
    fn tier_counts(&self, reading: &OffsetSnapshot) -> TierCounts {
        let mut jobs = self.mark.jobs.map_or(0, |jobs| jobs.open);
        let tiers = self
            .logs
            .iter()
            .filter(|(lane, _)| matches!(lane, Lane::Tier(_)));
        let counts = tiers.map(|(&lane, log)| {
            let unread = log.entries.iter().take(log.stable()).skip(log.committed);
            let records = unread.filter(|(_, is_record)| *is_record).count();
            let polls = jobs.min(records);
            jobs -= polls;
            let count = TierCount {
                retries: (records - polls
                    + usize::from(log.hanging.is_some_and(|at| at < log.committed)))
                .try_into()
                .unwrap(),
                polls: polls.try_into().unwrap(),
                counted_from: None,
            };
            let partition = Partition(0);
            let finished = reading.finished.get(&LaneId { partition, lane });
            let position = TierPosition::new(
                self.pipeline.policy.name_of(lane).as_bytes(),
                log.offsets().committed.unwrap(),
                finished.map_or(0, |finished| finished.count),
            );
            (position, count)
        });
        TierCounts::new(counts.collect(), usize::MAX)
    }

    fn refresh(&mut self, now: Now) {
        let reading = &if self.is("outage") {
            OffsetSnapshot::default()
        } else {
            self.reading(now.wall)
        };
        let trouble = ["outage", "deaf"]
            .into_iter()
            .find(|switch| self.is(switch))
            .map(str::to_owned);
        let live = self.board.live("pay", now.mono);
        let sample = PipelineSample {
            pipeline: &self.pipeline,
            now,
            reading,
            live_workers: LiveWorkers::of(&live),
            departed: self.board.departed("pay", now.mono),
            trouble,
        };
        self.tracker.sources.follow(&sample, |wanted| {
            self.topics.details(wanted, self.retention)
        });
        let fetch = |peek: Peek| {
            self.peeks += 1;
            (
                peek,
                self.logs[&peek.id.lane].first(peek.from.0.try_into().unwrap()),
            )
        };
        self.lag = self
            .tracker
            .assess(&sample, |wanted| wanted.into_iter().map(fetch).collect());
    }
}
