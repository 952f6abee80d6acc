//! Background readers that restore offsets, state, cases and held records.

pub mod case_loader;
pub mod deferred_reader;
pub mod expiry_scanner;
pub mod held_reader;
mod lazy_consumer;
mod partition_reader;
pub mod restorer;
pub mod source_check;
pub(crate) mod start;
pub mod stored_topology;
