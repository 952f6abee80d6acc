//! Orders tombstones that have no version, for `tombstone-without-version = "next"`.
//!
//! Such a tombstone deletes the record that precedes it in the source. It takes the next version
//! only if that record is the newest of its key.

use redrive_core::config::policy::OrderPolicy;
use redrive_core::operator::case::CaseFloor;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::input;
use redrive_core::record::position::{Lane, Partition, TopicName};
use redrive_core::state::guard::{Entry, KeyHash, SourcePosition, Version};
use redrive_core::state::{Attempts, Floor, SourceOrder};
use redrive_core::worker::event::Dropped;

use super::write_ahead::is_redelivery;
use crate::delivery::{Arrival, Disposition, Settled};
use crate::state::ordering::store::{KeyStore, is_forced};

/// Where a tombstone belongs among the versions of its key.
pub(super) enum InferredVersion {
    At(Version),
    /// It may be a repeat, and the key is already deleted.
    Duplicate,
    /// The text is the detail of its dead letter.
    Unknown(String),
}

/// `applied` is the newest success of the key, committed or not.
pub(super) fn infer_version(
    store: &KeyStore,
    key: KeyHash,
    applied: Option<Entry>,
    tombstone: &Envelope,
) -> InferredVersion {
    let Some(Floor { version, position }) = newest(store, key, applied) else {
        // At or below the usual first version.
        return InferredVersion::At(Version(0));
    };
    let own = SourcePosition::of(tombstone);
    if own == position {
        return InferredVersion::At(version);
    }
    let is_late = |order: &SourceOrder| order.late.contains_key(&key);
    let ambiguity = match &tombstone.life.replay {
        Some(replay) if replay.is_forced => None,
        _ if own.precedes(position) => Some("that version has a higher source offset"),
        Some(_) => Some("the tombstone is replayed"),
        None if store.source_order.as_ref().is_some_and(is_late) => {
            Some("the source record before the tombstone was stale")
        }
        None => None,
    };
    let is_deleted =
        position.is_tombstone() && applied.is_some_and(|applied| applied.version == version);
    match (ambiguity, version.next()) {
        (None, Some(next)) => InferredVersion::At(next),
        (None, None) => InferredVersion::Unknown(format!(
            "the tombstone has no version, and no version can follow {version}"
        )),
        (Some(_), _) if is_deleted => InferredVersion::Duplicate,
        (Some(cause), _) => InferredVersion::Unknown(format!(
            "the tombstone has no version and may be older than version {version}, because \
             {cause}; to delete the key, replay it with --force-version"
        )),
    }
}

/// The log that a task reads.
#[derive(Clone, Copy)]
pub(super) struct TaskSource<'a> {
    pub(super) topic: &'a TopicName,
    pub(super) partition: Partition,
    /// Set after a failover.
    pub(super) case_floor: Option<CaseFloor>,
}

/// Whether a retry or a replay may precede the tombstone that deleted its key. Its version can be
/// higher than the one that the tombstone was assigned.
pub(super) fn may_be_deleted(
    store: &KeyStore,
    key: KeyHash,
    lane: Lane,
    applied: Option<Entry>,
    envelope: &Envelope,
    source: TaskSource<'_>,
) -> bool {
    let origin = &input::position(envelope);
    // `topics grow` moves no key that has records in a tier, so a record that this task read from
    // its own partition follows a tombstone that was moved here. Dead letters outlast a move, and
    // retries outlast a change of the source and its rollback, so those prove nothing.
    let follows_move = |tombstone: SourcePosition| {
        envelope.life.replay.is_none()
            && (&origin.topic, origin.partition) == (source.topic, source.partition)
            && tombstone.is_in_other_partition(origin)
    };
    // A dead letter keeps its offset of the old cluster, and the tombstone has one of the mirror.
    let is_comparable = envelope.life.replay.is_none()
        || source
            .case_floor
            .is_none_or(|floor| floor.precedes(envelope.origin_timestamp));
    !is_in_source_order(lane, envelope)
        && envelope.value.is_some()
        && !is_forced(envelope)
        && newest(store, key, applied).is_some_and(|Floor { position, .. }| {
            position.is_tombstone()
                && !(is_comparable && position.precedes(SourcePosition::of(envelope)))
                && !follows_move(position)
        })
}

/// Tracks a settled record. Returns what must be committed with it.
pub(super) fn on_settled(
    store: &mut KeyStore,
    settled: &Settled,
    policy: &OrderPolicy,
) -> Option<Arrival> {
    store.source_order.as_ref()?;
    let envelope = &settled.envelope;
    let version = settled.envelope.version?;
    let key = settled
        .key
        .or_else(|| Some(store.applied.hash(policy.key_of(envelope)?)))?;
    let is_late = if settled.is_filtered {
        // A connector's delete event, which precedes its tombstone, is often filtered out.
        let floor = store.attempts.get(key).and_then(Attempts::floor_version);
        Some(version) < floor.max(store.newest_version(key))
    } else {
        settled.fate == Disposition::Drop(Dropped::Stale)
    };
    let order = store.source_order.as_mut()?;
    if settled.effect.is_some() {
        order.applied.set(key, SourcePosition::of(envelope));
    }
    let is_deferred = matches!(
        settled.fate,
        Disposition::Hold { .. }
            | Disposition::Hop { .. }
            | Disposition::Defer
            | Disposition::Store { .. }
    );
    if is_deferred || !is_in_source_order(settled.read_from.acts_as(settled.id.lane), envelope) {
        None
    } else if is_late {
        order.late.insert(key, input::offset(envelope));
        Some(Arrival::Late)
    } else if settled.key.is_some() {
        order.late.remove(&key).map(|_| Arrival::InOrder)
    } else {
        None
    }
}

const fn is_in_source_order(lane: Lane, envelope: &Envelope) -> bool {
    !is_redelivery(lane) && envelope.life.replay.is_none()
}

/// The newest version of a key that may have taken effect.
fn newest(store: &KeyStore, key: KeyHash, applied: Option<Entry>) -> Option<Floor> {
    let position = store.source_order.as_ref()?.applied.get(key);
    let applied = applied.zip(position).map(|(entry, position)| Floor {
        version: entry.version,
        position,
    });
    let floor = store.attempts.get(key).and_then(|attempts| attempts.floor);
    floor
        .into_iter()
        .chain(applied)
        .max_by_key(|candidate| candidate.version)
}
