//! How the process stands with the world: its readiness, its listener for operations, its clock, its bulletins.

use std::io;
use std::net::SocketAddr;

use tracing::{info, warn};

use crate::Telemetry;
use crate::event::TelemetryEvent;
use crate::metrics::Metrics;

/// It was asked whether the process is ready.
#[derive(Clone, Copy, Debug)]
pub struct Probed {
    /// The answer.
    pub ready: bool,
}

impl Probed {
    /// Counts it.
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
    /// Logs it.
    pub fn tell(self) {
        warn!(
            topic = self.topic,
            detail = self.detail,
            "a topic's configuration needs attention"
        );
    }
}

/// What happens at the listener for operations. What people do there is in the audit.
#[derive(Clone, Copy, Debug)]
pub enum Operated<'a> {
    /// It listens.
    Listening(SocketAddr),
    /// It does not: nobody has named an address, and the usual one cannot be had.
    Yielded(SocketAddr, &'a io::Error),
    /// A replay that was begun there has not ended, and runs no more.
    Interrupted {
        /// Whose.
        pipeline: &'a str,
        /// Its id.
        replay: &'a str,
        /// Why.
        detail: &'a str,
    },
}

impl Operated<'_> {
    /// Logs it.
    pub fn tell(self) {
        match self {
            Self::Listening(address) => info!(%address, "operations on dead letters are served"),
            Self::Yielded(address, detail) => info!(
                %address,
                %detail,
                hint = "name `http.admin-listen`",
                "this process serves no operations on dead letters: the usual address cannot be had"
            ),
            Self::Interrupted {
                pipeline,
                replay,
                detail,
            } => warn!(
                pipeline,
                replay,
                detail,
                hint = "go on with it on the page, or with `redrive dlq replay --replay-id`",
                "a replay is interrupted"
            ),
        }
    }
}

/// What became of a worker's bulletins.
#[derive(Clone, Copy, Debug)]
pub enum Published<'a> {
    /// The broker's stamps say that our clock is so many milliseconds ahead.
    Skew(i64),
    /// They are not written any more, in the client's words.
    Failing(&'a str),
    /// They are again.
    Again,
}

impl TelemetryEvent for Published<'_> {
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
                "bulletins are not written: no record waits for them, but other processes do not see this worker"
            ),
            Self::Again => info!(
                pipeline = t.pipeline,
                worker = t.worker,
                "bulletins are written again"
            ),
        }
    }
}
