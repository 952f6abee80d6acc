//! Conditions on the topic, the key, the headers and the fields of a record, for filters and routes.
//!
//! The operators are those of
//! [CloudEvents Subscriptions](https://github.com/cloudevents/spec/blob/main/subscriptions/spec.md#324-filters).

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt;

use serde::de::{Deserialize, Deserializer, Visitor};
use serde_json::value::RawValue;

use crate::record::pointer::Pointer;
use crate::record::{Header, HeaderName};
use crate::text::invisible::without_bom;

/// The note of a case that a replay has recovered without a call. It is stored, and `trace` reads it.
pub const FILTERED_NOTE: &str = "the filter excludes it; the handler was not called";

/// The source topic of a record, which only a [`TopicRecord`] has. It is a header name that no
/// topology can write.
pub const TOPIC: RecordPart = RecordPart::Header(TOPIC_NAME);
const TOPIC_NAME: HeaderName = HeaderName::from_static("redrive-topic");

/// A condition on a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter {
    /// False if the record does not have that part.
    Compare(RecordPart, Comparison, String),
    Tombstone(bool),
    All(Vec<Filter>),
    Any(Vec<Filter>),
    Not(Box<Filter>),
}

/// How a part of a record is compared with a text. Letter case matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    Exact,
    Prefix,
    Suffix,
}

/// A part of a record that is read as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordPart {
    Key,
    /// A string, a number or a boolean in the JSON form of the key.
    KeyField(Pointer),
    /// The last header with this name.
    Header(HeaderName),
    /// A string, a number or a boolean in the JSON form of the value.
    Field(Pointer),
}

/// The record that a condition is applied to.
#[derive(Clone, Copy, Debug)]
pub struct RecordView<'a> {
    /// The raw key, or the key as JSON if the filter reads a key field.
    pub key: Option<&'a [u8]>,
    pub headers: &'a [Header],
    pub value: ValueView<'a>,
}

/// A record and the topic of its origin.
#[derive(Clone, Copy, Debug)]
pub struct TopicRecord<'a> {
    pub topic: &'a str,
    pub view: RecordView<'a>,
}

/// What is known about the value of a record.
#[derive(Clone, Copy, Debug)]
pub enum ValueView<'a> {
    Tombstone,
    /// It is not decoded yet, or cannot be decoded.
    Undecoded,
    Json(&'a [u8]),
}

impl Filter {
    /// Whether any comparison needs the decoded key.
    pub fn reads_key_field(&self) -> bool {
        match self {
            Self::Compare(part, ..) => matches!(part, RecordPart::KeyField(_)),
            Self::Tombstone(_) => false,
            Self::All(filters) | Self::Any(filters) => filters.iter().any(Self::reads_key_field),
            Self::Not(filter) => filter.reads_key_field(),
        }
    }

    /// Whether any part asks if the record is a tombstone.
    pub fn reads_tombstone(&self) -> bool {
        match self {
            Self::Tombstone(_) => true,
            Self::Compare(..) => false,
            Self::All(filters) | Self::Any(filters) => filters.iter().any(Self::reads_tombstone),
            Self::Not(filter) => filter.reads_tombstone(),
        }
    }
}

