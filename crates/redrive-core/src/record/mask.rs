//! `dead-letter.mask`: redacts sensitive fields from records and from error texts.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::record::filter::RecordPart;
use crate::record::pointer::Pointer;
use crate::record::{Header, HeaderName};
use crate::text::invisible::without_bom;

mod credentials;
mod encoded;
mod fields;
mod forms;
mod malformed;

/// The replacement for a masked field.
pub const MASKED: &str = "***";

/// A truncated text may end with the start of a secret. This many bytes reveal nothing and often
/// match by chance.
const HARMLESS: usize = 2;

/// A shorter name, such as `737`, can equal a masked field by chance.
const SHORTEST_OVERLAP: usize = 4;

/// A secret of this length is also found in another letter case. A shorter one, such as `Failed`,
/// is often an ordinary word.
const SHORTEST_IN_ANY_CASE: usize = 8;

/// Which fields are masked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mask {
    /// Pointers into a JSON value. The step `*` matches every member or item.
    pub pointers: Vec<Pointer>,
    /// Names of headers, and of fields at any depth of a value that is JSON. Letter case is
    /// ignored.
    pub headers: Vec<HeaderName>,
}

/// The contents of a record's masked fields, longest first.
#[derive(Clone, Debug, Default)]
pub struct Secrets {
    texts: Vec<String>,
    /// Set if the value may have masked fields: the raw value, and the value without those fields
    /// (`None` if it is not JSON).
    written: Option<(String, Option<String>)>,
    /// The value may have masked fields that cannot be located, as in malformed JSON.
    is_incomplete: bool,
}

/// The secrets of several records in one text, so that a word is found with one search.
#[derive(Debug)]
pub(crate) struct SecretParts(String);

/// The words of the values whose masked fields cannot be located. Any of them may be secret.
#[derive(Debug)]
pub(crate) struct UncheckedWords(BTreeSet<String>);

impl Mask {
    /// Whether a header is masked.
    pub fn hides(&self, name: &str) -> bool {
        self.headers
            .iter()
            .any(|masked| masked.as_str().eq_ignore_ascii_case(name))
    }

    /// Whether this part of every record is masked.
    pub fn hides_part(&self, part: &RecordPart) -> bool {
        let pointer = match part {
            RecordPart::Key => return false,
            RecordPart::Header(name) => return self.hides(name.as_str()),
            RecordPart::KeyField(pointer) | RecordPart::Field(pointer) => pointer,
        };
        let steps = pointer.steps().iter().rev();
        let mut json = steps.fold(Value::from(""), |inner, step| {
            match step.name.parse::<u8>() {
                Ok(index) => vec![inner; usize::from(index) + 1].into(),
                Err(_) => serde_json::json!({ &*step.name: inner }),
            }
        });
        let mut is_found = false;
        fields::visit(self, &mut json, &mut |_| is_found = true);
        is_found
    }

    /// Whether nothing is masked.
    pub fn is_empty(&self) -> bool {
        self.pointers.is_empty() && self.headers.is_empty()
    }

    /// Whether a value may have a masked field. A name is also searched in a value that is not
    /// JSON, such as XML or a form.
    fn applies_to(&self, value: &[u8], json: Option<&Value>) -> bool {
        if !self.pointers.is_empty() {
            return true;
        }
        if let Some(json) = json {
            let mut found = false;
            fields::visit(self, &mut json.clone(), &mut |_| found = true);
            return found;
        }
        self.is_named_in(value)
    }

    /// Whether the name of a masked field occurs anywhere in `text`.
    pub(crate) fn is_named_in(&self, text: &[u8]) -> bool {
        self.names().any(|name| fields::occurs_in(name, text))
    }

    /// The last name in each entry.
    fn names(&self) -> impl Iterator<Item = &str> {
        let of_pointers = self.pointers.iter().filter_map(|pointer| {
            let mut names = pointer.steps().iter().map(|step| &*step.name);
            names.rfind(|step| fields::is_name(step))
        });
        let of_headers = self
            .headers
            .iter()
            .filter_map(|name| fields::steps(name.as_str()).rfind(|step| fields::is_name(step)));
        of_pointers.chain(of_headers)
    }

