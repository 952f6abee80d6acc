//! Administers, writes and reads the topics of a test broker.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use rdkafka::admin::{
    AdminClient, AdminOptions, AlterConfig, NewPartitions, NewTopic, ResourceSpecifier,
    TopicReplication,
};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::BaseConsumer;
use rdkafka::message::OwnedHeaders;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};

use super::{BROKER_TIMEOUT, Kafka};
use crate::ends;
use crate::found::{self, FetchedRecord, Isolation, TopicReader};
use crate::wait::eventually;

/// Key and value of a record to write.
pub type KeyValue<'a> = (Option<&'a [u8]>, Option<&'a [u8]>);

/// The clients that stay open between calls, because tests poll with them.
#[derive(Default)]
pub(super) struct Clients {
    admin: Option<Arc<AdminClient<DefaultClientContext>>>,
    groups: BTreeMap<String, Arc<BaseConsumer>>,
    readers: BTreeMap<Isolation, TopicReader>,
}

impl fmt::Debug for Clients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clients").finish_non_exhaustive()
    }
}

impl Kafka {
    /// Creates a topic with a unique name that starts with `prefix`.
    pub fn topic(&self, prefix: &str, partitions: i32) -> String {
        let name = self.name(prefix);
        self.create(&name, partitions, &[]);
        name
    }

    /// Creates a topic.
    pub fn create(&self, name: &str, partitions: i32, config: &[(&str, &str)]) {
        let mut topic = NewTopic::new(name, partitions, TopicReplication::Fixed(1));
        topic.config.extend(config);
        let created =
            block_on(self.admin().create_topics([&topic], &options())).expect("create the topic");
        assert!(
            created.iter().all(Result::is_ok),
            "create {name}: {created:?}"
        );
        self.await_topic(name, partitions);
    }

    /// Waits until the broker's metadata shows a created or deleted topic. It lags behind the
    /// controller.
    fn await_topic(&self, name: &str, partitions: i32) {
        for _ in 0..BROKER_TIMEOUT.as_millis() / 10 {
            if self.has_topic(name, partitions) {
                return;
            }
            thread::sleep(Duration::from_millis(10));
        }
        panic!("{name} does not have {partitions} partitions within {BROKER_TIMEOUT:?}");
    }

    pub fn has_topic(&self, topic: &str, partitions: i32) -> bool {
        let admin = self.admin();
        let metadata = admin
            .inner()
            .fetch_metadata(Some(topic), BROKER_TIMEOUT)
            .expect("ask for metadata");
        let led = metadata
            .topics()
            .iter()
            .flat_map(|topic| topic.partitions())
            .filter(|p| p.leader() >= 0);
        i32::try_from(led.count()) == Ok(partitions)
    }

    /// Deletes a topic.
    pub fn delete(&self, name: &str) {
        let deleted =
            block_on(self.admin().delete_topics(&[name], &options())).expect("delete the topic");
        assert!(
            deleted.iter().all(Result::is_ok),
            "delete {name}: {deleted:?}"
        );
        self.await_topic(name, 0);
        self.close_clients();
    }

    /// Produces records without a transaction, to `partition` or else partitioned by key.
    pub fn produce(&self, topic: &str, partition: Option<i32>, records: &[KeyValue<'_>]) {
        let plain = records
            .iter()
            .map(|(key, value)| (*key, *value, OwnedHeaders::new()));
        self.produce_with_headers(topic, partition, plain);
    }

    /// As [`Self::produce`], with headers.
    pub fn produce_with_headers<'a>(
        &self,
        topic: &str,
        partition: Option<i32>,
        records: impl IntoIterator<Item = (Option<&'a [u8]>, Option<&'a [u8]>, OwnedHeaders)>,
    ) {
        let producer: BaseProducer = self
            .config()
            .set("partitioner", "murmur2_random")
            .set("linger.ms", "5")
            .set("message.max.bytes", "100000000")
            .create()
            .expect("make a producer");
        for (key, payload, headers) in records {
            let mut record = BaseRecord::<[u8], [u8]> {
                topic,
                partition,
                payload,
                key,
                timestamp: None,
                headers: Some(headers),
                delivery_opaque: (),
            };
            while let Err((error, back)) = producer.send(record) {
                assert_eq!(
                    error.rdkafka_error_code(),
                    Some(rdkafka::types::RDKafkaErrorCode::QueueFull),
                    "produce to {topic}"
                );
                producer.poll(Duration::from_millis(10));
                record = back;
            }
        }
        producer.flush(BROKER_TIMEOUT).expect("flush");
    }

    /// Deletes the matching topics, without waiting for the broker.
    pub(super) fn delete_all(&self, matches: impl Fn(&str) -> bool) {
        let admin = self.admin();
        let metadata = admin.inner().fetch_metadata(None, BROKER_TIMEOUT);
        let metadata = metadata.expect("list the topics");
        let names = metadata.topics().iter().map(|topic| topic.name());
        let names: Vec<_> = names.filter(|name| matches(name)).collect();
        if !names.is_empty() {
            // A topic stays if its test has denied access to it.
            block_on(admin.delete_topics(&names, &options())).expect("delete the topics");
        }
    }

