//! The HTTP listeners of a process, and the monitor that refreshes their lag report.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::runtime::RunError;
use crate::runtime::clock::Clock;
use crate::runtime::error::thread_error;
use redrive_kafka::operator::heartbeat::HeartbeatProducer;
use redrive_ops::http::health::Health;
use redrive_ops::http::operations::Operations;
use redrive_ops::http::{Listener, Sources, listen};
use redrive_ops::lag::Feed;
use redrive_ops::lag::cache::HeartbeatCache;
use redrive_ops::lag::collector::Collector;
use redrive_ops::lag::monitor::Monitor;
use redrive_telemetry::metrics::Metrics;
use redrive_topology::model::Topology;

/// Serves until it is dropped.
pub(crate) struct HttpServers {
    listener: Listener,
    operations: Option<Operations>,
    _monitor: Monitor,
}

impl HttpServers {
    /// `workers` has the heartbeats of this process's workers and their producer, if it has any.
    pub(crate) fn open(
        topology: &Topology,
        health: Health,
        metrics: Metrics,
        workers: Option<(HeartbeatCache, Arc<HeartbeatProducer>)>,
        clock: Clock,
    ) -> Result<Self, RunError> {
        let (own, producer) = workers.unzip();
        let feed = Feed::new(&topology.http, own.clone());
        let sources = Sources {
            health,
            metrics,
            lag: feed.clone(),
            now: Arc::new(move || clock.mono()),
        };
        let operations = Operations::open(topology, feed.clone(), clock.shared())?;
        let listener = listen(
            topology.http.listen,
            sources,
            operations.as_ref().map(Operations::address),
        )?;
        let collector = Collector::open(
            topology,
            &topology.pipelines,
            own.unwrap_or_default(),
            clock.shared(),
        )?;
        Ok(Self {
            listener,
            operations,
            _monitor: Monitor::start(topology, collector, feed, producer).map_err(thread_error)?,
        })
    }

    pub(crate) const fn address(&self) -> SocketAddr {
        self.listener.address()
    }

    /// The address of the admin API, if it is enabled.
    pub(crate) fn admin_address(&self) -> Option<SocketAddr> {
        self.operations.as_ref().map(Operations::address)
    }
}
