//! Reports a worker's activity to logs, metrics and health probes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::runtime::clock::Clock;
use crate::runtime::worker::decoder::SchemaErrors;
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Partition, TopicName};
use redrive_core::time::Monotonic;
use redrive_core::worker::calls::CallCounts;
use redrive_core::worker::data_warning::{DataWarningKind, DataWarnings};
use redrive_core::worker::event::{LaneStart, Part, Report, Restored, StopReason};
use redrive_core::worker::fate::FateCounts;
use redrive_kafka::admin::trimming::ExpiringLetters;
use redrive_kafka::consumer::reader::LaneId;
use redrive_kafka::consumer::source::NameTaken;
use redrive_kafka::copier;
use redrive_kafka::restore::last_commit::Tear;
use redrive_kafka::restore::restorer::{FIRST_TASK, Loss, PastEnd, RestoreProgress};
use redrive_ops::http::health::WorkerHealth;
use redrive_ops::lag::calls::CallHistory;
use redrive_ops::lag::dead_letters::DeadLetterHistory;
use redrive_ops::lag::heartbeat::{Heartbeat, LetterRetention};
use redrive_ops::lag::parties::history::PartyHistory;
use redrive_ops::lag::stale;
use redrive_telemetry::Telemetry;
use redrive_telemetry::blocked::BlockedBy;
use redrive_telemetry::event;
use redrive_telemetry::event::task::{Rebalance, TaskState};
use redrive_telemetry::failure_log::FailureLog;
use redrive_telemetry::stale_log::StaleLog;
use redrive_telemetry::tenant_check::{TenantCheck, no_tenant_found};
use redrive_topology::model::Pipeline;

mod blocked;
mod client_errors;
mod sampling;
mod unsettled;

use blocked::{BlockedScope, BlockedTasks};
use client_errors::LoggedErrors;
use sampling::SAMPLE_INTERVAL;
use unsettled::UnsettledTasks;

/// A heartbeat has the messages of each task. The log names the other topics.
const MAX_SCHEMA_ERRORS: usize = 3;

#[derive(Debug)]
pub(crate) struct Reporter {
    telemetry: Arc<Telemetry>,
    health: WorkerHealth,
    clock: Clock,
    tasks: BTreeMap<Partition, OwnedTask>,
    blocked: BlockedTasks,
    /// The lanes that have stopped at a corrupt batch.
    corrupt: BTreeSet<LaneId>,
    /// The keys of the [`SchemaErrors`] of all tasks, as last reported.
    topics_awaiting_schemas: BTreeSet<Option<String>>,
    unsettled: UnsettledTasks,
    sampled_at: Monotonic,
    /// Whether another group member uses this worker's member name.
    is_name_taken: bool,
    calls: CallHistory,
    dead_letters: DeadLetterHistory,
    parties: PartyHistory,
    failure_log: FailureLog,
    stale_log: StaleLog,
    tenant_check: TenantCheck,
    data_warnings: DataWarnings,
    /// The pipeline's workers share `data_warnings`. Each publishes those that it has logged.
    logged_data_warnings: Vec<String>,
    logged_errors: LoggedErrors,
    /// Why the worker is not in its group, as last reported.
    outside_reason: Option<String>,
    /// Why the growth that this worker leads needs an operator.
    growth_problem: Option<String>,
}

#[derive(Debug)]
struct OwnedTask {
    state: TaskState,
    since: Monotonic,
    /// What the last upkeep pass has found.
    letters: Option<LetterRetention>,
    /// The source topic for which its copier waits for an operator.
    blocking_topic: Option<TopicName>,
}

impl Reporter {
    pub(crate) fn new(telemetry: Arc<Telemetry>, health: WorkerHealth, clock: Clock) -> Self {
        Self {
            telemetry,
            blocked: BlockedTasks::new(health.clone()),
            health,
            clock,
            tasks: BTreeMap::new(),
            corrupt: BTreeSet::new(),
            topics_awaiting_schemas: BTreeSet::new(),
            unsettled: UnsettledTasks::default(),
            sampled_at: clock.mono(),
            is_name_taken: false,
            calls: CallHistory::default(),
            dead_letters: DeadLetterHistory::default(),
            parties: PartyHistory::default(),
            failure_log: FailureLog::default(),
            stale_log: StaleLog::default(),
            tenant_check: TenantCheck::default(),
            data_warnings: DataWarnings::default(),
            logged_data_warnings: Vec::new(),
            logged_errors: LoggedErrors::default(),
            outside_reason: None,
            growth_problem: None,
        }
    }

