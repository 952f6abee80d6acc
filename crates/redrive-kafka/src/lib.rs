//! Kafka: the only home of the client library.
//!
//! Owns every client, what they are configured with, and the translation between their types and the core's. Decides
//! nothing about a record. No signature outside this module mentions a type of the client library.

pub mod admin;
pub mod client;
pub mod consumer;
pub mod fail_point;
#[cfg(any(test, feature = "test-util"))]
pub mod fixture;
pub mod ops;
pub mod restore;
pub mod transaction;

pub use client::context::GroupChange;
