//! Blocking admin requests about topics. One request covers as many topics as it can.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::OnceLock;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use std::{slice, thread};

use rdkafka::TopicPartitionList;
use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::metadata::{Metadata, MetadataTopic};

use crate::admin::TopicDescriptions;
use crate::admin::plan::safety::BrokerSettings;
use crate::admin::plan::{NewTopicSpec, Raise, TopicDescription};
use crate::client::config;
use crate::client::connection::{self, ErrorContext, RequestClient, unreachable};
use crate::client::error::AdminError;
use crate::client::offsets;
use crate::client::raw::configs::{self, ConfigRequest, ConfigResponse, Resource};
pub(super) use crate::client::raw::create::ValidateOnly;
use crate::client::raw::create::{self, CreateRequest, NewTopic, Refusal};
use crate::client::raw::{self, DescribedTopic};
use crate::client::rebootstrap::WatchedClient;
use crate::client::round_trip::is_unanswered;
use crate::client::stopwatch::MonotonicTimer;
use crate::concurrent;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_telemetry::event::acl_hint;
use redrive_topology::model::{Kafka, Pipeline, Topology};

/// Timeout of one request. The first request also has to connect.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Keeps a response with the settings of many topics under a megabyte.
const TOPICS_PER_REQUEST: usize = 200;

/// Kafka's controller refuses a request for which it would write over 10,000 metadata records: one for
/// each topic, partition and setting. A fifth of that leaves a slow controller time to respond.
const RECORDS_PER_REQUEST: usize = 2_000;

/// Backoff between retries.
const PAUSE: Duration = Duration::from_millis(100);

enum DescribeOutcome {
    Complete(TopicDescription),
    /// The topic exists, but its metadata has not reached every broker. Holds the broker's error.
    Creating(String),
}

impl DescribeOutcome {
    fn of(found: &MetadataTopic, config: ConfigResponse) -> Self {
        let partitions = found.partitions().len();
        let replicas = found
            .partitions()
            .iter()
            .map(|partition| partition.replicas().len())
            .min()
            .unwrap_or(0);
        match config {
            Ok(config) => Self::Complete(TopicDescription::Present {
                partitions,
                replicas,
                config,
            }),
            // The topic's metadata has not reached this broker yet.
            Err(making) if making.code == RDKafkaErrorCode::UnknownTopicOrPartition => {
                Self::Creating(making.to_string())
            }
            Err(refusal) => Self::Complete(TopicDescription::ConfigHidden {
                partitions,
                detail: refusal.to_string(),
            }),
        }
    }
}

/// The response to a change. The outer error means that no broker responded.
type ChangeResponse = Result<Result<(), Refusal>, AdminError>;

/// The topics whose change the brokers have refused. The error means that no broker responded.
type Refusals<'a> = Result<BTreeMap<&'a str, Refusal>, AdminError>;

pub(super) struct Brokers {
    client: WatchedClient<AdminClient<ErrorContext>>,
    /// Sends the first request and receives connection errors. An admin client's error queue is
    /// never polled.
    listener: RequestClient,
    settings: OnceLock<BrokerSettings>,
}

impl Brokers {
    pub(super) fn connect(topology: &Topology) -> Result<Self, AdminError> {
        let config = config::admin(&topology.kafka, &topology.app);
        let client = config::create(&config, ErrorContext::default(), &topology.kafka);
        Ok(Self {
            client: client.map(WatchedClient::closing_in_background)?,
            listener: connection::open(&config, &topology.kafka)?,
            settings: OnceLock::new(),
        })
    }

    /// `None` requests all topics, of which a cluster may have many.
    fn metadata(&self, topic: Option<&TopicName>, bound: Duration) -> Result<Metadata, AdminError> {
        self.listener
            .fetch_metadata(topic.map(TopicName::as_str), bound)
            .map_err(|error| self.unreachable(error))
    }

    /// Checks that a broker responds at the address that it advertises. Without one, requests are
    /// slow but need not fail: each time a bootstrap server is added again, it answers one.
    pub(super) fn reach_advertised(
        &self,
        topic: Option<&TopicName>,
        bound: Duration,
    ) -> Result<(), AdminError> {
        let clock = MonotonicTimer::start();
        while let Some(left) = clock.remaining_of(bound) {
            // A bootstrap server has a negative id.
            if self.metadata(topic, left)?.orig_broker_id() >= 0 {
                return Ok(());
            }
        }
        Err(self.unreachable(KafkaError::MetadataFetch(
            RDKafkaErrorCode::OperationTimedOut,
        )))
    }

