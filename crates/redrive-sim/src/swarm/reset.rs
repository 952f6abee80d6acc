//! What an operator does to the group's offsets with Kafka's tools, while all workers are stopped.
//!
//! Offsets that are copied from another group are the same to a task: some stay, and others move.

use std::time::Duration;

use redrive_core::record::position::Lane;

use super::FIRST_SEED;
use super::actions::Action;
use crate::plan::Shutdown;
use crate::random::{Random, mix};

#[derive(Clone, Copy, Debug)]
pub struct Reset {
    pub shutdown: Shutdown,
    source: Option<Edit>,
    /// For the tiers, the replay topic and the control topic.
    own: Option<Edit>,
    /// If present, it chooses the offsets that are left as they are.
    omits: Option<u64>,
}

/// The change of one offset. Each also erases the offset's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edit {
    /// By at most this much. 0 writes the offset back unchanged.
    Back(i64),
    /// By this much, and at most to the log end.
    Forward(i64),
    /// To this much after the log end.
    PastEnd(i64),
    Delete,
}

impl Reset {
    /// Sets all source offsets back after a graceful shutdown.
    pub(super) const fn rewind(by: i64) -> Self {
        Self {
            shutdown: Shutdown::Graceful,
            source: Some(Edit::Back(by)),
            own: None,
            omits: None,
        }
    }

    pub(super) fn draw(random: &mut Random) -> Self {
        let mut edit = || {
            let by = *random.pick(&[2, 10, 1_000]);
            match random.below(10) {
                0..=2 => Edit::Back(0),
                3..=5 => Edit::Back(by),
                6 | 7 => Edit::Forward(by),
                8 => Edit::PastEnd(by.min(5)),
                _ => Edit::Delete,
            }
        };
        let source = Some(edit());
        let other = Some(edit());
        let (source, own) = *random.pick(&[
            (source, None),
            (source, source),
            (source, other),
            (None, other),
        ]);
        Self {
            shutdown: *random.pick(&[Shutdown::Graceful, Shutdown::Graceful, Shutdown::Killed]),
            source,
            own,
            omits: random.chance(30).then(|| random.next()),
        }
    }

    pub fn edit(&self, lane: Lane, partition: i32) -> Option<Edit> {
        let place = ((lane.index() as u64) << 32) | partition as u64;
        if self
            .omits
            .is_some_and(|seed| mix(seed ^ place).is_multiple_of(2))
        {
            return None;
        }
        if lane == Lane::Source {
            self.source
        } else {
            self.own
        }
    }
}

/// Turns half of a plan's rewinds into any reset. Uses its own random stream.
pub(super) fn vary(seed: u64, actions: &mut [(Duration, Action)]) {
    let random = &mut Random::new(seed ^ 0x2e_5e75);
    for (_, action) in actions {
        if let Action::Reset(reset) = action
            && seed >= FIRST_SEED
            && random.chance(50)
        {
            *reset = Reset::draw(random);
        }
    }
}
