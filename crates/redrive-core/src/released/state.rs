//! The released state entry, and the released methods of stored state.

use super::event::Restored;
use crate::record::Header;
use crate::record::position::{Offset, TopicName};
use crate::state::repartition::Barrier;
use crate::state::{
    self as internal, Applied, BadStateEntry, Blockers, Held, Keys, LanePosition, OffsetBase,
    OffsetState, Pause, TaskClock, Withdrawn,
};
use crate::worker::event;

/// A decoded record of the state topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateEntry<'a> {
    /// A lane's recorded position.
    Position {
        /// The lane name: `source`, `control`, `retry.5s`.
        lane: String,
        /// The position, or `None` for a tombstone.
        position: Option<LanePosition>,
    },
    /// A key's applied version.
    Applied {
        /// The order key.
        key: &'a [u8],
        /// The applied version, or `None` for a tombstone.
        applied: Option<Applied<'a>>,
    },
    /// A record that is held behind its key.
    Held {
        /// The order key.
        key: &'a [u8],
        /// The record's position among the key's held records.
        place: i64,
        /// The record, or `None` if the entry was deleted.
        held: Option<Held<'a>>,
    },
    /// The records that block a key.
    Blockers {
        /// The order key.
        key: &'a [u8],
        /// The blockers, or `None` for a tombstone.
        blockers: Option<Blockers>,
    },
    /// The clock of the task.
    Clock(Option<TaskClock>),
    /// The task's pause, or `None` once it is resumed.
    Pause(Option<Pause>),
    /// Of a kind that this version does not know.
    Unknown,
}

impl<'a> StateEntry<'a> {
    /// Reads one record of the state topic.
    pub fn read(key: Option<&'a [u8]>, value: Option<&'a [u8]>) -> Result<Self, BadStateEntry> {
        internal::StateEntry::read(key, value).map(Self::of)
    }

    fn of(entry: internal::StateEntry<'a>) -> Self {
        use internal::StateEntry as Internal;
        match entry {
            Internal::Position { lane, position } => Self::Position { lane, position },
            Internal::Applied { key, applied } => Self::Applied { key, applied },
            Internal::Held {
                key,
                position: place,
                held,
            } => Self::Held { key, place, held },
            Internal::Blockers { key, blockers } => Self::Blockers { key, blockers },
            Internal::Clock(clock) => Self::Clock(clock),
            Internal::Pause(pause) => Self::Pause(pause),
            Internal::Attempts(_)
            | Internal::Late(_)
            | Internal::Stop { .. }
            | Internal::OffsetBase
            | Internal::Forgotten(_)
            | Internal::Finished(_)
            | Internal::VersionPrecision
            | Internal::JobSlot(_)
            | Internal::Withdrawn(..)
            | Internal::Return(_)
            | Internal::Deferred(_)
            | Internal::PausedTenants
            | Internal::Stage
            | Internal::Placed
            | Internal::Setting(_)
            | Internal::Unknown => Self::Unknown,
        }
    }
}

impl Keys {
    /// Applies one record of the state topic, calling `headers` only if they are needed. Returns
    /// the entry if it is not about keys.
    ///
    /// # Errors
    ///
    /// Fails for a malformed key or lane position. Other unreadable entries are reported by
    /// [`Self::unreadable`].
    pub fn take<'a>(
        &mut self,
        offset: Offset,
        key: Option<&'a [u8]>,
        value: Option<&'a [u8]>,
        headers: impl FnOnce() -> Vec<Header>,
    ) -> Result<Option<StateEntry<'a>>, BadStateEntry> {
        Ok(self
            .take_record(offset, key, value, headers)?
            .map(StateEntry::of))
    }
}

impl Withdrawn {
    /// Applies one record of the state topic, ignoring other kinds.
    pub fn take(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) {
        if let Ok(internal::StateEntry::Withdrawn(lane, offset)) =
            internal::StateEntry::read(key, None)
        {
            self.set(lane, offset, value);
        }
    }
}

impl Barrier {
    /// Applies one record of the state topic.
    pub fn take(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) {
        match internal::StateEntry::read(key, None) {
            Ok(internal::StateEntry::Stage) => self.is_closed = value.is_some(),
            Ok(internal::StateEntry::Placed) => self.is_placed = value.is_some(),
            _ => {}
        }
    }
}

impl OffsetState {
    /// Returns the base of a task that starts as `found` says.
    pub fn resume(&self, found: &Restored, source: &TopicName) -> OffsetBase {
        event::Restored::from(found.clone()).offset_base(self, source, None)
    }
}

#[cfg(test)]
mod tests {
    use super::StateEntry;
    use crate::state::GuardKey;

    #[test]
    fn the_entries_of_attempted_versions_are_unknown() {
        for key in [GuardKey::Attempts(b"k"), GuardKey::Late(b"k")] {
            let key = key.to_bytes();
            let entry = StateEntry::read(Some(&key), Some(b"any value"));
            assert_eq!(entry, Ok(StateEntry::Unknown));
        }
    }
}
