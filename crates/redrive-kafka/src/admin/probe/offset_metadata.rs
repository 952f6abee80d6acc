//! Tests whether the brokers accept the longest offset metadata that a pipeline commits.

use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{Offset, TopicPartitionList};

use crate::admin::probe::{ClusterProbe, REQUEST_TIMEOUT};
use crate::client::config;
use crate::client::connection;
use crate::client::offsets::fetch_committed;
use crate::transaction::producer::{Producer, TransactionCallError};
use redrive_core::config::options::{CommitOrder, FINISHED_BYTES, MARK_BYTES};
use redrive_core::state::{last_commit, tier_counts, write_log};
use redrive_topology::model::Pipeline;

/// The result of the test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OffsetMetadata {
    Accepted {
        bytes: usize,
    },
    /// Commits work, but may have to leave out their write log, with which they have `bytes`.
    TooLargeWithWriteLog {
        bytes: usize,
    },
    TooLarge {
        bytes: usize,
    },
    /// The request failed for another reason, which need not apply to a member of the group.
    Untested {
        detail: String,
    },
}

impl ClusterProbe<'_> {
    /// Sends an offset of the heartbeat topic, which nothing reads, and aborts the transaction.
    pub(super) fn offset_metadata(
        &self,
        producer: &Producer,
        pipeline: &Pipeline,
    ) -> OffsetMetadata {
        let bytes = match pipeline.policy.commit_order {
            CommitOrder::Partition => {
                let tiers = pipeline.policy.schedule.delays.len();
                MARK_BYTES + FINISHED_BYTES.min(tier_counts::most_bytes(tiers))
            }
            CommitOrder::Key => MARK_BYTES + FINISHED_BYTES,
        };
        let test = |bytes| match self.send_offset(producer, pipeline, bytes) {
            Ok(()) => OffsetMetadata::Accepted { bytes },
            Err(TransactionCallError::Abort {
                code: RDKafkaErrorCode::OffsetMetadataTooLarge,
                ..
            }) => OffsetMetadata::TooLarge { bytes },
            Err(error) => OffsetMetadata::Untested {
                detail: error.into_detail(),
            },
        };
        // The history repeats the previous metadata.
        let history = bytes + write_log::MOST_BYTES + last_commit::WORD_BYTES;
        let with_log = test(bytes + history);
        let OffsetMetadata::TooLarge { bytes: most } = with_log else {
            return with_log;
        };
        let without_log = test(bytes);
        if matches!(without_log, OffsetMetadata::Accepted { .. }) {
            OffsetMetadata::TooLargeWithWriteLog { bytes: most }
        } else {
            without_log
        }
    }

    fn send_offset(
        &self,
        producer: &Producer,
        pipeline: &Pipeline,
        bytes: usize,
    ) -> Result<(), TransactionCallError> {
        let kafka = &self.topology.kafka;
        let broken = TransactionCallError::Broken;
        let config = config::uncommitted_consumer(kafka, pipeline);
        let consumer =
            connection::open(&config, kafka).map_err(|error| broken(error.to_string()))?;
        let prepare = || -> KafkaResult<_> {
            let topic = self.topology.bulletins.name.as_str();
            let mut offsets = TopicPartitionList::new();
            let mut offset = offsets.add_partition(topic, 0);
            offset.set_offset(Offset::Offset(0))?;
            offset.set_metadata("-".repeat(bytes));
            // A new cluster creates its offsets topic first, and only a consumer waits for that.
            fetch_committed(&consumer, &offsets, REQUEST_TIMEOUT)?;
            Ok((
                offsets,
                consumer.group_metadata().ok_or(KafkaError::Canceled)?,
            ))
        };
        let (offsets, group) = prepare().map_err(|error| broken(error.to_string()))?;
        producer.validate_offsets(&offsets, &group, REQUEST_TIMEOUT)
    }
}
