//! Finds each task's [`Cut`]: looks on the mirror for the writes that the task's commits name.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use super::mirror::Mirror;
use redrive_core::record::Record;
use redrive_core::record::headers::name;
use redrive_core::record::position::Partition;
use redrive_core::state::failover::CLOCK_SKEW;
use redrive_core::state::write_log::{Cut, Destination, Digest, WriteLog};
use redrive_core::time::Timestamp;
use redrive_kafka::operator::control_client::OpsError;
use redrive_kafka::operator::range_reader::Stop;
use redrive_topology::model::{Cleanup, OwnTopic};

/// The cuts of the tasks whose commits account for all of their source records.
pub(super) fn read(mirror: &Mirror<'_>) -> Result<BTreeMap<Partition, Cut>, OpsError> {
    let pipeline = &mirror.client.pipeline;
    let now = mirror.client.now();
    // No commit before this time has finished a record that the source still has.
    let mut starts = BTreeMap::new();
    mirror
        .client
        .logs
        .read_until(mirror.source(), |task, record| {
            starts.insert(task, record.timestamp.minus(CLOCK_SKEW));
            ControlFlow::Break(Stop::Partition)
        })?;
    let logs = BTreeMap::from_iter(starts.iter().filter_map(|(task, start)| {
        let log = mirror.write_log(*task)?;
        (log.unknown_before() < Some(*start)).then_some((*task, log))
    }));
    if logs.is_empty() {
        return Ok(BTreeMap::new());
    }

    let expired_before = |topic: &OwnTopic| match topic.cleanup {
        Cleanup::Delete(retention) => Some(now.minus(retention)),
        Cleanup::Compact | Cleanup::CompactDelete(_) => None,
    };
    let tiers = pipeline.tiers.iter().map(|tier| &tier.topic);
    let own = tiers.chain([&pipeline.replay, &pipeline.dead_letter, &pipeline.state]);
    let own = own.map(|topic| (&topic.name, expired_before(topic)));
    // Records are not in the order of their timestamps: workers' clocks differ, and a write can
    // take as long as its transaction.
    let margin = CLOCK_SKEW.saturating_add(pipeline.policy.flow.transaction_timeout);
    let shows_progress = mirror.shows_progress();
    let mut passed = BTreeMap::new();
    let mut named = BTreeMap::new();
    for (topic, expired) in own.chain(mirror.outputs.keys().map(|topic| (topic, None))) {
        let is_shared = mirror.outputs.contains_key(topic) || *topic == pipeline.replay.name;
        let mut newest = BTreeMap::new();
        mirror.each(topic, None, |partition, record| {
            if !is_shared || shows_progress(&record) {
                newest.insert(partition, record.timestamp.minus(margin));
            }
            let to = Destination::new(topic, partition);
            let key = record.key.as_deref();
            let value = record.value.as_deref();
            let digest = || Digest::of(key, value, event_id(&record));
            for (task, log) in &logs {
                if let Some(reached) = log.reached_with(to, record.timestamp, digest) {
                    let known = named.entry((*task, to)).or_insert(reached);
                    *known = reached.max(*known);
                }
            }
        })?;
        for partition in mirror.log(topic).iter().map(|log| log.partition) {
            let reached = newest.get(&partition).copied().max(expired);
            passed.extend(reached.map(|it| (Destination::new(topic, partition), it)));
        }
    }

    let outputs = mirror.outputs.values().flatten();
    let outputs = Vec::from_iter(outputs.map(|log| Destination::new(&log.topic, log.partition)));
    // Before this time, the copy of a retry that was waiting may have expired since.
    let has_retries_from: Option<Timestamp> = pipeline
        .tiers
        .iter()
        .filter_map(|tier| Some(expired_before(&tier.topic)?.plus(tier.delay)))
        .max();
    let cut = |(task, log): (&Partition, &WriteLog)| {
        let cut = log.cut(&outputs, |to| {
            let times = [passed.get(&to), named.get(&(*task, to)), starts.get(task)];
            times.into_iter().flatten().max().copied()
        });
        let has_ended_retries = cut.due.is_none() && !mirror.has_expired_retries(*task);
        (has_ended_retries || Some(cut.written) > has_retries_from).then_some((*task, cut))
    };
    Ok(logs.iter().filter_map(cut).collect())
}

fn event_id(record: &Record) -> Option<&[u8]> {
    let header = record.headers.iter().find(|it| it.name == name::EVENT_ID)?;
    header.value.as_deref()
}
