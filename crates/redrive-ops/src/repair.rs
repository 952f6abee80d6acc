//! Finds the tasks whose last transaction is torn, and takes them back to the commit before it.
//!
//! The owner of such a task is blocked and writes nothing, so the workers keep running. It finds the new
//! offsets at its next attempt to restore the task.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::json;

use crate::audit::{Actor, AuditAction, AuditLog};
use crate::client::PipelineClient;
use crate::error::DlqError;
use redrive_core::operator::case::Step;
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Partition, TopicName};
use redrive_core::state::Setting;
use redrive_core::state::last_commit::{CommitEntry, LaneCommits, Undo, UndoneEntries};
use redrive_kafka::admin::failover::{FailoverClient, TopicOffsets};
use redrive_kafka::client::error::OpsError;
use redrive_kafka::operator::producer::{OpsProducer, OutgoingRecord};
use redrive_kafka::reader::range_reader::RangeReader;
use redrive_kafka::restore::last_commit::{LastCommit, LastCommitCheck, Tear};
use redrive_topology::model::{Kafka, Pipeline};

/// The result of [`run`].
#[derive(Debug, Default, Serialize)]
pub struct RepairReport {
    pub pipeline: String,
    pub torn: Vec<TornTask>,
    /// Whether the torn tasks were taken back.
    pub applied: bool,
    /// What could not be checked.
    pub warnings: Vec<String>,
}

/// A task whose last transaction is torn.
#[derive(Debug, Serialize)]
pub struct TornTask {
    pub partition: i32,
    /// The source range that has the records of the transaction.
    pub range: String,
    pub records: usize,
    /// What Kafka did.
    pub cause: String,
}

/// Without an `actor`, this is a dry run.
pub fn run(client: &PipelineClient, actor: Option<&Actor>) -> Result<RepairReport, DlqError> {
    let pipeline = &client.pipeline;
    let kafka = &client.topology.kafka;
    // This ends the transaction of a run that was killed.
    let id = format!("{}.repair", pipeline.group);
    let producer = actor.map(|_| OpsProducer::transactional(kafka, pipeline, id));
    let producer = producer.transpose()?;
    let group = FailoverClient::open(kafka, pipeline)?;
    let stable = group.stable()?;
    let mut report = RepairReport {
        pipeline: pipeline.name.clone(),
        ..RepairReport::default()
    };
    for (tear, committed) in find(kafka, pipeline, &client.logs, &mut report.warnings)? {
        let task = TornTask {
            partition: tear.partition.0,
            range: tear.range(pipeline).to_string(),
            records: tear.scope.records,
            cause: tear.describe(pipeline),
        };
        let (mut records, offsets) = plan(client, &tear, &committed)?;
        if let Some((actor, producer)) = actor.zip(producer.as_ref()) {
            // Its previous owner may have lived, and repaired it meanwhile.
            if !is_still_torn(client, &stable, &tear, &committed)? {
                continue;
            }
            let action = AuditAction::without_filter(actor, format!("repair {}", task.range));
            let counts = json!({ "records": task.records });
            records.push(AuditLog::new(client).record(&action, "", counts));
            FailoverClient::commit(producer, &mut records, &[(&group, offsets)], |_| false)?;
            report.applied = true;
        }
        report.torn.push(task);
    }
    Ok(report)
}

/// Returns each tear with the offsets of its task.
pub(crate) fn find(
    kafka: &Kafka,
    pipeline: &Pipeline,
    logs: &RangeReader,
    warnings: &mut Vec<String>,
) -> Result<Vec<(Tear, LaneCommits)>, OpsError> {
    let group = FailoverClient::open(kafka, pipeline)?;
    let stable = group.stable()?;
    // The state comes first. That of a running task would otherwise be ahead of its offsets.
    let entries = commit_entries(pipeline, logs)?;
    let tasks = logs.partitions(&pipeline.source)?.unwrap_or(0);
    let mut check = LastCommitCheck::new(kafka, pipeline);
    let mut tears = Vec::new();
    for (partition, (_, metadata)) in group.offsets(&pipeline.source, tasks)? {
        let mark = metadata.parse().ok();
        let found = match Tear::of_state(partition, mark.as_ref(), entries.get(&partition)) {
            Some(tear) => LastCommit::Torn(tear),
            None => check.check(partition, &metadata)?,
        };
        let suspicion = match found {
            LastCommit::Whole(unchecked) => {
                warnings.extend(
                    unchecked
                        .iter()
                        .map(|why| format!("task {partition}: {why}")),
                );
                continue;
            }
            LastCommit::Torn(tear) => Ok(tear),
            LastCommit::Open(topic, at) => Err(format!(
                "task {partition}: a transaction that writes `{topic}/{at}` is open; try again"
            )),
        };
        // A task whose offsets have moved, or were about to, is running.
        let committed = stable.task_offsets(partition)?;
        if committed.get(&Lane::Source).map(|(_, now)| now) == Some(&metadata) {
            match suspicion {
                Ok(tear) => tears.push((tear, committed)),
                Err(warning) => warnings.push(warning),
            }
        }
    }
    Ok(tears)
}

