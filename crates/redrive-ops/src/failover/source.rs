//! Reads the mirror's source, and decides which records are finished.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;

use super::copies;
use super::decisions::{Decision, Decisions, Kind};
use super::ids::{Id, MSK_HEADER};
use super::mirror::Mirror;
use super::results::Results;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::versions::Versions;
use crate::error::DlqError;
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, OffsetRange, Partition};
use redrive_core::state::deferred::{KeyDigest, SourceId, StoredDeferrals};
use redrive_core::state::failover::{CLOCK_SKEW, MirroredRecord, Proof};
use redrive_core::state::guard::fingerprint;
use redrive_core::time::Timestamp;
use redrive_kafka::reader::range_reader::Stop;
use redrive_topology::model::Pipeline;

/// The waiting copies by their contents, each with its offset on the old cluster.
pub(super) type Waiting = BTreeMap<u128, Option<Offset>>;

/// The records of one task that may be unfinished.
pub(super) struct SourcePartition {
    pub(super) log: OffsetRange,
    /// Earlier records are finished unless they have a waiting copy, or may be deferred.
    finished_before: Offset,
    pub(super) deferred: DeferredReferences,
    pub(super) records: Vec<SourceRecord>,
}

/// The deferred source records of a task. Their offsets cannot be translated, so any record of their
/// keys could be one.
#[derive(Debug, Default)]
pub(super) struct DeferredReferences {
    pub(super) count: u64,
    /// Includes the keys that were deferred at the cut. `None` stands for any key.
    keys: BTreeSet<Option<KeyDigest>>,
}

/// The records of a task that are not repeated because of what operators have decided.
#[derive(Default)]
pub(super) struct Decided<'a> {
    pub(super) by_offset: BTreeMap<Offset, &'a Decision>,
    /// Those that have no result on the mirror, not even a dead letter.
    pub(super) without_result: Vec<&'a Decision>,
    /// The unproven records before an edited one that has stopped their key. They would wait behind it,
    /// and then undo it.
    pub(super) before_edit: Vec<Offset>,
}

pub(super) struct SourceRecord {
    pub(super) record: MirroredRecord,
    pub(super) contents: [u128; 2],
    /// The producer's timestamp, also in an input topic.
    pub(super) born: Timestamp,

    /// Whether its idempotency key does not depend on its offset.
    pub(super) has_portable_key: bool,
    pub(super) id: Id,
    /// Its id before the pipeline changed to content ids.
    pub(super) earlier_id: Option<Id>,
    pub(super) has_msk_header: bool,
}

/// Reads the source. A task with a cut is read from there, from its group offset or from its oldest
/// waiting record, whichever is first.
pub(super) fn read(
    mirror: &Mirror<'_>,
    oldest_waiting: &BTreeMap<Partition, Timestamp>,
) -> Result<BTreeMap<Partition, SourcePartition>, DlqError> {
    let client = mirror.client;
    let policy = &mirror.client.pipeline.policy;
    let moved_from = moved_producers(mirror)?;
    let due = |task| match mirror.cut(task) {
        Some(cut) => {
            let due = cut.source_time();
            moved_from.get(&task).map_or(due, |moved| due.min(*moved))
        }
        None => Timestamp::from_millis(0),
    };
    let recent = client.logs.since(mirror.source().to_vec(), due)?;
    // A record of an input topic has the copier's time, and a waiting copy the producer's.
    let skew = policy
        .sources
        .as_ref()
        .map_or(Duration::ZERO, |_| CLOCK_SKEW);
    let oldest = |task| {
        oldest_waiting
            .get(&task)
            .map_or(due(task), |waiting| due(task).min(waiting.minus(skew)))
    };
    let waiting = client.logs.since(mirror.source().to_vec(), oldest)?;
    // Old records are needed to check the ids against the outputs, and the versions of a guard.
    let reads_all =
        mirror.since.is_none() && (!mirror.outputs.is_empty() || policy.order.is_guarded());
    let mut tasks = BTreeMap::new();
    for ((whole, recent), waiting) in mirror.source().iter().zip(recent).zip(waiting) {
        let deferred = DeferredReferences::read(mirror, whole.partition);
        // A search by time does not find a record without a timestamp.
        let cut = if due(whole.partition).as_millis() > 0 {
            mirror.cut(whole.partition)
        } else {
            None
        };
        let committed = mirror.committed(whole.partition).map(|(offset, _)| *offset);
        let finished_before = match (cut, committed) {
            (None, _) => whole.from,
            (Some(_), Some(committed)) => committed.min(recent.from).max(whole.from),
            (Some(_), None) => recent.from,
        };
        let log = OffsetRange {
            from: if deferred.keys.is_empty() && !reads_all {
                finished_before.min(waiting.from)
            } else {
                whole.from
            },
            ..waiting
        };
        let task = SourcePartition {
            log,
            finished_before,
            deferred,
            records: Vec::new(),
        };
        tasks.insert(whole.partition, task);
    }
    let ranges = Vec::from_iter(tasks.values().map(|task| task.log.clone()));
    let mut versions = Versions::empty(client);
    client.logs.read_all(&ranges, |partition, record| {
        let mut found = SourceRecord::read(&mut versions, &client.pipeline, partition, &record);
        // A copy keeps the origin that it had on the old cluster.
        found.has_portable_key |= policy.sources.is_some();
        if let Some(task) = tasks.get_mut(&partition) {
            task.records.push(found);
        }
    })?;
    versions.check_decoded()?;
    Ok(tasks)
}

