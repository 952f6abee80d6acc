//! Parses the conditions of `filter` and of routes.

use crate::code::Code;
use crate::field_source::{any_pointer, pointer_in};
use crate::key::{Key, key, table};
use crate::kind::SWITCH;
use crate::model::{Body, Format, Payload};
use crate::name::header;
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::section::Field;
use crate::shape::{Shape, TableKeys};
use crate::value::{ResolvedString, StringOrigin, scalar};
use redrive_core::record::filter::{Comparison, Filter, RecordPart, TOPIC};

/// What a condition or a placeholder can read from a pipeline's records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Readable {
    pub(crate) keys: Format,
    pub(crate) values: ParseResult<Format>,
    /// Whether the JSON form of a value is available where the condition is applied.
    pub(crate) has_json: bool,
    /// With `unwrap`, a key that is a string is plain text, not JSON.
    pub(crate) unwraps: bool,
}

/// Parses a table of operators, all of which must hold.
pub(crate) fn read(field: &Field<'_>, readable: Readable) -> ParseResult<Filter> {
    let section = field.section(FILTER_TABLE)?;
    let list = |field: &Field<'_>| {
        let items = field.items()?;
        let filters = items.iter().map(|item| read(item, readable));
        non_empty(field, filters.collect())
    };
    let mut filters = Vec::new();
    for (key, comparison) in [
        (EXACT, Comparison::Exact),
        (PREFIX, Comparison::Prefix),
        (SUFFIX, Comparison::Suffix),
    ] {
        if let Some(field) = key.field(&section) {
            filters.push(comparisons(&field, comparison, readable));
        }
    }
    if let Some(field) = TOMBSTONE.field(&section) {
        filters.push(TOMBSTONE.parse(&field).map(Filter::Tombstone));
    }
    if let Some(field) = ALL.field(&section) {
        filters.push(list(&field).map(|filters| joined(filters, Filter::All)));
    }
    if let Some(field) = ANY.field(&section) {
        filters.push(list(&field).map(|filters| joined(filters, Filter::Any)));
    }
    if let Some(field) = NOT.field(&section) {
        filters.push(read(&field, readable).map(|filter| Filter::Not(Box::new(filter))));
    }
    non_empty(field, filters).map(|filters| joined(filters, Filter::All))
}

impl Readable {
    /// What the filter and the tenant's key can read. `payload` is `None` if it is invalid.
    pub(crate) fn of(values: ParseResult<Format>, payload: Option<&Payload>) -> Self {
        let unwraps = payload.is_some_and(|payload| payload.unwrap.is_some());
        Self {
            keys: match payload.map(|payload| payload.decode_key) {
                Some(format) if format.has_schema() && unwraps => Format::Json,
                format => format.unwrap_or_default(),
            },
            values,
            has_json: true,
            unwraps,
        }
    }

    /// What a route can read: it sees the value in the form that the handler gets.
    pub(crate) fn for_routes(self, payload: Option<&Payload>) -> Self {
        let gets_bytes = payload.is_some_and(|payload| payload.body == Body::Raw);
        Self {
            has_json: !(gets_bytes && self.values.is_ok_and(Format::has_schema)),
            ..self
        }
    }

    pub(crate) fn key(self, parser: &Parser<'_>, at: &ByteRange) -> ParseResult<RecordPart> {
        if !self.keys.has_schema() {
            return Ok(RecordPart::Key);
        }
        let message = format!("keys are {} here, which is not text", self.keys.as_str());
        let hint =
            "name a field of the key, like `{key:/id}` in a URL or `key.\"/id\"` in a filter";
        Err(parser.report_with_hint(Code::NeedsDecode, at, message, hint))
    }

    /// Parses the name of a `header`, or the path of a `key`, `json` or `avro` field.
    pub(crate) fn part(
        self,
        field: &Field<'_>,
        kind: &str,
        name: &ResolvedString<'_>,
    ) -> ParseResult<RecordPart> {
        if kind == HEADER.name() {
            return header(name, None).map(RecordPart::Header);
        }
        if kind == KEY.name() {
            let pointer = any_pointer(field, name)?;
            if self.unwraps && pointer.steps().is_empty() {
                return Ok(RecordPart::Key);
            }
            if self.keys != Format::Bytes {
                return Ok(RecordPart::KeyField(pointer));
            }
            let message = format!(
                "`{}` reads a key field, but keys are bytes here",
                field.path
            );
            let hint = "set their format in the pipeline, like `decode-key = \"json\"`";
            return Err(name.report(Code::NeedsDecode, message, hint));
        }
        let pointer = pointer_in(field, kind, name, self.values)?;
        if !self.has_json {
            let message = format!("`{}` reads a field, but the handler gets bytes", field.path);
            let hint = "add `body = \"json\"` to the handler";
            return Err(name.report(Code::NeedsDecode, message, hint));
        }
        Ok(RecordPart::Field(pointer))
    }
}

