//! The Kafka baseline: a transactional consume-produce loop that writes the same records as
//! redrive, with one or several alternating producers.
//!
//! It avoids known slow paths of the client: a full queue is refilled at once, and nothing is in
//! flight at a commit.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::{BorrowedMessage, Message};
use rdkafka::producer::{BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};
use redrive_core::state::applied_key;
use redrive_testkit::load::Sender;
use serde::{Deserialize, Serialize};

use super::{EMITTED, RETRIED, TRANSACTIONS, writes};
use crate::load::Guard;
use crate::process::{now, wall_millis};
use crate::stage::{Bench, Connection, PARTITIONS, Shape, TIMEOUT, Topic};

/// The tier's delay, in milliseconds.
const DELAY: i64 = 1_000;

/// The default of `commit-interval`.
const INTERVAL: Duration = Duration::from_millis(50);

/// The default of `workers.batch`.
pub(crate) const BATCH: f64 = 5_000.0;

/// The longest poll of the source before the tier is checked. The client busy-waits on shorter
/// timeouts.
const SOURCE_POLL_TIMEOUT: Duration = Duration::from_millis(5);

/// The configuration of a loop.
#[derive(Serialize, Deserialize)]
pub(crate) struct Loop {
    connection: Connection,
    source: String,
    output: String,
    tier: String,
    state: Option<String>,
    failing: Option<String>,
    producers: u32,
    /// A transaction is committed when it has this many records.
    pub(crate) batch: f64,
    /// A transaction is also committed when a poll returns nothing and the transaction is this old.
    interval: Duration,
}

/// The open transaction.
#[derive(Default)]
struct Open<'a> {
    since: Option<Instant>,
    next: BTreeMap<(i32, &'a str), i64>,
    emitted: u32,
    retried: u32,
    text: Vec<u8>,
}

impl Loop {
    /// A loop that does the work of a topology on its topics, and commits after every poll.
    pub(crate) fn like(
        stage: &Bench,
        [source, output]: [&Topic<'_>; 2],
        shape: &Shape,
        producers: u32,
    ) -> Self {
        Self {
            connection: stage.connection.clone(),
            source: source.name.clone(),
            output: output.name.clone(),
            tier: output.tier("1s"),
            state: (shape.guard == Guard::Latest).then(|| output.state()),
            failing: shape.failing.map(str::to_owned),
            producers,
            batch: f64::MAX,
            interval: Duration::ZERO,
        }
    }

    /// Commits like redrive with its defaults.
    pub(crate) const fn with_default_batch(mut self) -> Self {
        self.batch = BATCH;
        self.interval = INTERVAL;
        self
    }

    pub(super) fn run(&self) -> Result<()> {
        let senders = (0..self.producers)
            .map(|slot| self.sender(slot))
            .collect::<Result<Vec<_>>>()?;
        let source = self.consumer()?;
        source.subscribe(&[&self.source]).context("subscribing")?;
        let tier = self
            .failing
            .as_ref()
            .map(|_| self.tier_consumer())
            .transpose()?;
        let mut head = None;
        let mut look_at = 0;
        for sender in senders.iter().cycle() {
            let mut open = Open::default();
            while f64::from(open.emitted + open.retried) < self.batch {
                if let Some(tier) = tier.as_ref().filter(|_| wall_millis() >= look_at) {
                    if let Some(copy) = head.take() {
                        self.write(sender, &mut open, &self.tier, &copy)?;
                    }
                    head = tier
                        .poll(Duration::ZERO)
                        .transpose()
                        .context("reading the tier")?;
                    let written = head.as_ref().and_then(|copy| copy.timestamp().to_millis());
                    look_at = written.map_or_else(|| wall_millis() + 1, |at| at + DELAY);
                    continue;
                }
                let wait = match open.since {
                    None if tier.is_none() => TIMEOUT,
                    Some(_) | None => SOURCE_POLL_TIMEOUT.min(self.interval),
                };
                match source.poll(wait).transpose().context("reading")? {
                    Some(record) => self.write(sender, &mut open, &self.source, &record)?,
                    None if open
                        .since
                        .is_some_and(|since| since.elapsed() >= self.interval) =>
                    {
                        break;
                    }
                    None => {}
                }
            }
            commit(sender, &source, &open)?;
        }
        Ok(())
    }

    fn write<'a>(
        &self,
        sender: &Sender,
        open: &mut Open<'a>,
        from: &'a str,
        record: &BorrowedMessage<'_>,
    ) -> Result<()> {
        if open.since.is_none() {
            sender.producer().begin_transaction().context("beginning")?;
            open.since = Some(now());
        }
        let partition = record.partition();
        let offset = record.offset();
        open.next.insert((partition, from), offset + 1);
        let key = record.key().unwrap_or_default();
        let value = record.payload().unwrap_or_default();
        let to = |topic| BaseRecord::to(topic).key(key).payload(value);
        if self
            .failing
            .as_ref()
            .is_some_and(|keys| from == self.source && key.starts_with(keys.as_bytes()))
        {
            open.retried += 1;
            let at = wall_millis();
            let headers = writes::of_copy((from, partition, offset), value, at, at + DELAY);
            return sender.send(
                to(&self.tier)
                    .partition(partition)
                    .timestamp(at)
                    .headers(headers),
            );
        }
        open.emitted += 1;
        sender.send(to(&self.output).headers(writes::of_result(record, &mut open.text)?))?;
        let Some(state) = &self.state else {
            return Ok(());
        };
        let key = applied_key(key);
        let value = writes::applied(record)?;
        sender.send(
            BaseRecord::to(state)
                .partition(partition)
                .key(&*key)
                .payload(&*value),
        )
    }

