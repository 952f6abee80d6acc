//! Orders tombstones that have no version, for `tombstone-without-version = "next"`.
//!
//! Such a tombstone deletes the record that precedes it in the source. It takes the next version
//! only if that record is the newest of its key.

use super::{Candidate, Decision, KeyView, is_forced};
use crate::config::policy::Policy;
use crate::record::class::Reason;
use crate::record::envelope::Envelope;
use crate::record::headers::input;
use crate::record::position::Lane;
use crate::state::Floor;
use crate::state::guard::{SourcePosition, Version};
use crate::worker::event::Dropped;

/// Whether a record is neither a retry nor a replay.
pub const fn is_in_source_order(lane: Lane, envelope: &Envelope) -> bool {
    !matches!(lane, Lane::Tier(_) | Lane::Replay) && envelope.life.replay.is_none()
}

/// Where a tombstone belongs among the versions of its key, or its fate if that is unknown.
pub(super) fn infer_version(tombstone: &Envelope, key: &KeyView<'_>) -> Result<Version, Decision> {
    let Some(Floor { version, position }) = newest(key) else {
        // At or below the usual first version.
        return Ok(Version(0));
    };
    let own = SourcePosition::of(tombstone);
    if own == position {
        return Ok(version);
    }
    let is_late = key
        .source_order
        .is_some_and(|(order, hash)| order.late.contains_key(&hash));
    let ambiguity = match &tombstone.life.replay {
        Some(replay) if replay.is_forced => None,
        _ if own.precedes(position) => Some("that version has a higher source offset"),
        Some(_) => Some("the tombstone is replayed"),
        None if is_late => Some("the source record before the tombstone was stale"),
        None => None,
    };
    let is_deleted =
        position.is_tombstone() && key.newest.is_some_and(|applied| applied.version == version);
    let detail = match (ambiguity, version.next()) {
        (None, Some(next)) => return Ok(next),
        (None, None) => {
            format!("the tombstone has no version, and no version can follow {version}")
        }
        // It may be a repeat.
        (Some(_), _) if is_deleted => return Err(Decision::Drop(Dropped::Duplicate)),
        (Some(cause), _) => format!(
            "the tombstone has no version and may be older than version {version}, because \
             {cause}; to delete the key, replay it with --force-version"
        ),
    };
    Err(Decision::Reject(Reason::NoVersion, detail))
}

/// Whether a retry or a replay may precede the tombstone that deleted its key. Its version can be
/// higher than the one that the tombstone was assigned.
pub(super) fn may_be_deleted(
    policy: &Policy,
    envelope: &Envelope,
    candidate: Candidate,
    key: &KeyView<'_>,
) -> bool {
    // `topics grow` moves no key that has records in a tier, so a record that this task read from
    // its own partition follows a tombstone that was moved here. Dead letters outlast a move, and
    // retries outlast a change of the source and its rollback, so those prove nothing.
    let follows_move = |tombstone: SourcePosition| {
        let origin = &input::position(envelope);
        envelope.life.replay.is_none()
            && (&origin.topic, origin.partition) == (&policy.source, candidate.task)
            && tombstone.is_in_other_partition(origin)
    };
    // A dead letter keeps its offset of the old cluster, and the tombstone has one of the mirror.
    let is_comparable = envelope.life.replay.is_none()
        || candidate
            .case_floor
            .is_none_or(|floor| floor.precedes(envelope.origin_timestamp));
    !is_in_source_order(candidate.lane, envelope)
        && envelope.value.is_some()
        && !is_forced(envelope)
        && newest(key).is_some_and(|Floor { position, .. }| {
            position.is_tombstone()
                && !(is_comparable && position.precedes(SourcePosition::of(envelope)))
                && !follows_move(position)
        })
}

/// The newest version of a key that may have taken effect.
fn newest(key: &KeyView<'_>) -> Option<Floor> {
    let (order, hash) = key.source_order?;
    let position = order.applied.get(hash);
    let applied = key.newest.zip(position).map(|(entry, position)| Floor {
        version: entry.version,
        position,
    });
    let floor = key.attempts.and_then(|attempts| attempts.floor);
    floor
        .into_iter()
        .chain(applied)
        .max_by_key(|candidate| candidate.version)
}
