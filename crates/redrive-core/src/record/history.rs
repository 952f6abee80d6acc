//! A record's failure history, summarized to fit in a header.

use std::fmt::{self, Write as _};
use std::str::FromStr;

use crate::record::class::{Class, Reason, Verdict};
use crate::time::Timestamp;

/// The maximum length of the text form, in bytes. With the other limits, it keeps a record's
/// control headers within 4 KiB.
pub const LONGEST: usize = 1024;

/// The maximum size of an entry without its lane: class, reason, three numbers, separators and the
/// trailing overflow count.
const ENTRY_OVERHEAD: usize = 170;

/// The failures with the same lane, class and reason. Entries are ordered by first occurrence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The lane name.
    pub lane: String,
    /// Class and reason.
    pub verdict: Verdict,
    /// The number of failures.
    pub count: u64,
    /// The time of the first failure.
    pub first: Timestamp,
    /// The time of the last failure.
    pub last: Timestamp,
}

/// A record's failures, grouped by lane, class and reason.
///
/// Text form: `source transient http-500 3 1700000000000 1700000009000; retry.5s …`. Failures that
/// no longer fit are only counted, as in `+7`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    entries: Vec<Entry>,
    /// The failures whose entries were left out.
    uncounted: u64,
}

impl History {
    /// Adds one failure, seen in `lane` at `at`. The text form stays within [`LONGEST`] bytes.
    pub fn add(&mut self, lane: &str, verdict: &Verdict, at: Timestamp) {
        let known = self
            .entries
            .iter_mut()
            .find(|entry| entry.lane == lane && has_same_label(&entry.verdict, verdict));
        if let Some(entry) = known {
            entry.count = entry.count.saturating_add(1);
            entry.last = at;
            return;
        }
        let verdict = verdict.clone();
        self.entries.reserve_exact(1);
        self.entries.push(Entry {
            lane: lane.to_owned(),
            verdict,
            count: 1,
            first: at,
            last: at,
        });
        // Reserve room for every count to reach its maximum width, so that the text cannot exceed
        // the limit later.
        let digits = self.entries.len().saturating_add(1).saturating_mul(20);
        let at_most: usize = self
            .entries
            .iter()
            .map(|entry| entry.lane.len() + ENTRY_OVERHEAD)
            .sum();
        if at_most + digits > LONGEST && self.to_string().len().saturating_add(digits) > LONGEST {
            self.entries.pop();
            self.uncounted = self.uncounted.saturating_add(1);
        }
    }

    /// Returns the entries, without the failures that did not fit.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Whether there was no failure.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.uncounted == 0
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for Entry {
            lane,
            verdict: Verdict { class, reason },
            count,
            first,
            last,
        } in &self.entries
        {
            write!(
                f,
                "{separator}{lane} {class} {reason} {count} {first} {last}"
            )?;
            separator = "; ";
        }
        if self.uncounted > 0 {
            write!(f, "{separator}+{}", self.uncounted)?;
        }
        Ok(())
    }
}

/// Compares failures by their text form. A custom reason may have the name of a built-in one, and
/// parsing cannot tell them apart.
fn has_same_label(one: &Verdict, other: &Verdict) -> bool {
    one == other || (one.class == other.class && one.reason.to_string() == other.reason.to_string())
}

/// The error for a malformed history.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{part}` is not an entry of a failure history")]
pub struct BadHistory {
    /// The part that could not be read.
    pub part: String,
}

impl FromStr for History {
    type Err = BadHistory;

    fn from_str(text: &str) -> Result<Self, BadHistory> {
        let mut history = Self::default();
        for part in text.split("; ").filter(|part| !part.is_empty()) {
            let read = if let Some(count) = part.strip_prefix('+') {
                count.parse().ok().map(|count| history.uncounted = count)
            } else {
                parse_entry(part).map(|entry| history.entries.push(entry))
            };
            if read.is_none() {
                let mut shown = String::new();
                let _ = write!(shown, "{part:.80}");
                return Err(BadHistory { part: shown });
            }
        }
        Ok(history)
    }
}

fn parse_entry(part: &str) -> Option<Entry> {
    let mut words = part.split(' ');
    let lane = words.next()?.to_owned();
    let class: Class = words.next()?.parse().ok()?;
    let reason: Reason = words.next()?.parse().ok()?;
    let count = words.next()?.parse().ok()?;
    let first = Timestamp::from_millis(words.next()?.parse().ok()?);
    let last = Timestamp::from_millis(words.next()?.parse().ok()?);
    words.next().is_none().then_some(Entry {
        lane,
        verdict: Verdict { class, reason },
        count,
        first,
        last,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_custom_reason_with_a_built_in_name_stays_one_entry_across_round_trips() {
        let verdict = Verdict {
            class: Class::Unknown,
            reason: Reason::Named("timeout".parse().unwrap()),
        };
        let mut history = History::default();
        for pass in 1..=3 {
            history.add("retry.5s", &verdict, Timestamp::from_millis(pass));
            history = history.to_string().parse().unwrap();
        }
        assert_eq!(history.to_string(), "retry.5s unknown timeout 3 1 3");
    }
}
