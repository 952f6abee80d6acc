//! The Kafka clients of the operator commands, and the heartbeats that those commands read.

pub mod control_client;
pub mod heartbeat;
pub mod producer;
pub mod progress;
pub mod range_reader;
mod request_window;
pub mod scan;
pub mod silence;
pub mod state_log;
pub(crate) mod transactional;
