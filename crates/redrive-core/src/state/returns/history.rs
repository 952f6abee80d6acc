//! The part of a returned record's state that its next failure continues, as a JSON array.

use bytes::Bytes;
use serde_json::{Value, json};

use crate::record::envelope::{Envelope, FirstFailure, Identity, RetryState};
use crate::record::headers::expiry;
use crate::record::headers::first_origin::FirstOrigin;
use crate::record::position::Origin;
use crate::record::replay::Replay;
use crate::time::Timestamp;

/// Origin and its timestamp, event id, operation id, first attempt, first failure, history, replay.
/// Then follow whether it is replayed with `--ignore-expiry`, and its first origin with its timestamp.
type Stored = (
    String,
    i64,
    Option<String>,
    Option<String>,
    Option<i64>,
    Option<StoredFailure>,
    String,
    Option<StoredReplay>,
);
/// Time, class, reason and lane.
type StoredFailure = (i64, String, String, String);
/// Id, count and case number.
type StoredReplay = (String, u32, Option<u32>);

/// The number of elements of [`Stored`].
const ELEMENTS: usize = 8;

pub fn encode(envelope: &Envelope) -> Option<Bytes> {
    let life = &envelope.life;
    let ids = &envelope.identity;
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let operation_id = if ids.operation_id == ids.event_id {
        None
    } else {
        ids.operation_id.as_ref()
    };
    let stored: Stored = (
        envelope.origin.to_string(),
        envelope.origin_timestamp.as_millis(),
        ids.event_id.as_ref().map(text),
        operation_id.map(text),
        life.first_attempt_at.map(Timestamp::as_millis),
        life.first_failure.as_ref().map(|failure| {
            (
                failure.at.as_millis(),
                failure.class.to_string(),
                failure.reason.to_string(),
                text(&failure.lane),
            )
        }),
        life.history.to_string(),
        life.replay
            .as_ref()
            .map(|replay| (replay.id.to_string(), replay.count, replay.case)),
    );
    let mut array = serde_json::to_value(stored).ok()?;
    let is_exempt = expiry::is_exempt(envelope);
    let first = FirstOrigin::of(envelope).map(|first| {
        json!([
            first.origin.to_string(),
            first.timestamp.map(Timestamp::as_millis)
        ])
    });
    if is_exempt || first.is_some() {
        let further = [Value::Bool(is_exempt)].into_iter().chain(first);
        array.as_array_mut()?.extend(further);
    }
    serde_json::to_vec(&array).ok().map(Bytes::from)
}

/// Gives the envelope of a failure the origin, the ids and the earlier failures of its record. Changes
/// nothing if they cannot be read.
pub fn apply(stored: &[u8], envelope: &mut Envelope) -> Option<()> {
    let mut elements: Vec<Value> = serde_json::from_slice(stored).ok()?;
    let is_exempt = elements.get(ELEMENTS) == Some(&Value::Bool(true));
    let first = elements.get(ELEMENTS + 1).and_then(|first| {
        Some(FirstOrigin {
            origin: Origin::read(first.get(0)?.as_str()?)?,
            timestamp: first.get(1)?.as_i64().map(Timestamp::from_millis),
        })
    });
    elements.truncate(ELEMENTS);
    let stored: Stored = serde_json::from_value(elements.into()).ok()?;
    let (origin, timestamp, event_id, operation_id, first_attempt, failure, history, replay) =
        stored;

    let first_failure = failure.and_then(|(at, class, reason, lane)| {
        Some(FirstFailure {
            at: Timestamp::from_millis(at),
            class: class.parse().ok()?,
            reason: reason.parse().ok()?,
            lane: lane.into(),
        })
    });
    let replay = replay.and_then(|(id, count, case)| {
        Some(Replay {
            id: id.parse().ok()?,
            count,
            case,
            is_forced: false,
            errand: None,
        })
    });
    envelope.origin = Origin::read(&origin)?;
    envelope.origin_timestamp = Timestamp::from_millis(timestamp);
    envelope.identity = Identity {
        event_id: event_id.map(Bytes::from),
        operation_id: operation_id.map(Bytes::from),
    };
    envelope.life = RetryState {
        first_attempt_at: first_attempt.map(Timestamp::from_millis),
        first_failure,
        history: history.parse().unwrap_or_default(),
        replay: replay.map(Into::into),
        ..RetryState::default()
    };
    if is_exempt {
        envelope.facts_mut().ignores_expiry = true;
    }
    if let Some(first) = first {
        first.set(envelope);
    }
    Some(())
}
