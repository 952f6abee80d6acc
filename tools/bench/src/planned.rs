//! Source records whose keys may repeat, and whose values hold their number and the latency of
//! their handler call.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rdkafka::consumer::BaseConsumer;
use rdkafka::error::KafkaError;
use rdkafka::message::{Header, Message, OwnedHeaders};
use rdkafka::producer::BaseRecord;
use redrive_testkit::load::Sender;

use crate::found::{self, Isolation};
use crate::load::{self, VERSION};
use crate::process::now;
use crate::stage::{Bench, TIMEOUT, Topic};
use crate::value::Values;

/// The latency of an ordinary call.
pub(crate) const FAST: Duration = Duration::from_millis(10);

/// One record. Its number is its index in [`Plan::records`].
#[derive(Clone, Copy)]
pub(crate) struct Planned {
    pub(crate) key: u32,
    pub(crate) latency: Duration,
}

impl Planned {
    pub(crate) const fn fast(key: u32) -> Self {
        Self { key, latency: FAST }
    }
}

/// The records of a source, in the order in which they are produced.
pub(crate) struct Plan {
    pub(crate) records: Vec<Planned>,
    /// Pads values to this size with one repeated byte, the worst case for memory after
    /// decompression. Without padding, a value ends with an order in JSON.
    pub(crate) value_bytes: usize,
    /// The partition of all records. `None` partitions by key.
    pub(crate) partition: Option<i32>,
    /// Whether each record has its number in the version header.
    pub(crate) has_versions: bool,
}

impl FromIterator<Planned> for Plan {
    fn from_iter<I: IntoIterator<Item = Planned>>(records: I) -> Self {
        Self {
            records: records.into_iter().collect(),
            value_bytes: 0,
            partition: None,
            has_versions: false,
        }
    }
}

impl Plan {
    pub(crate) fn count(&self) -> u32 {
        u32::try_from(self.records.len()).unwrap_or(u32::MAX)
    }

    pub(crate) fn record(&self, number: u32) -> Result<Planned> {
        let record = self.records.get(usize::try_from(number)?);
        record
            .copied()
            .with_context(|| format!("record {number} was never produced"))
    }

    pub(crate) fn send(&self, sender: &Sender, source: &str, number: u32) -> Result<()> {
        let (key, value) = self.key_and_value(number)?;
        let headers = self.has_versions.then(|| {
            OwnedHeaders::new().insert(Header {
                key: VERSION,
                value: Some(&number.to_string()),
            })
        });
        sender.send(BaseRecord {
            headers,
            partition: self.partition,
            ..BaseRecord::to(source)
                .key(key.as_slice())
                .payload(value.as_slice())
        })
    }

    /// Creates a source with all records. `compression` is the producer's `compression.type`.
    pub(crate) fn source<'a>(
        &self,
        stage: &'a Bench,
        partitions: i32,
        compression: &str,
    ) -> Result<Topic<'a>> {
        let source = stage.topic(partitions)?;
        let sender = Sender::new(
            found::client(&stage.bootstrap)
                .set("linger.ms", "100")
                .set("compression.type", compression),
        )?;
        sender.find(&source.name)?;
        (0..self.count()).try_for_each(|number| self.send(&sender, &source.name, number))?;
        sender.flush(TIMEOUT)?;
        Ok(source)
    }

    /// Checks that the output has each record once, unchanged and in its key's order.
    pub(crate) fn check(&self, stage: &Bench, output: &Topic<'_>) -> Result<()> {
        let mut config = found::reader_config(&stage.bootstrap, Isolation::Committed);
        // The client decompresses a whole fetch at once, and padded values compress very well.
        config.set(
            "max.partition.fetch.bytes",
            if self.value_bytes > 0 {
                "4096"
            } else {
                "1048576"
            },
        );
        let reader = found::reader_with(&config, &[&output.name])?;
        let mut open = found::partitions(&reader, &output.name)?;
        let mut latest = HashMap::new();
        let mut count = 0;
        let wanted = self.count();
        // The last commit marker may still be in flight at the first EOF.
        while !open.is_empty() || count < wanted {
            let polled = reader.poll(TIMEOUT / 4);
            let record = match polled
                .with_context(|| format!("the output has {count} of {wanted} records"))?
            {
                Err(KafkaError::PartitionEOF(ended)) => {
                    open.retain(|partition| *partition != ended);
                    continue;
                }
                record => record.context("reading the output")?,
            };
            let (number, _) = parse(record.payload().unwrap_or_default())?;
            let (key, value) = self.key_and_value(number)?;
            ensure!(
                record.key() == Some(&key) && record.payload() == Some(&value),
                "record {number} has a changed key or value"
            );
            ensure!(
                latest.insert(key, number) < Some(number),
                "record {number} is a duplicate or out of order"
            );
            count += 1;
        }
        Ok(())
    }

    fn key_and_value(&self, number: u32) -> Result<(Vec<u8>, Vec<u8>)> {
        let Planned { key, latency } = self.record(number)?;
        let head = format!("{number} {} ", latency.as_millis());
        let rest = match self.value_bytes.checked_sub(head.len()) {
            Some(padding) => vec![b'v'; padding],
            None => Values::Json.of(number),
        };
        Ok((load::key(key), [head.as_bytes(), &rest].concat()))
    }
}

/// The record number and the latency in a value.
pub(crate) fn parse(value: &[u8]) -> Result<(u32, Duration)> {
    let mut words = value.split(|byte| *byte == b' ');
    let mut next = || str::from_utf8(words.next()?).ok()?.parse::<u32>().ok();
    let (number, millis) = next()
        .zip(next())
        .context("a value does not start with two numbers")?;
    Ok((number, Duration::from_millis(millis.into())))
}

/// Reads the output until all `wanted` records have arrived. Returns their numbers and arrival
/// times.
pub(crate) fn arrivals(
    plan: &Plan,
    reader: &BaseConsumer,
    wanted: impl Fn(Planned) -> bool,
) -> Result<Vec<(u32, Instant)>> {
    let count = plan
        .records
        .iter()
        .filter(|record| wanted(**record))
        .count();
    let mut arrivals = Vec::with_capacity(count);
    while arrivals.len() < count {
        let record = match reader
            .poll(TIMEOUT)
            .context("timed out waiting for output")?
        {
            Err(KafkaError::PartitionEOF(_)) => continue,
            record => record.context("reading the output")?,
        };
        let (number, _) = parse(record.payload().unwrap_or_default())?;
        if wanted(plan.record(number)?) {
            arrivals.push((number, now()));
        }
    }
    Ok(arrivals)
}
