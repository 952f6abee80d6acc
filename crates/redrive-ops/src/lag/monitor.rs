//! Refreshes the report on a background thread, so that HTTP requests neither wait for nor load the
//! brokers.

use std::collections::BTreeMap;
use std::io::Write;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fmt, io, thread};

use crossbeam_channel::{Receiver, Sender};
use tokio::sync::watch;

use crate::lag::cache::HeartbeatCache;
use crate::lag::collector::{Clocks, Collector, Detail};
use crate::lag::exposition::Exposition;
use crate::lag::history::refill::refill;
use crate::lag::history::{Histories, History};
use crate::lag::report::{Lag, PipelineLag, RecentFailure};
use redrive_core::time::Monotonic;
use redrive_kafka::ops::heartbeat::HeartbeatProducer;
use redrive_topology::model::{Http, Topology};

/// How long shutdown waits for a request to unreachable brokers.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// The latest lag report, without the handler's text and URL, and the history of the reports.
/// Clones share it. The default feed never has a report.
#[derive(Clone, Debug, Default)]
pub struct Feed {
    latest: watch::Sender<Option<Arc<Lag>>>,
    /// By pipeline, the latest report's failure with the handler's text and URL.
    failures: watch::Sender<BTreeMap<String, RecentFailure>>,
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

    pub(crate) fn latest(&self) -> Option<Arc<Lag>> {
        self.latest.borrow().clone()
    }

    /// Includes the handler's text, so it must not be served without a login.
    pub(crate) fn failure(&self, pipeline: &str) -> Option<RecentFailure> {
        self.failures.borrow().get(pipeline).cloned()
    }

    pub(crate) fn history(&self, pipeline: &str) -> Option<History> {
        self.histories.of(pipeline)
    }

    fn update(&self, lag: Lag, now: Monotonic) {
        self.histories.record(&lag, now);
        let failure = |it: &PipelineLag| Some((it.pipeline.clone(), it.failure.clone()?));
        (self.failures).send_replace(lag.pipelines.iter().filter_map(failure).collect());
        self.latest.send_replace(Some(Arc::new(lag.redacted())));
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
    exchange: Arc<HistoryExchange>,
    /// The thread has no strong reference, because it may outlive the flush at shutdown.
    _producer: Option<Arc<HeartbeatProducer>>,
}

/// Reads and publishes the history on the heartbeat topic.
struct HistoryExchange {
    histories: Histories,
    producer: Weak<HeartbeatProducer>,
    clocks: Clocks,
    /// An earlier publication would replace the stored history with an almost empty one.
    is_refilled: AtomicBool,
}

impl Monitor {
    /// Only a process with workers has a `producer`, and publishes its history.
    pub fn start(
        topology: &Topology,
        mut collector: Collector,
        feed: Feed,
        producer: Option<Arc<HeartbeatProducer>>,
    ) -> io::Result<Self> {
        let ((stop, stopped), (ends, ended)) =
            (crossbeam_channel::bounded(0), crossbeam_channel::bounded(0));
        collector.histories = feed.histories.clone();
        let exchange = Arc::new(HistoryExchange {
            histories: feed.histories.clone(),
            producer: producer.as_ref().map_or_else(Weak::new, Arc::downgrade),
            clocks: Arc::clone(&collector.clocks),
            is_refilled: AtomicBool::new(false),
        });
        let (topology, shared) = (topology.clone(), Arc::clone(&exchange));
        let mut refresh = move || {
            let lag = collector.next(&stopped, || {
                if feed.latest.is_closed() {
                    Detail::Numbers
                } else {
                    Detail::Timeline
                }
            })?;
            let has_brokers = lag.pipelines.iter().any(|it| it.total.is_some());
            let now = (shared.clocks)().mono;
            feed.update(lag, now);
            if has_brokers && !shared.is_refilled.load(Ordering::Relaxed) {
                let refilled = refill(&shared.histories, &topology, now);
                shared
                    .is_refilled
                    .store(refilled.is_ok(), Ordering::Relaxed);
            }
            shared.publish(Some(now));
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

impl fmt::Debug for Monitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Monitor").finish_non_exhaustive()
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.stop = None;
        self.exchange.publish(None);
        let _ = self.ended.recv_timeout(SHUTDOWN_TIMEOUT);
    }
}

impl HistoryExchange {
    /// Publishes the histories that are due at `now`, or all of them without a time.
    fn publish(&self, now: Option<Monotonic>) {
        if let Some(producer) = self.producer.upgrade()
            && self.is_refilled.load(Ordering::Relaxed)
        {
            for (key, value) in self.histories.take_due(now) {
                // The workers report that this topic cannot be written.
                let _ = producer.publish(&key, Some(&value), (self.clocks)().wall);
            }
        }
    }
}
