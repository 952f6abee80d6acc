//! Configuration, callbacks and errors that all Kafka clients share.

pub(crate) mod background;
pub mod build;
pub mod cause;
pub mod config;
pub(crate) mod connection;
pub(crate) mod context;
pub(crate) mod convert;
pub mod error;
pub(crate) mod log;
pub(crate) mod lookup;
pub(crate) mod offsets;
pub(crate) mod raw;
pub(crate) mod rebootstrap;
pub(crate) mod retried;
pub(crate) mod round_trip;
pub mod security;
pub(crate) mod session;
pub(crate) mod statistics;
pub(crate) mod stopwatch;
mod token;

/// Returns a random number from the operating system.
#[expect(
    clippy::expect_used,
    reason = "as in the standard library, whose hash maps panic without randomness too"
)]
pub fn random() -> u64 {
    getrandom::u64().expect("the operating system provides random numbers")
}
