//! Held records whose turn has come and that are not in memory: which are read again together, and what the answer must be.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::gaps::HeldAt;
use super::{Body, Held, HeldRecord, HeldStage};
use redrive_core::envelope::Envelope;
use redrive_core::position::Offset;

/// So many records of a key are recalled at once: one question to the broker for a window of them.
const AHEAD: usize = 256;

/// What a task reads again, by the offsets of the entries.
#[derive(Debug, Default)]
pub(super) struct Recall {
    /// Records that would be released.
    pub(super) wanted: BTreeMap<Offset, HeldAt>,
    asked: BTreeMap<Offset, HeldAt>,
}

impl Held {
    /// Whether no record is about to be released.
    pub(crate) fn rests(&self) -> bool {
        self.ready.is_empty() && self.recall.wanted.is_empty() && self.recall.asked.is_empty()
    }

    /// The entries to read now, rising: those that are wanted, then those behind them key by key in turn, up to `bytes` and one at
    /// least. None while others are being read.
    pub(crate) fn recall(&mut self, bytes: usize) -> Vec<Offset> {
        let Self {
            keys,
            bodies,
            recall: Recall { wanted, asked },
            ..
        } = self;
        if !asked.is_empty() {
            return Vec::new();
        }
        let mut left = bytes.max(1);
        let mut turns = VecDeque::new();
        while left > 0 {
            let first = wanted.pop_first().map(|(_, (key, place))| {
                let records = keys
                    .get(&key)
                    .into_iter()
                    .flat_map(move |of_key| of_key.records.range(place..));
                (key, records.take(AHEAD))
            });
            let Some((key, mut records)) = first.or_else(|| turns.pop_front()) else {
                break;
            };
            let Some((place, record)) = records.next() else {
                continue;
            };
            if let HeldRecord {
                stage: HeldStage::Held,
                body: Body::At { offset, weight },
                ..
            } = *record
                && !bodies.has(offset)
            {
                asked.insert(offset, (key, *place));
                left = left.saturating_sub(weight);
            }
            turns.push_back((key, records));
        }
        asked.keys().copied().collect()
    }

    /// Takes in what was read.
    ///
    /// # Errors
    /// An offset at which the record was not found that was written there.
    pub(crate) fn recalled(
        &mut self,
        mut found: BTreeMap<Offset, (HeldAt, Envelope)>,
    ) -> Result<(), Offset> {
        let mut recalled = BTreeMap::new();
        for (offset, at) in &self.recall.asked {
            let (_, envelope) = found
                .remove(offset)
                .filter(|(of, _)| of == at)
                .ok_or(*offset)?;
            recalled.insert(*offset, Arc::new(envelope));
        }
        for (offset, (key, _)) in std::mem::take(&mut self.recall.asked) {
            self.recall.wanted.remove(&offset);
            self.look_at(key);
        }
        self.bodies.recalled(recalled);
        Ok(())
    }
}