    /// Deletes a partition's records before `offset`, as retention does.
    pub fn delete_before(&self, topic: &str, partition: i32, offset: i64) {
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(topic, partition, Offset::Offset(offset))
            .expect("a valid offset");
        block_on(self.admin().delete_records(&list, &options())).expect("delete records");
        self.clients().readers.clear();
    }

    /// Deletes a consumer group and its offsets. Returns false while it has members.
    pub fn delete_group(&self, group: &str) -> bool {
        let deleted = block_on(self.admin().delete_groups(&[group], &options()));
        deleted.expect("delete the group").iter().all(Result::is_ok)
    }

    /// Raises a topic's number of partitions.
    pub fn grow(&self, topic: &str, partitions: usize) {
        let grown = NewPartitions::new(topic, partitions);
        let results = block_on(self.admin().create_partitions([&grown], &options()));
        let results = results.expect("add partitions");
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        self.await_topic(topic, partitions.try_into().expect("few partitions"));
    }

    /// Sets one setting of a topic, and resets the others.
    pub fn alter(&self, topic: &str, name: &str, value: &str) {
        let admin = self.admin();
        let resource = ResourceSpecifier::Topic(topic);
        let config = AlterConfig::new(resource).set(name, value);
        let altered = block_on(admin.alter_configs([&config], &options())).expect("alter");
        assert!(altered.iter().all(Result::is_ok), "{altered:?}");
        eventually("the broker has the new setting", || {
            let found = block_on(admin.describe_configs([&resource], &options()));
            let mut found = found.expect("describe the topic").into_iter().flatten();
            found.any(|config| {
                config.get(name).and_then(|entry| entry.value.as_deref()) == Some(value)
            })
        });
    }

    /// The committed records of a topic up to its last stable offset, sorted by partition and
    /// offset. Only new records are fetched, so records that compaction has removed since an earlier
    /// call are still included.
    pub fn read(&self, topic: &str) -> Vec<FetchedRecord> {
        self.catch_up(topic, Isolation::Committed, |all| all.cloned().collect())
    }

    /// The number of records that [`Self::read`] returns.
    pub fn count(&self, topic: &str) -> usize {
        self.catch_up(topic, Isolation::Committed, |all| all.count())
    }

    /// Like [`Self::read`], but fetches all records again.
    pub fn read_from_start(&self, topic: &str) -> Vec<FetchedRecord> {
        found::records(&self.bootstrap, topic, Isolation::Committed)
            .unwrap_or_else(|error| panic!("{error:#}"))
    }

    /// Like [`Self::read`], once the topic has no open transaction. The coordinator acknowledges a
    /// commit before it writes the markers, so a read right after a commit can miss its records.
    pub fn read_stable(&self, topic: &str) -> Vec<FetchedRecord> {
        eventually(&format!("`{topic}` has no open transaction"), || {
            ends::is_stable(&self.bootstrap, topic).expect("fetch the end offsets")
        });
        self.read(topic)
    }

    /// Like [`Self::read`], but includes the records of open and aborted transactions.
    pub fn read_uncommitted(&self, topic: &str) -> Vec<FetchedRecord> {
        self.catch_up(topic, Isolation::Uncommitted, |all| all.cloned().collect())
    }

    fn catch_up<T>(
        &self,
        topic: &str,
        isolation: Isolation,
        take: impl FnOnce(&mut dyn Iterator<Item = &FetchedRecord>) -> T,
    ) -> T {
        let mut clients = self.clients();
        let open = || TopicReader::new(self.config(), isolation).expect("create a reader");
        let reader = clients.readers.entry(isolation).or_insert_with(open);
        let records = reader.catch_up(topic);
        take(&mut records.unwrap_or_else(|error| panic!("{error:#}")))
    }

    /// A consumer with this group id that never joins the group.
    pub fn group_client(&self, group: &str) -> Arc<BaseConsumer> {
        let open = || {
            let mut config = self.config();
            config.set("group.id", group);
            Arc::new(config.create().expect("create a consumer"))
        };
        let mut clients = self.clients();
        Arc::clone(clients.groups.entry(group.to_owned()).or_insert_with(open))
    }

    /// A client configuration for this broker.
    pub fn config(&self) -> ClientConfig {
        let mut config = found::client(&self.bootstrap);
        for (name, value) in &self.login {
            config.set(*name, *value);
        }
        config
    }

    /// Discards what the clients know of connections, topics and records.
    pub(super) fn close_clients(&self) {
        *self.clients() = Clients::default();
    }

    fn admin(&self) -> Arc<AdminClient<DefaultClientContext>> {
        let open = || Arc::new(self.config().create().expect("create an admin client"));
        Arc::clone(self.clients().admin.get_or_insert_with(open))
    }

    fn clients(&self) -> MutexGuard<'_, Clients> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn options() -> AdminOptions {
    AdminOptions::new()
        .operation_timeout(Some(BROKER_TIMEOUT))
        .request_timeout(Some(BROKER_TIMEOUT))
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("a runtime")
        .block_on(future)
}