    /// Makes [`Self::fetched`] warn if the first source records have no tenant.
    pub(crate) const fn expect_tenants(&mut self) {
        self.tenant_check = TenantCheck::start();
    }

    /// Makes [`Self::record_calls`] log these warnings, and [`Self::complete`] publish them.
    pub(crate) fn watch_data(&mut self, warnings: DataWarnings) {
        self.data_warnings = warnings;
    }

    /// Whether this process has seen the name of a tenant repeat a masked field.
    pub(crate) fn has_masked_tenant(&self) -> bool {
        self.data_warnings.has(DataWarningKind::MaskedTenant)
    }

    pub(crate) const fn telemetry(&self) -> &Arc<Telemetry> {
        &self.telemetry
    }

    pub(crate) const fn health(&self) -> &WorkerHealth {
        &self.health
    }

    pub(crate) const fn parties(&mut self) -> &mut PartyHistory {
        &mut self.parties
    }

    /// The worker is still waiting for brokers at startup.
    pub(crate) fn starting(&mut self) {
        let now = self.clock.mono();
        self.health.starting(now);
        self.advance(now);
    }

    /// Both producers are initialised and the source is subscribed.
    pub(crate) fn started(&self, transactional_id: &str) {
        self.health.producers_ready();
        // One per producer.
        let ids = [0, 1].map(|slot| format!("{transactional_id}.{slot}"));
        event::worker::started(&self.telemetry, &ids);
    }

    /// Returns the time until the worker samples its statistics and publishes its heartbeat.
    pub(crate) fn until_next_sample(&self, now: Monotonic) -> Duration {
        SAMPLE_INTERVAL.saturating_sub(now.since(self.sampled_at))
    }

    /// Records the calls since the previous sample, and logs their failures and data warnings.
    pub(crate) fn record_calls(&mut self, mut counts: CallCounts) {
        self.awaits_topology(std::mem::take(&mut counts.unsettled));
        let now = self.clock.mono();
        event::calls::sampled(&self.telemetry, &counts);
        for entry in self.failure_log.record(&counts, now) {
            event::calls::failures(&self.telemetry, entry);
        }
        counts.equal_ids.warn(&self.data_warnings);
        self.parties.record(counts.parties.clone(), now);
        self.calls.record(counts, now);
        for warning in self.data_warnings.take() {
            event::data_warning::found(&self.telemetry, &warning);
            let text = format!("{}; {}", warning.message, warning.hint);
            self.logged_data_warnings.push(text);
        }
    }

    /// Records the last calls of a worker that stops, and logs the failures and stale records that
    /// no summary has covered.
    pub(crate) fn record_last_calls(&mut self, counts: CallCounts) {
        self.record_calls(counts);
        if let Some(summary) = self.failure_log.flush(self.clock.mono()) {
            event::calls::failures(&self.telemetry, summary);
        }
        for entry in self.stale_log.flush(self.clock.mono()) {
            event::stale::dropped(&self.telemetry, &entry);
        }
    }

    /// Adds what the engine does not know to a heartbeat: recent calls, stale records, data warnings,
    /// errors and the causes of blocking. Removes tasks that have just closed.
    pub(crate) fn complete(&self, heartbeat: &mut Heartbeat) {
        heartbeat.set_calls(
            self.calls
                .summary(self.telemetry.handler_url(), self.clock.mono()),
        );
        heartbeat.parties = self
            .parties
            .summary(self.telemetry.handler_url(), self.clock.mono());
        heartbeat.dead_letters = self.dead_letters.summary(self.clock.mono());
        heartbeat.stale = stale::summary(&self.stale_log, self.clock.mono());
        heartbeat
            .data_warnings
            .clone_from(&self.logged_data_warnings);
        heartbeat.notices = self.telemetry.notices(self.clock.now());
        let (blocked, mut remedies) = self.health.blocking_causes();
        let worker_wide = blocked.into_iter().filter(|by| !self.blocked.has(*by));
        heartbeat.blocked = worker_wide.map(|by| by.as_str().to_owned()).collect();
        heartbeat.tasks.retain(|&task, entry| {
            entry.blocked = self
                .blocked
                .causes(Partition(task))
                .map(|by| by.as_str().to_owned())
                .collect();
            entry.asks = remedies.remove(&Partition(task));
            let owned = self.tasks.get(&Partition(task));
            if let Some(cases) = &mut entry.cases {
                cases.letters = owned.and_then(|task| task.letters);
            }
            entry.blocking_topic =
                owned.and_then(|task| Some(task.blocking_topic.as_ref()?.to_string()));
            let state = owned.map(|task| task.state);
            entry.growing = state == Some(TaskState::Growing);
            state.is_some()
        });
    }

