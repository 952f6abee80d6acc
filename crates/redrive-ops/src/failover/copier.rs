//! Finds the source records that the mirror's input topic lacks, and where the copier continues.
//!
//! The partitions of the input topic lag independently, so the missing records of a source partition
//! lie between copied ones. The failover copies those itself. If the copier were rewound instead, it
//! would also repeat the others, and put them behind newer records of their keys.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::num::NonZeroU32;

use super::decisions::Decisions;
use super::mirror::{Mirror, offsets_of};
use super::refusals::SINCE_HINT;
use super::results::hash;
use super::source::SourceRecord;
use super::{FailoverReport, FailoverRequest};
use crate::dlq::versions::Versions;
use crate::error::DlqError;
use crate::ranges;
use crate::record::origin_of;
use redrive_core::config::sources::{Placement, Sources};
use redrive_core::record::Record;
use redrive_core::record::class::Reason;
use redrive_core::record::headers::Packer;
use redrive_core::record::headers::input::Copied;
use redrive_core::record::headers::report::FailureReport;
use redrive_core::record::position::{Offset, OffsetRange, Origin, Partition, TopicName};
use redrive_core::state::failover::CLOCK_SKEW;
use redrive_core::text::count::agreeing;
use redrive_core::time::Timestamp;
use redrive_core::worker::consumer::FailureCopy;
use redrive_core::worker::copier::{
    CopyMark, LIST_PARTITION, PartitionerFit, TopicGrowth, complete_list_mark,
};
use redrive_kafka::admin::failover::{FailoverClient, TopicOffsets};
use redrive_kafka::client::error::OpsError;
use redrive_kafka::operator::producer::OutgoingRecord;

/// The task of a failure that the record at its origin has decided.
const UNKNOWN_TASK: Partition = Partition(-1);

/// What a failover does to the copy stage of a pipeline with `sources`.
pub(super) struct Copier<'a> {
    group: FailoverClient<'a>,
    decisions: &'a Decisions,
    /// The offsets of the copier's group, as the mirror has translated them.
    mirrored: BTreeMap<TopicName, (usize, TopicOffsets)>,
    offsets: BTreeMap<TopicName, TopicOffsets>,
    /// The missing records below `offsets`.
    copies: Vec<(Partition, Record)>,
    /// All missing records, by task.
    missing: BTreeMap<Partition, Vec<SourceRecord>>,
    warnings: Vec<String>,
}

/// The copies in the mirror's input topic.
struct Input {
    placement: Placement,
    partitions: NonZeroU32,
    /// When each copy was written, by its [`identity`] and its origin on the old cluster.
    copies: BTreeMap<(u128, Offset), Timestamp>,
    /// The time of the last copy in each partition.
    reached: BTreeMap<Partition, Timestamp>,
    /// The task of the newest copy from each source partition, and the time of that copy.
    placed: BTreeMap<TopicName, BTreeMap<Partition, (Timestamp, Partition)>>,
    /// The number of matched records that had another offset on the old cluster.
    moved: usize,
}

/// A record of a source partition on the mirror.
#[derive(Clone, Copy, Debug)]
struct Seen {
    offset: Offset,
    timestamp: Timestamp,
    task: Partition,
    /// When its copy was written, if the input topic has it.
    copied: Option<Timestamp>,
}

