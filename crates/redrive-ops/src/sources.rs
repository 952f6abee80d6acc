//! Selects the source topics of a pipeline, and finds how far each of its `sources` is copied.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use crate::client::PipelineClient;
use crate::error::DlqError;
use redrive_core::config::sources::{Placement, Sources, TopicPattern};
use redrive_core::record::position::{Offset, OffsetRange, Origin, Partition, TopicName};
use redrive_core::worker::copier::{self, CopyMark};
use redrive_kafka::client::config::Isolation;
use redrive_kafka::reader::range_reader::RangeReader;
use redrive_topology::model::Pipeline;

/// Reads the offsets of the copier's group.
pub(crate) struct SourceTopics<'a> {
    client: &'a PipelineClient,
    sources: &'a Sources,
    group: RangeReader,
}

/// The next offset to copy in each partition of a source topic. Fetch it before the ranges of the
/// input topic, so that those include the copy of every earlier record.
pub(crate) struct CopierOffsets(BTreeMap<Partition, Offset>);

/// What the copier has stored about each source topic, if the tasks of the records depend on that.
#[derive(Debug, Default)]
pub(crate) struct CopyMarks(BTreeMap<TopicName, CopyMark>);

impl<'a> SourceTopics<'a> {
    pub(crate) fn open(client: &'a PipelineClient, sources: &'a Sources) -> Result<Self, DlqError> {
        let copier = Pipeline {
            group: sources.group.clone(),
            ..client.pipeline.clone()
        };
        Ok(Self {
            client,
            sources,
            group: RangeReader::open(&client.topology.kafka, &copier, Isolation::Committed)?,
        })
    }

    /// The source topics that exist and are wanted.
    pub(crate) fn names(
        &self,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<TopicName>, DlqError> {
        let all = self.client.logs.topic_names()?.into_iter();
        let wanted = all.filter(|name| self.sources.matches(name) && is_wanted(name));
        Ok(wanted.map(|name| TopicName::new(&name)).collect())
    }

    pub(crate) fn offsets(&self, topic: &TopicName) -> Result<CopierOffsets, DlqError> {
        let count = self.client.logs.partitions(topic)?.unwrap_or(0);
        let found = self
            .group
            .committed(topic, (0..).take(count).map(Partition))?;
        let offsets = found.into_iter().map(|(at, (offset, _))| (at, offset));
        Ok(CopierOffsets(offsets.collect()))
    }
}

impl CopierOffsets {
    /// Whether the record was copied, or precedes the pipeline's `start`.
    pub(crate) fn has_passed(&self, partition: Partition, offset: Offset) -> bool {
        self.0.get(&partition).is_some_and(|next| offset < *next)
    }

    /// The first offset of a range that the copier has not passed, or the end of the range.
    pub(crate) fn next_in(&self, range: &OffsetRange) -> Offset {
        let next = self.0.get(&range.partition);
        next.map_or(range.from, |next| (*next).min(range.to).max(range.from))
    }
}

impl CopyMarks {
    pub(crate) fn read(client: &PipelineClient) -> Result<Self, DlqError> {
        let mut marks = BTreeMap::new();
        if let Some(sources) = &client.pipeline.policy.sources
            && sources.placement == Placement::SourcePartition
        {
            let topics = SourceTopics::open(client, sources)?;
            for topic in topics.names(|_| true)? {
                let count = client.logs.partitions(&topic)?.unwrap_or(0);
                let partitions = (0..).take(count).map(Partition);
                let offsets = topics.group.group_offsets(&topic, partitions)?;
                let mark = offsets
                    .values()
                    .find_map(|(_, metadata)| CopyMark::read(metadata));
                marks.extend(mark.map(|mark| (topic, mark)));
            }
        }
        Ok(Self(marks))
    }

    /// The task that the copier would choose for a record.
    pub(crate) fn place(
        &self,
        placement: Placement,
        origin: &Origin,
        key: Option<&[u8]>,
        tasks: NonZeroU32,
    ) -> Partition {
        match self.0.get(&origin.topic) {
            Some(mark) => mark.place(placement, origin, key, tasks),
            None => copier::place(placement, origin, key, tasks),
        }
    }
}

/// Parses the value of `--source-topic`.
pub fn parse_source_topic(text: Option<&str>) -> Result<Option<TopicPattern>, DlqError> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-*".contains(&byte);
    match text {
        Some(text) if text.is_empty() || !text.bytes().all(is_legal) => Err(DlqError::bad_option(
            "source-topic",
            text,
            "a topic name, or a glob with `*`",
        )),
        text => Ok(text.map(TopicPattern::new)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_a_new_partition_gets_the_task_that_its_key_had_before_the_growth() {
        let topic = TopicName::new("orders");
        let mark = CopyMark::read("copy1 of=2").unwrap();
        let marks = CopyMarks(BTreeMap::from([(topic.clone(), mark)]));
        let task = |marks: &CopyMarks, partition| {
            let origin = Origin {
                topic: topic.clone(),
                partition: Partition(partition),
                offset: Offset(0),
            };
            let tasks = NonZeroU32::new(8).unwrap();
            marks.place(Placement::SourcePartition, &origin, None, tasks)
        };
        assert_eq!(task(&marks, 3), task(&CopyMarks::default(), 1));
        assert_ne!(task(&marks, 3), task(&marks, 2));
    }
}
