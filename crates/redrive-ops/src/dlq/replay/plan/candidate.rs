//! The records that a plan may send, and the rules that narrow them down after the scan.

use std::collections::BTreeMap;

use crate::dlq::replay::left_out::{LIMIT, UNORDERED};
use crate::dlq::replay::overtaking::ReadAt;
use crate::dlq::replay::overwrite::Prediction;
use crate::dlq::replay::plan::Preview;
use crate::dlq::versions::OffsetOrder;
use redrive_core::record::position::{Offset, Partition};
use redrive_core::time::Timestamp;

/// One record that may be sent, in 32 bytes.
pub(super) struct Candidate {
    pub(super) at: Timestamp,
    pub(super) offset: Offset,
    pub(super) partition: Partition,
    pub(super) group: u32,
    pub(super) by_offset: Option<OffsetOrder>,
    pub(super) was_replayed: bool,
    pub(super) is_unknown: bool,
}

impl Candidate {
    pub(super) const fn read_at(&self) -> ReadAt {
        (self.partition, self.offset)
    }
}

/// Leaves out the candidates whose order is unknown, and ranks the others. The predictions are by
/// the index of the candidate.
pub(super) fn apply_predictions(
    candidates: &mut Vec<Candidate>,
    predictions: &BTreeMap<usize, Prediction>,
    preview: &mut Preview,
) {
    let mut index = 0..;
    candidates.retain_mut(|candidate| {
        match index.next().and_then(|index| predictions.get(&index)) {
            Some(Prediction::Unordered(origin)) => {
                preview.leave_out(UNORDERED, || origin.to_string());
                return false;
            }
            Some(Prediction::Ranked(order)) => candidate.by_offset = Some(*order),
            None => {}
        }
        true
    });
}

/// Leaves out the candidates beyond `--limit`.
pub(super) fn keep_oldest(
    candidates: &mut Vec<Candidate>,
    limit: Option<u64>,
    preview: &mut Preview,
) {
    let limit = limit.map_or(usize::MAX, |limit| {
        usize::try_from(limit).unwrap_or(usize::MAX)
    });
    if let Some(beyond) = candidates
        .len()
        .checked_sub(limit)
        .filter(|beyond| *beyond > 0)
    {
        candidates.sort_unstable_by_key(|candidate| {
            (candidate.at, candidate.offset, candidate.partition)
        });
        candidates.truncate(limit);
        candidates.sort_unstable_by_key(|candidate| candidate.offset);
        preview
            .left_out
            .insert(LIMIT, u64::try_from(beyond).unwrap_or(u64::MAX));
    }
}
