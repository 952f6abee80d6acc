//! A sequential model of a run's result. It knows the order settings, and nothing of scheduling.
//!
//! It reads each key's source records from first to last, and says which fates they may have and in
//! which order they reach the handler. Those two determine the handler's final data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::policy::{
    Equal, First, Latest, OrderMode, OrderPolicy, Policy, TombstoneVersion,
};
use redrive_core::record::Record;
use redrive_core::time::Timestamp;
use redrive_sim::plan::START_TIME;

use super::exemption::Exemption;
use super::lineage::{self, RecordOrigin};
use super::versions::{order_key, version_of};

/// The reasons of dead letters that follow from the order settings.
const ORDER_REASONS: [&str; 4] = [
    "no-version",
    "version-before-first",
    "version-conflict",
    "version-gap",
];

/// A failed check of the result, with the name of that check.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub(crate) check: &'static str,
    pub(crate) detail: String,
}

pub(crate) fn found<T>(check: &'static str, detail: String) -> Result<T, Finding> {
    Err(Finding { check, detail })
}

/// Everything that happened to the source records, as seen from outside the workers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Journal {
    /// The source records that were finished before this phase.
    pub(crate) inherited: BTreeMap<RecordOrigin, Record>,
    pub(crate) records: BTreeMap<RecordOrigin, Record>,
    pub(crate) calls: Vec<Call>,
    /// In the order of their commits.
    pub(crate) endings: Vec<Ending>,
    /// The records for which a call or a verification has failed.
    pub(crate) failed: BTreeSet<RecordOrigin>,
    /// The records that went to the first tier because there was no room to hold them, and when
    /// each first did.
    pub(crate) put_aside: BTreeMap<RecordOrigin, Duration>,
    /// The records that were held behind their keys, and when each first was.
    pub(crate) held: BTreeMap<RecordOrigin, Duration>,
    /// When a worker held a record beyond its limit. The limit is checked between fetches.
    pub(crate) held_beyond_limit: Vec<Duration>,
    /// The records whose output the broker has rejected, even if no dead letter followed.
    pub(crate) rejected: BTreeSet<RecordOrigin>,
    /// The records that operators resent, in that order.
    pub(crate) resent: Vec<RecordOrigin>,
    /// The idempotency keys of the calls for each source record.
    pub(crate) keys: BTreeMap<RecordOrigin, BTreeSet<Bytes>>,
    /// The versions that were applied before the run, by partition and key.
    pub(crate) applied: BTreeMap<(i32, Vec<u8>), i64>,
    /// When a task last got an owner.
    pub(crate) last_opened: Duration,
    /// Whether failures have opened a circuit breaker.
    pub(crate) has_opened_breaker: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) root: RecordOrigin,
    pub(crate) attempt: u32,
    pub(crate) at: Duration,
    pub(crate) has_failed: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Ending {
    pub(crate) root: RecordOrigin,
    pub(crate) pass: Pass,
    pub(crate) fate: Fate,
    /// The index of the call whose result was committed.
    pub(crate) call: Option<usize>,
}

/// Why a record goes through the pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pass {
    First,
    Replayed,
    /// With its index among the resent records.
    Resent(usize),
    Rewound,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Handled,
    /// It was stale or a duplicate.
    Dropped,
    Dead(String),
    Filtered,
    Lost,
    /// Compaction removed it after its offset was committed.
    Compacted,
}

/// The source records of one key, in order.
pub(crate) type Line<'a> = Vec<(RecordOrigin, &'a Record)>;

