//! Fetches and decodes the records that the engine requests, across all consumers of a worker.

use std::time::Duration;

use crate::runtime::worker::decoder::Decoder;
use crate::runtime::worker::fetch_requests::{FetchRequest, FetchRequests};
use crate::runtime::worker::reporter::Reporter;
use redrive_core::record::Record;
use redrive_core::record::position::{Epoch, Lane, Offset, Partition, TopicName};
use redrive_core::time::Monotonic;
use redrive_kafka::GroupChange;
use redrive_kafka::client::error::ClientError;
use redrive_kafka::consumer::lanes::Lanes;
use redrive_kafka::consumer::reader::{Begin, Fetch, LaneId};
use redrive_kafka::consumer::source::SourceConsumer;
use redrive_kafka::fail_point;
use redrive_telemetry::event;
use redrive_topology::model::Pipeline;

/// The timeout for leaving the group. After that, the session expires on the broker.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The consumers and the engine's pending fetch requests.
#[derive(Debug)]
pub(crate) struct Fetcher {
    source: SourceConsumer,
    tiers: Lanes,
    decoder: Decoder,
    requests: FetchRequests,
    /// The first sample after the last record or rebalance.
    quiet_since: Option<Monotonic>,
}

#[derive(Debug)]
pub(crate) enum FetchResult {
    /// The request is complete.
    Records {
        epoch: Epoch,
        records: Vec<Record>,
        /// The offsets of those that the filter excludes.
        filtered: Vec<Offset>,
    },
    /// No records are available, or no request is pending.
    Nothing,
    /// The offset `next` is out of range. The request stays pending.
    OutOfRange {
        epoch: Epoch,
        topic: TopicName,
        next: Offset,
    },
}

impl Fetcher {
    pub(crate) fn new(source: SourceConsumer, tiers: Lanes, decoder: Decoder) -> Self {
        Self {
            source,
            tiers,
            decoder,
            requests: FetchRequests::default(),
            quiet_since: None,
        }
    }

    /// The consumer that is the member of the group.
    pub(crate) const fn source(&mut self) -> &mut SourceConsumer {
        &mut self.source
    }

    pub(crate) const fn decoder(&mut self) -> &mut Decoder {
        &mut self.decoder
    }

    /// Polls the consumers, and returns the changes of the assignment.
    pub(crate) fn poll(&mut self) -> Result<Vec<GroupChange>, ClientError> {
        self.tiers.serve()?;
        let changes = self.source.serve()?;
        if !changes.is_empty() {
            self.quiet_since = None;
        }
        Ok(changes)
    }

    /// Starts a rebalance if partitions have no owner, and reports the consumers' statistics and
    /// errors. Returns the error message if no broker is reachable.
    pub(crate) fn check(&mut self, reporter: &mut Reporter) -> Result<Option<String>, ClientError> {
        if self.source.rebalance_if_incomplete()? {
            event::worker::partitions_unassigned(reporter.telemetry());
        }
        for sample in self.tiers.take_samples().chain(self.source.take_sample()) {
            event::client_sampled(reporter.telemetry(), &sample);
        }
        if let Some(taken) = self.source.take_name_taken() {
            reporter.name_taken(&taken);
        }
        let errors = self.source.take_errors().and(self.tiers.take_errors());
        for (topic, detail) in &errors.refusals {
            event::worker::access_refused(reporter.telemetry(), topic.as_ref(), detail);
        }
        for detail in &errors.unexpected {
            reporter.consumer_failed(detail);
        }
        Ok(errors.outage)
    }

    /// Reports the lanes that wait for a schema, or are stopped at a corrupt batch.
    pub(crate) fn report_blocked(&mut self, reporter: &mut Reporter) {
        reporter.awaits_schemas(self.decoder.blocked_tasks());
        let corrupt = self.source.corrupt().chain(self.tiers.corrupt());
        reporter.corrupt_batches(corrupt.map(|(id, batch)| (id, batch.to_string())).collect());
    }

    /// Closes the consumers and leaves the group.
    pub(crate) fn leave(self) -> Result<(), ClientError> {
        drop(self.tiers);
        fail_point!(BeforeLeave);
        self.source.leave(LEAVE_TIMEOUT)
    }

    /// Starts reading all lanes of a task.
    pub(crate) fn open(
        &mut self,
        pipeline: &Pipeline,
        partition: Partition,
        lanes: &[(Lane, Offset)],
    ) -> Result<(), ClientError> {
        let begins = lanes.iter().map(|(lane, offset)| {
            let lane = *lane;
            Begin {
                id: LaneId { partition, lane },
                topic: pipeline.topic_of(lane).clone(),
                offset: *offset,
            }
        });
        let (source, tiers): (Vec<_>, Vec<_>) =
            begins.partition(|begin| begin.id.lane == Lane::Source);
        for begin in source {
            self.source.begin(partition, begin.offset)?;
        }
        fail_point!(BetweenLanes);
        self.tiers.begin(tiers)
    }

