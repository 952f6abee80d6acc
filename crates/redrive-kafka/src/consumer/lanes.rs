//! Reads a worker's tier and control lanes with consumers that have the group id but never
//! subscribe.
//!
//! Most lanes are empty or waiting, so the prefetch is small and the fetch wait is long. That would
//! starve a lane with many due records:
//!
//! 1. A fetch fills the lane's queue, so librdkafka omits the lane from the next fetch.
//! 2. That fetch lists only empty lanes and waits for its full timeout. A connection has one fetch
//!    in flight.
//! 3. The lane's queue runs empty long before the fetch returns.
//!
//! A busy lane therefore moves to a second consumer, which is created on demand.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::client::config;
use crate::client::error::ClientError;
use crate::client::stopwatch::MonotonicTimer;
use crate::consumer::errors::ConsumerErrors;
use crate::consumer::prefetch::PrefetchLimit;
use crate::consumer::reader::{Begin, Corrupt, Fetch, LaneId, Reader, Wake};
use redrive_core::record::position::{Offset, TopicName};
use redrive_telemetry::event::ClientSampled;
use redrive_topology::model::{Kafka, Pipeline};

mod traffic;

use traffic::{MAX_BUSY_LANES, PERIOD, Traffic};

/// The idle and the backlog consumer. Each open lane is assigned to one of them.
pub struct Lanes {
    calm: Reader,
    busy: Option<Reader>,
    busy_prefetch: PrefetchLimit,
    traffic: Traffic,
    period: MonotonicTimer,
    kafka: Kafka,
    pipeline: Arc<Pipeline>,
    wake: Arc<dyn Wake>,
}

impl Lanes {
    /// Creates the idle consumer, with no open lanes. `prefetch` is for both consumers, and has the
    /// source's partition count.
    pub fn new(
        kafka: &Kafka,
        pipeline: &Arc<Pipeline>,
        prefetch: PrefetchLimit,
        wake: Arc<dyn Wake>,
    ) -> Result<Self, ClientError> {
        let bytes = prefetch.bytes / 2;
        let partitions = prefetch.partitions;
        Ok(Self {
            calm: Reader::new(
                "lanes",
                &config::idle_lane_consumer(kafka, pipeline, partitions),
                kafka,
                &pipeline.policy,
                PrefetchLimit { bytes, partitions },
                Arc::clone(&wake),
            )?,
            busy: None,
            busy_prefetch: PrefetchLimit {
                bytes,
                partitions: partitions.min(MAX_BUSY_LANES),
            },
            traffic: Traffic::default(),
            period: MonotonicTimer::start(),
            kafka: kafka.clone(),
            pipeline: Arc::clone(pipeline),
            wake,
        })
    }

    /// See `Reader::begin`.
    pub fn begin(&mut self, lanes: Vec<Begin>) -> Result<(), ClientError> {
        self.calm.begin(lanes)
    }

    /// See `Reader::fetch`.
    pub fn fetch(&mut self, id: LaneId, most: usize) -> Fetch {
        let fetch = self.reader(id).fetch(id, most);
        match &fetch {
            Fetch::Records(records) => {
                let values = records.iter().flat_map(|record| &record.value);
                self.traffic
                    .took(id, records.len(), values.map(bytes::Bytes::len).sum());
            }
            Fetch::Empty if self.traffic.record_empty_fetch(id) => self.wake.consumer(),
            Fetch::Empty | Fetch::OutOfRange { .. } => {}
        }
        fetch
    }

    /// See `Reader::passed`.
    pub fn passed(&mut self, idle: &[LaneId]) -> Result<Vec<(LaneId, Offset)>, ClientError> {
        Ok(self
            .readers()
            .map(|reader| reader.passed(idle))
            .collect::<Result<Vec<_>, _>>()?
            .concat())
    }

    /// See `Reader::position`.
    pub fn position(&self, id: LaneId) -> Option<(&TopicName, Offset)> {
        self.calm
            .position(id)
            .or_else(|| self.busy.as_ref()?.position(id))
    }

    /// See `Reader::reopen_at`.
    pub fn reopen_at(&mut self, id: LaneId, offset: Offset) -> Result<(), ClientError> {
        self.reader(id).reopen_at(id, offset)
    }

    /// See `Reader::end`.
    pub fn end(&mut self, chosen: impl Fn(LaneId) -> bool) -> Result<(), ClientError> {
        self.traffic.forget(&chosen);
        self.readers().try_for_each(|reader| reader.end(&chosen))
    }

    /// Polls both consumers and moves lanes between them according to their traffic.
    pub fn serve(&mut self) -> Result<(), ClientError> {
        self.readers().try_for_each(Reader::serve)?;
        while let Some(id) = self.traffic.next_starved() {
            self.busy = self.busy.take().or_else(|| self.busy_reader());
            self.busy
                .iter_mut()
                .try_for_each(|busy| self.calm.hand_over(id, busy))?;
        }
        if self.period.elapsed() >= PERIOD {
            self.period = MonotonicTimer::start();
            for id in self.traffic.end_period() {
                self.busy
                    .iter_mut()
                    .try_for_each(|busy| busy.hand_over(id, &mut self.calm))?;
            }
        }
        Ok(())
    }

    /// See `Reader::sample_prefetch`.
    pub fn sample_prefetch(&mut self, without_records: Duration) -> usize {
        let sample = |reader: &mut Reader| reader.sample_prefetch(without_records);
        self.readers().map(sample).sum()
    }

    /// See `Reader::take_sample`.
    pub fn take_samples(&mut self) -> impl Iterator<Item = ClientSampled> {
        self.readers().filter_map(|reader| reader.take_sample())
    }

    /// See `Reader::corrupt`.
    pub fn corrupt(&self) -> impl Iterator<Item = (LaneId, &Corrupt)> {
        std::iter::once(&self.calm)
            .chain(&self.busy)
            .flat_map(Reader::corrupt)
    }

    /// See `Reader::take_errors`.
    pub fn take_errors(&mut self) -> ConsumerErrors {
        let mut of_busy = self
            .busy
            .as_mut()
            .map(Reader::take_errors)
            .unwrap_or_default();
        // The backlog consumer's connections close when it has no lanes.
        of_busy.outage = None;
        self.calm.take_errors().and(of_busy)
    }

    /// Creates the backlog consumer. A failure only delays records.
    fn busy_reader(&self) -> Option<Reader> {
        let Self {
            kafka,
            pipeline,
            wake,
            ..
        } = self;
        let client = "busy-lanes";
        let config = config::backlog_lane_consumer(kafka, pipeline);
        let made = Reader::new(
            client,
            &config,
            kafka,
            &pipeline.policy,
            self.busy_prefetch,
            Arc::clone(wake),
        );
        let reader = made
            .inspect_err(|error| tracing::warn!(client, "{error}"))
            .ok()?;
        pipeline
            .policy
            .tiers
            .iter()
            .chain([&pipeline.policy.replay])
            .for_each(|tier| reader.prefetch_metadata(tier));
        Some(reader)
    }

    fn reader(&mut self, id: LaneId) -> &mut Reader {
        self.busy
            .as_mut()
            .filter(|busy| busy.position(id).is_some())
            .unwrap_or(&mut self.calm)
    }

    fn readers(&mut self) -> impl Iterator<Item = &mut Reader> {
        std::iter::once(&mut self.calm).chain(&mut self.busy)
    }
}

impl fmt::Debug for Lanes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lanes")
            .field("calm", &self.calm)
            .field("busy", &self.busy)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
#[cfg(feature = "broker-tests")]
mod tests;