impl<'a> TopicRecord<'a> {
    /// See [`RecordPart::read`].
    pub fn read(&self, part: &RecordPart) -> Option<Cow<'a, [u8]>> {
        if *part == TOPIC {
            return Some(self.topic.as_bytes().into());
        }
        part.read(&self.view)
    }

    /// Returns `None` if the result depends on a field of a value that is not decoded.
    pub fn matches(&self, filter: &Filter) -> Option<bool> {
        self.matches_known(filter, &|_| true)
    }

    /// Whether a pipeline's filter keeps the record. It is [`Self::matches_known`], except that the
    /// fields of a tombstone are unknown: the value that it deletes may have matched.
    pub fn passes(&self, filter: &Filter, is_known: &impl Fn(&RecordPart) -> bool) -> Option<bool> {
        let is_tombstone = matches!(self.view.value, ValueView::Tombstone);
        self.matches_known(filter, &|part| {
            is_known(part) && !(is_tombstone && matches!(part, RecordPart::Field(_)))
        })
    }

    /// Like [`Self::passes`], but also returns `None` if the result depends on a field of the key.
    pub fn passes_undecoded_key(&self, filter: &Filter) -> Option<bool> {
        self.passes(filter, &|part| !matches!(part, RecordPart::KeyField(_)))
    }

    /// Like [`Self::matches`], but also returns `None` if the result depends on a part that is not
    /// known.
    pub fn matches_known(
        &self,
        filter: &Filter,
        is_known: &impl Fn(&RecordPart) -> bool,
    ) -> Option<bool> {
        let value = self.view.value;
        let evaluate = |filter: &Filter| self.matches_known(filter, is_known);
        match filter {
            Filter::Compare(part, ..) if !is_known(part) => None,
            Filter::Compare(RecordPart::Field(_), ..) if matches!(value, ValueView::Undecoded) => {
                None
            }
            Filter::Compare(part, comparison, wanted) => {
                let found = self.read(part);
                Some(found.is_some_and(|found| comparison.holds(&found, wanted.as_bytes())))
            }
            Filter::Tombstone(wanted) => Some(matches!(value, ValueView::Tombstone) == *wanted),
            Filter::All(filters) => short_circuit(false, filters.iter().map(evaluate)),
            Filter::Any(filters) => short_circuit(true, filters.iter().map(evaluate)),
            Filter::Not(filter) => evaluate(filter).map(|matches| !matches),
        }
    }

    /// Like [`Self::matches_known`], but it is also unknown whether the record is a tombstone.
    pub fn matches_without_value(
        &self,
        filter: &Filter,
        is_known: &impl Fn(&RecordPart) -> bool,
    ) -> Option<bool> {
        let evaluate = |filter: &Filter| self.matches_without_value(filter, is_known);
        match filter {
            Filter::Compare(..) => self.matches_known(filter, is_known),
            Filter::Tombstone(_) => None,
            Filter::All(filters) => short_circuit(false, filters.iter().map(evaluate)),
            Filter::Any(filters) => short_circuit(true, filters.iter().map(evaluate)),
            Filter::Not(filter) => evaluate(filter).map(|matches| !matches),
        }
    }
}

/// The parts that the comparisons of a filter read.
pub fn parts(filter: &Filter) -> Vec<&RecordPart> {
    match filter {
        Filter::Compare(part, ..) => vec![part],
        Filter::Tombstone(_) => Vec::new(),
        Filter::All(inner) | Filter::Any(inner) => inner.iter().flat_map(parts).collect(),
        Filter::Not(inner) => parts(inner),
    }
}

/// Returns `decisive` as soon as one filter has that result.
fn short_circuit(decisive: bool, results: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    let mut result = Some(!decisive);
    for next in results {
        match next {
            Some(matches) if matches == decisive => return Some(decisive),
            Some(_) => {}
            None => result = None,
        }
    }
    result
}

impl Comparison {
    pub const ALL: [Self; 3] = [Self::Exact, Self::Prefix, Self::Suffix];

    /// Returns the key in the topology.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Exact => "exact",
            Self::Prefix => "prefix",
            Self::Suffix => "suffix",
        }
    }

    fn holds(self, found: &[u8], wanted: &[u8]) -> bool {
        match self {
            Self::Exact => found == wanted,
            Self::Prefix => found.starts_with(wanted),
            Self::Suffix => found.ends_with(wanted),
        }
    }
}

impl RecordPart {
    /// Returns `None` if the part is missing, null, an object or an array.
    pub fn read<'a>(&self, record: &RecordView<'a>) -> Option<Cow<'a, [u8]>> {
        match (self, record.value) {
            (Self::Key, _) => record.key.map(Cow::Borrowed),
            (Self::KeyField(pointer), _) => scalar_at(record.key?, pointer),
            (Self::Header(name), _) => {
                let header = record.headers.iter().rfind(|header| header.name == *name)?;
                header.value.as_deref().map(Cow::Borrowed)
            }
            (Self::Field(pointer), ValueView::Json(json)) => scalar_at(json, pointer),
            (Self::Field(_), ValueView::Tombstone | ValueView::Undecoded) => None,
        }
    }
}

/// Returns the source text of a part of a document, so that a number keeps all its digits.
pub fn json_at<'a>(json: &'a [u8], pointer: &Pointer) -> Option<&'a str> {
    let mut text = str::from_utf8(without_bom(json)).ok()?.trim_ascii();
    for step in pointer.steps() {
        let child: &RawValue = if text.starts_with('[') {
            let items: Vec<_> = serde_json::from_str(text).ok()?;
            items.into_iter().nth(step.item?)?
        } else {
            let mut members: HashMap<JsonString, _> = serde_json::from_str(text).ok()?;
            members.remove(&JsonString(step.name.as_bytes().to_vec()))?
        };
        text = child.get();
    }
    Some(text)
}

fn scalar_at<'a>(json: &'a [u8], pointer: &Pointer) -> Option<Cow<'a, [u8]>> {
    let text = json_at(json, pointer)?;
    match text.bytes().next()? {
        b'"' => Some(serde_json::from_str::<JsonString>(text).ok()?.0.into()),
        b'{' | b'[' | b'n' => None,
        _ => Some(text.as_bytes().into()),
    }
}

