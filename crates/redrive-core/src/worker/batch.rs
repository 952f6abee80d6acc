//! Handler calls that carry several records: their results, and which records may share one.

use bytes::Bytes;

use crate::failure::classify::classify;
use crate::failure::outcome::{Cause, Failure, INCOMPLETE_REQUEST, Outcome};
use crate::failure::rule::Rule;
use crate::record::class::Class;
use crate::record::envelope::{DeliveryId, Envelope};
use crate::worker::breaker::is_outage_status;
use crate::worker::event::Delivery;

/// Identifies a batch within one worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchId(pub u64);

/// The records of one handler call. They may belong to different tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub id: BatchId,
    pub deliveries: Vec<Delivery>,
}

/// How a batch has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchResult {
    pub id: BatchId,
    pub outcomes: Vec<(DeliveryId, Outcome)>,
    pub scope: OutcomeScope,
    /// The records that were not sent because the filter excludes them. They have no outcome.
    pub excluded: Vec<DeliveryId>,
}

/// What the outcomes of a batch refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutcomeScope {
    /// The handler has reported on each record.
    Record,
    /// The call has failed, and every record that it carried has that failure.
    Call,
    /// The worker has lost a task of the batch, and has cancelled the call so that it cannot follow
    /// the new owner's calls. Every record that it carried has [`Cause::Cut`].
    Cancelled,
}

/// The bytes that a record adds to a request, at most, unless its value is converted to JSON. That
/// is its key, value, headers and ids in base64, and an allowance for the other attributes.
pub fn estimated_size(envelope: &Envelope) -> usize {
    let identity = [&envelope.identity.event_id, &envelope.identity.operation_id];
    let ids: usize = identity.into_iter().flatten().map(Bytes::len).sum();
    let names = 2 * (ids + envelope.origin.topic.as_str().len());
    (envelope.weight() + names) / 3 * 4
}

/// The ids that no other record of a batch may have: results name a record by its event id or by its
/// own CloudEvents id, and a handler deduplicates by the operation id.
pub fn ids(envelope: &Envelope) -> impl Iterator<Item = Bytes> {
    let own = envelope.foreign.iter().filter_map(|header| {
        let is_id = header.name.as_str().eq_ignore_ascii_case("ce_id");
        if is_id { header.value.clone() } else { None }
    });
    own.chain([envelope.event_id()])
        .chain(envelope.identity.operation_id.clone())
}

/// Whether a batch that has failed in this way is sent again in halves: one record may be the
/// cause, and the call can be repeated.
pub fn is_split_after(rules: &[Rule], failure: &Failure) -> bool {
    let cause = &failure.cause;
    if cause.precedes_call() || cause.follows_success() || !failure.had_no_effect() {
        return false;
    }
    match classify(rules, failure).verdict.class {
        Class::Permanent | Class::Poison => true,
        Class::Transient if failure.retry_after.is_some() => false,
        // Some servers cut off a large request.
        Class::Transient => {
            matches!(cause, Cause::Status { status, .. } if !is_outage_status(*status))
                || matches!(cause, Cause::Named { reason, .. } if *reason == INCOMPLETE_REQUEST)
        }
        Class::Throttled | Class::Unknown => false,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::failure::rule::Condition;

    fn failure(cause: Cause) -> Failure {
        Failure::new(cause, "")
    }

    #[test]
    fn a_batch_is_split_after_a_refusal_or_an_exception_but_not_after_an_outage() {
        let splits = |status| is_split_after(&[], &failure(Cause::status(status)));
        assert_eq!([400, 413, 422, 500].map(splits), [true; 4]);
        assert_eq!([200, 408, 429, 502, 503, 504].map(splits), [false; 6]);
        assert!(!is_split_after(&[], &failure(Cause::NotSent)));
    }

    #[test]
    fn a_transient_failure_that_asks_for_a_wait_is_not_repeated_at_once() {
        let splits = |status| {
            let failure = Failure {
                retry_after: Some(Duration::from_secs(60)),
                ..failure(Cause::status(status))
            };
            is_split_after(&[], &failure)
        };
        assert_eq!([500, 413].map(splits), [false, true]);
    }

    #[test]
    fn a_timeout_is_not_repeated_in_halves_even_if_a_rule_makes_it_permanent() {
        let rule = Rule {
            when: Condition {
                sent: Some(true),
                ..Condition::default()
            },
            class: Class::Permanent,
            reason: None,
            tiers: None,
            line: None,
        };
        assert!(!is_split_after(&[rule], &failure(Cause::TimedOut)));
    }
}
