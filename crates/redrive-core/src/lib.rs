//! The types, rules and stored formats that all of redrive shares. No clock, IO or threads.

pub mod config;
pub mod failure;
pub mod operator;
pub mod record;
pub mod released;
pub mod state;
pub mod text;
pub mod time;
pub mod worker;
