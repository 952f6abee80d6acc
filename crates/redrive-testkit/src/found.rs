//! Reads a topic to its end at either isolation level.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Headers, Message};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

/// The longest wait for the next record or the end of a partition.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A record read from a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedRecord {
    pub partition: i32,
    pub offset: i64,
    /// Milliseconds since the epoch.
    pub timestamp: Option<i64>,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    /// The headers in order. A null value differs from an empty one.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

#[allow(clippy::expect_used, reason = "a test may panic")]
impl FetchedRecord {
    /// The value of a header as text. Panics unless the header occurs exactly once.
    pub fn text(&self, name: &str) -> String {
        let mut values = self
            .headers
            .iter()
            .filter(|(found, _)| found == name)
            .map(|(_, value)| value);
        let value = values
            .next()
            .unwrap_or_else(|| panic!("no `{name}` in {self:?}"));
        assert!(values.next().is_none(), "`{name}` twice");
        String::from_utf8(value.clone().expect("a value")).expect("text")
    }

    /// The value of a header as a number. Panics unless the header occurs exactly once.
    pub fn number(&self, name: &str) -> i64 {
        self.text(name).parse().expect("a number")
    }
}

/// A consumer's `isolation.level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Isolation {
    Committed,
    /// Includes the records of open and aborted transactions.
    Uncommitted,
}

impl Isolation {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Committed => "read_committed",
            Self::Uncommitted => "read_uncommitted",
        }
    }
}

/// The configuration that all test clients share.
pub fn client(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap)
        .set("broker.address.family", "v4");
    config
}

/// Creates a consumer that reads these topics from the beginning and ignores committed offsets.
pub fn reader(bootstrap: &str, topics: &[&str], isolation: Isolation) -> Result<BaseConsumer> {
    reader_with(&reader_config(bootstrap, isolation), topics)
}

/// The configuration of a [`reader`].
pub fn reader_config(bootstrap: &str, isolation: Isolation) -> ClientConfig {
    with_reader_properties(client(bootstrap), isolation)
}

fn with_reader_properties(mut config: ClientConfig, isolation: Isolation) -> ClientConfig {
    config
        // librdkafka requires a group id. Nothing is committed to this group.
        .set("group.id", "redrive-test-reader")
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "error")
        .set("isolation.level", isolation.as_str())
        .set("enable.partition.eof", "true")
        .set("fetch.queue.backoff.ms", "5")
        .set("fetch.wait.max.ms", "50");
    config
}

/// Like [`reader`], with a changed [`reader_config`].
pub fn reader_with(config: &ClientConfig, topics: &[&str]) -> Result<BaseConsumer> {
    let reader: BaseConsumer = config.create().context("creating a consumer")?;
    let mut list = TopicPartitionList::new();
    for topic in topics {
        for partition in partitions(&reader, topic)? {
            list.add_partition_offset(topic, partition, Offset::Beginning)?;
        }
    }
    reader.assign(&list).context("assigning partitions")?;
    Ok(reader)
}

/// All records of a topic, by partition and offset.
pub fn records(bootstrap: &str, topic: &str, isolation: Isolation) -> Result<Vec<FetchedRecord>> {
    let mut reader = TopicReader::new(client(bootstrap), isolation)?;
    Ok(reader.catch_up(topic)?.cloned().collect())
}

/// Keeps the records that it has read, and fetches only later ones. It sends no request between
/// calls.
pub struct TopicReader {
    consumer: BaseConsumer,
    /// By topic and partition.
    records: BTreeMap<String, BTreeMap<i32, Vec<FetchedRecord>>>,
}

impl TopicReader {
    pub fn new(client: ClientConfig, isolation: Isolation) -> Result<Self> {
        let consumer = with_reader_properties(client, isolation)
            .set("auto.offset.reset", "earliest")
            // A partition without new records reports its end after this wait.
            .set("fetch.wait.max.ms", "5")
            .create()
            .context("creating a consumer")?;
        Ok(Self {
            consumer,
            records: BTreeMap::new(),
        })
    }

    /// Reads a topic to its end, and returns all its records by partition and offset.
    pub fn catch_up(
        &mut self,
        topic: &str,
    ) -> Result<impl Iterator<Item = &FetchedRecord> + use<'_>> {
        let known = self.records.entry(topic.to_owned()).or_default();
        // A partition that is being written reports its end more than once.
        let mut open = BTreeSet::from_iter(partitions(&self.consumer, topic)?);
        let mut list = TopicPartitionList::new();
        for partition in &open {
            let last = known.get(partition).and_then(|records| records.last());
            let next = Offset::Offset(last.map_or(0, |record| record.offset + 1));
            list.add_partition_offset(topic, *partition, next)?;
        }
        self.consumer
            .assign(&list)
            .context("assigning partitions")?;
        let mut progress = now();
        while !open.is_empty() {
            match self.consumer.poll(Duration::from_millis(100)) {
                Some(Ok(message)) => known
                    .entry(message.partition())
                    .or_default()
                    .push(found(&message)),
                Some(Err(KafkaError::PartitionEOF(partition))) => {
                    open.remove(&partition);
                }
                Some(Err(error)) => {
                    return Err(error).with_context(|| format!("reading `{topic}`"));
                }
                None => {
                    let silent = progress.elapsed();
                    ensure!(
                        silent < TIMEOUT,
                        "`{topic}` gave nothing for {silent:?}, and its end was not reached"
                    );
                    continue;
                }
            }
            progress = now();
        }
        self.consumer.unassign().context("unassigning partitions")?;
        Ok(known.values().flatten())
    }
}

/// The partitions of a topic.
pub fn partitions(consumer: &BaseConsumer, topic: &str) -> Result<Vec<i32>> {
    let metadata = consumer
        .fetch_metadata(Some(topic), TIMEOUT)
        .context("asking for metadata")?;
    let found: Vec<i32> = metadata
        .topics()
        .iter()
        .flat_map(|topic| topic.partitions())
        .map(|partition| partition.id())
        .collect();
    ensure!(!found.is_empty(), "topic `{topic}` does not exist");
    Ok(found)
}

pub fn found(message: &BorrowedMessage<'_>) -> FetchedRecord {
    let headers = message
        .headers()
        .into_iter()
        .flat_map(|headers| headers.iter());
    FetchedRecord {
        partition: message.partition(),
        offset: message.offset(),
        timestamp: message.timestamp().to_millis(),
        key: message.key().map(<[u8]>::to_vec),
        value: message.payload().map(<[u8]>::to_vec),
        headers: headers
            .map(|header| (header.key.to_owned(), header.value.map(<[u8]>::to_vec)))
            .collect(),
    }
}

#[expect(clippy::disallowed_methods, reason = "the bound of a wait")]
fn now() -> Instant {
    Instant::now()
}
