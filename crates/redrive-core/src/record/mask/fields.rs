//! Finds the masked fields of a JSON value.
//!
//! Matching is generous, because a mask that matches nothing leaks: letter case, `_` and `-` are
//! ignored, a name applies to every item of a list, and JSON inside a string is searched too.

use serde_json::Value;

use super::{Mask, malformed};

/// The step that matches every member or item.
const WILDCARD: &str = "*";

/// JSON that is nested in more strings is masked whole. Writing it back would double its escapes at
/// each level.
pub(super) const DEEPEST_STRING: usize = 3;

/// Calls `found` with every masked field, or else with the string that holds it. Returns whether
/// each field itself was found.
pub(super) fn visit(mask: &Mask, json: &mut Value, found: &mut dyn FnMut(&mut Value)) -> bool {
    let mut search = Search {
        found,
        strings: 0,
        is_exact: true,
    };
    for pointer in &mask.pointers {
        search.follow(
            json,
            &pointer
                .steps()
                .iter()
                .map(|step| &*step.name)
                .collect::<Vec<_>>(),
        );
    }
    for name in mask.headers.iter().map(|name| name.as_str()) {
        search.follow_everywhere(json, &[name]);
        let steps: Vec<_> = steps(name).collect();
        if !steps.is_empty() && steps != [name] {
            search.follow_everywhere(json, &steps);
        }
    }
    search.is_exact
}

/// The steps of a name such as `items[*].card`.
pub(super) fn steps(name: &str) -> impl DoubleEndedIterator<Item = &str> {
    name.split(['.', '/', '[', ']'])
        .filter(|step| !step.is_empty())
}

/// Whether a step names a member, and is neither an index nor the wildcard.
pub(super) fn is_name(step: &str) -> bool {
    step != WILDCARD && step.parse::<usize>().is_err()
}

/// Whether a name occurs anywhere in a text.
pub(super) fn occurs_in(name: &str, text: &[u8]) -> bool {
    let name: Vec<u8> = letters(name.as_bytes()).collect();
    let text: Vec<u8> = letters(text).collect();
    !name.is_empty() && text.windows(name.len()).any(|part| part == name)
}

/// Whether a string starts like a JSON object or list.
pub(super) fn may_hold_json(text: &str) -> bool {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    text.trim_start().starts_with(['{', '['])
}

pub(super) fn is_same_name(one: &str, other: &str) -> bool {
    letters(one.as_bytes()).eq(letters(other.as_bytes()))
}

/// Zero bytes are skipped, so that a name is also found in UTF-16.
fn letters(text: &[u8]) -> impl Iterator<Item = u8> {
    text.iter()
        .filter(|byte| !b"_-\0".contains(byte))
        .map(u8::to_ascii_lowercase)
}

/// A search for masked fields.
struct Search<'a> {
    found: &'a mut dyn FnMut(&mut Value),
    /// How many strings enclose the current value.
    strings: usize,
    is_exact: bool,
}

impl Search<'_> {
    fn follow_everywhere(&mut self, json: &mut Value, steps: &[&str]) {
        if json.is_object() {
            self.follow(json, steps);
        }
        match json {
            Value::Object(members) => members
                .values_mut()
                .for_each(|member| self.follow_everywhere(member, steps)),
            Value::Array(items) => items
                .iter_mut()
                .for_each(|item| self.follow_everywhere(item, steps)),
            Value::String(_) => self.within_string(json, steps, Self::follow_everywhere),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    fn follow(&mut self, json: &mut Value, steps: &[&str]) {
        let Some((step, rest)) = steps.split_first() else {
            return (self.found)(json);
        };
        match json {
            Value::Object(members) => {
                let matching = members
                    .iter_mut()
                    .filter(|(name, _)| *step == WILDCARD || is_same_name(name, step));
                matching.for_each(|(_, member)| self.follow(member, rest));
            }
            Value::Array(items) => {
                if let Ok(index) = step.parse::<usize>() {
                    items
                        .get_mut(index)
                        .into_iter()
                        .for_each(|item| self.follow(item, rest));
                } else {
                    let steps = if *step == WILDCARD { rest } else { steps };
                    items.iter_mut().for_each(|item| self.follow(item, steps));
                }
            }
            Value::String(_) => self.within_string(json, steps, Self::follow),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    /// Searches the JSON that a string holds, as the payload of an outbox event does.
    fn within_string(
        &mut self,
        string: &mut Value,
        steps: &[&str],
        search: impl FnOnce(&mut Self, &mut Value, &[&str]),
    ) {
        let Some(text) = string.as_str().filter(|text| may_hold_json(text)) else {
            return;
        };
        let Some(original) = super::parsed(text.as_bytes()) else {
            // The field cannot be located in JSON that is truncated or has a bare `NaN`.
            let name = steps.iter().rfind(|step| is_name(step));
            if name.is_none_or(|name| occurs_in(name, text.as_bytes())) {
                self.is_exact &= !malformed::has_members(text);
                (self.found)(string);
            }
            return;
        };
        if self.strings == DEEPEST_STRING {
            self.is_exact = false;
            return (self.found)(string);
        }
        let mut json = original.clone();
        self.strings += 1;
        search(self, &mut json, steps);
        self.strings -= 1;
        if json != original {
            *string = json.to_string().into();
        }
    }
}
