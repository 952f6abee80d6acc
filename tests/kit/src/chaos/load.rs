//! Generates and produces a round's records, and defines the handler's response to each.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::body::Bytes;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};

use crate::found;
use crate::handler::{HandlerResponse, text_response};
use crate::random::mix;

/// Each key has many records, and there are far more keys than concurrent calls.
const KEYS: usize = 997;
/// Pads a record to the size of a small order.
const FILLER: &str = "....................................................................................................";
/// The delivery timeout. It covers consecutive broker outages.
const SENT_WITHIN: Duration = Duration::from_secs(120);

/// The handler's planned behaviour for a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Plan {
    Succeeds,
    FailsOnce,
    FailsTwice,
    FailsForEver,
    Broken,
}

impl Plan {
    const ALL: [Self; 5] = [
        Self::Succeeds,
        Self::FailsOnce,
        Self::FailsTwice,
        Self::FailsForEver,
        Self::Broken,
    ];

    /// Of 100 records, 20 fail once, 7 fail twice, 3 always fail, and 2 are invalid.
    fn of(number: usize) -> Self {
        match mix(u64::try_from(number).unwrap_or(u64::MAX)) % 100 {
            0..20 => Self::FailsOnce,
            20..27 => Self::FailsTwice,
            27..30 => Self::FailsForEver,
            30..32 => Self::Broken,
            _ => Self::Succeeds,
        }
    }

    const fn word(self) -> &'static str {
        match self {
            Self::Succeeds => "succeeds",
            Self::FailsOnce => "fails once",
            Self::FailsTwice => "fails twice",
            Self::FailsForEver => "fails for ever",
            Self::Broken => "is broken",
        }
    }
}

/// Responds with 200 and the value, 503 for a planned failure, or 422 for an invalid record.
pub fn answer(attempt: u32, value: Bytes) -> HandlerResponse {
    let later = || text_response(StatusCode::SERVICE_UNAVAILABLE, "try later");
    match Plan::ALL
        .into_iter()
        .find(|plan| value.starts_with(plan.word().as_bytes()))
    {
        None => text_response(StatusCode::BAD_REQUEST, "no plan"),
        Some(Plan::FailsOnce) if attempt <= 1 => later(),
        Some(Plan::FailsTwice) if attempt <= 2 => later(),
        Some(Plan::FailsForEver) => later(),
        Some(Plan::Broken) => text_response(StatusCode::UNPROCESSABLE_ENTITY, "nobody can do this"),
        Some(Plan::Succeeds | Plan::FailsOnce | Plan::FailsTwice) => {
            (StatusCode::OK, [(CONTENT_TYPE, "text/plain")], value)
        }
    }
}

/// The expected outcomes of the first `records` records, counted by dead-letter reason. `None`
/// counts outputs.
pub fn ends(records: usize) -> BTreeMap<Option<&'static str>, usize> {
    let mut ends = BTreeMap::new();
    for plan in (0..records).map(Plan::of) {
        let end = match plan {
            Plan::Succeeds | Plan::FailsOnce | Plan::FailsTwice => None,
            Plan::FailsForEver => Some("exhausted"),
            Plan::Broken => Some("http-422"),
        };
        *ends.entry(end).or_default() += 1;
    }
    ends
}

/// Produces the records in order.
pub struct Sender {
    producer: ThreadedProducer<DefaultProducerContext>,
    source: String,
    sent: usize,
}

impl Sender {
    pub fn to(bootstrap: &str, source: &str) -> Result<Self> {
        let producer = found::client(bootstrap)
            .set("partitioner", "murmur2_random")
            // Retries during broker failures must not duplicate source records.
            .set("enable.idempotence", "true")
            .set("message.timeout.ms", SENT_WITHIN.as_millis().to_string())
            .set("linger.ms", "20")
            .create()
            .context("creating a producer")?;
        Ok(Self {
            producer,
            source: source.to_owned(),
            sent: 0,
        })
    }

    pub fn sent(&self) -> usize {
        self.sent
    }

    /// Sends records until `until` have been sent in total, or the producer's queue is full.
    pub fn send(&mut self, until: usize) -> Result<()> {
        while self.sent < until {
            let number = self.sent;
            let key = format!("key-{}", number % KEYS);
            let value = format!("{}, {number} {FILLER}", Plan::of(number).word());
            let record = BaseRecord::to(&self.source).key(&key).payload(&value);
            match self.producer.send(record) {
                Ok(()) => self.sent += 1,
                Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), _)) => {
                    return Ok(());
                }
                Err((error, _)) => {
                    return Err(error).with_context(|| format!("sending record {number}"));
                }
            }
        }
        Ok(())
    }

    /// Waits until all records are delivered.
    pub fn finish(&self) -> Result<()> {
        self.producer.flush(SENT_WITHIN).context("sending")?;
        ensure!(
            self.producer.in_flight_count() == 0,
            "not every record could be sent"
        );
        Ok(())
    }
}
