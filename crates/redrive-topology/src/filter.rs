//! Parses the conditions of `filter` and of routes.

use crate::code::Code;
use crate::field_source::{any_pointer, pointer_in};
use crate::model::{Body, Format, Payload};
use crate::name::header;
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::section::Field;
use crate::shape::{Shape, TableKeys, key};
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
pub(crate) fn read(
    parser: &Parser<'_>,
    field: &Field<'_>,
    readable: Readable,
) -> ParseResult<Filter> {
    let section = field.section(parser, FILTER)?;
    let list = |field: &Field<'_>| {
        let items = field.items(parser)?;
        let filters = items.iter().map(|item| read(parser, item, readable));
        non_empty(parser, field, filters.collect())
    };
    let mut filters = Vec::new();
    for comparison in Comparison::ALL {
        if let Some(field) = section.field(comparison.as_str()) {
            filters.push(comparisons(parser, &field, comparison, readable));
        }
    }
    if let Some(field) = section.field("tombstone") {
        filters.push(field.switch(parser, false, true).map(Filter::Tombstone));
    }
    if let Some(field) = section.field("all") {
        filters.push(list(&field).map(|filters| joined(filters, Filter::All)));
    }
    if let Some(field) = section.field("any") {
        filters.push(list(&field).map(|filters| joined(filters, Filter::Any)));
    }
    if let Some(field) = section.field("not") {
        filters.push(read(parser, &field, readable).map(|filter| Filter::Not(Box::new(filter))));
    }
    non_empty(parser, field, filters).map(|filters| joined(filters, Filter::All))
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
            "name a field of the key, like `{key:/id}` in a URL or `key.\"/id\"` in a condition";
        Err(parser.report_with_hint(Code::NeedsDecode, at, message, hint))
    }

    /// Parses the name of a `header`, or the path of a `key`, `json` or `avro` field.
    pub(crate) fn part(
        self,
        parser: &Parser<'_>,
        field: &Field<'_>,
        kind: &str,
        name: &ResolvedString,
    ) -> ParseResult<RecordPart> {
        if kind == "header" {
            return header(parser, name, None).map(RecordPart::Header);
        }
        if kind == "key" {
            let pointer = any_pointer(parser, field, name)?;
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
            return Err(parser.report_with_hint(Code::NeedsDecode, &name.at, message, hint));
        }
        let pointer = pointer_in(parser, field, kind, name, self.values)?;
        if !self.has_json {
            let message = format!("`{}` reads a field, but the handler gets bytes", field.path);
            let hint = "add `body = \"json\"` to the handler";
            return Err(parser.report_with_hint(Code::NeedsDecode, &name.at, message, hint));
        }
        Ok(RecordPart::Field(pointer))
    }
}

/// Parses the operands of one operator, such as `{ key = "…", header.type = "…" }`.
fn comparisons(
    parser: &Parser<'_>,
    field: &Field<'_>,
    comparison: Comparison,
    readable: Readable,
) -> ParseResult<Filter> {
    let section = field.section(parser, OPERANDS)?;
    let compare = |part: RecordPart, field: &Field<'_>| {
        let alternatives = field.one_or_more(parser).into_iter().map(|item| {
            let text = scalar(item.value).map_or_else(|| item.operand(parser), Ok)?;
            Ok(Filter::Compare(part.clone(), comparison, text))
        });
        non_empty(parser, field, alternatives.collect()).map(|any| joined(any, Filter::Any))
    };
    let mut filters = Vec::new();
    filters.extend(section.field("topic").map(|field| compare(TOPIC, &field)));
    let whole_key = section
        .field("key")
        .filter(|field| !field.value.is_table() || field.is_reference());
    let key_fields = whole_key.is_none().then_some("key");
    if let Some(field) = whole_key {
        let part = readable.key(parser, &field.key_at);
        filters.push(part.and_then(|part| compare(part, &field)));
    }
    for kind in key_fields.into_iter().chain(["header", "json", "avro"]) {
        let operands = section.open_section(parser, kind);
        filters.extend(operands.valid_table.err().map(Err));
        for field in operands.fields() {
            let name = ResolvedString {
                text: field.name.to_owned(),
                from: StringOrigin::Literal,
                at: field.key_at.clone(),
            };
            let part = readable.part(parser, &field, kind, &name);
            filters.push(part.and_then(|part| compare(part, &field)));
        }
    }
    non_empty(parser, field, filters).map(|filters| joined(filters, Filter::All))
}

/// An empty condition would match everything or nothing, and neither is likely to be meant.
fn non_empty(
    parser: &Parser<'_>,
    field: &Field<'_>,
    filters: Vec<ParseResult<Filter>>,
) -> ParseResult<Vec<Filter>> {
    if filters.is_empty() {
        let message = format!("`{}` has no condition", field.path);
        let hint = "a condition looks like `{ exact.header.type = \"order\" }`";
        return Err(parser.report_with_hint(Code::MissingKey, &field.key_at, message, hint));
    }
    filters.into_iter().collect()
}

fn joined(filters: Vec<Filter>, join: fn(Vec<Filter>) -> Filter) -> Filter {
    <[Filter; 1]>::try_from(filters).map_or_else(join, |[only]| only)
}

pub(crate) const FILTER: TableKeys = TableKeys {
    id: "filter",
    keys: &[
        key(
            "exact",
            Shape::Table(&OPERANDS),
            "Each part of the record equals its text.",
        ),
        key(
            "prefix",
            Shape::Table(&OPERANDS),
            "Each part of the record starts with its text.",
        ),
        key(
            "suffix",
            Shape::Table(&OPERANDS),
            "Each part of the record ends with its text.",
        ),
        key("tombstone", Shape::Boolean, "Whether the value is null."),
        key(
            "all",
            Shape::List(&Shape::Recursive("filter")),
            "All of these conditions hold.",
        ),
        key(
            "any",
            Shape::List(&Shape::Recursive("filter")),
            "At least one of these conditions holds.",
        ),
        key(
            "not",
            Shape::Recursive("filter"),
            "This condition does not hold.",
        ),
    ],
};

const OPERANDS: TableKeys = TableKeys {
    id: "operands",
    keys: &[
        key("topic", OPERAND, "The text for the record's source topic."),
        key(
            "key",
            Shape::AnyOf(&[OPERAND, Shape::Map(&OPERAND)]),
            "The text for the record key, or texts by JSON pointer into the decoded key. A list matches any of its texts.",
        ),
        key("header", Shape::Map(&OPERAND), "Texts by header name."),
        key(
            "json",
            Shape::Map(&OPERAND),
            "Texts by JSON pointer, such as `\"/status\"`.",
        ),
        key(
            "avro",
            Shape::Map(&OPERAND),
            "Texts by Avro path, such as `\"order.status\"`.",
        ),
    ],
};

const OPERAND: Shape = Shape::OneOrMore(&Shape::AnyOf(&[
    Shape::Text,
    Shape::Literal("number"),
    Shape::Literal("boolean"),
]));
