//! Executes the outputs that the engine emits.

use std::ops::{ControlFlow, Range};

use crate::runtime::worker::{LoopControl, WorkerError, WorkerLoop};
use redrive_codec::NoCall;
use redrive_core::failure::outcome::{Outcome, VerifyResult};
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::headers::job::JobLocation;
use redrive_core::record::position::{Epoch, Lane, Offset, Partition};
use redrive_core::retry::job::JobStatus;
use redrive_core::worker::batch::Batch;
use redrive_core::worker::event::{Delivery, Transaction};
use redrive_engine::{Input, Output, SourceWait};
use redrive_kafka::consumer::reader::LaneId;
use redrive_kafka::fail_point;
use redrive_kafka::restore::restorer::Loss;
use redrive_kafka::task_reader::case_loader::LoadRequest;
use redrive_telemetry::event;
use redrive_telemetry::event::task::LossCause;

impl WorkerLoop {
    /// Executes one output. Immediate results are queued as inputs.
    ///
    /// Outputs for a task that has been lost are skipped. They occur in this sequence:
    ///
    /// 1. Records of a task are queued for the engine.
    /// 2. The task is lost, and the worker closes it.
    /// 3. The engine sees the records before the loss, and asks to handle them and to fetch more.
    pub(super) fn execute(&mut self, output: Output) -> Result<LoopControl, WorkerError> {
        match output {
            Output::Restore(restore) => {
                if self.fetcher.source().owns(restore.partition) {
                    self.epochs.set(restore.partition, restore.epoch);
                    self.restorer.restore(restore);
                }
            }
            Output::Open {
                partition,
                epoch,
                lanes,
            } => self.open(partition, epoch, &lanes)?,
            Output::Fetch {
                partition,
                epoch,
                lane,
                most,
            } => self.fetch(LaneId { partition, lane }, epoch, most),
            Output::FindEnd(lookup) => {
                if self.epochs.is_current(lookup.partition, lookup.epoch) {
                    self.restorer.find_end(lookup);
                }
            }
            Output::CountPartitions(task) => {
                if self.epochs.is_current(task.partition, task.epoch) {
                    self.restorer.count_partitions(task);
                }
            }
            Output::SourceWaits { partition, wait } => self.report_wait(partition, wait),
            Output::CopyUntil(limit) => {
                if let Some(copier) = &self.copier {
                    copier.copy_until(limit);
                }
            }
            Output::LoadHeld(load) => self.held_reader.load_held(load)?,
            Output::LoadDeferred(load) => self.held_reader.load_deferred(load)?,
            Output::DeferredLost {
                partition,
                offsets,
                count,
            } => self.report_deferred_lost(partition, offsets, count),
            Output::LoadCases(load) => self.case_loader.read(LoadRequest::Cases(load))?,
            Output::ReadRecord(at) => self.case_loader.read(LoadRequest::Record(at))?,
            Output::ScanSource(scan) => self.case_loader.read(LoadRequest::SourceScan(scan))?,
            Output::ScanRetries(scan) => self.case_loader.read(LoadRequest::RetryScan(scan))?,
            Output::HeldMissing {
                partition,
                epoch,
                missing: offset,
            } => {
                if self.epochs.is_current(partition, epoch) {
                    event::state::held_missing(self.reporter.telemetry(), partition, offset);
                    self.membership.request_restart(partition);
                }
            }
            Output::ScanExpiry(scan) => {
                if let Some(expiry_scanner) = &self.expiry_scanner {
                    expiry_scanner.scan(*scan);
                }
            }
            Output::Handle(call) | Output::Verify(call) | Output::Job { call, .. }
                if !self.owns(call.id) => {}
            Output::Handle(delivery) => self.handle(delivery),
            Output::Batch(batch) => self.send_batch(batch),
            Output::Verify(delivery) => self.verify(delivery),
            Output::Job { call, poll } => self.call_job(call, poll),
            Output::Transact(transaction) => self.transact(transaction),
            Output::ReadBack {
                transaction,
                partitions,
            } => self
                .transactions
                .read_back(transaction, partitions, self.fetcher.source()),
            Output::Release { partition, .. } => self.release(partition)?,
            Output::Restart(partition) => self.membership.request_restart(partition),
            Output::Committed(committed) => self
                .reporter
                .committed(&committed.counts, &committed.stored),
            Output::Block { partition, detail } => {
                if let Some(copier) = &mut self.copier {
                    copier.on_task_blocked(partition);
                }
                self.reporter.state_unusable(partition, detail);
            }
            Output::Report(report) => self.reporter.reported(report),
            Output::Stop(reason) => return Ok(ControlFlow::Break(reason)),
        }
        Ok(ControlFlow::Continue(()))
    }

    fn fetch(&mut self, id: LaneId, epoch: Epoch, most: usize) {
        if self.epochs.is_current(id.partition, epoch) {
            let fetched = self.fetcher.request(id, epoch, most);
            self.on_fetch_result(id, fetched);
        }
    }

