//! All of redrive's Kafka clients.
//!
//! This crate creates and configures the clients and converts between their types and the core's.
//! It makes no decisions about records. No signature outside this crate mentions an `rdkafka` type.

pub mod admin;
pub mod client;
pub mod concurrent;
pub mod consumer;
pub mod copier;
mod drained;
pub mod fail_point;
#[cfg(any(test, feature = "test-util"))]
pub mod fixture;
pub mod operator;
pub mod reader;
pub mod restore;
pub mod task_reader;
pub mod transaction;
pub mod upkeep;

pub use client::context::GroupChange;
