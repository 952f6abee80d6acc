//! The steps of a scenario, as the file has them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{self, CONTENT_TYPE, HeaderMap, HeaderValue};
use serde::Deserialize;
use serde::de::value::{Error as ValueError, StrDeserializer};

use super::expect::Expect;
use super::value::{Form, Json, Span, Text};
use crate::driver::SourceRecord;
use redrive_core::record::{Header, HeaderName};
use redrive_handler::http::script::Reply;

/// The timeline of every record stays in memory.
const MAX_COUNT: u32 = 100_000;

/// As for `redrive try`. The broker's default limit is about 1 MB after compression.
const MAX_FILE_MIB: u32 = 32;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Step {
    Send(Records),
    Handler(Rule),
    Wait(Span),
    Crash(Selection),
    Replay(Replay),
    Close(Selection),
    Expect(Box<Expect>),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table such as `{ text = \"…\" }`")]
pub(super) struct Records {
    key: Option<Text>,
    json: Option<Json>,
    text: Option<String>,
    file: Option<PathBuf>,
    #[serde(default)]
    tombstone: bool,
    #[serde(default)]
    headers: BTreeMap<String, Text>,
    topic: Option<String>,
    count: Option<NonZeroU32>,
    /// The bytes of `file`.
    #[serde(skip)]
    content: Option<Bytes>,
}

/// The response to some of the next calls.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "Form<Text, RuleTable>")]
pub(super) struct Rule {
    pub(super) action: Action,
    pub(super) key: Option<Text>,
    pub(super) times: Option<NonZeroUsize>,
    pub(super) delay: Duration,
}

#[derive(Clone, Debug)]
pub(super) enum Action {
    Ok,
    LoseResponse,
    Reply(Reply),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "`{}` or `{ key = \"…\" }`")]
pub(super) struct Selection {
    pub(super) key: Option<Text>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "`{}` or `{ key = \"…\" }`")]