impl<'a> Copier<'a> {
    /// Returns `None` for a pipeline without `sources`.
    pub(super) fn plan(
        mirror: &Mirror<'_>,
        group: &FailoverClient<'a>,
        decisions: &'a Decisions,
        request: &FailoverRequest,
        report: &mut FailoverReport,
    ) -> Result<Option<Self>, DlqError> {
        let client = mirror.client;
        let pipeline = &mirror.client.pipeline;
        let partitions = u32::try_from(mirror.source().len()).ok();
        let (Some(sources), Some(partitions)) = (
            &pipeline.policy.sources,
            partitions.and_then(NonZeroU32::new),
        ) else {
            return Ok(None);
        };
        let mut input = Input::read(mirror, sources.placement, partitions)?;
        let mut copier = Self {
            group: group.of_group(&sources.group)?,
            decisions,
            mirrored: BTreeMap::new(),
            offsets: BTreeMap::new(),
            copies: Vec::new(),
            missing: BTreeMap::new(),
            warnings: Vec::new(),
        };
        let mut versions = Versions::empty(client);
        let mut unclear = None;
        for (topic, logs) in mirror.copied_logs() {
            let found =
                copier.plan_topic(mirror, request, (topic, logs), &mut input, &mut versions)?;
            unclear = unclear.or(found);
        }
        if mirror.has_prefix() {
            copier.start_local_topics(mirror, sources, &input)?;
        }
        // Without the list, a topic that is created before the next start would wait for offsets.
        let exists = |name: &str| copier.offsets.contains_key(&TopicName::new(name));
        let end = mirror.source().first().map_or(Offset(0), |log| log.to);
        let list = (end, complete_list_mark(&sources.list, exists));
        copier
            .offsets
            .insert(pipeline.source.clone(), [(LIST_PARTITION, list)].into());
        report.warnings.append(&mut copier.warnings);
        let moved = input.moved;
        versions.check_decoded()?;
        report.counts.copied_again_at_most = Some(copier.missing.values().map(Vec::len).sum());
        report.refusals.extend(unclear.map(|partition| format!(
            "`{partition}` has old records without a copy in the input topic: their copies may have expired \
             or not been mirrored, or `start` may have skipped them\n{SINCE_HINT}"
        )));
        if request.offsets_preserved && moved > 0 {
            report.refusals.push(format!(
                "{} than on the old cluster\nhint: remove --offsets-preserved",
                agreeing(
                    moved,
                    "source record has another offset",
                    "source records have other offsets"
                )
            ));
        }
        Ok(Some(copier))
    }

    /// Finds the missing records of one source topic, and where the copier continues in it.
    ///
    /// Returns the first partition with old records that `start` may have skipped.
    fn plan_topic(
        &mut self,
        mirror: &Mirror<'_>,
        request: &FailoverRequest,
        (topic, logs): (&TopicName, &[OffsetRange]),
        input: &mut Input,
        versions: &mut Versions<'_>,
    ) -> Result<Option<String>, DlqError> {
        let pipeline = &mirror.client.pipeline;
        // The copier would read the records that failures name at offsets of the old cluster.
        let has_old_origins = pipeline.policy.consumer.is_some() && !request.offsets_preserved;
        let mut unclear = None;
        let mirrored = offsets_of(&self.group, logs)?;
        let old_name = mirror.old_name(topic);
        let mark = CopyMark {
            topic: self.group.topic_id(topic)?,
            ..input.mark(&old_name, logs.len(), &mirrored)
        };
        let mark = self.after_growth(mirror, (topic, logs), &mirrored, mark)?;
        let logs = unassumed(mirror, logs, &mirrored)?;
        let mut seen = input.match_with(mirror, &logs, &mark)?;
        let may_be_decided = seen.values().any(|seen| {
            let missing = input.missing(seen);
            seen.iter().any(|record| {
                missing.contains(&record.offset) && self.decisions.may_include(record.timestamp)
            })
        });
        // A task verifies only the records that its source has when it starts. The copier does not
        // read a topic with a prefix, and cannot leave a record out.
        let copies_all =
            pipeline.policy.verifies() || has_old_origins || mirror.has_prefix() || may_be_decided;
        let mut gaps = BTreeMap::new();
        for log in &logs {
            let seen = seen.remove(&log.partition).unwrap_or_default();
            let missing = input.missing(&seen);
            let committed = mirrored.get(&log.partition).map(|(offset, _)| *offset);
            if request.since.is_none() && input.may_be_skipped(&seen, &missing, committed) {
                unclear.get_or_insert_with(|| format!("{topic}/{}", log.partition));
            }
            let last = seen
                .iter()
                .rfind(|record| record.copied.is_some())
                .map(|record| record.offset);
            let first = missing.iter().find(|offset| Some(**offset) > last);
            let next = match first {
                Some(first) if !copies_all => *first,
                Some(_) | None => log.to,
            };
            let offsets = self.offsets.entry(topic.clone()).or_default();
            offsets.insert(log.partition, (next, mark.to_string()));
            gaps.insert(log.partition, (missing, next));
        }
        let from_gap = |log: &OffsetRange| {
            let from = *gaps.get(&log.partition)?.0.first()?;
            Some(OffsetRange {
                from,
                ..log.clone()
            })
        };
        let (new, old): (Vec<_>, Vec<_>) = logs.iter().filter_map(from_gap).partition(|range| {
            let old_count = mark.merged_from.map(NonZeroU32::get);
            old_count.is_some_and(|count| range.partition.0.unsigned_abs() >= count)
        });
        for logs in [old, new] {
            mirror.client.logs.read_all(&logs, |partition, record| {
                let offset = record.offset;
                let gap = gaps.get(&partition);
                if let Some((_, next)) = gap.filter(|(missing, _)| missing.contains(&offset)) {
                    let origin = origin_of(&old_name, partition, &record);
                    let (task, copy) = match FailureCopy::of(&record, &pipeline.policy) {
                        Some(mut failure) => {
                            if has_old_origins {
                                failure.distrust_origin();
                            }
                            (failure.task(input.partitions), failure.into_record(origin))
                        }
                        None => (
                            input.place(&origin, record.key.as_deref(), &mark),
                            copy_of(origin, record),
                        ),
                    };
                    let copy = self.add(mirror, versions, task, copy);
                    if offset < *next {
                        self.copies.push((task, copy));
                    }
                }
            })?;
        }
        self.mirrored.insert(topic.clone(), (logs.len(), mirrored));
        Ok(unclear)
    }

