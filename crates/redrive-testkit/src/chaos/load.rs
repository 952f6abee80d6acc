//! Generates and produces a round's records, and defines the handler's response to each.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::body::Bytes;
use axum::http::StatusCode;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, Producer};

use super::drawn::{EVENT_ID, OPERATION_ID, Workload};
use super::mode::Mode;
use super::sources::SourceTopics;
use super::stage::RoundPipeline;
use crate::found;
use crate::handler::{Behaviour, HandlerResponse, HttpHandler};
use crate::load::{self, Plan, Responses, expected_outcomes};
use crate::random::{Random, mix};

/// Each key has many records, and there are far more keys than concurrent calls.
const KEYS: usize = 997;
/// A lossy round writes this many keys at a time.
const ACTIVE_KEYS: usize = 20;
/// Its keys are short-lived, so every fault hits final versions, which no later write repairs.
pub(super) const VERSIONS_PER_KEY: usize = 5;
/// Pads a record to the size of a small order.
const FILLER: &str = "....................................................................................................";
/// The delivery timeout. It covers consecutive broker outages.
const SENT_WITHIN: Duration = Duration::from_secs(120);

/// One record in this many is slow, if the round commits out of order.
const SLOW_EVERY: usize = 499;
const SLOW: &str = " slow";
const SLOW_CALL: Duration = Duration::from_secs(3);

const RESPONSES: Responses = Responses {
    content_type: "text/plain",
    failure_status: StatusCode::INTERNAL_SERVER_ERROR,
    fails_for_ever: "try later",
    broken: "nobody can do this",
    no_plan: "no plan",
};

/// Starts the handler of a round. In a lossy round, 20% of the calls fail and 5% lose their
/// response, so a call that is repeated after a crash can have another outcome.
pub(super) async fn handler(mode: Mode, seed: u64) -> Result<HttpHandler> {
    if mode.lossy().is_none() {
        return HttpHandler::with_latency("/work", answer, latency).await;
    }
    let mut random = Random::new(seed);
    HttpHandler::scripted(move |_| match random.below(100) {
        0..20 => Behaviour::Fail,
        20..25 => Behaviour::LoseResponse,
        _ => Behaviour::Succeed,
    })
    .await
}

/// Responds with 200 and the value, 500 for a planned failure, or 422 for an invalid record.
pub fn answer(attempt: u32, value: Bytes) -> HandlerResponse {
    let plan = Plan::ALL
        .into_iter()
        .find(|plan| value.starts_with(plan.word().as_bytes()));
    RESPONSES.respond(plan, attempt, value)
}

fn latency(_attempt: u32, value: &[u8]) -> Option<Duration> {
    value.ends_with(SLOW.as_bytes()).then_some(SLOW_CALL)
}

/// The expected outcomes of the first `records` records, counted by dead-letter reason. `None`
/// counts outputs.
pub fn ends(records: usize) -> BTreeMap<Option<&'static str>, usize> {
    expected_outcomes((0..records).map(plan_of))
}

/// Produces the round's records in order through a [`load::Sender`].
pub struct Sender<'a> {
    sender: load::Sender,
    stage: &'a RoundPipeline,
    pub(super) topics: Option<SourceTopics>,
    /// Why the next record's topic could not be created.
    pub(super) obstacle: Option<anyhow::Error>,
    drawn: Option<Workload>,
    /// The last version of each topic and key.
    versions: BTreeMap<(String, String), u64>,
    sent: usize,
}

impl<'a> Sender<'a> {
    pub fn to(stage: &'a RoundPipeline) -> Result<Self> {
        let sender = load::Sender::new(
            found::client(&stage.bootstrap)
                .set("message.timeout.ms", SENT_WITHIN.as_millis().to_string())
                .set("linger.ms", "20"),
        )?;
        Ok(Self {
            sender,
            stage,
            topics: SourceTopics::of(stage)?,
            obstacle: None,
            drawn: stage.mode.drawn().map(|drawn| drawn.workload()),
            versions: BTreeMap::new(),
            sent: 0,
        })
    }

    pub fn sent(&self) -> usize {
        self.sent
    }