pub(super) struct Replay {
    pub(super) key: Option<Text>,
    #[serde(default)]
    pub(super) force: bool,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Fault {
    Ok,
    Refused,
    Timeout,
    LoseResponse,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table such as `{ status = 503 }`")]
struct RuleTable {
    status: Option<u16>,
    fault: Option<Fault>,
    #[serde(default)]
    headers: BTreeMap<String, Text>,
    text: Option<String>,
    json: Option<Json>,
    key: Option<Text>,
    times: Option<NonZeroUsize>,
    delay: Option<Span>,
}

impl Step {
    /// The key that restricts the step to some records.
    pub(super) fn key(&self) -> Option<&[u8]> {
        let key = match self {
            Self::Handler(rule) => &rule.key,
            Self::Crash(selection) | Self::Close(selection) => &selection.key,
            Self::Replay(replay) => &replay.key,
            Self::Expect(expect) => &expect.key,
            Self::Send(_) | Self::Wait(_) => return None,
        };
        key.as_ref().map(Text::as_bytes)
    }

    /// Checks what the types cannot, and reads the file that the step names.
    pub(super) fn complete(&mut self, directory: &Path) -> Result<(), String> {
        match self {
            Self::Send(records) => records.complete(directory),
            Self::Expect(expect) => expect.validate().map_err(str::to_owned),
            Self::Handler(_)
            | Self::Wait(_)
            | Self::Crash(_)
            | Self::Replay(_)
            | Self::Close(_) => Ok(()),
        }
    }
}

impl Records {
    pub(super) fn iter(&self) -> impl Iterator<Item = SourceRecord> {
        let json = self.json.as_ref().map(|json| json.0.to_string());
        let text = self.text.clone().or(json);
        (1..=self.count.map_or(1, NonZeroU32::get)).map(move |number| {
            let fill = |text: &str| match self.count {
                Some(_) => Bytes::from(text.replace("{n}", &number.to_string())),
                None => Bytes::from(text.to_owned()),
            };
            let headers = self.headers.iter().map(|(name, value)| Header {
                name: HeaderName::new(name),
                value: Some(fill(&value.0)),
            });
            SourceRecord {
                topic: self.topic.clone(),
                key: self.key.as_ref().map(|key| fill(&key.0)),
                value: text.as_deref().map(fill).or_else(|| self.content.clone()),
                headers: headers.collect(),
            }
        })
    }

    fn complete(&mut self, directory: &Path) -> Result<(), String> {
        let values = [
            self.json.is_some(),
            self.text.is_some(),
            self.file.is_some(),
            self.tombstone,
        ];
        if values.into_iter().filter(|is_set| *is_set).count() != 1 {
            return Err("`send` needs exactly one value\n\
                        hint: set `json`, `text`, `file` or `tombstone = true`"
                .to_owned());
        }
        if self.count.is_some_and(|count| count.get() > MAX_COUNT) {
            return Err(format!(
                "`count` is above the limit of {MAX_COUNT}\nhint: test throughput on a real broker"
            ));
        }
        let Some(file) = &self.file else {
            return Ok(());
        };
        let path = directory.join(file);
        let unreadable = |why: String| {
            let hint = "`file` holds one record value, and is relative to the scenario";
            format!("cannot read `{}`: {why}\nhint: {hint}", path.display())
        };
        let mut content = Vec::new();
        let reader = File::open(&path).map_err(|error| unreadable(error.to_string()))?;
        let mut reader = reader.take((u64::from(MAX_FILE_MIB) << 20) + 1);
        reader
            .read_to_end(&mut content)
            .map_err(|error| unreadable(error.to_string()))?;
        if reader.limit() == 0 {
            return Err(unreadable(format!("it is larger than {MAX_FILE_MIB} MiB")));
        }
        self.content = Some(content.into());
        Ok(())
    }
}

impl TryFrom<Form<Text, RuleTable>> for Rule {
    type Error = String;

    fn try_from(form: Form<Text, RuleTable>) -> Result<Self, String> {
        let table = match form {
            Form::Short(Text(word)) if word.parse::<u16>().is_ok() => {
                return Err(format!(
                    "`handler` takes a word or a table, found a number\n\
                     hint: write `handler = {{ status = {word} }}`"
                ));
            }
            Form::Short(Text(word)) => RuleTable {
                fault: Some(
                    Fault::deserialize(StrDeserializer::<ValueError>::new(&word))
                        .map_err(|error| error.to_string())?,
                ),
                ..RuleTable::default()
            },
            Form::Long(table) => table,
        };
        let has_content = table.text.is_some() || table.json.is_some() || !table.headers.is_empty();
        let action = match (table.status, table.fault, has_content) {
            (Some(status), None, _) => Action::Reply(table.response(status)?),
            (None, Some(Fault::Ok), false) => Action::Ok,
            (None, Some(Fault::LoseResponse), false) => Action::LoseResponse,
            (None, Some(Fault::Refused), false) => Action::Reply(Reply::Refused),
            (None, Some(Fault::Timeout), false) => Action::Reply(Reply::TimedOut),
            _ => {
                return Err("`handler` needs either `status` or `fault`\n\
                            hint: only `status` takes `headers`, `text` and `json`"
                    .to_owned());
            }
        };
        Ok(Self {
            action,
            key: table.key,
            times: table.times,
            delay: table.delay.map_or(Duration::ZERO, |delay| delay.0),
        })
    }
}

impl RuleTable {
    fn response(&self, status: u16) -> Result<Reply, String> {
        let status = match StatusCode::from_u16(status) {
            Ok(code) if (200..600).contains(&status) => code,
            Ok(_) | Err(_) => return Err(format!("invalid status {status}\nhint: use 200 to 599")),
        };
        let mut headers = HeaderMap::new();
        let body = match (&self.text, &self.json) {
            (Some(_), Some(_)) => {
                return Err("the response has two bodies\nhint: set `text` or `json`".to_owned());
            }
            (None, Some(json)) => {
                headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
                json.0.to_string()
            }
            (text, None) => text.clone().unwrap_or_default(),
        };
        for (name, value) in &self.headers {
            let invalid = || format!("the header `{name}` is not valid in HTTP");
            let name = header::HeaderName::try_from(name).map_err(|_| invalid())?;
            let value = HeaderValue::try_from(&value.0).map_err(|_| invalid())?;
            headers.insert(name, value);
        }
        Ok(Reply::Response {
            status,
            headers,
            body: body.into(),
        })
    }
}
