//! The transactional producer that repartitions the state topic.

use std::thread;
use std::time::Duration;

use crate::admin::AdminError;
use crate::admin::group_info::{PAUSE, WITHIN};
use crate::client::config;
use crate::fail_point;
use crate::transaction::producer::{
    InitError, Producer, RecordContent, SendError, TransactionCallError,
};
use redrive_core::state::repartition::Put;
use redrive_topology::model::{Kafka, Pipeline};

/// Transaction timeout. A key moves atomically with all of its held records. This is a third of the
/// brokers' default maximum.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(300);
/// Every state topic accepts batches of this size, which is its allowance for headers.
const BATCH_BYTES: usize = 64 * 1024;

/// Writes the state topic while no task has an owner.
pub struct RepartitionWriter<'a> {
    topic: &'a str,
    producer: Producer,
}

impl<'a> RepartitionWriter<'a> {
    /// Fences any other repartitioning of the pipeline and ends its open transaction.
    pub fn open(kafka: &Kafka, pipeline: &'a Pipeline) -> Result<Self, AdminError> {
        let id = format!("{}.grow", pipeline.group);
        let mut patient = pipeline.clone();
        patient.policy.flow.transaction_timeout =
            TRANSACTION_TIMEOUT.max(pipeline.policy.flow.transaction_timeout);
        let config = config::transactional_producer(kafka, &patient, &id, BATCH_BYTES);
        let config = config::with_role(config, kafka, pipeline, "repartition-producer");
        let mover = Self {
            topic: pipeline.state.name.as_str(),
            producer: Producer::make(&config, kafka)?,
        };
        mover
            .producer
            .initialise(WITHIN)
            .map_err(|error| match error {
                InitError::Authentication(detail) => AdminError::Authentication { detail },
                InitError::Unanswered(detail) | InitError::Again(detail) => {
                    AdminError::Unreachable { detail }
                }
                InitError::Never(detail) => {
                    mover.refused(format!("transactional id `{id}`: {detail}"))
                }
            })?;
        Ok(mover)
    }

    /// Writes all entries atomically. The writer is unusable after an error.
    pub fn write(&self, puts: impl IntoIterator<Item = Put>) -> Result<(), AdminError> {
        let trouble = |trouble: TransactionCallError| self.refused(trouble.into_detail());
        self.producer.begin().map_err(trouble)?;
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
            while let Err(error) = self
                .producer
                .send(self.topic, Some(partition), index, content)
            {
                match error {
                    SendError::QueueFull => thread::sleep(PAUSE),
                    SendError::Failed(code) => return Err(self.refused(code.to_string())),
                }
            }
        }
        // The commit reports delivery failures.
        let _ = self.producer.wait_within_transaction(TRANSACTION_TIMEOUT);
        fail_point!(BeforeCommit);
        self.producer.commit(WITHIN).map_err(trouble)
    }

    fn refused(&self, detail: String) -> AdminError {
        AdminError::Refused {
            topic: self.topic.to_owned(),
            detail,
        }
    }
}
