//! `dead-letter.mask`: the fields of a record that are not shown, and how they are kept out of texts.

use serde_json::Value;

use crate::core::pointer::Pointer;
use crate::core::record::{Header, HeaderName};

/// What stands in place of a masked field.
pub const MASKED: &str = "***";

/// A text that was cut may end with the beginning of a secret; so few bytes of it tell nothing, and often match by chance.
const HARMLESS: usize = 2;

/// Which fields are masked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mask {
    /// Places in a value that is JSON.
    pub pointers: Vec<Pointer>,
    /// Headers, in any case of their letters.
    pub headers: Vec<HeaderName>,
}

/// What stands in the masked fields of one record, the longest first.
#[derive(Clone, Debug, Default)]
pub struct Secrets {
    texts: Vec<String>,
    /// Under pointers: the value as it is written, and what is left of it without the fields; `None` where it is no JSON.
    written: Option<(String, Option<String>)>,
}

impl Mask {
    /// Whether a header is masked.
    pub fn hides(&self, name: &str) -> bool {
        self.headers.iter().any(|masked| masked.as_str().eq_ignore_ascii_case(name))
    }

    /// What a record has in its masked fields.
    pub fn secrets(&self, value: Option<&[u8]>, headers: &[Header]) -> Secrets {
        let hidden = headers.iter().filter(|header| self.hides(header.name.as_str()));
        let mut texts: Vec<String> = hidden
            .filter_map(|header| Some(String::from_utf8_lossy(header.value.as_ref()?).into_owned()))
            .collect();
        let value = value.filter(|_| !self.pointers.is_empty());
        let mut json = value.and_then(parsed);
        for place in &self.pointers {
            if let Some(found) = json.as_mut().and_then(|json| json.pointer_mut(place.as_str())) {
                leaves(&found.take(), &mut texts);
            }
        }
        // As a handler quotes them in JSON.
        let quoted = |text: &String| Value::from(text.as_str()).to_string().trim_matches('"').to_owned();
        texts.extend(texts.iter().map(quoted).collect::<Vec<_>>());
        texts.retain(|text| !text.is_empty());
        texts.sort_by(|one, other| other.len().cmp(&one.len()).then(one.cmp(other)));
        texts.dedup();
        Secrets {
            texts,
            written: value.map(|value| {
                (String::from_utf8_lossy(value).into_owned(), json.map(|json| json.to_string()))
            }),
        }
    }

    /// A value without its masked fields, also where they stand once more; the same bytes where it has none. `None` where it
    /// is no JSON, and so nobody can tell where they are.
    pub fn value(&self, value: &[u8], secrets: &Secrets) -> Option<Vec<u8>> {
        if self.pointers.is_empty() && !secrets.are_in(value) {
            return Some(value.to_vec());
        }
        let mut json = parsed(value)?;
        let whole = json.clone();
        for place in &self.pointers {
            json.pointer_mut(place.as_str()).into_iter().for_each(|found| *found = MASKED.into());
        }
        secrets.clear(&mut json);
        Some(if json == whole { value.to_vec() } else { json.to_string().into_bytes() })
    }
}

impl Secrets {
    /// A text without them.
    pub fn scrub(&self, text: String) -> String {
        self.without(text, |_, _| false)
    }

    /// The same of the words of a handler, which may have been cut in the middle of one, or quote the value as it is
    /// written: with its escapes, with more digits than a number holds, or though it is no JSON.
    pub fn scrub_cut(&self, text: String) -> String {
        let mut text = self.without(text, |secret, end| end.len() > HARMLESS && secret.starts_with(end));
        if let Some((value, left)) = &self.written {
            let is_apart = |letter: char| !letter.is_alphanumeric();
            let kept = |piece| {
                let word = str::trim_end_matches(piece, is_apart);
                // Only the last can be cut.
                let is_whole = word != piece && left.is_some();
                let has = |text: &str| {
                    text.contains(word) && (!is_whole || text.split(is_apart).any(|its| its == word))
                };
                let is_quoted = word.len() > HARMLESS && has(value) && !left.as_deref().is_some_and(has);
                [if is_quoted { MASKED } else { word }, str::strip_prefix(piece, word).unwrap_or_default()]
            };
            text = text.split_inclusive(is_apart).flat_map(kept).collect();
        }
        text
    }

