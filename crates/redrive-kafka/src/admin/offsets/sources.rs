//! Fetches how far the source topics of a pipeline with `sources` are copied.
//!
//! An error of one topic omits only that topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rdkafka::Offset as ClientOffset;
use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::types::RDKafkaRespErr;

use super::log_clients::LogClients;
use super::{Offsets, WITHIN, batches};
use crate::client::config::{self, SettingsError};
use crate::client::connection::{self, RequestClient, polls};
use crate::client::stopwatch::MonotonicTimer;
use crate::client::{offsets, raw};
use redrive_core::config::sources::Sources;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_topology::model::{Kafka, Pipeline};

/// Listing all topics of the cluster is expensive, so most refreshes reuse the matches.
const MATCHES_MAX_AGE: Duration = Duration::from_secs(10);

/// The cause of an absence takes one request per topic. Further topics are reported as missing.
const MAX_EXPLAINED: usize = 16;

const DENIED: RDKafkaErrorCode = RDKafkaErrorCode::GroupAuthorizationFailed;

/// A partition of a source topic.
pub type SourcePartition = (TopicName, Partition);

/// The source topics at one moment.
#[derive(Clone, Debug, Default)]
pub struct SourcesSnapshot {
    /// The partition count of each matching topic.
    pub partitions: BTreeMap<TopicName, usize>,
    /// Only partitions whose leader responded. The committed offset is the next record to copy.
    pub offsets: BTreeMap<SourcePartition, Offsets>,
    /// The topics that are listed by name, but that the brokers do not list.
    pub absent: BTreeMap<TopicName, Absence>,
}

impl SourcesSnapshot {
    /// Takes one snapshot with clients of its own. It is empty for a pipeline without `sources`.
    pub(crate) fn take(kafka: &Kafka, pipeline: &Pipeline) -> Result<Self, String> {
        let reader = SourcesReader::of(kafka, pipeline).map_err(|error| error.to_string())?;
        let Some(mut reader) = reader else {
            return Ok(Self::default());
        };
        let logs = LogClients::open(kafka, &pipeline.group).map_err(|error| error.to_string())?;
        reader.read(&logs).map_err(|error| error.to_string())
    }

    /// Whether it has the offsets of every partition.
    pub(crate) fn is_complete(&self) -> bool {
        self.offsets.len() == self.partitions.values().sum::<usize>()
            && !self
                .absent
                .values()
                .any(|absence| *absence == Absence::Forbidden)
    }
}

/// Why the brokers do not list a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    Missing,
    Forbidden,
}

pub(super) struct SourcesReader {
    sources: Arc<Sources>,
    /// Has the id of the copier's group, and does not wait for its transactions.
    group: RequestClient,
    /// librdkafka reports a denied coordinator lookup once. After that, requests only time out.
    is_group_denied: bool,
    matches: Option<Matches>,
}

impl SourcesReader {
    /// Returns `None` for a pipeline without `sources`.
    pub(super) fn of(kafka: &Kafka, pipeline: &Pipeline) -> Result<Option<Self>, SettingsError> {
        let Some(sources) = pipeline.policy.sources.clone() else {
            return Ok(None);
        };
        let config = config::session_consumer(kafka, pipeline, WITHIN);
        let mut config = config::with_role(config, kafka, pipeline, "copier-lag-consumer");
        config.set("group.id", &sources.group);
        Ok(Some(Self {
            sources,
            group: connection::open(&config, kafka)?,
            is_group_denied: false,
            matches: None,
        }))
    }

    pub(super) fn read(&mut self, logs: &LogClients) -> KafkaResult<SourcesSnapshot> {
        let snapshot = self.snapshot(logs);
        self.serve();
        match &snapshot {
            Ok(_) => self.is_group_denied = false,
            Err(error) if self.is_group_denied || error.rdkafka_error_code() == Some(DENIED) => {
                return Err(KafkaError::OffsetFetch(DENIED));
            }
            Err(_) => {}
        }
        snapshot
    }

    /// Serves the client's log events and errors.
    pub(super) fn serve(&mut self) {
        for error in polls().filter_map(|()| self.group.poll(Duration::ZERO)?.err()) {
            self.is_group_denied |= error.rdkafka_error_code() == Some(DENIED);
        }
    }

