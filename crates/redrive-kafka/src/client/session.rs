//! The one client that a process keeps open for the periodic requests of a pipeline: the lease
//! renewals and topic checks of its workers, and the group offsets of its lag report.
//!
//! A broker responds to the requests of a connection in order, and leases depend on this client. So
//! it must send only requests that a broker serves from memory. It never joins the group, fetches
//! records or lists log offsets, and its `OffsetFetch` does not wait for open transactions.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaResult;

use crate::client::config::{self, SettingsError};
use crate::client::connection::{self, ErrorContext, RequestClient, serve};
use crate::client::raw::{self, DescribedTopic};
use redrive_core::record::position::TopicName;
use redrive_topology::model::{Kafka, Pipeline};

/// With the default session timeout, this leaves time to find another coordinator and retry.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

static OPEN: Mutex<BTreeMap<Settings, Weak<RequestClient>>> = Mutex::new(BTreeMap::new());

/// A program can run topologies with the same group id on different clusters or with different
/// logins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Settings {
    group: String,
    bootstrap: Vec<String>,
    properties: Vec<(String, String)>,
}

/// A handle of the client, which closes when its last handle is dropped.
pub(crate) struct SessionClient {
    client: Arc<RequestClient>,
    source: TopicName,
    /// Whether the last description of topics has failed.
    is_failing: AtomicBool,
}

impl SessionClient {
    /// Returns the pipeline's client, and creates it if it is not open.
    pub(crate) fn of(kafka: &Kafka, pipeline: &Pipeline) -> Result<Self, SettingsError> {
        let properties = kafka.properties.iter();
        let settings = Settings {
            group: pipeline.group.clone(),
            bootstrap: kafka.bootstrap.clone(),
            properties: properties
                .map(|(name, value)| (name.clone(), value.plain.clone()))
                .collect(),
        };
        let handle = |client| Self {
            client,
            source: pipeline.source.clone(),
            is_failing: AtomicBool::new(false),
        };
        let mut open = OPEN.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|_, client| client.strong_count() > 0);
        if let Some(client) = open.get(&settings).and_then(Weak::upgrade) {
            return Ok(handle(client));
        }
        let config = config::session_consumer(kafka, pipeline, REQUEST_TIMEOUT);
        let client = Arc::new(connection::open(&config, kafka)?);
        open.insert(settings, Arc::downgrade(&client));
        Ok(handle(client))
    }

    /// Serves the client's log events.
    pub(crate) fn serve(&self) {
        serve(self);
    }

    /// Describes topics. After a failure, it first waits for a broker with a metadata request, because
    /// librdkafka reconnects without backoff while a `DescribeTopics` waits for one.
    pub(crate) fn topics(
        &self,
        names: &[&TopicName],
        timeout: Duration,
    ) -> KafkaResult<Vec<DescribedTopic>> {
        if self.is_failing.load(Ordering::Relaxed) {
            self.fetch_metadata(Some(self.source.as_str()), timeout)?;
        }
        let topics = raw::topics(self, names, timeout);
        self.is_failing.store(topics.is_err(), Ordering::Relaxed);
        topics
    }

    /// Adds a broker that responds to the bootstrap servers of a new client. The configured servers
    /// may have failed since the process started. Other new clients get all brokers if they reach none.
    pub(crate) fn with_live_broker(
        &self,
        mut config: ClientConfig,
        timeout: Duration,
    ) -> ClientConfig {
        if let Ok(metadata) = self.fetch_metadata(Some(self.source.as_str()), timeout)
            // The name is `[protocol://]host:port/id`.
            && let Some((address, _)) = metadata.orig_broker_name().rsplit_once('/')
            && let Some(servers) = config.get("bootstrap.servers")
        {
            config.set("bootstrap.servers", format!("{servers},{address}"));
            self.client.share_brokers(&metadata);
        }
        config
    }
}

impl Deref for SessionClient {
    type Target = BaseConsumer<ErrorContext>;

    fn deref(&self) -> &Self::Target {
        &self.client
    }
}

#[cfg(test)]
mod tests {
    use rdkafka::error::{KafkaError, RDKafkaErrorCode};
    use rdkafka::mocking::MockCluster;

    use super::*;
    use crate::client::lookup::LookupConsumer;
    use crate::client::offsets::tests::Coordinators;
    use crate::fixture;

    const PATIENCE: Duration = Duration::from_secs(30);

    #[test]
    fn a_client_is_shared_within_one_group_and_cluster_until_its_last_handle_is_dropped() {
        let [here, there] = [1, 1].map(|brokers| MockCluster::new(brokers).unwrap());
        let [first, same, other_group, other_cluster] =
            [(&here, "p"), (&here, "p"), (&here, "q"), (&there, "p")].map(|(cluster, name)| {
                let kafka = fixture::kafka(&cluster.bootstrap_servers());
                SessionClient::of(&kafka, &fixture::pipeline(name))
                    .unwrap()
                    .client
            });
        let shared = [same, other_group, other_cluster].map(|other| Arc::ptr_eq(&first, &other));
        assert_eq!(shared, [true, false, false]);
        assert_eq!(Arc::strong_count(&first), 1);
    }

    /// A `DescribeTopics` that finds no broker would end with a timeout.
    #[test]
    fn topics_are_not_requested_again_until_a_broker_responds() {
        let test = Coordinators::start();
        let session = SessionClient::of(&test.kafka, &test.pipeline).unwrap();
        let describe = |timeout| session.topics(&[&test.pipeline.source], timeout).map(drop);
        describe(PATIENCE).unwrap();
        test.cluster().broker_down(-1).unwrap();
        let briefly = Duration::from_millis(100);
        let no_broker = KafkaError::MetadataFetch(RDKafkaErrorCode::BrokerTransportFailure);

        // The first requests can fail in either way, as their connections close.
        let finds_no_broker = |_| describe(briefly).as_ref() == Err(&no_broker);
        assert!((0..100).any(|_| (0..5).all(finds_no_broker)));

        test.cluster().broker_up(-1).unwrap();
        assert!((0..5).any(|_| describe(PATIENCE).is_ok()));
    }

    #[test]
    fn a_new_client_connects_although_the_bootstrap_server_has_failed() {
        let cluster = MockCluster::new(2).unwrap();
        let kafka = fixture::kafka(cluster.bootstrap_servers().split(',').next().unwrap());
        let pipeline = fixture::pipeline("p");
        let session = SessionClient::of(&kafka, &pipeline).unwrap();
        session.fetch_metadata(None, PATIENCE).unwrap();
        cluster.broker_down(1).unwrap();
        // A request fails if its connection closes.
        assert!((0..5).any(|_| session.fetch_metadata(None, PATIENCE).is_ok()));

        let config = session.with_live_broker(config::lane_consumer(&kafka, &pipeline), PATIENCE);
        for config in [config, config::lane_consumer(&kafka, &pipeline)] {
            let client = LookupConsumer::new(&config, &kafka).unwrap();
            let metadata = client.0.fetch_metadata(None, PATIENCE).unwrap();
            assert_eq!(metadata.brokers()[0].id(), 2);
        }
    }
}