    /// Whether any of them stands in these bytes.
    pub fn are_in(&self, bytes: &[u8]) -> bool {
        self.texts.iter().any(|secret| bytes.windows(secret.len()).any(|part| part == secret.as_bytes()))
    }

    /// All are looked for in the text as it was: one that is replaced first would hide another that it is a part of.
    fn without(&self, text: String, is_cut: impl Fn(&str, &str) -> bool) -> String {
        if self.texts.is_empty() {
            return text;
        }
        let (mut shown, mut hidden_to) = (String::new(), 0);
        for (at, letter) in text.char_indices() {
            let rest = text.get(at..).unwrap_or_default();
            match self.texts.iter().find(|secret| rest.starts_with(secret.as_str()) || is_cut(secret, rest)) {
                Some(secret) => {
                    shown.push_str(if at < hidden_to { "" } else { MASKED });
                    hidden_to = hidden_to.max(at.saturating_add(secret.len()));
                }
                None => shown.extend((at >= hidden_to).then_some(letter)),
            }
        }
        shown
    }

    fn clear(&self, json: &mut Value) {
        match json {
            Value::String(text) => *text = self.scrub(std::mem::take(text)),
            Value::Number(number) if self.texts.contains(&number.to_string()) => *json = MASKED.into(),
            Value::Array(items) => items.iter_mut().for_each(|item| self.clear(item)),
            Value::Object(members) => {
                members.values_mut().for_each(|member| self.clear(member));
                *members = std::mem::take(members)
                    .into_iter()
                    .map(|(name, member)| (self.scrub(name), member))
                    .collect();
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

/// No deeper than 128 levels: the parser refuses more.
fn parsed(value: &[u8]) -> Option<Value> {
    serde_json::from_slice(value).ok()
}

fn leaves(json: &Value, texts: &mut Vec<String>) {
    match json {
        Value::String(text) => texts.push(text.clone()),
        Value::Number(number) => texts.push(number.to_string()),
        Value::Array(items) => items.iter().for_each(|item| leaves(item, texts)),
        Value::Object(members) => members.values().for_each(|member| leaves(member, texts)),
        Value::Null | Value::Bool(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALUE: &[u8] =
        br#"{"card":{"pan":"4111 \"1111","cvc":737},"note":"paid with 4111 \"1111","sum":12}"#;

    fn mask() -> (Mask, Secrets) {
        let mask = Mask { pointers: vec!["/card".parse().unwrap()], headers: vec![HeaderName::new("Token")] };
        let secrets = mask
            .secrets(Some(VALUE), &[Header { name: HeaderName::new("token"), value: Some("s3cret".into()) }]);
        (mask, secrets)
    }

    #[test]
    fn a_text_loses_what_is_masked_plain_quoted_or_cut() {
        let scrubbed = |text: &str| mask().1.scrub_cut(text.to_owned());
        assert_eq!(
            scrubbed(r#"4111 "1111 or "4111 \"1111", 737, s3cret, 12"#),
            r#"*** or "***", ***, ***, 12"#
        );
        assert_eq!(scrubbed("declined: 4111 "), "declined: ***");
    }

    #[test]
    fn nothing_is_left_of_a_secret_that_holds_another_or_overlaps_it() {
        let secrets = Secrets {
            texts: ["4111737222", "2229", "737"].map(str::to_owned).to_vec(),
            ..Secrets::default()
        };
        assert_eq!(secrets.scrub_cut("card 41117372".to_owned()), "card ***");
        assert_eq!(secrets.scrub("é 41117372229 é".to_owned()), "é *** é");
    }

    #[test]
    fn a_value_loses_its_masked_fields_wherever_they_stand_and_is_not_shown_where_it_is_no_json() {
        let (mask, secrets) = mask();
        assert_eq!(
            mask.value(VALUE, &secrets).unwrap(),
            br#"{"card":"***","note":"paid with ***","sum":12}"#
        );
        assert_eq!(mask.value(b"{ \"sum\": 1.0 }", &secrets).unwrap(), b"{ \"sum\": 1.0 }");
        assert_eq!(mask.value(br#"{"card":"41"#, &secrets), None);
    }
}
