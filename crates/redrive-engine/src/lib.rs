//! The state machine that decides the fate of every record. It has no clock, IO or threads.
//!
//! [`processor::Processor`] receives each [`Event`](redrive_core::event::Event) with the current time, and emits
//! [`Action`](redrive_core::event::Action)s. So a whole cluster of workers can run in a seeded simulation.

mod breaker;
mod budget;
mod casework;
mod clock;
mod closed;
mod forgetting;
mod held;
mod lane;
mod limiter;
pub mod processor;
mod random;
mod task;
