//! What only the sequence of a task's state entries shows, and its live entries do not.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::mirror::entry_of;
use redrive_core::record::Record;
use redrive_core::record::position::Offset;
use redrive_core::state::failover::Skips;
use redrive_core::state::{Applied, StateEntry, held_key};
use redrive_core::time::Timestamp;

#[derive(Debug, Default)]
pub(super) struct StateHistory {
    /// The time and the offset of each checkpoint of the source, in order.
    pub(super) checkpoints: Vec<(Timestamp, Offset)>,
    /// By order key.
    pub(super) skips: BTreeMap<Bytes, Skips>,
    /// The entries of the held records that an operator has given up, by their offsets.
    pub(super) given_up: BTreeMap<Offset, Record>,
}

impl StateHistory {
    /// Takes a record of the state topic, before it is applied to the `live` entries.
    pub(super) fn add(
        &mut self,
        live: &BTreeMap<Bytes, Record>,
        record: &Record,
        complete_until: Option<Timestamp>,
    ) {
        match entry_of(record) {
            Some(StateEntry::Position {
                lane,
                position: Some(position),
            }) if lane == "source" => self.checkpoints.push((position.at, position.offset)),
            Some(StateEntry::Applied {
                key,
                applied: Some(entry),
            }) if entry.skipped_from.is_some() => {
                let previous = record.key.as_ref().and_then(|key| live.get(key));
                let skips = self.skips.entry(Bytes::copy_from_slice(key)).or_default();
                skips.add(previous.and_then(applied_in), entry, complete_until);
            }
            Some(StateEntry::Applied { key, .. }) => drop(self.skips.remove(key)),
            Some(StateEntry::Blockers {
                key,
                blockers: Some(blockers),
            }) => {
                if let Some(last) = blockers.given_up.and_then(|backlog| backlog.last_held) {
                    self.give_up(live, key, last);
                }
            }
            Some(_) | None => {}
        }
    }

    fn give_up(&mut self, live: &BTreeMap<Bytes, Record>, key: &[u8], last: i64) {
        // As bytes, the negative positions follow the others.
        for (_, record) in live.range(held_key(key, 0)..=held_key(key, -1)) {
            if matches!(entry_of(record), Some(StateEntry::Held { position, .. }) if position <= last)
            {
                self.given_up.insert(record.offset, record.clone());
            }
        }
    }
}

fn applied_in(record: &Record) -> Option<Applied<'_>> {
    if let StateEntry::Applied { applied, .. } = entry_of(record)? {
        applied
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use redrive_core::record::position::Origin;
    use redrive_core::state::{Blockers, GivenUp, Held, blockers_key};

    use super::*;
    use crate::record::record;

    fn entry(offset: i64, key: Bytes, value: Bytes) -> Record {
        Record {
            offset: Offset(offset),
            ..record(
                Timestamp::from_millis(0),
                Some(key),
                Some(value),
                Vec::new(),
            )
        }
    }

    #[test]
    fn a_backlog_has_the_held_records_of_its_key_up_to_its_bound() {
        let held = Held {
            due: Duration::ZERO,
            record_key: None,
            value: None,
        };
        let places = [(b"a", -5), (b"a", 0), (b"a", 1), (b"a", 2), (b"b", 0)];
        let live = BTreeMap::from_iter((0..).zip(places).map(|(offset, (key, position))| {
            let key = held_key(key, position);
            (key.clone(), entry(offset, key, held.to_bytes()))
        }));
        let blockers = Blockers {
            given_up: Some(GivenUp {
                behind: Origin::read("in/0/0").unwrap(),
                last_held: Some(1),
                last_deferred: None,
            }),
            ..Blockers::default()
        };
        let mut history = StateHistory::default();
        let request = entry(9, blockers_key(b"a"), blockers.to_bytes());
        history.add(&live, &request, None);
        let offsets = Vec::from_iter(history.given_up.keys().map(|offset| offset.0));
        assert_eq!(offsets, [0, 1, 2]);
    }
}
