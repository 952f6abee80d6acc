//! Operator actions on dead letters: find, inspect, claim, replay and close. The command line, the
//! HTTP API and the web UI share this module.
//!
//! It needs only Kafka. It reads any topic, but writes only control requests, copies on the replay
//! lane, jobs and audit records. Only the owner of a task changes a case ([`redrive_core::operator::case`]).

pub mod change;
pub(crate) mod dead_letter;
pub mod details;
pub(crate) mod digest;
pub mod filter;
mod fit;
pub mod group;
pub mod import;
pub(crate) mod key_heads;
mod key_tasks;
mod no_call;
mod payload_ref;
pub mod prepared_changes;
pub mod record_reader;
pub mod replay;
pub mod select;
mod shown_keys;
mod source_record;
pub(crate) mod stored_origin;
pub mod tails;
pub(crate) mod versions;
pub mod view;
