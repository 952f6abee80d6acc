//! Imports dead letters from a file or from another system into this pipeline.
//!
//! Only the owner of a task opens cases, so the records go through the replay lane. The owner drops
//! duplicates, so an interrupted import can be run again.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::num::NonZeroU32;
use std::ops::ControlFlow;
use std::time::Duration;

use serde::Serialize;
use serde_json::json;

use crate::audit::{AuditAction, AuditLog};
use crate::client::PipelineClient;
use crate::control::ControlResult;
use crate::dlq::dead_letter::{DeadLetter, origin_headers};
use crate::dlq::filter::{Filter, FilterArgs};
use crate::dlq::fit;
use crate::dlq::key_tasks::KeyTasks;
use crate::dlq::replay::results::ReplayResults;
use crate::dlq::replay::{self, BATCH_BYTES, generate_id, weight};
use crate::dlq::select::{CaseReader, DlqSource};
use crate::dlq::versions::Versions;
use crate::error::DlqError;
use crate::record::{header, record};
use crate::sources::CopyMarks;
use redrive_core::ingest::read_replay_record;
use redrive_core::operator::case::{Case, CaseId, CaseIndex, State};
use redrive_core::record::class::{Class, Reason};
use redrive_core::record::headers::input::POSITION;
use redrive_core::record::headers::{self, name};
use redrive_core::record::position::Partition;
use redrive_core::record::replay::{ReplayId, ReplayKind, ReplayResult};
use redrive_core::state::repartition::Partitioner;
use redrive_kafka::admin::max_message_bytes;
use redrive_kafka::client::error::OpsError;
use redrive_kafka::operator::control_client::RESPONSE_TIMEOUT;
use redrive_kafka::operator::producer::OutgoingRecord;

pub mod file;

/// A larger record is written alone, so that an error can name it. Below Kafka's default
/// `max.message.bytes`.
const SENT_ALONE_ABOVE: usize = 1_000_000;
/// Caps imported case numbers. No record fails this often, and later cases still have room.
const HIGHEST_NUMBER: u32 = 1_000_000;

pub enum ImportSource<'a> {
    /// NDJSON in the format of `export`. The file is reopened for each pass.
    File(&'a dyn Fn() -> std::io::Result<Box<dyn BufRead>>),
    /// The matching records of a foreign topic.
    Topic(DlqSource, Box<Filter>),
}

/// The counts of an import or of its dry run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ImportSummary {
    pub read: u64,
    /// The number of records sent to task owners.
    pub sent: u64,
    /// The number of skipped records, by reason.
    pub left_out: BTreeMap<&'static str, u64>,
    /// Set after the import: `imported`, `dropped`, `failed`, and `queued` for records that no
    /// worker has read yet.
    pub results: BTreeMap<&'static str, u64>,
    /// Messages for the first records that failed or were dropped.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub troubles: Vec<String>,
    /// Whether a task has dropped a record because its key had just moved.
    #[serde(skip)]
    has_moved: bool,
}

impl ImportSummary {
    /// Whether a worker has yet to read some of the records.
    pub fn has_queued(&self) -> bool {
        self.results.contains_key(ControlResult::Queued.as_str())
    }

    pub fn has_failed(&self) -> bool {
        self.has_moved || self.results.contains_key(ReplayResult::Failed.as_str())
    }
}

/// Assigns dead letters to tasks and detects duplicates.
struct TaskAssigner<'a> {
    client: &'a PipelineClient,
    tasks: NonZeroU32,
    versions: Versions<'a>,
    key_tasks: KeyTasks,
    marks: CopyMarks,
    indexes: BTreeMap<Partition, CaseIndex>,
    counts: ImportSummary,
}

/// The dry run. Fails at the first dead letter that is incomplete, that a worker would reject, or that
/// is too large for the replay topic.
pub fn preview(
    client: &PipelineClient,
    source: &ImportSource<'_>,
) -> Result<ImportSummary, DlqError> {
    preview_within(client, source, replay_topic_limit(client)?)
}

fn replay_topic_limit(client: &PipelineClient) -> Result<Option<usize>, OpsError> {
    Ok(max_message_bytes(
        &client.topology,
        &client.pipeline.replay.name,
    )?)
}

fn preview_within(
    client: &PipelineClient,
    source: &ImportSource<'_>,
    limit: Option<usize>,
) -> Result<ImportSummary, DlqError> {
    let id = generate_id("import", client.now());
    assign_tasks(client, source, |location, task, letter| {
        let (topic, _, record) = copy_to_import(client, &id, task, letter);
        read_replay_record(&record, &client.pipeline.policy).map_err(|bad| {
            DlqError::Input(format!(
                "{location} is not a complete dead letter: its {bad}"
            ))
        })?;
        let Some(limit) = limit else { return Ok(()) };
        fit::excess(&record, limit, &client.topology.kafka).map_or(Ok(()), |size| {
            Err(DlqError::Input(format!(
                "{location} is too large: it takes at least {size} bytes, and `max.message.bytes` of `{topic}` is {limit}\n\
                 hint: leave it out, or raise that setting for the replay, retry and dead letter topics"
            )))
        })
    })
}

