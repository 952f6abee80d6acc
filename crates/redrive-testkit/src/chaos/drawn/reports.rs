//! Compares the JSON of `redrive lag`, `redrive trace` and a dry run of a replay with the handler's journal.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::journal::Answers;

/// Where the reports disagree with the journal.
#[derive(Clone, Debug, Default)]
pub struct Mismatches {
    pub lag: Vec<String>,
    pub trace: Vec<String>,
}

impl Mismatches {
    pub const fn is_empty(&self) -> bool {
        self.lag.is_empty() && self.trace.is_empty()
    }

    pub(in crate::chaos) fn add(&mut self, other: Self) {
        self.lag.extend(other.lag);
        self.trace.extend(other.trace);
    }
}

/// The topic that has a record's committed outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    Output,
    DeadLetter,
    Stale,
}

/// What is known of a source record without asking redrive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Known {
    /// `topic/partition/offset`.
    pub(super) origin: String,
    /// With `sources`, `topic/key`.
    pub(super) key: String,
    pub(super) is_paused: bool,
    pub(super) answers: Answers,
    pub(super) committed: Option<Fate>,
}

impl Known {
    /// An outcome counts only if the journal has the answer for it. An answer alone is not enough,
    /// because a kill can come before its commit.
    pub(super) fn fate(&self) -> Option<Fate> {
        self.committed.filter(|fate| match fate {
            Fate::Output => self.answers.successes > 0,
            Fate::DeadLetter => self.answers.rejections > 0,
            Fate::Stale => true,
        })
    }
}

/// What the settings allow a report to say.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Allowed {
    pub(super) held: bool,
    /// Under `contiguous`, a version that finds no room to be held passes through the tiers.
    pub(super) in_tiers: bool,
    /// An output is no proof if another record can have its event id, and a guard may have dropped it.
    pub(super) unknown_success: bool,
}

/// Compares the report of one pipeline at rest, where every record without a fate waits for a
/// paused tenant.
pub(super) fn lag(report: &Value, records: &[Known], allowed: Allowed) -> Vec<String> {
    let open = || records.iter().filter(|record| record.fate().is_none());
    let count = open().count();
    let keys = open().map(|record| &record.key);
    let number = |value: &Value| usize::try_from(value.as_u64()?).ok();
    let list = |name: &str| report.get(name).and_then(Value::as_array);
    let sum = |name| -> Option<usize> {
        let each = list(name)?
            .iter()
            .map(|entry| number(entry.get("records")?));
        each.sum()
    };
    let total = |name: &str| number(report.get("total")?.get(name)?);
    // The journal does not tell held from deferred, except that a key's first record is not held.
    let most_held = count - keys.collect::<BTreeSet<_>>().len();
    let held = sum("held").unwrap_or_default();
    let held = held.min(if allowed.held { most_held } else { 0 });
    let most_in_tiers = if allowed.in_tiers {
        most_held - held
    } else {
        0
    };
    let in_tiers = (count - held).saturating_sub(total("deferred").unwrap_or_default());
    let in_tiers = in_tiers.min(most_in_tiers);
    let waiting = total("waiting").unwrap_or_default().min(in_tiers);
    [
        ("due", total("due"), count - held - waiting),
        ("deferred", total("deferred"), count - held - in_tiers),
        ("held", sum("held"), held),
        ("waiting", total("waiting"), waiting),
        ("lost", total("lost"), 0),
        ("losses", sum("losses"), 0),
    ]
    .into_iter()
    .filter(|(_, reported, implied)| *reported != Some(*implied))
    .map(|(name, reported, implied)| {
        format!("lag has {name} {reported:?}, and the journal implies {implied}")
    })
    .collect()
}

/// Compares the lines of one search with the records that it must find.
pub(super) fn trace(lines: &[Value], records: &[&Known], allowed: Allowed) -> Vec<String> {
    fn text<'a>(line: &'a Value, name: &str) -> Option<&'a str> {
        line.get(name)?.as_str()
    }
    let mut last_lines: BTreeMap<_, _> = lines
        .iter()
        .filter(|line| text(line, "verdict").is_some())
        .map(|line| (text(line, "origin").unwrap_or_default(), line))
        .collect();
    let mut found = Vec::new();
    for record in records {
        let line = last_lines.remove(record.origin.as_str());
        let agrees = match (record.fate(), line.and_then(|line| text(line, "verdict"))) {
            (Some(Fate::Output), Some("succeeded"))
            | (Some(Fate::DeadLetter), Some("dead"))
            | (Some(Fate::Stale), Some("dropped"))
            | (None, Some("not-yet-handled" | "waiting")) => true,
            (Some(Fate::Output), Some("unknown")) => allowed.unknown_success,
            (None, Some("held")) => allowed.held,
            _ => false,
        };
        if !agrees {
            let said = line.and_then(|line| text(line, "verdict_detail"));
            found.push(format!("trace says {said:?} of {record:?}"));
        }
    }
    let others = last_lines.into_keys();
    found.extend(others.map(|origin| format!("trace has the unexpected record `{origin}`")));
    found
}

