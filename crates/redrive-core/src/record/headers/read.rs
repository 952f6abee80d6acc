//! Parses and validates the control headers on redrive's own topics.

use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;

use super::copy::replay;
use super::first_origin::FirstOrigin;
use super::held_fate::HeldFate;
use super::input::InputCopy;
use super::place::{Place, stored_sent_through};
use super::{PREFIX, expiry, is_foreign, job, name};
use crate::record::class::{Class, Reason};
use crate::record::envelope::{Envelope, FirstFailure, Identity, LastFailure, RetryState};
use crate::record::facts::Facts;
use crate::record::history::History;
use crate::record::position::{Offset, Origin, Partition, TopicName};
use crate::record::version::Version;
use crate::record::{Header, HeaderName, Record};
use crate::time::Timestamp;
use crate::time::timestamp::{self, ParsedTimestamp};

/// The highest valid attempt number.
const MOST_ATTEMPTS: u32 = 1_000_000;
/// The maximum id length in bytes. An origin with Kafka's longest topic name takes about 280.
const MAX_STORED_ID_BYTES: usize = 512;
/// How far a due time may exceed timestamp plus deadline. Allows for one hop through the longest
/// tier.
const DUE_SLACK: Duration = Duration::from_secs(24 * 60 * 60);
/// The maximum delay of a record that was never attempted, from the later of its origin timestamp
/// and its timestamp in the tier.
pub(crate) const LONGEST_WAIT: Duration = Duration::from_secs(366 * 24 * 60 * 60);

/// A record read from a tier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TierRecord {
    /// The original record and its retry state.
    pub envelope: Envelope,
    /// `redrive-due`: the earliest time at which it may be handled.
    pub due: Timestamp,
}

/// The error for an invalid control header.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("control header `{}` {problem}", name.as_str())]
pub struct BadControlHeader {
    /// The header name.
    pub name: HeaderName,
    /// What is wrong with it.
    pub problem: HeaderProblem,
}

/// What is wrong with a control header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderProblem {
    /// A required header is absent.
    #[error("is missing")]
    Missing,
    /// It occurs more than once.
    #[error("is repeated")]
    Repeated,
    /// The value is null, not UTF-8, or in the wrong format.
    #[error("is malformed")]
    Malformed,
    /// The value is a time, but does not say in which zone.
    #[error("has no time zone; add `UTC` or an offset")]
    NoZone,
    /// The value is out of range.
    #[error("is out of bounds")]
    OutOfBounds,
}

/// Parses a record of a tier.
///
/// `max_wait` limits how long after its timestamp the record may be due, plus some slack. Pass the
/// topology's deadline, or the tier's delay if that is longer. Records that originate from `source`
/// share its allocation.
///
/// # Errors
///
/// Returns the first invalid control header.
pub fn read_tier_record(
    record: &Record,
    source: &TopicName,
    max_wait: Duration,
) -> Result<TierRecord, BadControlHeader> {
    let control = ControlHeaders(&record.headers);
    let shared = |name: &Bytes| (name == source.as_str()).then(|| source.clone());
    let envelope = read(record, |name| shared(name).or_else(|| topic(name)))?;
    let due = control.required(&name::DUE, time)?;
    let max_due = match envelope.life.executions {
        0 => envelope
            .origin_timestamp
            .max(record.timestamp)
            .plus(LONGEST_WAIT),
        _ => {
            // The deadline stored in the record may be later than the configured one.
            let stored_deadline_wait = envelope
                .life
                .deadline_at
                .map(|at| at.since(record.timestamp).min(LONGEST_WAIT));
            record
                .timestamp
                .plus(max_wait.max(stored_deadline_wait.unwrap_or_default()))
                .plus(DUE_SLACK)
        }
    };
    if due > max_due {
        return Err(BadControlHeader {
            name: name::DUE,
            problem: HeaderProblem::OutOfBounds,
        });
    }
    Ok(TierRecord { envelope, due })
}

/// Returns when a source record is first due, from the last header called `name`. The value is a
/// [timestamp] with a zone. Any other integer is Unix milliseconds.
///
/// # Errors
///
/// Fails if the value is not a timestamp or is more than 366 days after `now`.
pub fn read_source_due_time(
    headers: &[Header],
    name: &HeaderName,
    now: Timestamp,
) -> Result<Option<Timestamp>, BadControlHeader> {
    let bad = |problem| BadControlHeader {
        name: name.clone(),
        problem,
    };
    let header = headers.iter().rev().find(|header| header.name == *name);
    let Some(value) = header.and_then(|header| header.value.as_ref()) else {
        return Ok(None);
    };
    let due = match str::from_utf8(value).map(timestamp::parse) {
        Ok(Ok(ParsedTimestamp::Exact(due))) => due,
        Ok(Ok(ParsedTimestamp::AssumingUtc(_))) => return Err(bad(HeaderProblem::NoZone)),
        Ok(Err(_)) | Err(_) => time(value).ok_or_else(|| bad(HeaderProblem::Malformed))?,
    };
    if due.since(now) > LONGEST_WAIT {
        Err(bad(HeaderProblem::OutOfBounds))
    } else {
        Ok(Some(due))
    }
}

