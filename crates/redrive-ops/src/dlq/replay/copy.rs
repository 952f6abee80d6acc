//! Builds the copy of a record for the replay lane.

use crate::dlq::dead_letter::{DeadLetter, header, origin_headers, record};
use crate::dlq::replay::job::Job;
use crate::dlq::replay::{ParsedOptions, ReplayMode};
use redrive_core::class::{Class, Reason};
use redrive_core::headers::{self, name};
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::replay::ReplayKind;
use redrive_core::time::Timestamp;

/// The headers that a replay keeps, besides the origin and the operation id.
const KEPT: [HeaderName; 6] = [
    name::EVENT_ID,
    name::FIRST_ATTEMPT_AT,
    name::FIRST_FAILED_AT,
    name::FIRST_CLASS,
    name::FIRST_REASON,
    name::FIRST_LANE,
];

/// The headers that are kept unless the value is edited.
const OF_VALUE: [HeaderName; 2] = [name::VERSION, name::SCHEMA_ID];

/// Copies a dead letter or a source record.
pub(super) fn of(
    letter: DeadLetter,
    Job { id, by, order, .. }: &Job,
    rules: &ParsedOptions,
    now: Timestamp,
) -> Record {
    // With these reasons the operation id header holds only the event id as a fallback. The task
    // owner extracts the real one again.
    let is_named = !matches!(
        letter.parsed(&name::REASON),
        Some(Reason::NoOperationId | Reason::DecodeFailed | Reason::UnknownSchema)
    );
    let is_kept = |header: &&Header| {
        KEPT.contains(&header.name)
            || is_named && header.name == name::OPERATION_ID
            || order.kind != ReplayMode::Edit && OF_VALUE.contains(&header.name)
    };
    let in_doubt = letter.parsed(&name::CLASS) == Some(Class::Unknown)
        || letter.parsed(&name::IN_DOUBT) == Some(true);
    let mut own: Vec<Header> = letter
        .record
        .headers
        .iter()
        .filter(is_kept)
        .cloned()
        .collect();
    own.extend(origin_headers(&letter.id.origin, letter.case.born));
    own.extend([
        header(name::REPLAY_ID, id),
        header(name::REPLAYS, letter.replays().saturating_add(1)),
    ]);
    own.push(header(name::OPERATOR, by));
    own.extend((order.kind != ReplayMode::Resend).then(|| header(name::CASE, &letter.id)));
    own.extend((order.kind == ReplayMode::Edit).then(|| header(name::ERRAND, ReplayKind::Edit)));
    own.extend((in_doubt && !order.options.verified).then(|| header(name::IN_DOUBT, true)));
    own.extend(
        order
            .options
            .force_version
            .then(|| header(name::FORCED, true)),
    );
    own.extend(rules.wait.map(|wait| header(name::DUE, now.plus(wait))));
    let Record {
        key,
        value,
        headers,
        ..
    } = letter.record;
    let mut all = headers::foreign(headers);
    all.extend(own);
    record(now, key, order.value.clone().or(value), all)
}