/// Imports, then waits for as long as results keep arriving.
pub fn run(
    client: &PipelineClient,
    source: &ImportSource<'_>,
    action: &AuditAction<'_>,
) -> Result<ImportSummary, DlqError> {
    // Validate the whole file before sending anything.
    let limit = replay_topic_limit(client)?;
    let preview = preview_within(client, source, limit)?;
    if preview.read == 0 {
        return Err(AuditLog::new(client).refuse(action, "nothing matches"));
    }
    let id = generate_id("import", client.now());
    let producer = replay::producer(client, &id)?;
    let mut results =
        ReplayResults::follow(client, &id, &CaseReader::new(client).case_ends()?, None)?;
    let mut batch = vec![AuditLog::new(client).record(action, id.as_str(), json!(preview))];
    let mut bytes = 0;
    let mut counts = assign_tasks(client, source, |location, task, letter| {
        let line = copy_to_import(client, &id, task, letter);
        let size = weight(&line.2);
        if size > limit.unwrap_or(SENT_ALONE_ABOVE) {
            if !batch.is_empty() {
                bytes = 0;
                producer.write(std::mem::take(&mut batch))?;
            }
            let mut written = producer.write(vec![line]);
            if let Err(OpsError::Topic { detail, .. }) = &mut written {
                *detail = format!("{location} was not written: {detail}");
            }
            return Ok(written?);
        }
        bytes += size;
        batch.push(line);
        if bytes >= BATCH_BYTES {
            bytes = 0;
            producer.write(std::mem::take(&mut batch))?;
        }
        Ok(())
    })?;
    if !batch.is_empty() {
        producer.write(batch)?;
    }
    let mut last_progress = client.monotonic();
    while results.ended() < counts.sent
        && client.monotonic().since(last_progress) < RESPONSE_TIMEOUT
    {
        if results.poll_receipts(Duration::from_millis(100))? {
            last_progress = client.monotonic();
        }
    }
    counts.results = results
        .counts
        .iter()
        .map(|(result, count)| (client.wording().shown(result.as_str()), *count))
        .collect();
    let queued = counts.sent.saturating_sub(results.ended());
    if queued > 0 {
        counts
            .results
            .insert(ControlResult::Queued.as_str(), queued);
    }
    counts.has_moved = results.moved > 0;
    counts.troubles = results.troubles;
    Ok(counts)
}

