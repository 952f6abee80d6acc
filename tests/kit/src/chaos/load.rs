//! Generates and produces a round's records, and defines the handler's response to each.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::body::Bytes;
use axum::http::StatusCode;
use rdkafka::producer::{BaseRecord, Producer};

use crate::found;
use crate::handler::HandlerResponse;
use crate::load::{self, Plan, Responses, expected_outcomes};
use crate::random::mix;

/// Each key has many records, and there are far more keys than concurrent calls.
const KEYS: usize = 997;
/// Pads a record to the size of a small order.
const FILLER: &str = "....................................................................................................";
/// The delivery timeout. It covers consecutive broker outages.
const SENT_WITHIN: Duration = Duration::from_secs(120);

const RESPONSES: Responses = Responses {
    content_type: "text/plain",
    failure_status: StatusCode::SERVICE_UNAVAILABLE,
    fails_for_ever: "try later",
    broken: "nobody can do this",
    no_plan: "no plan",
};

/// Responds with 200 and the value, 503 for a planned failure, or 422 for an invalid record.
pub fn answer(attempt: u32, value: Bytes) -> HandlerResponse {
    let plan = Plan::ALL
        .into_iter()
        .find(|plan| value.starts_with(plan.word().as_bytes()));
    RESPONSES.respond(plan, attempt, value)
}

/// The expected outcomes of the first `records` records, counted by dead-letter reason. `None`
/// counts outputs.
pub fn ends(records: usize) -> BTreeMap<Option<&'static str>, usize> {
    expected_outcomes((0..records).map(plan_of))
}

/// Produces the round's records in order through a [`load::Sender`].
pub struct Sender {
    sender: load::Sender,
    source: String,
    sent: usize,
}

impl Sender {
    pub fn to(bootstrap: &str, source: &str) -> Result<Self> {
        let sender = load::Sender::new(
            found::client(bootstrap)
                .set("message.timeout.ms", SENT_WITHIN.as_millis().to_string())
                .set("linger.ms", "20"),
        )?;
        Ok(Self {
            sender,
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
            let value = format!("{}, {number} {FILLER}", plan_of(number).word());
            let record = BaseRecord::to(&self.source)
                .key(key.as_bytes())
                .payload(value.as_bytes());
            let refused = self
                .sender
                .try_send(record)
                .with_context(|| format!("sending record {number}"))?;
            if refused.is_some() {
                break;
            }
            self.sent += 1;
        }
        Ok(())
    }

    /// Waits until all records are delivered.
    pub fn finish(&self) -> Result<()> {
        self.sender.flush(SENT_WITHIN)?;
        ensure!(
            self.sender.producer().in_flight_count() == 0,
            "not every record could be sent"
        );
        Ok(())
    }
}

/// Of 100 records, 20 fail once, 7 fail twice, 3 always fail, and 2 are invalid.
fn plan_of(number: usize) -> Plan {
    match mix(u64::try_from(number).unwrap_or(u64::MAX)) % 100 {
        0..20 => Plan::FailsOnce,
        20..27 => Plan::FailsTwice,
        27..30 => Plan::FailsForEver,
        30..32 => Plan::Broken,
        _ => Plan::Succeeds,
    }
}
