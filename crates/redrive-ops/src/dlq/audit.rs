//! Lines of the audit for what no worker carries out. Requests to the owner of a task are audited by that owner.

use serde_json::{Value, json};

use crate::dlq::dead_letter::record;
use crate::dlq::{DlqError, Office};
use redrive_core::control::RequestStatus;
use redrive_core::mask::MASKED;
use redrive_core::position::Partition;
use redrive_kafka::ops::control_client::Actor;
use redrive_kafka::ops::producer::{Line, Scribe};

/// What somebody has done, or tried.
#[derive(Clone, Debug)]
pub struct Action<'a> {
    pub actor: &'a Actor,
    /// Its word, and what it is about.
    pub what: String,
    /// The words of its filter.
    pub filter: Vec<String>,
}

impl Office {
    /// Notes that something was done, with its counts.
    pub fn audit(&self, action: &Action<'_>, words: &str, counts: Value) -> Result<(), DlqError> {
        self.note(self.audited(action, RequestStatus::Obeyed, words, counts))
    }

    /// Notes that something was refused, and gives the refusal back. Where the audit cannot be written, that is said too.
    pub fn refuse(&self, action: &Action<'_>, why: &str) -> DlqError {
        let (words, _) = why.split_once('\n').unwrap_or((why, ""));
        match self.note(self.audited(action, RequestStatus::Refused, words, Value::Null)) {
            Ok(()) => DlqError::Refused(why.to_owned()),
            Err(error) => {
                DlqError::Refused(format!("{why}\nthis refusal is not in the audit: {error}"))
            }
        }
    }

    /// The line, for whoever writes it with something else.
    pub(super) fn audited(
        &self,
        action: &Action<'_>,
        result: RequestStatus,
        words: &str,
        counts: Value,
    ) -> Line<'_> {
        let (
            Action {
                actor,
                what,
                filter,
            },
            now,
        ) = (action, self.now());
        let line = json!({
            "version": 1, "at": now.as_millis(), "by": actor.by, "what": what, "pipeline": self.pipeline.name,
            "ticket": actor.ticket, "result": result.as_str(), "words": words, "filter": self.told(filter), "counts": counts,
        });
        (
            &self.topology.audit.name,
            Partition(0),
            record(now, None, Some(line.to_string().into()), Vec::new()),
        )
    }

    /// A filter without what it says of masked headers.
    pub(super) fn told(&self, filter: &[String]) -> Vec<String> {
        let told = |word: &String| match word
            .strip_prefix("--header=")
            .and_then(|header| header.split_once('='))
        {
            Some((name, _)) if self.pipeline.policy.dead_letters.mask.hides(name) => {
                format!("--header={name}={MASKED}")
            }
            Some(_) | None => word.clone(),
        };
        filter.iter().map(told).collect()
    }

    fn note(&self, line: Line<'_>) -> Result<(), DlqError> {
        Ok(Scribe::plain(&self.topology.kafka, &self.pipeline)?.write(vec![line])?)
    }
}
