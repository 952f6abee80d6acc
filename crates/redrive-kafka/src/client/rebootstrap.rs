//! Re-adds the bootstrap servers to a client that has lost all brokers.
//!
//! This replaces librdkafka's own recovery. In 2.16, that recreates the brokers after each failed
//! connection, which resets their backoff: during an outage, every client connects and logs 20 times
//! a second. It also misses this case,
//! <https://github.com/confluentinc/librdkafka/issues/5301>:
//!
//! 1. A broker that was just fenced, for example after a long pause, returns metadata without
//!    brokers or a controller.
//! 2. The client drops all its brokers and sets a timer to bootstrap again.
//! 3. Handling the rest of that response cancels the timer. It is never set again, and no error is
//!    reported.
//!
//! One thread watches all clients of the process, since a client's owner may be blocked in a call.
//! It also keeps their [tokens](ClientToken) current.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, mem, ptr, thread};

use rdkafka::ClientContext;
use rdkafka::admin::AdminClient;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::metadata::Metadata;
use rdkafka::producer::{BaseProducer, Producer, ProducerContext};

use crate::client::raw::Cluster;
use crate::client::token::ClientToken;

/// The check interval. A client without a controller at two consecutive checks has had time to
/// bootstrap by itself.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The maximum backoff, in checks. librdkafka keeps every server list that it is given.
const MAX_BACKOFF_CHECKS: u32 = 32;

/// `None` until the thread runs.
static CLIENTS: Mutex<Option<Vec<Watched>>> = Mutex::new(None);

/// Whether a client has lost all its brokers since the last check.
static HAS_OUTAGE: AtomicBool = AtomicBool::new(false);

/// Takes note of a client's error. An outage applies to all clients, since not all are polled. A
/// client keeps the added servers until its next metadata response.
pub(crate) fn on_error(error: &KafkaError) {
    if error.rdkafka_error_code() == Some(RDKafkaErrorCode::AllBrokersDown) {
        HAS_OUTAGE.store(true, Ordering::Relaxed);
    }
}

/// A client that is watched until this is dropped. The watcher thread never destroys the client.
pub(crate) struct WatchedClient<C> {
    client: Arc<C>,
    /// Dropped after `client`, so it has the last reference.
    closer: Closer,
}

/// Drops a client on a thread of its own.
struct Closer(Option<Arc<dyn AnyClient>>);

impl Drop for Closer {
    fn drop(&mut self) {
        if let Some(client) = self.0.take() {
            // If no thread starts, the client is dropped here.
            let thread = thread::Builder::new().name("close-client".to_owned());
            let _detached = thread.spawn(move || drop(client));
        }
    }
}

struct Watched {
    client: Arc<dyn AnyClient>,
    bootstrap: CString,
    /// Brokers for other clients of the cluster, whose bootstrap servers may have failed.
    shared_brokers: Option<CString>,
    token: Option<ClientToken>,
    /// The number of consecutive checks without a controller.
    missed_checks: u32,
}

impl<C: AnyClient> WatchedClient<C> {
    pub(crate) fn new(
        client: C,
        bootstrap: &[String],
        token: Option<ClientToken>,
    ) -> io::Result<Self> {
        let client = Arc::new(client);
        let bootstrap = CString::new(bootstrap.join(","))?;
        let mut clients = clients();
        if clients.is_none() {
            thread::Builder::new()
                .name("rebootstrap".to_owned())
                .spawn(watch_clients)?;
        }
        clients.get_or_insert_default().push(Watched {
            client: client.clone(),
            bootstrap,
            shared_brokers: None,
            token,
            missed_checks: 0,
        });
        Ok(Self {
            client,
            closer: Closer(None),
        })
    }

    /// For a client that has nothing to finish, since it joins no group and writes no record. The
    /// drop of an `rdkafka` consumer or admin client waits for the end of a poll of 100 ms.
    pub(crate) fn closing_in_background(mut self) -> Self {
        self.closer.0 = Some(self.client.clone());
        self
    }

    /// Offers these brokers to the clients that have the same bootstrap servers and reach none.
    pub(crate) fn share_brokers(&self, metadata: &Metadata) {
        let addresses: Vec<String> = metadata
            .brokers()
            .iter()
            .map(|broker| match (broker.host(), broker.port()) {
                (host, port) if host.contains(':') => format!("[{host}]:{port}"),
                (host, port) => format!("{host}:{port}"),
            })
            .collect();
        for watched in clients().iter_mut().flatten() {
            if !addresses.is_empty()
                && ptr::addr_eq(Arc::as_ptr(&watched.client), Arc::as_ptr(&self.client))
            {
                watched.shared_brokers = CString::new(addresses.join(",")).ok();
            }
        }
    }
}

impl<C> Deref for WatchedClient<C> {
    type Target = Arc<C>;

    fn deref(&self) -> &Arc<C> {
        &self.client
    }
}

impl<C> Drop for WatchedClient<C> {
    fn drop(&mut self) {
        if let Some(clients) = clients().as_mut() {
            clients.retain(|watched| {
                !ptr::addr_eq(Arc::as_ptr(&watched.client), Arc::as_ptr(&self.client))
            });
        }
    }
}

