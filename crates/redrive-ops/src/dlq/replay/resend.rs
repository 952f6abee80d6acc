//! Chooses the topic and the ranges that a resend reads.
//!
//! A job reads one topic. With `sources` that is the input topic, if it has a copy of every selected
//! record. Otherwise it is the one selected source topic, and the copies only provide positions.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::filter::{Filter, Origins};
use crate::dlq::record_reader::RecordReader;
use crate::error::DlqError;
use crate::ranges;
use crate::sources::{CopyMarks, SourceTopics};
use redrive_core::config::policy::Policy;
use redrive_core::config::sources::Sources;
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, OffsetRange, Origin, Partition, TopicName};
use redrive_core::time::Timestamp;

/// The records that a resend reads.
pub(super) struct ResendSource {
    pub(super) topic: TopicName,
    pub(super) ranges: Vec<OffsetRange>,
    pub(super) positions: Positions,
    /// Why the ranges may lack selected records.
    pub(super) refusal: Option<String>,
}

/// Where the input topic has the selected records.
#[derive(Debug, Default)]
pub(super) struct Positions {
    /// The timestamp tells a record from that of a recreated topic.
    known: BTreeMap<(Origin, Timestamp), (Partition, Offset)>,
    tasks: Option<NonZeroU32>,
    marks: CopyMarks,
}

impl ResendSource {
    /// `retained` are the ranges of the topic that the tasks read, and `left` those of a resumed job.
    /// `not_copied` gets the selected records that the copier has not reached.
    pub(super) fn choose(
        client: &PipelineClient,
        filter: &Filter,
        retained: Vec<OffsetRange>,
        left: Option<Vec<OffsetRange>>,
        not_copied: impl FnMut(&Origin),
    ) -> Result<Self, DlqError> {
        let policy = &client.pipeline.policy;
        if let Some(left) = left {
            let topic = left
                .first()
                .map_or(&policy.source, |origin| &origin.topic)
                .clone();
            let mut source = Self::of(topic, (left, None));
            if policy.sources.is_some() && source.topic != policy.source {
                let (ranges, _) = narrow(client, retained.clone(), filter.since, None)?;
                source.positions = Positions::read(client, filter, &ranges)?;
            }
            return Ok(source);
        }
        if let Some(sources) = &policy.sources {
            return Self::among(client, sources, filter, not_copied);
        }
        if let Some(other) = filter
            .topics()
            .find(|pattern| !pattern.matches(policy.source.as_str()))
        {
            return Err(DlqError::Input(format!(
                "`{other}` is not the source, which is `{}`",
                policy.source
            )));
        }
        let narrowed = narrow(client, retained, filter.since, filter.origin.as_ref())?;
        Ok(Self::of(policy.source.clone(), narrowed))
    }

    fn of(topic: TopicName, (ranges, refusal): (Vec<OffsetRange>, Option<String>)) -> Self {
        Self {
            topic,
            ranges,
            positions: Positions::default(),
            refusal,
        }
    }

    fn among(
        client: &PipelineClient,
        sources: &Sources,
        filter: &Filter,
        mut not_copied: impl FnMut(&Origin),
    ) -> Result<Self, DlqError> {
        let is_other = |name: &str| !sources.matches(name);
        if let Some(other) = filter
            .topics()
            .find(|pattern| pattern.name().is_some_and(is_other))
        {
            return Err(DlqError::Input(format!(
                "`{other}` is not one of the pipeline's `sources`\nhint: `redrive topics plan` lists them"
            )));
        }
        let topics = SourceTopics::open(client, sources)?;
        let input = &client.pipeline.source;
        let mut selected = Vec::new();
        for topic in topics.names(|name| filter.has_topic(name))? {
            selected.push((topics.offsets(&topic)?, topic));
        }
        // A copy is written after its source record, so `since` also bounds the input topic.
        let retained = client.logs.ranges(input)?;
        let has_deleted = retained.iter().any(|range| range.from > Offset(0));
        let (ranges, cut) = narrow(client, retained, filter.since, None)?;
        let is_input_cut = cut.is_some() || has_deleted && filter.since.is_none();
        let positions = Positions::read(client, filter, &ranges)?;
        let cut = if selected.is_empty() { cut } else { None };
        let mut of_input = Self::of(input.clone(), (ranges, cut));
        for (copier, topic) in &selected {
            let retained = client.logs.ranges(topic)?;
            let (mut ranges, cut) = narrow(client, retained, filter.since, filter.origin.as_ref())?;
            let mut lacks_copies = false;
            client.logs.read_all(&ranges, |partition, record| {
                let letter =
                    DeadLetter::at_origin(&client.pipeline.policy, topic, partition, record);
                if RecordReader::new(client).matches_record(filter, &letter)
                    && positions.of(&letter).is_none()
                {
                    if copier.has_passed(partition, letter.place.offset) {
                        lacks_copies = true;
                    } else {
                        not_copied(&letter.place);
                    }
                }
            })?;
            if lacks_copies && selected.len() == 1 {
                for range in &mut ranges {
                    range.to = copier.next_in(range);
                }
                let source = Self::of(topic.clone(), (ranges, cut));
                return Ok(Self {
                    positions,
                    ..source
                });
            }
            let lacking = lacks_copies.then(|| format!(
                "the input topic has no copies of some selected records of `{topic}`\nhint: resend one topic at a time, like --source-topic {topic}"
            ));
            of_input.refusal = of_input.refusal.or(lacking);
            if is_input_cut {
                of_input.refusal = of_input.refusal.or(cut);
            }
        }
        Ok(of_input)
    }
}

