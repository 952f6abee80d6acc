//! What an operator's process writes: copies for the replay lane, the state of its job, lines of the audit.

use std::{fmt, thread};

use crate::core::event::{Target, Write};
use crate::core::position::{Partition, TopicName};
use crate::core::record::Record;
use crate::kafka::admin::AdminError;
use crate::kafka::desk::{DeskError, REPORT, WRITTEN_WITHIN};
use crate::kafka::onlooker::{PAUSE, WITHIN};
use crate::kafka::producer::{InitError, Producer, SendError, Trouble};
use crate::kafka::settings;
use crate::topology::model::{Kafka, Pipeline};

/// Every replay topic takes batches of this size: it is its room for headers.
const BATCH_BYTES: usize = 64 * 1024;

/// One record to write, and where; its offset does not count.
pub(crate) type Line<'a> = (&'a TopicName, Partition, Record);

/// A producer.
pub(crate) struct Scribe {
    producer: Producer,
    /// Its transactional id, where it has one.
    id: Option<String>,
}

impl Scribe {
    /// For single records, which are there at once.
    pub(crate) fn plain(kafka: &Kafka, pipeline: &Pipeline) -> Result<Self, DeskError> {
        let producer =
            Producer::make(&settings::request_producer(kafka, pipeline), kafka).map_err(AdminError::from)?;
        Ok(Self { producer, id: None })
    }

    /// For transactions. Fences every other scribe of this id, and ends the transaction that one has left open.
    pub(crate) fn transactional(kafka: &Kafka, pipeline: &Pipeline, id: String) -> Result<Self, DeskError> {
        let config = settings::transactional_producer(kafka, pipeline, &id, BATCH_BYTES);
        let producer = Producer::make(&config, kafka).map_err(AdminError::from)?;
        producer.initialise(WITHIN).map_err(|error| match error {
            InitError::Authentication(detail) => AdminError::Authentication { detail }.into(),
            InitError::Unanswered(detail) | InitError::Again(detail) => {
                AdminError::Unreachable { detail }.into()
            }
            InitError::Never(detail) => DeskError::Transaction { id: id.clone(), detail },
        })?;
        Ok(Self { producer, id: Some(id) })
    }

    /// Writes records; in a transaction, all or none. After an error nobody knows which, and the scribe is of no more use.
    pub(crate) fn write(&self, lines: Vec<Line<'_>>) -> Result<(), DeskError> {
        let Some(id) = &self.id else { return self.send(lines) };
        let failed = |trouble| match trouble {
            Trouble::Fenced(_) => DeskError::Fenced { id: id.clone() },
            Trouble::Again(detail) | Trouble::Abort { detail, .. } | Trouble::Broken(detail) => {
                DeskError::Transaction { id: id.clone(), detail }
            }
        };
        self.producer.begin().map_err(failed)?;
        if let Err(error) = self.send(lines) {
            // What is open would hold back the workers until the broker gives it up.
            return Err(match self.producer.abort(REPORT) {
                Err(fenced @ Trouble::Fenced(_)) => failed(fenced),
                Ok(()) | Err(_) => error,
            });
        }
        self.producer.commit(WITHIN).map_err(failed)
    }

    fn send(&self, lines: Vec<Line<'_>>) -> Result<(), DeskError> {
        let topics: Vec<&TopicName> = lines.iter().map(|(topic, ..)| *topic).collect();
        let failed = |topic: &TopicName, detail| DeskError::Topic { topic: topic.clone(), detail };
        for (index, (topic, partition, Record { timestamp, key, value, headers, .. })) in
            lines.into_iter().enumerate()
        {
            // The target is the core's word for what a worker writes; the topic is named here.
            let write = Write {
                target: Target::Replay,
                partition,
                timestamp: Some(timestamp),
                key,
                value,
                headers: headers.into(),
            };
            while let Err(error) = self.producer.send(topic.as_str(), Some(partition), index, &write) {
                match error {
                    SendError::QueueFull => thread::sleep(PAUSE),
                    SendError::Failed(code) => return Err(failed(topic, code.to_string())),
                }
            }
        }
        let delivered = self.producer.wait_for_deliveries(WRITTEN_WITHIN + REPORT);
        if let Some((failure, topic)) =
            self.producer.delivery_failure().and_then(|failure| Some((failure, topics.get(failure.index)?)))
        {
            return Err(failed(topic, failure.code.to_string()));
        }
        delivered.map_err(|left| {
            AdminError::Unreachable { detail: format!("`{}` records without a delivery report", left.0) }
                .into()
        })
    }
}

impl fmt::Debug for Scribe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scribe").field("id", &self.id).finish_non_exhaustive()
    }
}