    /// Adds the partitioner to the mark of a topic that has grown since its offsets were mirrored. The
    /// failover gives every partition an offset, so the copier will not see that growth.
    fn after_growth(
        &mut self,
        mirror: &Mirror<'_>,
        (topic, logs): (&TopicName, &[OffsetRange]),
        mirrored: &TopicOffsets,
        mut mark: CopyMark,
    ) -> Result<CopyMark, OpsError> {
        let policy = &mirror.client.pipeline.policy;
        let count = u32::try_from(logs.len()).ok().and_then(NonZeroU32::new);
        let growth = known_count(mirrored)
            .zip(count)
            .and_then(|(known, count)| TopicGrowth::unfollowed(policy, &mark, known, count));
        let Some(growth) = growth else {
            return Ok(mark);
        };
        if let Some(mut fit) = growth.fit(&mark) {
            let samples = Vec::from_iter(logs.iter().map(|log| OffsetRange {
                from: PartitionerFit::sample(&(log.from..log.to)).start,
                ..log.clone()
            }));
            mirror.client.logs.read_all(&samples, |partition, record| {
                fit.inspect(&policy.order.key, partition, record.key.as_deref());
            })?;
            mark.partitioner = fit.partitioner();
        }
        if mark.partitioner.is_none() {
            self.warnings.push(format!(
                "`{topic}` has grown from {} to {} partitions since its offsets were mirrored, and its records do not \
                 show the partitioner, so its keys can move to other tasks, away from their retries and versions\n\
                 hint: after the failover, compare the handler's data for that topic with its last records",
                growth.from, growth.to
            ));
        }
        Ok(mark)
    }

    /// Starts the source topics of this cluster at their beginnings, behind their mirrored records.
    fn start_local_topics(
        &mut self,
        mirror: &Mirror<'_>,
        sources: &Sources,
        input: &Input,
    ) -> Result<(), OpsError> {
        let names = mirror.topic_names.iter();
        for name in names.filter(|name| sources.matches(name) && !mirror.is_copied(name)) {
            let topic = TopicName::new(name);
            let logs = ranges::existing(&mirror.client.logs, &topic)?;
            let mark = CopyMark {
                topic: self.group.topic_id(&topic)?,
                ..input.mark(&topic, logs.len(), &TopicOffsets::new())
            };
            let start = |log: &OffsetRange| (log.partition, (log.from, mark.to_string()));
            self.offsets.insert(topic, logs.iter().map(start).collect());
        }
        Ok(())
    }

    /// Adds a missing record behind those of its task. Returns it with the time of the copy.
    fn add(
        &mut self,
        mirror: &Mirror<'_>,
        versions: &mut Versions<'_>,
        task: Partition,
        mut copy: Record,
    ) -> Record {
        let missing = self.missing.entry(task).or_default();
        let log = mirror.source().iter().find(|log| log.partition == task);
        let next = missing
            .last()
            .map(|source_record| source_record.record.offset.next());
        copy.offset = next.or(log.map(|log| log.to)).unwrap_or(Offset(0));
        let pipeline = &mirror.client.pipeline;
        missing.push(SourceRecord::read(versions, pipeline, task, &copy));
        copy.timestamp = mirror.client.now();
        copy
    }

    pub(super) fn take_missing(&mut self) -> BTreeMap<Partition, Vec<SourceRecord>> {
        mem::take(&mut self.missing)
    }

