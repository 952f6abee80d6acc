//! Reads the committed marks of tasks. They show whether a commit with an unknown outcome
//! succeeded.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, DefaultConsumerContext};

use crate::client::config;
use crate::client::config::SettingsError;
use crate::client::offsets::committed_in;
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
        fail_point!(BeforeMarks);
        let found = committed_in(
            &self.consumer,
            &self.source,
            partitions.iter().copied(),
            FETCH_WITHIN,
        )
        .map_err(|error| OffsetReadError::Again(error.to_string()))?;
        fail_point!(AfterMarks);
        let mark_of = |&partition: &Partition| {
            let stored = found
                .get(&partition)
                .map(|(_, metadata)| metadata.parse::<CommitMark>());
            let mark = stored.transpose().map_err(|error| {
                    OffsetReadError::Foreign(format!(
                        "the offset of group `{}` for `{}/{partition}` was committed by another application: {error}",
                        self.group, self.source
                    ))
                })?;
            Ok((partition, mark))
        };
        partitions.iter().map(mark_of).collect()
    }
}
