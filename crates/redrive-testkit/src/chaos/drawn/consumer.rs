//! A team's own consumer, whose failures are retried by a second pipeline in the same processes.
//!
//! The ledger follows neither returns nor replays, so this pipeline is audited by what its consumer
//! receives. Each order succeeds at a known return, and some need a replay for that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::{BorrowedHeaders, OwnedHeaders};
use rdkafka::producer::BaseRecord;
use tokio::time::Instant;

use super::journal::number_in;
use crate::chaos::books::AuditResult;
use crate::chaos::stage::RoundPipeline;
use crate::found::{self, Isolation};
use crate::load::Sender;

/// The delay of the only tier.
const DELAY: Duration = Duration::from_millis(200);
/// An order is a dead letter after this many returns have failed.
const RETRIES: usize = 2;
/// The interval between two new failures.
const INTERVAL: Duration = Duration::from_millis(500);
/// The longest wait for the first replay, and for the returns after the last new failure.
const RETURNED_WITHIN: Duration = Duration::from_secs(150);

/// The names that belong to the second pipeline of a round.
#[derive(Clone, Debug)]
pub(in crate::chaos) struct ConsumerPipeline {
    pub(in crate::chaos) name: String,
    pub(in crate::chaos) failures: String,
    pub(in crate::chaos) returns: String,
    group: String,
}

impl ConsumerPipeline {
    pub(in crate::chaos) fn of(round: &str) -> Self {
        Self {
            name: format!("{round}-billing"),
            failures: format!("{round}.failures"),
            returns: format!("{round}.returns"),
            group: format!("{round}.billing"),
        }
    }

    pub(in crate::chaos) fn table(&self) -> String {
        let Self {
            name,
            failures,
            returns,
            group,
        } = self;
        let delay = DELAY.as_millis();
        format!(
            r#"
[pipeline.{name}]
sources = ["{failures}"]
start = "earliest"
topics.partitions = 3
handler.consumer = {{ group = "{group}", return-to = "{returns}" }}
retry = {{ tiers = ["{delay}ms"], last-tier-repeats = {RETRIES} }}
"#
        )
    }
}

/// The running consumer.
pub(in crate::chaos) struct OwnConsumer {
    started: Instant,
    flags: Arc<Flags>,
    thread: JoinHandle<Result<Received>>,
}

#[derive(Default)]
struct Flags {
    has_seen_replay: AtomicBool,
    is_ending: AtomicBool,
}

impl OwnConsumer {
    pub(in crate::chaos) fn start(stage: &RoundPipeline) -> Result<Self> {
        let pipeline = ConsumerPipeline::of(&stage.pipeline.name);
        let consumer: BaseConsumer = found::client(&stage.bootstrap)
            .set("group.id", &pipeline.group)
            .set("auto.offset.reset", "earliest")
            .create()?;
        consumer.subscribe(&[&pipeline.returns])?;
        let sender = Sender::new(&mut found::client(&stage.bootstrap))?;
        let flags = Arc::<Flags>::default();
        let shared = Arc::clone(&flags);
        let thread = thread::spawn(move || consume(&consumer, &sender, pipeline, &shared));
        Ok(Self {
            started: Instant::now(),
            flags,
            thread,
        })
    }

    /// Fails if the first replay is overdue.
    pub(in crate::chaos) fn has_seen_replay(&self) -> Result<bool> {
        let has_seen = self.flags.has_seen_replay.load(Ordering::Relaxed);
        ensure!(
            has_seen || self.started.elapsed() < RETURNED_WITHIN,
            "no replay has reached the consumer; see replay.log"
        );
        Ok(has_seen)
    }

    /// Stops new orders, and waits for the returns of the others. Calls `tick` meanwhile.
    pub(in crate::chaos) fn finish(self, mut tick: impl FnMut() -> Result<()>) -> Result<Received> {
        self.flags.is_ending.store(true, Ordering::Relaxed);
        while !self.thread.is_finished() {
            tick()?;
            thread::sleep(INTERVAL);
        }
        self.thread
            .join()
            .map_err(|_| anyhow!("the consumer's thread panicked"))?
    }
}

