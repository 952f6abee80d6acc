//! The types, rules and stored formats that all of redrive shares. No clock, IO or threads.
//!
//! The modules depend one way. `docs/internals/architecture.md` lists them in that order.

pub mod admission;
pub mod config;
pub mod failure;
pub mod ingest;
pub mod operator;
pub mod record;
pub mod redact;
pub mod retry;
pub mod state;
pub mod text;
pub mod time;
pub mod worker;
