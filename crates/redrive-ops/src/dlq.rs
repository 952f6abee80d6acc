//! Operator actions on dead letters: find, inspect, claim, replay and close. The command line, the
//! HTTP API and the web UI share this module.
//!
//! It needs only Kafka. It reads any topic, but writes only control requests, copies on the replay
//! lane, jobs and audit records. Only the owner of a task changes a case ([`redrive_core::operator::case`]).

use redrive_kafka::operator::control_client::OpsError;

pub mod change;
pub(crate) mod dead_letter;
pub mod details;
pub(crate) mod digest;
pub mod filter;
mod fit;
pub mod group;
pub mod import;
mod no_call;
mod payload_ref;
pub mod record_reader;
pub mod replay;
pub mod select;
mod source_record;
pub(crate) mod stored_origin;
pub(crate) mod versions;
pub mod view;

/// Why an operation failed, fully or in part.
#[derive(Debug, thiserror::Error)]
pub enum DlqError {
    /// The request is invalid.
    #[error("{0}")]
    Input(String),
    /// The request is valid but not allowed.
    #[error("{0}")]
    Refused(String),
    /// The selection differs from that of the preview.
    #[error("{0}")]
    SelectionChanged(String),
    /// Closing the cases needs a decision about the later versions that wait for them.
    #[error("{0}")]
    LaterVersions(String),
    /// The subject does not exist.
    #[error("{0}")]
    NotFound(String),
    /// Kafka could not be read or written.
    #[error(transparent)]
    Kafka(#[from] OpsError),
}
