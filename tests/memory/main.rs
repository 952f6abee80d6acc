//! How many bytes things take that there are millions of, counted where they are allocated.
//!
//! A target of its own: the counting allocator would slow down all others.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

#[cfg(feature = "runtime")]
mod avro;
mod counted;
#[cfg(feature = "runtime")]
#[path = "../fuzz/target.rs"]
mod fuzz;
#[cfg(feature = "broker-tests")]
#[path = "../fuzz/text.rs"]
mod fuzz_text;
#[cfg(feature = "runtime")]
mod json;
#[allow(
    dead_code,
    clippy::as_conversions,
    reason = "made for the simulation, which uses all of it"
)]
#[path = "../sim/tests/sim/random.rs"]
mod random;
mod records;
#[cfg(feature = "broker-tests")]
mod text;
mod versions;
