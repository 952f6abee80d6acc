//! The tiers and control lanes of a worker: read by consumers that have the group's id and are never subscribed.
//!
//! Most lanes are empty or wait, so little is fetched ahead and a fetch may stay long at the broker. That would starve a
//! lane with many records that are due:
//!
//! 1. a fetch fills the lane's queue, so the client leaves the lane out of the next one;
//! 2. that names only empty lanes and stays at the broker for its whole time; a connection has one fetch at a time;
//! 3. the queue is empty long before.
//!
//! So a lane is read by a second consumer for as long as it is busy. That one is made when it is first needed.

use std::fmt;
use std::sync::Arc;

use crate::client::config;
use crate::client::error::ClientError;
use crate::client::stopwatch::Stopwatch;
use crate::consumer::reader::{Begin, Corrupt, Fetch, LaneId, Reader, Wake};
use redrive_core::position::{Offset, TopicName};
use redrive_telemetry::event::ClientSampled;
use redrive_topology::model::{Kafka, Pipeline};

mod traffic;

use traffic::{PERIOD, Traffic};

/// Both consumers; each open lane is open in one of them.
pub struct Lanes {
    calm: Reader,
    busy: Option<Reader>,
    traffic: Traffic,
    period: Stopwatch,
    kafka: Kafka,
    pipeline: Arc<Pipeline>,
    wake: Arc<dyn Wake>,
}

impl Lanes {
    /// Without any open lane, for a source of so many `partitions`.
    pub fn new(
        kafka: &Kafka,
        pipeline: &Arc<Pipeline>,
        partitions: usize,
        wake: Arc<dyn Wake>,
    ) -> Result<Self, ClientError> {
        Ok(Self {
            calm: Reader::new(
                "lanes",
                &config::calm_lane_consumer(kafka, pipeline, partitions),
                kafka,
                &pipeline.policy,
                Arc::clone(&wake),
            )?,
            busy: None,
            traffic: Traffic::default(),
            period: Stopwatch::start(),
            kafka: kafka.clone(),
            pipeline: Arc::clone(pipeline),
            wake,
        })
    }

    /// See [`Reader::begin`].
    pub fn begin(&mut self, lanes: Vec<Begin>) -> Result<(), ClientError> {
        self.calm.begin(lanes)
    }

    /// See [`Reader::fetch`].
    pub fn fetch(&mut self, id: LaneId, most: usize) -> Fetch {
        let fetch = self.reader(id).fetch(id, most);
        match &fetch {
            Fetch::Records(records) => {
                let values = records.iter().flat_map(|record| &record.value);
                self.traffic
                    .took(id, records.len(), values.map(bytes::Bytes::len).sum());
            }
            Fetch::Empty if self.traffic.ran_dry(id) => self.wake.consumer(),
            Fetch::Empty | Fetch::OutOfRange { .. } => {}
        }
        fetch
    }

    /// See [`Reader::passed`].
    pub fn passed(&mut self, idle: &[LaneId]) -> Result<Vec<(LaneId, Offset)>, ClientError> {
        Ok(self
            .readers()
            .map(|reader| reader.passed(idle))
            .collect::<Result<Vec<_>, _>>()?
            .concat())
    }

    /// See [`Reader::position`].
    pub fn position(&self, id: LaneId) -> Option<(&TopicName, Offset)> {
        self.calm
            .position(id)
            .or_else(|| self.busy.as_ref()?.position(id))
    }

    /// See [`Reader::begin_anew`].
    pub fn begin_anew(&mut self, id: LaneId, offset: Offset) -> Result<(), ClientError> {
        self.reader(id).begin_anew(id, offset)
    }

    /// See [`Reader::end`].
    pub fn end(&mut self, chosen: impl Fn(LaneId) -> bool) -> Result<(), ClientError> {
        self.traffic.forget(&chosen);
        self.readers().try_for_each(|reader| reader.end(&chosen))
    }

    /// As [`Reader::serve`]; and lanes go to the consumer that suits them.
    pub fn serve(&mut self) -> Result<(), ClientError> {
        self.readers().try_for_each(Reader::serve)?;
        while let Some(id) = self.traffic.next_starved() {
            self.busy = self.busy.take().or_else(|| self.busy_reader());
            self.busy
                .iter_mut()
                .try_for_each(|busy| self.calm.hand_over(id, busy))?;
        }
        if self.period.elapsed() >= PERIOD {
            self.period = Stopwatch::start();
            for id in self.traffic.end_period() {
                self.busy
                    .iter_mut()
                    .try_for_each(|busy| busy.hand_over(id, &mut self.calm))?;
            }
        }
        Ok(())
    }

    /// See [`Reader::take_outage`]. The consumer that may have no lane loses idle connections, which says nothing.
    pub fn take_outage(&mut self) -> Option<String> {
        self.calm.take_outage()
    }

    /// See [`Reader::take_sample`].
    pub fn take_samples(&mut self) -> impl Iterator<Item = ClientSampled> {
        self.readers().filter_map(|reader| reader.take_sample())
    }

    /// See [`Reader::corrupt`].
    pub fn corrupt(&self) -> impl Iterator<Item = (LaneId, &Corrupt)> {
        std::iter::once(&self.calm)
            .chain(&self.busy)
            .flat_map(Reader::corrupt)
    }

    /// See [`Reader::take_refusals`].
    pub fn take_refusals(&mut self) -> Vec<String> {
        self.readers().flat_map(Reader::take_refusals).collect()
    }

    /// Without it records are only later.
    fn busy_reader(&self) -> Option<Reader> {
        let Self {
            kafka,
            pipeline,
            wake,
            ..
        } = self;
        let (client, config) = ("busy-lanes", config::busy_lane_consumer(kafka, pipeline));
        let made = Reader::new(client, &config, kafka, &pipeline.policy, Arc::clone(wake));
        let reader = made
            .inspect_err(|error| tracing::warn!(client, "{error}"))
            .ok()?;
        pipeline
            .policy
            .tiers
            .iter()
            .chain([&pipeline.policy.replay])
            .for_each(|tier| reader.introduce(tier));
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
