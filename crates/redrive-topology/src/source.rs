//! Parses references to a part of a record: a header, or a path in the value.

use crate::code::Code;
use crate::keys::Keys;
use crate::model::Format;
use crate::name::header;
use crate::parser::{Read, Reading};
use crate::section::Field;
use crate::value::Told;
use redrive_core::pointer::{BadPointer, Pointer};
use redrive_core::policy::Source;

/// Parses `{ header = "…" }`, `{ json = "/…" }` or `{ avro = "…" }`. A `redrive-*` header is only
/// accepted if it is `trusted`.
pub(crate) fn source(
    reading: &Reading<'_>,
    field: &Field<'_>,
    known: Keys,
    values: Read<Format>,
    trusted: Option<&str>,
) -> Read<Source> {
    let chosen = one_of(reading, field, known)?;
    match chosen.name {
        "header" => header(reading, &chosen.told(reading)?, trusted).map(Source::Header),
        _ => pointer(reading, &chosen, values).map(Source::Value),
    }
}

/// Returns the field of a table that must have exactly one of the `known` keys.
pub(crate) fn one_of<'a>(reading: &Reading<'_>, field: &Field<'a>, known: Keys) -> Read<Field<'a>> {
    let section = field.section(reading, known)?;
    let mut found = known.names.iter().filter_map(|name| section.field(name));
    let names = known.names.join("`, `");
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(only),
        (Some(one), Some(other)) => {
            let message = format!(
                "`{}` takes one of `{names}`, found `{}` and `{}`",
                field.path, one.name, other.name
            );
            Err(reading.report(Code::WrongType, &field.at, message))
        }
        (None, _) => {
            let message = format!("missing one of the keys `{names}` in `{}`", field.path);
            let hint = format!(
                "write `{} = {{ {} = \"…\" }}`",
                field.name,
                known.names.first().unwrap_or(&"")
            );
            Err(reading.report_with_hint(Code::MissingKey, &section.key_at, message, hint))
        }
    }
}

/// Parses a path into the record value, given under the key `json` or `avro`.
pub(crate) fn pointer(
    reading: &Reading<'_>,
    field: &Field<'_>,
    values: Read<Format>,
) -> Read<Pointer> {
    let (told, is_avro) = (field.told(reading)?, field.name == "avro");
    let pointer = if is_avro {
        path(reading, field, &told)
    } else {
        any_pointer(reading, field, &told)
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
    Err(reading.report_with_hint(Code::NeedsDecode, &field.key_at, message, hint))
}

fn path(reading: &Reading<'_>, field: &Field<'_>, told: &Told) -> Read<Pointer> {
    Pointer::dotted(&told.text).map_err(|bad| {
        let message = format!("`{}`: {told} is not an Avro path: {bad}", field.path);
        reading.report_with_hint(
            Code::BadPointer,
            &told.at,
            message,
            "like `customer.id` or `items.0.sku`",
        )
    })
}

/// Parses a JSON pointer, regardless of the value format.
pub(crate) fn any_pointer(reading: &Reading<'_>, field: &Field<'_>, told: &Told) -> Read<Pointer> {
    told.text.parse().map_err(|bad: BadPointer| {
        let message = format!("`{}`: {told} is not a JSON pointer: {bad}", field.path);
        let hint =
            "like `/operation/id` (RFC 6901); in a name `~1` stands for `/` and `~0` for `~`";
        reading.report_with_hint(Code::BadPointer, &told.at, message, hint)
    })
}