    /// Takes the copies at these estimated offsets out of those that are written.
    pub(super) fn leave_out(
        &mut self,
        places: &BTreeSet<(Partition, Offset)>,
    ) -> Vec<(Partition, Record)> {
        let copies = mem::take(&mut self.copies).into_iter();
        let (left_out, kept) =
            copies.partition(|(task, copy)| places.contains(&(*task, copy.offset)));
        self.copies = kept;
        left_out
    }

    /// A source topic whose offsets in the copier's group have moved since the plan.
    pub(super) fn changed_topic(&self) -> Result<Option<&TopicName>, OpsError> {
        for (topic, (partitions, offsets)) in &self.mirrored {
            if self.group.offsets(topic, *partitions)? != *offsets {
                return Ok(Some(topic));
            }
        }
        Ok(None)
    }

    /// Adds the copies to `records`, and returns the offsets of the copier's group.
    pub(super) fn writes<'b>(
        &mut self,
        input: &'b TopicName,
        records: &mut Vec<OutgoingRecord<'b>>,
    ) -> (&FailoverClient<'a>, BTreeMap<TopicName, TopicOffsets>) {
        let copies = self.copies.drain(..);
        records.extend(copies.map(|(task, copy)| (input, task, copy)));
        (&self.group, mem::take(&mut self.offsets))
    }
}

impl Input {
    fn read(
        mirror: &Mirror<'_>,
        placement: Placement,
        partitions: NonZeroU32,
    ) -> Result<Self, OpsError> {
        let mut input = Self::empty(placement, partitions);
        mirror.each(&mirror.client.pipeline.source, None, |task, record| {
            if let Ok(copied) = Copied::read(&record.headers) {
                let named = FailureReport::read(&record.headers)
                    .ok()
                    .and_then(|report| report.origin);
                let record = by_named_origin(record, named.as_ref());
                let id = identity(
                    &copied.origin,
                    copied.timestamp,
                    &record,
                    copied.not_copied.is_none(),
                );
                input
                    .copies
                    .insert((id, copied.origin.offset), record.timestamp);
                input.reached.insert(task, record.timestamp);
                let of_topic = input.placed.entry(copied.origin.topic);
                let now = (record.timestamp, task);
                let newest = of_topic
                    .or_default()
                    .entry(copied.origin.partition)
                    .or_insert(now);
                *newest = now.max(*newest);
            }
        })?;
        Ok(input)
    }

    const fn empty(placement: Placement, partitions: NonZeroU32) -> Self {
        Self {
            placement,
            partitions,
            copies: BTreeMap::new(),
            reached: BTreeMap::new(),
            placed: BTreeMap::new(),
            moved: 0,
        }
    }

    fn place(&self, origin: &Origin, key: Option<&[u8]>, mark: &CopyMark) -> Partition {
        mark.place(self.placement, origin, key, self.partitions)
    }

    /// The mark for a topic with `count` partitions. If none is mirrored, it has the highest
    /// [first count](CopyMark::first_count) that explains the copies.
    fn mark(&self, topic: &TopicName, count: usize, mirrored: &TopicOffsets) -> CopyMark {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let explains = |first_count: &NonZeroU32| {
            self.placed
                .get(topic)
                .into_iter()
                .flatten()
                .all(|(partition, (_, task))| {
                    let origin = Origin {
                        topic: topic.clone(),
                        partition: *partition,
                        offset: Offset(0),
                    };
                    self.place(&origin, None, &CopyMark::new(None, *first_count)) == *task
                })
        };
        let mark = mirrored
            .values()
            .find_map(|(_, metadata)| CopyMark::read(metadata));
        let mark = mark.unwrap_or_else(|| {
            let first = (1..=count).rev().filter_map(NonZeroU32::new).find(explains);
            CopyMark::new(
                None,
                first.or(NonZeroU32::new(count)).unwrap_or(NonZeroU32::MIN),
            )
        });
        let grown_from = known_count(mirrored).filter(|known| known.get() < count);
        CopyMark {
            merged_from: mark.merged_from.or(grown_from),
            ..mark
        }
    }

