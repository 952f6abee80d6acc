//! What the engine and the runtime of a worker exchange and report.

pub mod batch;
pub mod breaker;
pub mod calls;
pub mod consumer;
pub mod copier;
pub mod data_warning;
pub mod estimate;
pub mod event;
pub mod fate;
pub mod forecast;
pub mod gauge;
pub mod histories;
pub mod invariant;
pub mod isolation;
pub mod last_writes;
pub mod party;
pub mod read;
pub mod status;
pub mod tear;
pub mod waiting;
