//! Parses references to a part of a record: a header, or a path in the value.

use crate::code::Code;
use crate::key::{Key, key};
use crate::kind::Parsed;
use crate::model::Format;
use crate::name::header;
use crate::parser::ParseResult;
use crate::section::Field;
use crate::shape::{Shape, TableKeys};
use crate::value::ResolvedString;
use redrive_core::config::policy::Source;
use redrive_core::record::pointer::{BadPointer, Pointer};

/// Parses `{ header = "…" }`, `{ json = "/…" }` or `{ avro = "…" }`. A `redrive-*` header is only
/// accepted if it is `trusted`.
pub(crate) fn source(
    field: &Field<'_>,
    known: TableKeys,
    values: ParseResult<Format>,
    trusted: Option<&str>,
) -> ParseResult<Source> {
    let chosen = one_of(field, known)?;
    if chosen.name == HEADER.name() {
        header(&chosen.resolved()?, trusted).map(Source::Header)
    } else {
        pointer(&chosen, values).map(Source::Value)
    }
}

/// Returns the field of a table that must have exactly one of the `known` keys.
pub(crate) fn one_of<'a>(field: &Field<'a>, known: TableKeys) -> ParseResult<Field<'a>> {
    let section = field.section(known)?;
    let mut found = known.names().filter_map(|name| section.field(name));
    let names = known.joined_names();
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(only),
        (Some(one), Some(other)) => {
            let message = format!(
                "`{}` takes one of `{names}`, found `{}` and `{}`",
                field.path, one.name, other.name
            );
            Err(field.parser.report(Code::WrongType, &field.at, message))
        }
        (None, _) => {
            let message = format!("missing one of the keys `{names}` in `{}`", field.path);
            let hint = format!(
                "write `{} = {{ {} = \"…\" }}`",
                field.name,
                known.names().next().unwrap_or_default()
            );
            Err(section.report_key(Code::MissingKey, message, hint))
        }
    }
}

/// Parses a path into the record value, given under the key `json` or `avro`.
pub(crate) fn pointer(field: &Field<'_>, values: ParseResult<Format>) -> ParseResult<Pointer> {
    pointer_in(field, field.name, &field.resolved()?, values)
}

/// Parses a path that is part of `field`, in the notation `json` or `avro`.
pub(crate) fn pointer_in(
    field: &Field<'_>,
    notation: &str,
    resolved: &ResolvedString<'_>,
    values: ParseResult<Format>,
) -> ParseResult<Pointer> {
    let is_avro = notation == AVRO.name();
    let pointer = if is_avro {
        path(field, resolved)
    } else {
        any_pointer(field, resolved)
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
    Err(field.report_key(Code::NeedsDecode, message, hint))
}

fn path(field: &Field<'_>, resolved: &ResolvedString<'_>) -> ParseResult<Pointer> {
    Pointer::dotted(&resolved.text).map_err(|bad| {
        let message = format!("`{}`: {resolved} is not an Avro path: {bad}", field.path);
        resolved.report(
            Code::BadPointer,
            message,
            "like `customer.id` or `items.0.sku`",
        )
    })
}

/// Parses a JSON pointer, regardless of the value format.
pub(crate) fn any_pointer(
    field: &Field<'_>,
    resolved: &ResolvedString<'_>,
) -> ParseResult<Pointer> {
    resolved.text.parse().map_err(|bad: BadPointer| {
        let message = format!("`{}`: {resolved} is not a JSON pointer: {bad}", field.path);
        let hint =
            "like `/operation/id` (RFC 6901); in a name `~1` stands for `/` and `~0` for `~`";
        resolved.report(Code::BadPointer, message, hint)
    })
}

/// A JSON pointer, regardless of the value format.
pub(crate) const POINTER: Parsed<Pointer> =
    Parsed(Shape::Text, |field| any_pointer(field, &field.resolved()?));

pub(crate) const HEADER: Key = key("header", &Shape::Text, "The name of a record header.");

pub(crate) const JSON: Key<Pointer> = key(
    "json",
    &POINTER,
    "A JSON pointer into the value, such as `/order/id`.",
);

pub(crate) const AVRO: Key = key(
    "avro",
    &Shape::Text,
    "A path into an Avro value, such as `order.id`.",
);
