//! The released interface of the engine, as an adapter over [`Engine`]. Add nothing here.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use redrive_core::failure::outcome::{Outcome, VerifyResult};
use redrive_core::record::position::{Epoch, Offset, OffsetRange, Partition, WriterId};
use redrive_core::released::batch::{Batch, BatchResult};
use redrive_core::released::calls::CallCounts;
use redrive_core::released::cdc;
use redrive_core::released::envelope::DeliveryId;
use redrive_core::released::event::{Fate as FateCount, FateKind, Report};
use redrive_core::released::filter::{FILTERED_OUT, is_exclusion};
use redrive_core::released::finished::{OffsetMetadata, RestoredFinished, metadata_of};
use redrive_core::released::keys;
use redrive_core::released::policy::{Options, Policy, join};
use redrive_core::released::position::Lane;
use redrive_core::released::status::TaskStatus;
use redrive_core::time::Now;
use redrive_core::worker::event::Restored;
use redrive_core::worker::fate::{Fate, FateCounts};
use redrive_core::worker::isolation::IsolationRequest;
use redrive_core::worker::read::{
    CaseLoad, EndLookup, ExpiredKeys, FoundEnd, FoundRecord, HeldLoad, LoadedCases, LoadedHeld,
    RestoredTask, TaskRestore,
};
use redrive_core::worker::status::{MemoryUse, WorkerStatus};

use crate::context::Context;
use crate::control::lost_offsets;
use crate::{Engine, EngineConfig, Input, Output, intake};

pub use self::event::{Action, Event};
pub use crate::control::lost_offsets::NotAccepted;

mod event;
#[cfg(test)]
mod tests;

/// The state machine of one worker. It has no clock and no IO: time and results come in through
/// [`Processor::handle`], and work goes out through [`Processor::poll_action`].
#[derive(Debug)]
pub struct Processor {
    pub(crate) engine: Engine,
    /// Kept for the [`Event::Restored`] of a task.
    finished: BTreeMap<Partition, (Epoch, RestoredFinished)>,
    /// That of the last transaction.
    metadata: OffsetMetadata,
    actions: VecDeque<Action>,
    batches: VecDeque<Batch>,
    restarts: BTreeSet<Partition>,
    /// No action scans the source. These responses find nothing, so such a replay is a dead letter.
    empty_scans: Vec<Input>,
    filtered: BTreeMap<Lane, u64>,
}

impl Processor {
    /// Creates a worker without tasks. `writer` must differ from that of every other worker, past
    /// or present. `seed` feeds jitter and the hashing of keys.
    pub fn new(policy: Arc<Policy>, writer: WriterId, seed: u64) -> Self {
        Self::with_options(policy, Options::default(), writer, seed)
    }

    /// Like [`Processor::new`], with further settings.
    pub fn with_options(
        policy: Arc<Policy>,
        mut options: Options,
        writer: WriterId,
        seed: u64,
    ) -> Self {
        // The released actions cannot read deferred records.
        options.tenants = None;
        let mut policy = join(Arc::unwrap_or_clone(policy), options);
        policy.deferral.is_supported = false;
        let policy = Arc::new(policy);
        Self {
            engine: Engine::new(EngineConfig::new(policy), None, writer, seed),
            finished: BTreeMap::new(),
            metadata: OffsetMetadata::default(),
            actions: VecDeque::new(),
            batches: VecDeque::new(),
            restarts: BTreeSet::new(),
            empty_scans: Vec::new(),
            filtered: BTreeMap::new(),
        }
    }

    /// Handles one event. The monotonic part of `now` must never decrease.
    pub fn handle(&mut self, event: Event, now: Now) {
        let input = self.input_of(event);
        self.forward(input, now);
    }

    /// Handles many [`Event::Handled`] at once, and advances each task only once for all of them.
    pub fn handle_outcomes(
        &mut self,
        outcomes: impl IntoIterator<Item = (DeliveryId, Outcome)>,
        now: Now,
    ) {
        let mut outcomes: Vec<_> = keys(outcomes);
        for (id, _) in outcomes.extract_if(.., |(_, outcome)| is_exclusion(outcome)) {
            self.forward(Input::ExecutionExcluded(id), now);
        }
        self.forward(Input::Handled(outcomes), now);
    }

    /// Handles the end of a batch from [`Processor::poll_batch`].
    pub fn handle_batch(&mut self, result: BatchResult, now: Now) {
        self.forward(Input::BatchEnded(result.into()), now);
    }

    /// Starts a graceful shutdown, like [`Event::Drain`], with the results of reading each lane
    /// once more. Their positions go into the last commit, and their records are not started.
    pub fn handle_shutdown(&mut self, last_reads: Vec<Event>, now: Now) {
        let last_reads = last_reads
            .into_iter()
            .map(|event| self.input_of(event))
            .collect();
        self.forward(Input::Shutdown(last_reads), now);
    }