impl Journal {
    pub(crate) fn lines(&self, order: &OrderPolicy) -> impl Iterator<Item = Line<'_>> {
        let mut lines: BTreeMap<_, Line<'_>> = BTreeMap::new();
        for (root, record) in &self.records {
            if let Some(key) = order_key(order, record) {
                let line = lines.entry((root.place.partition, key)).or_default();
                line.push((*root, record));
            }
        }
        lines.into_values()
    }

    /// Names the records of a run with `sources` as another run does, whose copier has placed them
    /// at other positions. Leaves out those without a key, and the keys that have other records there.
    pub(crate) fn at_positions_of(&self, other: &Self, order: &OrderPolicy) -> Self {
        let key = |line: &Line<'_>| order_key(order, line[0].1);
        let lines: BTreeMap<_, _> = other.lines(order).map(|line| (key(&line), line)).collect();
        let mut positions = BTreeMap::new();
        for line in self.lines(order) {
            if let Some(same) = lines
                .get(&key(&line))
                .filter(|same| same.len() == line.len())
            {
                positions.extend(line.iter().zip(same).map(|(own, same)| (own.0, same.0)));
            }
        }
        fn moved<T: Clone>(
            values: &BTreeMap<RecordOrigin, T>,
            positions: &BTreeMap<RecordOrigin, RecordOrigin>,
        ) -> BTreeMap<RecordOrigin, T> {
            values
                .iter()
                .filter_map(|(root, value)| Some((*positions.get(root)?, value.clone())))
                .collect()
        }
        let call = |call: &Call| {
            Some(Call {
                root: *positions.get(&call.root)?,
                ..*call
            })
        };
        let ending = |ending: &Ending| {
            Some(Ending {
                root: *positions.get(&ending.root)?,
                call: None,
                ..ending.clone()
            })
        };
        Self {
            records: moved(&self.records, &positions),
            calls: self.calls.iter().filter_map(call).collect(),
            endings: self.endings.iter().filter_map(ending).collect(),
            put_aside: moved(&self.put_aside, &positions),
            held: moved(&self.held, &positions),
            held_beyond_limit: self.held_beyond_limit.clone(),
            last_opened: self.last_opened,
            ..Self::default()
        }
    }

    pub(crate) fn endings_of(&self, line: &Line<'_>) -> Vec<&Ending> {
        let is_in = |ending: &&Ending| {
            line.binary_search_by_key(&ending.root, |(root, _)| *root)
                .is_ok()
        };
        self.endings.iter().filter(is_in).collect()
    }

    pub(crate) fn check(&self, policy: &Policy) -> Result<(), Finding> {
        // A scheduled record joins its key when it is due.
        let is_scheduled = |root: &RecordOrigin| {
            !policy.order.is_strict()
                && policy.due.as_ref().is_some_and(|header| {
                    lineage::text(&self.records[root].headers, header.as_str()).is_some()
                })
        };
        for line in self.lines(&policy.order) {
            let endings = self.endings_of(&line);
            self.check_no_record_is_given_up(&line, &endings)?;
            // A rejected output takes back what was decided after it.
            let is_taken_back = endings.iter().any(|ending| {
                matches!(&ending.fate, Fate::Dead(reason) if reason == "too-large" || reason == "refused")
            });
            let is_plain = |ending: &&Ending| {
                !self.failed.contains(&ending.root) && !is_scheduled(&ending.root)
            };
            if policy.order.gap_timeout().is_none()
                && let Err(finding) = check_order(endings.iter().copied().filter(is_plain))
                && !Exemption::RejectedOutput.covers(is_taken_back && policy.order.is_guarded())
            {
                return Err(finding);
            }
            let is_sequential = |ending: &&Ending| {
                is_plain(ending)
                    && ending.pass == Pass::First
                    && match &ending.fate {
                        Fate::Handled | Fate::Dropped | Fate::Filtered => true,
                        Fate::Dead(reason) => ORDER_REASONS.contains(&reason.as_str()),
                        Fate::Lost | Fate::Compacted => false,
                    }
            };
            let (root, record) = line[0];
            let key = order_key(&policy.order, record).unwrap_or_default();
            let applied = self.applied.get(&(root.place.partition, key)).copied();
            let disturbed: BTreeSet<_> = endings
                .iter()
                .filter(|ending| !is_sequential(ending))
                .map(|ending| ending.root)
                .collect();
            let mut predicted = line.clone();
            match (&policy.order.mode, disturbed.first()) {
                (_, None) => {}
                (OrderMode::Latest(rules), Some(_)) => {
                    check_fates_around_failures(rules, &line, &endings, &disturbed, applied)?;
                    continue;
                }
                (OrderMode::Contiguous(_), Some(first)) => {
                    Exemption::FateBehindGap.count();
                    predicted.retain(|(root, _)| root < first);
                }
                (OrderMode::None | OrderMode::Key | OrderMode::Strict, Some(_)) => {
                    predicted.retain(|(root, _)| !disturbed.contains(root))
                }
            }
            let superseded = self.superseded_by_attempt(policy, &line);
            check_fates(&policy.order, &predicted, &endings, &superseded, applied)?;
        }
        Ok(())
    }

    /// The records that `latest` may drop although no higher version precedes them.
    ///
    /// Around a dead letter, later versions of its key are stored as attempted. The next owner may
    /// find only that, without the fates of the records before them. That concerns the records up
    /// to a conflict or an expiry, and those from a rejected output on.
    fn superseded_by_attempt(&self, policy: &Policy, line: &Line<'_>) -> BTreeSet<RecordOrigin> {
        let has_conflicts = matches!(&policy.order.mode, OrderMode::Latest(rules) if rules.equal == Equal::Conflict);
        let conflict = last_superseded_conflict(line).filter(|_| has_conflicts);
        let up_to = conflict.max(self.last_superseded_expiry(policy, line));
        let roots = line.iter().map(|(root, _)| *root);
        let from = roots.clone().find(|root| self.rejected.contains(root));
        roots
            .filter(|root| Some(*root) <= up_to || from.is_some_and(|from| from <= *root))
            .collect()
    }

    /// The last record that had expired when a later one with a higher version was called.
    fn last_superseded_expiry(&self, policy: &Policy, line: &Line<'_>) -> Option<RecordOrigin> {
        let limit = policy.failure.expires_after?;
        let start = Timestamp::from_millis(START_TIME);
        line.iter().rev().find_map(|(root, record)| {
            let version = version_of(record).filter(|_| record.timestamp.as_millis() >= 0)?;
            let supersedes = |call: &Call| {
                start.plus(call.at).since(record.timestamp) >= limit
                    && line.iter().any(|(later, other)| {
                        *later == call.root && later > root && version_of(other) > Some(version)
                    })
            };
            self.calls.iter().any(supersedes).then_some(*root)
        })
    }

    fn check_no_record_is_given_up(
        &self,
        line: &Line<'_>,
        endings: &[&Ending],
    ) -> Result<(), Finding> {
        for Ending { root, fate, .. } in endings {
            let is_unjust = match fate {
                Fate::Dead(reason) if reason == "deadline" || reason == "exhausted" => {
                    !self.failed.contains(root)
                }
                // Nothing replaces it, so the handler's row stays as it was.
                Fate::Compacted => line.last().is_some_and(|(last, record)| {
                    let replaces = |(at, other): (&RecordOrigin, &Record)| {
                        at.place == root.place && at > root && other.key == record.key
                    };
                    last == root && !self.inherited.iter().any(replaces)
                }),
                _ => false,
            };
            if is_unjust {
                return found("fate", format!("{root:?} did not fail, and is {fate:?}"));
            }
        }
        Ok(())
    }
}

