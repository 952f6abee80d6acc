//! The clients that list log offsets for the lag reports of several pipelines. They have no group,
//! and no worker uses them, so a slow request cannot delay records.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rdkafka::error::KafkaResult;

use super::WITHIN;
use crate::client::config::{self, Isolation, SettingsError};
use crate::client::connection::{self, RequestClient};
use crate::client::offsets::topic_names;
use crate::client::stopwatch::MonotonicTimer;
use redrive_topology::model::Kafka;

/// How many pipelines share the clients. A broker handles one request of a connection at a time, and
/// the last one must not time out.
pub(super) const PIPELINES: usize = 16;

/// How long a list of all topics is reused. The pipelines of one refresh request it together.
const LIST_MAX_AGE: Duration = Duration::from_secs(1);

type TopicList = KafkaResult<Arc<BTreeSet<String>>>;

pub(super) struct LogClients {
    pub(super) stable: RequestClient,
    /// Uses `read_uncommitted`, so it sees past open transactions.
    pub(super) uncommitted: RequestClient,
    topics: Mutex<Option<(TopicList, MonotonicTimer)>>,
}

impl LogClients {
    /// `name` begins their client ids.
    pub(super) fn open(kafka: &Kafka, name: &str) -> Result<Self, SettingsError> {
        let client = |isolation| {
            let config = config::log_offset_consumer(kafka, name, isolation);
            connection::open(&config, kafka)
        };
        Ok(Self {
            stable: client(Isolation::Committed)?,
            uncommitted: client(Isolation::Uncommitted)?,
            topics: Mutex::default(),
        })
    }

    /// Lists all topics of the cluster.
    pub(super) fn topic_names(&self) -> TopicList {
        let mut latest = self.topics.lock().unwrap_or_else(PoisonError::into_inner);
        latest.take_if(|(_, age)| age.elapsed() > LIST_MAX_AGE);
        let (names, _) = latest.get_or_insert_with(|| {
            let names = topic_names(&self.uncommitted, WITHIN).map(Arc::new);
            (names, MonotonicTimer::start())
        });
        names.clone()
    }
}
