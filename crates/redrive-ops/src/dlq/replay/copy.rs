//! Builds the copy of a record for the replay lane.

use crate::dlq::dead_letter::{DeadLetter, origin_headers};
use crate::dlq::filter::FilterArgs;
use crate::dlq::record_reader::RecordReader;
use crate::dlq::replay::job::Job;
use crate::dlq::replay::mirror_place::Places;
use crate::dlq::replay::plan::Replayer;
use crate::dlq::replay::{ParsedOptions, ReplayMode};
use crate::dlq::select::CaseReader;
use crate::error::DlqError;
use crate::record::{header, record};
use redrive_core::config::policy::OrderPolicy;
use redrive_core::operator::case::CaseId;
use redrive_core::record::class::{Class, Reason};
use redrive_core::record::headers::expiry::IGNORE_EXPIRY;
use redrive_core::record::headers::first_origin::{FIRST_ORIGIN, FIRST_TIMESTAMP};
use redrive_core::record::headers::input::POSITION;
use redrive_core::record::headers::{self, name};
use redrive_core::record::replay::ReplayKind;
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::time::Timestamp;

/// The headers that a replay keeps, besides the origin and the operation id.
const KEPT: [HeaderName; 9] = [
    POSITION,
    FIRST_ORIGIN,
    FIRST_TIMESTAMP,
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
    places: &Places,
    Job { id, by, order, .. }: &Job,
    rules: &ParsedOptions,
    policy: &OrderPolicy,
    now: Timestamp,
) -> Record {
    let in_doubt = is_in_doubt(&letter);
    let mut own = kept_headers(&letter, order.kind);
    if order.kind == ReplayMode::Edit && policy.uses_offsets() {
        own.extend(
            letter
                .text(&name::VERSION)
                .map(|version| header(name::VERSION, version)),
        );
    }
    own.extend([
        header(name::REPLAY_ID, id),
        header(name::REPLAYS, letter.replays().saturating_add(1)),
    ]);
    own.push(header(name::OPERATOR, by));
    if order.kind != ReplayMode::Resend {
        own.push(header(name::CASE, &letter.id));
    }
    if order.kind == ReplayMode::Edit {
        own.push(header(name::ERRAND, ReplayKind::Edit));
    }
    if in_doubt && !order.options.verified {
        own.push(header(name::IN_DOUBT, true));
    }
    if order.options.forces(&letter, policy) {
        own.push(header(name::FORCED, true));
    }
    if order.options.ignore_expiry {
        own.push(header(IGNORE_EXPIRY, true));
    }
    own.extend(rules.wait.map(|wait| header(name::DUE, now.plus(wait))));
    let place = places.get(&(letter.place.partition, letter.place.offset));
    own.extend(place.map(|place| header(name::SOURCE_PLACE, place)));
    own.extend(
        letter
            .sent_through
            .map(|last| header(name::SENT_THROUGH, last)),
    );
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

impl Replayer<'_> {
    /// Builds the replay lane's copy of a dead letter, without writing it. Returns it with the case
    /// id. The copy belongs to no job and reserves no case. `verified` is as in a replay.
    pub fn unsent_copy(&self, case: &str, verified: bool) -> Result<(CaseId, Record), DlqError> {
        let found = CaseReader::new(self.client).find(case, &FilterArgs::default())?;
        let letter = found.letter.ok_or_else(|| {
            DlqError::Input(format!(
                "there is no dead letter for case `{case}`\nhint: redrive dlq ls --state any"
            ))
        })?;
        if letter.parsed(&name::REASON) == Some(Reason::BadHeaderName) {
            return Err(DlqError::Refused(format!(
                "case `{case}` has a header name that is not UTF-8, so no handler can receive it"
            )));
        }
        let is_unknown = letter.parsed(&name::CLASS) == Some(Class::Unknown);
        if is_unknown && !self.client.pipeline.policy.verifies() && !verified {
            return Err(DlqError::Input(format!(
                "case `{case}` has the class `unknown`: the handler may already have processed it\n\
                 hint: check that and pass --verified"
            )));
        }
        let letter = RecordReader::new(self.client)
            .with_payload(letter)?
            .ok_or_else(|| {
                DlqError::NotFound(format!(
                    "case `{case}` only refers to its source record, which has been deleted"
                ))
            })?;
        let mut all = headers::foreign(letter.record.headers.clone());
        all.extend(kept_headers(&letter, ReplayMode::Replay));
        all.extend([header(name::REPLAY_ID, "try"), header(name::REPLAYS, 1)]);
        if is_in_doubt(&letter) && !verified {
            all.push(header(name::IN_DOUBT, true));
        }
        let Record { key, value, .. } = letter.record;
        Ok((letter.id, record(self.client.now(), key, value, all)))
    }
}

/// The control headers that identify the record and its first failure.
fn kept_headers(letter: &DeadLetter, kind: ReplayMode) -> Vec<Header> {
    // With these reasons the operation id header holds only the event id as a fallback. The task
    // owner extracts the real one again.
    let is_named = !matches!(
        letter.parsed(&name::REASON),
        Some(Reason::NoOperationId | Reason::DecodeFailed | Reason::UnknownSchema)
    );
    let is_kept = |header: &&Header| {
        KEPT.contains(&header.name)
            || !letter.has_moved && header.name == name::ORDER_PLACE
            || is_named && header.name == name::OPERATION_ID
            || kind != ReplayMode::Edit && OF_VALUE.contains(&header.name)
    };
    let mut own: Vec<Header> = letter
        .record
        .headers
        .iter()
        .filter(is_kept)
        .cloned()
        .collect();
    own.extend(origin_headers(&letter.id.origin, letter.case.born));
    own
}

/// Whether an earlier call may have taken effect.
fn is_in_doubt(letter: &DeadLetter) -> bool {
    letter.parsed(&name::CLASS) == Some(Class::Unknown)
        || letter.parsed(&name::IN_DOUBT) == Some(true)
}
