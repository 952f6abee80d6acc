//! The lanes of a worker's tasks, over all its consumers, which of them the core wants records of, and what their values hold.

use crate::runtime::worker::decoder::Decoder;
use crate::runtime::worker::fetch_requests::{Demand, Demands};
use redrive_codec::Codec;
use redrive_core::position::{Epoch, Lane, Offset, Partition, TopicName};
use redrive_core::record::Record;
use redrive_kafka::client::error::ClientError;
use redrive_kafka::consumer::lanes::Lanes;
use redrive_kafka::consumer::reader::{Begin, Fetch, LaneId};
use redrive_kafka::consumer::source::Source;
use redrive_kafka::fail_point;
use redrive_topology::model::Pipeline;

/// The consumers and the demands of the core.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(crate) source: Source,
    pub(crate) tiers: Lanes,
    pub(crate) decoder: Decoder,
    pub(crate) demands: Demands,
}

/// What a demand met.
#[derive(Debug)]
pub(crate) enum Met {
    /// Records for the core; the demand is met.
    Records { epoch: Epoch, records: Vec<Record> },
    /// Nothing yet, or no demand.
    Nothing,
    /// The record at `next` is not there; the demand stands.
    OutOfRange {
        epoch: Epoch,
        topic: TopicName,
        next: Offset,
    },
}

impl Reading {
    pub(crate) fn new(source: Source, tiers: Lanes, codec: Codec) -> Self {
        Self {
            source,
            tiers,
            decoder: Decoder::new(codec),
            demands: Demands::default(),
        }
    }

    /// Begins to read all lanes of a task.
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
                topic: pipeline.lane_topic(lane).clone(),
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

    /// A lane may have records. Requests of operators are taken at once; records wait for the turn of their lane.
    pub(crate) fn woke(&mut self, id: LaneId) -> Met {
        if id.lane == Lane::Control {
            self.demands.stir(id);
            return self.try_meet(id);
        }
        self.demands.line_up(id);
        Met::Nothing
    }

    /// Tries to meet the demand for a lane, if there is one.
    pub(crate) fn try_meet(&mut self, id: LaneId) -> Met {
        let Some(Demand { epoch, most }) = self.demands.of(id) else {
            return Met::Nothing;
        };
        if let Some(records) = self.decoder.release(id, most) {
            return self.meet(id, epoch, records);
        }
        let fetch = match id.lane {
            Lane::Source => self.source.fetch(id.partition, most),
            Lane::Control | Lane::Held | Lane::Replay | Lane::Tier(_) => self.tiers.fetch(id, most),
        };
        match fetch {
            Fetch::Records(records) => {
                let records = self.decoder.admit(id, records);
                self.meet(id, epoch, records)
            }
            Fetch::Empty => Met::Nothing,
            Fetch::OutOfRange { next } => match self.position(id) {
                Some((topic, _)) => Met::OutOfRange {
                    epoch,
                    topic: topic.clone(),
                    next,
                },
                None => Met::Nothing,
            },
        }
    }

    fn meet(&mut self, id: LaneId, epoch: Epoch, records: Vec<Record>) -> Met {
        if records.is_empty() {
            return Met::Nothing;
        }
        self.demands.met(id);
        Met::Records { epoch, records }
    }

    /// The registry has answered.
    pub(crate) fn schemas_came(&mut self) {
        self.decoder
            .answered()
            .for_each(|id| self.demands.line_up(id));
    }

    /// How far lanes have come that just gave nothing to their demand.
    pub(crate) fn passed(
        &mut self,
        idle: &[LaneId],
    ) -> Result<Vec<(LaneId, Epoch, Offset)>, ClientError> {
        // What is withheld is not passed: its offset would be committed without a fate.
        let idle = idle.iter().filter(|id| !self.decoder.withholds(**id));
        let (source, tiers): (Vec<LaneId>, Vec<LaneId>) =
            idle.partition(|id| id.lane == Lane::Source);
        let mut passed = self.source.passed(&source)?;
        passed.extend(self.tiers.passed(&tiers)?);
        let demands = &self.demands;
        let told = |(id, next)| demands.of(id).map(|demand| (id, demand.epoch, next));
        Ok(passed.into_iter().filter_map(told).collect())
    }

    /// The topic of an open lane and the offset of the next record that it gives.
    pub(crate) fn position(&self, id: LaneId) -> Option<(&TopicName, Offset)> {
        match id.lane {
            Lane::Source => self.source.position(id.partition),
            Lane::Control | Lane::Held | Lane::Replay | Lane::Tier(_) => self.tiers.position(id),
        }
    }

    /// Begins an open lane anew at another offset.
    pub(crate) fn begin_anew(&mut self, id: LaneId, offset: Offset) -> Result<(), ClientError> {
        match id.lane {
            Lane::Source => self.source.begin_anew(id.partition, offset),
            Lane::Control | Lane::Held | Lane::Replay | Lane::Tier(_) => {
                self.tiers.begin_anew(id, offset)
            }
        }
    }

    /// Reads no further record of a task. Its tiers are ended; its source partition is still ours for the group.
    pub(crate) fn give_up(&mut self, partition: Partition) -> Result<(), ClientError> {
        self.demands.give_up(partition);
        self.decoder.give_up(partition);
        self.source.give_up(partition);
        self.tiers.end(|id| id.partition == partition)
    }
}