fn commit_entries(
    pipeline: &Pipeline,
    logs: &RangeReader,
) -> Result<BTreeMap<Partition, CommitEntry>, OpsError> {
    let mut entries = BTreeMap::new();
    let ranges = logs.ranges(&pipeline.state.name)?;
    logs.read_all(&ranges, |partition, record| {
        if record.key.as_deref() == Some(Setting::Commit.key()) {
            match record.value.as_deref().and_then(CommitEntry::from_value) {
                Some(entry) => entries.insert(partition, entry),
                None => entries.remove(&partition),
            };
        }
    })?;
    Ok(entries)
}

fn is_still_torn(
    client: &PipelineClient,
    stable: &FailoverClient<'_>,
    tear: &Tear,
    committed: &LaneCommits,
) -> Result<bool, DlqError> {
    if stable.task_offsets(tear.partition)? != *committed {
        return Ok(false);
    }
    let (Some(_), Some((_, metadata))) = (&tear.aborted, committed.get(&Lane::Source)) else {
        return Ok(true);
    };
    let mut check = LastCommitCheck::new(&client.topology.kafka, &client.pipeline);
    let found = check.check(tear.partition, metadata)?;
    Ok(matches!(found, LastCommit::Torn(_)))
}

type Offsets = BTreeMap<TopicName, TopicOffsets>;

/// The records and offsets of the transaction that undoes a tear.
fn plan<'a>(
    client: &'a PipelineClient,
    tear: &Tear,
    committed: &LaneCommits,
) -> Result<(Vec<OutgoingRecord<'a>>, Offsets), DlqError> {
    let pipeline = &client.pipeline;
    let Tear {
        partition, scope, ..
    } = tear;
    let now = client.now();
    let mut state = UndoneEntries::new(scope);
    read(client, &pipeline.state.name, *partition, |record| {
        state.add(record)
    })?;
    if state.has_other_timestamps() {
        return Err(DlqError::Input(format!(
            "topic `{}` does not keep the timestamps of its records, so those of the torn transaction \
             cannot be told from others\nhint: stop the workers, reset the group's offset for task \
             {partition} to where it is, and pass `{}` to `redrive resend`",
            pipeline.state.name,
            tear.range(pipeline)
        )));
    }
    let mut cases = UndoneEntries::new(scope);
    read(client, &pipeline.cases.name, *partition, |record| {
        cases.add(record)
    })?;
    let mut undo = Undo::new(scope.clone(), state, now);
    for lane in pipeline.policy.topic_lanes() {
        if matches!(lane, Lane::Tier(_)) {
            let name = pipeline.policy.name_of(lane);
            let ranges = client
                .logs
                .settled(pipeline.topic_of(lane), &[*partition])?;
            let ranges = client.logs.since(ranges, |_| scope.at)?;
            client.logs.read_all(&ranges, |_, copy| {
                undo.withdraw(&name, &copy, now);
            })?;
        }
    }
    let mut offsets = Offsets::new();
    for (lane, offset) in undo.offsets(committed) {
        let of_topic = offsets.entry(pipeline.topic_of(lane).clone()).or_default();
        of_topic.insert(*partition, offset);
    }
    let case_of =
        |record: &Record| Some(Step::read(record.key.as_ref()?, record.value.as_ref())?.id);
    let state = undo
        .state
        .into_iter()
        .map(|record| (&pipeline.state.name, record));
    let cases = cases
        .into_case_writes(case_of, now)
        .into_iter()
        .map(|record| (&pipeline.cases.name, record));
    let records = state
        .chain(cases)
        .map(|(topic, record)| (topic, *partition, record));
    Ok((records.collect(), offsets))
}

/// Passes all committed records of a partition to `each`.
fn read(
    client: &PipelineClient,
    topic: &TopicName,
    partition: Partition,
    mut each: impl FnMut(Record),
) -> Result<(), DlqError> {
    let ranges = client.logs.settled(topic, &[partition])?;
    Ok(client.logs.read_all(&ranges, |_, record| each(record))?)
}
