//! What needs nothing outside: no broker, no network.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

mod admin;
mod admin_login;
mod check_handler;
mod cli;
mod docs;
mod fail_points;
mod handlers;
mod init;
mod layers;
#[cfg(feature = "aws")]
mod msk_iam;
mod platform;
mod profiles;
mod project;
mod registry_logins;
mod scenarios;
mod schema;
mod shipped;
mod structure;
mod timed_interfaces;
mod try_record;
mod upgrade_step;
#[cfg(all(feature = "release", target_os = "linux"))]
mod zlib;