    /// Waits until a broker responds. Fails immediately on an authentication error.
    pub(super) fn wait_until_reachable(&self, topic: Option<&TopicName>) -> Result<(), AdminError> {
        let clock = MonotonicTimer::start();
        loop {
            // The timeout grows, to allow for high-latency brokers.
            match self.metadata(topic, clock.elapsed().clamp(PAUSE * 5, REQUEST_TIMEOUT / 5)) {
                Err(AdminError::Unreachable { .. })
                    if clock.remaining_of(REQUEST_TIMEOUT).is_some() =>
                {
                    thread::sleep(PAUSE)
                }
                answer => return answer.map(drop),
            }
        }
    }

    /// Describes a topic. Waits if the topic is still being created.
    pub(super) fn look(&self, topic: &TopicName) -> Result<TopicDescription, AdminError> {
        let clock = MonotonicTimer::start();
        loop {
            match self.describe_once(topic)? {
                DescribeOutcome::Complete(found) => return Ok(found),
                DescribeOutcome::Creating(_) if clock.remaining_of(REQUEST_TIMEOUT).is_some() => {
                    thread::sleep(PAUSE)
                }
                DescribeOutcome::Creating(detail) => {
                    return Ok(TopicDescription::Hidden { detail });
                }
            }
        }
    }

    fn describe_once(&self, topic: &TopicName) -> Result<DescribeOutcome, AdminError> {
        let metadata = self.metadata(Some(topic), REQUEST_TIMEOUT)?;
        let Some(found) = metadata
            .topics()
            .iter()
            .find(|found| found.name() == topic.as_str())
        else {
            return Ok(DescribeOutcome::Complete(TopicDescription::Missing));
        };
        match found.error().map(RDKafkaErrorCode::from) {
            None => {}
            Some(RDKafkaErrorCode::UnknownTopicOrPartition | RDKafkaErrorCode::UnknownTopic) => {
                return Ok(DescribeOutcome::Complete(TopicDescription::Missing));
            }
            Some(making @ RDKafkaErrorCode::LeaderNotAvailable) => {
                return Ok(DescribeOutcome::Creating(making.to_string()));
            }
            Some(other) => {
                return Ok(DescribeOutcome::Complete(TopicDescription::Hidden {
                    detail: other.to_string(),
                }));
            }
        }
        let config = self.describe(Resource::Topic(topic.as_str()))?;
        Ok(DescribeOutcome::of(found, config))
    }

    /// Lists all topics that the principal may describe.
    pub(super) fn list(&self) -> Result<Metadata, AdminError> {
        self.metadata(None, REQUEST_TIMEOUT)
    }

    /// Like [`Self::look`] for each of `wanted`. `listing` is the result of [`Self::list`].
    pub(super) fn look_all(
        &self,
        listing: &Metadata,
        wanted: &BTreeSet<TopicName>,
    ) -> Result<TopicDescriptions, AdminError> {
        let is_usable = |topic: &&MetadataTopic| {
            topic.error().is_none() && wanted.contains(&TopicName::new(topic.name()))
        };
        let listed = Vec::from_iter(listing.topics().iter().filter(is_usable));
        let resources = Vec::from_iter(listed.iter().map(|topic| Resource::Topic(topic.name())));
        let responses = self.configs(&resources, ConfigRequest::Describe)?;
        let mut described = TopicDescriptions::new();
        for (topic, config) in listed.into_iter().zip(responses) {
            if let DescribeOutcome::Complete(found) = DescribeOutcome::of(topic, config) {
                described.insert(TopicName::new(topic.name()), found);
            }
        }
        // The others are missing, forbidden or being created.
        let mut others = Vec::from_iter(wanted);
        others.retain(|topic| !described.contains_key(*topic));
        for topic in self.missing_among(&others)? {
            described.insert(topic.clone(), TopicDescription::Missing);
        }
        others.retain(|topic| !described.contains_key(*topic));
        let found = concurrent::try_map(&others, |topic| self.look(topic))?;
        described.extend(others.into_iter().cloned().zip(found));
        Ok(described)
    }

