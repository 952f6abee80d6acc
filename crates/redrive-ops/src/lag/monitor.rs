//! Keeps the report fresh on a thread of its own: whoever asks for it over HTTP waits for no broker, and costs none a request.

use std::io::Write;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use crossbeam_channel::{Receiver, Sender};
use tokio::sync::watch;

use crate::lag::cache::Board;
use crate::lag::collector::{Collector, Detail};
use crate::lag::exposition::Exposition;
use crate::lag::report::Lag;
use redrive_topology::model::Http;

/// A process that ends does not wait longer for a question to brokers that are away.
const END_WITHIN: Duration = Duration::from_secs(1);

/// The last report, without the handler's text and URL; clones share it. The default one never has any.
#[derive(Clone, Debug, Default)]
pub struct Feed {
    latest: watch::Sender<Option<Arc<Lag>>>,
    /// Where the process has workers: then only their partitions have series.
    own: Option<Board>,
    compat: bool,
}

impl Feed {
    pub fn new(http: &Http, own: Option<Board>) -> Self {
        Self {
            own,
            compat: http.compat,
            ..Self::default()
        }
    }

    pub(crate) fn latest(&self) -> Option<Arc<Lag>> {
        self.latest.borrow().clone()
    }

    /// For a page: while there is one, reports have their time line.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Arc<Lag>>> {
        self.latest.subscribe()
    }

    /// In Prometheus' text format.
    pub(crate) fn metrics(&self) -> Vec<u8> {
        let Some(lag) = self.latest() else {
            return Vec::new();
        };
        let mut text = lag.buffer();
        // A vector takes whatever is written.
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

/// The thread that refreshes a feed; it ends when this is dropped.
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
                        // Such as for a thread that the system refuses: no reason to end workers. It is logged, and the report grows old.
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
        let _ = self.ended.recv_timeout(END_WITHIN);
    }
}
