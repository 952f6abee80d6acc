//! Source records whose keys may repeat, and whose values hold their number and the latency of
//! their handler call.

use std::collections::{HashMap, HashSet};
use std::f64::consts::TAU;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use rdkafka::consumer::BaseConsumer;
use rdkafka::error::KafkaError;
use rdkafka::message::{Header, Message, OwnedHeaders};
use rdkafka::producer::BaseRecord;
use redrive_testkit::load::Sender;

use crate::found::{self, Isolation};
use crate::load::{self, VERSION};
use crate::process::now;
use crate::report::{Figure, Run};
use crate::stage::{Bench, TIMEOUT, Topic};
use crate::value::Values;

/// The latency of an ordinary call.
pub(crate) const FAST: Duration = Duration::from_millis(10);

/// The spread of [`lognormal`]. The 99th percentile is then 4.7 times the mean.
pub(crate) const SIGMA: f64 = 0.8;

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
    /// decompression. Without padding, a value is a JSON array that ends with an order.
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
    /// Ordinary records that take turns among `keys` keys.
    pub(crate) fn cycling(records: u32, keys: u32) -> Self {
        (0..records)
            .map(|number| Planned::fast(number % keys))
            .collect()
    }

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
        self.produce(stage, &source, compression)?;
        Ok(source)
    }

    pub(crate) fn produce(
        &self,
        stage: &Bench,
        source: &Topic<'_>,
        compression: &str,
    ) -> Result<()> {
        let sender = Sender::new(
            found::client(&stage.bootstrap)
                .set("linger.ms", "100")
                .set("compression.type", compression),
        )?;
        sender.find(&source.name)?;
        (0..self.count()).try_for_each(|number| self.send(&sender, &source.name, number))?;
        sender.flush(TIMEOUT)?;
        Ok(())
    }

    /// Checks that the output has each record once, unchanged and in its key's order.
    pub(crate) fn check(&self, stage: &Bench, output: &Topic<'_>) -> Result<()> {
        self.flaws(stage, output, self.records.len())?.ensure_none()
    }

    /// Reads the output to its end. Fails if it has fewer than `wanted` records, or a changed one.
    pub(crate) fn flaws(&self, stage: &Bench, output: &Topic<'_>, wanted: usize) -> Result<Flaws> {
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
        let mut seen = HashSet::new();
        let mut flaws = Flaws::default();
        // The last commit marker may still be in flight at the first EOF.
        while !open.is_empty() || seen.len() < wanted {
            let polled = reader.poll(TIMEOUT / 4);
            let record = match polled
                .with_context(|| format!("the output has {} of {wanted} records", seen.len()))?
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
            let latest = latest.entry(self.record(number)?.key).or_insert(number);
            if !seen.insert(number) {
                flaws.repeated += 1;
            } else if number < *latest {
                flaws.out_of_order += 1;
            } else {
                *latest = number;
            }
        }
        let is_skipped = |(record, number): &(&Planned, u32)| {
            latest.get(&record.key) > Some(number) && !seen.contains(number)
        };
        let skipped = self.records.iter().zip(0..).filter(is_skipped);
        flaws.out_of_order += u32::try_from(skipped.count())?;
        Ok(flaws)
    }

    /// Sends the records from `first` on, and returns the numbers of the [`FAST`] ones with the
    /// milliseconds until their outputs. The time counts from the scheduled send, to avoid coordinated omission.
    pub(crate) fn latencies(
        &self,
        sender: &Sender,
        source: &str,
        reader: &BaseConsumer,
        first: u32,
        apart: Duration,
    ) -> Result<Vec<(u32, f64)>> {
        let begun = now();
        let scheduled = |number: u32| begun + apart * number.saturating_sub(first);
        let arrivals = thread::scope(|scope| {
            let sending = scope.spawn(|| {
                (first..self.count()).try_for_each(|number| {
                    thread::sleep(scheduled(number).saturating_duration_since(now()));
                    self.send(sender, source, number)
                })
            });
            let arrivals = arrivals(self, reader, |record| record.latency == FAST);
            let sent = sending.join();
            sent.map_err(|_| anyhow!("the sender panicked"))??;
            arrivals
        })?;
        let millis =
            |(number, at): (u32, Instant)| (number, (at - scheduled(number)).as_secs_f64() * 1e3);
        Ok(arrivals.into_iter().map(millis).collect())
    }

    fn key_and_value(&self, number: u32) -> Result<(Vec<u8>, Vec<u8>)> {
        let Planned { key, latency } = self.record(number)?;
        let head = format!("[{number},{},", latency.as_millis());
        let rest = match self.value_bytes.checked_sub(head.len()) {
            Some(padding) => vec![b'v'; padding],
            None => [Values::Json.of(number).as_slice(), b"]"].concat(),
        };
        Ok((load::key(key), [head.as_bytes(), &rest].concat()))
    }
}

/// Counts of the wrong records in an output.
#[derive(Clone, Copy, Default)]
pub(crate) struct Flaws {
    repeated: u32,
    /// Records that follow a later record of their key, or are missing before one.
    out_of_order: u32,
}

impl Flaws {
    pub(crate) fn ensure_none(self) -> Result<()> {
        let Self {
            repeated,
            out_of_order,
        } = self;
        ensure!(
            repeated == 0 && out_of_order == 0,
            "{repeated} outputs are repeated, and {out_of_order} are out of order"
        );
        Ok(())
    }

    pub(crate) fn figures(self) -> Run {
        Run::from([
            (Figure::RepeatedOutputs, self.repeated.into()),
            (Figure::OutputsOutOfOrder, self.out_of_order.into()),
        ])
    }
}

/// The record number and the latency in a value.
pub(crate) fn parse(value: &[u8]) -> Result<(u32, Duration)> {
    let mut words = value.split(|byte| matches!(byte, b'[' | b',')).skip(1);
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

/// The latency of a record, by the Box-Muller transform.
pub(crate) fn lognormal(mean: Duration, number: u32) -> Duration {
    let uniform = |draw: u8| {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((number, draw));
        (f64::from(u32::try_from(hash >> 32).unwrap_or_default()) + 0.5) / 2_f64.powi(32)
    };
    let normal = (-2.0 * uniform(0).ln()).sqrt() * (TAU * uniform(1)).cos();
    mean.mul_f64((SIGMA * normal - SIGMA * SIGMA / 2.0).exp())
}
