//! The slots of a task's jobs in the state topic, and their count in the commit mark.
//!
//! A slot is committed before its record is posted, so the next owner knows of every job that may be
//! open.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use xxhash_rust::xxh3::Xxh3Default;

use super::{PartReader, key_of};
use crate::record::envelope::Envelope;
use crate::record::headers::input;
use crate::state::value_of;
use crate::time::Timestamp;

const JOB_SLOT: &[u8] = b"s";
/// The only format of a slot so far.
const FORMAT: u8 = 1;

/// A hash of what identifies a record in its task. A collision lets two jobs share a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobSlotId(u64);

impl JobSlotId {
    /// The same for all attempts and owners. Each replay of the record has another.
    pub fn of(envelope: &Envelope) -> Self {
        let mut hash = Xxh3Default::new();
        // A recreated source topic reuses positions.
        hash.update(&envelope.origin_timestamp.as_millis().to_be_bytes());
        input::position(envelope)
            .with_text_parts(|parts| parts.iter().for_each(|part| hash.update(part.as_bytes())));
        if let Some(replay) = &envelope.life.replay {
            hash.update(b"#");
            hash.update(&replay.case.unwrap_or_default().to_be_bytes());
            hash.update(replay.id.as_str().as_bytes());
        }
        Self(hash.digest())
    }

    /// The key and the value of its state entry. Without an expiry time, the entry is deleted.
    pub fn entry(self, expires_at: Option<Timestamp>) -> (Bytes, Option<Bytes>) {
        let value = expires_at.map(|at| value_of(FORMAT, at.as_millis().to_be_bytes()));
        (key_of(&[JOB_SLOT, &self.0.to_be_bytes()]), value)
    }

    pub(super) fn read(key: &[u8]) -> Option<Self> {
        let mut rest = PartReader::of_kind(key, JOB_SLOT)?;
        let id = rest.last_part()?;
        Some(Self(u64::from_be_bytes(id.try_into().ok()?)))
    }
}

/// The slots in a task's state partition, each with its expiry time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredJobSlots(pub BTreeMap<JobSlotId, Timestamp>);

impl StoredJobSlots {
    /// Applies the value of a [`StateEntry::JobSlot`](super::StateEntry::JobSlot). An unreadable slot
    /// has expired, unless the next poll of its job renews it.
    pub fn set(&mut self, id: JobSlotId, value: Option<&[u8]>) {
        let Some(value) = value else {
            self.0.remove(&id);
            return;
        };
        let millis = PartReader::of_format(value, FORMAT).and_then(|mut rest| rest.i64());
        self.0
            .insert(id, Timestamp::from_millis(millis.unwrap_or(0)));
    }
}

/// The slots that a task has taken. Text form: `jobs=17`, or `jobs=17 jobs-full`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobSummary {
    /// The open jobs, and the records that are being posted or may have opened one.
    pub open: usize,
    /// Whether further records wait until a job ends.
    pub is_full: bool,
}

impl JobSummary {
    /// Finds it in the text of a commit mark.
    pub(crate) fn read(mark: &str) -> Option<Self> {
        let mut words = mark.split(' ');
        let open = words.find_map(|word| word.strip_prefix("jobs="))?;
        Some(Self {
            open: open.parse().ok()?,
            is_full: words.next() == Some("jobs-full"),
        })
    }
}

impl fmt::Display for JobSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let full = if self.is_full { " jobs-full" } else { "" };
        write!(f, "jobs={}{full}", self.open)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::StateEntry;
    use crate::state::commit_mark::CommitMark;

    const KEY: &[u8] = b"\0\0\0\x01s\0\0\0\x08\0\0\0\0\0\0\0\x07";
    const VALUE: &[u8] = b"\x01\0\0\0\0\0\0\x01\0";

    #[test]
    fn a_slot_keeps_its_stored_form() {
        let id = JobSlotId(7);
        let at = Timestamp::from_millis(256);
        assert_eq!(id.entry(Some(at)), (KEY.into(), Some(VALUE.into())));
        let entry = StateEntry::read(Some(KEY), Some(VALUE));
        assert_eq!(entry, Ok(StateEntry::JobSlot(id)));
        let mut slots = StoredJobSlots::default();
        slots.set(id, Some(VALUE));
        assert_eq!(slots.0, BTreeMap::from([(id, at)]));
        slots.set(id, None);
        assert!(slots.0.is_empty());
    }

    #[test]
    fn the_commit_mark_has_the_count() {
        for (words, is_full) in [("jobs=17", false), ("jobs=17 jobs-full", true)] {
            let text = format!("2 seq=1 by=00000000000000ab of=6 {words}");
            let mark: CommitMark = text.parse().unwrap();
            assert_eq!(mark.jobs, Some(JobSummary { open: 17, is_full }));
            assert_eq!(mark.to_string(), text);
        }
    }
}