/// Records that do not fail reach the handler in the order of the source, or of their resend.
fn check_order<'a>(endings: impl Iterator<Item = &'a Ending>) -> Result<(), Finding> {
    let mut first = BTreeMap::new();
    let mut resent = BTreeMap::new();
    for ending in endings.filter(|ending| ending.fate == Fate::Handled) {
        match (ending.pass, ending.call) {
            (Pass::First, Some(call)) => first.insert(call, (ending.root.offset, ending.root)),
            (Pass::Resent(index), Some(call)) => resent.insert(call, (index as i64, ending.root)),
            _ => None,
        };
    }
    for (check, calls) in [("order", first), ("resend order", resent)] {
        if !calls.values().is_sorted() {
            let roots: Vec<_> = calls.values().map(|(_, root)| root).collect();
            return found(
                check,
                format!("none fails, and they are handled as {roots:?}"),
            );
        }
    }
    Ok(())
}

/// The last record that repeats a version with another value, and is followed by a higher version.
fn last_superseded_conflict(line: &Line<'_>) -> Option<RecordOrigin> {
    let versions: Vec<_> = line.iter().map(|(_, record)| version_of(record)).collect();
    line.iter()
        .enumerate()
        .rev()
        .find_map(|(index, (root, record))| {
            let version = Some(versions[index]?);
            let mut earlier = line.iter().zip(&versions).take(index);
            let conflicts = earlier.any(|((_, other), other_version)| {
                *other_version == version && other.value != record.value
            });
            let is_superseded = versions.iter().skip(index).any(|later| *later > version);
            (conflicts && is_superseded).then_some(*root)
        })
}

