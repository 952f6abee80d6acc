//! The operations on a running pipeline, which the command line prints and the admin API serves,
//! and the HTTP listeners with the web UI.

pub mod acls;
pub mod audit;
mod audit_entries;
#[cfg(test)]
mod baseline;
pub mod by_text;
pub mod client;

pub mod control;
pub mod dlq;
pub mod doctor;
pub mod error;
pub mod failover;
pub mod failure;
pub mod http;
pub mod kafka_client;
pub mod keys;
pub mod lag;
mod lock;
pub mod pending;
mod ranges;
mod record;
pub mod repair;
pub mod repartition;
pub mod request;
pub mod search;
pub mod source;
pub mod sources;
pub mod topics;
pub mod warning;

pub use redrive_kafka::concurrent;