    /// Returns the topics that are known not to exist. There are none if any topic has another error.
    fn missing_among<'a>(
        &self,
        topics: &[&'a TopicName],
    ) -> Result<Vec<&'a TopicName>, AdminError> {
        if topics.is_empty() {
            return Ok(Vec::new());
        }
        match raw::topics_of(self.client.inner(), topics, REQUEST_TIMEOUT) {
            Ok(found) => {
                let all = topics.iter().zip(found);
                let missing = all.filter(|(_, found)| *found == DescribedTopic::Missing);
                Ok(missing.map(|(topic, _)| *topic).collect())
            }
            Err(error) if is_unanswered(&error) => Err(self.unreachable(error)),
            Err(_) => Ok(Vec::new()),
        }
    }

    /// Waits until the leaders serve these partitions, or `within` has passed. A failure is left to
    /// their readers and writers, since the partitions exist.
    pub(super) fn await_leaders(&self, places: &[offsets::Place], within: Duration) {
        if let Err(error) = offsets::all_logs(&self.listener, places, within) {
            tracing::debug!(%error, "a new partition has no leader yet");
        }
    }

    /// Returns an upper bound of the group's lag on a topic. Transaction markers are included.
    pub(super) fn waiting(
        &self,
        kafka: &Kafka,
        pipeline: &Pipeline,
        topic: &str,
        partitions: usize,
    ) -> Result<u64, AdminError> {
        let config = config::uncommitted_consumer(kafka, pipeline);
        let group = connection::open(&config, kafka)?;
        let name = TopicName::new(topic);
        let all = offsets::partitions(partitions);
        // Fetch committed offsets first, so that the end offsets cannot be lower.
        let committed = offsets::committed_in(&group, &name, all, REQUEST_TIMEOUT)
            .map_err(|error| offsets_unavailable(&group, topic, &error))?;
        let logs = offsets::logs_in(&group, &name, partitions, REQUEST_TIMEOUT)
            .map_err(|error| self.unreachable(error))?;
        let mut waiting = 0_u64;
        for (partition, log) in logs {
            let next = committed
                .get(&partition)
                .map_or(log.start, |(next, _)| log.start.max(*next));
            waiting = waiting.saturating_add(log.end.since(next));
        }
        Ok(waiting)
    }

    pub(super) fn create(
        &self,
        topic: &str,
        new: &NewTopicSpec,
        trial: ValidateOnly,
    ) -> ChangeResponse {
        let mut refusals = self.create_all(&BTreeMap::from([(topic, new)]), trial)?;
        Ok(refusals.remove(topic).map_or(Ok(()), Err))
    }

    /// Creates topics. `TopicAlreadyExists` counts as success, since the caller describes them again.
    pub(super) fn create_all<'a>(
        &self,
        topics: &BTreeMap<&'a str, &NewTopicSpec>,
        trial: ValidateOnly,
    ) -> Refusals<'a> {
        let new = Vec::from_iter(topics.iter().map(|(name, spec)| NewTopic {
            name,
            partitions: spec.partitions,
            replication: spec.replication,
            config: &spec.config,
        }));
        let records = |topic: &NewTopic<'_>| 1 + topic.partitions + topic.config.len();
        let mut responses = Vec::new();
        for batch in batches(&new, records) {
            responses.extend(self.send(CreateRequest::Topics(batch), trial)?);
        }
        let mut refusals = refusals(topics.keys().copied(), responses);
        refusals.retain(|_, refusal| refusal.code != RDKafkaErrorCode::TopicAlreadyExists);
        Ok(refusals)
    }

    pub(super) fn grow(&self, topic: &str, to: usize, trial: ValidateOnly) -> ChangeResponse {
        let mut refusals = self.grow_all(&BTreeMap::from([(topic, to)]), trial)?;
        Ok(refusals.remove(topic).map_or(Ok(()), Err))
    }

    /// Adds partitions to each topic, up to its total.
    pub(super) fn grow_all<'a>(
        &self,
        totals: &BTreeMap<&'a str, usize>,
        trial: ValidateOnly,
    ) -> Refusals<'a> {
        let all = Vec::from_iter(totals.iter().map(|(topic, total)| (*topic, *total)));
        let mut responses = Vec::new();
        for batch in batches(&all, |(_, total)| *total) {
            responses.extend(self.send(CreateRequest::Partitions(batch), trial)?);
        }
        let mut refusals = refusals(totals.keys().copied(), responses);
        // It has that many already, because a worker or a command has added them meanwhile.
        refusals.retain(|_, refusal| refusal.code != RDKafkaErrorCode::InvalidPartitions);
        Ok(refusals)
    }

    /// Raises one setting of a topic, and leaves the others unchanged.
    pub(super) fn raise(&self, raise: &Raise, trial: ValidateOnly) -> ChangeResponse {
        let mut responses = self.raise_all(slice::from_ref(raise), trial)?;
        Ok(responses.remove(0))
    }

    /// Like [`Self::raise`], with one request for each new value. The responses are in order.
    pub(super) fn raise_all(
        &self,
        raises: &[Raise],
        trial: ValidateOnly,
    ) -> Result<Vec<Result<(), Refusal>>, AdminError> {
        let mut by_value = BTreeMap::<_, BTreeSet<&str>>::new();
        for raise in raises {
            let topics = by_value.entry((raise.setting, raise.to)).or_default();
            topics.insert(&raise.topic);
        }
        let mut refused = BTreeMap::new();
        for ((name, to), topics) in by_value {
            let request = ConfigRequest::Set {
                name,
                value: &to.to_string(),
                validate_only: trial == ValidateOnly::Yes,
            };
            let resources = Vec::from_iter(topics.iter().copied().map(Resource::Topic));
            let responses = self.configs(&resources, request)?;
            refused.insert((name, to), refusals(topics, responses));
        }
        let refusal = |raise: &Raise| {
            let topics = refused.get(&(raise.setting, raise.to))?;
            topics.get(raise.topic.as_str()).cloned()
        };
        let response = |raise| refusal(raise).map_or(Ok(()), Err);
        Ok(raises.iter().map(response).collect())
    }

    /// Returns the settings of one broker. They are empty if they are unavailable or denied.
    ///
    /// `topic` only keeps the metadata response small. Any response lists the brokers.
    pub(super) fn settings(
        &self,
        topic: Option<&TopicName>,
    ) -> Result<&BrokerSettings, AdminError> {
        if let Some(settings) = self.settings.get() {
            return Ok(settings);
        }
        let metadata = self.metadata(topic, REQUEST_TIMEOUT)?;
        // The broker that has responded is up.
        let ids = || metadata.brokers().iter().map(|broker| broker.id());
        let id = ids()
            .find(|id| *id == metadata.orig_broker_id())
            .or_else(|| ids().next());
        let settings = match id {
            Some(id) => self.describe(Resource::Broker(id))?.unwrap_or_default(),
            None => BrokerSettings::new(),
        };
        Ok(self.settings.get_or_init(|| settings))
    }

    /// Returns a broker's `offsets.retention.minutes`, or `None` if it is unavailable or denied.
    pub(super) fn offsets_retention(
        &self,
        topic: Option<&TopicName>,
    ) -> Result<Option<Duration>, AdminError> {
        let minutes = self
            .settings(topic)?
            .get("offsets.retention.minutes")
            .and_then(|value| value.parse::<u64>().ok());
        Ok(minutes.map(|minutes| Duration::from_secs(minutes.saturating_mul(60))))
    }

    /// Deletes the records before these offsets. librdkafka does not retry, and reports errors by partition.
    pub(super) fn delete_before(
        &self,
        topic: &TopicName,
        offsets: &BTreeMap<Partition, Offset>,
    ) -> KafkaResult<()> {
        let mut list = TopicPartitionList::new();
        for (partition, offset) in offsets {
            // A negative offset would stand for the end of the partition.
            let offset = rdkafka::Offset::Offset(offset.0.max(0));
            list.add_partition_offset(topic.as_str(), partition.0, offset)?;
        }
        let options = AdminOptions::new()
            .request_timeout(Some(REQUEST_TIMEOUT))
            .operation_timeout(Some(REQUEST_TIMEOUT / 2));
        let mut response = pin!(self.client.delete_records(&list, &options));
        // The client's own thread completes the future, at the latest after the request timeout.
        loop {
            match response
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
            {
                Poll::Ready(list) => {
                    let list = list?;
                    let partitions = list.elements();
                    return partitions
                        .iter()
                        .try_for_each(|partition| partition.error());
                }
                Poll::Pending => thread::sleep(PAUSE / 10),
            }
        }
    }

    /// Returns the session timeouts of distinct KIP-848 groups. Omits those that are unavailable or
    /// denied.
    pub(super) fn group_sessions<'a>(
        &self,
        groups: &[&'a str],
    ) -> Result<BTreeMap<&'a str, Duration>, AdminError> {
        let resources = Vec::from_iter(groups.iter().copied().map(Resource::Group));
        let responses = self.configs(&resources, ConfigRequest::Describe)?;
        let session = |(group, response): (&'a str, ConfigResponse)| {
            let millis = response
                .ok()?
                .get("consumer.session.timeout.ms")?
                .parse()
                .ok()?;
            Some((group, Duration::from_millis(millis)))
        };
        let all = groups.iter().copied().zip(responses);
        Ok(all.filter_map(session).collect())
    }

    fn describe(&self, resource: Resource<'_>) -> Result<ConfigResponse, AdminError> {
        let request = ConfigRequest::Describe;
        configs::request(self.client.inner(), resource, request, REQUEST_TIMEOUT)
            .map_err(|error| self.unreachable(error))
    }

    /// The responses are in the order of `resources`.
    fn configs(
        &self,
        resources: &[Resource<'_>],
        request: ConfigRequest<'_>,
    ) -> Result<Vec<ConfigResponse>, AdminError> {
        let mut responses = Vec::new();
        for batch in resources.chunks(TOPICS_PER_REQUEST) {
            let response =
                configs::request_all(self.client.inner(), batch, request, REQUEST_TIMEOUT);
            responses.extend(response.map_err(|error| self.unreachable(error))?);
        }
        Ok(responses)
    }

    fn send(
        &self,
        request: CreateRequest<'_>,
        trial: ValidateOnly,
    ) -> Result<Vec<Result<(), Refusal>>, AdminError> {
        create::request(self.client.inner(), request, trial, REQUEST_TIMEOUT)
            .map_err(|error| self.unreachable(error))
    }

    fn unreachable(&self, source: KafkaError) -> AdminError {
        unreachable(&self.listener, &source)
    }
}