/// Under `latest`, the first fates of a key whose `disturbed` records fail, are delayed or are repeated.
/// Only a version that is at least as high drops a record, and no record follows a higher one that
/// was handled at once.
fn check_fates_around_failures(
    rules: &Latest,
    line: &Line<'_>,
    endings: &[&Ending],
    disturbed: &BTreeSet<RecordOrigin>,
    mut applied: Option<i64>,
) -> Result<(), Finding> {
    let takes_next = |record: &Record| {
        record.value.is_none()
            && version_of(record).is_none()
            && rules.tombstone == TombstoneVersion::Next
    };
    for (index, (root, record)) in line.iter().enumerate() {
        let Some(Ending { fate, .. }) = endings.iter().find(|ending| ending.root == *root) else {
            return found("fate", format!("{root:?} has none"));
        };
        if Exemption::FateAfterTombstone.covers(takes_next(record)) {
            continue;
        }
        let version = version_of(record);
        let replaces = |(_, other): &(RecordOrigin, &Record)| {
            version_of(other) >= version || takes_next(other)
        };
        let is_permitted = match fate {
            Fate::Handled => version.is_some() && version >= applied,
            Fate::Dropped => {
                version <= applied
                    || line[..index].iter().any(replaces)
                    || if disturbed.contains(root) {
                        line[index + 1..].iter().any(replaces)
                    } else {
                        Exemption::DroppedForLaterAttempt
                            .covers(line[index + 1..].iter().any(replaces))
                    }
            }
            // The checker judges these, and the reason of each dead letter, at their commit.
            Fate::Dead(_) | Fate::Filtered | Fate::Lost | Fate::Compacted => true,
        };
        if !is_permitted {
            return found(
                "fate",
                format!("{root:?}, version {version:?} after {applied:?}, is {fate:?}"),
            );
        }
        if *fate == Fate::Handled && !disturbed.contains(root) {
            applied = version;
        }
    }
    Ok(())
}

/// The fates of records that do not fail, and whose guard knows of no failure.
fn check_fates(
    order: &OrderPolicy,
    line: &Line<'_>,
    endings: &[&Ending],
    superseded: &BTreeSet<RecordOrigin>,
    mut applied: Option<i64>,
) -> Result<(), Finding> {
    let dead = |reason: &str| Fate::Dead(reason.to_owned());
    let is_inherited = applied.is_some();
    let mut first_handled = None;
    for (root, record) in line {
        let Some(Ending { fate, .. }) = endings.iter().find(|ending| ending.root == *root) else {
            return found("fate", format!("{root:?} has none"));
        };
        let version = version_of(record);
        let permitted = match (&order.mode, version) {
            (OrderMode::None | OrderMode::Key | OrderMode::Strict, _) => {
                vec![Fate::Handled, Fate::Filtered]
            }
            (OrderMode::Latest(rules), None)
                if record.value.is_none() && rules.tombstone == TombstoneVersion::Next =>
            {
                Exemption::FateAfterTombstone.count();
                return Ok(());
            }
            (_, None) => vec![dead("no-version")],
            (OrderMode::Latest(_), _)
                if version > applied
                    && *fate == Fate::Dropped
                    && Exemption::DroppedForLaterAttempt.covers(superseded.contains(root)) =>
            {
                continue;
            }
            (OrderMode::Latest(_), _) if version > applied => vec![Fate::Handled],
            (OrderMode::Latest(_), _) if version < applied => vec![Fate::Dropped],
            (OrderMode::Latest(rules), _) => match rules.equal {
                Equal::Conflict => vec![Fate::Dropped, dead("version-conflict")],
                Equal::Apply => vec![Fate::Dropped, Fate::Handled],
                Equal::Drop => vec![Fate::Dropped],
            },
            (OrderMode::Contiguous(rules), Some(version)) => {
                let next = match (applied, rules.first) {
                    (Some(applied), _) => applied + 1,
                    (None, First::At(first)) => first.0,
                    (None, First::Any) => version,
                };
                match version.cmp(&next) {
                    std::cmp::Ordering::Less
                        if first_handled.is_some_and(|first| first <= version) =>
                    {
                        vec![Fate::Dropped, dead("version-conflict")]
                    }
                    // The checker knows where such a sequence starts.
                    std::cmp::Ordering::Less if is_inherited => {
                        vec![
                            Fate::Dropped,
                            dead("version-conflict"),
                            dead("version-before-first"),
                        ]
                    }
                    std::cmp::Ordering::Less => vec![dead("version-before-first")],
                    std::cmp::Ordering::Equal => vec![Fate::Handled],
                    std::cmp::Ordering::Greater => {
                        Exemption::FateBehindGap.count();
                        return Ok(());
                    }
                }
            }
        };
        if !permitted.contains(fate) {
            let detail = format!("{root:?}, version {version:?} after {applied:?}, is {fate:?}");
            return found("fate", detail);
        }
        if *fate == Fate::Handled {
            first_handled = first_handled.or(version);
            applied = version;
        }
    }
    Ok(())
}
