//! The released methods of a codec that have a lane or a delivery. Add nothing here.

use crate::{Awaited, Codec, OutputEncoder};
use redrive_core::outcome::Failure;
use redrive_core::record::Record;
use redrive_core::released::event::Delivery;
use redrive_core::released::position::Lane;

impl Codec {
    /// See [`Self::decode_lane`].
    pub fn decode(&mut self, lane: Lane, records: &mut [Record], awaited: &mut Awaited) -> usize {
        self.decode_lane(lane.into(), records, awaited)
    }

    /// See [`Self::prepare_call`].
    pub fn prepare(
        &mut self,
        delivery: &mut Delivery,
        awaited: &mut Awaited,
    ) -> Result<Option<Box<OutputEncoder>>, Failure> {
        let mut call = delivery.clone().into();
        let prepared = self.prepare_call(&mut call, awaited);
        *delivery = call.into();
        prepared
    }
}
