//! What needs nothing outside: no broker, no network.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

#[cfg(feature = "runtime")]
mod admin;
#[cfg(feature = "runtime")]
mod check_handler;
#[cfg(feature = "runtime")]
mod cli;
mod core_layers;
#[cfg(feature = "runtime")]
mod docs;
mod engine_layers;
mod fail_points;
#[cfg(feature = "runtime")]
mod handlers;
#[cfg(feature = "runtime")]
mod init;
#[cfg(feature = "aws")]
mod msk_iam;
#[cfg(feature = "runtime")]
mod payloads;
#[cfg(feature = "runtime")]
mod platform;
mod profiles;
mod project;
#[cfg(feature = "runtime")]
mod schema;
mod shipped;
mod structure;
mod topologies;
#[cfg(feature = "runtime")]
mod try_record;
#[cfg(all(feature = "release", target_os = "linux"))]
mod zlib;
