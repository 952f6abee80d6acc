//! The Kafka clients of the operator commands, and the heartbeats that those commands read.

pub mod control_client;
pub mod group_info;
pub mod heartbeat;
pub mod producer;
mod request_window;
pub mod silence;
pub mod state_log;
pub(crate) mod transactional;
