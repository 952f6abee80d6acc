//! What a task's partition of the state topic holds: positions of lanes, versions of keys.

use std::collections::BTreeMap;

use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Message};

use crate::admin::plan::HOLD_HINT;
use crate::client::convert::Converter;
use crate::client::error::ClientError;
use redrive_core::guard::KeyHasher;
use redrive_core::policy::OrderPolicy;
use redrive_core::position::Offset;
use redrive_core::repartition::Barrier;
use redrive_core::state::{BadStateEntry, Keys, LanePosition, Pause, StateEntry, Withdrawn};

/// The newest position of each lane, by the lane's word.
pub(super) type Positions = BTreeMap<String, LanePosition>;

/// What one partition of the state topic says of its task.
#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) positions: Positions,
    /// What is known of keys; only where the pipeline has a guard or parks.
    pub(super) keys: Option<Box<Keys>>,
    pub(super) gate: Barrier,
    pub(super) pause: Option<Pause>,
    pub(super) withdrawn: Withdrawn,
}

/// Why the positions are not known yet.
#[derive(Debug)]
pub(super) enum NotRead {
    /// Not all of it is read.
    Yet(String),
    /// It is read, and the task cannot go by it until a person has done what this says.
    Unusable(String),
    /// The client cannot go on.
    Never(ClientError),
}

impl From<ClientError> for NotRead {
    fn from(error: ClientError) -> Self {
        Self::Never(error)
    }
}

impl From<KafkaError> for NotRead {
    fn from(error: KafkaError) -> Self {
        Self::Yet(error.to_string())
    }
}

/// The newest entries of what is read so far.
pub(super) struct Entries {
    positions: BTreeMap<String, Result<LanePosition, BadStateEntry>>,
    keys: Box<Keys>,
    gate: Barrier,
    pause: Option<Pause>,
    withdrawn: Withdrawn,
}

impl Entries {
    /// Nothing.
    pub(super) fn new((hasher, order): &(KeyHasher, OrderPolicy)) -> Self {
        Self {
            positions: BTreeMap::new(),
            keys: Box::new(Keys::new(*hasher, order)),
            gate: Barrier::default(),
            pause: None,
            withdrawn: Withdrawn::default(),
        }
    }

    /// Why no task can go by them, and what to do.
    pub(super) fn unusable(&self) -> Option<String> {
        if self.gate.is_closed {
            return Some(format!(
                "a growth is not finished; unless it still runs, {HOLD_HINT}"
            ));
        }
        let mut positions = self
            .positions
            .values()
            .filter_map(|position| position.as_ref().err());
        // Without its position a lane would begin somewhere without a word, and without its version a key with anything.
        if let Some(bad) = positions.next().or(self.keys.unreadable()) {
            return Some(format!(
                "{bad}; a newer redrive may have written it: run that, or write the entry of this key anew"
            ));
        }
        let misfits = self.keys.misfits();
        (misfits > 0).then(|| format!(
            "`{misfits}` records are held by another `order` than the topology has now; run with the former one until \
             `redrive versions ls --held` lists nothing"
        ))
    }

    /// Takes in one record.
    pub(super) fn take(&mut self, found: &BorrowedMessage<'_>) {
        let (key, value) = (found.key(), found.payload());
        self.gate.take(key, value);
        self.withdrawn.take(key, value);
        let entry = self.keys.take(Offset(found.offset()), key, value, || {
            Converter::default().record(found).headers
        });
        match entry {
            Ok(Some(StateEntry::Position {
                lane,
                position: Some(position),
            })) => {
                self.positions.insert(lane, Ok(position));
            }
            Ok(Some(StateEntry::Position {
                lane,
                position: None,
            })) => drop(self.positions.remove(&lane)),
            Ok(Some(StateEntry::Pause(pause))) => self.pause = pause,
            Ok(_) => {}
            Err(BadStateEntry::Key) => tracing::debug!("a key of the state topic is not redrive's"),
            Err(bad) => {
                if let BadStateEntry::Position { lane, .. } = &bad {
                    self.positions.insert(lane.clone(), Err(bad));
                }
            }
        }
    }

    /// What they say, those that cannot be read left out.
    pub(super) fn into_state(self, order: &OrderPolicy) -> State {
        let positions = self.positions.into_iter();
        let positions = positions
            .filter_map(|(lane, position)| Some((lane, position.ok()?)))
            .collect();
        State {
            positions,
            keys: order.keeps_state().then_some(self.keys),
            gate: self.gate,
            pause: self.pause,
            withdrawn: self.withdrawn,
        }
    }
}
