//! What is logged, and where spans go.

use std::path::PathBuf;

use crate::model::Text;
use redrive_core::limits::Fraction;

/// The least that is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    /// Data at risk, or a person must act.
    Error,
    /// Unexpected, recovered.
    Warn,
    /// Life cycle.
    Info,
    /// Single records and transactions.
    Debug,
    /// Everything.
    Trace,
}

/// The export of spans by OTLP over HTTP.
#[derive(Clone, Debug)]
pub struct Tracing {
    /// Where to POST, with `/v1/traces`.
    pub url: String,
    /// Sent with every export; all are masked.
    pub headers: Vec<(String, Text)>,
    /// Authorities that are trusted besides the system's.
    pub ca_file: Option<PathBuf>,
    /// The part of the traces that get spans; `None`: none.
    pub sample: Option<Fraction>,
    /// Whether the flag of a record's own context decides in place of `sample`.
    pub parent_based: bool,
}
