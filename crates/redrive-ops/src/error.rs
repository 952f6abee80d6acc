//! The error of an operation.

use redrive_kafka::client::error::OpsError;

/// Why an operation failed, fully or in part.
#[derive(Debug, thiserror::Error)]
pub enum DlqError {
    /// The request is invalid.
    #[error("{0}")]
    Input(String),
    /// The request is valid but not allowed.
    #[error("{0}")]
    Refused(String),
    /// A replay is refused, and some of its records are overtaken. The caller can offer to send or
    /// close them.
    #[error("{0}")]
    Overtaken(String),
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

impl DlqError {
    pub(crate) fn bad_option(flag: &str, text: &str, wanted: &str) -> Self {
        Self::Input(format!("`--{flag}`: `{text}` is not {wanted}"))
    }
}
