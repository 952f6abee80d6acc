//! Parses references to a part of a record: a header, or a path in the value.

use crate::code::Code;
use crate::model::Format;
use crate::name::header;
use crate::parser::{ParseResult, Parser};
use crate::section::Field;
use crate::shape::{Key, Shape, TableKeys, key};
use crate::value::ResolvedString;
use redrive_core::config::policy::Source;
use redrive_core::record::pointer::{BadPointer, Pointer};

/// Parses `{ header = "…" }`, `{ json = "/…" }` or `{ avro = "…" }`. A `redrive-*` header is only
/// accepted if it is `trusted`.
pub(crate) fn source(
    parser: &Parser<'_>,
    field: &Field<'_>,
    known: TableKeys,
    values: ParseResult<Format>,
    trusted: Option<&str>,
) -> ParseResult<Source> {
    let chosen = one_of(parser, field, known)?;
    match chosen.name {
        "header" => header(parser, &chosen.resolved(parser)?, trusted).map(Source::Header),
        _ => pointer(parser, &chosen, values).map(Source::Value),
    }
}

/// Returns the field of a table that must have exactly one of the `known` keys.
pub(crate) fn one_of<'a>(
    parser: &Parser<'_>,
    field: &Field<'a>,
    known: TableKeys,
) -> ParseResult<Field<'a>> {
    let section = field.section(parser, known)?;
    let mut found = known.names().filter_map(|name| section.field(name));
    let names = known.joined_names();
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(only),
        (Some(one), Some(other)) => {
            let message = format!(
                "`{}` takes one of `{names}`, found `{}` and `{}`",
                field.path, one.name, other.name
            );
            Err(parser.report(Code::WrongType, &field.at, message))
        }
        (None, _) => {
            let message = format!("missing one of the keys `{names}` in `{}`", field.path);
            let hint = format!(
                "write `{} = {{ {} = \"…\" }}`",
                field.name,
                known.names().next().unwrap_or_default()
            );
            Err(parser.report_with_hint(Code::MissingKey, &section.key_at, message, hint))
        }
    }
}

/// Parses a path into the record value, given under the key `json` or `avro`.
pub(crate) fn pointer(
    parser: &Parser<'_>,
    field: &Field<'_>,
    values: ParseResult<Format>,
) -> ParseResult<Pointer> {
    pointer_in(parser, field, field.name, &field.resolved(parser)?, values)
}

/// Parses a path that is part of `field`, in the notation `json` or `avro`.
pub(crate) fn pointer_in(
    parser: &Parser<'_>,
    field: &Field<'_>,
    notation: &str,
    resolved: &ResolvedString,
    values: ParseResult<Format>,
) -> ParseResult<Pointer> {
    let is_avro = notation == "avro";
    let pointer = if is_avro {
        path(parser, field, resolved)
    } else {
        any_pointer(parser, field, resolved)
    };
    // If `decode` is invalid, the path cannot be checked against the format.
    let Ok(format) = values else { return pointer };
    let hint = match (is_avro, format) {
        (true, Format::Avro) | (false, Format::Json | Format::JsonSchema | Format::Protobuf) => {
            return pointer;
        }
        (true, Format::Bytes) => "add `decode = \"avro\"` to the pipeline",
        (false, Format::Bytes) => "add `decode = \"json\"` to the pipeline",
        (true, Format::Json | Format::JsonSchema | Format::Protobuf) => {
            "write it like `{ json = \"/customer/id\" }`"
        }
        (false, Format::Avro) => "write it like `{ avro = \"customer.id\" }`",
    };
    let kind = if is_avro { "Avro" } else { "JSON" };
    let message = format!(
        "`{}` is a path into {kind}, but values are {} here",
        field.path,
        format.as_str()
    );
    Err(parser.report_with_hint(Code::NeedsDecode, &field.key_at, message, hint))
}

fn path(parser: &Parser<'_>, field: &Field<'_>, resolved: &ResolvedString) -> ParseResult<Pointer> {
    Pointer::dotted(&resolved.text).map_err(|bad| {
        let message = format!("`{}`: {resolved} is not an Avro path: {bad}", field.path);
        parser.report_with_hint(
            Code::BadPointer,
            &resolved.at,
            message,
            "like `customer.id` or `items.0.sku`",
        )
    })
}

/// Parses a JSON pointer, regardless of the value format.
pub(crate) fn any_pointer(
    parser: &Parser<'_>,
    field: &Field<'_>,
    resolved: &ResolvedString,
) -> ParseResult<Pointer> {
    resolved.text.parse().map_err(|bad: BadPointer| {
        let message = format!("`{}`: {resolved} is not a JSON pointer: {bad}", field.path);
        let hint =
            "like `/operation/id` (RFC 6901); in a name `~1` stands for `/` and `~0` for `~`";
        parser.report_with_hint(Code::BadPointer, &resolved.at, message, hint)
    })
}

pub(crate) const HEADER_KEY: Key = key("header", Shape::Text, "The name of a record header.");

pub(crate) const JSON_KEY: Key = key(
    "json",
    Shape::Text,
    "A JSON pointer into the value, such as `/order/id`.",
);

pub(crate) const AVRO_KEY: Key = key(
    "avro",
    Shape::Text,
    "A path into an Avro value, such as `order.id`.",
);