    /// Reads the ranges of one source topic, and gives each copy to the first record that equals it.
    fn match_with(
        &mut self,
        mirror: &Mirror<'_>,
        logs: &[OffsetRange],
        mark: &CopyMark,
    ) -> Result<BTreeMap<Partition, Vec<Seen>>, OpsError> {
        let mut seen: BTreeMap<Partition, Vec<Seen>> = BTreeMap::new();
        let Some(topic) = logs.first().map(|log| mirror.old_name(&log.topic)) else {
            return Ok(seen);
        };
        mirror.client.logs.read_all(logs, |partition, record| {
            let origin = origin_of(&topic, partition, &record);
            let (task, record) = match FailureCopy::of(&record, &mirror.client.pipeline.policy) {
                Some(copy) => (
                    copy.wanted()
                        .map_or(copy.task(self.partitions), |_| UNKNOWN_TASK),
                    by_named_origin(copy.record, copy.report.origin.as_ref()),
                ),
                None => (self.place(&origin, record.key.as_deref(), mark), record),
            };
            let found = [true, false].into_iter().find_map(|has_value| {
                let id = identity(&origin, record.timestamp, &record, has_value);
                let mut equal = self.copies.range((id, Offset(0))..=(id, Offset(i64::MAX)));
                equal.next().map(|(key, _)| *key)
            });
            self.moved += usize::from(found.is_some_and(|(_, old)| old != record.offset));
            seen.entry(partition).or_default().push(Seen {
                offset: record.offset,
                timestamp: record.timestamp,
                task,
                copied: found.and_then(|key| self.copies.remove(&key)),
            });
        })?;
        Ok(seen)
    }

    /// The records of a source partition that the input topic is not known to have passed. It has
    /// passed one whose task has a later record of the partition, or is past the time of its copy.
    /// A record that is newer than all copied ones may be from a producer that has moved.
    fn missing(&self, seen: &[Seen]) -> BTreeSet<Offset> {
        let mut missing = BTreeSet::new();
        let mut passed = BTreeSet::new();
        let mut copied_by = None;
        let copied = seen.iter().filter(|record| record.copied.is_some());
        let newest = copied.map(|record| record.timestamp).max();
        for record in seen.iter().rev() {
            if let Some(copied) = record.copied {
                if record.task != UNKNOWN_TASK {
                    passed.insert(record.task);
                }
                copied_by = Some(copied.plus(CLOCK_SKEW));
            }
            let reached = self.reached.get(&record.task).copied();
            let is_ahead =
                !passed.contains(&record.task) && copied_by.is_none_or(|by| reached <= Some(by));
            if is_ahead || Some(record.timestamp) > newest {
                missing.insert(record.offset);
            }
        }
        missing
    }

    /// Whether a missing record may never have been meant to be copied, or have been handled long
    /// ago. Copying such records would repeat the whole history of a topic.
    fn may_be_skipped(
        &self,
        seen: &[Seen],
        missing: &BTreeSet<Offset>,
        committed: Option<Offset>,
    ) -> bool {
        let newest = self.reached.values().max();
        let mut begun = BTreeSet::new();
        seen.iter().any(|record| {
            begun.extend(record.copied.map(|_| record.task));
            let reached = self.reached.get(&record.task).or(newest);
            missing.contains(&record.offset)
                && !begun.contains(&record.task)
                && committed.is_none_or(|next| record.offset < next)
                && reached.is_none_or(|reached| record.timestamp < reached.minus(CLOCK_SKEW))
        })
    }
}

/// The partition count that the mirrored offsets of a topic show.
fn known_count(mirrored: &TopicOffsets) -> Option<NonZeroU32> {
    NonZeroU32::new(mirrored.keys().max()?.0.unsigned_abs() + 1)
}

/// The ranges of a source topic without the records that `--since` states to be finished.
fn unassumed(
    mirror: &Mirror<'_>,
    whole: &[OffsetRange],
    mirrored: &TopicOffsets,
) -> Result<Vec<OffsetRange>, OpsError> {
    let Some(since) = mirror.since else {
        return Ok(whole.to_vec());
    };
    let mut logs = mirror.client.logs.since(whole.to_vec(), |_| since)?;
    for (log, whole) in logs.iter_mut().zip(whole) {
        let committed = mirrored
            .get(&log.partition)
            .map_or(log.to, |(offset, _)| *offset);
        log.from = log.from.min(committed).max(whole.from);
    }
    Ok(logs)
}

