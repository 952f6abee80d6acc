//! Telemetry events. Each is a function that writes its log lines and updates its metrics. Its
//! module is the target of those lines, by which users filter the log.
//!
//! ERROR means that data is at risk or an operator must act. WARN is an unexpected condition that
//! redrive recovers from. INFO covers the lifecycle. Per-record lines are at most DEBUG, and
//! failures are summarised at WARN.
//!
//! Field names are stable: `pipeline`, `worker`, `partition`, `partitions`, `lane`, `target`,
//! `detail` and so on.

use std::fmt;

use redrive_core::record::position::Partition;

mod acl;
pub mod calls;
pub mod connection;
pub mod corrupt;
pub mod data_warning;
pub mod delivery;
pub mod growth;
pub mod lane;
pub mod limits;
pub mod memory;
pub mod process;
pub mod registry;
pub mod report;
pub mod resume;
pub mod stale;
pub mod state;
pub mod task;
pub mod transaction;
pub mod unsettled;
pub mod worker;

pub use super::client::{ClientSampled, RoundTrips, client_sampled};
pub use acl::acl_hint;

/// Formats partitions for a log line, as in `3, 7`.
struct Partitions<'a>(&'a [Partition]);

impl fmt::Display for Partitions<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, partition) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            write!(f, "{separator}{partition}")?;
        }
        Ok(())
    }
}
