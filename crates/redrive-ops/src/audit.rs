//! Writes audit records for actions that no worker executes. The owner of a task audits the control
//! requests that it receives.

use serde_json::{Value, json};

use crate::dlq::dead_letter::record;
use crate::dlq::{DlqClient, DlqError};
use redrive_core::control::RequestStatus;
use redrive_core::mask::MASKED;
use redrive_core::position::Partition;
use redrive_kafka::ops::control_client::Actor;
use redrive_kafka::ops::producer::{OpsProducer, OutgoingRecord};

/// An operator action, performed or attempted.
#[derive(Clone, Debug)]
pub struct AuditAction<'a> {
    pub actor: &'a Actor,
    /// The verb and its subject.
    pub what: String,
    /// The filter as command-line arguments.
    pub filter: Vec<String>,
}

impl DlqClient {
    /// Audits a completed action with its counts.
    pub fn audit(
        &self,
        action: &AuditAction<'_>,
        words: &str,
        counts: Value,
    ) -> Result<(), DlqError> {
        self.write_audit(self.audited(action, RequestStatus::Obeyed, words, counts))
    }

    /// Audits a refusal and returns it as an error. The error also reports a failed audit write.
    pub fn refuse(&self, action: &AuditAction<'_>, why: &str) -> DlqError {
        let (words, _) = why.split_once('\n').unwrap_or((why, ""));
        match self.write_audit(self.audited(action, RequestStatus::Refused, words, Value::Null)) {
            Ok(()) => DlqError::Refused(why.to_owned()),
            Err(error) => {
                DlqError::Refused(format!("{why}\nthis refusal was not audited: {error}"))
            }
        }
    }

    /// Builds the audit record, for callers that write it together with other records.
    pub(crate) fn audited(
        &self,
        action: &AuditAction<'_>,
        result: RequestStatus,
        words: &str,
        counts: Value,
    ) -> OutgoingRecord<'_> {
        let (
            AuditAction {
                actor,
                what,
                filter,
            },
            now,
        ) = (action, self.now());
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
    pub(crate) fn redact_filter(&self, filter: &[String]) -> Vec<String> {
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

    fn write_audit(&self, line: OutgoingRecord<'_>) -> Result<(), DlqError> {
        Ok(OpsProducer::plain(&self.topology.kafka, &self.pipeline)?.write(vec![line])?)
    }
}
