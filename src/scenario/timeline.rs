//! Words the differences of a failed scenario and the events of its records, with the masks applied.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::header::HeaderValue;

use super::expect::{Difference, Part};
use super::file::Scenario;
use super::report::{Entry, time};
use super::responder::ScriptedResponder;
use super::step::Step;
use crate::driver::{CallKind, CallResult, Driver, Event, EventKind};
use redrive_core::failure::outcome::{Outcome, Output, VerifyResult};
use redrive_core::record::HeaderName;
use redrive_core::record::mask::Mask;
use redrive_core::record::position::Origin;
use redrive_core::redact::{BytesView, Redaction, Redactor};
use redrive_core::retry::job::JobStatus;
use redrive_core::time::Timestamp;
use redrive_engine::Disposition;
use redrive_handler::http::recording::percent_decoded;
use redrive_topology::diagnostic::shortened;

/// With these limits, a report fits on a few screens.
const MAX_DIFFERENCES: usize = 10;
const MAX_RECORDS: usize = 3;
const MAX_EVENTS: usize = 60;

/// Collecting masked fields takes quadratic time. With more values than this, nothing is shown.
const MAX_MASKED_VALUES: usize = 2_000;

pub(super) struct Narrator<'a> {
    driver: &'a Driver,
    differences: &'a [Difference],
    redactor: Redactor,
}

impl<'a> Narrator<'a> {
    pub(super) fn new(
        scenario: &Scenario,
        driver: &'a Driver,
        responder: &ScriptedResponder<'_>,
        differences: &'a [Difference],
    ) -> Self {
        let credentials = responder.credentials.iter().map(HeaderValue::as_bytes);
        let mask = &scenario.pipeline.policy.dead_letters.mask;
        Self {
            driver,
            differences,
            redactor: redactor(scenario, mask).with_credentials(credentials),
        }
    }

    pub(super) fn differences(&self) -> Vec<String> {
        let describe = |difference: &Difference| {
            let expected = self.part(&difference.expected);
            let found = self.part(&difference.found);
            let subject = &difference.subject;
            if expected == found {
                format!("{subject}: {found} differs in a part that is not shown")
            } else {
                format!("{subject}: expected {expected}, found {found}")
            }
        };
        let shown = self.differences.iter().take(MAX_DIFFERENCES);
        let mut lines: Vec<_> = shown.map(describe).collect();
        if self.differences.len() > lines.len() {
            lines.push(format!("and {} more", self.differences.len() - lines.len()));
        }
        lines
    }

    /// The lines of one of redrive's own messages, which may quote a key.
    pub(super) fn message(&self, message: &str) -> Vec<String> {
        let keys = self.driver.events().iter();
        let keys: BTreeSet<_> = keys.filter_map(|event| event.key.as_ref()).collect();
        let message = keys.into_iter().fold(message.to_owned(), |message, key| {
            self.redactor.quoting_key(&message, key).into()
        });
        let message = self.redactor.detail(&message);
        message.as_str().lines().map(str::to_owned).collect()
    }

    /// Of the keys that the differences name, or else of all, the records with the most events.
    pub(super) fn timeline(&self) -> Vec<Entry> {
        let keys = self.differences.iter();
        let keys: BTreeSet<_> = keys
            .filter_map(|difference| difference.key.as_ref())
            .collect();
        let mut records = BTreeMap::<&Origin, Vec<&Event>>::new();
        for event in self.driver.events() {
            if keys.is_empty() || event.key.as_ref().is_some_and(|key| keys.contains(key)) {
                records.entry(&event.origin).or_default().push(event);
            }
        }
        let mut records: Vec<_> = records.into_values().collect();
        records.sort_by_key(|events| Reverse(events.len()));
        records.truncate(MAX_RECORDS);
        records.sort_by_key(|events| events.first().map(|event| (event.at, &event.origin)));
        let mut entries = Vec::new();
        for events in records {
            let omitted = MAX_EVENTS / 2..events.len().saturating_sub(MAX_EVENTS / 2);
            for (index, event) in events.into_iter().enumerate() {
                let text = match index {
                    _ if !omitted.contains(&index) => shortened(&self.event(&event.kind)),
                    _ if index == omitted.start => format!("(events omitted: {})", omitted.len()),
                    _ => continue,
                };
                entries.push(Entry {
                    record: event.origin.to_string(),
                    key: self.key(event.key.as_ref()),
                    at: time(event.at),
                    event: text,
                });
            }
        }
        entries
    }

    fn part(&self, part: &Part) -> String {
        match part {
            Part::Number(text) => text.clone(),
            Part::Word(word) => self.redactor.detail(word).into(),
            Part::Key(key) => self.key(key.as_ref()),
            Part::Value(value) => self.value(value.as_ref()),
            Part::Header(_, None) => "none".to_owned(),
            Part::Header(name, Some(value)) => self.header(name, value),
            Part::Outputs(outputs) => self.outputs(outputs),
        }
    }