/// Producers that have moved can write between the last records that the mirror copies, and so below
/// the group's offset. Returns the earliest time of such a record. It is newer than the mirrored
/// ones, of which one lies next to that offset.
fn moved_producers(mirror: &Mirror<'_>) -> Result<BTreeMap<Partition, Timestamp>, DlqError> {
    let is_shared = mirror.client.pipeline.policy.sources.is_none() && !mirror.has_prefix();
    let split = |log: &OffsetRange| {
        let next = mirror.committed(log.partition)?.0.clamp(log.from, log.to);
        let read = OffsetRange {
            to: next,
            ..log.clone()
        };
        let unread = OffsetRange {
            from: next,
            ..log.clone()
        };
        Some((read, unread))
    };
    let (read, unread) = if is_shared {
        mirror.source().iter().filter_map(split).unzip()
    } else {
        (Vec::new(), Vec::new())
    };
    let last = mirror.last_records(read)?.into_iter();
    let after = |record: Record| record.timestamp.plus(Duration::from_millis(1));
    let mut times = BTreeMap::from_iter(last.map(|(task, record)| (task, after(record))));
    // A drained source shows no producer whose clock could be behind.
    mirror.client.logs.read_until(&unread, |task, record| {
        if let Some(time) = times.get_mut(&task) {
            *time = record.timestamp.min(*time).minus(CLOCK_SKEW);
        }
        ControlFlow::Break(Stop::Partition)
    })?;
    Ok(times)
}

impl SourceRecord {
    /// The offset that its waiting copy names, if it has such a copy.
    pub(super) fn copy_in(&self, waiting: &Waiting) -> Option<Option<Offset>> {
        let mut contents = self.contents.iter();
        contents.find_map(|content| waiting.get(content).copied())
    }

    /// Reads a record of the tasks' source.
    pub(super) fn read(
        versions: &mut Versions<'_>,
        pipeline: &Pipeline,
        partition: Partition,
        record: &Record,
    ) -> Self {
        let policy = &pipeline.policy;
        let default_id = &pipeline.policy.default_id;
        let letter = DeadLetter::of_source(policy, partition, record.clone());
        let (envelope, is_filtered) = versions.source_envelope(&letter);
        let id = default_id
            .of(&envelope)
            .unwrap_or_else(|| envelope.event_id());
        let key = policy.order.key_of(&envelope);
        let record_key = record.key.as_deref().filter(|bytes| Some(*bytes) != key);
        Self {
            record: MirroredRecord {
                offset: record.offset,
                timestamp: record.timestamp,
                // A slice would keep its whole batch in memory.
                key: key.map(Bytes::copy_from_slice),
                record_key: record_key.map(Bytes::copy_from_slice),
                version: envelope.version,
                fingerprint: fingerprint(record.value.as_deref()),
                proof: if is_filtered {
                    Proof::Filtered
                } else {
                    Proof::Missing
                },
            },
            contents: copies::contents(policy, record, envelope.origin_timestamp),
            born: envelope.origin_timestamp,
            has_portable_key: default_id.is_content()
                || envelope.identity.event_id.is_some()
                || envelope.identity.operation_id.is_some(),
            id: Id::of(&id),
            earlier_id: default_id.before_content(&envelope).map(|id| Id::of(&id)),
            has_msk_header: record
                .headers
                .iter()
                .any(|header| header.name.as_str() == MSK_HEADER),
        }
    }
}

