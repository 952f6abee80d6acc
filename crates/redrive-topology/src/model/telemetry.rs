//! Logging and tracing settings.

use std::path::PathBuf;

use crate::model::Text;
use redrive_core::config::limits::Fraction;

/// The minimum level that is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LogLevel {
    /// Data is at risk, or an operator must act.
    Error,
    /// Unexpected conditions that redrive recovers from.
    Warn,
    /// Lifecycle events.
    Info,
    /// Single records and transactions.
    Debug,
    /// Everything.
    Trace,
}

/// Settings for exporting spans with OTLP over HTTP.
#[derive(Clone, Debug)]
pub struct Tracing {
    /// The collector URL, including `/v1/traces`.
    pub url: Text,
    /// Headers sent with every export. All values are masked.
    pub headers: Vec<(String, Text)>,
    /// A PEM file with additional certificate authorities.
    pub ca_file: Option<PathBuf>,
    /// The fraction of traces to sample. `None` samples none.
    pub sample: Option<Fraction>,
    /// Whether the sampled flag of a record's trace context overrides `sample`.
    pub parent_based: bool,
}
