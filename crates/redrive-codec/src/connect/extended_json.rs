//! MongoDB's extended JSON as plain JSON, with the forms that the logical types have.
//!
//! Debezium writes documents in the legacy strict mode, and ids in the relaxed mode.

use std::borrow::Cow;

use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::Timestamp;
use serde_json::value::RawValue;

use super::logical::{Logical, MILLIS, without_exponent};
use super::object::{Object, text};
use crate::frame::Uuid;
use crate::json::Finder;

/// MongoDB's limit for the nesting of a document.
const DEEPEST: usize = 100;

const NON_FINITE: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

/// Appends the plain form to `out`. The error continues "has", and quotes no data.
pub(crate) fn write_plain(extended: &str, out: &mut String) -> Result<(), String> {
    let check = |json: &str| Finder::new(Vec::new()).read(json.as_bytes()).map(drop);
    let mut json = Cow::Borrowed(extended);
    if check(&json).is_err() {
        json = quote_non_finite(extended).into();
        check(&json).map_err(|not| not.to_string())?;
    }
    write(json.trim_ascii(), 0, out)
}

/// The strict mode writes these doubles as bare words, which JSON does not have.
fn quote_non_finite(json: &str) -> String {
    let mut quoted = String::with_capacity(json.len());
    let mut rest = json;
    let mut is_in_string = false;
    while let Some(first) = rest.chars().next() {
        let word = NON_FINITE
            .into_iter()
            .find(|word| !is_in_string && rest.starts_with(word));
        let escaped = if first == '\\' {
            rest.chars().nth(1)
        } else {
            None
        };
        let length = word.map_or(
            first.len_utf8() + escaped.map_or(0, char::len_utf8),
            str::len,
        );
        let (token, behind) = rest.split_at(length);
        let quote = word.map_or("", |_| "\"");
        quoted.extend([quote, token, quote]);
        is_in_string ^= first == '"';
        rest = behind;
    }
    quoted
}

/// `json` is well-formed.
fn write(json: &str, depth: usize, out: &mut String) -> Result<(), String> {
    if !json.starts_with(['{', '[']) || !json.contains("\"$") {
        out.push_str(json);
    } else if depth > DEEPEST {
        return Err(format!("more than {DEEPEST} levels"));
    } else if let Some(object) = Object::parse(json) {
        if let Some(plain) = scalar(&object)? {
            out.push_str(&plain);
            return Ok(());
        }
        out.push('{');
        for (at, member) in object.members.iter().enumerate() {
            out.extend([if at == 0 { "" } else { "," }, member.label, ":"]);
            write(member.json, depth + 1, out)?;
        }
        out.push('}');
    } else {
        let items: Vec<&RawValue> = serde_json::from_str(json).map_err(|_| "invalid JSON")?;
        out.push('[');
        for (at, item) in items.iter().enumerate() {
            if at > 0 {
                out.push(',');
            }
            write(item.get(), depth + 1, out)?;
        }
        out.push(']');
    }
    Ok(())
}

/// The JSON of the scalar that `object` stands for. `None` if it is a document, or has a type
/// without a plain form, such as `$regex`.
fn scalar(object: &Object<'_>) -> Result<Option<String>, String> {
    let (name, json) = match object.members.as_slice() {
        [only] => (&*only.name, only.json),
        [first, second] if first.name == "$binary" && second.name == "$type" => {
            ("$binary", first.json)
        }
        _ => return Ok(None),
    };
    let plain = match name {
        "$oid" => text(json)
            .filter(|id| id.len() == 24 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
            .map(|id| quoted(&id)),
        "$numberInt" | "$numberLong" => integer(json).map(|number| number.to_string()),
        "$numberDouble" => number(json, str::to_owned),
        // The exponent of a `Decimal128` can exceed the limit for writing it out.
        "$numberDecimal" => number(json, |digits| {
            quoted(without_exponent(digits).as_deref().unwrap_or(digits))
        }),
        "$date" => date(json).map(|date| quoted(&date)),
        "$binary" => binary(json, object).map(|binary| quoted(&binary)),
        _ => return Ok(None),
    };
    plain
        .map(Some)
        .ok_or_else(|| format!("an invalid `{name}`"))
}

fn integer(json: &str) -> Option<i64> {
    text(json)?.parse().ok()
}

/// Reads a number in a string. One that is not finite stays a string.
fn number(json: &str, format: impl FnOnce(&str) -> String) -> Option<String> {
    let number = text(json)?;
    if NON_FINITE.contains(&&*number) {
        return Some(quoted(&number));
    }
    let number = serde_json::from_str::<&RawValue>(&number).ok()?.get();
    number
        .starts_with(|c: char| c == '-' || c.is_ascii_digit())
        .then(|| format(number))
}

fn date(json: &str) -> Option<String> {
    let millis = match (Object::parse(json), text(json)) {
        (Some(long), _) => integer(long.get("$numberLong")?)?,
        (None, Some(text)) => text.parse::<Timestamp>().ok()?.as_millisecond(),
        (None, None) => json.parse().ok()?,
    };
    Logical::Timestamp(MILLIS).format(&millis.to_string()).ok()
}

/// A UUID in its usual form, and other bytes in base64.
fn binary(json: &str, outer: &Object<'_>) -> Option<String> {
    let (base64, subtype) = match Object::parse(json) {
        Some(inner) => (inner.text("base64")?, inner.text("subType")?),
        None => (text(json)?, outer.text("$type")?),
    };
    let bytes = BASE64_STANDARD.decode(&*base64).ok()?;
    Some(
        match (
            u8::from_str_radix(&subtype, 16).ok()?,
            <[u8; 16]>::try_from(bytes),
        ) {
            (4, Ok(uuid)) => Uuid(u128::from_be_bytes(uuid)).to_string(),
            _ => base64.into_owned(),
        },
    )
}

/// `text` needs no escapes.
fn quoted(text: &str) -> String {
    format!("\"{text}\"")
}