impl SourcePartition {
    /// Sets the proof of each record. `stopping` has the contents of those that may have stopped their keys.
    pub(super) fn prove<'a>(
        &mut self,
        (results, decisions): (&Results, &'a Decisions),
        waiting: &Waiting,
        stopping: &BTreeSet<u128>,
    ) -> Decided<'a> {
        let mut counts: BTreeMap<u128, usize> = BTreeMap::new();
        for source_record in &self.records {
            for content in source_record.contents {
                if results.has_letter(content) || decisions.is_near(source_record) {
                    *counts.entry(content).or_default() += 1;
                }
            }
        }
        let mut decided = Decided::default();
        let mut repeats: BTreeMap<Option<Bytes>, Vec<Offset>> = BTreeMap::new();
        for source_record in &mut self.records {
            let MirroredRecord { offset, key, .. } = source_record.record.clone();
            let contents = source_record.contents;
            let may_stop = contents.iter().any(|content| stopping.contains(content));
            let is_before_cut = offset < self.finished_before
                && source_record.copy_in(waiting).is_none()
                && !self.deferred.may_include(key.as_deref());
            let equal = |content| counts.get(&content).copied().unwrap_or_default();
            if let Some(decision) = decisions.of_source(source_record, equal) {
                decision.apply_to(&mut source_record.record);
                decided.by_offset.insert(offset, decision);
                if matches!(decision.kind, Kind::Requested(_)) && !is_before_cut {
                    decided.without_result.push(decision);
                }
                if matches!(decision.kind, Kind::Edited { .. }) && may_stop {
                    let earlier = repeats.remove(&key).unwrap_or_default();
                    decided.before_edit.extend(earlier);
                }
                continue;
            }
            let of_content = |content: &u128| results.proof(*content, *counts.get(content)?);
            let proof = match contents.iter().find_map(of_content) {
                // The input topic lacks it. It is handled whatever its results are, so the guard must
                // let it pass.
                _ if offset >= self.log.to => None,
                // A key stays stopped only by a record that no repeat must precede.
                Some(proof)
                    if may_stop && (proof != Proof::Failed || repeats.contains_key(&key)) =>
                {
                    None
                }
                proof => proof,
            };
            let proof = proof.or(is_before_cut.then_some(Proof::Finished));
            let record = &mut source_record.record;
            record.proof = record.proof.max(proof.unwrap_or(Proof::Missing));
            if record.proof == Proof::Missing && !stopping.is_empty() {
                repeats.entry(key).or_default().push(offset);
            }
        }
        decided.before_edit.sort_unstable();
        for SourceRecord { record, .. } in &mut self.records {
            if decided.before_edit.binary_search(&record.offset).is_ok() {
                record.proof = Proof::Failed;
            }
        }
        decided
    }
}

impl DeferredReferences {
    fn read(mirror: &Mirror<'_>, task: Partition) -> Self {
        let since = mirror.cut(task).map(|cut| cut.written);
        let live = || mirror.entries(task).map(|(_, record)| record);
        let source = SourceId::new(&mirror.client.pipeline.source, None);
        let mut found = Self::listed(live().collect(), source);
        let released = mirror.released(task).map(|(_, record)| record);
        let earlier = live()
            .filter(|record| Some(record.timestamp) < since)
            .chain(released);
        found
            .keys
            .extend(Self::listed(earlier.collect(), source).keys);
        let marked = mirror.mark(task).and_then(|mark| mark.deferred);
        if let Some(marked) = marked.filter(|marked| marked.count > found.count) {
            found.count = marked.count;
            found.keys.insert(None);
        }
        found
    }

    fn listed(mut entries: Vec<&Record>, source: SourceId) -> Self {
        let mut stored = StoredDeferrals::default();
        // A journal entry applies to the list before it.
        entries.sort_by_key(|record| record.offset);
        for record in entries {
            stored.take(
                record.offset,
                record.key.as_deref(),
                record.value.as_deref(),
            );
        }
        let records = stored.restore(source, None).records;
        Self {
            count: records.len(),
            keys: records.iter().map(|record| record.key).collect(),
        }
    }

    fn may_include(&self, key: Option<&[u8]>) -> bool {
        self.keys.contains(&None) || self.keys.contains(&key.map(KeyDigest::of))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_keys_of_deferred_records_are_exempt_from_since() {
        let mut deferred = DeferredReferences::default();
        deferred.keys.insert(Some(KeyDigest::of(b"a")));
        assert!(deferred.may_include(Some(b"a")));
        assert!(!deferred.may_include(Some(b"b")) && !deferred.may_include(None));
        deferred.keys.insert(None);
        assert!(deferred.may_include(Some(b"b")));
    }
}
