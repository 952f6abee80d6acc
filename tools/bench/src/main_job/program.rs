//! The programs of the main job, and how the concurrency of a peer is chosen.

use std::time::Duration;

use anyhow::Result;

use crate::peer::{Peer, Settings};

/// The concurrencies that a search tries.
const STEPS: [u32; 6] = [16, 64, 256, 1_024, 2_048, 4_096];

/// A search begins at the first step that allows this many records per second.
const FIRST_GUESS: u32 = 8_000;

#[derive(Clone, Copy)]
pub(super) enum Program {
    Redrive,
    Peer(Peer, Settings, Tuning),
}

#[derive(Clone, Copy)]
pub(super) enum Tuning {
    None,
    /// One consumer for each partition, which is the most that keeps the order of a key.
    PerPartition,
    Search,
}

/// Returns the concurrency with the highest `rate`, by steps in each direction while that rises.
pub(super) fn best_concurrency(
    latency: Duration,
    rate: impl Fn(u32) -> Result<f64>,
) -> Result<u32> {
    let is_enough = |calls: &u32| Duration::from_secs((*calls).into()) >= latency * FIRST_GUESS;
    let (lower, higher): (Vec<_>, Vec<_>) = STEPS.into_iter().partition(|calls| !is_enough(calls));
    let first = higher.first().copied();
    let mut best = (0, 0.0);
    for direction in [higher, lower.into_iter().rev().collect()] {
        for calls in direction {
            let found = rate(calls)?;
            if found <= best.1 {
                break;
            }
            best = (calls, found);
        }
        if Some(best.0) > first {
            break;
        }
    }
    Ok(best.0)
}
