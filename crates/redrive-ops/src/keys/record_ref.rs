//! Names the record that a state entry refers to.

use std::fmt;

use serde::Serialize;

use redrive_core::record::position::{Origin, TopicName};

/// With `sources`, applied versions and blockers store the position of their record, if it is known.
#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RecordRef {
    Origin(String),
    InputPosition(String),
}

impl RecordRef {
    pub(crate) fn of(stored: &Origin, input_topic: Option<&TopicName>) -> Self {
        if input_topic == Some(&stored.topic) {
            Self::InputPosition(stored.to_string())
        } else {
            Self::Origin(stored.to_string())
        }
    }

    /// `topic/partition/offset`, which a search accepts in both cases.
    pub(crate) fn address(&self) -> &str {
        let (Self::Origin(address) | Self::InputPosition(address)) = self;
        address
    }
}

impl fmt::Display for RecordRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Origin(origin) => f.write_str(origin),
            Self::InputPosition(position) => write!(f, "input position {position}"),
        }
    }
}
