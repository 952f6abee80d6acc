//! The handler's planned behaviour for a record, its expected outcome, and a producer for test
//! loads.
//!
//! The demo, the chaos rounds and the benchmarks each own their mix of plans and their record
//! format.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use axum::body::Bytes;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use rdkafka::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};

use crate::handler::{HandlerResponse, text_response};

/// The timeout of metadata and transaction requests. It allows for a broker under benchmark load.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// The handler's planned behaviour for a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plan {
    Succeeds,
    FailsOnce,
    FailsTwice,
    FailsForEver,
    Broken,
}

impl Plan {
    pub const ALL: [Self; 5] = [
        Self::Succeeds,
        Self::FailsOnce,
        Self::FailsTwice,
        Self::FailsForEver,
        Self::Broken,
    ];

    /// The text that names the plan in a record's value.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Succeeds => "succeeds",
            Self::FailsOnce => "fails once",
            Self::FailsTwice => "fails twice",
            Self::FailsForEver => "fails for ever",
            Self::Broken => "is broken",
        }
    }
}

/// Counts the expected outcomes by dead-letter reason. `None` counts outputs.
pub fn expected_outcomes(
    plans: impl IntoIterator<Item = Plan>,
) -> BTreeMap<Option<&'static str>, usize> {
    let mut outcomes = BTreeMap::new();
    for plan in plans {
        let reason = match plan {
            Plan::Succeeds | Plan::FailsOnce | Plan::FailsTwice => None,
            Plan::FailsForEver => Some("exhausted"),
            Plan::Broken => Some("http-422"),
        };
        *outcomes.entry(reason).or_default() += 1;
    }
    outcomes
}

/// The parts of the planned responses that differ between handlers.
#[derive(Clone, Copy, Debug)]
pub struct Responses {
    /// The content type of a successful response.
    pub content_type: &'static str,
    /// The status of a transient failure.
    pub failure_status: StatusCode,
    /// The body for [`Plan::FailsForEver`].
    pub fails_for_ever: &'static str,
    /// The body for [`Plan::Broken`].
    pub broken: &'static str,
    /// The body for a record without a plan.
    pub no_plan: &'static str,
}

impl Responses {
    /// Responds with 200 and the value, the failure status for a planned failure, 422 for an
    /// invalid record, or 400 for a record without a plan.
    pub fn respond(&self, plan: Option<Plan>, attempt: u32, value: Bytes) -> HandlerResponse {
        let later = || text_response(self.failure_status, "try later");
        match plan {
            None => text_response(StatusCode::BAD_REQUEST, self.no_plan),
            Some(Plan::FailsOnce) if attempt <= 1 => later(),
            Some(Plan::FailsTwice) if attempt <= 2 => later(),
            Some(Plan::FailsForEver) => text_response(self.failure_status, self.fails_for_ever),
            Some(Plan::Broken) => text_response(StatusCode::UNPROCESSABLE_ENTITY, self.broken),
            Some(Plan::Succeeds | Plan::FailsOnce | Plan::FailsTwice) => {
                (StatusCode::OK, [(CONTENT_TYPE, self.content_type)], value)
            }
        }
    }
}

/// A record for a [`Sender`].
pub type Record<'a> = BaseRecord<'a, [u8], [u8]>;

/// An idempotent producer with the same partitioner as redrive.
pub struct Sender(ThreadedProducer<DefaultProducerContext>);

impl Sender {
    pub fn new(config: &mut ClientConfig) -> Result<Self> {
        config
            // Retries during broker failures must not duplicate source records.
            .set("enable.idempotence", "true")
            .set("partitioner", "murmur2_random");
        config.create().context("creating a producer").map(Self)
    }

    pub fn transactional(config: &mut ClientConfig, id: &str) -> Result<Self> {
        let sender = Self::new(config.set("transactional.id", id))?;
        sender
            .0
            .init_transactions(REQUEST_TIMEOUT)
            .context("initialising")?;
        Ok(sender)
    }

    pub fn producer(&self) -> &ThreadedProducer<DefaultProducerContext> {
        &self.0
    }

    /// Fetches the topic's metadata now. Otherwise the first record may wait up to a second for it.
    pub fn find(&self, topic: &str) -> Result<()> {
        self.0
            .client()
            .fetch_metadata(Some(topic), REQUEST_TIMEOUT)
            .map(drop)
            .context("asking for metadata")
    }

    /// Queues a record without blocking. Returns the record if the queue is full.
    pub fn try_send<'a>(&self, record: Record<'a>) -> Result<Option<Record<'a>>> {
        match self.0.send(record) {
            Ok(()) => Ok(None),
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), refused)) => {
                Ok(Some(refused))
            }
            Err((error, _)) => Err(error.into()),
        }
    }

    /// Queues a record. If the queue is full, waits until it is empty.
    pub fn send(&self, mut record: Record<'_>) -> Result<()> {
        while let Some(refused) = self.try_send(record).context("sending")? {
            self.wait();
            record = refused;
        }
        Ok(())
    }

    /// Like [`Self::send`], but fails if a full queue does not drain within `timeout`.
    pub fn send_within(&self, mut record: Record<'_>, timeout: Duration) -> Result<()> {
        while let Some(refused) = self.try_send(record)? {
            self.0.flush(timeout)?;
            record = refused;
        }
        Ok(())
    }

    /// Waits until nothing is in flight. The client's own flush polls only every 100 ms.
    pub fn wait(&self) {
        while self.0.in_flight_count() > 0 {
            thread::sleep(Duration::from_micros(200));
        }
    }

    /// Waits until nothing is in flight, and fails after `timeout`.
    pub fn flush(&self, timeout: Duration) -> Result<()> {
        self.0.flush(timeout).context("sending")
    }

    pub fn commit(&self) -> Result<()> {
        self.0
            .commit_transaction(REQUEST_TIMEOUT)
            .context("committing")
    }
}