    fn sender(&self, slot: u32) -> Result<Sender> {
        let mut config = self.connection.client();
        config
            .set("linger.ms", "0")
            .set("delivery.report.only.error", "true");
        let id = format!("{}.{slot}", self.output);
        let sender = Sender::transactional(&mut config, &id)?;
        let tier = self.failing.as_ref().map(|_| &self.tier);
        std::iter::once(&self.output)
            .chain(tier)
            .chain(&self.state)
            .try_for_each(|topic| sender.find(topic))?;
        Ok(sender)
    }

    fn consumer(&self) -> Result<BaseConsumer> {
        self.connection
            .client()
            .set("group.id", &self.output)
            .set("enable.auto.commit", "false")
            .set("enable.auto.offset.store", "false")
            .set("auto.offset.reset", "earliest")
            .set("fetch.queue.backoff.ms", "5")
            .set("fetch.wait.max.ms", "100")
            .set("queued.min.messages", "20000")
            .create()
            .context("creating a consumer")
    }

    fn tier_consumer(&self) -> Result<BaseConsumer> {
        let consumer = self.consumer()?;
        let mut all = TopicPartitionList::new();
        all.add_partition_range(&self.tier, 0, PARTITIONS - 1);
        all.set_all_offsets(Offset::Offset(0))?;
        consumer.assign(&all).context("assigning the tier")?;
        Ok(consumer)
    }
}

fn commit(sender: &Sender, source: &BaseConsumer, open: &Open<'_>) -> Result<()> {
    let mut offsets = TopicPartitionList::new();
    for ((partition, topic), next) in &open.next {
        offsets.add_partition_offset(topic, *partition, Offset::Offset(*next))?;
    }
    let group = source.group_metadata().context("the group is not joined")?;
    sender.wait();
    sender
        .producer()
        .send_offsets_to_transaction(&offsets, &group, TIMEOUT)
        .context("sending offsets")?;
    sender.commit()?;
    for (count, more) in [
        (&TRANSACTIONS, 1),
        (&RETRIED, open.retried),
        (&EMITTED, open.emitted),
    ] {
        count.fetch_add(more, Ordering::Relaxed);
    }
    Ok(())
}
