//! The released control requests and responses.

use std::fmt;

use bytes::Bytes;

use crate::operator::case::{CaseId, Change};
use crate::operator::control::{
    self as internal, Applied, BadAnswer, Decision, Head, Refusal, RequestId, RequestStatus, Trace,
    name,
};
use crate::record::Record;
use crate::record::position::{Offset, OffsetRange, Origin, WriterId};
use crate::state::guard::Version;
use crate::time::Timestamp;

/// A command from an operator to a task's owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Stop calling the handler until the task is resumed.
    Pause,
    /// Resume the task and close its worker's circuit breaker.
    Resume,
    /// Stop reporting the data loss that occurred up to this time.
    AcknowledgeLoss(Timestamp),
    /// Resume even though these records may be handled again.
    AcceptRepeats(Vec<OffsetRange>),
    /// Treat a key's versions up to `to` as applied.
    SkipVersions {
        /// The order key.
        key: Bytes,
        /// The last version that is skipped.
        to: Version,
    },
    /// Change a case.
    Case {
        /// The case id.
        id: CaseId,
        /// The claim version that the operator last saw.
        seen: u32,
        /// When the dead letter was written. Used if the case has no stored entry.
        opened: Timestamp,
        /// The change to make.
        change: Change,
    },
    /// Handle a waiting record now.
    Expedite {
        /// The name of the record's tier.
        lane: String,
        /// The record's offset in that tier.
        offset: Offset,
    },
    /// Dead-letter a waiting record and close its case.
    Cancel {
        /// The name of the record's tier.
        lane: String,
        /// The record's offset in that tier.
        offset: Offset,
    },
}

impl Command {
    /// Returns the name used in requests, responses and audit records.
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Pause => name::PAUSE,
            Self::Resume => name::RESUME,
            Self::AcknowledgeLoss(_) => name::ACKNOWLEDGE_LOSS,
            Self::AcceptRepeats(_) => name::ACCEPT_REPEATS,
            Self::SkipVersions { .. } => name::SKIP_VERSIONS,
            Self::Case { change, .. } => change.word(),
            Self::Expedite { .. } => name::EXPEDITE,
            Self::Cancel { .. } => name::CANCEL,
        }
    }

    /// Refuses the commands that have no released form, as a worker that does not know them would.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the released commands are final, so every new one is refused"
    )]
    fn of(command: internal::Command) -> Result<Self, Refusal> {
        use internal::Command as Internal;
        Ok(match command {
            Internal::Pause => Self::Pause,
            Internal::Resume => Self::Resume,
            Internal::AcknowledgeLoss(until) => Self::AcknowledgeLoss(until),
            Internal::AcceptRepeats(ranges) => Self::AcceptRepeats(ranges),
            Internal::SkipVersions { key, to } => Self::SkipVersions { key, to },
            Internal::Case {
                id,
                seen,
                opened,
                change,
            } => Self::Case {
                id,
                seen,
                opened,
                change,
            },
            Internal::Expedite { lane, offset } => Self::Expedite { lane, offset },
            Internal::Cancel { lane, offset } => Self::Cancel { lane, offset },
            _ => {
                let command = command.word().to_owned();
                return Err(Refusal::UnknownCommand { command });
            }
        })
    }
}

impl From<Command> for internal::Command {
    fn from(command: Command) -> Self {
        match command {
            Command::Pause => Self::Pause,
            Command::Resume => Self::Resume,
            Command::AcknowledgeLoss(until) => Self::AcknowledgeLoss(until),
            Command::AcceptRepeats(ranges) => Self::AcceptRepeats(ranges),
            Command::SkipVersions { key, to } => Self::SkipVersions { key, to },
            Command::Case {
                id,
                seen,
                opened,
                change,
            } => Self::Case {
                id,
                seen,
                opened,
                change,
            },
            Command::Expedite { lane, offset } => Self::Expedite { lane, offset },
            Command::Cancel { lane, offset } => Self::Cancel { lane, offset },
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        internal::Command::from(self.clone()).fmt(f)
    }
}

/// A control request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// Its id.
    pub id: RequestId,
    /// The operator's name.
    pub by: String,
    /// When the request was made, by the client's clock.
    pub at: Timestamp,
    /// The related ticket.
    pub ticket: Option<String>,
    /// The command.
    pub command: Command,
}