    /// Counts blocked time and logs stale records, at most once per sampling interval.
    pub(crate) fn advance(&mut self, now: Monotonic) {
        if now.since(self.sampled_at) >= SAMPLE_INTERVAL {
            self.sampled_at = sampling::tick_of(now);
            event::worker::time_passed(&self.telemetry, now);
            for entry in self.stale_log.poll(now) {
                event::stale::dropped(&self.telemetry, &entry);
            }
        }
    }

    /// Also called for an empty assignment.
    pub(crate) fn assigned(&mut self, partitions: &[Partition]) {
        if std::mem::take(&mut self.is_name_taken) {
            self.health.unblocked(BlockedBy::MemberName);
            let now = self.clock.mono();
            event::worker::instance_id_acquired(&self.telemetry, now);
        }
        event::task::rebalance(&self.telemetry, Rebalance::Assigned, partitions);
        self.restoring(partitions);
        self.health.assigned(self.tasks.len());
    }

    /// These tasks were assigned or restarted.
    pub(crate) fn restoring(&mut self, partitions: &[Partition]) {
        let state = TaskState::Restoring;
        let since = self.clock.mono();
        for partition in partitions {
            self.tasks.insert(
                *partition,
                OwnedTask {
                    state,
                    since,
                    letters: None,
                    blocking_topic: None,
                },
            );
        }
        self.count_tasks();
    }

    /// Warns if a task has a committed offset but no stored key versions. With `version = "offset"`,
    /// healthy keys have none, and the stored base shows that the state is intact.
    pub(crate) fn check_versions(&self, partition: Partition, found: &Restored) {
        let source = found.lanes.get(Lane::Source.index());
        if let (Some(keys), Some(LaneStart::Committed(next))) = (&found.keys, source)
            && keys.versions.is_empty()
            && keys.offsets.iter().all(|offsets| offsets.stored.is_none())
            && keys.latest.iter().all(|latest| latest.attempts.is_empty())
            && next.0 > 0
        {
            event::task::versions_unknown(&self.telemetry, partition, *next);
        }
    }

    pub(crate) fn revoked(&mut self, partitions: &[Partition]) {
        event::task::rebalance(&self.telemetry, Rebalance::Revoked, partitions);
        for partition in partitions {
            if let Some(task) = self.tasks.get_mut(partition) {
                task.state = TaskState::Leaving;
            }
        }
        self.count_tasks();
    }

    /// The worker counts as outside the group until its next assignment.
    pub(crate) fn lost(&mut self, partitions: &[Partition]) {
        event::task::rebalance(&self.telemetry, Rebalance::Lost, partitions);
        self.health.outside(self.clock.mono());
    }

    /// The task is restored and its lanes are open.
    pub(crate) fn opened(&mut self, partition: Partition) {
        let now = self.clock.mono();
        if let Some(task) = self.tasks.get_mut(&partition) {
            task.state = TaskState::Running;
            let took = now.since(task.since);
            event::task::restored(&self.telemetry, partition, took);
            self.health.restored(partition);
        }
        self.count_tasks();
    }

    pub(crate) fn closed(&mut self, partition: Partition) {
        if self.tasks.remove(&partition).is_none() {
            return;
        }
        event::task::left(&self.telemetry, partition);
        self.health.restored(partition);
        let parts = Part::ALL.map(BlockedScope::Part);
        for scope in parts.into_iter().chain([
            BlockedScope::Positions,
            BlockedScope::Partitions,
            BlockedScope::Source,
            BlockedScope::State,
            BlockedScope::Range,
            BlockedScope::Schemas,
            BlockedScope::Copier,
        ]) {
            self.blocked.unblock(scope, &[partition]);
        }
        self.count_tasks();
    }

