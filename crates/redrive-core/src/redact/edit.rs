//! Puts the masked data back into a value that an operator has copied and corrected.
//!
//! It compares three documents: the original, what was shown of it, and the edit. It works on their
//! text, because a parsed number can lose digits.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use serde_json::value::RawValue;

use super::{Redacted, Redactor};
use crate::record::mask::MASKED;
use crate::text::invisible::without_bom;

/// An edited value without the stars of a mask.
#[derive(Debug, PartialEq, Eq)]
pub struct RestoredValue {
    pub value: Vec<u8>,
    /// The JSON pointers of the fields that have their original content back.
    pub kept: Vec<Redacted>,
}

/// The error for an edit with stars whose original is not certain. Sending them would replace data.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnknownStars {
    /// The JSON pointer of the stars.
    #[error(
        "the value has `{MASKED}`{}, which matches no unchanged masked field of the dead letter\n\
         hint: write that field in full; `redrive dlq show CASE --unmask` prints the original",
        if .0.as_str().is_empty() { String::new() } else { format!(" at `{}`", .0) }
    )]
    At(Redacted),
    /// The parser's message, which has a position and quotes no data.
    #[error(
        "the value has `{MASKED}`, but is not valid JSON: {0}\n\
         hint: correct the syntax, so that the masked fields can keep their original values"
    )]
    InvalidJson(String),
}

/// A part of the original, and the same part as it was shown. Both are JSON.
#[derive(Clone, Copy)]
struct Before<'a> {
    original: &'a str,
    shown: &'a str,
}

struct Restorer<'a> {
    redactor: &'a Redactor,
    kept: Vec<Redacted>,
}

impl Redactor {
    /// Replaces the stars in `edited` with what they stand for in `original`, which is the value of
    /// this redactor's record, decoded if it has a schema. An edit without stars is unchanged.
    pub fn restore(
        &self,
        original: Option<&[u8]>,
        edited: &[u8],
    ) -> Result<RestoredValue, UnknownStars> {
        let has_stars = |bytes: &[u8]| super::lossy(bytes).contains(MASKED);
        let shown = match original {
            Some(original) => self.mask.value(original, &self.secrets),
            None => Some(Vec::new()),
        };
        let original = original.unwrap_or_default();
        let was_whole = !self.is_blind && shown.as_deref() == Some(original);
        if was_whole || !has_stars(edited) || shown.is_none() && has_stars(original) {
            return Ok(RestoredValue {
                value: edited.to_vec(),
                kept: Vec::new(),
            });
        }
        let mut restorer = Restorer {
            redactor: self,
            kept: Vec::new(),
        };
        let shown = shown.as_deref().and_then(json);
        let (Some(original), Some(shown)) = (json(original), shown) else {
            return Err(restorer.unknown(""));
        };
        let edited = serde_json::from_slice::<&RawValue>(without_bom(edited))
            .map_err(|error| UnknownStars::InvalidJson(error.to_string()))?
            .get();
        let value = restorer.restore(Some(Before { original, shown }), edited, "")?;
        Ok(RestoredValue {
            value: value.into_bytes(),
            kept: restorer.kept,
        })
    }
}

