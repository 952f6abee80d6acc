//! Produces records and keeps a model of every offset, without querying the broker.

use std::collections::BTreeMap;
use std::ops::Range;

use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use serde_json::{Value, json};

use super::observed::{Sample, assert_seconds, commit, integer};
use crate::fixture::TestPipeline;
use crate::handler::now;
use crate::support::{BROKER_TIMEOUT, Kafka};

pub(super) type Writer = ThreadedProducer<DefaultProducerContext>;
/// Topic and partition.
pub(super) type Place<'a> = (&'a str, i32);

/// A producer whose transaction timeout exceeds any test.
pub(super) fn transactional(kafka: &Kafka) -> Writer {
    let mut config = kafka.config();
    config
        .set("transactional.id", kafka.name("book"))
        .set("transaction.timeout.ms", "600000");
    let writer: Writer = config.create().unwrap();
    writer
        .init_transactions(BROKER_TIMEOUT)
        .expect("init transactions");
    writer
}

/// How a transaction ends.
#[derive(Clone, Copy)]
pub(super) enum End {
    Commit,
    Abort,
    StayOpen,
}

/// The model of one partition.
#[derive(Clone, Default)]
pub(super) struct Log {
    /// The record timestamp at each offset, or `None` if a consumer gets no record there.
    pub(super) times: Vec<Option<i64>>,
    pub(super) start: usize,
    pub(super) committed: Option<usize>,
    open: Option<usize>,
}

/// The model of all lanes of a pipeline.
pub(super) struct LogModel<'a> {
    of: &'a TestPipeline,
    logs: BTreeMap<Place<'a>, Log>,
    plain: Writer,
    transactional: Option<Writer>,
}

impl<'a> LogModel<'a> {
    pub(super) fn of(of: &'a TestPipeline) -> Self {
        let plain = of
            .kafka
            .config()
            .set("enable.idempotence", "true")
            .create()
            .unwrap();
        Self {
            of,
            logs: BTreeMap::new(),
            plain,
            transactional: None,
        }
    }

    pub(super) fn log(&mut self, place: Place<'a>) -> &mut Log {
        self.logs.entry(place).or_default()
    }

    /// Produces records with one key and these ages in seconds, oldest first.
    pub(super) fn write(&mut self, place: Place<'a>, key: &str, ages: Range<i64>) {
        let times = send(&self.plain, place, key, ages);
        self.log(place).times.extend(times);
    }

    /// Like [`Self::write`], in a transaction.
    pub(super) fn transact(&mut self, place: Place<'a>, ages: Range<i64>, end: End) {
        let writer = self
            .transactional
            .get_or_insert_with(|| transactional(self.of.kafka));
        writer.begin_transaction().expect("begin");
        let mut times = send(writer, place, "key", ages);
        let log = self.logs.entry(place).or_default();
        match end {
            End::Commit => {
                writer.commit_transaction(BROKER_TIMEOUT).expect("commit");
                times.push(None);
            }
            End::Abort => {
                writer.abort_transaction(BROKER_TIMEOUT).expect("abort");
                times = vec![None; times.len() + 1];
            }
            End::StayOpen => log.open = Some(log.times.len()),
        }
        log.times.extend(times);
    }

    /// Commits the transaction that was left open on this partition.
    pub(super) fn close(&mut self, place: Place<'a>) {
        self.transactional
            .as_ref()
            .unwrap()
            .commit_transaction(BROKER_TIMEOUT)
            .expect("commit");
        self.log(place).open = None;
        self.log(place).times.push(None);
    }

    /// Commits offsets in place of a worker.
    pub(super) fn commit(&mut self, offsets: &[(Place<'a>, usize)]) {
        let flat = offsets
            .iter()
            .map(|((topic, partition), offset)| (*topic, *partition, *offset as i64));
        commit(self.of.kafka.bootstrap(), &self.of.pipeline.group, flat);
        for (place, offset) in offsets {
            self.log(*place).committed = Some(*offset);
        }
    }

    /// Asserts that the sample matches the model for every partition of this lane.
    pub(super) fn assert_matches(&self, sample: &Sample, topic: &str, retention: Option<f64>) {
        let tier = self
            .of
            .pipeline
            .tiers
            .iter()
            .find(|tier| tier.topic.name.as_str() == topic);
        let delay = tier.map_or(0.0, |tier| tier.delay.as_secs_f64());
        assert!(sample.is_known(), "{}", sample.0);
        for partition in 0..integer(&sample.0["tasks"]) as i32 {
            let log = self
                .logs
                .get(&(topic, partition))
                .cloned()
                .unwrap_or_default();
            let reported = sample.partition(topic, partition);
            let counts = log.counts(|time| sample.since(time) < delay);
            for (name, count) in counts.as_object().unwrap() {
                assert_eq!(&reported[name], count, "`{name}` of {topic}: {reported}");
            }
            let age = log
                .unread()
                .iter()
                .flatten()
                .next()
                .map(|time| sample.since(*time));
            assert_seconds(
                reported,
                "due_lag_seconds",
                Some(age.map_or(0.0, |age| (age - delay).max(0.0))),
            );
            let next = age
                .filter(|_| counts["waiting"] != 0)
                .map(|age| (delay - age).max(0.0));
            assert_seconds(reported, "next_due_seconds", next);
            assert_seconds(
                reported,
                "expires_in_seconds",
                retention.zip(age).map(|(kept, age)| kept - age.max(0.0)),
            );
        }
    }
}

impl Log {
    fn stable(&self) -> usize {
        self.open.unwrap_or(self.times.len())
    }

    fn unread(&self) -> &[Option<i64>] {
        &self.times[self.committed.unwrap_or(0).max(self.start)..self.stable()]
    }

    fn counts(&self, waits: impl Fn(i64) -> bool) -> Value {
        let unread = self.unread();
        let committed = self.committed.unwrap_or(self.start);
        // An offset without a record counts like the next record.
        let waiting = (0..unread.len())
            .filter(|at| {
                unread[*at..]
                    .iter()
                    .flatten()
                    .next()
                    .is_some_and(|time| waits(*time))
            })
            .count();
        json!({
            "log_start": self.start,
            "committed": self.committed,
            "last_stable": self.stable(),
            "high_watermark": self.times.len(),
            "due": unread.len() - waiting,
            "waiting": waiting,
            "uncommitted": self.times[self.stable()..].len(),
            "lost": (committed..self.start).len(),
            "classic": self.times[committed..].len(),
            "retention_margin": committed as i64 - self.start as i64,
        })
    }
}

fn send(
    writer: &Writer,
    (topic, partition): Place<'_>,
    key: &str,
    ages: Range<i64>,
) -> Vec<Option<i64>> {
    let times: Vec<_> = ages.rev().map(|age| Some(now() - age * 1_000)).collect();
    for time in times.iter().flatten() {
        writer
            .send(
                BaseRecord::to(topic)
                    .partition(partition)
                    .key(key)
                    .payload("succeeds")
                    .timestamp(*time),
            )
            .expect("send");
    }
    writer.flush(BROKER_TIMEOUT).expect("flush");
    times
}
