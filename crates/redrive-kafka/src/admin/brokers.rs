//! Sequential, blocking admin requests about topics.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::Duration;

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
use crate::client::raw::create::{self, CreateRequest, Refusal};
use crate::client::rebootstrap::WatchedClient;
use crate::client::stopwatch::MonotonicTimer;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_telemetry::event::acl_hint;
use redrive_topology::model::{Kafka, Pipeline, Topology};

/// Timeout of one request. The first request also has to connect.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Keeps a response with the settings of many topics under a megabyte.
const TOPICS_PER_REQUEST: usize = 200;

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

pub(super) struct Brokers {
    client: WatchedClient<AdminClient<ErrorContext>>,
    /// Sends the first request and receives connection errors. An admin client's error queue is
    /// never polled.
    listener: RequestClient,
    settings: OnceCell<BrokerSettings>,
}

impl Brokers {
    pub(super) fn connect(topology: &Topology) -> Result<Self, AdminError> {
        let config = config::admin(&topology.kafka, &topology.app);
        let client = config::create(&config, ErrorContext::default(), &topology.kafka)?;
        Ok(Self {
            client,
            listener: connection::open(&config, &topology.kafka)?,
            settings: OnceCell::new(),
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

    /// Lists all topics that the principal may describe, and describes the wanted ones in batches.
    /// A topic that has an error or is being created gets no description.
    pub(super) fn topics(
        &self,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<(BTreeSet<String>, TopicDescriptions), AdminError> {
        let metadata = self.metadata(None, REQUEST_TIMEOUT)?;
        let all = metadata.topics().iter();
        let wanted = all
            .clone()
            .filter(|topic| topic.error().is_none() && is_wanted(topic.name()));
        let mut described = TopicDescriptions::new();
        for batch in Vec::from_iter(wanted).chunks(TOPICS_PER_REQUEST) {
            let resources = Vec::from_iter(batch.iter().map(|topic| Resource::Topic(topic.name())));
            let client = self.client.inner();
            let request = ConfigRequest::Describe;
            let responses = configs::request_all(client, &resources, request, REQUEST_TIMEOUT)
                .map_err(|error| self.unreachable(error))?;
            for (topic, config) in batch.iter().zip(responses) {
                if let DescribeOutcome::Complete(found) = DescribeOutcome::of(topic, config) {
                    described.insert(TopicName::new(topic.name()), found);
                }
            }
        }
        Ok((
            all.map(|topic| topic.name().to_owned()).collect(),
            described,
        ))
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
        let all = || offsets::partitions(partitions);
        // Fetch committed offsets first, so that the end offsets cannot be lower.
        let committed = offsets::committed_in(&group, &name, all(), REQUEST_TIMEOUT)
            .map_err(|error| offsets_unavailable(&group, topic, &error))?;
        let mut waiting = 0_u64;
        for partition in all() {
            let log = offsets::log(&group, &name, partition, REQUEST_TIMEOUT)
                .map_err(|error| self.unreachable(error))?;
            let next = committed
                .get(&partition)
                .map_or(log.start, |(next, _)| log.start.max(*next));
            waiting = waiting.saturating_add(log.end.since(next));
        }
        Ok(waiting)
    }

    /// Creates a topic. `TopicAlreadyExists` counts as success, since the caller describes it
    /// again.
    pub(super) fn create(
        &self,
        topic: &str,
        new: &NewTopicSpec,
        trial: ValidateOnly,
    ) -> ChangeResponse {
        let request = CreateRequest::Topic {
            partitions: new.partitions,
            replication: new.replication,
            config: &new.config,
        };
        Ok(match self.send(topic, request, trial)? {
            Err(refusal) if refusal.code == RDKafkaErrorCode::TopicAlreadyExists => Ok(()),
            response => response,
        })
    }

    pub(super) fn grow(&self, topic: &str, to: usize, trial: ValidateOnly) -> ChangeResponse {
        Ok(
            match self.send(topic, CreateRequest::Partitions(to), trial)? {
                // It has that many already, because a worker or a command has added them meanwhile.
                Err(refusal) if refusal.code == RDKafkaErrorCode::InvalidPartitions => Ok(()),
                response => response,
            },
        )
    }

    /// Raises one setting of a topic, and leaves the others unchanged.
    pub(super) fn raise(
        &self,
        Raise {
            topic, setting, to, ..
        }: &Raise,
        trial: ValidateOnly,
    ) -> ChangeResponse {
        let value = to.to_string();
        let validate_only = trial == ValidateOnly::Yes;
        let request = ConfigRequest::Set {
            name: setting,
            value: &value,
            validate_only,
        };
        Ok(self.configs(Resource::Topic(topic), request)?.map(drop))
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

    /// Returns the session timeout of a KIP-848 group, or `None` if it is unavailable or denied.
    pub(super) fn group_session(&self, group: &str) -> Result<Option<Duration>, AdminError> {
        let Ok(config) = self.describe(Resource::Group(group))? else {
            return Ok(None);
        };
        let millis = config
            .get("consumer.session.timeout.ms")
            .and_then(|value| value.parse().ok());
        Ok(millis.map(Duration::from_millis))
    }

    fn describe(&self, resource: Resource<'_>) -> Result<ConfigResponse, AdminError> {
        self.configs(resource, ConfigRequest::Describe)
    }

    fn configs(
        &self,
        resource: Resource<'_>,
        request: ConfigRequest<'_>,
    ) -> Result<ConfigResponse, AdminError> {
        configs::request(self.client.inner(), resource, request, REQUEST_TIMEOUT)
            .map_err(|error| self.unreachable(error))
    }

    fn send(&self, topic: &str, request: CreateRequest<'_>, trial: ValidateOnly) -> ChangeResponse {
        create::request(self.client.inner(), topic, request, trial, REQUEST_TIMEOUT)
            .map_err(|error| self.unreachable(error))
    }

    fn unreachable(&self, source: KafkaError) -> AdminError {
        unreachable(&self.listener, &source)
    }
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
