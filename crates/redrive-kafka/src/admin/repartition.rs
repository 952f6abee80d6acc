//! The transactional producer that repartitions the state topic and the cases topic.

use std::thread;
use std::time::Duration;

use crate::client::background::CancelFlag;
use crate::client::error::{AdminError, OpsError};
use crate::fail_point;
use crate::operator::group_info::PAUSE;
use crate::operator::transactional::CommandProducer;
use crate::transaction::producer::{RecordContent, SendError, TransactionCallError};
use redrive_core::record::position::TopicName;
use redrive_core::state::repartition::Put;
use redrive_topology::model::{Kafka, Pipeline};

/// Transaction timeout. A key moves atomically with all of its held records. This is a third of the
/// brokers' default maximum.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(300);

/// Writes the topics of the tasks while none has an owner.
pub struct RepartitionWriter {
    producer: CommandProducer,
}

impl RepartitionWriter {
    /// Fences any other repartitioning of the pipeline and ends its open transaction.
    pub fn open(kafka: &Kafka, pipeline: &Pipeline) -> Result<Self, OpsError> {
        let id = format!("{}.grow", pipeline.group);
        let mut patient = pipeline.clone();
        patient.policy.flow.transaction_timeout =
            TRANSACTION_TIMEOUT.max(pipeline.policy.flow.transaction_timeout);
        Ok(Self {
            producer: CommandProducer::open(kafka, &patient, id, "repartition-producer")?,
        })
    }

    /// Writes all entries atomically. The writer is unusable after an error.
    pub fn write(
        &self,
        topic: &TopicName,
        puts: impl IntoIterator<Item = Put>,
    ) -> Result<(), OpsError> {
        let trouble = |trouble: TransactionCallError| refused(topic, trouble.into_detail());
        let producer = self.producer.ready()?;
        producer.begin().map_err(trouble)?;
        fail_point!(AfterBegin);
        for (
            index,
            Put {
                partition,
                key,
                value,
                headers,
            },
        ) in puts.into_iter().enumerate()
        {
            let content = RecordContent {
                timestamp: None,
                key: Some(&key),
                value: value.as_deref(),
                headers: &headers.into(),
            };
            while let Err(error) = producer.send(topic.as_str(), Some(partition), index, content) {
                match error {
                    SendError::QueueFull => thread::sleep(PAUSE),
                    SendError::Failed(code) => return Err(refused(topic, code.to_string())),
                }
            }
        }
        // The commit reports delivery failures.
        let _ = producer.wait_within_transaction(TRANSACTION_TIMEOUT);
        fail_point!(BeforeCommit);
        producer.commit(&CancelFlag::default()).map_err(trouble)
    }
}

fn refused(topic: &TopicName, detail: String) -> OpsError {
    let topic = topic.to_string();
    AdminError::Refused { topic, detail }.into()
}
