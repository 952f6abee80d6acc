//! Selects the source topics of a pipeline, and finds how far each of its `sources` is copied.

use std::collections::BTreeMap;

use crate::client::PipelineClient;
use crate::error::DlqError;
use redrive_core::config::sources::{Sources, TopicPattern};
use redrive_core::record::position::{Offset, OffsetRange, Partition, TopicName};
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
