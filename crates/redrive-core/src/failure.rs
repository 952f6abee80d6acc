//! From a handler's result to a retry or a dead letter.

pub mod class;
pub mod classify;
pub mod consumer;
pub mod foreign;
pub mod history;
pub mod job;
pub mod outcome;
pub mod retry;
pub mod rule;
