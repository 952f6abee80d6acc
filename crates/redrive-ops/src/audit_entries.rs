//! Reads the audit log of one pipeline, newest first.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::remarks::Remarks;
use crate::client::PipelineClient;
use crate::error::DlqError;
use crate::ranges;
use redrive_core::operator::control::Command;
use redrive_core::redact::Redactor;
use redrive_core::time::Timestamp;

mod remarks;

/// The topic is read backwards, this many offsets at a time.
const WINDOW: u64 = 10_000;

/// The commands that go to every task, each of which writes an audit record.
const TO_EVERY_TASK: [&str; 4] = ["pause", "resume", "pause-tenant", "resume-tenant"];

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct AuditEntry {
    at: i64,
    /// Null for a malformed request.
    by: Option<String>,
    /// Like `pause`, `close` or `replay`.
    action: String,
    /// What the action applied to, with the masks applied. Empty for the whole pipeline.
    subject: String,
    ticket: Option<String>,
    /// `obeyed` or `refused`.
    result: String,
}

/// An audit record of a worker or of a command. It lacks `words`, which can quote record data.
#[derive(Debug, Deserialize)]
struct StoredEntry {
    at: i64,
    pipeline: String,
    by: Option<String>,
    what: Option<String>,
    ticket: Option<String>,
    result: String,
    #[serde(default)]
    filter: Vec<String>,
    partition: Option<i32>,
    #[serde(rename = "asked-at")]
    asked_at: Option<i64>,
}

/// The newest `limit` entries. `redactor` is applied to their subjects, because an audit record may
/// be older than the mask, or come from a caller with a higher role.
pub(crate) fn newest(
    client: &PipelineClient,
    since: Option<Timestamp>,
    limit: usize,
    redactor: &Redactor,
) -> Result<Vec<AuditEntry>, DlqError> {
    let all = client.logs.ranges(&client.topology.audit.name)?;
    let mut entries = Vec::<StoredEntry>::new();
    let mut seen = BTreeSet::new();
    for mut range in ranges::since(&client.logs, all, since)? {
        while range.from < range.to && entries.len() < limit {
            let window = ranges::split_tail(&mut range, WINDOW);
            let mut stored = Vec::<StoredEntry>::new();
            client.logs.read_all(&[window], |_, record| {
                stored.extend(
                    record
                        .value
                        .and_then(|json| serde_json::from_slice::<StoredEntry>(&json).ok()),
                );
            })?;
            stored.retain(|entry| entry.pipeline == client.pipeline.stored_name());
            stored.reverse();
            stored.retain(|entry| {
                entry
                    .shared_request()
                    .is_none_or(|request| seen.insert(request))
            });
            entries.extend(stored);
        }
    }
    entries.sort_by_key(|entry| std::cmp::Reverse(entry.at));
    entries.truncate(limit);
    let mut typed = Vec::from_iter(entries.iter().map(StoredEntry::remarks));
    remarks::mask(client, &mut typed)?;
    let shown = |(entry, remarks): (StoredEntry, _)| entry.shown(remarks, redactor);
    Ok(entries.into_iter().zip(typed).map(shown).collect())
}

impl StoredEntry {
    /// The verb, and the words after it up to a note.
    fn action(&self) -> (&str, &str) {
        let (what, _) = Command::split_note(self.what.as_deref().unwrap_or_default());
        what.split_once(' ').unwrap_or((what, ""))
    }

    fn remarks(&self) -> Remarks {
        let (what, note) = Command::split_note(self.what.as_deref().unwrap_or_default());
        let words = what
            .split(' ')
            .chain(self.filter.iter().map(String::as_str));
        Remarks {
            cases: words.filter_map(|word| word.parse().ok()).collect(),
            note: note.map(str::to_owned),
            ticket: self.ticket.clone(),
        }
    }

    /// What the records of all tasks have in common, so that one pause is one entry.
    fn shared_request(&self) -> Option<(i64, Option<String>, Option<String>, String)> {
        let at = self.asked_at?;
        if !TO_EVERY_TASK.contains(&self.action().0) {
            return None;
        }
        Some((at, self.by.clone(), self.what.clone(), self.result.clone()))
    }

    fn shown(self, remarks: Remarks, redactor: &Redactor) -> AuditEntry {
        let (action, rest) = self.action();
        let own = match (action, rest.split_once(" at ").zip(self.partition)) {
            // Tenants and order keys are in backticks.
            _ if rest.starts_with('`') => redactor.name(rest).into(),
            ("expedite" | "cancel", Some(((lane, offset), task))) => {
                format!("{lane}/{task}/{offset}")
            }
            _ => [rest]
                .into_iter()
                .chain(remarks.note.as_deref())
                .collect::<Vec<_>>()
                .join(": "),
        };
        let argument = |word: &String| {
            let condition = word
                .strip_prefix("--")
                .and_then(|option| option.split_once('='));
            let (name, value) = condition.unwrap_or(("cases", word.as_str()));
            String::from(redactor.argument(name, value))
        };
        let words = [own].into_iter().chain(self.filter.iter().map(argument));
        let words: Vec<String> = words.filter(|word| !word.is_empty()).collect();
        AuditEntry {
            action: action.to_owned(),
            subject: words.join(" "),
            at: self.at,
            by: self.by,
            ticket: remarks.ticket,
            result: self.result,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use redrive_core::redact::Redaction;

    #[test]
    fn a_subject_names_records_and_hides_record_data() {
        let subjects = [
            (
                "cancel retry.5s at 17",
                json!([]),
                "retry.5s/3/17",
                "retry.5s/3/17",
            ),
            ("pause-tenant `acme`", json!([]), "`acme`", "***"),
            (
                "ls",
                json!(["a/0/1#1", "--key=k"]),
                "a/0/1#1 --key=k",
                "a/0/1#1 --key=***",
            ),
            (
                "ls",
                json!(["--header=h=v"]),
                "--header=h=***",
                "--header=h=***",
            ),
        ];
        for (what, filter, plain, masked) in subjects {
            let stored = json!({
                "at": 1, "pipeline": "p", "what": what, "result": "obeyed", "filter": filter, "partition": 3,
            });
            let shown = [false, true].map(|is_masked| {
                let entry = StoredEntry::deserialize(&stored).unwrap();
                let remarks = entry.remarks();
                entry
                    .shown(remarks, &Redactor::for_names(is_masked, Redaction::Masked))
                    .subject
            });
            assert_eq!(shown, [plain, masked]);
        }
    }
}
