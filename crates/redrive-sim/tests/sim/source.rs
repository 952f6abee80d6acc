//! Generates source records with every kind of bytes that Kafka carries, and the handler's
//! responses to them.

use std::time::Duration;

use bytes::Bytes;
use redrive_core::failure::outcome::{Cause, Failure, Outcome, Output, OutputName};
use redrive_core::record::class::Class;
use redrive_core::record::position::Offset;
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::state::guard::fingerprint;
use redrive_core::time::Timestamp;
use redrive_core::worker::event::Delivery;
use redrive_sim::swarm::burst::Burst;

use super::lineage::{self, RecordOrigin};
use super::out_of_order::HOT_KEY;
use super::plan::{EVENT_ID, OPERATION_ID, Plan};
use super::random::{Random, mix};
use super::slot::true_millis;
use super::swarm::sources::burst::is_in_burst;
use super::swarm::tenants::tenant_in;
use super::versions;

fn bytes(random: &mut Random, most: u64) -> Bytes {
    (0..random.below(most))
        .map(|_| random.below(256) as u8)
        .collect()
}

/// One source record.
pub(crate) fn record(plan: &Plan, random: &mut Random, timestamp: Timestamp) -> Record {
    let key = match random.below(20) {
        0 => None,
        1 => Some(Bytes::new()),
        _ => Some(Bytes::from(format!("key-{}", random.below(plan.keys)))),
    };
    let is_hot = plan
        .out_of_order
        .as_ref()
        .is_some_and(|plan| random.chance(plan.hot));
    let key = if is_hot { Some(HOT_KEY) } else { key };
    let value = match random.below(12) {
        0 => None,
        1 => Some(Bytes::new()),
        _ => Some(bytes(random, 24)),
    };
    let mut headers: Vec<Header> = (0..random.below(4))
        .map(|_| {
            let name = *random.pick(&["trace", "trace", "Redrive-Attempt", "x", "", "redrive"]);
            let value = (!random.chance(20)).then(|| bytes(random, 8));
            Header {
                name: HeaderName::from_static(name),
                value,
            }
        })
        .collect();
    if random.chance(8) {
        // Control headers on a topic that redrive does not own have no meaning and are dropped.
        let name = *random.pick(&[
            "redrive-attempt",
            "redrive-due",
            "redrive-origin-offset",
            "redrive-x",
        ]);
        headers.push(Header {
            name: HeaderName::from_static(name),
            value: Some(Bytes::from_static(b"7")),
        });
    }
    for name in [EVENT_ID, OPERATION_ID] {
        if random.chance(90) {
            let value = format!("{name}-{}", random.next());
            headers.push(Header {
                name: HeaderName::from_static(name),
                value: Some(Bytes::from(value)),
            });
        }
    }
    if let Some(name) = plan.policy.due.clone().filter(|_| random.chance(30)) {
        let due = timestamp.plus(random.millis(0, 90_000));
        headers.push(Header {
            name,
            value: Some(Bytes::from(due.to_string())),
        });
    }
    let now = timestamp;
    // The source's producer may set any timestamp.
    let timestamp = match random.below(20) {
        _ if plan.forgets() || plan.is_calm() => timestamp,
        0 => Timestamp::from_millis(-1),
        1 => Timestamp::from_millis(0),
        2 => timestamp.plus(Duration::from_secs(86_400 * 400)),
        _ => timestamp,
    };
    let unnamed_headers = usize::from(random.chance(2) && !plan.is_undisturbed());
    let mut record = Record {
        offset: Offset(0),
        timestamp,
        key,
        value,
        headers,
        unnamed_headers,
        decoded: None,
    };
    if plan.policy.order.uses_offsets() {
        versions::add_offset(&mut record);
    } else if versions::rules(&plan.policy.order).is_some() {
        versions::add(&mut record, random, now);
    }
    if let Some(tenants) = plan.tenants() {
        tenants.assign(&mut record, random);
    }
    record
}

/// How many output records the handler makes of a source record.
pub(crate) fn outputs_of(plan: &Plan, source: RecordOrigin) -> usize {
    match temper(plan.seed, source, 1) % 20 {
        _ if plan.policy.outputs.main.is_none() => 0,
        _ if plan.policy.consumer.is_some() => 1,
        0 => 0,
        1 => 2,
        _ => 1,
    }
}

