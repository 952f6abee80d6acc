//! The different ways in which one secret can be written.

use std::collections::BTreeSet;

use serde_json::{Deserializer, Value};

use super::fields::{DEEPEST_STRING, may_hold_json};

/// The forms in which a handler may quote a secret: as JSON, as JSON in ASCII, between single
/// quotes, on one line, and as a route has sent it.
pub(super) fn escaped(secret: &str) -> [String; 5] {
    let json = Value::from(secret).to_string().trim_matches('"').to_owned();
    let mut ascii = String::with_capacity(json.len());
    for unit in json.encode_utf16() {
        match u8::try_from(unit).ok().filter(u8::is_ascii) {
            Some(byte) => ascii.push(byte.into()),
            None => ascii.push_str(&format!("\\u{unit:04x}")),
        }
    }
    [
        json,
        ascii,
        secret.replace('\'', "\\'"),
        secret.replace(char::is_control, " ").trim().to_owned(),
        crate::text::url::encode(secret.as_bytes()),
    ]
}

/// The secrets as the JSON document `json` writes them, where that differs from the parsed text:
/// with the producer's escapes, or with more digits than a number holds.
pub(super) fn raw(json: &[u8], secrets: &[String]) -> Vec<String> {
    raw_within(json, &secrets.iter().collect(), 0)
}

/// `strings` is the number of strings that enclose `json`.
fn raw_within(mut json: &[u8], secrets: &BTreeSet<&String>, strings: usize) -> Vec<String> {
    let mut forms = Vec::new();
    while let Some((text, literal, rest)) = next_literal(json) {
        if literal != text && secrets.contains(&text) {
            forms.push(literal.to_owned());
        }
        if strings < DEEPEST_STRING && may_hold_json(&text) {
            forms.extend(raw_within(text.as_bytes(), secrets, strings + 1));
        }
        json = rest;
    }
    forms
}

/// Finds the next string or number. Returns its parsed text, its raw text and the bytes after it.
fn next_literal(json: &[u8]) -> Option<(String, &str, &[u8])> {
    let start = json
        .iter()
        .position(|byte| matches!(byte, b'"' | b'-' | b'0'..=b'9'))?;
    let json = json.get(start..)?;
    let mut values = Deserializer::from_slice(json).into_iter::<Value>();
    let value = values.next()?.ok()?;
    let (literal, rest) = json.split_at_checked(values.byte_offset())?;
    let literal = str::from_utf8(literal).ok()?;
    if let Value::String(text) = value {
        Some((text, literal.strip_prefix('"')?.strip_suffix('"')?, rest))
    } else {
        Some((value.to_string(), literal, rest))
    }
}