    /// Takes the offsets of records that the filter excludes. It must precede their
    /// [`Event::Fetched`].
    pub fn handle_filtered_offsets(
        &mut self,
        partition: Partition,
        epoch: Epoch,
        lane: Lane,
        offsets: Vec<Offset>,
    ) {
        let task = self.engine.assignment.tasks_mut().current(partition, epoch);
        if let Some(state) = task.and_then(|task| task.lane_mut(lane.into())) {
            state.filtered.extend(offsets);
        }
    }

    /// Takes the offsets that earlier owners of a task have finished out of order. It must precede
    /// the task's [`Event::Restored`].
    pub fn handle_finished_offsets(
        &mut self,
        partition: Partition,
        epoch: Epoch,
        finished: RestoredFinished,
    ) {
        if self
            .engine
            .assignment
            .tasks_mut()
            .current(partition, epoch)
            .is_some()
        {
            self.finished.insert(partition, (epoch, finished));
        }
    }

    /// Reports that the topic of a lane was deleted and recreated, which invalidates all positions.
    pub fn handle_topic_recreated(&mut self) {
        intake::restart_all(
            self.engine.assignment.tasks_mut(),
            &mut self.engine.shared.outbox,
        );
        self.collect_outputs();
    }

    /// Reports that a task cannot continue from its position, for example past the end of a log.
    pub fn handle_invalid_position(&mut self, partition: Partition) {
        self.restarts.insert(partition);
    }

    /// Accepts, for an operator, that these records of a task may be handled again. The task
    /// resumes once the acceptance is committed.
    ///
    /// # Errors
    /// The task has no lost offsets, or `ranges` are not those of its
    /// [`Report::Stale`]. Their order does not matter.
    pub fn accept_repeats(
        &mut self,
        partition: Partition,
        ranges: &[OffsetRange],
        now: Now,
    ) -> Result<(), NotAccepted> {
        let cx = &mut Context::new(&self.engine.config, &mut self.engine.shared, now);
        let task = self.engine.assignment.tasks_mut().get_mut(partition);
        lost_offsets::accept_repeats(
            task.ok_or(NotAccepted::NothingStale { partition })?,
            ranges,
            cx,
        )
    }

    /// Returns the next action. The runtime must execute actions in this order, until `None`.
    pub fn poll_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// Returns the next batch to send, if [`Options::batch`] is set. The runtime must take all batches
    /// after the actions. It may cancel one only when all of its tasks are closed.
    pub fn poll_batch(&mut self) -> Option<Batch> {
        self.batches.pop_front()
    }

    /// Returns the next task to restart. If the runtime still owns the partition, it closes the
    /// task's lanes and sends [`Event::Lost`] and [`Event::Assigned`].
    pub fn poll_restart(&mut self) -> Option<Partition> {
        self.restarts.pop_first()
    }

    /// Returns how long the runtime may wait before it sends [`Event::Tick`]. `None` means that no
    /// timer is set.
    pub fn poll_timeout(&self, now: Now) -> Option<Duration> {
        self.engine.poll_timeout(now)
    }

    /// Returns the offset metadata that the runtime must commit with the open transaction.
    pub fn offset_metadata(&self) -> OffsetMetadata {
        let is_open = |partition: &Partition| self.engine.committer.open_mark(*partition).is_some();
        if self.metadata.0.keys().any(is_open) {
            self.metadata.clone()
        } else {
            OffsetMetadata::default()
        }
    }

