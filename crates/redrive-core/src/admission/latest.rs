//! The decisions of `guard = "latest"`. A version is stale below the newest success of its key, and
//! below the newest [attempt](Attempts) that may have taken effect.

use std::sync::Arc;

use super::{Candidate, Decision, KeyView, is_forced, tombstone, unless_forced};
use crate::config::policy::{Equal, Latest, Policy};
use crate::record::cdc::PARTIAL_ROW;
use crate::record::class::{Reason, ReasonName};
use crate::record::completeness::Completeness;
use crate::record::envelope::Envelope;
use crate::record::position::Lane;
use crate::record::version::is_order_ambiguous;
use crate::state::guard::{Precision, Version, fingerprint};
use crate::state::{Attempts, EarlierFailure};
use crate::worker::event::Dropped;

/// Whether a record comes in source order, so that no later record of its key is committed.
pub const fn is_first_delivery(lane: Lane, envelope: &Envelope) -> bool {
    matches!(lane, Lane::Source | Lane::Held) && envelope.life.replay.is_none()
}

/// With offsets as versions, whether no later record of the key is known to have reached the handler.
pub fn is_current(attempts: Option<&Attempts>, lane: Lane, envelope: &Envelope) -> bool {
    match envelope.version {
        Some(version) if !is_first_delivery(lane, envelope) => {
            attempts.is_some_and(|of| of.is_pending(version))
        }
        // A retry without a version is older than the guard, and than any floor.
        version => version >= attempts.and_then(Attempts::floor_version),
    }
}

/// Aligns the version of a record with the highest one of its key, which may have another precision.
pub(super) fn align_version(policy: &Policy, envelope: &mut Arc<Envelope>, key: &KeyView<'_>) {
    if let Some(version) = envelope.version
        && policy.version_precision == Precision::Microseconds
    {
        let highest = floor(key).max(key.newest.map(|entry| entry.version));
        Arc::make_mut(envelope).version = Some(Precision::Microseconds.align(version, highest));
    }
}

pub(super) fn decide(
    policy: &Policy,
    rules: &Latest,
    envelope: &mut Arc<Envelope>,
    candidate: Candidate,
    key: &KeyView<'_>,
) -> Decision {
    let mut version = envelope.version;
    let decision = if policy.order.uses_offsets() {
        by_offset(envelope, candidate.lane, key)
    } else {
        // Any other record without a version was rejected at its intake.
        let own = match version.map_or_else(|| tombstone::infer_version(envelope, key), Ok) {
            Ok(own) => own,
            Err(decision) => return decision,
        };
        version = Some(own);
        by_version(policy, rules, (envelope, own), candidate, key)
    };
    if decision != Decision::Admit {
        return decision;
    }
    if !candidate.is_filtered
        && let Some(rejection) = reject_partial_row(policy, envelope, key)
    {
        return rejection;
    }
    if envelope.version != version {
        Arc::make_mut(envelope).version = version;
    }
    Decision::Admit
}

/// No applied version is stored for offsets, so the newest success is an uncommitted one.
fn by_offset(envelope: &Envelope, lane: Lane, key: &KeyView<'_>) -> Decision {
    let version = envelope.version;
    let newest = key.newest.map(|entry| entry.version);
    if (newest.is_none() || newest < version) && is_current(key.attempts, lane, envelope) {
        return Decision::Admit;
    }
    let why = if newest.is_some() && newest == version {
        Dropped::Duplicate
    } else {
        Dropped::Stale
    };
    unless_forced(envelope, Decision::Drop(why))
}

fn by_version(
    policy: &Policy,
    rules: &Latest,
    (envelope, version): (&Envelope, Version),
    candidate: Candidate,
    key: &KeyView<'_>,
) -> Decision {
    let highest = floor(key).max(key.newest.map(|entry| entry.version));
    if let Some(highest) = highest
        && is_order_ambiguous(version, highest, envelope.origin_timestamp)
    {
        let detail = format!(
            "of the versions `{version}` and `{highest}`, one looks like Unix seconds without a fraction; \
             write every version with a fraction, and replay this record with --force-version if it is the newer one"
        );
        return unless_forced(envelope, Decision::Reject(Reason::VersionConflict, detail));
    }
    let stopped = match key.newest {
        Some(newest) if newest.version > version => Some(Decision::Drop(Dropped::Stale)),
        Some(newest) if newest.version == version => match rules.equal {
            _ if newest.tag == fingerprint(envelope.value.as_deref()) => {
                Some(Decision::Drop(Dropped::Duplicate))
            }
            Equal::Drop => Some(Decision::Drop(Dropped::Duplicate)),
            Equal::Apply => None,
            Equal::Conflict => Some(Decision::Reject(
                Reason::VersionConflict,
                format!("version `{version}` is applied with another value"),
            )),
        },
        Some(_) | None => None,
    };
    if let Some(decision) = stopped {
        return unless_forced(envelope, decision);
    }
    if Some(version) < floor(key) {
        return unless_forced(envelope, Decision::Drop(Dropped::Stale));
    }
    if tombstone::may_be_deleted(policy, envelope, candidate, key) {
        let detail = format!(
            "a tombstone may have deleted the key after version {version}; to recreate the \
             key, replay the record with --force-version"
        );
        return Decision::Reject(Reason::VersionConflict, detail);
    }
    Decision::Admit
}

/// A row without some of its columns must not supersede a failed record, which may have them.
pub fn reject_partial_row(
    policy: &Policy,
    envelope: &Envelope,
    key: &KeyView<'_>,
) -> Option<Decision> {
    if !policy.partial_rows {
        return None;
    }
    let order = &policy.order;
    let newest = key.newest.map(|entry| entry.version);
    let failed = key
        .attempts?
        .failure_before(newest, envelope.version?, order.uses_offsets())?;
    if is_forced(envelope) || Completeness::of(envelope) == Completeness::Complete {
        return None;
    }
    let next = if order.parks() {
        "replay the key's dead letters together with --key, after reopening that case if it is \
         closed, or send the whole row with a snapshot"
    } else {
        "replay this record after it, and set `order.while-retrying = \"park\"`"
    };
    let detail = match failed {
        EarlierFailure::Version(failed) => format!(
            "the row lacks an unchanged column, and version {failed} of its key has not succeeded; {next}"
        ),
        EarlierFailure::Unlisted => {
            "the row lacks an unchanged column, and its key has too many dead letters to check their \
             order; send the whole row with a snapshot, or replay them all with --key and \
             --force-version"
                .to_owned()
        }
    };
    let reason = Reason::Named(ReasonName::from_static(PARTIAL_ROW));
    Some(Decision::Reject(reason, detail))
}

fn floor(key: &KeyView<'_>) -> Option<Version> {
    key.attempts.and_then(Attempts::floor_version)
}
