//! A worker: one thread of one pipeline, which feeds inputs to the engine and executes its outputs.
//!
//! The engine makes all decisions about records and tasks. [`WorkerLoop`] waits on a single channel
//! and routes between the engine and its parts. A part never calls the loop or the engine: it
//! returns its results, and logs through the [`Reporter`].

use std::collections::{BTreeSet, VecDeque};
use std::num::NonZeroU32;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use crate::runtime::clock::Clock;
use crate::runtime::limits::LimitDistributor;
use crate::runtime::observer::Observer;
use crate::runtime::panic::AbortOnPanic;
use crate::runtime::worker::calls::HandlerCalls;
use crate::runtime::worker::decoder::Decoder;
use crate::runtime::worker::fetch::{FetchResult, Fetcher};
use crate::runtime::worker::heartbeat::HeartbeatPublisher;
use crate::runtime::worker::isolation::IsolationHandle;
use crate::runtime::worker::mailbox::{Mailbox, Wakes, WorkerMessage};
use crate::runtime::worker::reporter::Reporter;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::{Epoch, Lane, Offset, Partition};
use redrive_core::time::{Monotonic, Now};
use redrive_core::worker::batch::BatchResult;
use redrive_core::worker::event::StopReason;
use redrive_core::worker::read::{RestoredTask, TaskRestore};
use redrive_engine::{Engine, Input};
use redrive_kafka::GroupChange;
use redrive_kafka::client::error::ClientError;
use redrive_kafka::consumer::epochs::OwnedEpochs;
use redrive_kafka::consumer::reader::LaneId;
use redrive_kafka::copier::{self, CopierThread};
use redrive_kafka::fail_point;
use redrive_kafka::restore::restorer::{BackgroundResult, FIRST_TASK, Loss, PastEnd, Restorer};
use redrive_kafka::task_reader::case_loader::{CaseLoader, LoadRequest};
use redrive_kafka::task_reader::expiry_scanner::ExpiryScanner;
use redrive_kafka::task_reader::held_reader::HeldReader;
use redrive_kafka::transaction::{TransactorError, TransactorSettings};
use redrive_kafka::upkeep::Upkeep;
use redrive_ops::lag::calls::hung_calls;
use redrive_telemetry::blocked::unread;
use redrive_telemetry::event;
use redrive_telemetry::event::transaction::TearResult;

pub(crate) mod calls;
pub(crate) mod decoder;
pub(crate) mod destinations;
pub(crate) mod fetch;
pub(crate) mod fetch_requests;
pub(crate) mod growth;
pub(crate) mod heartbeat;
pub(crate) mod isolation;
mod letter_check;
pub(crate) mod mailbox;
mod membership;
mod outputs;
pub(crate) mod reporter;
mod start;
mod suspension;
mod transactions;
mod upkeep;

use growth::GrowthLeader;
use letter_check::LetterCheck;
use membership::Membership;
pub(super) use start::WorkerSetup;
use suspension::BrokerReachability;
use transactions::Transactions;
use upkeep::UpkeepSchedule;

/// An active worker polls the consumers at least this often.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A worker without messages or inputs for this long polls only when its heartbeat is due. Records
/// and rebalances wake it, so they are not delayed.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// The number of inputs handled before checking messages, the group and timers.
const BURST: usize = 64;
/// The number of quiet lanes checked per poll. It bounds the cost of an idle worker.
const QUIET_LANES: usize = 128;