/// What the consumer has seen.
pub(in crate::chaos) struct Received {
    pipeline: ConsumerPipeline,
    orders: usize,
    early: usize,
}

impl Received {
    /// Adds this pipeline's findings to `books`. The processes must have ended.
    pub(in crate::chaos) fn audit(&self, bootstrap: &str, books: &mut AuditResult) -> Result<()> {
        let mut counts = BTreeMap::<_, usize>::new();
        for record in found::records(bootstrap, &self.pipeline.returns, Isolation::Committed)? {
            *counts.entry((record.key, record.value)).or_default() += 1;
        }
        for number in 0..self.orders {
            let [key, value] = key_and_value(number).map(Some);
            let count = counts.remove(&(key, value)).unwrap_or_default();
            let needed = returns_needed(number);
            books.lost += usize::from(count < needed);
            books.doubled += usize::from(count > needed);
            if count != needed {
                books.text += &format!("\norder {number} has {count} of {needed} returns");
            }
        }
        books.early += self.early;
        let changed = counts
            .keys()
            .map(|bytes| format!("a return of no order: {bytes:?}"));
        books.differences.extend(changed);
        Ok(())
    }
}

/// An order that has not succeeded yet.
struct OpenOrder {
    returns: usize,
    failed_at: Instant,
}

fn consume(
    consumer: &BaseConsumer,
    sender: &Sender,
    pipeline: ConsumerPipeline,
    flags: &Flags,
) -> Result<Received> {
    let fail = |number, returns, headers: Option<OwnedHeaders>| {
        let failed_at = Instant::now();
        let [key, value] = key_and_value(number);
        let mut record = BaseRecord::to(&pipeline.failures)
            .key(&*key)
            .payload(&*value);
        record.headers = headers;
        sender
            .send(record)
            .map(|()| OpenOrder { returns, failed_at })
    };
    let mut open = BTreeMap::new();
    let mut positions = BTreeSet::new();
    let mut last_order = Instant::now();
    let mut orders = 0;
    let mut early = 0;
    loop {
        if flags.is_ending.load(Ordering::Relaxed) {
            if open.is_empty() || last_order.elapsed() > RETURNED_WITHIN {
                return Ok(Received {
                    pipeline,
                    orders,
                    early,
                });
            }
        } else if last_order.elapsed() >= INTERVAL {
            open.insert(orders, fail(orders, 0, None)?);
            orders += 1;
            last_order = Instant::now();
        }
        // The client recovers from errors by itself.
        let Some(Ok(message)) = consumer.poll(INTERVAL / 4) else {
            continue;
        };
        // A rebalance delivers records again.
        if !positions.insert((message.partition(), message.offset())) {
            continue;
        }
        let number = message
            .payload()
            .and_then(number_in)
            .context("a return without a number")?;
        // The audit reports a return after the success.
        let Some(order) = open.remove(&number) else {
            continue;
        };
        let returns = order.returns + 1;
        if returns > RETRIES {
            flags.has_seen_replay.store(true, Ordering::Relaxed);
        } else if order.failed_at.elapsed() < DELAY {
            early += 1;
        }
        if returns < returns_needed(number) {
            let headers = message.headers().map(BorrowedHeaders::detach);
            open.insert(number, fail(number, returns, headers)?);
        }
    }
}

/// The last return of every third order is a replay.
const fn returns_needed(number: usize) -> usize {
    RETRIES + 1 - number % (RETRIES + 1)
}

fn key_and_value(number: usize) -> [Vec<u8>; 2] {
    [
        format!("customer-{}", number % 17),
        format!("{number} order"),
    ]
    .map(String::into_bytes)
}
