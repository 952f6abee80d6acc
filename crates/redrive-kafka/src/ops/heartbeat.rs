//! The topic by which workers tell whoever looks how they are. No transaction writes it, and no record waits for it.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext};
use rdkafka::{ClientContext, Message, Offset, TopicPartitionList};

use crate::admin::Refusals;
use crate::admin::offsets::{WITHIN, polls};
use crate::client::config;
use crate::client::config::SettingsError;
use crate::client::rebootstrap::Moored;
use redrive_core::position::TopicName;
use redrive_core::time::Timestamp;
use redrive_topology::model::Topology;

/// The skew is that of the quickest of so many bulletins: the way to the broker looks like a clock that is behind.
const SKEWS: usize = 10;

/// The last bulletin of a process is waited for so long. Without it others see its end ten seconds later.
const FAREWELL: Duration = Duration::from_millis(500);

/// Writes the bulletins of a process.
pub struct Publisher {
    topic: TopicName,
    producer: Moored<BaseProducer<Receipts>>,
}

impl Publisher {
    pub fn open(topology: &Topology) -> Result<Self, SettingsError> {
        let config = config::bulletin_producer(&topology.kafka, &topology.app);
        let producer = config::create(&config, Receipts::default(), &topology.kafka)?;
        Ok(Self {
            topic: topology.bulletins.name.clone(),
            producer,
        })
    }

    /// Queues one, or the end of a worker, and never waits. Tells what became of the last ones: how many milliseconds our
    /// clock is ahead of the broker's, or why they were not written.
    pub fn publish(
        &self,
        key: &str,
        value: Option<&[u8]>,
        now: Timestamp,
    ) -> Result<Option<i64>, String> {
        polls().for_each(|()| self.producer.poll(Duration::ZERO));
        let record = BaseRecord::<str, [u8], _>::with_opaque_to(self.topic.as_str(), Box::new(now))
            .partition(0)
            .key(key);
        let refused = self
            .producer
            .send(BaseRecord {
                payload: value,
                ..record
            })
            .err();
        let told = self.producer.context().told();
        match refused
            .as_ref()
            .map(|(error, _)| error)
            .or(told.failure.as_ref())
        {
            Some(error) => Err(format!("topic `{}`: {error}", self.topic)),
            None => Ok(told.skews.iter().max().copied()),
        }
    }
}

impl fmt::Debug for Publisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Publisher")
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        let _ = self.producer.flush(FAREWELL);
    }
}

#[derive(Default)]
struct Receipts(Mutex<Told>);

#[derive(Default)]
struct Told {
    skews: VecDeque<i64>,
    failure: Option<KafkaError>,
}

impl Receipts {
    fn told(&self) -> MutexGuard<'_, Told> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The workers' own clients tell of the brokers.
impl ClientContext for Receipts {
    fn log(&self, _: RDKafkaLogLevel, _: &str, _: &str) {}

    fn error(&self, _: KafkaError, _: &str) {}
}

impl ProducerContext for Receipts {
    /// When it was sent.
    type DeliveryOpaque = Box<Timestamp>;

    fn delivery(&self, result: &DeliveryResult<'_>, sent: Box<Timestamp>) {
        let mut told = self.told();
        told.failure = result.as_ref().err().map(|(error, _)| error.clone());
        if let Ok(rdkafka::Timestamp::LogAppendTime(appended)) =
            result.as_ref().map(Message::timestamp)
        {
            told.skews
                .push_front(sent.as_millis().saturating_sub(appended));
            told.skews.truncate(SKEWS);
        }
    }
}

/// Reads the bulletins that are written from now on, so that no clock decides which are fresh.
pub struct Subscriber {
    topic: TopicName,
    consumer: Moored<BaseConsumer<Refusals>>,
    /// Behind what was read; `None` until it has begun.
    next: Option<i64>,
    /// Whether the topic ended elsewhere at the last [`Self::begin`], and nothing has come since.
    is_behind: bool,
    /// Whether nothing has come since the last [`Self::begin`].
    is_silent: bool,
    /// Why the partition did not answer then.
    unanswered: Option<KafkaError>,
    trouble: Option<KafkaError>,
}

impl Subscriber {
    pub fn open(topology: &Topology) -> Result<Self, SettingsError> {
        let group = topology
            .pipelines
            .first()
            .map_or(&topology.app, |pipeline| &pipeline.group);
        let config = config::bulletin_consumer(&topology.kafka, group);
        let consumer = config::create(&config, Refusals::default(), &topology.kafka)?;
        Ok(Self {
            topic: topology.bulletins.name.clone(),
            consumer,
            next: None,
            is_behind: false,
            is_silent: false,
            unanswered: None,
            trouble: None,
        })
    }

    /// Begins to read, or makes sure that a silence is that of the workers. Blocks for some seconds where it cannot.
    pub fn begin(&mut self) {
        if self.next.is_none() || self.is_silent {
            self.unanswered = self.catch_up().err();
        }
        self.is_silent = true;
    }

    /// Begins at the end; anew where the topic has gone on and nothing has come.
    fn catch_up(&mut self) -> KafkaResult<()> {
        let topic = self.topic.as_str();
        let (_, end) = self.consumer.fetch_watermarks(topic, 0, WITHIN)?;
        let was_behind = std::mem::replace(
            &mut self.is_behind,
            self.next.is_some_and(|next| next != end),
        );
        if self.next.is_some() && !was_behind {
            return Ok(());
        }
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(topic, 0, Offset::Offset(end))?;
        self.consumer.assign(&list)?;
        (self.next, self.is_behind) = (Some(end), false);
        // By itself the client may look for the leader only a second later.
        self.consumer.fetch_metadata(Some(topic), WITHIN).map(drop)
    }

    /// Hands over key and value of what has come, without waiting.
    pub fn read(&mut self, mut each: impl FnMut(&[u8], Option<&[u8]>)) {
        use RDKafkaErrorCode::{
            TopicAuthorizationFailed, UnknownPartition, UnknownTopicOrPartition,
        };
        for polled in
            polls().flat_map(|()| std::iter::from_fn(|| self.consumer.poll(Duration::ZERO)))
        {
            match polled {
                Ok(record) => {
                    (self.trouble, self.unanswered, self.is_silent) = (None, None, false);
                    (self.next, self.is_behind) = (Some(record.offset().saturating_add(1)), false);
                    each(record.key().unwrap_or_default(), record.payload());
                }
                Err(
                    error @ KafkaError::MessageConsumption(
                        TopicAuthorizationFailed | UnknownPartition | UnknownTopicOrPartition,
                    ),
                ) => self.trouble = Some(error),
                // The client tries again by itself.
                Err(_) => {}
            }
        }
    }

    /// Why silence says nothing of the workers.
    pub fn trouble(&self) -> Option<String> {
        self.trouble
            .as_ref()
            .or(self.unanswered.as_ref())
            .map(|error| format!("topic `{}` cannot be read: {error}", self.topic))
    }
}
