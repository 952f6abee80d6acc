//! The fate of a request: its answer and its record in the audit, which one transaction writes.

use bytes::Bytes;
use serde_json::json;

use super::{Answer, Head};
use crate::case::Step;
use crate::position::Origin;
use crate::record::Record;
use crate::state::Pause;
use crate::time::Timestamp;

/// What became of one record of the control lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// Who asked what.
    pub head: Head,
    /// Where it was asked.
    pub place: Origin,
    /// The answer; written where the request has an id.
    pub answer: Answer,
    /// What is written beside the answer.
    pub trace: Trace,
}

/// What a request leaves behind beside its answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trace {
    /// Its line in the audit.
    Audit,
    /// That line, and whether its task is paused from now on.
    Pause(Option<Pause>),
    /// That line, and that what its task has lost until then is shown no more.
    Acknowledged(Timestamp),
    /// That line, and this change of a case.
    Case(Step),
    /// That line, and that a record has left its tier.
    Withdrawn(Withdrawal),
}

/// A record that is taken out of its tier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Withdrawal {
    /// The key of what the state topic notes of it.
    pub note: Bytes,
    /// Its source record.
    pub origin: Origin,
    /// Its copy for the replay lane.
    pub copy: Record,
}

impl Reply {
    /// Its line in the audit: JSON.
    pub fn audit(&self, pipeline: &str) -> Bytes {
        let Self {
            head,
            place,
            answer,
            ..
        } = self;
        let line = json!({
            "version": 1,
            "at": answer.at.as_millis(),
            "by": head.by,
            "what": head.command,
            "pipeline": pipeline,
            "partition": place.partition.0,
            "ticket": head.ticket,
            "result": answer.compliance.as_str(),
            "words": answer.words,
            "request": head.id.as_ref().map(ToString::to_string),
            "asked-at": head.at.map(Timestamp::as_millis),
            "asked-in": place.to_string(),
            "writer": format!("{:016x}", answer.writer.0),
        });
        Bytes::from(line.to_string())
    }

    /// About how many bytes it writes.
    pub fn weight(&self) -> usize {
        let copy = if let Trace::Withdrawn(Withdrawal { copy, .. }) = &self.trace {
            copy.value.as_ref()
        } else {
            None
        };
        self.answer
            .words
            .len()
            .saturating_mul(2)
            .saturating_add(1024)
            .saturating_add(copy.map_or(0, Bytes::len))
    }
}
