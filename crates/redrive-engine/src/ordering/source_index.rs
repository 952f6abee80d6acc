//! Finds out whether a replayed record is the last of its key in the source.
//!
//! 1. A scan reads the keys of a section that starts at the record. A resend continues there.
//! 2. From then on, each source record that the task reads updates these keys.
//! 3. Further scans cover everything that this or an earlier owner can have read before step 2.
//!
//! So no record falls between the scans and the decision, and the source never pauses.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use redrive_core::config::policy::{OrderKey, Policy};
use redrive_core::record::completeness::Completeness;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::source_scan::{LastRecord, SourceRank, SourceScan};
use redrive_core::time::Monotonic;

use crate::context::Context;
use crate::lane::LaneState;
use crate::output::Output;
use crate::state::ordering::KeyOrder;
use crate::state::ordering::source_index::SourceIndex;
use crate::task::Task;

/// The offsets of a section, and of one scan. Their keys take at most about 3 MB.
const SECTION: i64 = 50_000;

/// An unused index is dropped with the next commit after this time.
const MAX_IDLE: Duration = Duration::from_secs(60);

/// Returns `None` until the scans have ended. The record's `offset` must be committed.
pub(super) fn rank(
    task: &mut Task,
    envelope: &Envelope,
    offset: Offset,
    cx: &mut Context<'_>,
) -> Option<SourceRank> {
    let last = last_of_key(task, envelope, offset, cx)?;
    let rank = rank_against(last, envelope, offset);
    Some(if has_case(envelope) && cx.policy.partial_rows {
        rank.among_partial_rows(Completeness::of(envelope))
    } else {
        rank
    })
}

/// Whether the records of a key end with the record at `offset`, or with the later one at `through`.
/// Returns `None` until the scans have ended. Both must be committed.
pub(super) fn ends_at(
    task: &mut Task,
    envelope: &Envelope,
    offset: Offset,
    through: Offset,
    cx: &mut Context<'_>,
) -> Option<bool> {
    let last = last_of_key(task, envelope, offset, cx)?;
    Some(if through > offset {
        last.is_some_and(|last| last.offset == through)
    } else {
        rank_against(last, envelope, offset) == SourceRank::Last
    })
}

fn rank_against(last: Option<LastRecord>, envelope: &Envelope, offset: Offset) -> SourceRank {
    let own = LastRecord {
        offset,
        ..envelope.into()
    };
    SourceRank::of(own, last, has_case(envelope))
}

fn has_case(envelope: &Envelope) -> bool {
    let replay = envelope.life.replay.as_ref();
    replay.is_some_and(|replay| replay.case.is_some())
}

/// The last source record of a key from `offset` on, if it has one. Returns `None` until the scans have
/// ended.
fn last_of_key(
    task: &mut Task,
    envelope: &Envelope,
    offset: Offset,
    cx: &mut Context<'_>,
) -> Option<Option<LastRecord>> {
    let end = read_end(task.lane(Lane::Source)?);
    let hasher = task.order.hasher();
    match slot(&mut task.order)? {
        Some(index) if !index.unscanned.is_empty() => None,
        Some(index) if index.section.contains(&offset) => {
            index.used_at = cx.now.mono;
            let key = hasher.hash(cx.policy.order.key_of(envelope)?);
            Some(index.last.get(&key).copied())
        }
        slot @ (Some(_) | None) => {
            *slot = Some(SourceIndex {
                section: first_section(offset..end),
                unscanned: offset..end,
                hasher,
                last: BTreeMap::new(),
                used_at: cx.now.mono,
            });
            request_scan(task, offset..end, cx);
            None
        }
    }
}

/// Whether compaction may have removed a later record of the key than the last one that was scanned.
///
/// It removes a tombstone only after the earlier records of the same record key. But a partition that
/// is ordered as a whole keeps those of other record keys, and a scan cannot tell the offset of a
/// removed tombstone from that of a transaction marker.
pub(super) fn may_miss_tombstone(keys: &KeyOrder, last: Offset, policy: &Policy) -> bool {
    let store = keys.store.as_deref();
    let index = store.and_then(|store| store.source_index.as_ref());
    // An input topic is never compacted.
    policy.sources.is_none()
        && policy.order.key == OrderKey::Partition
        && index.is_some_and(|index| last.next() < index.unscanned.end)
}

pub(crate) fn on_source_record(keys: &mut KeyOrder, envelope: &Envelope, policy: &Policy) {
    if let Some(Some(index)) = slot(keys) {
        index.on_source_record(envelope, &policy.order);
    }
}

pub(crate) fn on_scanned(task: &mut Task, scan: SourceScan, cx: &mut Context<'_>) -> Option<()> {
    let end = read_end(task.lane(Lane::Source)?);
    let index = slot(&mut task.order)?.as_mut()?;
    if scan.offsets == index.section {
        index.last = scan.last;
        index.unscanned.end = end;
    } else if scan.is_truncated {
        // Any key may have had a later record among the deleted ones.
        index.last.clear();
    } else {
        for (key, record) in scan.last {
            index.update(key, record);
        }
    }
    index.used_at = cx.now.mono;
    index.unscanned.start = if index.last.is_empty() {
        end
    } else {
        scan.offsets.end
    };
    let rest = index.unscanned.clone();
    if !rest.is_empty() {
        request_scan(task, rest, cx);
    }
    Some(())
}

pub(crate) fn drop_if_idle(keys: &mut KeyOrder, now: Monotonic) {
    if let Some(slot) = slot(keys) {
        slot.take_if(|index| index.unscanned.is_empty() && now.since(index.used_at) >= MAX_IDLE);
    }
}

fn request_scan(task: &Task, offsets: Range<Offset>, cx: &mut Context<'_>) {
    cx.outbox.push(Output::ScanSource(Box::new(SourceScan {
        partition: task.partition,
        epoch: task.epoch,
        offsets: first_section(offsets),
        hasher: task.order.hasher(),
        last: BTreeMap::new(),
        is_truncated: false,
    })));
}

fn first_section(Range { start, end }: Range<Offset>) -> Range<Offset> {
    start..end.min(Offset(start.0.saturating_add(SECTION)))
}

/// No owner has read the source beyond this offset.
fn read_end(source: &LaneState) -> Offset {
    let committed = source.finished.end().unwrap_or(source.committed);
    source.next_read.max(source.initial_end).max(committed)
}

fn slot(keys: &mut KeyOrder) -> Option<&mut Option<SourceIndex>> {
    Some(&mut keys.store.as_deref_mut()?.source_index)
}