/// Whether executing a record crashes the process. Records written to block the tasks never do.
pub(crate) fn is_lethal(plan: &Plan, source: RecordOrigin) -> bool {
    plan.has_failure_policy()
        && plan.features.poison_pills
        && source.offset < plan.records as i64
        && temper(plan.seed, source, 9).is_multiple_of(50)
}

pub(crate) fn temper(seed: u64, source: RecordOrigin, salt: u64) -> u64 {
    mix(seed ^ mix(source.place.partition as u64 ^ mix(source.offset as u64 ^ (salt << 48))))
}

/// Tells a source record from the others wherever it is copied to.
pub(crate) fn identity(headers: &[Header], written: Timestamp) -> u64 {
    lineage::foreign(headers).fold(written.as_millis() as u64, |hash, header| {
        mix(hash ^ fingerprint(header.value.as_deref()))
    })
}

/// Like [`temper`], and the same in all compared runs of a calm plan.
pub(crate) fn calm_temper(
    plan: &Plan,
    source: RecordOrigin,
    (headers, written): (&[Header], Timestamp),
    salt: u64,
) -> u64 {
    match plan.policy.sources {
        Some(_) => mix(plan.seed ^ identity(headers, written) ^ (salt << 48)),
        None => temper(plan.seed, source, salt),
    }
}

/// The current health of the handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandlerHealth {
    Well,
    Down,
    Hanging,
}

/// The slow calls of one key run one after another, so they alone can use up the time to settle,
/// however promptly the engine calls. In a swarm seed they get half of that time.
fn have_slow_calls_ended(plan: &Plan, now: Duration) -> bool {
    plan.swarm.is_some() && now > plan.faults_end + plan.settle_timeout() / 2
}

/// The handler's response and its latency. The outcome depends on the seed, the record and the
/// attempt, not on the worker.
pub(crate) fn answer(
    plan: &Plan,
    mood: HandlerHealth,
    delivery: &Delivery,
    now: Duration,
    random: &mut Random,
) -> (Outcome, Duration) {
    let source = RecordOrigin::of(&delivery.envelope);
    let limit = plan.policy.handler_timeout;
    let timeout = if limit.is_zero() {
        Duration::from_secs(4)
    } else {
        limit
    };
    if plan.is_calm() {
        return calm_answer(plan, delivery, timeout);
    }
    let key = delivery.envelope.key.as_ref();
    let quick = if let Some(slow) = &plan.out_of_order
        && super::out_of_order::is_slow(slow, plan.seed, source, key)
    {
        let takes = random.time(Duration::ZERO, slow.tail);
        if have_slow_calls_ended(plan, now) {
            takes.min(timeout / 50)
        } else {
            takes
        }
    } else if random.chance(plan.slow) {
        random.time(Duration::ZERO, timeout)
    } else {
        random.time(Duration::ZERO, timeout / 50)
    };
    match mood {
        HandlerHealth::Well => {}
        HandlerHealth::Down => return (failed(Cause::NotSent, None), quick),
        HandlerHealth::Hanging => return (failed(Cause::TimedOut, None), timeout),
    }
    let outage = plan
        .tenants()
        .and_then(|tenants| tenants.outage_of(&tenant_in(&delivery.envelope.foreign)));
    if let Some(outage) = outage.filter(|outage| outage.during.contains(&now)) {
        let takes = if outage.cause == Cause::TimedOut {
            timeout
        } else {
            quick
        };
        return (failed(outage.cause.clone(), outage.retry_after), takes);
    }
    if let Some(cause) = doom(plan, source, now)
        && delivery.envelope.life.replay.is_none()
    {
        return (failed(cause, None), quick);
    }
    if !may_fail(plan, temper(plan.seed, source, 7)) {
        return (done(plan, source, delivery), quick);
    }
    let attempt = delivery.attempt;
    let tries = (attempt - 1) * 2 + delivery.execution;
    let transient = Cause::status(500);
    let longest = plan
        .policy
        .schedule
        .delays
        .last()
        .copied()
        .unwrap_or_default();
    // The cause of a failure may or may not be fixed before a replay.
    let replays = delivery
        .envelope
        .life
        .replay
        .as_ref()
        .map_or(0, |replay| replay.count);
    let nature = temper(plan.seed, source, 2 + 16 * u64::from(replays));
    let bad_tries = (nature >> 32) as u32 % 5 + 1;
    // A failure that speaks of the handler may use no attempt, so it must also end with time.
    let is_late = now > Duration::from_secs(1_000);
    let outcome = match nature % 100 {
        0..=54 => done(plan, source, delivery),
        55..=74 if tries <= bad_tries => failed(transient, None),
        75..=82 => failed(transient, None),
        83..=87 if tries >= bad_tries || is_late => failed(Cause::status(422), None),
        83..=87 => failed(Cause::NotSent, None),
        88..=93 if attempt <= bad_tries && !is_late => {
            let wait = longest.mul_f64((nature >> 40) as f64 % 64.0 / 16.0);
            failed(Cause::status(429), Some(wait))
        }
        94..=95 if tries == 1 => failed(Cause::Cut, None),
        96 if tries == 1 => return (failed(Cause::TimedOut, None), timeout),
        97 if tries <= 2 => {
            let reason = "not-yet".parse().expect("a reason");
            failed(
                Cause::Named {
                    class: Class::Transient,
                    reason,
                },
                None,
            )
        }
        98 if is_late => failed(transient, None),
        98 => failed(Cause::status(503), Some(Duration::from_secs(300))),
        _ => done(plan, source, delivery),
    };
    (outcome, quick)
}