/// Calls `send` with a description of the position, the task and each dead letter to import.
fn assign_tasks(
    client: &PipelineClient,
    source: &ImportSource<'_>,
    mut send: impl FnMut(&str, Partition, DeadLetter) -> Result<(), DlqError>,
) -> Result<ImportSummary, DlqError> {
    let reader = CaseReader::new(client);
    let cases = reader.case_ranges()?;
    let tasks = u32::try_from(cases.len())
        .ok()
        .and_then(NonZeroU32::new)
        .unwrap_or(NonZeroU32::MIN);
    let mut assigner = TaskAssigner {
        client,
        tasks,
        versions: Versions::read(client)?,
        key_tasks: KeyTasks::read(client)?,
        marks: CopyMarks::read(client)?,
        indexes: BTreeMap::new(),
        counts: ImportSummary::default(),
    };
    let mut know =
        |task, id: &CaseId, case: &Case| assigner.indexes.entry(task).or_default().set(id, case);
    reader.steps(&cases, |task, step| know(task, &step.id, &step.case))?;
    // The cases topic has no entry for dead letters that predate cases.
    let open = FilterArgs::default().read(&[State::Open], client.now())?;
    reader.scan(&open, |letter| {
        know(letter.task, &letter.id, &letter.case);
        ControlFlow::Continue(())
    })?;
    let mut take = |location: &str, mut letter: DeadLetter| {
        let task = assigner.task_of(&mut letter);
        assigner.versions.check_decoded()?;
        task.map_or(Ok(()), |task| send(location, task, letter))
    };
    match source {
        ImportSource::File(open) => {
            let unreadable = |error| DlqError::Input(format!("the file cannot be read: {error}"));
            for entry in file::entries(open().map_err(unreadable)?) {
                let file::ImportLine { number, letter, .. } = entry?;
                take(&format!("line {number}"), letter)?;
            }
        }
        ImportSource::Topic(dlq_source, filter) => {
            let mut failed = Ok(());
            CaseReader::of(client, dlq_source).scan(filter, |letter| {
                failed = take(&format!("record `{}`", letter.place), letter);
                if failed.is_ok() {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            })?;
            failed?;
        }
    }
    Ok(assigner.counts)
}

fn copy_to_import<'a>(
    client: &'a PipelineClient,
    id: &ReplayId,
    task: Partition,
    letter: DeadLetter,
) -> OutgoingRecord<'a> {
    let replays = letter.replays();
    let attempts = letter.parsed::<u32>(&name::ATTEMPT).unwrap_or(0);
    let class = letter.parsed(&name::CLASS).unwrap_or(Class::Permanent);
    let reason = letter
        .parsed(&name::REASON)
        .unwrap_or(Reason::BadControlHeader);
    let mut own = vec![
        header(name::CASE, &letter.id),
        header(name::CLASS, class),
        header(name::REASON, &reason),
    ];
    own.extend(origin_headers(&letter.id.origin, letter.case.born));
    own.extend([
        header(name::REPLAY_ID, id),
        header(name::REPLAYS, replays),
        header(name::ERRAND, ReplayKind::Import),
    ]);
    if attempts > 0 && letter.text(&name::EXECUTIONS).is_none() {
        // Other systems record only the attempt count. A record with attempts needs these
        // headers too.
        let at = Some(letter.record.timestamp).filter(|at| at.as_millis() > 0);
        let at = at.unwrap_or_else(|| client.now());
        own.extend(
            [
                name::FIRST_ATTEMPT_AT,
                name::FIRST_FAILED_AT,
                name::DEADLINE_AT,
            ]
            .map(|name| header(name, at)),
        );
        own.extend([
            header(name::EXECUTIONS, attempts),
            header(name::FIRST_CLASS, class),
            header(name::FIRST_REASON, reason),
        ]);
        own.push(header(name::FIRST_LANE, "source"));
    }
    let mask = &client.pipeline.policy.dead_letters.mask;
    own.extend(letter.text(&name::DETAIL).map(|_| {
        header(
            name::DETAIL,
            headers::cut_detail(letter.detail(mask).into()),
        )
    }));
    let mut all = letter.record.headers;
    // An exported position is that of another input topic, and a place that of another task.
    all.retain(|header| header.name != POSITION && header.name != name::ORDER_PLACE);
    all.retain(|header| own.iter().all(|own| own.name != header.name));
    all.extend(own);
    (
        &client.pipeline.replay.name,
        task,
        record(client.now(), letter.record.key, letter.record.value, all),
    )
}

impl TaskAssigner<'_> {
    /// The task for a dead letter, or `None` if it is skipped. A case number that is in use is
    /// replaced by the next free one.
    fn task_of(&mut self, letter: &mut DeadLetter) -> Option<Partition> {
        let task = self.place(letter);
        // With one `source`, an id names one case, also if that has not followed its key.
        let is_unique = self.client.pipeline.policy.sources.is_none();
        let indexes = self.indexes.iter();
        let numbering = indexes.filter(|(other, _)| is_unique || **other == task);
        let highest = numbering.map(|(_, index)| index.highest(&letter.id.origin));
        let highest = highest.max().unwrap_or(0);
        let index = self.indexes.entry(task).or_default();
        let why = if letter.case.state.is_finished() {
            Some("finished")
        } else if letter.record.unnamed_headers > 0 {
            Some("bad-header-name")
        } else {
            index
                .has_record(&letter.id, letter.case.born)
                .then_some("there-already")
        };
        self.counts.read += 1;
        if let Some(why) = why {
            *self.counts.left_out.entry(why).or_default() += 1;
            return None;
        }
        letter.id.number = letter
            .id
            .number
            .min(HIGHEST_NUMBER)
            .max(highest.saturating_add(1));
        index.set(&letter.id, &letter.case);
        self.counts.sent += 1;
        Some(task)
    }

    /// The task that has the key since a growth, or whose guard knows it. Otherwise the one that the copier would choose, the source
    /// partition of the record, or the partition of its key.
    fn place(&mut self, letter: &DeadLetter) -> Partition {
        if let Some(home) = self.key_tasks.of(letter, &self.client.pipeline.policy) {
            return home;
        }
        let origin = &letter.id.origin;
        let kept = Partition((origin.partition.0.unsigned_abs() % self.tasks).cast_signed());
        let by_key = letter
            .record
            .key
            .as_ref()
            .and_then(|key| Partitioner::Java.place(key, self.tasks));
        let likely = if let Some(sources) = &self.client.pipeline.policy.sources {
            let key = letter.record.key.as_deref();
            self.marks.place(sources.placement, origin, key, self.tasks)
        } else if origin.topic == self.client.pipeline.source && kept == origin.partition {
            kept
        } else {
            by_key.unwrap_or(kept)
        };
        let known = self
            .versions
            .key_of(letter)
            .and_then(|(key, _)| self.versions.task_of(&key, likely));
        known.unwrap_or(likely)
    }
}
