//! Runs a test transaction with a pipeline's producer settings.

use std::time::Duration;

use crate::admin::probe::{ClusterProbe, OffsetMetadata, REQUEST_TIMEOUT};
use crate::client::background::CancelFlag;
use crate::client::config;
use crate::client::random;
use crate::transaction::TransactorError;
use crate::transaction::producer::{
    InitError, Producer, RecordContent, SendError, TransactionCallError,
};
use redrive_core::record::headers::Packed;
use redrive_core::record::position::Partition;
use redrive_topology::model::Pipeline;

/// The producer connects to up to three brokers, and a new cluster creates its transaction log first.
const INIT_TIMEOUT: Duration = Duration::from_secs(30);
/// Fits every topic that redrive creates.
const BATCH_BYTES: usize = 64 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum TransactionProbeError {
    /// A worker would fail to start in the same way.
    #[error(transparent)]
    Start(#[from] TransactorError),
    #[error(
        "no transaction coordinator responds: {detail}\nhint: the cluster needs at least \
         `transaction.state.log.replication.factor` brokers, and each must be reachable"
    )]
    NoCoordinator { detail: String },
    /// The producer works, but the topic does not. The topic plan shows why.
    #[error("the producer was initialised, but no record was written: topic `{topic}`: {detail}")]
    NoTopic { topic: String, detail: String },
    #[error(
        "a transaction that writes `{topic}` failed: {detail}\nhint: check the topic's ACLs and in-sync replicas"
    )]
    Failed { topic: String, detail: String },
}

impl ClusterProbe<'_> {
    /// Writes a tombstone to the heartbeat topic and aborts the transaction, so that no reader sees
    /// it. Returns the transactional id, and whether the brokers accept the offset metadata.
    pub fn transaction(
        &self,
        pipeline: &Pipeline,
    ) -> Result<(String, OffsetMetadata), TransactionProbeError> {
        // It has the prefix of the workers' ids, so their ACL applies. It cannot equal one of
        // theirs, which end with `.<thread>.<slot>`.
        let id = format!("{}.doctor-{:016x}", pipeline.group, random());
        let producer = self.producer(pipeline, &id)?;
        let topic = self.topology.bulletins.name.as_str();
        let failed = |detail| TransactionProbeError::Failed {
            topic: topic.to_owned(),
            detail,
        };
        let state = producer
            .topic_state(topic, REQUEST_TIMEOUT)
            .map_err(|error| failed(error.to_string()))?;
        if let Some(detail) = state.obstacle(None) {
            let topic = topic.to_owned();
            return Err(TransactionProbeError::NoTopic { topic, detail });
        }
        producer
            .begin()
            .map_err(|error| failed(error.into_detail()))?;
        let written = write(
            &producer,
            topic,
            &id,
            pipeline.policy.flow.transaction_timeout,
        );
        let aborted = producer
            .abort(REQUEST_TIMEOUT, &CancelFlag::default())
            .map_err(TransactionCallError::into_detail);
        written.and(aborted).map_err(failed)?;
        Ok((id, self.offset_metadata(&producer, pipeline)))
    }

    fn producer(&self, pipeline: &Pipeline, id: &str) -> Result<Producer, TransactionProbeError> {
        let kafka = &self.topology.kafka;
        let config = config::transactional_producer(kafka, pipeline, id, BATCH_BYTES);
        let config = config::with_role(config, kafka, pipeline, "doctor-producer");
        let producer = Producer::make(&config, kafka).map_err(TransactorError::from)?;
        match producer.initialise(INIT_TIMEOUT) {
            Ok(()) => Ok(producer),
            Err(InitError::Authentication(detail)) => {
                Err(TransactorError::Authentication { detail }.into())
            }
            Err(InitError::Never(detail)) => {
                let id = id.to_owned();
                Err(TransactorError::Refused { id, detail }.into())
            }
            Err(InitError::Unanswered(detail) | InitError::Again(detail)) => {
                Err(TransactionProbeError::NoCoordinator { detail })
            }
        }
    }
}

fn write(producer: &Producer, topic: &str, key: &str, timeout: Duration) -> Result<(), String> {
    let tombstone = RecordContent {
        timestamp: None,
        key: Some(key.as_bytes()),
        value: None,
        headers: &Packed::default(),
    };
    if let Err(error) = producer.send(topic, Some(Partition(0)), 0, tombstone) {
        return Err(match error {
            SendError::QueueFull => "the client's queue is full".to_owned(),
            SendError::Failed(code) => code.to_string(),
        });
    }
    let delivered = producer.wait_within_transaction(timeout);
    let failure = producer
        .transaction_error()
        .map(TransactionCallError::into_detail)
        .or_else(|| Some(producer.delivery_failure()?.code.to_string()));
    failure.map_or_else(
        || delivered.map_err(|_| "the record was not acknowledged".to_owned()),
        Err,
    )
}
