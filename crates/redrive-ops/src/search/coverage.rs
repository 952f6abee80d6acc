//! What a search has read, and what it could not.

use serde::Serialize;
use utoipa::ToSchema;

use crate::client::PipelineClient;
use crate::error::DlqError;
use redrive_core::record::position::TopicName;
use redrive_kafka::client::error::OpsError;
use redrive_telemetry::event::acl_hint;

/// The range that a search has covered. Times are epoch milliseconds.
#[derive(Debug, Serialize, ToSchema)]
pub struct Coverage {
    /// Null if each topic was read from its oldest retained record.
    pub since: Option<i64>,
    /// When the search started.
    pub until: i64,
    /// The topics that the search had to scan, in order.
    pub topics: Vec<TopicCoverage>,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct TopicCoverage {
    pub topic: String,
    /// The number of offsets that were read.
    pub read: u64,
    /// Why the range was not read to its end.
    pub error: Option<String>,
}

impl Coverage {
    /// Adds a topic whose read has just ended. An unreadable topic or the time limit does not end
    /// the search; any other error is returned.
    pub(super) fn add(
        &mut self,
        client: &PipelineClient,
        topic: &TopicName,
        result: Result<(), DlqError>,
    ) -> Result<(), DlqError> {
        let error = match result {
            Ok(()) => None,
            Err(DlqError::Kafka(OpsError::Topic {
                topic: other,
                detail,
            })) if other != *topic => Some(format!("`{other}`: {detail}")),
            Err(DlqError::Kafka(OpsError::Topic { detail, .. })) => Some(detail),
            Err(DlqError::Kafka(OpsError::TimeLimit { .. })) => {
                Some("the time limit was reached before its newest records".to_owned())
            }
            Err(error) => return Err(error),
        };
        let error = error.map(|error| match acl_hint(&error) {
            Some(hint) => format!("{error}; {hint}"),
            None => error,
        });
        let read = client.logs.scan().take_read(topic);
        self.topics.push(TopicCoverage {
            topic: topic.to_string(),
            read,
            error,
        });
        Ok(())
    }

    /// The topics that were not read to their end.
    pub fn incomplete(&self) -> impl Iterator<Item = &TopicCoverage> {
        self.topics.iter().filter(|topic| topic.error.is_some())
    }
}
