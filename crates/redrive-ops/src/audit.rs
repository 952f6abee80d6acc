//! Writes audit records for actions that no worker executes. The owner of a task audits the control
//! requests that it receives.

use std::fmt;

use serde_json::{Value, json};

use crate::client::{Clocks, PipelineClient};
use crate::dlq::DlqError;
use crate::dlq::dead_letter::record;
use redrive_core::operator::control::RequestStatus;
use redrive_core::record::mask::MASKED;
use redrive_core::record::position::Partition;
use redrive_kafka::operator::producer::{OpsProducer, OutgoingRecord};
use redrive_topology::model::{Pipeline, Topology};

pub use redrive_kafka::operator::control_client::Actor;

/// An operator action, performed or attempted.
#[derive(Clone, Debug)]
pub struct AuditAction<'a> {
    pub actor: &'a Actor,
    /// The verb and its subject.
    pub what: String,
    /// The filter as command-line arguments.
    pub filter: Vec<String>,
}

/// Writes the audit records of one pipeline. It reads no topic.
#[derive(Clone, Copy)]
pub struct AuditLog<'a> {
    topology: &'a Topology,
    pipeline: &'a Pipeline,
    clocks: &'a Clocks,
}

impl<'a> AuditLog<'a> {
    pub const fn new(client: &'a PipelineClient) -> Self {
        Self {
            topology: &client.topology,
            pipeline: &client.pipeline,
            clocks: &client.clocks,
        }
    }

    /// Audits a completed action with its counts.
    pub fn write(
        &self,
        action: &AuditAction<'_>,
        words: &str,
        counts: Value,
    ) -> Result<(), DlqError> {
        self.send(self.record(action, RequestStatus::Obeyed, words, counts))
    }

    /// Audits a refusal and returns it as an error. The error also reports a failed audit write.
    pub fn refuse(&self, action: &AuditAction<'_>, why: &str) -> DlqError {
        let (words, _) = why.split_once('\n').unwrap_or((why, ""));
        match self.send(self.record(action, RequestStatus::Refused, words, Value::Null)) {
            Ok(()) => DlqError::Refused(why.to_owned()),
            Err(error) => {
                DlqError::Refused(format!("{why}\nthis refusal was not audited: {error}"))
            }
        }
    }

    /// Builds the audit record, for callers that write it together with other records.
    pub(crate) fn record(
        &self,
        action: &AuditAction<'_>,
        result: RequestStatus,
        words: &str,
        counts: Value,
    ) -> OutgoingRecord<'a> {
        let (
            AuditAction {
                actor,
                what,
                filter,
            },
            now,
        ) = (action, (self.clocks)().wall);
        let line = json!({
            "version": 1, "at": now.as_millis(), "by": actor.by, "what": what, "pipeline": self.pipeline.name,
            "ticket": actor.ticket, "result": result.as_str(), "words": words, "filter": self.redact_filter(filter), "counts": counts,
        });
        (
            &self.topology.audit.name,
            Partition(0),
            record(now, None, Some(line.to_string().into()), Vec::new()),
        )
    }

    /// Redacts the values of masked headers in a filter.
    fn redact_filter(&self, filter: &[String]) -> Vec<String> {
        let redact_filter = |word: &String| match word
            .strip_prefix("--header=")
            .and_then(|header| header.split_once('='))
        {
            Some((name, _)) if self.pipeline.policy.dead_letters.mask.hides(name) => {
                format!("--header={name}={MASKED}")
            }
            Some(_) | None => word.clone(),
        };
        filter.iter().map(redact_filter).collect()
    }

    fn send(&self, line: OutgoingRecord<'_>) -> Result<(), DlqError> {
        Ok(OpsProducer::plain(&self.topology.kafka, self.pipeline)?.write(vec![line])?)
    }
}

impl fmt::Debug for AuditLog<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuditLog")
            .field("pipeline", &self.pipeline.name)
            .finish_non_exhaustive()
    }
}
