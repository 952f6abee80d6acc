//! The CLI commands for dead letters and pending retries, against a real broker.

mod cases;
mod console;
mod fidelity;
pub(crate) mod incident;
mod offsets;
mod overtaken;
mod partial_rows;
mod pending;
mod random_kills;
mod rejected_records;
mod replays;
mod selection;
mod trace;
pub(crate) mod warnings;
