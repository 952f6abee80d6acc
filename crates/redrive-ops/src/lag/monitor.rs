//! Refreshes the report on a background thread, so that HTTP requests neither wait for nor load the
//! brokers.

use std::io::Write;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use crossbeam_channel::{Receiver, Sender};
use tokio::sync::watch;

use crate::lag::cache::HeartbeatCache;
use crate::lag::collector::{Collector, Detail};
use crate::lag::exposition::Exposition;
use crate::lag::report::Lag;
use redrive_topology::model::Http;

/// How long shutdown waits for a request to unreachable brokers.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// The latest lag report, without the handler's text and URL. Clones share it. The default feed
/// never has a report.
#[derive(Clone, Debug, Default)]
pub struct Feed {
    latest: watch::Sender<Option<Arc<Lag>>>,
    /// Set if the process has workers. Only their partitions then get series.
    own: Option<HeartbeatCache>,
    compat: bool,
}

impl Feed {
    pub fn new(http: &Http, own: Option<HeartbeatCache>) -> Self {
        Self {
            own,
            compat: http.compat,
            ..Self::default()
        }
    }

    pub(crate) fn latest(&self) -> Option<Arc<Lag>> {
        self.latest.borrow().clone()
    }

    /// Subscribes the web UI. Reports include the timeline while there is a subscriber.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Arc<Lag>>> {
        self.latest.subscribe()
    }

    /// The report in the Prometheus text format.
    pub(crate) fn metrics(&self) -> Vec<u8> {
        let Some(lag) = self.latest() else {
            return Vec::new();
        };
        let mut text = lag.buffer();
        // Writing to a `Vec` cannot fail.
        let _ = write!(
            text,
            "{}",
            Exposition {
                lag: &lag,
                own: self.own.as_ref(),
                compat: self.compat
            }
        );
        text
    }
}

/// The thread that refreshes a feed. Dropping the monitor stops it.
#[derive(Debug)]
pub struct Monitor {
    stop: Option<Sender<()>>,
    ended: Receiver<()>,
}

impl Monitor {
    pub fn start(mut collector: Collector, feed: Feed) -> io::Result<Self> {
        let ((stop, stopped), (ends, ended)) =
            (crossbeam_channel::bounded(0), crossbeam_channel::bounded(0));
        thread::Builder::new()
            .name("lag".to_owned())
            .spawn(move || {
                let detail = || {
                    if feed.latest.is_closed() {
                        Detail::Numbers
                    } else {
                        Detail::Timeline
                    }
                };
                loop {
                    match panic::catch_unwind(AssertUnwindSafe(|| collector.next(&stopped, detail)))
                    {
                        Ok(Some(lag)) => {
                            drop(feed.latest.send_replace(Some(Arc::new(lag.redacted()))))
                        }
                        Ok(None) => break,
                        // A panic, such as a failed thread spawn, must not stop the workers. It is
                        // logged, and the report becomes stale.
                        Err(_) => {}
                    }
                }
                drop((collector, ends));
            })?;
        Ok(Self {
            stop: Some(stop),
            ended,
        })
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.stop = None;
        let _ = self.ended.recv_timeout(SHUTDOWN_TIMEOUT);
    }
}