    /// Collects the contents of a record's masked fields.
    pub fn secrets(&self, value: Option<&[u8]>, headers: &[Header]) -> Secrets {
        if self.is_empty() {
            return Secrets::default();
        }
        let hidden = headers
            .iter()
            .filter(|header| self.hides(header.name.as_str()));
        let mut texts: Vec<String> = hidden
            .filter_map(|header| Some(String::from_utf8_lossy(header.value.as_ref()?).into_owned()))
            .collect();
        let mut json = value.and_then(parsed);
        let value = value.filter(|value| self.applies_to(value, json.as_ref()));
        let is_incomplete = if let Some(json) = &mut json {
            let is_exact =
                fields::visit(self, json, &mut |field| leaves(&field.take(), &mut texts));
            texts.extend(forms::raw(value.unwrap_or_default(), &texts));
            !is_exact
        } else {
            value.is_some()
        };
        if is_incomplete {
            let text = String::from_utf8_lossy(value.unwrap_or_default());
            texts.extend(malformed::values_of(&Vec::from_iter(self.names()), &text));
        }
        texts.extend(
            texts
                .iter()
                .flat_map(|text| credentials::within(text))
                .collect::<Vec<_>>(),
        );
        let forms = texts.iter().flat_map(|text| forms::escaped(text));
        texts.extend(forms.collect::<Vec<_>>());
        Secrets {
            texts: longest_first(texts),
            written: value.map(|value| {
                (
                    String::from_utf8_lossy(value).into_owned(),
                    json.map(|json| json.to_string()),
                )
            }),
            is_incomplete,
        }
    }

    /// Returns `value` with its masked fields, and any other occurrence of their contents,
    /// redacted. A value with nothing to mask is unchanged.
    ///
    /// Returns `None` if the value needs masking but is not JSON, because the fields cannot be
    /// located.
    pub fn value(&self, value: &[u8], secrets: &Secrets) -> Option<Vec<u8>> {
        let json = (!self.is_empty()).then(|| parsed(value)).flatten();
        if !self.applies_to(value, json.as_ref()) && !secrets.are_in(value) {
            return Some(value.to_vec());
        }
        let mut json = json?;
        let whole = json.clone();
        fields::visit(self, &mut json, &mut |field| *field = MASKED.into());
        secrets.clear(&mut json);
        Some(if json == whole {
            value.to_vec()
        } else {
            json.to_string().into_bytes()
        })
    }
}

impl Secrets {
    /// A text that is secret as a whole.
    pub(crate) fn of_text(text: &[u8]) -> Self {
        let text = String::from_utf8_lossy(text).into_owned();
        let mut texts = forms::escaped(&text).to_vec();
        texts.push(text);
        Self {
            texts: longest_first(texts),
            ..Self::default()
        }
    }

    /// The secrets of several records.
    pub(crate) fn of_all(records: &[Self]) -> Self {
        let texts = records.iter().flat_map(|record| &record.texts);
        Self {
            texts: longest_first(texts.cloned().collect()),
            ..Self::default()
        }
    }

    /// Whether the record may have further masked contents, which are unknown.
    pub const fn is_incomplete(&self) -> bool {
        self.is_incomplete
    }

    /// Whether `name` is a secret, has one among its words, or is among the words of one.
    pub(crate) fn overlap(&self, name: &str) -> bool {
        self.texts
            .iter()
            .any(|secret| has_words(secret, name) || has_words(name, secret))
    }

    /// Whether a slug such as `unknown-ann-lee` has a secret, or a part of one. A slug has lost the
    /// letter case and the separators of what it quotes.
    pub(crate) fn are_in_slug(&self, slug: &str) -> bool {
        let letters = compact(slug);
        let words = || slug.split(is_separator);
        let is_quoted = |secret: String| {
            secret.len() >= SHORTEST_OVERLAP && letters.contains(&secret)
                || secret.len() > HARMLESS && words().any(|word| word == secret)
        };
        let parts = SecretParts::of(std::slice::from_ref(self));
        self.texts
            .iter()
            .map(|secret| compact(secret))
            .any(is_quoted)
            || words().any(|word| parts.has(word))
            || !encoded::quoting(slug, &self.texts.iter()).is_empty()
    }

    /// Adds the secrets of another part of the same record, such as its decoded key.
    #[must_use]
    pub fn merged(self, other: Self) -> Self {
        Self {
            texts: longest_first([self.texts, other.texts].concat()),
            written: self.written.or(other.written),
            is_incomplete: self.is_incomplete || other.is_incomplete,
        }
    }

