//! Where the lanes of a restored task resume, with their finished offsets. It follows the restorer
//! of `redrive-kafka`, and uses the same readers of the stored formats.

use std::collections::BTreeMap;

use redrive_core::config::policy::Policy;
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::commit_mark::ResumeState;
use redrive_core::state::deferred::{BackloggedTopics, SourceId, StoredDeferrals};
use redrive_core::state::finished::FinishedEntries;
use redrive_core::state::tier_counts::{TierCount, TierCounts, TierPosition};
use redrive_core::state::{PositionAccuracy, StateEntry};
use redrive_core::state::{Setting, loss};
use redrive_core::worker::event::{LaneStart, Restored};

/// What the brokers have of one lane.
pub(crate) struct StoredLane<'a> {
    pub(crate) lane: Lane,
    /// The group's offset and its metadata.
    pub(crate) committed: Option<(i64, &'a str)>,
    pub(crate) log: std::ops::Range<i64>,
}

/// Sets the positions in `found`, which has the commit mark, from the lanes and the state topic.
pub(crate) fn restore<'a>(
    policy: &Policy,
    lanes: impl Iterator<Item = StoredLane<'a>>,
    state: impl Iterator<Item = &'a Record>,
    found: &mut Restored,
) {
    let mut entries = FinishedEntries::default();
    let mut checkpoints = BTreeMap::new();
    let mut deferrals = StoredDeferrals::default();
    for record in state {
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        entries.take(key, value);
        deferrals.take(record.offset, key, value);
        match StateEntry::read(key, value).expect("a readable entry") {
            StateEntry::Position { lane, position } => drop(checkpoints.insert(lane, position)),
            StateEntry::Pause(pause) => found.pause = pause,
            StateEntry::Setting(Setting::Loss) => {
                found.stored_loss = value.and_then(loss::from_value);
            }
            StateEntry::Return(id) => found.returns.set(id, value),
            StateEntry::JobSlot(id) => found.job_slots.set(id, value),
            _ => {}
        }
    }
    let is_stale = found
        .mark
        .is_some_and(|mark| mark.resume == ResumeState::Stale);
    found.is_mark_missing = found.mark.is_none() && !checkpoints.is_empty();
    found.lanes = Vec::new();
    found.ends = Vec::new();
    found.finished.entries = entries.lanes();
    let counted = found.mark.and_then(|mark| mark.deferred);
    *found.finished.deferrals = deferrals.restore(SourceId::new(&policy.source, None), counted);
    let mut tier_counts = TierCounts::default();
    for StoredLane {
        lane,
        committed,
        log,
    } in lanes
    {
        let name = policy.name_of(lane);
        let start = Offset(log.start);
        let end = Offset(log.end);
        if let (Lane::Source, Some((_, metadata))) = (lane, committed) {
            found.finished.deferrals.backlogged = BackloggedTopics::read(metadata);
            tier_counts = TierCounts::read(metadata);
        }
        let committed = committed.filter(|_| !is_stale || lane == Lane::Control);
        let (offset, standing, done) = match (committed, checkpoints.remove(&name).flatten()) {
            (Some((offset, metadata)), _) => {
                let offset = Offset(offset);
                (offset, None, entries.at_commit(&name, offset, metadata))
            }
            (None, Some(at)) => {
                let done = entries.at_position(&name, at.offset, at.standing);
                (at.offset, Some(at.standing), done)
            }
            (None, None) => (
                Offset(0),
                Some(PositionAccuracy::Exact),
                Ok(Default::default()),
            ),
        };
        let done = done.expect("readable finished offsets");
        let from = offset.max(start);
        if offset < start {
            let lost = start.since(offset) - done.count_in(offset..start);
            *found.deleted.get_or_insert(0) += lost;
        }
        found.lanes.push(match standing {
            None if offset == from => LaneStart::Committed(from),
            None | Some(PositionAccuracy::Exact) => LaneStart::Fresh(from),
            Some(PositionAccuracy::AtLeast) => LaneStart::Stale { from, to: end },
        });
        if matches!(lane, Lane::Tier(_)) {
            let count = tier_counts.at(TierPosition::new(name.as_bytes(), from, done.count()));
            let count = count.unwrap_or(TierCount::from_end(from, end));
            found.tier_counts.insert(lane, count);
        }
        found.ends.push(end);
        found.finished.lanes.insert(lane, done);
    }
}