fn calm_answer(plan: &Plan, delivery: &Delivery, timeout: Duration) -> (Outcome, Duration) {
    let source = RecordOrigin::of(&delivery.envelope);
    let record = (
        &delivery.envelope.foreign[..],
        delivery.envelope.origin_timestamp,
    );
    let takes = Duration::from_millis(5 + temper(plan.seed, source, 6) % 60);
    match planned_failure(plan, source, record, delivery.attempt) {
        Some((Cause::TimedOut, _)) => (failed(Cause::TimedOut, None), timeout),
        Some((cause, retry_after)) => (failed(cause, retry_after), takes),
        None => (done(plan, source, delivery), takes),
    }
}

/// How every call of a record fails until it is replayed: most are rejected, and some may take effect.
fn doom(plan: &Plan, source: RecordOrigin, now: Duration) -> Option<Cause> {
    let draw = temper(plan.seed, source, 8);
    (draw % 100 < plan.swarm.as_ref()?.doomed).then(|| match (draw >> 32) % 5 {
        // Behind an open circuit breaker it uses no attempt, so it must also end with time.
        0 if now < plan.faults_end => Cause::Cut,
        _ => Cause::status(422),
    })
}

fn may_fail(plan: &Plan, draw: u64) -> bool {
    let percent = plan.swarm.as_ref().map_or(100, |swarm| swarm.failing);
    draw % 100 < percent
}

/// How an attempt fails in a calm plan, and its `Retry-After`. A tenant's outage fails the first
/// attempts of the records that are written during it.
pub(crate) fn planned_failure(
    plan: &Plan,
    source: RecordOrigin,
    (headers, written): (&[Header], Timestamp),
    attempt: u32,
) -> Option<(Cause, Option<Duration>)> {
    if is_in_burst(headers) {
        return (plan.burst() == Some(Burst::Hanging) && attempt == 1)
            .then_some((Cause::TimedOut, None));
    }
    let draw = |salt| calm_temper(plan, source, (headers, written), salt);
    let written = Duration::from_millis(true_millis(written.as_millis(), 0) as u64);
    let outage = plan
        .tenants()
        .and_then(|tenants| tenants.outage_of(&tenant_in(headers)));
    if let Some(outage) = outage.filter(|outage| outage.during.contains(&written)) {
        return (attempt == 1).then(|| (outage.cause.clone(), outage.retry_after));
    }
    let status = match draw(2) % 10 {
        _ if !may_fail(plan, draw(7)) => return None,
        0 => 422,
        1 => 500,
        2..=6 if attempt == 1 => 500,
        _ => return None,
    };
    Some((Cause::status(status), None))
}

pub(crate) fn failed(cause: Cause, retry_after: Option<Duration>) -> Outcome {
    Outcome::Failed(Failure::new(cause, "").with_retry_after(retry_after))
}

pub(crate) fn done(plan: &Plan, source: RecordOrigin, delivery: &Delivery) -> Outcome {
    let outputs = (0..outputs_of(plan, source))
        .map(|index| {
            Output::new(
                OutputName::Main,
                delivery.envelope.key.clone(),
                Some(Bytes::from(format!("out {} {index}", source))),
            )
        })
        .collect();
    Outcome::Done(outputs)
}