/// Parses the operands of one operator, such as `{ key = "…", header.type = "…" }`.
fn comparisons(
    field: &Field<'_>,
    comparison: Comparison,
    readable: Readable,
) -> ParseResult<Filter> {
    let section = field.section(OPERANDS_TABLE)?;
    let compare = |part: RecordPart, field: &Field<'_>| {
        let alternatives = field.one_or_more().into_iter().map(|item| {
            let text = match scalar(item.value) {
                Some(text) if !item.value.is_str() => text,
                _ => item.operand()?,
            };
            Ok(Filter::Compare(part.clone(), comparison, text))
        });
        non_empty(field, alternatives.collect()).map(|any| joined(any, Filter::Any))
    };
    let mut filters = Vec::new();
    filters.extend(
        SOURCE_TOPIC
            .field(&section)
            .map(|field| compare(TOPIC, &field)),
    );
    let whole_key = KEY.field(&section).filter(|field| !field.is_plain_table());
    let key_fields = whole_key.is_none().then_some(KEY.name());
    if let Some(field) = whole_key {
        let part = readable.key(field.parser, &field.key_at);
        filters.push(part.and_then(|part| compare(part, &field)));
    }
    for kind in key_fields
        .into_iter()
        .chain([HEADER, JSON, AVRO].map(|key| key.name()))
    {
        let operands = section.open_section(kind);
        filters.extend(operands.valid_table.err().map(Err));
        for field in operands.fields() {
            let name = ResolvedString {
                text: field.name.to_owned(),
                from: StringOrigin::Literal,
                at: field.key_at.clone(),
                parser: field.parser,
            };
            let part = readable.part(&field, kind, &name);
            filters.push(part.and_then(|part| compare(part, &field)));
        }
    }
    non_empty(field, filters).map(|filters| joined(filters, Filter::All))
}

/// An empty condition would match everything or nothing, and neither is likely to be meant.
fn non_empty(field: &Field<'_>, filters: Vec<ParseResult<Filter>>) -> ParseResult<Vec<Filter>> {
    if filters.is_empty() {
        let message = format!("`{}` has no test", field.path);
        let hint = "a test looks like `{ exact.header.type = \"order\" }`";
        return Err(field.report_key(Code::MissingKey, message, hint));
    }
    filters.into_iter().collect()
}

fn joined(filters: Vec<Filter>, join: fn(Vec<Filter>) -> Filter) -> Filter {
    <[Filter; 1]>::try_from(filters).map_or_else(join, |[only]| only)
}

const OPERAND: Shape = Shape::OneOrMore(&Shape::AnyOf(&[
    Shape::Text,
    Shape::Literal("number"),
    Shape::Literal("boolean"),
]));

pub(crate) const FILTER: Key = key(
    "filter",
    &Shape::Table(&FILTER_TABLE),
    "Only records that match this filter reach the handler.",
);

table!(
    pub(crate) const FILTER_TABLE: TableKeys = TableKeys::new("filter");

    const EXACT: Key = key(
        "exact",
        &Shape::Table(&OPERANDS_TABLE),
        "Each part of the record equals its text.",
    );

    const PREFIX: Key = key(
        "prefix",
        &Shape::Table(&OPERANDS_TABLE),
        "Each part of the record starts with its text.",
    );

    const SUFFIX: Key = key(
        "suffix",
        &Shape::Table(&OPERANDS_TABLE),
        "Each part of the record ends with its text.",
    );

    const TOMBSTONE: Key<bool> = key("tombstone", &SWITCH, "Whether the value is null.");

    const ALL: Key = key(
        "all",
        &Shape::List(&Shape::Recursive("filter")),
        "All of these filters match.",
    );

    const ANY: Key = key(
        "any",
        &Shape::List(&Shape::Recursive("filter")),
        "At least one of these filters matches.",
    );

    const NOT: Key = key(
        "not",
        &Shape::Recursive("filter"),
        "This filter does not match.",
    );
);

table!(
    const OPERANDS_TABLE: TableKeys = TableKeys::new("operands");

    const SOURCE_TOPIC: Key = key("topic", &OPERAND, "The text for the record's source topic.");

    const KEY: Key = key(
        "key",
        &Shape::AnyOf(&[OPERAND, Shape::Map(&OPERAND)]),
        "The text for the record key, or texts by JSON pointer into the decoded key. A list matches any of its texts.",
    );

    const HEADER: Key = key("header", &Shape::Map(&OPERAND), "Texts by header name.");

    const JSON: Key = key(
        "json",
        &Shape::Map(&OPERAND),
        "Texts by JSON pointer, such as `\"/status\"`.",
    );

    const AVRO: Key = key(
        "avro",
        &Shape::Map(&OPERAND),
        "Texts by Avro path, such as `\"order.status\"`.",
    );
);
