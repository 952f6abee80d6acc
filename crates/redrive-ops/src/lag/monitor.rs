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
use crate::lag::history::exchange::Exchange;
use crate::lag::history::{Histories, History};
use crate::lag::report::{Lag, PipelineLag, RecentFailure};
use redrive_core::time::Monotonic;
use redrive_kafka::operator::heartbeat::HeartbeatProducer;
use redrive_topology::model::{Http, Topology};

/// How long shutdown waits for a request to unreachable brokers.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// The latest lag report, without the handler's text and URL, and the history of the reports.
/// Clones share it. The default feed never has a report.
#[derive(Clone, Debug, Default)]
pub struct Feed {
    latest: watch::Sender<Option<Arc<Lag>>>,
    /// The same with the problems that a signed-in user may see.
    for_viewers: watch::Sender<Option<Arc<Lag>>>,
    histories: Histories,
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

    /// A feed whose problems have names and the handler's text. It must not be served without a login.
    pub(crate) fn for_viewers(&self) -> Self {
        Self {
            latest: self.for_viewers.clone(),
            ..self.clone()
        }
    }

    pub(crate) fn latest(&self) -> Option<Arc<Lag>> {
        self.latest.borrow().clone()
    }

    /// Includes the handler's text, so it must not be served without a login.
    pub(crate) fn failure(&self, pipeline: &str) -> Option<RecentFailure> {
        self.latest()?.pipeline(pipeline)?.evidence.failure.clone()
    }

    pub(crate) fn history(&self, pipeline: &PipelineLag) -> Option<History> {
        self.histories.of(pipeline.stored_name())
    }

    fn update(&self, lag: Lag, now: Monotonic) {
        self.histories.record(&lag, now);
        let problems = lag.problems.clone();
        let public = lag.redacted();
        let private = Lag {
            problems,
            ..public.clone()
        };
        self.for_viewers.send_replace(Some(Arc::new(private)));
        self.latest.send_replace(Some(Arc::new(public)));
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
pub struct Monitor {
    stop: Option<Sender<()>>,
    ended: Receiver<()>,
    exchange: Arc<Exchange>,
    _producer: Option<Arc<HeartbeatProducer>>,
}

impl Monitor {
    /// Only a process with workers has a `producer`, and publishes its history.
    pub fn start(
        topology: &Topology,
        mut collector: Collector,
        feed: Feed,
        producer: Option<Arc<HeartbeatProducer>>,
    ) -> io::Result<Self> {
        let (stop, stopped) = crossbeam_channel::bounded(0);
        let (ends, ended) = crossbeam_channel::bounded(0);
        collector.histories = feed.histories.clone();
        let clocks = Arc::clone(&collector.clocks);
        let exchange = Exchange::new(
            feed.histories.clone(),
            topology,
            producer.as_ref(),
            Arc::clone(&clocks),
        );
        let shared = Arc::clone(&exchange);
        let mut refresh = move || {
            let lag = collector.next(&stopped, || {
                if feed.latest.is_closed() && feed.for_viewers.is_closed() {
                    Detail::Unwatched
                } else {
                    Detail::Timeline
                }
            })?;
            let has_brokers = lag
                .pipelines
                .iter()
                .any(|pipeline| pipeline.total.is_some());
            let now = clocks().mono;
            feed.update(lag, now);
            if has_brokers {
                shared.advance(now);
            }
            Some(())
        };
        thread::Builder::new()
            .name("lag".to_owned())
            .spawn(move || {
                // A panic, such as a failed thread spawn, must not stop the workers. It is logged,
                // and the report becomes stale.
                while !matches!(
                    panic::catch_unwind(AssertUnwindSafe(&mut refresh)),
                    Ok(None)
                ) {}
                drop((refresh, ends));
            })?;
        Ok(Self {
            stop: Some(stop),
            ended,
            exchange,
            _producer: producer,
        })
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.stop = None;
        self.exchange.close();
        let _ = self.ended.recv_timeout(SHUTDOWN_TIMEOUT);
    }
}