/// Parses a held record. It has the headers of a tier record, except for the due time.
///
/// # Errors
///
/// Returns the first invalid control header.
pub fn read_held(record: &Record) -> Result<Envelope, BadControlHeader> {
    read(record, topic)
}

fn read(
    record: &Record,
    topic: impl Fn(&Bytes) -> Option<TopicName>,
) -> Result<Envelope, BadControlHeader> {
    let control = ControlHeaders(&record.headers);
    let identity = Identity {
        event_id: Some(control.required(&name::EVENT_ID, id)?),
        operation_id: Some(control.required(&name::OPERATION_ID, id)?),
    };
    let origin = origin(&control, topic)?;
    let origin_timestamp = control.required(&name::ORIGIN_TIMESTAMP, time)?;
    let attempt = control.required(&name::ATTEMPT, non_negative)?;
    let executions = control.required(&name::EXECUTIONS, non_negative)?;
    let version = control.optional(&name::VERSION, |value| decimal(value).map(Version))?;
    let gap_due = control
        .optional(&name::GAP_DUE, non_negative)?
        .map(Duration::from_millis);
    let mut life = read_retry_state(&control, attempt, executions)?;
    let job = job::stored(&control)?;
    // An open job has a deadline even if it has never failed.
    if job.is_some() {
        life.first_attempt_at = Some(control.required(&name::FIRST_ATTEMPT_AT, time)?);
        life.deadline_at = Some(control.required(&name::DEADLINE_AT, time)?);
    }
    let user_headers = record.headers.iter().filter(|header| is_foreign(header));

    if attempt > MOST_ATTEMPTS || attempt > executions {
        return Err(BadControlHeader {
            name: name::ATTEMPT,
            problem: HeaderProblem::OutOfBounds,
        });
    }
    let facts = Facts {
        job,
        ignores_expiry: expiry::stored(&control)?,
        first_origin: FirstOrigin::stored(&control)?,
        copy: InputCopy::stored(&control)?,
        held_fate: HeldFate::stored(&control)?.map(Box::new),
        place: Place::stored(&control)?,
        sent_through: stored_sent_through(&control)?,
        ..Facts::default()
    };
    Ok(Envelope {
        key: record.key.clone(),
        value: record.value.clone(),
        foreign: user_headers.cloned().collect(),
        identity,
        origin,
        origin_timestamp,
        version,
        gap_due,
        order_key: None,
        schema_id: control.optional(&name::SCHEMA_ID, non_negative)?,
        life,
        facts: facts.boxed(),
    })
}

pub(crate) fn read_retry_state(
    control: &ControlHeaders<'_>,
    attempt: u32,
    executions: u32,
) -> Result<RetryState, BadControlHeader> {
    let history: History = control
        .optional(&name::HISTORY, parsed)?
        .unwrap_or_default();
    let in_doubt = control
        .optional(&name::IN_DOUBT, parsed)?
        .unwrap_or_default();
    let replay = replay(control)?.map(Into::into);
    let mut life = RetryState {
        attempt,
        executions,
        history,
        in_doubt,
        replay,
        ..RetryState::default()
    };
    // A replayed record keeps its original first attempt and first failure.
    if executions == 0 && life.replay.is_some() {
        life.first_attempt_at = control.optional(&name::FIRST_ATTEMPT_AT, time)?;
        life.first_failure = control
            .optional(&name::FIRST_FAILED_AT, time)?
            .map(|at| first_failure(control, at))
            .transpose()?;
    }
    if executions > 0 {
        life.first_attempt_at = Some(control.required(&name::FIRST_ATTEMPT_AT, time)?);
        life.deadline_at = Some(control.required(&name::DEADLINE_AT, time)?);
        life.first_failure = Some(first_failure(
            control,
            control.required(&name::FIRST_FAILED_AT, time)?,
        )?);
        life.last_failure = Some(last_failure(control)?);
    }
    Ok(life)
}

fn first_failure(
    control: &ControlHeaders<'_>,
    at: Timestamp,
) -> Result<FirstFailure, BadControlHeader> {
    Ok(FirstFailure {
        at,
        class: control.required(&name::FIRST_CLASS, parsed)?,
        reason: control.required(&name::FIRST_REASON, parsed)?,
        lane: control.required(&name::FIRST_LANE, id)?,
    })
}