    /// A failure discards the matches, because a topic may have become forbidden.
    fn snapshot(&mut self, logs: &LogClients) -> KafkaResult<SourcesSnapshot> {
        let matches = match self.matches.take() {
            Some(recent) if recent.age.elapsed() < MATCHES_MAX_AGE => recent,
            Some(_) | None => Matches::find(logs, &self.sources)?,
        };
        let snapshot = matches.snapshot(logs, &self.group)?;
        self.matches = Some(matches);
        Ok(snapshot)
    }
}

/// The topics that match `sources`.
struct Matches {
    topics: Vec<TopicName>,
    absent: BTreeMap<TopicName, Absence>,
    age: MonotonicTimer,
}

impl Matches {
    fn find(logs: &LogClients, sources: &Sources) -> KafkaResult<Self> {
        let all = logs.topic_names()?;
        let named: BTreeSet<_> = sources.list.names().collect();
        let mut absent = BTreeMap::new();
        for name in named.into_iter().filter(|name| !all.contains(*name)) {
            let absence = if absent.len() < MAX_EXPLAINED {
                absence_of(&logs.uncommitted, name)?
            } else {
                Absence::Missing
            };
            absent.insert(TopicName::new(name), absence);
        }
        let matching = all.iter().filter(|name| sources.matches(name));
        Ok(Self {
            topics: matching.map(|name| TopicName::new(name)).collect(),
            absent,
            age: MonotonicTimer::start(),
        })
    }

    fn snapshot(&self, logs: &LogClients, group: &RequestClient) -> KafkaResult<SourcesSnapshot> {
        let mut snapshot = SourcesSnapshot {
            absent: self.absent.clone(),
            ..SourcesSnapshot::default()
        };
        if self.topics.is_empty() {
            return Ok(snapshot);
        }
        let names: Vec<_> = self.topics.iter().collect();
        // Both clients must learn of new leaders and partitions.
        raw::topics(&logs.stable, &names, WITHIN)?;
        let described = raw::leaders(&logs.uncommitted, &names, WITHIN)?;
        let mut led = Vec::new();
        for (topic, leaders) in names.into_iter().zip(described) {
            let Some(leaders) = leaders else { continue };
            snapshot.partitions.insert(topic.clone(), leaders.len());
            let leaders = leaders.into_iter();
            led.extend(leaders.filter_map(|(number, leader)| Some((leader?, (topic, number)))));
        }
        let places: Vec<_> = led
            .iter()
            .map(|&(_, (topic, number))| (topic.clone(), number))
            .collect();
        let committed = offsets::committed(group, &places, WITHIN)?;
        let starts = log_offsets(&logs.uncommitted, &led, ClientOffset::Beginning)?;
        let stable = log_offsets(&logs.stable, &led, ClientOffset::End)?;
        let high = log_offsets(&logs.uncommitted, &led, ClientOffset::End)?;
        let complete = starts.into_iter().filter_map(|(id, start)| {
            let offsets = Offsets {
                start,
                committed: committed.get(&id).map(|stored| stored.next),
                first_waiting: None,
                stable: *stable.get(&id)?,
                high: *high.get(&id)?,
            };
            Some((id, offsets))
        });
        snapshot.offsets = complete.collect();
        Ok(snapshot)
    }
}

fn absence_of(client: &RequestClient, topic: &str) -> KafkaResult<Absence> {
    let metadata = client.fetch_metadata(Some(topic), WITHIN)?;
    let denied = Some(RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED);
    if metadata
        .topics()
        .iter()
        .any(|topic| topic.error() == denied)
    {
        Ok(Absence::Forbidden)
    } else {
        Ok(Absence::Missing)
    }
}

fn log_offsets(
    client: &RequestClient,
    led: &[(i32, (&TopicName, Partition))],
    at: ClientOffset,
) -> KafkaResult<BTreeMap<SourcePartition, Offset>> {
    let responses = batches::request(led.iter().copied(), |batch| {
        let list = offsets::list_at(batch.iter().map(|&(topic, number)| (topic, number, at)))?;
        let list = client.offsets_for_times(list, WITHIN)?;
        // After an internal retry, librdkafka reports success with the errors of the first attempt.
        let moved = Some(RDKafkaErrorCode::NotLeaderForPartition);
        let error = offsets::errors_in(&list).find(|error| error.rdkafka_error_code() == moved);
        error.map_or_else(|| Ok(offsets::offsets_in(&list)), Err)
    })?;
    Ok(responses.into_iter().flatten().collect())
}
