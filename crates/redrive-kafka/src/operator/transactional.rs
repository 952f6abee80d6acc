//! The transactional producer of a command, which replaces itself when it is spent.

use std::cell::{Ref, RefCell};

use rdkafka::ClientConfig;

use crate::client::config;
use crate::client::error::{AdminError, OpsError};
use crate::operator::group_info::WITHIN;
use crate::transaction::producer::{EPOCH_LOG, InitError, Producer};
use redrive_topology::model::{Kafka, Pipeline};

/// Every replay and state topic accepts batches of this size, which is its allowance for headers.
pub(super) const BATCH_BYTES: usize = 64 * 1024;

/// Holds a transactional id for one run of a command.
pub(crate) struct CommandProducer {
    id: String,
    config: ClientConfig,
    kafka: Kafka,
    pipeline: Pipeline,
    producer: RefCell<Producer>,
}

impl CommandProducer {
    /// Fences other producers with this id and ends their open transaction.
    pub(crate) fn open(
        kafka: &Kafka,
        pipeline: &Pipeline,
        id: String,
        role: &str,
    ) -> Result<Self, OpsError> {
        let config = config::transactional_producer(kafka, pipeline, &id, BATCH_BYTES);
        let config = config::with_role(config, kafka, pipeline, role);
        let config = config::with_debug(config, EPOCH_LOG);
        let producer = initialised(&config, kafka, pipeline, &id)?;
        Ok(Self {
            id,
            config,
            kafka: kafka.clone(),
            pipeline: pipeline.clone(),
            producer: RefCell::new(producer),
        })
    }

    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// Returns a producer that can begin a transaction.
    ///
    /// A command relies on being fenced when another run takes its id. A new producer would take the id
    /// back, and continue from outdated progress. So it must get the very next epoch.
    pub(crate) fn ready(&self) -> Result<Ref<'_, Producer>, OpsError> {
        if self.producer.borrow().is_spent() {
            let new = initialised(&self.config, &self.kafka, &self.pipeline, &self.id)?;
            let epochs = new.epoch().zip(self.producer.borrow().epoch());
            if !epochs.is_some_and(|(new, old)| new.directly_follows(old)) {
                let id = self.id.clone();
                return Err(OpsError::Fenced { id });
            }
            self.producer.replace(new);
        }
        Ok(self.producer.borrow())
    }
}

fn initialised(
    config: &ClientConfig,
    kafka: &Kafka,
    pipeline: &Pipeline,
    id: &str,
) -> Result<Producer, OpsError> {
    let producer = Producer::make(config, kafka)?;
    producer.initialise(WITHIN).map_err(|error| match error {
        InitError::Authentication(detail) => AdminError::Authentication { detail }.into(),
        InitError::Unanswered(detail) | InitError::Again(detail) => {
            AdminError::Unreachable { detail }.into()
        }
        InitError::Never(detail) => OpsError::Transaction {
            id: id.to_owned(),
            detail,
        },
    })?;
    Ok(producer.with_topic_properties(config::internal_compression(kafka, pipeline)))
}