impl Positions {
    /// `ranges` has one range for each partition of the input topic.
    fn read(
        client: &PipelineClient,
        filter: &Filter,
        ranges: &[OffsetRange],
    ) -> Result<Self, DlqError> {
        let mut known = BTreeMap::new();
        client.logs.read_all(ranges, |task, record| {
            let letter = DeadLetter::of_source(&client.pipeline.policy, task, record);
            if filter.matches_id_and_time(&letter.id, letter.case.born) {
                let position = (task, letter.place.offset);
                known.insert((letter.id.origin, letter.case.born), position);
            }
        })?;
        let tasks = u32::try_from(ranges.len()).ok().and_then(NonZeroU32::new);
        Ok(Self {
            known,
            tasks,
            marks: CopyMarks::read(client)?,
        })
    }

    fn of(&self, letter: &DeadLetter) -> Option<(Partition, Offset)> {
        let id = (letter.id.origin.clone(), letter.case.born);
        self.known.get(&id).copied()
    }

    /// Reads a record of the resend's topic, and chooses its task.
    pub(super) fn letter(
        &self,
        policy: &Policy,
        (topic, partition): (&TopicName, Partition),
        record: Record,
    ) -> DeadLetter {
        let Some((sources, tasks)) = policy.sources.as_ref().zip(self.tasks) else {
            return DeadLetter::of_source(policy, partition, record);
        };
        let mut letter = DeadLetter::at_origin(policy, topic, partition, record);
        if let Some((partition, offset)) = self.of(&letter) {
            letter.set_position(&Origin {
                topic: policy.source.clone(),
                partition,
                offset,
            });
        } else {
            let key = letter.record.key.as_deref();
            letter.task = self
                .marks
                .place(sources.placement, &letter.place, key, tasks);
        }
        letter
    }
}

/// The selected part of one topic's ranges, and a refusal if retention may have deleted some of it.
fn narrow(
    client: &PipelineClient,
    mut ranges: Vec<OffsetRange>,
    since: Option<Timestamp>,
    origin: Option<&Origins>,
) -> Result<(Vec<OffsetRange>, Option<String>), DlqError> {
    let partition = origin.and_then(|origin| origin.partition);
    ranges.retain(|range| partition.is_none_or(|partition| partition == range.partition));
    let mut later = ranges::since(&client.logs, ranges.clone(), since)?;
    let mut refusal = None;
    for (kept, range) in ranges.iter().zip(&mut later) {
        let is_cut = match origin.and_then(|origin| origin.offsets.as_ref()) {
            Some(offsets) => {
                range.from = range.from.max(offsets.start);
                range.to = range.to.min(offsets.end);
                offsets.start < kept.from
            }
            // No retained record is older than the range, so deleted records may have been in it.
            None => {
                since.is_some()
                    && kept.from > Offset(0)
                    && range.from == kept.from
                    && kept.from < kept.to
            }
        };
        if is_cut {
            refusal.get_or_insert_with(|| format!(
                "retention has deleted `{}/{}` before offset `{}`, so the range may be incomplete\nhint: pass a later --since, or name the offsets with --origin",
                kept.topic, kept.partition, kept.from
            ));
        }
    }
    Ok((later, refusal))
}
