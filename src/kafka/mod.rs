//! Kafka: the only home of the client library.
//!
//! Owns every client, what they are configured with, and the translation between their types and the core's. Decides
//! nothing about a record. No signature outside this module mentions a type of the client library.

pub(crate) mod admin;
pub(crate) mod archivist;
#[cfg(test)]
#[cfg(feature = "broker-tests")]
#[path = "../../tests/support/kafka.rs"]
pub(crate) mod broker;
pub(crate) mod build;
pub(crate) mod bulletins;
mod context;
mod convert;
pub(crate) mod desk;
pub(crate) mod epochs;
pub(crate) mod error;
#[cfg(test)]
pub(crate) mod fixture;
pub(crate) mod gauge;
pub(crate) mod group;
pub(crate) mod grow;
pub(crate) mod lanes;
pub(crate) mod logs;
pub(crate) mod lookup;
mod mooring;
pub(crate) mod onlooker;
mod producer;
mod raw;
pub(crate) mod reader;
pub(crate) mod recall;
pub(crate) mod scribe;
mod settings;
mod side_thread;
pub(crate) mod source;
pub(crate) mod start;
pub(crate) mod state_log;
mod statistics;
mod stopwatch;
pub(crate) mod sweep;
pub(crate) mod transaction;

pub(crate) use context::GroupChange;
