//! Recognises the URLs and paths that a response only repeats from its request.

use std::collections::HashSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use percent_encoding::percent_decode;
use serde_json::Value;

use crate::http::client::{HttpRequest, body_of};
use redrive_core::text::invisible::without_bom;

/// The texts in a request, without JSON escapes and percent-encoding.
pub(super) struct Sent {
    target: Uri,
    texts: HashSet<String>,
}

impl Sent {
    /// `key` is the record's, which the request has in base64.
    pub(super) fn new(request: &HttpRequest, key: Option<&[u8]>) -> Self {
        let body = body_of(request);
        let headers = request.headers().values().map(|value| value.as_bytes());
        let parts = headers.chain(key).chain([without_bom(&body)]);
        let mut unread: Vec<_> = parts
            .map(|part| String::from_utf8_lossy(part).into_owned())
            .collect();
        // Base64 can start with a slash, as that of every JPEG does.
        unread.push(STANDARD.encode(&body));
        unread.extend(request.uri().query().map(str::to_owned));
        let mut texts = HashSet::new();
        // A string can hold another JSON document.
        while let Some(text) = unread.pop() {
            match serde_json::from_str(&text) {
                Ok(json) => unread.extend(strings_in(json)),
                Err(_) => drop(texts.insert(decoded(&text))),
            }
        }
        let target = request.uri().clone();
        Self { target, texts }
    }

    /// Whether the request has this address as a whole. `/jobs/7` is not in `/jobs/70`.
    pub(super) fn contains(&self, address: &str) -> bool {
        let plain = decoded(address);
        // URL parsers add a slash to a bare host.
        let bare = plain.strip_suffix('/').filter(|bare| bare.contains("//"));
        let mut forms = [plain.as_str()].into_iter().chain(bare);
        self.is_target(address)
            || forms.clone().any(|form| self.texts.contains(form))
            || forms.any(|form| self.texts.iter().any(|text| has_word(text, form)))
    }

    /// Whether the request was sent to this URL or path.
    pub(super) fn is_target(&self, address: &str) -> bool {
        let with_query = self.target.path_and_query();
        self.target == address
            || self.target.path() == address
            || with_query.is_some_and(|path| path == address)
    }
}

/// The string values of a document, at any depth.
pub(super) fn strings_in(json: Value) -> impl Iterator<Item = String> {
    let mut unread = vec![json];
    std::iter::from_fn(move || {
        loop {
            match unread.pop()? {
                Value::String(text) => return Some(text),
                Value::Array(items) => unread.extend(items),
                Value::Object(fields) => unread.extend(fields.into_values()),
                Value::Null | Value::Bool(_) | Value::Number(_) => {}
            }
        }
    })
}

fn decoded(text: &str) -> String {
    percent_decode(text.as_bytes()).decode_utf8_lossy().into()
}

/// Whether `word` stands in prose, XML, CSV, a form or a binary format.
fn has_word(text: &str, word: &str) -> bool {
    let continues = |letter: char| letter.is_ascii_alphanumeric() || "/-_~".contains(letter);
    // In Avro and Protobuf, the length before a string and the byte after it can be any letter.
    let is_binary = || text.contains(|letter: char| letter.is_control() && !letter.is_whitespace());
    let is_delimited = |at: usize| {
        let before = text.get(..at).unwrap_or_default();
        let after = text.get(at + word.len()..).unwrap_or_default();
        !before.ends_with(continues) && !after.starts_with(continues)
    };
    !word.is_empty()
        && text
            .match_indices(word)
            .any(|(at, _)| is_delimited(at) || is_binary())
}
