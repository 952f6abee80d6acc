//! Infers the producers' partitioner from where the newest keys lie.
//!
//! A wrong choice is safe. A task stops at each record that the chosen partitioner does not explain, and
//! the next round chooses again.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::ops::ControlFlow;

use super::{KeyId, Logs, Partitioner};
use crate::config::policy::OrderKey;
use crate::record::position::Offset;

/// The offsets that are read in each partition.
const SAMPLE: i64 = 300;
/// A partitioner fits although one key in this many contradicts it, such as one that a tool has written.
const KEYS_PER_STRAY: usize = 20;

/// Returns the known partitioners that fit, the likeliest first. `counts` are the partition counts before
/// and after the growth.
pub(super) fn fitting<L: Logs>(
    logs: &L,
    by: &OrderKey,
    counts: [NonZeroU32; 2],
) -> Result<Vec<Partitioner>, L::Error> {
    let [_, newest] = counts;
    let ranges = logs.source().iter().map(|partition| {
        let from = Offset(partition.end.0.saturating_sub(SAMPLE));
        from.max(partition.start)..partition.end
    });
    let mut seen = BTreeSet::new();
    // The keys that no partition count explains, and those that only another than `counts` does.
    let mut misses = Partitioner::KNOWN.map(|partitioner| (partitioner, 0_usize, 0_usize));
    logs.read_source(&Vec::from_iter(ranges), &mut |record| {
        if let Some(key) = by.placed_by(record.key)
            && seen.insert((record.on, KeyId::of(key)))
        {
            for (partitioner, unexplained, unlikely) in &mut misses {
                let explains = |count: NonZeroU32| partitioner.explains(key, record.on, count);
                if !counts.into_iter().any(explains) {
                    *unlikely += 1;
                    let mut all = (1..newest.get()).filter_map(NonZeroU32::new);
                    *unexplained += usize::from(!all.any(explains));
                }
            }
        }
        ControlFlow::Continue(())
    })?;
    misses.sort_by_key(|(_, unexplained, unlikely)| (*unexplained, *unlikely));
    let fitting = misses
        .into_iter()
        .filter(|(_, unexplained, _)| *unexplained <= seen.len() / KEYS_PER_STRAY);
    Ok(fitting.map(|(partitioner, ..)| partitioner).collect())
}