    /// Adds those secrets of other records that `text` quotes, whole or up to its end. They must be
    /// redacted in one pass, because a partly redacted secret is no longer found.
    #[must_use]
    pub fn with_quoted(&self, others: &[Self], text: &str) -> Self {
        let others = others.iter().flat_map(|other| &other.texts);
        let encoded = encoded::quoting(text, &others);
        let quoted: BTreeSet<_> = others.filter(|secret| quotes(text, secret)).collect();
        let texts = self.texts.iter().chain(quoted).cloned().chain(encoded);
        Self {
            texts: longest_first(texts.collect()),
            written: self.written.clone(),
            is_incomplete: self.is_incomplete,
        }
    }

    /// Redacts the secrets in `text`.
    pub fn scrub(&self, text: String) -> String {
        self.without(text, |_, _| false)
    }

    /// Redacts the secrets in a handler's error text.
    ///
    /// Unlike [`Self::scrub`], this also finds a secret that is truncated, partly quoted, or in hex
    /// or base64. It also finds quotes from the raw value: with escapes, with more digits than a
    /// number holds, or from a value that is not JSON.
    pub fn scrub_cut(&self, text: String) -> String {
        if self.texts.is_empty() && self.written.is_none() {
            return text;
        }
        let mut texts = encoded::quoting(&text, &self.texts.iter());
        texts.extend_from_slice(&self.texts);
        let with_encoded = Self {
            texts: longest_first(texts),
            ..Self::default()
        };
        let text = with_encoded.without(text, |secret, end| {
            end.len() > HARMLESS && secret.starts_with(end)
        });
        let parts = SecretParts::of(std::slice::from_ref(self));
        without_words(&text, |word, is_whole| {
            parts.has(word) || self.is_quoted_from_value(word, is_whole)
        })
    }

    /// Returns whether `word` occurs in the value, and only in masked fields. Only the last word of
    /// a text can be truncated.
    fn is_quoted_from_value(&self, word: &str, is_whole: bool) -> bool {
        let Some((value, left)) = &self.written else {
            return false;
        };
        let is_whole = is_whole && left.is_some();
        let has = |text: &str| {
            text.contains(word) && (!is_whole || text.split(is_separator).any(|its| its == word))
        };
        word.len() > HARMLESS && has(value) && !left.as_deref().is_some_and(has)
    }

    /// Returns whether any secret occurs in `bytes`.
    pub fn are_in(&self, bytes: &[u8]) -> bool {
        // A secret is valid UTF-8, so it lies within one valid chunk.
        bytes.utf8_chunks().any(|chunk| {
            self.texts
                .iter()
                .any(|secret| contains(chunk.valid(), secret))
        })
    }

    /// Matches all secrets against the original text. Replacing one first could hide a longer
    /// secret that contains it.
    fn without(&self, text: String, is_cut: impl Fn(&str, &str) -> bool) -> String {
        if self.texts.is_empty() {
            return text;
        }
        let mut shown = String::new();
        let mut hidden_to = 0;
        for (at, letter) in text.char_indices() {
            let rest = text.get(at..).unwrap_or_default();
            match self
                .texts
                .iter()
                .find(|secret| starts_with(rest, secret) || is_cut(secret, rest))
            {
                Some(secret) => {
                    shown.push_str(if at < hidden_to { "" } else { MASKED });
                    hidden_to = hidden_to.max(at.saturating_add(secret.len()));
                }
                None if at >= hidden_to => shown.push(letter),
                None => {}
            }
        }
        shown
    }

