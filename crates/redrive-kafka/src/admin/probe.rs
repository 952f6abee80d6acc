//! The requests with which `redrive doctor` examines a cluster.
//!
//! They are safe next to running workers: none joins a group, commits an offset or uses a worker's
//! transactional id.

use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaError;

use crate::admin::any_source;
use crate::admin::brokers::Brokers;
use crate::client::connection::{self, RequestClient, unreachable};
use crate::client::error::AdminError;
use crate::client::raw::configs::{self, ConfigRequest, Resource};
use crate::client::{config, round_trip};
use crate::concurrent;
use redrive_core::record::position::TopicName;
use redrive_topology::model::Topology;

mod acls;
mod offset_metadata;
mod transaction;
mod version;

pub use acls::{AclReport, MissingAcl};
pub use offset_metadata::OffsetMetadata;
pub use transaction::TransactionProbeError;
pub use version::Release;

/// Timeout of one request, which may have to connect first.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// A client that has reached the cluster of a topology.
pub struct ClusterProbe<'a> {
    topology: &'a Topology,
    client: RequestClient,
}

impl<'a> ClusterProbe<'a> {
    /// Waits for a response from a bootstrap server, as `redrive topics` does.
    pub fn connect(topology: &'a Topology) -> Result<Self, AdminError> {
        Brokers::connect(topology)?.wait_until_reachable(any_source(topology))?;
        Self::open(topology)
    }

    fn open(topology: &'a Topology) -> Result<Self, AdminError> {
        let config = config::admin(&topology.kafka, &topology.app);
        let client = connection::open(&config, &topology.kafka)?;
        Ok(Self { topology, client })
    }

    /// Sends a request to each broker at its advertised address. Returns the addresses that respond,
    /// and those that do not.
    pub fn brokers(&self) -> Result<(Vec<String>, Vec<String>), AdminError> {
        let metadata = self
            .client
            .fetch_metadata(
                any_source(self.topology).map(TopicName::as_str),
                REQUEST_TIMEOUT,
            )
            .map_err(|error| self.unreachable(&error))?;
        let client = self.client.client();
        // Only the named broker can answer this request. A denial is a response too.
        let responds = |&id: &i32| {
            configs::request(
                client,
                Resource::Broker(id),
                ConfigRequest::Describe,
                REQUEST_TIMEOUT,
            )
            .is_ok()
        };
        let mut reached = Vec::new();
        let mut silent = Vec::new();
        let brokers = metadata.brokers();
        let ids = Vec::from_iter(brokers.iter().map(|broker| broker.id()));
        for (broker, has_responded) in brokers.iter().zip(concurrent::map(&ids, responds)) {
            let list = if has_responded {
                &mut reached
            } else {
                &mut silent
            };
            list.push(format!("{}:{}", broker.host(), broker.port()));
        }
        Ok((reached, silent))
    }

    /// The time of a request on an open connection.
    pub fn round_trip(&self) -> Result<Duration, AdminError> {
        round_trip::measure(&self.client, any_source(self.topology), REQUEST_TIMEOUT)
            .map_err(|error| self.unreachable(&error))
    }

    fn unreachable(&self, error: &KafkaError) -> AdminError {
        unreachable(&self.client, error)
    }
}