    /// The worker is leaving its group.
    pub(crate) fn stopped(&self, reason: &StopReason) {
        self.health.outside(self.clock.mono());
        event::worker::stopped(&self.telemetry, reason);
    }

    pub(crate) fn fetched(&mut self, lane: Lane, records: &[Record]) {
        if lane == Lane::Source && self.tenant_check.record(records).is_some() {
            no_tenant_found(&self.telemetry);
        }
        if !records.is_empty() {
            event::worker::access_granted(&self.telemetry, lane);
        }
        event::task::fetched(&self.telemetry, lane, records.iter().map(size).sum());
    }

    /// An upkeep pass over these tasks has ended.
    pub(crate) fn letters_checked(&mut self, tasks: &[Partition], found: Option<&ExpiringLetters>) {
        for (partition, task) in &mut self.tasks {
            if tasks.contains(partition) {
                let before = task.letters.and_then(|letters| letters.renewed_before);
                task.letters = found.map(|found| {
                    let renewed = found.renewed_before.get(partition);
                    LetterRetention {
                        seconds: found.retention.as_secs(),
                        renewed_before: renewed.map(|time| time.as_millis()).or(before),
                    }
                });
            }
        }
    }

    /// Retention deleted records before they were read. `count` of them were unfinished.
    pub(crate) fn records_lost(&self, loss: Loss, count: u64) {
        let Loss {
            id: LaneId { partition, lane },
            from,
            to,
            cause,
        } = loss;
        if count > 0 {
            event::task::records_lost(&self.telemetry, partition, lane, from..to, count, cause);
        }
    }

    /// Reports the progress of restoring a task's state.
    pub(crate) fn restore_progress(
        &self,
        RestoreProgress {
            partition,
            next,
            end,
        }: RestoreProgress,
    ) {
        if self
            .tasks
            .get(&partition)
            .is_some_and(|task| task.state == TaskState::Restoring)
        {
            event::task::restore_progress(&self.telemetry, partition, next, end);
            self.health.restores(partition, (next, end));
        }
    }

    /// A task, or its source, continues after the next round of a growth.
    pub(crate) fn awaits_growth(&mut self, partition: Partition, detail: &str) {
        if let Some(task) = self.tasks.get_mut(&partition)
            && task.state != TaskState::Leaving
        {
            task.state = TaskState::Growing;
            event::growth::task_waits(&self.telemetry, partition, detail);
            self.count_tasks();
        }
    }

    /// A running task no longer waits for a growth.
    pub(crate) fn source_continues(&mut self, partition: Partition) {
        if let Some(task) = self.tasks.get_mut(&partition)
            && task.state == TaskState::Growing
        {
            task.state = TaskState::Running;
            self.count_tasks();
        }
    }

    /// Replaces the reason why the growth needs an operator. The first task shows it.
    pub(crate) fn set_growth_problem(&mut self, problem: Option<String>) {
        if problem == self.growth_problem {
            return;
        }
        if let Some(detail) = &problem {
            event::growth::needs_operator(&self.telemetry, detail);
        } else {
            event::growth::unblocked(&self.telemetry, FIRST_TASK, self.clock.mono());
            self.blocked
                .unblock(BlockedScope::Partitions, &[FIRST_TASK]);
        }
        self.growth_problem = problem;
        self.show_growth_problem();
    }

    /// The problem outlasts a restart of the task, which clears all that blocks it.
    fn show_growth_problem(&mut self) {
        if let Some(problem) = &self.growth_problem
            && self.tasks.contains_key(&FIRST_TASK)
        {
            let by = BlockedBy::Partitions;
            event::growth::blocked(&self.telemetry, FIRST_TASK, self.clock.mono());
            self.blocked
                .block(BlockedScope::Partitions, by, &[FIRST_TASK]);
            self.health.set_required_action(FIRST_TASK, problem.clone());
        }
    }