impl Restorer<'_> {
    /// `before` is `None` for a part that the edit has added.
    fn restore(
        &mut self,
        before: Option<Before<'_>>,
        edited: &str,
        path: &str,
    ) -> Result<String, UnknownStars> {
        if let Some(before) = before {
            if let (Some(shown), Some(edited)) = (members(before.shown), members(edited)) {
                return self.object(before, &shown, edited, path);
            }
            if let (Some(shown), Some(edited)) = (items(before.shown), items(edited)) {
                return self.list(before, &shown, &edited, path);
            }
            if let Some(restored) = self.scalar(before, edited, path)? {
                return Ok(restored);
            }
        }
        if edited.contains(MASKED) {
            return Err(self.unknown(path));
        }
        Ok(edited.to_owned())
    }

    /// `None` if the operator has replaced it.
    fn scalar(
        &mut self,
        Before { original, shown }: Before<'_>,
        edited: &str,
        path: &str,
    ) -> Result<Option<String>, UnknownStars> {
        let texts = if edited.contains(MASKED) {
            string(shown).zip(string(edited))
        } else {
            None
        };
        let Some((shown_text, edited_text)) = texts else {
            return Ok((shown == edited).then(|| original.to_owned()));
        };
        let original_text = string(original);
        if original_text.as_ref() == Some(&shown_text) {
            // Nothing was masked here, so stars are data if the original has some.
            return Ok(shown_text.contains(MASKED).then(|| edited.to_owned()));
        }
        if shown_text == edited_text {
            self.kept.push(self.redactor.scrubbed_text(path));
            return Ok(Some(original.to_owned()));
        }
        // A string can hold JSON, as the payload of an outbox event does.
        let original_text = original_text.unwrap_or_default();
        let inner = [&original_text, &shown_text, &edited_text].map(|text| json(text.as_bytes()));
        let [Some(original), Some(shown), Some(edited)] = inner else {
            return Ok(None);
        };
        let restored = self.restore(Some(Before { original, shown }), edited, path)?;
        Ok(Some(Value::from(restored).to_string()))
    }

    fn object(
        &mut self,
        before: Before<'_>,
        shown: &BTreeMap<String, &RawValue>,
        edited: BTreeMap<String, &RawValue>,
        path: &str,
    ) -> Result<String, UnknownStars> {
        // A member's name can be a secret, and several such names look the same.
        let mut originals = BTreeMap::<String, Vec<_>>::new();
        for (name, member) in members(before.original).unwrap_or_default() {
            let shown_name = if shown.contains_key(&name) {
                name.clone()
            } else {
                self.redactor.secrets.scrub(name.clone())
            };
            let alike = originals.entry(shown_name).or_default();
            alike.push((name, member.get()));
        }
        let mut restored = Vec::new();
        for (name, member) in edited {
            let path = format!("{path}/{}", name.replace('~', "~0").replace('/', "~1"));
            let (name, before) = match (originals.get(&name).map(Vec::as_slice), shown.get(&name)) {
                (Some([(original_name, original)]), Some(shown)) => {
                    if *original_name != name {
                        self.kept.push(self.redactor.scrubbed_text(&path));
                    }
                    let shown = shown.get();
                    (original_name.clone(), Some(Before { original, shown }))
                }
                _ if name.contains(MASKED) => return Err(self.unknown(&path)),
                _ => (name, None),
            };
            let member = self.restore(before, member.get(), &path)?;
            restored.push(format!("{}:{member}", Value::from(name)));
        }
        Ok(format!("{{{}}}", restored.join(",")))
    }

    fn list(
        &mut self,
        before: Before<'_>,
        shown: &[&RawValue],
        edited: &[&RawValue],
        path: &str,
    ) -> Result<String, UnknownStars> {
        let originals = items(before.original).unwrap_or_default();
        let parse = |item: &&RawValue| serde_json::from_str(item.get()).unwrap_or_default();
        let shown_values: Vec<Value> = shown.iter().map(parse).collect();
        let edited_values: Vec<Value> = edited.iter().map(parse).collect();
        let mut restored = Vec::new();
        let mut taken = BTreeSet::new();
        for (index, item) in edited.iter().enumerate() {
            let before = earlier_index(&shown_values, &edited_values, index)
                .filter(|earlier| taken.insert(*earlier))
                .and_then(|earlier| {
                    Some(Before {
                        original: originals.get(earlier)?.get(),
                        shown: shown.get(earlier)?.get(),
                    })
                });
            restored.push(self.restore(before, item.get(), &format!("{path}/{index}"))?);
        }
        Ok(format!("[{}]", restored.join(",")))
    }

    fn unknown(&self, path: &str) -> UnknownStars {
        UnknownStars::At(self.redactor.scrubbed_text(path))
    }
}

/// Which of the shown items the edited item at `index` is. `None` if that is not certain, because it
/// could get the masked fields of another.
fn earlier_index(shown: &[Value], edited: &[Value], index: usize) -> Option<usize> {
    let item = edited.get(index)?;
    if shown.len() != edited.len() {
        let mut equal = shown.iter().enumerate().filter(|(_, other)| *other == item);
        let (only, _) = equal.next()?;
        return equal.next().is_none().then_some(only);
    }
    // Items that have changed places cannot be told from items that have exchanged their values.
    let own = likeness(item, shown.get(index)?);
    let is_no_rival = |(at, (other, its_edit)): (usize, (&Value, &Value))| {
        let rival = likeness(item, other);
        at == index || rival < own || rival == own && likeness(its_edit, other) > rival
    };
    (own.0 || shown.iter().zip(edited).enumerate().all(is_no_rival)).then_some(index)
}

/// Whether two items are equal, and how many members they share apart from masked ones.
fn likeness(item: &Value, other: &Value) -> (bool, usize) {
    let members = item.as_object().into_iter().flatten();
    let known = members.filter(|(_, member)| member.as_str() != Some(MASKED));
    let equal = known.filter(|(name, member)| other.get(name.as_str()) == Some(*member));
    (other == item, equal.count())
}

/// The text of a JSON document, without the space around it.
fn json(bytes: &[u8]) -> Option<&str> {
    let raw: &RawValue = serde_json::from_slice(without_bom(bytes)).ok()?;
    Some(raw.get())
}

fn members(json: &str) -> Option<BTreeMap<String, &RawValue>> {
    serde_json::from_str(json).ok()
}

fn items(json: &str) -> Option<Vec<&RawValue>> {
    serde_json::from_str(json).ok()
}

fn string(json: &str) -> Option<String> {
    serde_json::from_str(json).ok()
}