/// Compares the dry run of a replay of all cases under the default order. `records` are in source
/// order. A dead letter is overtaken if a later record of its key has succeeded.
pub(super) fn replay(preview: &Value, records: &[Known]) -> Vec<String> {
    let mut succeeded = BTreeSet::new();
    let mut overtaken = 0;
    let mut clear = 0;
    for record in records.iter().rev() {
        match record.fate() {
            Some(Fate::Output) => {
                succeeded.insert(&record.key);
            }
            Some(Fate::DeadLetter) if succeeded.contains(&record.key) => overtaken += 1,
            Some(Fate::DeadLetter) => clear += 1,
            Some(Fate::Stale) | None => {}
        }
    }
    let count = |pointer| preview.pointer(pointer).and_then(Value::as_u64);
    [("/to_send", clear), ("/left_out/overtaken", overtaken)]
        .into_iter()
        .map(|(name, implied)| (name, count(name).unwrap_or_default(), implied))
        .filter(|(_, reported, implied)| reported != implied)
        .map(|(name, reported, implied)| {
            format!("a replay's dry run has {name} {reported}, and the journal implies {implied}")
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const HOLDS: Allowed = Allowed {
        held: true,
        in_tiers: false,
        unknown_success: false,
    };

    fn known(successes: usize, rejections: usize, committed: Option<Fate>) -> Known {
        Known {
            origin: "orders/0/7".to_owned(),
            key: "key".to_owned(),
            is_paused: true,
            answers: Answers {
                successes,
                rejections,
                failures: 0,
            },
            committed,
        }
    }

    #[test]
    fn every_wrong_count_of_lag_is_a_mismatch() {
        let done = known(1, 0, Some(Fate::Output));
        let records = [done, known(1, 0, None), known(0, 0, None)];
        let report = |deferred: u64, held: u64| {
            let total = json!({ "due": deferred, "deferred": deferred, "waiting": 0, "lost": 0 });
            json!({ "total": total, "held": [{ "records": held }], "losses": [] })
        };
        let count = |report: &Value, allowed| lag(report, &records, allowed).len();
        assert_eq!(count(&report(2, 0), Allowed::default()), 0);
        assert_eq!(count(&report(1, 1), HOLDS), 0);
        assert_eq!(count(&report(1, 1), Allowed::default()), 3);
        assert_eq!(count(&report(0, 2), HOLDS), 3);
        for name in ["due", "deferred", "waiting", "lost"] {
            let mut wrong = report(2, 0);
            wrong["total"][name] = json!(1);
            assert_eq!(count(&wrong, HOLDS), 1, "{name}");
        }
        let mut with_loss = report(2, 0);
        with_loss["losses"] = json!([{ "records": 1 }]);
        assert_eq!(count(&with_loss, HOLDS), 1);
        assert_eq!(count(&Value::Null, HOLDS), 6);
    }

    #[test]
    fn only_a_dead_letter_before_a_success_of_its_key_is_overtaken() {
        let dead = known(0, 1, Some(Fate::DeadLetter));
        let records = [
            dead.clone(),
            known(1, 0, Some(Fate::Output)),
            dead.clone(),
            dead,
        ];
        let count = |to_send: u64, overtaken: u64| {
            let preview = json!({ "to_send": to_send, "left_out": { "overtaken": overtaken } });
            replay(&preview, &records).len()
        };
        assert_eq!([count(2, 1), count(2, 0), count(3, 0)], [0, 1, 2]);
    }

    #[test]
    fn later_versions_may_be_in_a_tier_but_each_is_counted_once() {
        let records = [(); 3].map(|()| known(0, 0, None));
        let count = |due: u64, deferred: u64, waiting: u64| {
            let total = json!({ "due": due, "deferred": deferred, "waiting": waiting, "lost": 0 });
            let report = json!({ "total": total, "held": [], "losses": [] });
            let allowed = Allowed {
                in_tiers: true,
                ..HOLDS
            };
            lag(&report, &records, allowed).len()
        };
        assert_eq!(count(2, 1, 1), 0);
        assert_eq!(count(3, 1, 1), 1);
        assert_eq!(count(1, 1, 1), 1);
        assert_eq!(count(3, 0, 0), 1);
    }

    #[test]
    fn every_verdict_that_the_journal_does_not_support_is_a_mismatch() {
        let open = ["not-yet-handled", "waiting"].as_slice();
        let line = |verdict| [json!({ "origin": "orders/0/7", "verdict": verdict })];
        for (record, right) in [
            (known(1, 0, Some(Fate::Output)), ["succeeded"].as_slice()),
            (known(0, 1, Some(Fate::DeadLetter)), &["dead"]),
            (known(0, 0, Some(Fate::Stale)), &["dropped"]),
            (known(0, 0, None), open),
            (known(1, 0, None), open),
            (known(0, 0, Some(Fate::Output)), open),
        ] {
            let others = ["succeeded", "dead", "dropped", "held", "unknown"];
            for verdict in others.iter().chain(open) {
                let found = trace(&line(*verdict), &[&record], Allowed::default());
                let is_wrong = !right.contains(verdict);
                assert_eq!(found.len(), usize::from(is_wrong), "{verdict}: {record:?}");
            }
            assert_eq!(trace(&[], &[&record], HOLDS).len(), 1);
        }
        assert_eq!(trace(&line("succeeded"), &[], HOLDS).len(), 1);
    }
}