    /// A task's state is loaded: its state is usable and its offsets are in range.
    pub(crate) fn state_loaded(&mut self, partition: Partition) {
        let now = self.clock.mono();
        event::state::usable(&self.telemetry, partition, now);
        self.blocked.unblock(BlockedScope::State, &[partition]);
        for by in self.blocked.causes(partition) {
            let out_of_range = self.blocked.tasks(by, BlockedScope::Range);
            if out_of_range.contains(&partition) {
                event::lane::in_range(&self.telemetry, partition, by, now);
            }
        }
        self.blocked.unblock(BlockedScope::Range, &[partition]);
        self.show_growth_problem();
    }

    /// A task's state is unusable, as stored or in memory.
    pub(crate) fn state_unusable(&mut self, partition: Partition, detail: String) {
        if self.tasks.contains_key(&partition) {
            event::state::unusable(&self.telemetry, partition, &detail, self.clock.mono());
            self.blocked
                .block(BlockedScope::State, BlockedBy::StateUnusable, &[partition]);
            self.health.set_required_action(partition, detail);
        }
    }

    /// Blocks a task whose last commit is torn. `status` takes the command at the end for the next step.
    pub(crate) fn torn(&mut self, tear: &Tear, pipeline: &Pipeline) {
        let partition = tear.partition;
        let detail = format!(
            "its last transaction is torn; {}; to handle the records again: redrive repair {}",
            tear.describe(pipeline),
            pipeline.name
        );
        event::transaction::last_commit_torn(
            &self.telemetry,
            partition,
            tear.scope.records,
            &detail,
        );
        self.state_unusable(partition, detail);
    }

    /// A source topic is not copied until an operator acts, or none is any more.
    pub(crate) fn copier_waits(&mut self, wait: Option<(TopicName, String)>) {
        let task = copier::TASK;
        self.blocked.unblock(BlockedScope::Copier, &[task]);
        let Some(owned) = self.tasks.get_mut(&task) else {
            return;
        };
        owned.blocking_topic = None;
        if let Some((topic, reason)) = wait {
            let reason = format!("`{topic}` is not copied: {reason}");
            owned.blocking_topic = Some(topic);
            self.blocked
                .block(BlockedScope::Copier, BlockedBy::Source, &[task]);
            self.health.set_required_action(task, reason);
        }
    }

    /// Replaces the set of tasks that wait for the schema registry.
    pub(crate) fn awaits_schemas(&mut self, mut waiting: BTreeMap<Partition, SchemaErrors>) {
        waiting.retain(|partition, _| self.tasks.contains_key(partition));
        let before = self
            .blocked
            .tasks(BlockedBy::Registry, BlockedScope::Schemas);
        let resolved: Vec<_> = before
            .iter()
            .copied()
            .filter(|task| !waiting.contains_key(task))
            .collect();
        if !resolved.is_empty() {
            event::registry::schemas_resolved(&self.telemetry, &resolved, self.clock.mono());
            self.blocked.unblock(BlockedScope::Schemas, &resolved);
        }
        let logged = std::mem::take(&mut self.topics_awaiting_schemas);
        let mut new = BTreeMap::new();
        for (task, errors) in &waiting {
            for (topic, detail) in errors {
                if !before.contains(task) || !logged.contains(topic) {
                    let (tasks, _) = new.entry(topic).or_insert((Vec::new(), detail));
                    tasks.push(*task);
                }
            }
            self.topics_awaiting_schemas.extend(errors.keys().cloned());
            self.health.set_required_action(*task, summarise(errors));
        }
        for (partitions, detail) in new.into_values() {
            let now = self.clock.mono();
            event::registry::schemas_awaited(&self.telemetry, &partitions, detail, now);
            self.blocked
                .block(BlockedScope::Schemas, BlockedBy::Registry, &partitions);
        }
    }