pub(crate) fn last_failure(control: &ControlHeaders<'_>) -> Result<LastFailure, BadControlHeader> {
    let detail = control.optional(&name::DETAIL, parsed)?.unwrap_or_default();
    let class: Class = control.required(&name::CLASS, parsed)?;
    let reason: Reason = control.required(&name::REASON, parsed)?;
    Ok(LastFailure {
        class,
        reason,
        detail,
    })
}

pub(crate) fn origin(
    control: &ControlHeaders<'_>,
    topic: impl Fn(&Bytes) -> Option<TopicName>,
) -> Result<Origin, BadControlHeader> {
    Ok(Origin {
        topic: control.required(&name::ORIGIN_TOPIC, topic)?,
        partition: Partition(control.required(&name::ORIGIN_PARTITION, non_negative)?),
        offset: Offset(control.required(&name::ORIGIN_OFFSET, non_negative)?),
    })
}

/// Salvages a record with invalid control headers. Keeps its identity and origin if they can be
/// parsed. Otherwise the origin is `here`, the record's current position.
pub fn salvage_envelope(record: Record, here: Origin) -> Envelope {
    let control = ControlHeaders(&record.headers);
    let identity = Identity {
        event_id: control.required(&name::EVENT_ID, id).ok(),
        operation_id: control.required(&name::OPERATION_ID, id).ok(),
    };
    let origin = origin(&control, topic).ok();
    // Keep the replay so that it gets a receipt. That needs the origin, which identifies the case.
    let replay = origin
        .as_ref()
        .and_then(|_| replay(&control).ok()?)
        .map(Into::into);
    let origin = origin.unwrap_or(here);
    let origin_timestamp = control
        .required(&name::ORIGIN_TIMESTAMP, time)
        .unwrap_or(record.timestamp);
    let facts = Facts {
        copy: InputCopy::stored(&control).ok().flatten(),
        ..Facts::default()
    };
    Envelope {
        identity,
        origin_timestamp,
        life: RetryState {
            replay,
            ..RetryState::default()
        },
        facts: facts.boxed(),
        ..Envelope::new(record, origin)
    }
}

/// Looks up control headers in a record's headers.
pub(crate) struct ControlHeaders<'a>(pub(crate) &'a [Header]);

impl ControlHeaders<'_> {
    pub(crate) fn optional<T>(
        &self,
        name: &HeaderName,
        read: impl Fn(&Bytes) -> Option<T>,
    ) -> Result<Option<T>, BadControlHeader> {
        debug_assert!(name.as_str().starts_with(PREFIX));
        let bad = |problem| BadControlHeader {
            name: name.clone(),
            problem,
        };
        let mut found = self.0.iter().filter(|header| header.name == *name);
        let Some(header) = found.next() else {
            return Ok(None);
        };
        if found.next().is_some() {
            return Err(bad(HeaderProblem::Repeated));
        }
        let value = header.value.as_ref().and_then(read);
        value.map(Some).ok_or_else(|| bad(HeaderProblem::Malformed))
    }

    pub(crate) fn required<T>(
        &self,
        name: &HeaderName,
        read: impl Fn(&Bytes) -> Option<T>,
    ) -> Result<T, BadControlHeader> {
        let found = self.optional(name, read)?;
        found.ok_or_else(|| BadControlHeader {
            name: name.clone(),
            problem: HeaderProblem::Missing,
        })
    }
}

pub(crate) fn id(value: &Bytes) -> Option<Bytes> {
    Some(value.clone()).filter(|id| {
        (1..=MAX_STORED_ID_BYTES).contains(&id.len()) && std::str::from_utf8(id).is_ok()
    })
}

pub(crate) fn topic(value: &Bytes) -> Option<TopicName> {
    std::str::from_utf8(value)
        .ok()
        .filter(|name| !name.is_empty())
        .map(TopicName::new)
}

pub(crate) fn parsed<T: FromStr>(value: &Bytes) -> Option<T> {
    std::str::from_utf8(value).ok()?.parse().ok()
}

/// Parses decimal ASCII, rejecting the leading `+` that `FromStr` accepts.
pub(crate) fn decimal<T: FromStr>(value: &Bytes) -> Option<T> {
    if value.first() == Some(&b'+') {
        None
    } else {
        parsed(value)
    }
}

pub(crate) fn non_negative<T: FromStr + PartialOrd + From<u8>>(value: &Bytes) -> Option<T> {
    decimal(value).filter(|number| *number >= T::from(0))
}

pub(crate) fn time(value: &Bytes) -> Option<Timestamp> {
    decimal(value).map(Timestamp::from_millis)
}
