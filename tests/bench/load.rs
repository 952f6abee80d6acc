//! The records that are read: keys of 16 bytes, no two alike, and values of 200.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rdkafka::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};

use crate::found;
use crate::stage::PATIENCE;

/// The header with the version.
pub(crate) const VERSION: &str = "rev";

// What so many of the keys begin with.
pub(crate) const ALL: &str = "";
pub(crate) const TENTH: &str = "0";
pub(crate) const THOUSANDTH: &str = "000";

pub(crate) const VALUE: &[u8] = &[b'v'; 200];

/// The digits of a record's number, the last one first.
pub(crate) fn key(number: u32) -> Vec<u8> {
    format!("{number:016}").bytes().rev().collect()
}

/// The number in a key.
pub(crate) fn number(key: &[u8]) -> Option<usize> {
    let digit = |sum: usize, digit: &u8| sum.checked_mul(10)?.checked_add(digit.checked_sub(b'0')?.into());
    key.iter().rev().try_fold(0, digit)
}

/// How many of so many records have a key that begins like this.
pub(crate) fn beginning_with(prefix: &str, records: u32) -> u32 {
    prefix.bytes().fold(records, |records, _| records.div_ceil(10))
}

/// Whether records have a version, and a guard goes by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Guard {
    Latest,
    Without,
}

/// Writes so many records in a transaction that is left open: nobody reads one before [`Sender::commit`].
pub(crate) fn prepare(bootstrap: &str, topic: &str, records: u32, guard: Guard) -> Result<Sender> {
    let sender = Sender::transactional(found::client(bootstrap).set("linger.ms", "100"), topic)?;
    sender.0.begin_transaction().context("beginning")?;
    for key in (0..records).map(key) {
        let version = || OwnedHeaders::new().insert(Header { key: VERSION, value: Some("7") });
        let headers = (guard == Guard::Latest).then(version);
        sender.send(BaseRecord { headers, ..BaseRecord::to(topic).key(key.as_slice()).payload(VALUE) })?;
    }
    sender.wait();
    Ok(sender)
}

/// A producer that places keys as redrive does.
pub(crate) struct Sender(pub(crate) ThreadedProducer<DefaultProducerContext>);

impl Sender {
    pub(crate) fn new(config: &mut ClientConfig) -> Result<Self> {
        config.set("enable.idempotence", "true").set("partitioner", "murmur2_random");
        config.create().context("creating a producer").map(Self)
    }

    pub(crate) fn transactional(config: &mut ClientConfig, id: &str) -> Result<Self> {
        let sender = Self::new(config.set("transactional.id", id))?;
        sender.0.init_transactions(PATIENCE).context("initialising")?;
        Ok(sender)
    }

    /// Has it find a topic now, and not up to a second behind its first record.
    pub(crate) fn find(&self, topic: &str) -> Result<()> {
        self.0.client().fetch_metadata(Some(topic), PATIENCE).map(drop).context("asking for metadata")
    }

    pub(crate) fn send(&self, mut record: BaseRecord<'_, [u8], [u8]>) -> Result<()> {
        while let Err((error, refused)) = self.0.send(record) {
            ensure!(error == KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), "sending: {error}");
            self.wait();
            record = refused;
        }
        Ok(())
    }

    /// Until nothing is in flight. The client's own flush looks only every 100 ms.
    pub(crate) fn wait(&self) {
        while self.0.in_flight_count() > 0 {
            thread::sleep(Duration::from_micros(200));
        }
    }

    pub(crate) fn commit(&self) -> Result<()> {
        self.0.commit_transaction(PATIENCE).context("committing")
    }
}
