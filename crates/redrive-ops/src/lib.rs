//! Operator tools: dead letters, lag, and the HTTP API with the web UI.

pub mod dlq;
pub mod http;
pub mod lag;