    /// Sends records until `until` have been sent in total, the producer's queue is full, or a
    /// topic cannot be created yet.
    pub fn send(&mut self, until: usize) -> Result<()> {
        while self.sent < until {
            let number = self.sent;
            let (key, value) = match self.drawn {
                Some(drawn) => (drawn.key(number), format!("{number} {FILLER}")),
                None => key_and_value(self.stage.mode, number),
            };
            let index = self.drawn.map_or(0, |workload| workload.topic(number));
            let topic = self.stage.sources_at(number).swap_remove(index);
            self.obstacle = self
                .topics
                .as_mut()
                .and_then(|topics| topics.create(&topic).err());
            if self.obstacle.is_some() {
                break;
            }
            let row = (topic.clone(), key.clone());
            let version = self.versions.get(&row).map_or(1, |last| last + 1);
            let headers = OwnedHeaders::new().insert(Header {
                key: "rev",
                value: Some(&version.to_string()),
            });
            // An output has the content type of the response, and the ledger expects that of the source.
            let add = |headers: OwnedHeaders, key, value: &str| {
                let value = Some(value);
                headers.insert(Header { key, value })
            };
            let headers = match (self.drawn, self.stage.mode.lossy()) {
                (Some(_), _) => [EVENT_ID, OPERATION_ID]
                    .into_iter()
                    .fold(headers, |all, name| {
                        add(all, name, &format!("{name}-{number}"))
                    }),
                (None, None) => add(headers, "content-type", RESPONSES.content_type),
                (None, Some(_)) => headers,
            };
            // The copier must drop a producer's own control headers.
            let headers = if self.topics.is_some() {
                add(headers, "redrive-origin-topic", "upstream")
            } else {
                headers
            };
            let fixed_tenant = || tenant_of(number).to_string();
            let tenant = self
                .drawn
                .map_or_else(fixed_tenant, |workload| workload.tenant(number));
            let mut record = BaseRecord::to(&topic)
                .key(key.as_bytes())
                .payload(value.as_bytes())
                .headers(add(headers, "customer", &tenant));
            record.partition = self.drawn.and_then(|workload| workload.partition(number));
            let refused = self
                .sender
                .try_send(record)
                .with_context(|| format!("sending record {number}"))?;
            if refused.is_some() {
                break;
            }
            self.versions.insert(row, version);
            self.sent += 1;
        }
        Ok(())
    }

    /// Deletes a source topic whose last record is delivered and copied, and describes that.
    pub(super) fn delete_copied_topic(&mut self) -> Option<String> {
        let is_delivered = self.sender.producer().in_flight_count() == 0;
        let topics = self.topics.as_mut().filter(|_| is_delivered)?;
        match topics.delete_copied(&self.stage.sources_at(self.sent)) {
            Ok(topic) => topic.map(|topic| format!("deletion of the source topic {topic}")),
            Err(error) => Some(format!("a source topic was not deleted: {error:#}")),
        }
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

/// In a lossy round, a key keeps its tenant, except for one record in eleven.
const fn tenant_of(number: usize) -> usize {
    if number.is_multiple_of(11) {
        number % 7
    } else {
        number % 10
    }
}

/// The number of a record's key in a lossy round.
pub(super) const fn short_lived_key(number: usize) -> usize {
    number / (ACTIVE_KEYS * VERSIONS_PER_KEY) * ACTIVE_KEYS + number % ACTIVE_KEYS
}

fn key_and_value(mode: Mode, number: usize) -> (String, String) {
    if mode.lossy().is_some() {
        let key = format!("key-{}", short_lived_key(number));
        return (key, format!("{number} {FILLER}"));
    }
    let plan = plan_of(number);
    let key = if mode.needs_own_key(plan) {
        format!("own-{number}")
    } else {
        format!("key-{}", number % KEYS)
    };
    let is_slow = mode != Mode::InOrder && number.is_multiple_of(SLOW_EVERY);
    let tail = if is_slow { SLOW } else { "" };
    let value = format!("{}, {number} {FILLER}{tail}", plan.word());
    (key, value)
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