fn watch_clients() {
    let mut outage_checks: u32 = 0;
    loop {
        thread::sleep(CHECK_INTERVAL);
        let has_outage = if HAS_OUTAGE.swap(false, Ordering::Relaxed) {
            outage_checks = outage_checks.wrapping_add(1);
            is_due(outage_checks)
        } else {
            // The backoff may have skipped the last report.
            mem::take(&mut outage_checks) > 2
        };
        let shared: BTreeSet<(CString, CString)> = clients()
            .iter()
            .flatten()
            .filter_map(|watched| {
                Some((watched.shared_brokers.clone()?, watched.bootstrap.clone()))
            })
            .collect();
        for Watched {
            client,
            bootstrap,
            token,
            missed_checks,
            ..
        } in clients().iter_mut().flatten()
        {
            if let Some(token) = token {
                token.refresh(client.cluster());
            }
            *missed_checks = if client.cluster().has_controller() {
                0
            } else {
                missed_checks.wrapping_add(1)
            };
            let is_stranded = *missed_checks > 1 && is_due(*missed_checks);
            if has_outage || is_stranded {
                client.cluster().add_brokers(bootstrap);
            }
            for (brokers, _) in shared
                .iter()
                .filter(|(_, of)| is_stranded && of == bootstrap)
            {
                client.cluster().add_brokers(brokers);
            }
        }
    }
}

/// Exponential backoff over consecutive checks.
const fn is_due(checks: u32) -> bool {
    checks.is_power_of_two() || checks.is_multiple_of(MAX_BACKOFF_CHECKS)
}

fn clients() -> MutexGuard<'static, Option<Vec<Watched>>> {
    CLIENTS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Implemented by every client type that redrive creates.
pub(crate) trait AnyClient: Send + Sync + 'static {
    fn cluster(&self) -> &dyn Cluster;
}

impl<X: ConsumerContext + 'static> AnyClient for BaseConsumer<X> {
    fn cluster(&self) -> &dyn Cluster {
        self.client()
    }
}

impl<X: ProducerContext + 'static> AnyClient for BaseProducer<X> {
    fn cluster(&self) -> &dyn Cluster {
        self.client()
    }
}

impl<X: ClientContext + 'static> AnyClient for AdminClient<X> {
    fn cluster(&self) -> &dyn Cluster {
        self.inner()
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use rdkafka::mocking::MockCluster;

    use super::*;
    use crate::client::config;
    use crate::client::connection::ErrorContext;
    use crate::client::stopwatch::MonotonicTimer;
    use crate::fixture;

    const PATIENCE: Duration = Duration::from_secs(60);

    fn consumer(bootstrap: &str) -> WatchedClient<BaseConsumer<ErrorContext>> {
        let kafka = fixture::kafka(bootstrap);
        let config = config::lane_consumer(&kafka, &fixture::pipeline("p"));
        config::create(&config, ErrorContext::default(), &kafka).unwrap()
    }

    /// Reports the thread that drops it.
    struct DropContext(crossbeam_channel::Sender<thread::ThreadId>);

    impl ClientContext for DropContext {}
    impl ConsumerContext for DropContext {}

    impl Drop for DropContext {
        fn drop(&mut self) {
            self.0.send(thread::current().id()).unwrap();
        }
    }

    #[test]
    fn a_drop_waits_for_the_client_unless_it_closes_in_the_background() {
        let cluster = MockCluster::new(1).unwrap();
        let kafka = fixture::kafka(&cluster.bootstrap_servers());
        let config = config::lane_consumer(&kafka, &fixture::pipeline("p"));
        let (sender, dropped) = crossbeam_channel::unbounded();
        let open = || -> WatchedClient<BaseConsumer<_>> {
            config::create(&config, DropContext(sender.clone()), &kafka).unwrap()
        };
        let this = thread::current().id();
        drop(open());
        assert_eq!(dropped.try_recv(), Ok(this));
        drop(open().closing_in_background());
        assert_ne!(dropped.recv_timeout(PATIENCE).unwrap(), this);
    }

    #[test]
    fn reconnects_back_off_during_an_outage() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let timer = MonotonicTimer::start();
        let _consumer = consumer(&listener.local_addr().unwrap().to_string());
        listener.incoming().take(6).for_each(drop);
        assert!(timer.elapsed() > Duration::from_millis(1_500));
    }

    #[test]
    fn a_client_bootstraps_again_when_all_known_brokers_are_replaced() {
        let cluster = MockCluster::new(2).unwrap();
        cluster.broker_down(2).unwrap();
        let consumer = consumer(&cluster.bootstrap_servers());
        let wait_for_broker = |id| {
            let timer = MonotonicTimer::start();
            while !consumer
                .fetch_metadata(None, Duration::from_secs(1))
                .is_ok_and(|found| matches!(found.brokers(), [only] if only.id() == id))
            {
                assert!(timer.elapsed() < PATIENCE, "broker {id} is not found");
                while consumer.poll(Duration::from_millis(50)).is_some() {}
            }
        };
        wait_for_broker(1);
        cluster.broker_down(1).unwrap();
        cluster.broker_up(2).unwrap();
        wait_for_broker(2);
    }
}