    /// Adds a request for up to `most` records.
    pub(crate) fn request(&mut self, id: LaneId, epoch: Epoch, most: usize) -> FetchResult {
        self.requests.add(id, FetchRequest { epoch, most });
        self.on_wake(id)
    }

    pub(crate) fn has_queued(&self) -> bool {
        self.requests.has_queued()
    }

    /// Reads the next queued lane.
    pub(crate) fn fetch_next(&mut self) -> Option<(LaneId, FetchResult)> {
        self.requests.dequeue().map(|id| (id, self.try_fetch(id)))
    }

    /// See [`FetchRequests::idle`].
    pub(crate) fn idle_lanes(&mut self, quiet: usize) -> Vec<LaneId> {
        self.requests.idle(quiet)
    }

    /// Handles a lane that may have records. The control lane is read immediately, and others are
    /// queued.
    pub(crate) fn on_wake(&mut self, id: LaneId) -> FetchResult {
        if id.lane == Lane::Control {
            self.requests.mark_polled(id);
            return self.try_fetch(id);
        }
        self.requests.enqueue(id);
        FetchResult::Nothing
    }

    /// Tries to complete the lane's pending request, if any.
    pub(crate) fn try_fetch(&mut self, id: LaneId) -> FetchResult {
        let Some(FetchRequest { epoch, most }) = self.requests.get(id) else {
            return FetchResult::Nothing;
        };
        if let Some(records) = self.decoder.release(id, most) {
            return self.complete(id, epoch, records);
        }
        let fetch = match id.lane {
            Lane::Source => self.source.fetch(id.partition, most),
            Lane::Control | Lane::Held | Lane::Replay | Lane::Tier(_) => self.tiers.fetch(id, most),
        };
        match fetch {
            Fetch::Records(records) => {
                let records = self.decoder.admit(id, records);
                self.complete(id, epoch, records)
            }
            Fetch::Empty => FetchResult::Nothing,
            Fetch::OutOfRange { next } => match self.position(id) {
                Some((topic, _)) => FetchResult::OutOfRange {
                    epoch,
                    topic: topic.clone(),
                    next,
                },
                None => FetchResult::Nothing,
            },
        }
    }

    fn complete(&mut self, id: LaneId, epoch: Epoch, records: Vec<Record>) -> FetchResult {
        if records.is_empty() {
            return FetchResult::Nothing;
        }
        self.requests.remove(id);
        self.quiet_since = None;
        FetchResult::Records {
            epoch,
            records,
            filtered: self.decoder.take_filtered(),
        }
    }

    /// Queues the lanes that were waiting for the registry.
    pub(crate) fn on_schemas_fetched(&mut self) {
        self.decoder
            .on_schemas_fetched()
            .for_each(|id| self.requests.enqueue(id));
    }

    /// Returns the positions of lanes whose last fetch was empty.
    pub(crate) fn passed(
        &mut self,
        idle: &[LaneId],
    ) -> Result<Vec<(LaneId, Epoch, Offset)>, ClientError> {
        // Skip lanes with withheld records, whose offsets would be committed without a fate.
        let idle = idle.iter().filter(|id| !self.decoder.withholds(**id));
        let (source, tiers): (Vec<LaneId>, Vec<LaneId>) =
            idle.partition(|id| id.lane == Lane::Source);
        let mut passed = self.source.passed(&source)?;
        passed.extend(self.tiers.passed(&tiers)?);
        let requests = &self.requests;
        let with_epoch = |(id, next)| requests.get(id).map(|request| (id, request.epoch, next));
        Ok(passed.into_iter().filter_map(with_epoch).collect())
    }

    /// The bytes in the consumers' queues. Must be called about once a second.
    pub(crate) fn sample_prefetch(&mut self, now: Monotonic) -> usize {
        let without_records = now.since(*self.quiet_since.get_or_insert(now));
        self.source.sample_prefetch() + self.tiers.sample_prefetch(without_records)
    }

    /// The topic and next offset of an open lane.
    pub(crate) fn position(&self, id: LaneId) -> Option<(&TopicName, Offset)> {
        match id.lane {
            Lane::Source => self.source.position(id.partition),
            Lane::Control | Lane::Held | Lane::Replay | Lane::Tier(_) => self.tiers.position(id),
        }
    }

    /// Restarts an open lane at another offset.
    pub(crate) fn reopen_at(&mut self, id: LaneId, offset: Offset) -> Result<(), ClientError> {
        match id.lane {
            Lane::Source => self.source.reopen_at(id.partition, offset),
            Lane::Control | Lane::Held | Lane::Replay | Lane::Tier(_) => {
                self.tiers.reopen_at(id, offset)
            }
        }
    }

    /// Stops reading a task. Its tiers are unassigned, but its source partition stays assigned in
    /// the group.
    pub(crate) fn stop_task(&mut self, partition: Partition) -> Result<(), ClientError> {
        self.requests.stop_task(partition);
        self.decoder.stop_task(partition);
        self.source.stop_task(partition);
        self.tiers.end(|id| id.partition == partition)
    }
}