    fn clear(&self, json: &mut Value) {
        match json {
            Value::String(text) => *text = self.scrub(std::mem::take(text)),
            Value::Number(number) if self.texts.contains(&number.to_string()) => {
                *json = MASKED.into()
            }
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

impl SecretParts {
    pub(crate) fn of(records: &[Secrets]) -> Self {
        let secrets = records.iter().flat_map(|record| &record.texts);
        let compacted: Vec<String> = secrets.map(|secret| compact(secret)).collect();
        Self(compacted.join(" "))
    }

    /// Redacts the words of `text` that are part of a secret.
    pub(crate) fn scrub(&self, text: &str) -> String {
        without_words(text, |word, _| self.has(word))
    }

    /// Returns whether `word` is part of a secret and too long to match by chance.
    fn has(&self, word: &str) -> bool {
        let shortest = if word.contains(|letter: char| letter.is_ascii_digit()) {
            4
        } else {
            8
        };
        word.len() >= shortest && self.0.contains(&word.to_lowercase())
    }
}

impl UncheckedWords {
    pub(crate) fn of(records: &[Secrets]) -> Self {
        let incomplete = records.iter().filter(|record| record.is_incomplete);
        let words = incomplete
            .filter_map(|record| record.written.as_ref())
            .flat_map(|(value, _)| value.split(is_separator))
            .filter(|word| word.len() > HARMLESS);
        Self(words.map(str::to_lowercase).collect())
    }

    pub(crate) fn scrub(&self, text: &str) -> String {
        without_words(text, |word, _| self.0.contains(&word.to_lowercase()))
    }
}

fn contains(text: &str, secret: &str) -> bool {
    if secret.len() < SHORTEST_IN_ANY_CASE {
        text.contains(secret)
    } else {
        text.to_ascii_lowercase()
            .contains(&secret.to_ascii_lowercase())
    }
}

fn starts_with(text: &str, secret: &str) -> bool {
    if secret.len() < SHORTEST_IN_ANY_CASE {
        text.starts_with(secret)
    } else {
        text.get(..secret.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(secret))
    }
}

fn quotes(text: &str, secret: &str) -> bool {
    let prefixes = (HARMLESS + 1..secret.len()).filter_map(|end| secret.get(..end));
    contains(text, secret)
        || prefixes
            .take_while(|prefix| prefix.len() <= text.len())
            .any(|prefix| text.ends_with(prefix))
}

/// Whether `text` has `words` between separators, and they are too long to match by chance.
fn has_words(text: &str, words: &str) -> bool {
    let is_apart = |(at, _): (usize, &str)| {
        let before = text.get(..at).and_then(|start| start.chars().next_back());
        let rest = text.get(at.saturating_add(words.len())..);
        let after = rest.and_then(|rest| rest.chars().next());
        before.into_iter().chain(after).all(is_separator)
    };
    words.len() >= SHORTEST_OVERLAP && text.match_indices(words).any(is_apart)
}

fn longest_first(mut texts: Vec<String>) -> Vec<String> {
    texts.retain(|text| !text.is_empty());
    texts.sort_by(|one, other| other.len().cmp(&one.len()).then(one.cmp(other)));
    texts.dedup();
    texts
}

fn is_separator(letter: char) -> bool {
    !letter.is_alphanumeric()
}

/// In lower case and without separators, so that `4111 1111` and `4111-1111` are equal.
fn compact(text: &str) -> String {
    text.replace(is_separator, "").to_lowercase()
}

/// `is_secret` gets each word, and whether a separator follows it.
fn without_words(text: &str, is_secret: impl Fn(&str, bool) -> bool) -> String {
    let mut shown = String::with_capacity(text.len());
    for piece in text.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        shown.push_str(if is_secret(word, word != piece) {
            MASKED
        } else {
            word
        });
        shown.push_str(piece.strip_prefix(word).unwrap_or_default());
    }
    shown
}

/// The parser rejects nesting deeper than 128 levels. A byte order mark is ignored, as it is when a
/// value is sent in a batch.
fn parsed(value: &[u8]) -> Option<Value> {
    let json = serde_json::from_slice(without_bom(value)).ok();
    json.filter(|json| !malformed::repeats_a_name(value, json))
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
        let mask = Mask {
            pointers: vec!["/card".parse().unwrap()],
            headers: vec![HeaderName::new("Token")],
        };
        let secrets = mask.secrets(
            Some(VALUE),
            &[Header {
                name: HeaderName::new("token"),
                value: Some("s3cret".into()),
            }],
        );
        (mask, secrets)
    }

    #[test]
    fn a_secret_of_another_record_is_redacted_if_it_is_truncated_or_escaped() {
        let (mask, own) = mask();
        let value = r#"{"card": ["1234-0567-0891", "Zoë \"Z\" O'Neil 🙂"]}"#;
        let others = [mask.secrets(Some(value.as_bytes()), &[])];
        let scrubbed = [
            "exists: 1234-0567-08",
            r#"exists: Zo\u00eb \"Z\" O'Neil \ud83d\ude42"#,
            r#"exists: Zoë "Z" O\'Neil 🙂"#,
        ]
        .map(|text| own.with_quoted(&others, text).scrub_cut(text.to_owned()));
        assert_eq!(scrubbed, ["exists: ***"; 3]);
    }

    #[test]
    fn a_secret_of_another_record_is_redacted_in_its_raw_form_and_on_one_line() {
        let (mask, own) = mask();
        let value = r#"{"at": "1\/2", "card": ["17\/03\/1984", "\u002B4915112",
            89490200001234567891, "12 Elm Street\nSpringfield", "\n"]}"#;
        let others = [mask.secrets(Some(value.as_bytes()), &[])];
        let scrubbed = [
            r"17\/03\/1984 at 1\/2",
            r"\u002B4915112 at 1\/2",
            r"89490200001234567891 at 1\/2",
            r"12 Elm Street Springfield at 1\/2",
        ]
        .map(|text| own.with_quoted(&others, text).scrub_cut(text.to_owned()));
        assert_eq!(scrubbed, [r"*** at 1\/2"; 4]);
    }

    #[test]
    fn a_secret_of_another_record_is_redacted_after_a_byte_order_mark_and_inside_a_string() {
        let (mask, own) = mask();
        let with_mark = "\u{feff}{\"card\": \"ann@shop.example\"}";
        let outbox = r#""{\"card\": [89490200001234567892, \"18\\/04\"]}""#;
        let others = [with_mark, outbox].map(|value| mask.secrets(Some(value.as_bytes()), &[]));
        let scrubbed = ["ann@shop.example", "89490200001234567892", r"18\/04"]
            .map(|text| own.with_quoted(&others, text).scrub_cut(text.to_owned()));
        assert_eq!(scrubbed, [MASKED; 3]);
    }

    #[test]
    fn plain_escaped_and_truncated_secrets_are_redacted() {
        let scrubbed = |text: &str| mask().1.scrub_cut(text.to_owned());
        assert_eq!(
            scrubbed(r#"4111 "1111 or "4111 \"1111", 737, s3cret, 12"#),
            r#"*** or "***", ***, ***, 12"#
        );
        assert_eq!(scrubbed("declined: 4111 "), "declined: ***");
        assert_eq!(scrubbed("no /cards/4111%20%221111."), "no /cards/***.");
    }

    fn shown(entry: &str, value: &str) -> Option<String> {
        let mask = match entry.parse() {
            Ok(pointer) => Mask {
                pointers: vec![pointer],
                headers: Vec::new(),
            },
            Err(_) => Mask {
                pointers: Vec::new(),
                headers: vec![HeaderName::new(entry)],
            },
        };
        let shown = mask.value(value.as_bytes(), &mask.secrets(Some(value.as_bytes()), &[]))?;
        Some(String::from_utf8(shown).unwrap())
    }

    #[test]
    fn names_and_wildcards_mask_every_match() {
        let value = r#"{"items":[{"Card":"one"},{"card":"two","sku":"tea"}]}"#;
        for entry in [
            "card",
            "c_ard",
            "items.card",
            "items.*.card",
            "/items/*/card",
            "/items/card",
            "/*/*/card",
        ] {
            let expected = r#"{"items":[{"Card":"***"},{"card":"***","sku":"tea"}]}"#;
            assert_eq!(shown(entry, value).as_deref(), Some(expected), "{entry}");
        }
        assert_eq!(
            shown("/items/1/card", value).unwrap(),
            value.replace("two", MASKED)
        );
        assert_eq!(shown("/card", value).unwrap(), value);
    }

    #[test]
    fn json_inside_a_string_is_masked_too() {
        let outbox = r#"{"again":"4111","payload":"{\"card\":\"4111\"}","plain":"[ 1 ]"}"#;
        for entry in ["card", "/payload/card"] {
            assert_eq!(
                shown(entry, outbox).unwrap(),
                outbox.replace("4111", MASKED),
                "{entry}"
            );
        }
    }

    #[test]
    fn invalid_json_in_a_string_is_masked_whole_if_it_has_the_name() {
        let cut = r#"{"p":"{\"card\":\"4111\",\"n\":","q":"[late] tea"}"#;
        let masked = r#"{"p":"***","q":"[late] tea"}"#;
        for entry in ["card", "p.card", "/p/card", "/*/card"] {
            assert_eq!(shown(entry, cut).unwrap(), masked, "{entry}");
        }
        assert_eq!(shown("email", cut).unwrap(), cut);
        let outbox = r#""{\"card\":\"4111\",\"n\":NaN}""#;
        assert_eq!(shown("/card", outbox).unwrap(), r#""***""#);
    }

    #[test]
    fn json_after_a_byte_order_mark_in_a_string_is_masked_too() {
        let outbox = r#"{"payload":"\ufeff{\"card\":\"4111\"}"}"#;
        let masked = r#"{"payload":"{\"card\":\"***\"}"}"#;
        assert_eq!(shown("card", outbox).unwrap(), masked);
    }

    #[test]
    fn json_in_many_levels_of_strings_is_masked_without_growing() {
        let wrap = |inner: String, _| {
            format!(
                r#"{{"a":"{}"}}"#,
                inner.replace('\\', r"\u005c").replace('"', r"\u0022")
            )
        };
        let value = (0..16).fold(r#"{"card":"4111"}"#.to_owned(), wrap);
        let shown = shown("card", &value).unwrap();
        assert!(
            shown.len() < value.len() && !shown.contains("4111"),
            "{} bytes",
            shown.len()
        );
    }

    #[test]
    fn a_name_hides_a_value_that_is_not_json_only_if_it_occurs_there() {
        for entry in ["card", "c_ard", "card.*", "payer/card[0]"] {
            assert_eq!(shown(entry, "<Card>4111</Card>"), None, "{entry}");
        }
        assert_eq!(shown("card", "<sku>tea</sku>").unwrap(), "<sku>tea</sku>");
    }

    #[test]
    fn parts_of_a_secret_are_redacted_and_ordinary_words_are_kept() {
        for (header, detail, expected) in [
            (
                "Bearer abc123xyz",
                "Bearer token abc123xyz expired",
                "Bearer token *** expired",
            ),
            (
                "Bearer eyJhbGciOi.eyJzdWIi",
                "token eyJhbGci... expired",
                "token ***... expired",
            ),
            (
                "Basic YWRhOmh1bnRlcg==",
                "wrong password hunter",
                "wrong password ***",
            ),
            (
                "theme=dark; session=letmein",
                "session letmein is over",
                "session *** is over",
            ),
            (
                "4111222233334444",
                "card 4111-2222-3333-4444: HTTP 402",
                "card ***-***-***-***: HTTP 402",
            ),
        ] {
            let headers = [Header {
                name: HeaderName::new("token"),
                value: Some(header.into()),
            }];
            assert_eq!(
                mask()
                    .0
                    .secrets(None, &headers)
                    .scrub_cut(detail.to_owned()),
                expected
            );
        }
    }

    #[test]
    fn a_secret_in_hex_or_base64_is_redacted_in_an_error_text() {
        let (mask, own) = mask();
        let others = [mask.secrets(Some(br#"{"card":"ann@shop.example"}"#), &[])];
        for (text, expected) in [
            (
                "key 0x616E6E4073686F702E6578616D706C65 exists",
                "key 0x*** exists",
            ),
            ("key YW5uQHNob3AuZXhhbXBsZQ== exists", "key ***== exists"),
            ("body eyJjYXJkIjoiYW5uQHNob3AuZXhhbXBsZSJ9.", "body ***."),
            ("body eyJjYXJkIjoiYW5uQHNob", "body ***"),
            (
                "trace 4bf92f3577b34da6 failed",
                "trace 4bf92f3577b34da6 failed",
            ),
        ] {
            assert_eq!(others[0].scrub_cut(text.to_owned()), expected);
            assert_eq!(
                own.with_quoted(&others, text).scrub_cut(text.to_owned()),
                expected
            );
        }
    }

    #[test]
    fn nested_and_overlapping_secrets_are_fully_redacted() {
        let secrets = Secrets {
            texts: ["4111737222", "2229", "737"].map(str::to_owned).to_vec(),
            ..Secrets::default()
        };
        assert_eq!(secrets.scrub_cut("card 41117372".to_owned()), "card ***");
        assert_eq!(secrets.scrub("é 41117372229 é".to_owned()), "é *** é");
    }

    #[test]
    fn a_value_is_masked_everywhere_and_withheld_if_it_is_not_json() {
        let (mask, secrets) = mask();
        assert_eq!(
            mask.value(VALUE, &secrets).unwrap(),
            br#"{"card":"***","note":"paid with ***","sum":12}"#
        );
        assert_eq!(
            mask.value(b"{ \"sum\": 1.0 }", &secrets).unwrap(),
            b"{ \"sum\": 1.0 }"
        );
        assert_eq!(mask.value(br#"{"card":"41"#, &secrets), None);
    }
}