    /// Adds to the tasks whose records wait for another topology, and drops those that no longer have any.
    fn awaits_topology(&mut self, seen: BTreeMap<Partition, BTreeSet<String>>) {
        let now = self.clock.mono();
        let is_owned = |task| self.tasks.contains_key(&task);
        for (detail, partitions) in self.unsettled.update(seen, is_owned, now) {
            event::unsettled::records_wait(&self.telemetry, &partitions, &detail, now);
        }
        let waiting = self.unsettled.summaries();
        let (scope, by) = (BlockedScope::Unsettled, BlockedBy::Topology);
        let before = self.blocked.tasks(by, scope).into_iter();
        let resolved: Vec<_> = before.filter(|task| !waiting.contains_key(task)).collect();
        if !resolved.is_empty() {
            event::unsettled::resolved(&self.telemetry, &resolved, now);
            self.blocked.unblock(scope, &resolved);
        }
        for (task, summary) in waiting {
            self.blocked.block(scope, by, &[task]);
            self.health.set_required_action(task, summary);
        }
    }

    /// Replaces the set of lanes that are stopped at a corrupt batch.
    pub(crate) fn corrupt_batches(&mut self, batches: BTreeMap<LaneId, String>) {
        let before = std::mem::replace(&mut self.corrupt, batches.keys().copied().collect());
        let resumed = before
            .iter()
            .filter(|id| !batches.contains_key(id))
            .map(|id| (*id, None));
        let stopped = batches.iter().filter(|(id, _)| !before.contains(id));
        let stopped = stopped.map(|(id, detail)| (*id, Some(detail.as_str())));
        for (LaneId { partition, lane }, detail) in resumed.chain(stopped) {
            let by = BlockedBy::from(lane);
            let now = self.clock.mono();
            event::corrupt::batch(&self.telemetry, partition, lane, by, detail, now);
            if let Some(detail) = detail {
                self.blocked
                    .block(BlockedScope::Corrupt(lane), by, &[partition]);
                self.health
                    .set_required_action(partition, detail.to_owned());
            } else {
                self.blocked
                    .unblock(BlockedScope::Corrupt(lane), &[partition]);
            }
        }
    }

    /// A task cannot start, because a lane's committed offset is past the log end.
    pub(crate) fn out_of_range(&mut self, lane: &PastEnd, topic: &TopicName) {
        let PastEnd {
            id,
            next,
            end,
            correction,
            ..
        } = *lane;
        let partition = id.partition;
        let by = BlockedBy::from(id.lane);
        let is_known = self
            .blocked
            .tasks(by, BlockedScope::Range)
            .contains(&partition);
        if self.tasks.contains_key(&partition) && !is_known {
            event::task::past_log_end(&self.telemetry, partition, id.lane, next, end, correction);
            event::lane::out_of_range(&self.telemetry, partition, by, self.clock.mono());
            self.blocked.block(BlockedScope::Range, by, &[partition]);
            let detail = format!(
                "in topic `{topic}`, partition {partition}, the group's offset {next} is past the log \
                 end offset {end}; stop all workers and reset the offset to {correction}"
            );
            self.health.set_required_action(partition, detail);
        }
    }

    /// A lane's topic was deleted. The work that depends on it waits until it exists again.
    pub(crate) fn on_topic_deleted(&self, lane: Lane, blocks: Option<BlockedBy>) {
        blocks.into_iter().for_each(|by| self.health.blocked(by));
        event::lane::topic_deleted(&self.telemetry, lane, blocks, self.clock.mono());
    }

    /// A lane's topic exists again.
    pub(crate) fn on_topic_available(&self, lane: Lane, blocked: Option<BlockedBy>) {
        blocked.into_iter().for_each(|by| self.health.unblocked(by));
        event::lane::topic_available(&self.telemetry, lane, blocked, self.clock.mono());
    }

    pub(crate) fn committed(&mut self, counts: &FateCounts, stored: &FateCounts) {
        let now = self.clock.mono();
        event::report::committed(&self.telemetry, counts, now);
        self.stale_log.record(counts, stored, now);
        self.dead_letters.record(counts, now);
    }

