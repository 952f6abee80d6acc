//! Finds each task's [`Cut`]: looks on the mirror for the writes that the task's commits name. Also
//! starts the logs with which the next mirror is judged.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use super::liveness::Gap;
use super::mirror::{Mirror, outputs_of};
use crate::ranges;
use redrive_core::record::position::{Partition, TopicName};
use redrive_core::state::failover::CLOCK_SKEW;
use redrive_core::state::write_log::{
    Cut, Destination, Digest, LastWrite, MirrorProgress, WriteLog,
};
use redrive_core::time::Timestamp;
use redrive_kafka::client::error::OpsError;
use redrive_kafka::operator::producer::OutgoingRecord;
use redrive_kafka::reader::range_reader::Stop;
use redrive_topology::model::{Cleanup, OwnTopic, Pipeline};

/// What the write logs show.
#[derive(Default)]
pub(super) struct Cuts {
    /// Those of the tasks whose commits account for all of their source records.
    pub(super) by_task: BTreeMap<Partition, Cut>,
    pub(super) gaps: Vec<Gap>,
}

pub(super) fn read(mirror: &Mirror<'_>) -> Result<Cuts, OpsError> {
    let pipeline = &mirror.client.pipeline;
    let tasks = || mirror.source().iter().map(|log| log.partition);
    let logs =
        BTreeMap::from_iter(tasks().filter_map(|task| Some((task, mirror.write_log(task)?))));
    if logs.is_empty() {
        return Ok(Cuts::default());
    }
    let progress = read_progress(mirror, logs)?;
    let place = |topic, partition| Destination::new(&mirror.old_name(topic), partition);
    let outputs = mirror.outputs.values().flatten();
    let outputs = Vec::from_iter(outputs.map(|log| place(&log.topic, log.partition)));
    // Before this time, the copy of a retry that was waiting may have expired since.
    let has_retries_from: Option<Timestamp> = pipeline
        .tiers
        .iter()
        .filter_map(|tier| Some(expired_before(mirror, &tier.topic)?.plus(tier.delay)))
        .max();
    let cut = |task| {
        let own = Vec::from_iter(logged_topics(pipeline).map(|topic| place(&topic.name, task)));
        let cut = progress.cut(task, &own, &outputs)?;
        let has_ended_retries = cut.due.is_none() && !mirror.has_expired_retries(task);
        (has_ended_retries || Some(cut.written) > has_retries_from).then_some((task, cut))
    };
    let own = logged_topics(pipeline).flat_map(|topic| mirror.log(&topic.name));
    let mut gaps = Vec::new();
    for log in own.chain(mirror.outputs.values().flatten()) {
        let found = progress.gaps(place(&log.topic, log.partition));
        gaps.extend(found.map(|(written, committed_at)| Gap {
            topic: log.topic.clone(),
            written,
            committed_at,
        }));
    }
    Ok(Cuts {
        by_task: tasks().filter_map(cut).collect(),
        gaps,
    })
}

/// The log of each task after the failover has written `records`.
pub(super) fn next_logs(
    mirror: &Mirror<'_>,
    records: &[OutgoingRecord<'_>],
    now: Timestamp,
) -> Result<BTreeMap<Partition, WriteLog>, OpsError> {
    let pipeline = &mirror.client.pipeline;
    let last_in =
        |topic: &TopicName| mirror.last_records(ranges::existing(&mirror.client.logs, topic)?);
    let mut writes: BTreeMap<Partition, Vec<(LastWrite, Timestamp)>> = BTreeMap::new();
    for topic in logged_topics(pipeline).map(|topic| &topic.name) {
        let stored = last_in(topic)?;
        let mut last = BTreeMap::from_iter(stored.iter().map(|(task, record)| (*task, record)));
        let written = records.iter().filter(|(to, ..)| *to == topic);
        last.extend(written.map(|(_, task, record)| (*task, record)));
        for (task, record) in last {
            let write = LastWrite::Own(Destination::new(topic, task), Digest::of_record(record));
            writes
                .entry(task)
                .or_default()
                .push((write, record.timestamp));
        }
    }
    for topic in outputs_of(pipeline) {
        for (partition, record) in last_in(topic)? {
            let write = LastWrite::Output(
                Destination::new(topic, partition),
                Digest::of_record(&record),
            );
            for of_task in writes.values_mut() {
                of_task.push((write, record.timestamp));
            }
        }
    }
    let logs = writes.into_iter();
    Ok(logs
        .map(|(task, writes)| (task, WriteLog::after_failover(now, &writes)))
        .collect())
}

fn read_progress(
    mirror: &Mirror<'_>,
    logs: BTreeMap<Partition, WriteLog>,
) -> Result<MirrorProgress, OpsError> {
    let pipeline = &mirror.client.pipeline;
    let mut progress = MirrorProgress::new(logs);
    mirror
        .client
        .logs
        .read_until(mirror.source(), |task, record| {
            progress.add_first_source_record(task, &record);
            ControlFlow::Break(Stop::Partition)
        })?;
    let own = logged_topics(pipeline).map(|topic| (&topic.name, expired_before(mirror, topic)));
    // Records are not in the order of their timestamps: workers' clocks differ, and a write can
    // take as long as its transaction.
    let margin = CLOCK_SKEW.saturating_add(pipeline.policy.flow.transaction_timeout);
    let shows_progress = mirror.shows_progress();
    for (topic, expired) in own.chain(mirror.outputs.keys().map(|topic| (topic, None))) {
        let is_shared = mirror.outputs.contains_key(topic) || *topic == pipeline.replay.name;
        let old_name = mirror.old_name(topic);
        let mut newest = BTreeMap::new();
        mirror.each(topic, None, |partition, record| {
            if !is_shared || shows_progress(&record) {
                newest.insert(partition, record.timestamp.minus(margin));
            }
            progress.add(Destination::new(&old_name, partition), &record);
        })?;
        for partition in mirror.log(topic).iter().map(|log| log.partition) {
            if let Some(passed) = newest.get(&partition).copied().max(expired) {
                progress.set_passed(Destination::new(&old_name, partition), passed);
            }
        }
    }
    Ok(progress)
}

/// The topics of redrive whose writes a log names.
fn logged_topics(pipeline: &Pipeline) -> impl Iterator<Item = &OwnTopic> {
    let tiers = pipeline.tiers.iter().map(|tier| &tier.topic);
    tiers.chain([&pipeline.replay, &pipeline.dead_letter, &pipeline.state])
}

fn expired_before(mirror: &Mirror<'_>, topic: &OwnTopic) -> Option<Timestamp> {
    match topic.cleanup {
        Cleanup::Delete(retention) => Some(mirror.client.now().minus(retention)),
        Cleanup::Compact | Cleanup::CompactDelete(_) => None,
    }
}
