//! The lag report. It separates records that are due from those that wait for a retry, and explains
//! stalls and retention risks.
//!
//! `collector` fetches offsets and worker heartbeats. The pure `tracker` turns them into the
//! `report` that every interface shows. `spans` computes the counts, `trend` the forecast, and `calls`
//! the failures. `estimate` has the workers' view of their handler.
//! `sources` adds the records that are not copied to the input topic yet, and `jobs` the open jobs.
//! `retries` turns the offsets of tiers into records. `stops` has the keys that dead letters have stopped.
//! `parties` finds who fails, `memory` keeps that between reports, and `problems` finds what is wrong.
//! `state` derives a pipeline's state and exit code from its problems.
//! `monitor` keeps the latest report and the `history` in a [`Feed`].
//! Nothing here affects the fate of a record.

mod blocked_key;
pub mod cache;
pub mod calls;
mod cases;
pub mod collector;
pub(crate) mod consumer;
pub mod dead_letters;
mod deferred;
pub mod estimate;
mod exposition;
pub mod heartbeat;
pub(crate) mod history;
mod interval;
pub mod jobs;
pub mod memory;
pub mod monitor;
pub mod parties;
mod place;
pub mod problems;
pub mod report;
mod retries;
pub(crate) mod scalable;
pub mod sources;
mod spans;
pub mod stale;
pub mod state;
pub mod stops;
pub mod task_list;
pub mod tenants;
mod tracker;
mod trend;
pub(crate) mod wait_reasons;
mod workers;

pub use monitor::Feed;

#[cfg(test)]
mod tests;