    /// Handles a report from the engine.
    pub(crate) fn reported(&mut self, mut report: Report) {
        // The engine may still report on closed tasks, which would never be unblocked.
        if let Report::Blocked { partitions, .. } = &mut report {
            partitions.retain(|partition| self.tasks.contains_key(partition));
            if partitions.is_empty() {
                return;
            }
        }
        if let Report::Stale { partition, .. } | Report::HeldLimitReached { partition } = &report
            && !self.tasks.contains_key(partition)
        {
            return;
        }
        event::report::reported(&self.telemetry, &report, self.clock.mono());
        match &report {
            Report::Blocked {
                part,
                partitions,
                target,
                ..
            } => {
                // Only one topic blocks a part at a time, so this cause replaces the previous one.
                self.blocked.unblock(BlockedScope::Part(*part), partitions);
                self.blocked
                    .block(BlockedScope::Part(*part), (*target).into(), partitions);
            }
            Report::Stale { partition, ranges } => {
                self.blocked.block(
                    BlockedScope::Positions,
                    BlockedBy::PositionsStale,
                    &[*partition],
                );
                self.health
                    .set_required_action(*partition, self.telemetry.resume_command(ranges));
            }
            Report::RepeatsAccepted { partition } => {
                self.blocked.unblock(BlockedScope::Positions, &[*partition])
            }
            Report::Unblocked {
                part, partitions, ..
            } => self.blocked.unblock(BlockedScope::Part(*part), partitions),
            Report::HeldLimitReached { partition } => {
                self.blocked
                    .block(BlockedScope::Source, BlockedBy::Held, &[*partition])
            }
            Report::HeldLimitCleared { partition } => {
                self.blocked.unblock(BlockedScope::Source, &[*partition])
            }
            Report::RetriesMissing { .. }
            | Report::HeldLost { .. }
            | Report::Answered { .. }
            | Report::KeysExpired { .. }
            | Report::Breaker(_)
            | Report::OutageStarted
            | Report::OutageEnded
            | Report::Pause { .. }
            | Report::CrashIsolationStarted { .. }
            | Report::CrashIsolationEnded { .. }
            | Report::Replayed(..)
            | Report::InvariantViolated(_) => {}
        }
    }

    /// A consumer reported an error that may recur.
    pub(crate) fn consumer_failed(&mut self, detail: &str) {
        if self.logged_errors.admit(detail, self.clock.mono()) {
            event::connection::consumer_failed(&self.telemetry, detail);
        }
    }

    /// Replaces the reason why the worker cannot join its group or has left it.
    pub(crate) fn outside_group(&mut self, reason: Option<String>) {
        if reason != self.outside_reason {
            let detail = reason.as_deref();
            event::connection::outside_group(&self.telemetry, detail);
            self.health.outside_because(reason.clone());
            self.outside_reason = reason;
        }
    }

    /// The worker cannot join yet because another member uses its name.
    pub(crate) fn name_taken(&mut self, taken: &NameTaken) {
        let now = self.clock.mono();
        self.is_name_taken = true;
        self.health.blocked(BlockedBy::MemberName);
        self.health.waits_for_name(now.plus(taken.within));
        let NameTaken {
            name,
            within,
            detail,
        } = taken;
        event::worker::instance_id_in_use(&self.telemetry, name, *within, detail, now);
    }

    /// All brokers are unreachable.
    pub(crate) fn broker_lost(&self, detail: &str) {
        self.health.blocked(BlockedBy::Broker);
        event::worker::brokers_unreachable(&self.telemetry, detail, self.clock.mono());
    }

    /// A broker is reachable again.
    pub(crate) fn broker_found(&self) {
        self.health.unblocked(BlockedBy::Broker);
        event::worker::broker_reachable(&self.telemetry, self.clock.mono());
    }

    fn count_tasks(&self) {
        for state in TaskState::ALL {
            let count = self
                .tasks
                .values()
                .filter(|task| task.state == state)
                .count();
            event::task::counted(&self.telemetry, state, count);
        }
    }
}

/// The bytes of a record's key, value and headers.
fn size(record: &Record) -> usize {
    let of = |part: &Option<bytes::Bytes>| part.as_ref().map_or(0, bytes::Bytes::len);
    let headers = record
        .headers
        .iter()
        .map(|header| header.name.as_str().len().saturating_add(of(&header.value)));
    headers.fold(
        of(&record.key).saturating_add(of(&record.value)),
        usize::saturating_add,
    )
}

fn summarise(errors: &SchemaErrors) -> String {
    let mut parts = Vec::from_iter(errors.values().take(MAX_SCHEMA_ERRORS).cloned());
    let more = errors.len() - parts.len();
    if more > 0 {
        parts.push(format!("and {more} more"));
    }
    parts.join("; ")
}
