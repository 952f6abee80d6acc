//! Compatibility checks that run against both the released and the current binary. See `docs/operations/compatibility.md`.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

pub mod customers;
pub mod release;
pub mod scenario;
mod upgrade_step;

pub use upgrade_step::upgraded;
