//! Lag that tells waiting from late: what is due, what waits, what is stuck, what is at risk, and why.
//!
//! The `collector` asks the brokers for offsets, and hears the `bulletin`s of whatever workers live. From both the `tracker`,
//! which is pure, makes the one `report` that is shown everywhere: `spans` has its counts, `trend` its forecast, `state` its
//! verdict, `calls` and `incident` its failures. A `monitor` keeps it fresh in a [`Feed`]. Nothing here touches the fate of a record.

pub mod cache;
pub mod calls;
mod cases;
pub mod collector;
mod exposition;
pub mod heartbeat;
pub(crate) mod incident;
pub mod monitor;
pub mod report;
mod spans;
pub mod state;
pub mod task_list;
mod tracker;
mod trend;
mod workers;

pub use monitor::Feed;

#[cfg(test)]
mod tests;