/// An unescaped JSON string. Unlike `String`, it accepts an unpaired surrogate, which a producer
/// writes when it truncates text within an emoji.
#[derive(PartialEq, Eq, Hash)]
struct JsonString(Vec<u8>);

impl<'de> Deserialize<'de> for JsonString {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct BytesVisitor;

        impl Visitor<'_> for BytesVisitor {
            type Value = JsonString;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }

            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<JsonString, E> {
                Ok(JsonString(bytes.to_vec()))
            }
        }

        deserializer.deserialize_bytes(BytesVisitor)
    }
}

impl fmt::Display for RecordPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key => f.write_str("the key"),
            Self::KeyField(pointer) => write!(f, "key field `{}`", pointer.as_str().escape_debug()),
            Self::Header(name) if *name == TOPIC_NAME => f.write_str("the topic"),
            Self::Header(name) => write!(f, "header `{}`", name.as_str().escape_debug()),
            Self::Field(pointer) => write!(f, "field `{}`", pointer.as_str().escape_debug()),
        }
    }
}

impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let joined = |filters: &[Self], separator| {
            let texts = filters.iter().map(|filter| match filter {
                Self::All(_) | Self::Any(_) => format!("({filter})"),
                Self::Compare(..) | Self::Tombstone(_) | Self::Not(_) => filter.to_string(),
            });
            texts.collect::<Vec<_>>().join(separator)
        };
        match self {
            Self::Compare(part, Comparison::Exact, text) => write!(f, "{part} is {text:?}"),
            Self::Compare(part, Comparison::Prefix, text) => {
                write!(f, "{part} starts with {text:?}")
            }
            Self::Compare(part, Comparison::Suffix, text) => write!(f, "{part} ends with {text:?}"),
            Self::Tombstone(true) => f.write_str("the value is null"),
            Self::Tombstone(false) => f.write_str("the value is not null"),
            Self::All(filters) => f.write_str(&joined(filters, " and ")),
            Self::Any(filters) => f.write_str(&joined(filters, " or ")),
            Self::Not(filter) => write!(f, "not ({filter})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(value: ValueView<'_>) -> RecordView<'_> {
        RecordView {
            key: Some(b"eu-7"),
            headers: &[],
            value,
        }
    }

    fn record(value: ValueView<'_>) -> TopicRecord<'_> {
        TopicRecord {
            topic: "orders",
            view: view(value),
        }
    }

    fn field(pointer: &str) -> RecordPart {
        RecordPart::Field(pointer.parse().unwrap())
    }

    #[test]
    fn a_field_is_the_text_of_a_string_or_the_source_text_of_another_scalar() {
        let json =
            br#" {"a": {"b\u0021": ["x\n", 123456789012345678901234567890, 1.50, true, null]}}"#;
        let read = |pointer| {
            let found = field(pointer).read(&view(ValueView::Json(json)));
            found.map(|bytes| String::from_utf8(bytes.into_owned()).unwrap())
        };
        let found = ["/a/b!/0", "/a/b!/1", "/a/b!/2", "/a/b!/3"].map(|at| read(at).unwrap());
        assert_eq!(
            found,
            ["x\n", "123456789012345678901234567890", "1.50", "true"]
        );
        for missing in ["/a/b!/4", "/a/b!/5", "/a/b!", "/a", "/b", "/a/b!/0/c"] {
            assert_eq!(read(missing), None, "{missing}");
        }
    }

    #[test]
    fn an_unpaired_surrogate_does_not_make_a_field_count_as_missing() {
        let filter = Filter::Compare(field("/title"), Comparison::Prefix, "sale".into());
        for json in [
            r#"{"title": "sale \ud83d"}"#,
            r#"{"title": "sale", "\ud83d": 1}"#,
        ] {
            let record = record(ValueView::Json(json.as_bytes()));
            assert_eq!(record.matches(&filter), Some(true), "{json}");
        }
    }

    #[test]
    fn an_undecoded_value_matters_only_if_the_other_parts_do_not_decide() {
        let key =
            |prefix: &str| Filter::Compare(RecordPart::Key, Comparison::Prefix, prefix.into());
        let paid = || Filter::Compare(field("/status"), Comparison::Exact, "paid".into());
        let results = [
            Filter::All(vec![paid(), key("us-")]),
            Filter::All(vec![paid(), key("eu-")]),
            Filter::Any(vec![paid(), key("eu-")]),
            Filter::Not(Box::new(Filter::Any(vec![paid(), key("us-")]))),
        ]
        .map(|filter| record(ValueView::Undecoded).matches(&filter));
        assert_eq!(results, [Some(false), None, Some(true), None]);
        assert_eq!(record(ValueView::Tombstone).matches(&paid()), Some(false));
    }
}
