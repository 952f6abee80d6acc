//! Restores the offsets and state of newly assigned tasks, and watches their topics.

mod committed;
mod comparison;
pub mod deployment;
mod entries;
pub mod last_commit;
mod lazy_consumer;
pub mod restorer;
pub mod source_check;
pub(crate) mod start;
