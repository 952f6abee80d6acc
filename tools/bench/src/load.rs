//! The source records: unique 16-byte keys and [generated values](crate::value).

use anyhow::{Context, Result};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, Producer};
use redrive_testkit::load::Sender;
use redrive_testkit::random::Random;

use crate::found;
use crate::stage::Bench;
use redrive_registry_testkit::{counted, framed, long};

/// The header with the version.
pub(crate) const VERSION: &str = "rev";

// Key prefixes that match all, a tenth and a thousandth of the records.
pub(crate) const ALL: &str = "";
pub(crate) const TENTH: &str = "0";
pub(crate) const THOUSANDTH: &str = "000";

/// The schema of [`avro`], under id 1.
pub(crate) const SCHEMA: &str = r#"{"type":"record","name":"Order","fields":[
    {"name":"items","type":{"type":"array","items":{"type":"record","name":"Item","fields":[
        {"name":"sku","type":"string"},{"name":"count","type":"int"},{"name":"price","type":"double"}]}}},
    {"name":"note","type":["null","string"]},
    {"name":"buyer","type":{"type":"record","name":"Buyer","fields":[{"name":"id","type":"string"}]}},
    {"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}}]}"#;

/// The Avro value of a record. It has about 200 bytes, and the key and version are its last fields.
pub(crate) fn avro(number: u32) -> Vec<u8> {
    let mut random = Random::new(number.into());
    let items = [1, 2, 3, 4, 5]
        .map(|count| {
            let sku = format!("A-{:08}", random.below(100_000_000));
            let price: f64 = *random.pick(&[0.99, 4.5, 12.5, 19.99, 149.0]);
            [counted(sku), long(count), price.to_le_bytes().to_vec()].concat()
        })
        .concat();
    let note = format!(
        "Leave the parcel at the front desk. The reference: {:016x}",
        random.next()
    );
    framed(
        1,
        &[
            long(5),
            items,
            long(0),
            long(1),
            counted(note),
            counted(key(number)),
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

/// A pipeline's order, and whether the records have a version that a guard checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Guard {
    Latest,
    /// The key and version come from the Avro value. The records also have the header.
    InAvro,
    /// The source offset is the version, so the records have no header.
    Offset,
    /// The default order.
    Without,
    /// `order = "none"`.
    Unordered,
}

/// Produces records in a transaction that stays open. They become visible at [`Sender::commit`].
pub(crate) fn prepare(stage: &Bench, topic: &str, records: u32, guard: Guard) -> Result<Sender> {
    let sender = Sender::transactional(
        found::client(&stage.bootstrap)
            .set("linger.ms", "100")
            // Ten million records can take more than the default of a minute.
            .set("transaction.timeout.ms", "600000"),
        topic,
    )?;
    sender.producer().begin_transaction().context("beginning")?;
    for number in 0..records {
        let version = || {
            OwnedHeaders::new().insert(Header {
                key: VERSION,
                value: Some("7"),
            })
        };
        let headers = matches!(guard, Guard::Latest | Guard::InAvro).then(version);
        let value = if guard == Guard::InAvro {
            avro(number)
        } else {
            stage.values.of(number)
        };
        sender.send(BaseRecord {
            headers,
            ..BaseRecord::to(topic)
                .key(key(number).as_slice())
                .payload(value.as_slice())
        })?;
    }
    sender.wait();
    Ok(sender)
}