    /// A request has the key in base64, and other record data percent-encoded.
    fn header(&self, name: &HeaderName, value: &[u8]) -> String {
        let decoded = match STANDARD.decode(value) {
            Ok(key) if name.as_str().eq_ignore_ascii_case("redrive-key") => key,
            Ok(_) | Err(_) => percent_decoded(value),
        };
        let view = if decoded == value || self.redactor.key(&decoded).is_whole() {
            self.redactor.header(name, value)
        } else {
            BytesView::masked()
        };
        self.redactor.note(&BytesView::display(Some(&view))).into()
    }

    fn key(&self, key: Option<&Bytes>) -> String {
        BytesView::display(key.map(|key| self.redactor.key(key)).as_ref())
    }

    fn value(&self, value: Option<&Bytes>) -> String {
        BytesView::display(value.map(|value| self.redactor.derived(value)).as_ref())
    }

    fn outputs(&self, outputs: &[Output]) -> String {
        if outputs.is_empty() {
            return "no output".to_owned();
        }
        let values = outputs
            .iter()
            .map(|output| self.value(output.value.as_ref()));
        Vec::from_iter(values).join(" and ")
    }

    fn event(&self, event: &EventKind) -> String {
        match event {
            EventKind::Sent => "sent".to_owned(),
            EventKind::Called(CallKind::Handle, call) if call.execution > 1 => {
                format!("call: attempt {}, retried in place", call.attempt)
            }
            EventKind::Called(CallKind::Handle, call) => format!("call: attempt {}", call.attempt),
            EventKind::Called(CallKind::Verify, _) => "call: verify".to_owned(),
            EventKind::Called(CallKind::Poll, _) => "call: poll the job".to_owned(),
            EventKind::Responded(result) => format!("response: {}", self.response(result)),
            EventKind::Committed(disposition) => format!("outcome: {}", self.outcome(disposition)),
            EventKind::Crashed => "the worker crashed".to_owned(),
            EventKind::Replayed(case) => format!("case {case} is replayed"),
            EventKind::Closed(case) => format!("case {case} is closed"),
        }
    }

    fn response(&self, result: &CallResult) -> String {
        use CallResult::{Handled, Job, Verified};
        match result {
            Handled(Outcome::Done(outputs))
            | Job(JobStatus::Ended(Outcome::Done(outputs)))
            | Verified(VerifyResult::Applied(Outcome::Done(outputs))) => {
                format!("success, {}", self.outputs(outputs))
            }
            Handled(Outcome::Failed(failure))
            | Job(
                JobStatus::Ended(Outcome::Failed(failure))
                | JobStatus::NotFound(failure)
                | JobStatus::NoAnswer(failure),
            )
            | Verified(
                VerifyResult::Applied(Outcome::Failed(failure)) | VerifyResult::NoAnswer(failure),
            ) => match failure.cause.http_status() {
                Some(status) if self.redactor.hides_names() => status.to_string(),
                Some(_) | None => self.redactor.note(&failure.detail).into(),
            },
            Verified(VerifyResult::NotApplied) => "not applied".to_owned(),
            Verified(VerifyResult::Pending) | Job(JobStatus::Running { .. }) => {
                "still running".to_owned()
            }
        }
    }

    fn outcome(&self, disposition: &Disposition) -> String {
        let at = |due: &Timestamp| time(due.since(self.driver.start()));
        let text = match disposition {
            Disposition::Emit(_) => "done".to_owned(),
            Disposition::Filtered => "filtered out".to_owned(),
            Disposition::Retry { due, verdict, .. } => {
                let cause = format!("{}, {}", verdict.class, verdict.reason);
                format!("retry at {} ({cause})", at(due))
            }
            Disposition::Hop { due, .. }
            | Disposition::Wait { due, .. }
            | Disposition::Store { due, .. } => format!("waits until {}", at(due)),
            Disposition::Hold { .. } => "held".to_owned(),
            Disposition::Defer => "deferred".to_owned(),
            Disposition::DeadLetter(verdict) => {
                format!("dead letter ({}, {})", verdict.class, verdict.reason)
            }
            Disposition::Drop(why) => format!("dropped ({why:?})").to_lowercase(),
            Disposition::Answered(_) => "ended by an operator".to_owned(),
        };
        self.redactor.detail(&text).into()
    }
}

/// One redactor for all records, because a response can quote any of them. It shows no record data
/// if the masked fields of one cannot be found.
fn redactor(scenario: &Scenario, mask: &Mask) -> Redactor {
    if mask.is_empty() {
        return Redactor::for_documents(&[], &[], mask);
    }
    let blind = || Redactor::without_record(mask, Redaction::Masked);
    let mut documents = BTreeSet::new();
    let mut headers = Vec::new();
    for (_, step) in &scenario.steps {
        let Step::Send(records) = step else { continue };
        for record in records.iter() {
            if record.value.is_none() && !mask.pointers.is_empty() {
                return blind();
            }
            headers.extend(record.headers);
            documents.extend(record.value);
            documents.extend(
                record
                    .key
                    .filter(|key| key.trim_ascii_start().starts_with(b"{")),
            );
        }
    }
    let documents = Vec::from_iter(documents);
    let is_unreadable = |document: &Bytes| mask.secrets(Some(document), &[]).is_incomplete();
    if documents.len() > MAX_MASKED_VALUES || documents.iter().any(is_unreadable) {
        return blind();
    }
    Redactor::for_documents(&documents, &headers, mask)
}
