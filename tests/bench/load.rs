//! The source records: unique 16-byte keys and 200-byte values.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rdkafka::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};

use crate::found;
use crate::registry::{counted, framed, long};
use crate::stage::TIMEOUT;

/// The header with the version.
pub(crate) const VERSION: &str = "rev";

// Key prefixes that match all, a tenth and a thousandth of the records.
pub(crate) const ALL: &str = "";
pub(crate) const TENTH: &str = "0";
pub(crate) const THOUSANDTH: &str = "000";

pub(crate) const VALUE: &[u8] = &[b'v'; 200];

/// The schema of [`avro`], under id 1.
pub(crate) const SCHEMA: &str = r#"{"type":"record","name":"Order","fields":[
    {"name":"items","type":{"type":"array","items":{"type":"record","name":"Item","fields":[
        {"name":"sku","type":"string"},{"name":"count","type":"int"},{"name":"price","type":"double"}]}}},
    {"name":"note","type":["null","string"]},
    {"name":"buyer","type":{"type":"record","name":"Buyer","fields":[{"name":"id","type":"string"}]}},
    {"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}}]}"#;

/// The Avro value for a key. It also has 200 bytes, and the key and version are its last fields.
pub(crate) fn avro(key: &[u8]) -> Vec<u8> {
    let items = [
        counted("A-12345678"),
        long(3),
        12.5_f64.to_le_bytes().to_vec(),
    ]
    .concat()
    .repeat(5);
    framed(
        1,
        &[
            long(5),
            items,
            long(0),
            long(1),
            counted([b'n'; 67]),
            counted(key),
            long(1_700_000_000_000),
        ]
        .concat(),
    )
}

/// The digits of a record's number in reverse order.
pub(crate) fn key(number: u32) -> Vec<u8> {
    format!("{number:016}").bytes().rev().collect()
}

/// The number in a key.
pub(crate) fn number(key: &[u8]) -> Option<usize> {
    let digit = |sum: usize, digit: &u8| {
        sum.checked_mul(10)?
            .checked_add(digit.checked_sub(b'0')?.into())
    };
    key.iter().rev().try_fold(0, digit)
}

/// How many of the first `records` keys start with `prefix`.
pub(crate) fn beginning_with(prefix: &str, records: u32) -> u32 {
    prefix
        .bytes()
        .fold(records, |records, _| records.div_ceil(10))
}

/// Whether the records have a version that a guard checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Guard {
    Latest,
    /// The key and version come from the Avro value. The records also have the header.
    InAvro,
    Without,
}

/// Produces records in a transaction that stays open. They become visible at [`Sender::commit`].
pub(crate) fn prepare(bootstrap: &str, topic: &str, records: u32, guard: Guard) -> Result<Sender> {
    let sender = Sender::transactional(found::client(bootstrap).set("linger.ms", "100"), topic)?;
    sender.0.begin_transaction().context("beginning")?;
    for key in (0..records).map(key) {
        let version = || {
            OwnedHeaders::new().insert(Header {
                key: VERSION,
                value: Some("7"),
            })
        };
        let headers = (guard != Guard::Without).then(version);
        let avro = (guard == Guard::InAvro).then(|| avro(&key));
        sender.send(BaseRecord {
            headers,
            ..BaseRecord::to(topic)
                .key(key.as_slice())
                .payload(avro.as_deref().unwrap_or(VALUE))
        })?;
    }
    sender.wait();
    Ok(sender)
}

/// A producer with the same partitioner as redrive.
pub(crate) struct Sender(pub(crate) ThreadedProducer<DefaultProducerContext>);

impl Sender {
    pub(crate) fn new(config: &mut ClientConfig) -> Result<Self> {
        config
            .set("enable.idempotence", "true")
            .set("partitioner", "murmur2_random");
        config.create().context("creating a producer").map(Self)
    }

    pub(crate) fn transactional(config: &mut ClientConfig, id: &str) -> Result<Self> {
        let sender = Self::new(config.set("transactional.id", id))?;
        sender
            .0
            .init_transactions(TIMEOUT)
            .context("initialising")?;
        Ok(sender)
    }

    /// Fetches the topic's metadata now. Otherwise the first record may wait up to a second for it.
    pub(crate) fn find(&self, topic: &str) -> Result<()> {
        self.0
            .client()
            .fetch_metadata(Some(topic), TIMEOUT)
            .map(drop)
            .context("asking for metadata")
    }

    pub(crate) fn send(&self, mut record: BaseRecord<'_, [u8], [u8]>) -> Result<()> {
        while let Err((error, refused)) = self.0.send(record) {
            ensure!(
                error == KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull),
                "sending: {error}"
            );
            self.wait();
            record = refused;
        }
        Ok(())
    }

    /// Waits until nothing is in flight. The client's own flush polls only every 100 ms.
    pub(crate) fn wait(&self) {
        while self.0.in_flight_count() > 0 {
            thread::sleep(Duration::from_micros(200));
        }
    }

    pub(crate) fn commit(&self) -> Result<()> {
        self.0.commit_transaction(TIMEOUT).context("committing")
    }
}
