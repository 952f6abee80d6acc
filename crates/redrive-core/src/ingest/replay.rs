//! Reads the records of the replay lane.

use super::{NoOperationId, from_source, join_key};
use crate::config::policy::Policy;
use crate::record::Record;
use crate::record::envelope::{Envelope, Identity, RetryState};
use crate::record::facts::Facts;
use crate::record::headers::first_origin::FirstOrigin;
use crate::record::headers::input::{InputCopy, Position};
use crate::record::headers::place::{Place, stored_sent_through};
use crate::record::headers::read::{
    ControlHeaders, HeaderProblem, LONGEST_WAIT, decimal, id, last_failure, non_negative, origin,
    parsed, read_held, read_retry_state, time, topic,
};
use crate::record::headers::{BadControlHeader, expiry, name, replay};
use crate::record::replay::{Replay, ReplayKind};
use crate::record::version::Version;
use crate::time::Timestamp;

/// A record of the replay lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplayRecord {
    /// The original record, or its edited version.
    pub envelope: Envelope,
    /// The requested operation.
    pub errand: ReplayKind,
    /// `redrive-due`: if set, the record first waits in a tier.
    pub due: Option<Timestamp>,
    /// The operator who started the replay, if known.
    pub operator: Option<String>,
    /// An error if the configured operation id is missing.
    pub named: Result<(), NoOperationId>,
}

/// Parses a record of the replay lane. An id without a control header is looked up as for a source
/// record.
///
/// # Errors
///
/// Returns the first invalid control header.
pub fn read_replay_record(
    record: &Record,
    policy: &Policy,
) -> Result<ReplayRecord, BadControlHeader> {
    let control = ControlHeaders(&record.headers);
    let errand = control
        .optional(&name::ERRAND, parsed)?
        .unwrap_or(ReplayKind::Replay);
    if matches!(errand, ReplayKind::Expedite | ReplayKind::Cancel(_)) {
        let mut envelope = read_held(record)?;
        envelope.life.is_by_reference = control.optional(&name::PAYLOAD_REF, id)?.is_some();
        join_key(&mut envelope, policy);
        return Ok(ReplayRecord {
            envelope,
            errand,
            due: None,
            operator: None,
            named: Ok(()),
        });
    }
    let life = read_life(&control, &errand)?;
    let due = control.optional(&name::DUE, time)?;
    if due.is_some_and(|due| due.since(record.timestamp) > LONGEST_WAIT) {
        return Err(BadControlHeader {
            name: name::DUE,
            problem: HeaderProblem::OutOfBounds,
        });
    }
    let at_origin = Record {
        timestamp: control.required(&name::ORIGIN_TIMESTAMP, time)?,
        ..record.clone()
    };
    let (found, named) = from_source(
        at_origin,
        record.fields(),
        origin(&control, topic)?,
        &policy.identity,
    );
    let operation_id = control.optional(&name::OPERATION_ID, id)?;
    let named = if operation_id.is_some() {
        Ok(())
    } else {
        named
    };
    let identity = Identity {
        event_id: control
            .optional(&name::EVENT_ID, id)?
            .or(found.identity.event_id.clone()),
        operation_id: operation_id.or(found.identity.operation_id.clone()),
    };
    let version = control.optional(&name::VERSION, |value| decimal(value).map(Version))?;
    let schema_id = control.optional(&name::SCHEMA_ID, non_negative)?;
    let mut envelope = Envelope {
        identity,
        version,
        schema_id,
        life,
        facts: read_facts(&control, &errand, policy)?.boxed(),
        ..found
    };
    join_key(&mut envelope, policy);
    if errand == ReplayKind::Import {
        envelope.life.last_failure = Some(last_failure(&control)?);
        envelope.life.is_by_reference = control.optional(&name::PAYLOAD_REF, id)?.is_some();
    }
    Ok(ReplayRecord {
        envelope,
        errand,
        due,
        operator: control.optional(&name::OPERATOR, parsed)?,
        named,
    })
}

/// The retry state with the replay. Only an import keeps its counts.
fn read_life(
    control: &ControlHeaders<'_>,
    errand: &ReplayKind,
) -> Result<RetryState, BadControlHeader> {
    let replay = replay(control)?.ok_or(BadControlHeader {
        name: name::REPLAY_ID,
        problem: HeaderProblem::Missing,
    })?;
    let count = |name| {
        let count = control.optional(name, non_negative)?.unwrap_or(0);
        Ok(if *errand == ReplayKind::Import {
            count
        } else {
            0
        })
    };
    let life = read_retry_state(control, count(&name::ATTEMPT)?, count(&name::EXECUTIONS)?)?;
    Ok(RetryState {
        replay: Some(
            Replay {
                errand: Some(errand.clone()),
                ..replay
            }
            .into(),
        ),
        ..life
    })
}

/// The facts that a replay keeps.
fn read_facts(
    control: &ControlHeaders<'_>,
    errand: &ReplayKind,
    policy: &Policy,
) -> Result<Facts, BadControlHeader> {
    let mut facts = Facts {
        ignores_expiry: expiry::stored(control)?,
        ..Facts::default()
    };
    // An import may come from another pipeline.
    if *errand != ReplayKind::Import {
        facts.place = Place::stored(control)?;
        facts.sent_through = stored_sent_through(control)?;
    }
    if policy.consumer.is_some() {
        facts.first_origin = FirstOrigin::stored(control)?;
    }
    if policy.sources.is_some() {
        // An offset in the input topic of another pipeline means nothing here.
        facts.copy = InputCopy::stored(control)?
            .filter(|copy| matches!(&copy.position, Position::At(at) if at.topic == policy.source));
    }
    Ok(facts)
}
