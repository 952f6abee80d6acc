//! Checks that a decoded record has what the pipeline requires, whatever the state of its key.

use std::sync::Arc;

use crate::config::policy::Policy;
use crate::failure::classify::classify_undecodable;
use crate::ingest::NoOperationId;
use crate::record::class::{Class, Reason, Verdict};
use crate::record::completeness::Completeness;
use crate::record::decoded::{DecodeError, Decoding, Undecodable, fields_in, schema_id_in};
use crate::record::envelope::Envelope;
use crate::record::headers::read_source_due_time;
use crate::record::unsettled::Unsettled;
use crate::state::guard::extract::read_order;
use crate::time::Timestamp;

/// What the codec has found out about a record.
#[derive(Clone, Debug)]
pub struct Inspection {
    pub decoding: Decoding,
    /// Whether the filter excludes it.
    pub is_filtered: bool,
}

impl Inspection {
    fn unsettled(&self) -> Option<&Unsettled> {
        fields_in(&self.decoding)?.unsettled.as_ref()
    }
}

/// The result of the checks.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Intake {
    /// The record continues to [`admit`](super::admit), unless it is [unsettled](Unsettled::of).
    Ready,
    /// As `Ready`, but its due header names this future time.
    Delayed(Timestamp),
    /// Its schema has not been fetched yet.
    Undecoded,
    Filtered,
    /// It becomes a dead letter. The detail is not masked.
    Rejected(Verdict, String),
}

impl Intake {
    /// Checks a record that has no attempts yet, a source record or a replay, and completes its ids.
    pub fn of_first_delivery(
        policy: &Policy,
        envelope: &mut Arc<Envelope>,
        operation_id: Result<(), NoOperationId>,
        found: &Inspection,
        now: Timestamp,
    ) -> Self {
        if let Some(id) = schema_id_in(&found.decoding) {
            Arc::make_mut(envelope).schema_id = Some(id);
        }
        if let Some(id) = policy.default_id.of(envelope) {
            Arc::make_mut(envelope).identity.event_id = Some(id);
        }
        // An undecodable value has no id either. The decoding error is the one to report.
        if found.is_filtered
            || found.unsettled().is_some()
            || matches!(found.decoding.as_deref(), Some(Err(_)))
        {
            return Self::of(policy, envelope, found);
        }
        if let Err(missing) = operation_id {
            return Self::rejected(Class::Permanent, Reason::NoOperationId, missing.to_string());
        }
        let intake = Self::of(policy, envelope, found);
        let (Self::Ready, Some(name)) = (&intake, &policy.due) else {
            return intake;
        };
        match read_source_due_time(&envelope.foreign, name, now) {
            Ok(Some(due)) if due > now => Self::Delayed(due),
            Ok(_) => Self::Ready,
            Err(bad) => {
                let detail = format!(
                    "{bad}: it takes seconds or milliseconds since 1970 as text, or RFC 3339, at most 366 days ahead"
                );
                Self::rejected(Class::Poison, Reason::BadControlHeader, detail)
            }
        }
    }

    /// Checks any delivery, and reads its order key and its version. A record that the filter excludes
    /// need not have what the pipeline requires of others.
    pub fn of(policy: &Policy, envelope: &mut Arc<Envelope>, found: &Inspection) -> Self {
        let decoded = match found.decoding.as_deref() {
            None => None,
            Some(Ok(decoded)) => Some(decoded),
            Some(Err(DecodeError::NotYet)) => return Self::Undecoded,
            // Its key and its version may be outside a value that cannot be decoded.
            Some(Err(DecodeError::Never(_))) if found.is_filtered => None,
            Some(Err(DecodeError::Never(Undecodable { detail, reason, .. }))) => {
                let verdict = classify_undecodable(&policy.failure.rules, reason.clone()).verdict;
                return Self::Rejected(verdict, detail.clone());
            }
        };
        if policy.partial_rows {
            Completeness::in_decoding(&found.decoding).set(Arc::make_mut(envelope));
        }
        let order = read_order(envelope, decoded, policy);
        if let Some(why) = found.unsettled() {
            Arc::make_mut(envelope).facts_mut().unsettled = Some(why.clone());
            return Self::Ready;
        }
        match order {
            // Its version must pass the guard, or the next one would wait for it.
            Ok(()) if policy.order.mode.is_contiguous() => Self::Ready,
            _ if found.is_filtered => Self::Filtered,
            Ok(()) => Self::Ready,
            Err((reason, detail)) => Self::rejected(Class::Permanent, reason, detail),
        }
    }

    const fn rejected(class: Class, reason: Reason, detail: String) -> Self {
        Self::Rejected(Verdict { class, reason }, detail)
    }
}
