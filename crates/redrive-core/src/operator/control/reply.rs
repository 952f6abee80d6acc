//! The result of a control request: its response and audit record, written in one transaction.

use bytes::Bytes;
use serde_json::json;

use super::{Answer, Head};
use crate::operator::case::Step;
use crate::record::Record;
use crate::record::position::Origin;
use crate::state::{GivenUp, Pause};
use crate::time::Timestamp;

/// The result of one record of the control lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The request's metadata.
    pub head: Head,
    /// The request's position in the control topic.
    pub origin: Origin,
    /// The response. It is written only if the request has an id.
    pub answer: Answer,
    /// What is written along with the response.
    pub trace: Trace,
    /// Whether the transaction is the task's last one, and says so in the state topic.
    pub closes_task: bool,
    /// The backlog that the transaction marks among the blockers of the request's key.
    pub given_up: Option<GivenUp>,
}

/// What a request writes besides its response. Every variant includes an audit record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trace {
    /// Only the audit record.
    Audit,
    /// The task's new pause state.
    Pause(Option<Pause>),
    /// An acknowledgement of data loss up to this time.
    Acknowledged(Timestamp),
    /// A case change.
    Case(Step),
    /// The removal of a record from its tier.
    Withdrawn(Withdrawal),
}

/// A record that is removed from its tier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Withdrawal {
    /// The key of the state entry that records the removal.
    pub note: Bytes,
    /// Its source record.
    pub origin: Origin,
    /// Its copy for the replay lane.
    pub copy: Record,
}

impl Reply {
    /// Encodes the audit record as JSON.
    pub fn audit(&self, pipeline: &str) -> Bytes {
        let Self {
            head,
            origin,
            answer,
            ..
        } = self;
        let line = json!({
            "version": 1,
            "at": answer.at.as_millis(),
            "by": head.by,
            "what": head.command,
            "pipeline": pipeline,
            "partition": origin.partition.0,
            "ticket": head.ticket,
            "result": answer.decision.status().as_str(),
            "words": answer.message,
            "request": head.id.as_ref().map(ToString::to_string),
            "asked-at": head.at.map(Timestamp::as_millis),
            "asked-in": origin.to_string(),
            "writer": format!("{:016x}", answer.writer.0),
        });
        Bytes::from(line.to_string())
    }

    /// Estimates the number of bytes written.
    pub fn weight(&self) -> usize {
        let copy = if let Trace::Withdrawn(Withdrawal { copy, .. }) = &self.trace {
            copy.value.as_ref()
        } else {
            None
        };
        self.answer
            .message
            .len()
            .saturating_mul(2)
            .saturating_add(1024)
            .saturating_add(copy.map_or(0, Bytes::len))
    }
}