    fn report_wait(&mut self, partition: Partition, wait: Option<SourceWait>) {
        match wait {
            Some(SourceWait::Grown) => {
                let detail = "other tasks may have the keys of the next source records";
                self.reporter.awaits_growth(partition, detail);
            }
            Some(SourceWait::Misplaced(offset)) => {
                event::growth::misplaced(self.reporter.telemetry(), partition, offset);
                let detail = "a source record is not in the partition of its key";
                self.reporter.awaits_growth(partition, detail);
            }
            None => self.reporter.source_continues(partition),
        }
    }

    fn report_deferred_lost(&self, partition: Partition, offsets: Range<Offset>, count: u64) {
        let lane = Lane::Source;
        let id = LaneId { partition, lane };
        let from = offsets.start;
        let to = offsets.end;
        let loss = Loss {
            id,
            from,
            to,
            cause: LossCause::Deleted,
        };
        self.reporter.records_lost(loss, count);
    }

    fn transact(&mut self, mut transaction: Box<Transaction>) {
        self.settings.topology.add_entries(&mut transaction);
        let source = self.fetcher.source();
        let aborted = self.transactions.begin(transaction, source, &self.reporter);
        self.inputs.extend(aborted);
    }

    fn release(&mut self, partition: Partition) -> Result<(), WorkerError> {
        self.close_task(partition)?;
        fail_point!(LanesEnded);
        self.membership.on_released(partition);
        Ok(self.membership.try_acknowledge(self.fetcher.source())?)
    }

    fn owns(&self, id: DeliveryId) -> bool {
        self.epochs.is_current(id.partition, id.epoch)
    }

    fn handle(&mut self, mut delivery: Delivery) {
        match self.fetcher.decoder().prepare(&mut delivery) {
            Ok(encoder) => {
                let now = self.clock.mono();
                if self.membership.verify(self.fetcher.source(), now) {
                    self.outcomes
                        .extend(self.calls.begin(delivery, encoder, now));
                }
            }
            Err(NoCall::Excluded) => self.inputs.push_back(Input::ExecutionExcluded(delivery.id)),
            Err(NoCall::Failed(failure)) => {
                self.outcomes.push((delivery.id, Outcome::Failed(failure)))
            }
        }
    }

    /// Leaves out the records of lost tasks, like [`Self::execute`].
    fn send_batch(&mut self, Batch { id, deliveries }: Batch) {
        let mut records = Vec::with_capacity(deliveries.len());
        for mut delivery in deliveries {
            if self.owns(delivery.id) {
                let prepared = self.fetcher.decoder().prepare(&mut delivery);
                records.push((delivery, prepared));
            }
        }
        let now = self.clock.mono();
        if !self.membership.verify(self.fetcher.source(), now) {
            records.clear();
        }
        self.calls.begin_batch(id, records);
    }

    fn verify(&mut self, mut delivery: Delivery) {
        match self.fetcher.decoder().prepare(&mut delivery) {
            Ok(encoder) => {
                let now = self.clock.mono();
                if self.membership.verify(self.fetcher.source(), now) {
                    self.calls.verify(delivery, encoder);
                }
            }
            Err(NoCall::Excluded) => self
                .inputs
                .push_back(Input::VerificationExcluded(delivery.id)),
            Err(NoCall::Failed(failure)) => {
                self.inputs.push_back(Input::Verified {
                    delivery: delivery.id,
                    finding: VerifyResult::NoAnswer(failure),
                });
            }
        }
    }

    fn call_job(&mut self, mut call: Delivery, poll: Option<JobLocation>) {
        let delivery = call.id;
        let input = match self.fetcher.decoder().prepare(&mut call) {
            Ok(encoder) => {
                let now = self.clock.mono();
                if self.membership.verify(self.fetcher.source(), now) {
                    self.calls.begin_job(call, poll, encoder);
                }
                return;
            }
            Err(NoCall::Excluded) if poll.is_some() => Input::VerificationExcluded(delivery),
            Err(NoCall::Excluded) => Input::ExecutionExcluded(delivery),
            Err(NoCall::Failed(failure)) => Input::JobAnswered {
                delivery,
                status: JobStatus::NoAnswer(failure),
            },
        };
        self.inputs.push_back(input);
    }

    fn open(
        &mut self,
        partition: Partition,
        epoch: Epoch,
        lanes: &[(Lane, Offset)],
    ) -> Result<(), WorkerError> {
        if self.epochs.is_current(partition, epoch) {
            fail_point!(BeforeOpen);
            self.fetcher
                .open(&self.settings.pipeline, partition, lanes)?;
            fail_point!(AfterOpen);
            self.reporter.opened(partition);
            if let Some(copier) = &mut self.copier {
                copier.on_task_started(partition, epoch);
            }
        }
        Ok(())
    }
}
