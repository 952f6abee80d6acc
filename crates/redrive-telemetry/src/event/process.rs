//! Events for readiness, the admin listener, clock skew and heartbeats.

use std::io;
use std::net::SocketAddr;

use tracing::{info, warn};

use crate::Telemetry;
use crate::event::TelemetryEvent;
use crate::metrics::Metrics;

/// A readiness probe ran.
#[derive(Clone, Copy, Debug)]
pub struct ReadinessProbed {
    /// Whether the process is ready.
    pub ready: bool,
}

impl ReadinessProbed {
    /// Updates the readiness gauge.
    pub fn tell(self, metrics: &Metrics) {
        metrics
            .families()
            .ready
            .with_label_values::<&str>(&[])
            .set(i64::from(self.ready));
    }
}

/// A topic is usable, but some records may not be.
#[derive(Clone, Copy, Debug)]
pub struct TopicWarning<'a> {
    pub topic: &'a str,
    pub detail: &'a str,
}

impl TopicWarning<'_> {
    /// Logs the warning.
    pub fn tell(self) {
        warn!(
            topic = self.topic,
            detail = self.detail,
            "a topic's configuration needs attention"
        );
    }
}

/// An event of the admin listener. Operator actions are recorded in the audit topic instead.
#[derive(Clone, Copy, Debug)]
pub enum AdminEvent<'a> {
    /// The listener is bound to this address.
    Listening(SocketAddr),
    /// The listener is disabled: no address is configured, and the default address is unavailable.
    Yielded(SocketAddr, &'a io::Error),
    /// A replay started through the admin API stopped before it finished.
    Interrupted {
        /// The pipeline of the replay.
        pipeline: &'a str,
        /// The replay id.
        replay: &'a str,
        /// The reason for the interruption.
        detail: &'a str,
    },
}

impl AdminEvent<'_> {
    /// Logs the event.
    pub fn tell(self) {
        match self {
            Self::Listening(address) => info!(%address, "admin API listening"),
            Self::Yielded(address, detail) => info!(
                %address,
                %detail,
                hint = "set `http.admin-listen`",
                "admin API disabled: cannot bind the default address"
            ),
            Self::Interrupted {
                pipeline,
                replay,
                detail,
            } => warn!(
                pipeline,
                replay,
                detail,
                hint = "resume it in the web UI, or with `redrive dlq replay --replay-id`",
                "a replay is interrupted"
            ),
        }
    }
}

/// The tokens file of the admin API has changed.
#[derive(Clone, Copy, Debug)]
pub enum TokensEvent<'a> {
    Reloaded,
    /// The file is invalid, for this reason.
    Kept(&'a str),
}

impl TokensEvent<'_> {
    /// Logs the event.
    pub fn tell(self) {
        match self {
            Self::Reloaded => info!("tokens file reloaded"),
            Self::Kept(detail) => tracing::error!(
                detail,
                "cannot reload the tokens file: the previous tokens stay valid"
            ),
        }
    }
}

/// An event of a worker's heartbeat publisher.
#[derive(Clone, Copy, Debug)]
pub enum HeartbeatEvent<'a> {
    /// The local clock is this many milliseconds ahead of the broker's timestamps.
    Skew(i64),
    /// Heartbeats cannot be published. Contains the Kafka client's error.
    Failing(&'a str),
    /// Heartbeats are being published again.
    Again,
}

impl TelemetryEvent for HeartbeatEvent<'_> {
    fn tell(self, t: &Telemetry) {
        match self {
            Self::Skew(millis) => {
                let seconds = std::time::Duration::from_millis(millis.unsigned_abs()).as_secs_f64();
                t.metrics
                    .families()
                    .skew
                    .with_label_values::<&str>(&[])
                    .set(if millis < 0 { -seconds } else { seconds });
            }
            Self::Failing(detail) => warn!(
                pipeline = t.pipeline,
                worker = t.worker,
                detail,
                hint = "redrive topics plan",
                "cannot publish heartbeats to the bulletins topic: records are not affected, but \
                 other processes cannot see this worker"
            ),
            Self::Again => info!(
                pipeline = t.pipeline,
                worker = t.worker,
                "heartbeats are published again"
            ),
        }
    }
}