/// Hashes what a source record and its copy have in common on any cluster.
fn identity(origin: &Origin, written: Timestamp, record: &Record, has_value: bool) -> u128 {
    let value = if has_value {
        record.value.as_deref()
    } else {
        None
    };
    hash(&[
        Some(origin.topic.as_str().as_bytes()),
        Some(&origin.partition.0.to_be_bytes()),
        Some(&written.as_millis().to_be_bytes()),
        record.key.as_deref(),
        Some(&[u8::from(has_value)]),
        value,
    ])
}

/// Replaces the content of a failure with the origin that it names. Its copy may have another payload.
fn by_named_origin(mut record: Record, named: Option<&Origin>) -> Record {
    if let Some(named) = named {
        record.key = Some(named.to_string().into());
        record.value = None;
    }
    record
}

/// The copy of a source record, still with that record's timestamp.
fn copy_of(origin: Origin, record: Record) -> Record {
    let copied = Copied {
        origin,
        timestamp: record.timestamp,
        not_copied: (record.unnamed_headers > 0).then_some(Reason::BadHeaderName),
    };
    let headers = copied.headers(&record.headers, &mut Packer::default());
    Record {
        value: if copied.not_copied.is_none() {
            record.value
        } else {
            None
        },
        headers: headers.to_vec(),
        unnamed_headers: 0,
        ..record
    }
}

/// Turns a copy that is too large into a reference, and on further calls drops its source record's
/// headers and its key. Returns whether anything was left to drop.
pub(super) fn shrink(copy: &mut Record) -> bool {
    let Ok(mut copied) = Copied::read(&copy.headers) else {
        return false;
    };
    let is_reference = copied.not_copied.replace(Reason::TooLarge) == Some(Reason::TooLarge);
    let kept = if is_reference {
        &[]
    } else {
        copy.headers.as_slice()
    };
    let headers = copied.headers(kept, &mut Packer::default()).to_vec();
    copy.value = None;
    mem::replace(&mut copy.headers, headers) != copy.headers || copy.key.take().is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;

    /// Each record has its task, and the minute of its copy. Both tasks have `reached` a minute.
    fn judge(records: &[(i32, Option<i64>)], reached: [i64; 2]) -> (Vec<i64>, bool) {
        let at = |minute| Timestamp::from_millis(minute * MINUTE);
        let input = Input {
            reached: (0..).map(Partition).zip(reached.map(at)).collect(),
            ..Input::empty(Placement::Key, NonZeroU32::new(2).unwrap())
        };
        let seen = Vec::from_iter((0..).zip(records).map(|(offset, (task, copied))| Seen {
            offset: Offset(offset),
            timestamp: at(10),
            task: Partition(*task),
            copied: copied.map(at),
        }));
        let missing = input.missing(&seen);
        let is_unclear = input.may_be_skipped(&seen, &missing, None);
        (missing.iter().map(|offset| offset.0).collect(), is_unclear)
    }

    #[test]
    fn a_copy_that_is_too_large_becomes_a_reference_and_then_loses_its_key() {
        let record = Record {
            offset: Offset(0),
            timestamp: Timestamp::from_millis(1),
            key: Some("k".into()),
            value: Some("v".into()),
            headers: Vec::new(),
            unnamed_headers: 0,
            decoded: None,
        };
        let mut copy = copy_of(Origin::read("a/0/0").unwrap(), record);
        assert!(shrink(&mut copy) && copy.value.is_none() && copy.key.is_some());
        let reason = Copied::read(&copy.headers).unwrap().not_copied;
        assert_eq!(reason, Some(Reason::TooLarge));
        assert!(shrink(&mut copy) && copy.key.is_none());
        assert!(!shrink(&mut copy));
    }

    #[test]
    fn only_the_records_of_a_lagging_partition_are_missing() {
        let records = [(1, Some(10)), (1, None), (0, Some(11)), (0, None)];
        assert_eq!(judge(&records, [11, 10]), (vec![1, 3], false));
    }

    #[test]
    fn a_record_whose_copy_has_expired_is_not_missing() {
        let records = [(0, None), (1, None), (0, Some(11))];
        assert_eq!(judge(&records, [11, 20]), (vec![], false));
        assert_eq!(judge(&records, [11, 12]), (vec![1], false));
    }

    #[test]
    fn an_old_record_without_any_copy_around_it_is_unclear() {
        assert_eq!(judge(&[(0, None)], [60, 60]), (vec![0], true));
        assert_eq!(
            judge(&[(0, Some(10)), (0, None)], [60, 60]),
            (vec![1], false)
        );
    }
}
