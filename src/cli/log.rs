//! Sets up logging for the long-running commands.

use std::io::{self, IsTerminal};
use std::process::ExitCode;

use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, fmt, reload};

use crate::cli::escaped::Escaped;
use crate::cli::{BadInput, code, format_error, progress};
use redrive_topology::model::{LogLevel, Topology};

#[derive(Debug, clap::Args)]
pub(super) struct LogArgs {
    /// Log level: error, warn, info, debug or trace, or a filter such as
    /// `info,redrive_kafka=debug`. `log.level` in the topology takes precedence
    #[arg(
        long,
        value_name = "LEVEL",
        env = "REDRIVE_LOG_LEVEL",
        default_value = "info"
    )]
    log_level: String,
    /// Log format
    #[arg(
        long,
        value_name = "FORMAT",
        env = "REDRIVE_LOG_FORMAT",
        default_value = "text"
    )]
    log_format: LogFormat,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum LogFormat {
    Text,
    Json,
}

impl LogArgs {
    /// Leaves out the warnings about failed calls at the level `warn`, for a command that prints each
    /// outcome itself.
    pub(super) fn without_failed_calls(&self) -> Self {
        let log_level = match self.log_level.as_str() {
            "warn" => "warn,redrive_telemetry::event::calls=off",
            other => other,
        };
        Self {
            log_level: log_level.to_owned(),
            ..*self
        }
    }

    /// Starts logging to stderr. The returned function applies the level of a reloaded topology.
    pub(super) fn start(
        &self,
        topology: &Topology,
    ) -> Result<impl Fn(&Topology) + Send + use<>, BadInput> {
        let given = self.log_level.clone();
        EnvFilter::try_new(&given).map_err(|error| BadInput::LogLevel {
            filter: self.log_level.clone(),
            why: error.to_string(),
        })?;
        let filter = move |topology: &Topology| {
            let Some(level) = topology.log_level else {
                return EnvFilter::new(&given);
            };
            EnvFilter::new(match level {
                LogLevel::Error => "error",
                LogLevel::Warn => "warn",
                LogLevel::Info => "info",
                // Libraries would log every frame that they send.
                LogLevel::Debug => "info,redrive=debug",
                LogLevel::Trace => "info,redrive=trace",
                _ => given.as_str(),
            })
        };
        let (level, handle) = reload::Layer::new(filter(topology));
        let log = tracing_subscriber::registry().with(level);
        let lines = fmt::layer().with_writer(|| Escaped(progress::stderr()));
        match self.log_format {
            LogFormat::Text => log.with(lines.with_ansi(io::stderr().is_terminal())).init(),
            // Events have a field `target` of their own.
            LogFormat::Json => log
                .with(lines.json().flatten_event(true).with_target(false))
                .init(),
        }
        // Reloading fails only after the subscriber is dropped, which never happens.
        Ok(move |newer: &Topology| drop(handle.reload(filter(newer))))
    }

    /// Logs the error that ends the process as JSON, if that is the log format.
    pub(super) fn log_fatal_error(&self, error: anyhow::Error) -> anyhow::Result<ExitCode> {
        match self.log_format {
            LogFormat::Json if tracing::enabled!(tracing::Level::ERROR) => {
                tracing::error!(
                    detail = format_error(&error),
                    exit_code = code(&error),
                    "the process ends"
                );
                Ok(ExitCode::from(code(&error)))
            }
            LogFormat::Json | LogFormat::Text => Err(error),
        }
    }
}
