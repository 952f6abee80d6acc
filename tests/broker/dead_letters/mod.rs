//! The CLI commands for dead letters and pending retries, against a real broker.

mod cases;
mod console;
mod fidelity;
pub(crate) mod incident;
mod killed;
mod offsets;
mod pending;
mod refused;
mod replays;
mod selection;
mod trace;
pub(crate) mod warnings;
