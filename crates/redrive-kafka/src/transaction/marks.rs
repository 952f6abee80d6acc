//! Reads the committed marks of tasks. They show whether a commit with an unknown outcome
//! succeeded.

use std::time::Duration;

use rdkafka::TopicPartitionList;
use rdkafka::consumer::{BaseConsumer, DefaultConsumerContext};
use rdkafka::topic_partition_list::Offset as ClientOffset;

use crate::client::config;
use crate::client::config::SettingsError;
use crate::client::offsets::fetch_committed;
use crate::client::rebootstrap::WatchedClient;
use crate::fail_point;
use crate::transaction::TransactorSettings;
use redrive_core::record::position::{Partition, TopicName};
use redrive_core::state::commit_mark::CommitMark;

/// Timeout of the fetch, which waits for pending transactions.
const FETCH_WITHIN: Duration = Duration::from_secs(10);

/// The committed mark of each task.
pub(super) type Marks = Vec<(Partition, Option<CommitMark>)>;

/// Reads the group's committed offsets without being a member.
pub(super) struct OffsetReader {
    consumer: WatchedClient<BaseConsumer<DefaultConsumerContext>>,
    source: TopicName,
    group: String,
}

/// The marks could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum OffsetReadError {
    /// A transient error.
    Again(String),
    /// The offset metadata is not redrive's, so another application commits for this group.
    Foreign(String),
}

impl OffsetReader {
    pub(super) fn new(settings: &TransactorSettings) -> Result<Self, SettingsError> {
        let TransactorSettings {
            kafka, pipeline, ..
        } = settings;
        let config = config::lane_consumer(kafka, pipeline);
        Ok(Self {
            consumer: config::create(&config, DefaultConsumerContext, kafka)?,
            source: pipeline.source.clone(),
            group: pipeline.group.clone(),
        })
    }

    /// The mark at the committed source offset of each task, after every pending transaction has
    /// ended.
    pub(super) fn committed(&self, partitions: &[Partition]) -> Result<Marks, OffsetReadError> {
        let mut wanted = TopicPartitionList::with_capacity(partitions.len());
        for partition in partitions {
            wanted.add_partition(self.source.as_str(), partition.0);
        }
        fail_point!(BeforeMarks);
        let found = fetch_committed(&self.consumer, &wanted, FETCH_WITHIN)
            .map_err(|error| OffsetReadError::Again(error.to_string()))?;
        fail_point!(AfterMarks);
        found
            .elements()
            .iter()
            .map(|element| {
                let partition = Partition(element.partition());
                match element.offset() {
                    ClientOffset::Offset(_) => {}
                    ClientOffset::Invalid
                    | ClientOffset::Beginning
                    | ClientOffset::End
                    | ClientOffset::Stored
                    | ClientOffset::OffsetTail(_) => return Ok((partition, None)),
                }
                let mark = element.metadata().parse::<CommitMark>().map_err(|error| {
                    OffsetReadError::Foreign(format!(
                        "the offset of group `{}` for `{}/{partition}` was committed by another application: {error}",
                        self.group, self.source
                    ))
                })?;
                Ok((partition, Some(mark)))
            })
            .collect()
    }
}
