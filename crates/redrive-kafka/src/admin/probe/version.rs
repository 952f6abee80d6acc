//! Infers the brokers' release from the API versions that they support.
//!
//! Brokers do not report their release, and librdkafka shows API versions only in its debug log.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rdkafka::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};

use crate::admin::any_source;
use crate::admin::probe::{ClusterProbe, REQUEST_TIMEOUT};
use crate::client::config;
use crate::client::error::AdminError;
use crate::client::raw::main_queue::MainQueue;
use crate::client::rebootstrap::WatchedClient;
use redrive_core::record::position::TopicName;

/// The highest version of each API key.
type ApiVersions = BTreeMap<i16, i16>;

/// The newest Apache Kafka release, of those that matter to redrive, whose APIs the brokers have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Release {
    /// Transactions are missing, or cannot fence a former member of the group.
    Older,
    /// Transactional offset commits carry the group membership (KIP-447).
    V2_5,
    /// Topics have ids (KIP-516).
    V2_8,
    /// The consumer group protocol is available (KIP-848).
    V4_0,
}

/// The API keys and versions that each release adds (<https://kafka.apache.org/protocol>).
const RELEASES: [(Release, &[(i16, i16)]); 3] = [
    // `OffsetFetch`, `InitProducerId`, `EndTxn` and `TxnOffsetCommit`.
    (Release::V2_5, &[(9, 7), (22, 0), (26, 0), (28, 3)]),
    // `Metadata`.
    (Release::V2_8, &[(3, 10)]),
    // `ConsumerGroupHeartbeat`.
    (Release::V4_0, &[(68, 1)]),
];

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Older => "a release before Kafka 2.5",
            Self::V2_5 => "Kafka 2.5 to 2.7",
            Self::V2_8 => "Kafka 2.8 to 3.9",
            Self::V4_0 => "Kafka 4.0 or later",
        })
    }
}

impl ClusterProbe<'_> {
    /// Returns the release of a bootstrap server, or `None` if the client logged no API versions.
    pub fn release(&self) -> Result<Option<Release>, AdminError> {
        let kafka = &self.topology.kafka;
        let mut config = config::admin(kafka, &self.topology.app);
        config
            .set("debug", "feature")
            .set_log_level(RDKafkaLogLevel::Debug);
        let client: WatchedClient<BaseConsumer<VersionLog>> =
            config::create(&config, VersionLog::default(), kafka)?;
        client
            .fetch_metadata(
                any_source(self.topology).map(TopicName::as_str),
                REQUEST_TIMEOUT,
            )
            .map_err(|error| self.unreachable(&error))?;
        let logs = MainQueue::watch(client.client());
        while !logs.is_empty() {
            let _ = client.poll(Duration::ZERO);
        }
        let versions = client
            .context()
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        Ok((!versions.is_empty()).then(|| release_of(&versions)))
    }
}

#[derive(Default)]
struct VersionLog(Mutex<ApiVersions>);

impl ConsumerContext for VersionLog {}

impl ClientContext for VersionLog {
    fn log(&self, _: RDKafkaLogLevel, _: &str, text: &str) {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .extend(parse(text));
    }
}

/// Parses a line of `rd_kafka_handle_ApiVersion`, such as `ApiKey Fetch (1) Versions 4..17`.
fn parse(text: &str) -> Option<(i16, i16)> {
    let (name_and_key, range) = text.split_once(") Versions ")?;
    let key = name_and_key.rsplit_once('(')?.1.parse().ok()?;
    Some((key, range.split_once("..")?.1.parse().ok()?))
}

fn release_of(versions: &ApiVersions) -> Release {
    let has = |(key, version): &(i16, i16)| versions.get(key) >= Some(version);
    RELEASES
        .iter()
        .take_while(|(_, added)| added.iter().all(has))
        .last()
        .map_or(Release::Older, |(release, _)| *release)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_counts_only_with_the_apis_of_all_earlier_ones() {
        let newest = ApiVersions::from([(3, 13), (9, 9), (22, 5), (26, 5), (28, 5), (68, 1)]);
        let with = |key, version| {
            let mut versions = newest.clone();
            versions.insert(key, version);
            release_of(&versions)
        };
        assert_eq!(release_of(&newest), Release::V4_0);
        assert_eq!(with(68, 0), Release::V2_8);
        assert_eq!(with(3, 9), Release::V2_5);
        assert_eq!(with(28, 2), Release::Older);
        assert_eq!(release_of(&ApiVersions::from([(3, 13)])), Release::Older);
    }
}
