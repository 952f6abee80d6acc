//! Documents whose masked fields a JSON parser does not find.

use serde_json::Value;

use super::fields::is_same_name;

const QUOTES: [char; 2] = ['"', '\''];

/// Whether an object in `raw` has a name twice. Its parsed form `json` then lacks the first member.
pub(super) fn repeats_a_name(raw: &[u8], json: &Value) -> bool {
    let mut colons = 0_usize;
    let mut is_in_string = false;
    let mut bytes = raw.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => {
                bytes.next();
            }
            b'"' => is_in_string = !is_in_string,
            b':' if !is_in_string => colons += 1,
            _ => {}
        }
    }
    colons > members(json)
}

/// Whether a text has a quoted name, as JSON does. A remark like `[late] card declined` has none.
pub(super) fn has_members(text: &str) -> bool {
    text.contains(QUOTES) && text.contains(':')
}

/// The strings and numbers that directly follow one of the quoted `names`. This misses nested
/// fields, so it only adds to what is hidden.
pub(super) fn values_of(names: &[&str], text: &str) -> Vec<String> {
    // Backslashes precede the quotes of JSON within a string.
    let pieces = Vec::from_iter(text.split(QUOTES).map(|piece| piece.trim_end_matches('\\')));
    let value_after = |(index, piece): (usize, &&str)| {
        names.iter().find(|name| is_same_name(name, piece))?;
        let rest = pieces.get(index + 1)?.trim().strip_prefix(':')?.trim();
        let value = if rest.is_empty() {
            pieces.get(index + 2).copied()?
        } else {
            rest.split(|letter: char| !letter.is_ascii_digit()).next()?
        };
        Some(value.to_owned())
    };
    pieces.iter().enumerate().filter_map(value_after).collect()
}

fn members(json: &Value) -> usize {
    match json {
        Value::Object(object) => object.len() + object.values().map(members).sum::<usize>(),
        Value::Array(items) => items.iter().map(members).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}
