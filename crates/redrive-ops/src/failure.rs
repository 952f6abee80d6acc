//! Classifies the errors of operations, so that a caller need not know Kafka's errors.

use std::error::Error;

use crate::error::DlqError;
use crate::repartition::RepartitionError;
use redrive_kafka::client::error::{AdminError, OpsError};

/// The kind of a failure, from the least to the most severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureKind {
    /// The operation failed or was refused.
    NeedsOperator,
    /// The request, the topology or its client properties are invalid.
    InvalidInput,
    /// The Kafka client or the brokers reported a fatal error.
    Fatal,
}

impl FailureKind {
    /// `None` unless `error` is the error of an operation.
    pub fn of(error: &(dyn Error + 'static)) -> Option<Self> {
        error
            .downcast_ref::<DlqError>()
            .map(Self::from)
            .or_else(|| error.downcast_ref::<RepartitionError>().map(Self::from))
            .or_else(|| error.downcast_ref::<OpsError>().map(Self::from))
            .or_else(|| error.downcast_ref::<AdminError>().map(Self::from))
    }
}

impl From<&DlqError> for FailureKind {
    fn from(error: &DlqError) -> Self {
        match error {
            DlqError::Input(_) | DlqError::LaterVersions(_) => Self::InvalidInput,
            DlqError::Refused(_)
            | DlqError::Overtaken(_)
            | DlqError::SelectionChanged(_)
            | DlqError::NotFound(_) => Self::NeedsOperator,
            DlqError::Kafka(error) => error.into(),
        }
    }
}

impl From<&RepartitionError> for FailureKind {
    fn from(error: &RepartitionError) -> Self {
        error.kafka_error().map_or(Self::NeedsOperator, Self::from)
    }
}

impl From<&AdminError> for FailureKind {
    fn from(error: &AdminError) -> Self {
        match error {
            AdminError::Settings(_) | AdminError::Authentication { .. } => Self::InvalidInput,
            AdminError::Unreachable { .. }
            | AdminError::Refused { .. }
            | AdminError::NotSeen { .. } => Self::NeedsOperator,
        }
    }
}

impl From<&OpsError> for FailureKind {
    fn from(error: &OpsError) -> Self {
        match error {
            OpsError::Admin(error) => error.into(),
            OpsError::Fatal { .. } => Self::Fatal,
            OpsError::Topic { .. }
            | OpsError::NotWritten { .. }
            | OpsError::Transaction { .. }
            | OpsError::Cancelled
            | OpsError::TimeLimit { .. }
            | OpsError::Fenced { .. } => Self::NeedsOperator,
        }
    }
}
