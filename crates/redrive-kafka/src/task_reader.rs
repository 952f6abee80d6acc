//! Background readers for running tasks: cases, held and deferred records, and expired keys.

pub mod case_loader;
pub mod expiry_scanner;
pub mod held_reader;
