//! The `expect` step, and its comparison with what has happened.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Number, Value};

use super::report::time;
use super::responder::Request;
use super::value::{Form, Json, Span, Text};
use crate::driver::{CallKind, Driver, EventKind};
use redrive_core::failure::outcome::Output;
use redrive_core::record::{Header, HeaderName};
use redrive_core::text::invisible::without_bom;

/// A call follows its due time by the in-place retries and commits before it.
const TOLERANCE: Duration = Duration::from_secs(1);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
#[serde(expecting = "a table such as `{ outputs = 1 }`")]
pub(super) struct Expect {
    pub(super) key: Option<Text>,
    calls: Option<Form<usize, Vec<Call>>>,
    outputs: Option<Form<usize, Vec<OutputRecord>>>,
    dead_letters: Option<Form<usize, Vec<DeadLetter>>>,
    waiting: Option<usize>,
    held: Option<usize>,
    pub(super) get: Option<Get>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with `path` and `json`")]
pub(super) struct Get {
    pub(super) path: String,
    json: Option<Json>,
    text: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table such as `{ attempt = 2 }`")]
struct Call {
    key: Option<Text>,
    attempt: Option<u32>,
    at: Option<Span>,
    json: Option<Json>,
    text: Option<String>,
    #[serde(default)]
    headers: BTreeMap<String, Text>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table such as `{ key = \"…\" }`")]
struct OutputRecord {
    key: Option<Text>,
    topic: Option<String>,
    json: Option<Json>,
    text: Option<String>,
    #[serde(default)]
    headers: BTreeMap<String, Text>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table such as `{ key = \"…\" }`")]
struct DeadLetter {
    key: Option<Text>,
    class: Option<String>,
    reason: Option<String>,
    state: Option<String>,
}

/// One unmet expectation. It is not redacted yet.
#[derive(Debug)]
pub(super) struct Difference {
    pub(super) subject: String,
    pub(super) expected: Part,
    pub(super) found: Part,
    /// The key of the record concerned, if it is known.
    pub(super) key: Option<Bytes>,
}

/// One side of a [`Difference`], by how it must be redacted.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// A count or a time.
    Number(String),
    Word(String),
    Key(Option<Bytes>),
    Value(Option<Bytes>),
    Header(HeaderName, Option<Bytes>),
    Outputs(Vec<Output>),
}

/// Collects the differences of one `expect`.
#[derive(Debug, Default)]
struct Comparison {
    differences: Vec<Difference>,
    /// What is being compared, such as `call 2`.
    subject: String,
    key: Option<Bytes>,
}

impl Expect {
    pub(super) fn validate(&self) -> Result<(), &'static str> {
        match &self.get {
            Some(get) if !get.path.starts_with('/') => {
                Err("`get.path` does not start with `/`\nhint: write a path such as \"/balance\"")
            }
            None if self.calls.is_none()
                && self.outputs.is_none()
                && self.dead_letters.is_none()
                && self.waiting.or(self.held).is_none() =>
            {
                Err("`expect` states nothing\n\
                     hint: set `calls`, `outputs`, `dead-letters`, `waiting`, `held` or `get`")
            }
            Some(_) | None => Ok(()),
        }
    }

    pub(super) const fn lists_calls(&self) -> bool {
        matches!(self.calls, Some(Form::Long(_)))
    }

    /// Whether it fails without an output.
    pub(super) fn needs_output(&self) -> bool {
        match &self.outputs {
            Some(Form::Short(count)) => *count > 0,
            Some(Form::Long(outputs)) => !outputs.is_empty(),
            None => false,
        }
    }