/// Splits changes into requests. A change with too many `records` gets a request of its own.
fn batches<T>(changes: &[T], records: impl Fn(&T) -> usize) -> Vec<&[T]> {
    let mut batches = Vec::new();
    let mut rest = changes;
    while !rest.is_empty() {
        let mut total = 0;
        let fitting = rest.iter().take_while(|change| {
            total += records(change);
            total <= RECORDS_PER_REQUEST
        });
        let (batch, later) = rest.split_at(fitting.count().max(1));
        batches.push(batch);
        rest = later;
    }
    batches
}

fn refusals<'a, T>(
    topics: impl IntoIterator<Item = &'a str>,
    responses: Vec<Result<T, Refusal>>,
) -> BTreeMap<&'a str, Refusal> {
    let all = topics.into_iter().zip(responses);
    all.filter_map(|(topic, response)| Some((topic, response.err()?)))
        .collect()
}

/// Without the ACL DESCRIBE on the group, a request for its offsets only times out.
fn offsets_unavailable(
    group: &BaseConsumer<ErrorContext>,
    topic: &str,
    source: &KafkaError,
) -> AdminError {
    let outage = unreachable(group, source);
    match group.context().current() {
        Some(error) if acl_hint(&error.text).is_some() => AdminError::Refused {
            topic: topic.to_owned(),
            detail: format!("cannot read the group's offsets: {}", error.text),
        },
        Some(_) | None => outage,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_as_many_changes_as_fit_and_at_least_one() {
        let changes = [900, 1_100, 1, 5_000, 2, 3];
        let expected: [&[usize]; 4] = [&[900, 1_100], &[1], &[5_000], &[2, 3]];
        assert_eq!(batches(&changes, |records| *records), expected);
    }
}