impl Request {
    /// Encodes the record key.
    pub fn key(&self) -> Bytes {
        self.internal().key()
    }

    /// Encodes the record value.
    pub fn value(&self) -> Bytes {
        self.internal().value()
    }

    fn internal(&self) -> internal::Request {
        internal::Request {
            id: self.id.clone(),
            by: self.by.clone(),
            at: self.at,
            ticket: self.ticket.clone(),
            command: self.command.clone().into(),
        }
    }
}

/// Parses a record of the control lane. Accepts arbitrary bytes.
pub fn read(record: &Record) -> (Head, Result<Command, Refusal>) {
    let (head, command) = internal::read(record);
    (head, command.and_then(Command::of))
}

/// The response to a control request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Whether the request was applied.
    pub compliance: RequestStatus,
    /// What was done, or why the request was rejected.
    pub words: String,
    /// When the request was processed.
    pub at: Timestamp,
    /// The worker that processed it.
    pub writer: WriterId,
}

twin! {
    struct Answer = internal::Answer { compliance as decision: Into::into, words as message, at, writer }
}

impl Answer {
    /// Creates a response from a success message or a refusal.
    pub fn new(result: Result<String, Refusal>, at: Timestamp, writer: WriterId) -> Self {
        internal::Answer::new(result.map(Applied::Done), at, writer).into()
    }

    /// Encodes the record key of the response to request `id`.
    pub fn key(id: &RequestId) -> Bytes {
        internal::Answer::key(id)
    }

    /// Encodes the record value.
    pub fn to_bytes(&self) -> Bytes {
        internal::Answer::from(self.clone()).to_bytes()
    }

    /// Parses a record of the cases topic. Returns `None` for a tombstone or another kind of entry.
    pub fn read(key: &[u8], value: Option<&[u8]>) -> Option<(RequestId, Result<Self, BadAnswer>)> {
        let (id, answer) = internal::Answer::read(key, value)?;
        Some((id, answer.map(Self::from)))
    }
}

impl From<Decision> for RequestStatus {
    fn from(decision: Decision) -> Self {
        decision.status()
    }
}

impl From<RequestStatus> for Decision {
    fn from(status: RequestStatus) -> Self {
        match status {
            RequestStatus::Obeyed => Self::Applied,
            RequestStatus::Refused => Self::Refused,
        }
    }
}

/// The result of one record of the control lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The request's metadata.
    pub head: Head,
    /// The request's position in the control topic.
    pub place: Origin,
    /// The response. It is written only if the request has an id.
    pub answer: Answer,
    /// What is written along with the response.
    pub trace: Trace,
}

twin! {
    struct Reply = internal::Reply { head, place as origin, answer: Into::into, trace }
    without { closes_task }
}

impl Reply {
    /// Encodes the audit record as JSON.
    pub fn audit(&self, pipeline: &str) -> Bytes {
        internal::Reply::from(self.clone()).audit(pipeline)
    }

    /// Estimates the number of bytes written.
    pub fn weight(&self) -> usize {
        internal::Reply::from(self.clone()).weight()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_for_a_tenant_is_unknown_and_does_not_show_its_name() {
        let value =
            r#"{"version":1,"by":"ada","command":"pause-tenant","arguments":{"tenant":"acme"}}"#;
        let record = Record {
            offset: Offset(0),
            timestamp: Timestamp::from_millis(0),
            key: Some("id-1".into()),
            value: Some(value.into()),
            headers: Vec::new(),
            unnamed_headers: 0,
            decoded: None,
        };
        let (head, refused) = read(&record);
        let command = "pause-tenant".to_owned();
        assert_eq!(head.command.as_ref(), Some(&command));
        assert_eq!(refused, Err(Refusal::UnknownCommand { command }));
    }
}
