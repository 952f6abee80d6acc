//! Dead letters counted by what they have in common.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::fmt::Write as _;
use std::ops::ControlFlow;

use serde::Serialize;

use crate::core::case::{CaseId, State};
use crate::core::time::Timestamp;
use crate::dlq::filter::Filter;
use crate::dlq::select::Shelf;
use crate::dlq::{DlqError, Office};

/// Beyond so many groups of one kind the rest is counted as [`OTHERS`]: details may all differ.
const MOST_GROUPS: usize = 10_000;
const OTHERS: &str = "(others)";

/// So much of a detail makes its fingerprint, in bytes.
const LONGEST_FINGERPRINT: usize = 160;

/// What they are counted by.
pub(crate) const KINDS: [&str; 6] = ["state", "class", "reason", "detail", "origin", "schema-id"];

/// The groups of a selection.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Groups {
    pub(crate) total: u64,
    /// By each of [`KINDS`], the largest first.
    pub(crate) by: BTreeMap<&'static str, Vec<Group>>,
}

/// Dead letters that have something in common. Times are milliseconds since 1970.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Group {
    /// What that is; of a detail `reason: fingerprint`.
    pub(crate) name: String,
    pub(crate) count: u64,
    pub(crate) first: i64,
    pub(crate) last: i64,
    /// The case of one of them.
    pub(crate) example: String,
}

impl Office {
    /// Counts all that are meant.
    pub(crate) fn groups(&self, shelf: &Shelf, filter: &Filter) -> Result<Groups, DlqError> {
        let mask = &self.pipeline.policy.dead_letters.mask;
        let mut counted: [HashMap<String, Group>; KINDS.len()] = Default::default();
        let (mut total, mut text, now) = (0, String::new(), self.now());
        self.scan(shelf, filter, |letter| {
            let [by_state, by_class, by_reason, by_detail, by_origin, by_schema] = &mut counted;
            let seen = (&letter.id, letter.record.timestamp);
            count(by_state, letter.state_at(now).as_str(), seen);
            count(by_class, letter.class(), seen);
            count(by_reason, letter.reason(), seen);
            let detail = letter.detail(mask);
            count(
                by_detail,
                written(&mut text, format_args!("{}: {}", letter.reason(), fingerprint(&detail))),
                seen,
            );
            count(
                by_origin,
                written(&mut text, format_args!("{}/{}", letter.id.origin.topic, letter.id.origin.partition)),
                seen,
            );
            letter
                .schema_id()
                .into_iter()
                .for_each(|id| count(by_schema, written(&mut text, format_args!("{id}")), seen));
            total += 1;
            ControlFlow::Continue(())
        })?;
        if matches!(shelf, Shelf::Own) && filter.states.contains(&State::EvidenceLost) {
            let [by_state, ..] = &mut counted;
            for (_, id, case) in self.without_evidence(filter)? {
                count(by_state, State::EvidenceLost.as_str(), (&id, case.opened));
                total += 1;
            }
        }
        let sorted = |groups: HashMap<String, Group>| {
            let mut groups: Vec<Group> = groups.into_values().collect();
            groups.sort_by_cached_key(|group| (Reverse(group.count), group.name.clone()));
            groups
        };
        Ok(Groups { total, by: KINDS.into_iter().zip(counted.map(sorted)).collect() })
    }
}

fn written<'a>(text: &'a mut String, what: std::fmt::Arguments<'_>) -> &'a str {
    text.clear();
    // A string takes whatever is written.
    let _ = text.write_fmt(what);
    text
}

fn count(groups: &mut HashMap<String, Group>, name: &str, (id, at): (&CaseId, Timestamp)) {
    let name = if groups.len() < MOST_GROUPS || groups.contains_key(name) { name } else { OTHERS };
    let at = at.as_millis();
    if let Some(group) = groups.get_mut(name) {
        (group.count, group.first, group.last) = (group.count + 1, group.first.min(at), group.last.max(at));
    } else {
        let group = Group { name: name.to_owned(), count: 1, first: at, last: at, example: id.to_string() };
        groups.insert(name.to_owned(), group);
    }
}

/// A detail with `#` for every word that has a digit in it: numbers, ids, times. `UTF-8` is a word of redrive's own details.
fn fingerprint(detail: &str) -> String {
    let is_apart = |letter: char| !(letter.is_alphanumeric() || matches!(letter, '-' | '_'));
    let mut print = String::with_capacity(detail.len());
    for piece in detail.split_inclusive(is_apart) {
        let word = piece.trim_end_matches(is_apart);
        print.push_str(if word.bytes().any(|byte| byte.is_ascii_digit()) && word != "UTF-8" {
            "#"
        } else {
            word
        });
        print.push_str(piece.strip_prefix(word).unwrap_or_default());
    }
    print.truncate(print.floor_char_boundary(LONGEST_FINGERPRINT));
    print
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_that_differ_in_numbers_and_ids_have_one_fingerprint() {
        assert_eq!(
            fingerprint("order ord-17 of `9f3c-aa`: 12.50 € über limit"),
            "order # of `#`: #.# € über limit"
        );
        assert_eq!(fingerprint("byte 7 should be UTF-8"), "byte # should be UTF-8");
        assert_ne!(fingerprint("no such customer"), fingerprint("no such article"));
        assert!(fingerprint(&"ü".repeat(500)).len() <= LONGEST_FINGERPRINT);
    }
}