    /// `body` is the response to [`Self::get`].
    pub(super) fn compare(
        &self,
        driver: &Driver,
        requests: &[Request],
        body: Option<&Bytes>,
    ) -> Vec<Difference> {
        let key = self.key.as_ref().map(Text::as_bytes);
        let mut all = Comparison::default();

        let calls = driver.events().iter().filter_map(|event| {
            let EventKind::Called(CallKind::Handle, delivery) = &event.kind else {
                return None;
            };
            Some((event, delivery.attempt))
        });
        let calls = calls.zip(requests);
        let calls = calls.map(|((event, attempt), sent)| (&event.key, (event.at, attempt, sent)));
        all.list(
            "call",
            key,
            self.calls.as_ref(),
            calls,
            |all, call, found| {
                let (at, attempt, sent) = found;
                all.key(call.key.as_ref());
                all.word("attempt", call.attempt, attempt);
                if let Some(Span(due)) = call.at
                    && !(due..due.saturating_add(TOLERANCE)).contains(&at)
                {
                    all.add("at", Part::Number(time(due)), Part::Number(time(at)));
                }
                all.value(call.json.as_ref(), call.text.as_deref(), sent.body.as_ref());
                all.headers(&call.headers, &sent.headers, str::eq_ignore_ascii_case);
            },
        );

        let outputs = driver.outputs().iter();
        let outputs = outputs.map(|output| (&output.record.key, output));
        all.list(
            "output",
            key,
            self.outputs.as_ref(),
            outputs,
            |all, output, found| {
                all.key(output.key.as_ref());
                all.word("topic", output.topic.as_ref(), &found.topic);
                let value = found.record.value.as_ref();
                all.value(output.json.as_ref(), output.text.as_deref(), value);
                all.headers(&output.headers, &found.record.headers, str::eq);
            },
        );

        let letters = driver.dead_letters();
        let letters = letters.iter().map(|letter| (&letter.record.key, letter));
        let expected = self.dead_letters.as_ref();
        all.list(
            "dead letter",
            key,
            expected,
            letters,
            |all, letter, found| {
                all.key(letter.key.as_ref());
                all.word("class", letter.class.as_ref(), &found.class);
                all.word("reason", letter.reason.as_ref(), &found.reason);
                all.word("state", letter.state.as_ref(), found.state.as_str());
            },
        );

        all.count("waiting", key, self.waiting, driver.waiting(key));
        all.count("held", key, self.held, driver.held(key));
        if let Some(get) = &self.get {
            all.subject = "`get`".to_owned();
            all.key = key.map(Bytes::copy_from_slice);
            all.value(get.json.as_ref(), get.text.as_deref(), body);
        }
        all.differences
    }
}

impl Comparison {
    /// Compares the items of `key`, or all, with a count or entry by entry.
    fn list<'a, E, F>(
        &mut self,
        noun: &str,
        key: Option<&[u8]>,
        expected: Option<&Form<usize, Vec<E>>>,
        found: impl Iterator<Item = (&'a Option<Bytes>, F)>,
        compare: impl Fn(&mut Self, &E, F),
    ) {
        let (count, entries) = match expected {
            None => return,
            Some(Form::Short(count)) => (*count, [].as_slice()),
            Some(Form::Long(entries)) => (entries.len(), entries.as_slice()),
        };
        let found = found.filter(|(its_key, _)| key.is_none() || its_key.as_deref() == key);
        let found: Vec<_> = found.collect();
        let first_extra = found.get(count).and_then(|(key, _)| key.as_deref());
        let plural = format!("{noun}s");
        self.count(&plural, key.or(first_extra), Some(count), found.len());
        for (index, (entry, (key, item))) in entries.iter().zip(found).enumerate() {
            self.subject = format!("{noun} {}", index + 1);
            self.key.clone_from(key);
            compare(self, entry, item);
        }
    }

    fn count(&mut self, subject: &str, key: Option<&[u8]>, expected: Option<usize>, found: usize) {
        if let Some(expected) = expected
            && expected != found
        {
            self.differences.push(Difference {
                subject: subject.to_owned(),
                expected: Part::Number(expected.to_string()),
                found: Part::Number(found.to_string()),
                key: key.map(Bytes::copy_from_slice),
            });
        }
    }

    fn key(&mut self, expected: Option<&Text>) {
        if let Some(Text(key)) = expected {
            let found = Part::Key(self.key.clone());
            self.add("key", Part::Key(Some(key.clone().into())), found);
        }
    }

    fn word(&mut self, field: &str, expected: Option<impl ToString>, found: impl ToString) {
        if let Some(expected) = expected {
            let found = Part::Word(found.to_string());
            self.add(field, Part::Word(expected.to_string()), found);
        }
    }

    fn value(&mut self, json: Option<&Json>, text: Option<&str>, found: Option<&Bytes>) {
        let json = json.map(|json| Bytes::from(json.0.to_string()));
        if json.is_some() && !same_value(json.as_ref(), found) {
            self.add("json", Part::Value(json), Part::Value(found.cloned()));
        }
        if let Some(text) = text {
            let expected = Part::Value(Some(text.to_owned().into()));
            self.add("text", expected, Part::Value(found.cloned()));
        }
    }

    /// The last header of a name counts.
    fn headers(
        &mut self,
        expected: &BTreeMap<String, Text>,
        found: &[Header],
        is_same_name: fn(&str, &str) -> bool,
    ) {
        for (name, Text(value)) in expected {
            let is_it = |header: &&Header| is_same_name(header.name.as_str(), name);
            let found = found.iter().rfind(is_it);
            let found = found.and_then(|header| header.value.clone());
            let part = |value| Part::Header(HeaderName::new(name), value);
            let field = format!("header `{name}`");
            self.add(&field, part(Some(value.clone().into())), part(found));
        }
    }

    fn add(&mut self, field: &str, expected: Part, found: Part) {
        if expected != found {
            self.differences.push(Difference {
                subject: format!("{field} of {}", self.subject),
                expected,
                found,
                key: self.key.clone(),
            });
        }
    }
}

/// Whether two values have the same bytes, or are the same JSON.
pub(super) fn same_value(one: Option<&Bytes>, other: Option<&Bytes>) -> bool {
    let parse = |value: Option<&Bytes>| serde_json::from_slice(without_bom(value?)).ok();
    one == other
        || matches!((parse(one), parse(other)), (Some(one), Some(other)) if same_json(&one, &other))
}

/// Unlike `==`, takes 5 and 5.0 for one number, as most languages do.
fn same_json(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) => digits(one) == digits(other),
        (Value::Array(one), Value::Array(other)) => {
            let mut pairs = one.iter().zip(other);
            one.len() == other.len() && pairs.all(|(one, other)| same_json(one, other))
        }
        (Value::Object(one), Value::Object(other)) => {
            let is_in_other = |(name, value): (&String, &Value)| {
                other.get(name).is_some_and(|found| same_json(value, found))
            };
            one.len() == other.len() && one.iter().all(is_in_other)
        }
        _ => one == other,
    }
}

/// As a float, an integer above 2^53 would equal its neighbours.
fn digits(number: &Number) -> String {
    match number.as_f64() {
        // The addition turns -0 into 0.
        Some(float) if number.is_f64() => (float + 0.0).to_string(),
        Some(_) | None => number.to_string(),
    }
}
