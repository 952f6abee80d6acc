//! A handler's result, and how a failure is classified.

pub mod classify;
pub mod foreign;
pub mod outcome;
pub mod rule;
pub mod unsettled;
