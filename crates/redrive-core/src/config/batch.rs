//! The limits of handler calls that carry several records.

use std::time::Duration;

/// When a batch is full, and how long it waits for more records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchLimits {
    pub max_records: usize,
    /// Compared with the sum of [`estimated_size`](crate::worker::batch::estimated_size). A larger
    /// record is sent alone.
    pub max_bytes: usize,
    pub max_wait: Duration,
}