    /// Returns the partitions of this worker's tasks, in any phase.
    pub fn tasks(&self) -> impl Iterator<Item = Partition> + '_ {
        self.engine.tasks()
    }

    /// Returns the state of the circuit breaker and the rate limit.
    pub fn worker_status(&self, now: Now) -> WorkerStatus {
        self.engine.worker_status(now)
    }

    /// Returns the status of each task. The cost does not depend on the number of records.
    pub fn task_statuses(&self, now: Now) -> impl Iterator<Item = (Partition, TaskStatus)> {
        let statuses = self.engine.task_statuses(now);
        statuses.map(|(partition, status)| (partition, status.into()))
    }

    /// Returns how handler calls have ended since this method was last called.
    pub fn take_call_counts(&mut self) -> CallCounts {
        let counts = self.engine.dispatcher.take_call_counts();
        CallCounts {
            succeeded: counts.succeeded,
            failed: counts.failed,
            splits: counts.splits,
            filtered: std::mem::take(&mut self.filtered),
        }
    }

    /// Returns the most calls that may be in flight now; `None` if the handler has no limit.
    pub fn concurrency_limit(&self) -> Option<usize> {
        self.engine
            .dispatcher
            .concurrency_limit(&self.engine.config.policy)
    }

    /// Whether a circuit breaker is configured.
    pub const fn has_breaker(&self) -> bool {
        self.engine.dispatcher.has_breaker()
    }

    /// Whether idempotency keys are made of topic, partition and offset alone.
    pub fn ids_are_offsets(&self) -> bool {
        self.engine.config.ids_are_offsets()
    }

    /// Whether enough records are settled to fill the next transaction. The runtime should stop
    /// fetching meanwhile: with many tasks, all their windows would fill up and wait.
    pub fn is_saturated(&self) -> bool {
        self.engine.is_saturated()
    }

    /// Returns the bytes that the worker's records take.
    pub fn memory_use(&self) -> MemoryUse {
        self.engine.memory_use()
    }

    /// Returns this worker's request to the
    /// [`Arbiter`](redrive_core::released::isolation::Arbiter) of its process.
    pub fn stance(&self) -> IsolationRequest {
        self.engine.isolation_request()
    }

    fn forward(&mut self, input: Input, now: Now) {
        for input in self.empty_scans.drain(..).chain([input]) {
            self.engine.handle(input, now);
        }
        self.collect_outputs();
    }

    fn input_of(&mut self, mut event: Event) -> Input {
        // The program need not have a codec, and the released one marks no rows.
        if self.engine.config.policy.partial_rows {
            if let Event::Fetched { records, .. } = &mut event {
                cdc::mark_records(records);
            } else if let Event::Recalled { entries, .. } = &mut event {
                cdc::mark_held(entries);
            }
        }
        match event {
            Event::Restored {
                partition,
                epoch,
                found,
            } => {
                let kept = self
                    .finished
                    .get_mut(&partition)
                    .filter(|(of, _)| *of == epoch);
                let finished = kept.map(|(_, finished)| std::mem::take(finished));
                let found = Box::new(Restored {
                    finished: finished.unwrap_or_default().into(),
                    ..(*found).into()
                });
                Input::Restored(RestoredTask {
                    partition,
                    epoch,
                    found,
                })
            }
            Event::Fetched {
                partition,
                epoch,
                lane,
                records,
            } => Input::Fetched {
                partition,
                epoch,
                lane: lane.into(),
                records,
                filtered: Vec::new(),
            },
            Event::Handled { delivery, outcome } if is_exclusion(&outcome) => {
                Input::ExecutionExcluded(delivery.into())
            }
            Event::Verified {
                delivery,
                finding: VerifyResult::NoAnswer(failure),
            } if failure.cause == FILTERED_OUT => Input::VerificationExcluded(delivery.into()),
            Event::Handled { delivery, outcome } => {
                Input::Handled(vec![(delivery.into(), outcome)])
            }
            Event::Limits(limits) => Input::Limits(limits, self.engine.config.policy.breaker_rule),
            Event::Drain => Input::Shutdown(Vec::new()),
            Event::Assigned(value) => Input::Assigned(value),
            Event::Revoked(value) => Input::Revoked(value),
            Event::Lost(value) => Input::Lost(value),
            Event::Passed {
                partition,
                epoch,
                lane,
                next,
            } => Input::Passed {
                partition,
                epoch,
                lane: lane.into(),
                next,
            },
            Event::Deleted {
                partition,
                epoch,
                lane,
                offsets,
            } => Input::Deleted {
                partition,
                epoch,
                lane: lane.into(),
                offsets,
            },
            Event::Absent { lane } => Input::TopicDeleted { lane: lane.into() },
            Event::Present { lane } => Input::TopicAvailable { lane: lane.into() },
            Event::End {
                partition,
                epoch,
                lane,
                end,
            } => Input::EndOffset(FoundEnd {
                partition,
                epoch,
                lane: lane.into(),
                end,
            }),
            Event::Recalled {
                partition,
                epoch,
                entries,
            } => Input::HeldLoaded(LoadedHeld {
                partition,
                epoch,
                entries,
            }),
            Event::Cases {
                partition,
                epoch,
                docket,
            } => Input::CasesLoaded(LoadedCases {
                partition,
                epoch,
                cases: docket,
            }),
            Event::Sought { at, record } => Input::RecordRead(FoundRecord {
                at: at.into(),
                record,
            }),
            Event::Stored {
                transaction,
                offsets,
            } => Input::Stored {
                transaction,
                offsets,
            },
            Event::Swept {
                partition,
                epoch,
                found,
            } => Input::ExpiryScanned(ExpiredKeys {
                partition,
                epoch,
                found,
            }),
            Event::Verified { delivery, finding } => Input::Verified {
                delivery: delivery.into(),
                finding,
            },
            Event::Spread(value) => Input::PartitionCounts(value),
            Event::Floor(value) => Input::Isolation(value),
            Event::Transacted {
                transaction,
                result,
            } => Input::Transacted {
                transaction,
                result: result.into(),
            },
            Event::ReadBack { transaction, marks } => Input::ReadBack {
                transaction,
                marks: marks
                    .into_iter()
                    .map(|(task, mark)| (task, mark.map(Into::into)))
                    .collect(),
            },
            Event::Tick => Input::Tick,
        }
    }

    fn collect_outputs(&mut self) {
        while let Some(output) = self.engine.poll() {
            let action = match output {
                Output::Batch(batch) => {
                    self.batches.push_back(batch.into());
                    continue;
                }
                Output::ScanSource(scan) => {
                    self.empty_scans.push(Input::SourceScanned(scan));
                    continue;
                }
                Output::Restart(partition) => {
                    self.restarts.insert(partition);
                    continue;
                }
                // The report of the broken invariant precedes it.
                Output::Block { .. } => continue,
                // The released state limits no source, and the released policy has no copier.
                Output::CountPartitions(_) | Output::SourceWaits { .. } | Output::CopyUntil(_) => {
                    continue;
                }
                Output::Committed(committed) => Action::Report(self.report_of(committed.counts)),
                Output::Transact(transaction) => {
                    self.metadata = metadata_of(&transaction);
                    Action::Transact(Box::new((*transaction).into()))
                }
                Output::Restore(TaskRestore { partition, epoch }) => {
                    Action::Restore { partition, epoch }
                }
                Output::Open {
                    partition,
                    epoch,
                    lanes,
                } => Action::Open {
                    partition,
                    epoch,
                    lanes: keys(lanes),
                },
                Output::FindEnd(EndLookup {
                    lane,
                    partition,
                    epoch,
                }) => Action::FindEnd {
                    lane: lane.into(),
                    partition,
                    epoch,
                },
                Output::Fetch {
                    partition,
                    epoch,
                    lane,
                    most,
                } => Action::Fetch {
                    partition,
                    epoch,
                    lane: lane.into(),
                    most,
                },
                Output::LoadHeld(HeldLoad {
                    partition,
                    epoch,
                    offsets,
                }) => Action::Recall {
                    partition,
                    epoch,
                    offsets,
                },
                // The policy of a processor cannot have jobs.
                Output::Job { .. } => continue,
                // A processor has no tenants, and is restored without deferred records.
                Output::LoadDeferred(_) | Output::DeferredLost { .. } => continue,
                Output::LoadCases(CaseLoad { partition, epoch }) => {
                    Action::ReadCases { partition, epoch }
                }
                Output::ReadRecord(at) => Action::Seek {
                    partition: at.partition,
                    epoch: at.epoch,
                    lane: at.lane.into(),
                    offset: at.offset,
                },
                Output::HeldMissing {
                    partition,
                    epoch,
                    missing,
                } => Action::BeginAnew {
                    partition,
                    epoch,
                    missing,
                },
                Output::ScanExpiry(value) => Action::Sweep(Box::new((*value).into())),
                Output::Handle(value) => Action::Handle(value.into()),
                Output::Verify(value) => Action::Verify(value.into()),
                Output::ReadBack {
                    transaction,
                    partitions,
                } => Action::ReadBack {
                    transaction,
                    partitions,
                },
                Output::Release { partition, epoch } => Action::GiveBack { partition, epoch },
                Output::Report(value) => Action::Report(value.into()),
                Output::Stop(value) => Action::Stop(value.into()),
            };
            self.actions.push_back(action);
        }
    }

    fn report_of(&mut self, counts: FateCounts) -> Report {
        let mut released = BTreeMap::new();
        for ((partition, lane, fate), mut count) in counts {
            let lane = Lane::from(lane);
            let kind = match fate {
                // An entry with a count of zero still shows that the task has committed records.
                Fate::Filtered => {
                    *self.filtered.entry(lane).or_default() += std::mem::take(&mut count);
                    FateKind::Emit
                }
                Fate::Emit | Fate::Returned => FateKind::Emit,
                Fate::Retry(verdict) => FateKind::Retry(verdict),
                Fate::Hop | Fate::InProgress => FateKind::Hop,
                Fate::Hold | Fate::Defer => FateKind::Hold,
                Fate::DeadLetter(verdict) => FateKind::DeadLetter(verdict),
                Fate::Drop(reason) => FateKind::Drop(reason),
                Fate::Answered => FateKind::Obeyed,
            };
            *released.entry((partition, lane, kind)).or_default() += count;
        }
        let fate = |((partition, lane, kind), count)| FateCount {
            partition,
            lane,
            kind,
            count,
        };
        Report::Settled(released.into_iter().map(fate).collect())
    }
}
