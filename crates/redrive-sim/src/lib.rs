//! Draws the plan of a seed: a pipeline's settings, its workload, faults and operator actions.
//!
//! The simulation runs a whole plan. The chaos run on real brokers takes the settings and actions.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::as_conversions,
    clippy::wildcard_enum_match_arm,
    reason = "test model: a violated assumption must panic"
)]

pub mod batches;
pub mod control_requests;
pub mod failure_policy;
pub mod features;
pub mod held_records;
pub mod operators;
pub mod out_of_order;
pub mod plan;
pub mod random;
pub mod runtime_inputs;
pub mod swarm;
pub mod topic;
pub mod versions;