/// A worker failed to start or cannot continue. The next owner of its tasks reprocesses uncommitted
/// records.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WorkerError {
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The transactor failed to start.
    #[error(transparent)]
    Transactor(#[from] TransactorError),
    #[error("the transactional producer failed: {detail}")]
    TransactorEnded { detail: String },
    #[error(transparent)]
    Thread(#[from] std::io::Error),
}

/// Whether the event loop continues.
type LoopControl = ControlFlow<StopReason>;

/// The state of a worker thread. Field order matters: users of the consumers must be dropped before
/// the consumers.
#[derive(Debug)]
pub(crate) struct WorkerLoop {
    engine: Engine,
    inputs: VecDeque<Input>,
    /// Outcomes of finished calls. They go to the engine in a batch, while their records are still
    /// cached.
    outcomes: Vec<(DeliveryId, Outcome)>,
    batch_results: VecDeque<BatchResult>,
    calls: HandlerCalls,
    isolation: IsolationHandle,
    restorer: Restorer,
    growth: GrowthLeader,
    case_loader: CaseLoader,
    letter_check: LetterCheck,
    upkeep: Upkeep,
    upkeep_schedule: UpkeepSchedule,
    held_reader: HeldReader,
    /// Present if the pipeline expires keys.
    expiry_scanner: Option<ExpiryScanner>,
    /// Present if the pipeline has `sources`.
    copier: Option<CopierThread>,
    /// Whether the stored start offsets are those of another list of `sources`.
    has_new_list: bool,
    /// The last count that the engine has got.
    source_partitions: Option<usize>,
    transactions: Transactions,
    fetcher: Fetcher,
    epochs: OwnedEpochs,
    membership: Membership,
    clock: Clock,
    inbox: Mailbox,
    wakes: Arc<Wakes>,
    settings: TransactorSettings,
    reporter: Reporter,
    observer: Option<Observer>,
    heartbeat_publisher: HeartbeatPublisher,
    distributor: LimitDistributor,
}

impl WorkerLoop {
    /// Runs until the engine stops, then leaves the group.
    pub(crate) fn run(mut self) -> Result<StopReason, WorkerError> {
        // Dropped before `self`.
        let _abort = AbortOnPanic;
        let result = self.run_until_stopped();
        let stats = self.engine.stats(self.clock.now());
        self.reporter.record_last_calls(stats.calls);
        match result {
            Ok(reason) => {
                fail_point!(Drained);
                self.reporter.stopped(&reason);
                self.leave()?;
                Ok(reason)
            }
            Err(error) => {
                let detail = &error.to_string();
                event::worker::fatal_error(self.reporter.telemetry(), detail);
                Err(error)
            }
        }
    }

    fn run_until_stopped(&mut self) -> Result<StopReason, WorkerError> {
        let mut polled_at = self.clock.mono();
        // The last time that a message arrived or the engine had work.
        let mut active_at = polled_at;
        loop {
            if let ControlFlow::Break(reason) = self.run_engine()? {
                return Ok(reason);
            }
            if let Some(grant) = self
                .isolation
                .poll(self.engine.isolation_request(), self.clock.mono())
            {
                self.inputs.push_front(Input::Isolation(grant));
            }
            let timeout = self.poll_timeout(polled_at, active_at);
            if let Ok(message) = self.inbox.recv_timeout(timeout) {
                // The restorer reports the partition count periodically.
                if !matches!(
                    message,
                    WorkerMessage::Background(BackgroundResult::Source { .. })
                ) {
                    active_at = self.clock.mono();
                }
                self.on_message(message)?;
                // Take waiting messages too, so that the rest of the loop runs once per batch.
                for message in self.inbox.try_iter().take(BURST).collect::<Vec<_>>() {
                    self.on_message(message)?;
                }
            }
            let now = self.clock.mono();
            if self.wakes.take_consumer() || now.since(polled_at) >= POLL_INTERVAL {
                polled_at = now;
                self.poll_consumers()?;
            }
            if let Some(copier) = &mut self.copier {
                copier.follow(self.fetcher.source(), &self.epochs);
            }
            // A change of the isolation lock does not wake the worker.
            let isolation = self.engine.isolation_request();
            if self.has_work() || isolation.wants || isolation.rests {
                active_at = self.clock.mono();
            }
            let now = self.clock.now();
            self.reporter.health().beat(now.mono);
            if self.reporter.until_next_sample(now.mono).is_zero() {
                self.sample(now);
            }
            self.transactions.report_if_slow(&self.reporter);
            // Any other input also advances the engine's time.
            if self.inputs.is_empty()
                && self.engine.poll_timeout(self.clock.now()) == Some(Duration::ZERO)
            {
                self.inputs.push_back(Input::Tick);
            }
        }
    }

    /// Passes one snapshot of the engine's statistics to the metrics, the log and the heartbeat.
    fn sample(&mut self, now: Now) {
        let mut stats = self.engine.stats(now);
        self.reporter.record_calls(std::mem::take(&mut stats.calls));
        let prefetched = self.fetcher.sample_prefetch(now.mono);
        event::limits::stats_sampled(self.reporter.telemetry(), &stats, prefetched);
        let policy = &self.settings.pipeline.policy;
        let hung = hung_calls(
            self.calls.ages(now.mono),
            policy.concurrency,
            policy.handler_timeout,
        );
        // Finding the parties visits every open record, so it waits until a call hangs.
        let slow = hung.map(|_| self.engine.slow_calls(now.mono));
        self.reporter.parties().observe(
            slow.unwrap_or_default(),
            policy.handler_timeout,
            |key| self.engine.held_behind(key),
            now.mono,
        );
        if let Some(tasks) = self.letter_check.due(&stats, now.mono) {
            let now = now.wall;
            // If the thread cannot start, the next check tries again.
            let _ = self
                .case_loader
                .read(LoadRequest::FirstLetters { tasks, now });
        }
        if let Some(tasks) = self.upkeep_schedule.due(&stats, now.mono) {
            // If the thread cannot start, the next pass tries again.
            let _ = self.upkeep.start(tasks, now.wall);
        }
        self.heartbeat_publisher
            .publish(stats, &self.reporter, hung, now);
        self.reporter.advance(now.mono);
        self.calls.rest_if_idle();
    }

    fn has_work(&self) -> bool {
        !self.inputs.is_empty()
            || !self.outcomes.is_empty()
            || !self.batch_results.is_empty()
            || self.may_read()
    }

    fn may_read(&self) -> bool {
        self.fetcher.has_queued() && !self.engine.is_saturated()
    }

    fn read_next(&mut self) {
        if let Some((lane, result)) = self.fetcher.fetch_next() {
            self.on_fetch_result(lane, result);
        }
    }

    fn poll_timeout(&self, polled_at: Monotonic, active_at: Monotonic) -> Duration {
        if self.has_work() {
            return Duration::ZERO;
        }
        let now = self.clock.now();
        let next_poll = if now.mono.since(active_at) < IDLE_AFTER {
            POLL_INTERVAL.saturating_sub(now.mono.since(polled_at))
        } else {
            self.reporter.until_next_sample(now.mono)
        };
        self.engine
            .poll_timeout(now)
            .map_or(next_poll, |timeout| timeout.min(next_poll))
    }

    /// Feeds inputs to the engine and executes its outputs, until it is idle or has handled a full
    /// burst.
    fn run_engine(&mut self) -> Result<LoopControl, WorkerError> {
        let mut handled = 0;
        while handled < BURST && self.has_work() {
            // Read even if a tick is queued: a timer may be due on every iteration.
            if self.inputs.iter().all(|input| matches!(input, Input::Tick)) && self.may_read() {
                self.read_next();
            }
            // Alternate between inputs and outcomes, so that neither starves.
            if let Some(input) = self.inputs.pop_front()
                && let stop @ ControlFlow::Break(_) = self.feed(input)?
            {
                return Ok(stop);
            }
            handled += 1 + self.outcomes.len();
            if !self.outcomes.is_empty() {
                let next = Vec::with_capacity(self.outcomes.len());
                let outcomes = std::mem::replace(&mut self.outcomes, next);
                if let stop @ ControlFlow::Break(_) = self.feed(Input::Handled(outcomes))? {
                    return Ok(stop);
                }
            }
            if let Some(result) = self.batch_results.pop_front() {
                handled += result.outcomes.len();
                if let stop @ ControlFlow::Break(_) = self.feed(Input::BatchEnded(result))? {
                    return Ok(stop);
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Passes one input to the engine, and executes all its outputs.
    fn feed(&mut self, input: Input) -> Result<LoopControl, WorkerError> {
        self.engine.handle(input, self.clock.now());
        while let Some(output) = self.engine.poll() {
            if let Some(observer) = &self.observer {
                observer.output(&output);
            }
            if let stop @ ControlFlow::Break(_) = self.execute(output)? {
                return Ok(stop);
            }
        }
        self.calls.flush();
        Ok(ControlFlow::Continue(()))
    }

    fn on_message(&mut self, message: WorkerMessage) -> Result<(), WorkerError> {
        match message {
            WorkerMessage::Wake => {
                for lane in self.wakes.take_lanes() {
                    let result = self.fetcher.on_wake(lane);
                    self.on_fetch_result(lane, result);
                }
            }
            WorkerMessage::Handled(outcomes) => {
                outcomes
                    .iter()
                    .for_each(|(delivery, _)| self.calls.ended(*delivery));
                self.outcomes.extend(outcomes);
            }
            WorkerMessage::BatchEnded(result) => {
                self.calls.batch_ended(result.id);
                self.batch_results.push_back(result);
            }
            WorkerMessage::Verified(delivery, finding) => {
                self.calls.ended(delivery);
                self.inputs.push_back(Input::Verified { delivery, finding });
            }
            WorkerMessage::JobAnswered(delivery, status) => {
                self.calls.ended(delivery);
                self.inputs
                    .push_back(Input::JobAnswered { delivery, status });
            }
            WorkerMessage::Transactor(event) => {
                match self
                    .transactions
                    .on_event(event, self.fetcher.source(), &self.reporter)
                {
                    Ok(input) => self.inputs.extend(input),
                    Err(detail) => return Err(WorkerError::TransactorEnded { detail }),
                }
            }
            WorkerMessage::Background(found) => self.on_background_result(found)?,
            WorkerMessage::Growth(message) => self.growth.on_event(message, &mut self.reporter),
            WorkerMessage::LimitsChanged(limits, counts) => {
                self.inputs
                    .extend([Input::PartitionCounts(counts), Input::Limits(limits)]);
            }
            WorkerMessage::TenantLimitsChanged(limits) => {
                self.inputs.push_back(Input::TenantLimits(limits));
            }
            WorkerMessage::Schemas => {
                self.fetcher.on_schemas_fetched();
                self.inputs.extend(self.fetcher.decoder().decode_reads());
            }
            WorkerMessage::Drain => self.drain()?,
        }
        Ok(())
    }

    /// Reads each lane once more, and starts the shutdown after the inputs that are queued.
    fn drain(&mut self) -> Result<(), WorkerError> {
        fail_point!(Draining);
        self.growth.on_shutdown();
        let earlier = self.inputs.len();
        while self.fetcher.has_queued() {
            self.read_next();
        }
        self.poll_idle_lanes(usize::MAX)?;
        let last_reads = self.inputs.drain(earlier..).collect();
        self.inputs.push_back(Input::Shutdown(last_reads));
        Ok(())
    }

    fn on_fetch_result(&mut self, id: LaneId, result: FetchResult) {
        match result {
            FetchResult::Records {
                epoch,
                records,
                filtered,
            } => {
                let LaneId { partition, lane } = id;
                self.reporter.fetched(lane, &records);
                // The engine names a tenant only when it answers a request.
                if lane == Lane::Control
                    && (self.reporter.has_masked_tenant()
                        || self
                            .heartbeat_publisher
                            .are_tenants_masked(self.clock.mono()))
                {
                    self.engine.mask_tenant_names();
                }
                if let Some(observer) = &self.observer {
                    observer.fetched(id, &records);
                }
                self.inputs.push_back(Input::Fetched {
                    partition,
                    epoch,
                    lane,
                    records,
                    filtered,
                });
            }
            FetchResult::Nothing => {}
            FetchResult::OutOfRange { epoch, topic, next } => {
                self.restorer.lost_position(id, topic, next, epoch)
            }
        }
    }

    fn on_background_result(&mut self, found: BackgroundResult) -> Result<(), WorkerError> {
        match found {
            BackgroundResult::Task {
                task,
                losses,
                recreated,
                history,
                unchecked,
            } => {
                for detail in &unchecked {
                    let result = TearResult::Unchecked;
                    event::transaction::torn(self.reporter.telemetry(), result, detail);
                }
                self.transactions
                    .restore(task.partition, task.epoch, history);
                self.on_restored(task, losses, recreated)
            }
            BackgroundResult::Torn(tear) => self.reporter.torn(&tear, &self.settings.pipeline),
            BackgroundResult::Position { epoch, loss } => self.on_position_lost(epoch, loss)?,
            BackgroundResult::End(end) => self.inputs.push_back(Input::EndOffset(end)),
            BackgroundResult::Held(held) => {
                self.decode(held.partition, held.epoch, |decoder| decoder.add_held(held));
            }
            BackgroundResult::Cases(cases) => self.inputs.push_back(Input::CasesLoaded(cases)),
            BackgroundResult::FirstLetters(times) => self.engine.set_first_letters(&times),
            BackgroundResult::Upkeep(pass) => {
                upkeep::report(&mut self.reporter, &pass);
                self.upkeep_schedule.on_ended(&pass.tasks, &pass.hindrances);
            }
            BackgroundResult::Record(record) => self.inputs.push_back(Input::RecordRead(record)),
            BackgroundResult::SourceScan(scan) => self.inputs.push_back(Input::SourceScanned(scan)),
            BackgroundResult::Expiry(keys) => self.inputs.push_back(Input::ExpiryScanned(keys)),
            BackgroundResult::Deferred(load) => {
                self.decode(load.partition, load.epoch, |decoder| decoder.add_load(load));
            }
            BackgroundResult::RetryScan(scan) => {
                self.decode(scan.partition, scan.epoch, |decoder| decoder.add_scan(scan));
            }
            BackgroundResult::ExpiryScanFailed { partition, detail } => {
                event::state::expiry_scan_failed(self.reporter.telemetry(), partition, &detail);
            }
            BackgroundResult::Growing { partition, wait } => {
                self.reporter.state_loaded(partition);
                self.reporter.awaits_growth(partition, &wait.to_string());
            }
            BackgroundResult::Growth { is_needed } => {
                // The report may be older than a revocation.
                let may_lead = self.epochs.owns(FIRST_TASK) && !self.membership.is_revoking();
                if !is_needed {
                    self.growth.on_not_needed(&mut self.reporter);
                } else if may_lead {
                    self.growth.on_needed(&self.reporter)?;
                }
            }
            BackgroundResult::Unusable { partition, detail } => {
                self.reporter.state_unusable(partition, detail)
            }
            BackgroundResult::PastEnd(lanes) => {
                lanes.iter().for_each(|lane| self.on_past_log_end(lane));
            }
            BackgroundResult::Source {
                partitions,
                asked_by,
            } => self.on_source_partitions(partitions, asked_by),
            BackgroundResult::CopierWaits(reason) => self.reporter.copier_waits(reason),
            BackgroundResult::Sources(sources) => {
                self.membership.on_sources(sources);
                self.update_membership();
            }
            BackgroundResult::TopicDeleted { lane } => {
                let cause = unread(&self.settings.pipeline.policy, lane);
                self.reporter.on_topic_deleted(lane, cause);
                self.inputs.push_back(Input::TopicDeleted { lane });
            }
            BackgroundResult::TopicAvailable { lane } => {
                let cause = unread(&self.settings.pipeline.policy, lane);
                self.reporter.on_topic_available(lane, cause);
                self.inputs.push_back(Input::TopicAvailable { lane });
            }
            BackgroundResult::Recreated { .. } => self.inputs.push_back(Input::TopicRecreated),
            BackgroundResult::Restores(progress) => self.reporter.restore_progress(progress),
            BackgroundResult::Waits { partition, detail } => {
                event::task::restore_stalled(self.reporter.telemetry(), partition, &detail);
            }
            BackgroundResult::NoBroker { detail } => self.on_outage(&detail),
            BackgroundResult::Broker => {
                self.membership.set_brokers(BrokerReachability::Reachable);
                self.reporter.broker_found();
            }
            BackgroundResult::StartOffsets => {
                self.has_new_list = false;
                self.reporter.health().start_offsets_committed();
            }
            BackgroundResult::OtherList => self.has_new_list = true,
            BackgroundResult::LostUncopied { records } => {
                let partition = copier::TASK;
                self.inputs
                    .push_back(Input::LostUncopied { partition, records });
            }
            BackgroundResult::Failed(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Moves a lane past the offsets that retention has deleted.
    fn on_position_lost(&mut self, epoch: Epoch, loss: Loss) -> Result<(), WorkerError> {
        // A repeated request gets a second response, by which time the lane has moved on.
        let is_unmoved = self
            .fetcher
            .position(loss.id)
            .is_some_and(|(_, next)| next == loss.from);
        // Restarting the source would acknowledge a pending revocation too early. The
        // request will be repeated.
        let may_reopen = !self.membership.is_revoking() || loss.id.lane != Lane::Source;
        if is_unmoved && may_reopen && self.epochs.is_current(loss.id.partition, epoch) {
            let LaneId { partition, lane } = loss.id;
            let count = self
                .engine
                .unfinished_in(partition, lane, loss.from..loss.to);
            self.reporter.records_lost(loss, count);
            self.fetcher.reopen_at(loss.id, loss.to)?;
            // Commit the new position even if no record follows, or the next owner would
            // count the same loss again.
            self.inputs.push_back(Input::Deleted {
                partition,
                epoch,
                lane,
                offsets: loss.from..loss.to,
            });
        }
        Ok(())
    }

    fn on_past_log_end(&mut self, lane: &PastEnd) {
        let partition = lane.id.partition;
        if self.fetcher.position(lane.id).is_some() {
            // The log may grow past the offset before the restore looks at it.
            let telemetry = self.reporter.telemetry();
            let PastEnd {
                next,
                end,
                correction,
                ..
            } = *lane;
            event::task::past_log_end(telemetry, partition, lane.id.lane, next, end, correction);
            return self.membership.request_restart(partition);
        }
        // The task is being restored, and the restorer keeps checking the offset.
        let topic = self.settings.pipeline.topic_of(lane.id.lane);
        self.reporter.out_of_range(lane, topic);
        for (noted, note) in &lane.notes {
            let topic = self.settings.pipeline.topic_of(*noted);
            let source = self.fetcher.source();
            source.commit_outside_transaction(topic, partition, note);
        }
    }

    fn on_source_partitions(&mut self, partitions: usize, asked_by: Option<TaskRestore>) {
        self.distributor
            .count(&self.settings.pipeline.name, partitions);
        let known = self.source_partitions.replace(partitions);
        let has_changed = known != Some(partitions);
        if known.is_some_and(|known| known < partitions) {
            self.fetcher.source().refresh_partitions();
        }
        let count = u32::try_from(partitions).ok().and_then(NonZeroU32::new);
        // An input would keep an idle worker awake.
        if let Some(count) = count
            && (has_changed || asked_by.is_some())
        {
            self.inputs
                .push_back(Input::SourcePartitions { count, asked_by });
        }
    }

    /// Passes a background read to the engine once its records are decoded.
    fn decode(&mut self, partition: Partition, epoch: Epoch, add: impl FnOnce(&mut Decoder)) {
        if self.epochs.is_current(partition, epoch) {
            let decoder = self.fetcher.decoder();
            add(decoder);
            self.inputs.extend(decoder.decode_reads());
        }
    }

    /// Reports what a restore found, and passes it on unless the task has been closed since.
    fn on_restored(
        &mut self,
        task: RestoredTask,
        losses: Vec<(Loss, u64)>,
        recreated: Vec<(LaneId, Offset)>,
    ) {
        let partition = task.partition;
        if !self.epochs.is_current(partition, task.epoch) {
            return;
        }
        self.reporter.state_loaded(partition);
        if self.engine.config().ids_are_offsets()
            && recreated.iter().any(|(id, _)| id.lane == Lane::Source)
        {
            event::lane::ids_repeat(self.reporter.telemetry(), partition);
        }
        for (LaneId { partition, lane }, left) in recreated {
            event::lane::topic_recreated(self.reporter.telemetry(), partition, lane, left);
        }
        for (loss, count) in losses {
            self.reporter.records_lost(loss, count);
        }
        if self.settings.pipeline.policy.order.is_guarded() {
            self.reporter.check_versions(partition, &task.found);
        }
        self.inputs.push_back(Input::Restored(task));
    }

    fn poll_consumers(&mut self) -> Result<(), WorkerError> {
        self.poll_idle_lanes(QUIET_LANES)?;
        let changes = self.fetcher.poll()?;
        // Only the copier's worker waits for a new list. If all did, a rolling update would never
        // reach the process that copies with the old one.
        if self.has_new_list && self.fetcher.source().owns(copier::TASK) {
            self.reporter.health().await_start_offsets();
        } else if self.has_new_list {
            self.reporter.health().start_offsets_committed();
        }
        for change in changes {
            self.on_group_change(change)?;
        }
        if let Some(detail) = self.fetcher.check(&mut self.reporter)? {
            self.on_outage(&detail);
        }
        self.update_membership();
        while let Some(partition) = self.membership.next_restart() {
            self.restart_task(partition)?;
        }
        self.fetcher.report_blocked(&mut self.reporter);
        Ok(())
    }

    /// Fetches from recently read lanes and from up to `quiet` others, and reports the positions of
    /// those without records.
    fn poll_idle_lanes(&mut self, quiet: usize) -> Result<(), WorkerError> {
        let mut idle = Vec::new();
        // A client queue that was not emptied sends no wake-up. This picks up those records.
        for lane in self.fetcher.idle_lanes(quiet) {
            let result = self.fetcher.try_fetch(lane);
            if matches!(result, FetchResult::Nothing) {
                idle.push(lane);
            }
            self.on_fetch_result(lane, result);
        }
        for (LaneId { partition, lane }, epoch, next) in self.fetcher.passed(&idle)? {
            self.inputs.push_back(Input::Passed {
                partition,
                epoch,
                lane,
                next,
            });
        }
        Ok(())
    }

    /// The client does not report that a broker is back, so the restorer probes for that.
    fn on_outage(&mut self, detail: &str) {
        if self.membership.set_brokers(BrokerReachability::Unreachable) {
            self.reporter.broker_lost(detail);
            self.restorer.reach();
        }
    }

    fn update_membership(&mut self) {
        let outage = self.transactions.coordinator_outage();
        let now = self.clock.mono();
        let reason = self.membership.update(outage, self.fetcher.source(), now);
        self.reporter.outside_group(reason);
    }

    fn on_group_change(&mut self, change: GroupChange) -> Result<(), WorkerError> {
        if let GroupChange::Revoked(partitions) | GroupChange::Lost(partitions) = &change
            && partitions.contains(&FIRST_TASK)
        {
            self.growth.resign(&mut self.reporter);
        }
        match change {
            GroupChange::Assigned(partitions) => {
                fail_point!(Assigned);
                self.restorer.check_sources();
                self.reporter.assigned(&partitions);
                self.inputs.push_back(Input::Assigned(partitions));
            }
            GroupChange::Revoked(partitions) => {
                fail_point!(Revoked);
                self.reporter.revoked(&partitions);
                self.membership.on_revoked(&partitions);
                self.inputs.push_back(Input::Revoked(partitions));
                self.membership.try_acknowledge(self.fetcher.source())?;
            }
            GroupChange::Lost(partitions) => {
                fail_point!(Lost);
                if let Some(cause) = self.fetcher.source().take_membership_end() {
                    let cause = &cause.to_string();
                    event::worker::membership_ended(self.reporter.telemetry(), cause);
                }
                self.reporter.lost(&partitions);
                for partition in &partitions {
                    self.close_task(*partition)?;
                }
                self.membership.on_lost(self.clock.mono());
                self.inputs.push_back(Input::Lost(partitions));
            }
        }
        Ok(())
    }

    /// Restarts the task of a lane whose position is beyond the log end. Otherwise records would be
    /// skipped:
    ///
    /// 1. A tier topic is recreated, and the lane's position does not exist yet.
    /// 2. The task writes retries to that tier.
    /// 3. The log grows past the position and the lane resumes there, skipping the earlier records.
    ///
    /// If the broker deleted the group's offset with the topic, the lane starts from the beginning.
    /// If not, the whole task stays stopped, so that the log does not grow.
    ///
    /// A task whose lanes are not open yet is restarted too, because its start offsets may already
    /// be resolved.
    fn restart_task(&mut self, partition: Partition) -> Result<(), WorkerError> {
        if !self.epochs.owns(partition) {
            return Ok(());
        }
        self.close_task(partition)?;
        self.fetcher.source().answer(&BTreeSet::from([partition]))?;
        self.reporter.restoring(&[partition]);
        self.inputs.extend([
            Input::Lost(vec![partition]),
            Input::Assigned(vec![partition]),
        ]);
        Ok(())
    }

    /// Stops all work for a task, starting by invalidating its epoch.
    fn close_task(&mut self, partition: Partition) -> Result<(), WorkerError> {
        self.epochs.invalidate(partition);
        self.restorer.forget(partition);
        self.calls.stop_task(partition);
        self.fetcher.stop_task(partition)?;
        self.reporter.closed(partition);
        self.heartbeat_publisher.remove_task(partition);
        Ok(())
    }

    /// Stops everything that depends on group membership, then leaves the group. All work is
    /// committed by now.
    fn leave(self) -> Result<(), WorkerError> {
        drop(self.calls);
        // This may take longest, and the other threads' calls can finish meanwhile.
        drop(self.transactions);
        drop(self.copier);
        drop(self.restorer);
        drop(self.case_loader);
        drop(self.growth);
        Ok(self.fetcher.leave()?)
    }
}
