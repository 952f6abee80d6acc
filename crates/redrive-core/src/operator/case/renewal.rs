//! Decides what must outlast the retention because its case is unfinished.
//!
//! Kafka deletes only the start of a partition. So the old dead letters and steps of unfinished cases are
//! *renewed*: copied to the end. Everything before them can then be deleted.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{Case, CaseId, CaseIndex, CasePlacement, Step, case_of};
use crate::config::policy::{OrderKey, Policy};
use crate::record::Record;
use crate::record::headers::renewed;
use crate::record::position::{Offset, Partition, TopicName};
use crate::time::Timestamp;

/// Selects the dead letters of one partition that need a copy.
#[derive(Debug)]
pub struct LetterRenewal {
    young_from: Offset,
    expired_before: Timestamp,
    due: BTreeMap<(CaseId, Timestamp), Offset>,
}

/// Selects the entries of one partition of the cases topic that need a copy.
#[derive(Debug)]
pub struct EntryRenewal {
    young_from: Offset,
    /// The last offset of each entry of each unfinished case. A placement has no claim version.
    entries: BTreeMap<CaseId, BTreeMap<Option<u32>, Offset>>,
}

/// The order keys of one task that `forget-after` must keep, because a replay needs their versions.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct OpenKeys {
    pub keys: BTreeSet<Bytes>,
    /// When the oldest unfinished case was opened whose order key is not known.
    pub unknown_since: Option<Timestamp>,
}

impl LetterRenewal {
    /// The dead letters before `young_from` are old. Those stored before `expired_before` are past the
    /// retention of both their topic and the cases topic.
    pub const fn new(young_from: Offset, expired_before: Timestamp) -> Self {
        Self {
            young_from,
            expired_before,
            due: BTreeMap::new(),
        }
    }

    /// Takes the next dead letter. One without a known case may be open, so it is kept. Unless it has
    /// expired: the brokers have then only deleted the steps of its case sooner.
    pub fn take(&mut self, id: CaseId, letter: &Record, case: Option<&Case>) {
        let identity = (id, renewed::written_at(letter));
        let may_be_open = case.map_or(letter.timestamp >= self.expired_before, |case| {
            !case.state.is_finished()
        });
        if letter.offset >= self.young_from {
            self.due.remove(&identity);
        } else if may_be_open {
            self.due.insert(identity, letter.offset);
        }
    }

    /// Whether the dead letters from `offset` on can change the result.
    pub fn needs(&self, offset: Offset) -> bool {
        offset < self.young_from || !self.due.is_empty()
    }

    pub fn into_offsets(self) -> BTreeSet<Offset> {
        self.due.into_values().collect()
    }

    /// The copy of a dead letter of this partition. It has the same case.
    pub fn copy(topic: &TopicName, on: Partition, letter: Record, now: Timestamp) -> Record {
        let id = case_of(topic, on, &letter);
        let mut copy = renewed::copy(letter, now);
        // The case of another producer's record is named after its offset.
        if id.origin.topic == *topic {
            renewed::set_case(&mut copy, &id);
        }
        copy
    }
}

impl EntryRenewal {
    /// The entries before `young_from` are old.
    pub const fn new(young_from: Offset) -> Self {
        Self {
            young_from,
            entries: BTreeMap::new(),
        }
    }

    /// Takes the next record of the partition.
    pub fn take(&mut self, entry: &Record, is_unfinished: impl FnOnce(&CaseId) -> bool) {
        if let Some((id, version)) = subject(entry)
            && is_unfinished(&id)
        {
            let offsets = self.entries.entry(id).or_default();
            offsets.insert(version, entry.offset);
        }
    }

    /// The offsets of all entries of the cases that have an old one. Copying them all keeps their order.
    pub fn into_offsets(self) -> BTreeSet<Offset> {
        let young_from = self.young_from;
        let cases = self.entries.into_values();
        cases
            .filter(|offsets| offsets.values().any(|offset| *offset < young_from))
            .flat_map(BTreeMap::into_values)
            .collect()
    }
}

impl OpenKeys {
    /// Starts with the cases whose dead letters are in other partitions.
    pub fn new(cases: &CaseIndex) -> Self {
        let arrived = cases
            .cases()
            .filter(|(id, case)| !case.state.is_finished() && cases.letter_of(id).is_some());
        Self {
            keys: BTreeSet::new(),
            unknown_since: arrived.map(|(_, case)| case.opened).min(),
        }
    }

    /// Takes a dead letter of the task's partition.
    pub fn take(&mut self, policy: &Policy, cases: &CaseIndex, id: &CaseId, letter: &Record) {
        let case = cases.case(id);
        if cases.moved_to(id).is_some()
            || case.as_ref().is_some_and(|case| case.state.is_finished())
        {
            return;
        }
        let has_order_key = policy.order.key == OrderKey::Record
            && policy.sources.is_none()
            && !case.is_some_and(|case| case.by_reference);
        if has_order_key {
            // The record refers to its whole fetch response.
            self.keys
                .extend(letter.key.as_deref().map(Bytes::copy_from_slice));
        } else {
            let written = renewed::written_at(letter);
            self.unknown_since = Some(self.unknown_since.map_or(written, |at| at.min(written)));
        }
    }
}

/// The case of a step or a placement, and the claim version of a step.
fn subject(entry: &Record) -> Option<(CaseId, Option<u32>)> {
    let key = entry.key.as_deref()?;
    match Step::read(key, entry.value.as_ref()) {
        Some(step) => Some((step.id, Some(step.case.version))),
        None => Some((CasePlacement::read(key, entry.value.as_deref())?.id, None)),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::config::policy::DeadLetterPolicy;
    use crate::operator::case::{CaseChangeInfo, State};

    const OPENED: Timestamp = Timestamp::from_millis(60_000);
    const LATER: Timestamp = Timestamp::from_millis(9_000_000_000);
    const TASK: Partition = Partition(0);

    fn id(offset: i64) -> CaseId {
        format!("orders/0/{offset}#1").parse().unwrap()
    }

    fn case(version: u32, state: State) -> Case {
        Case {
            version,
            state,
            ..Case::open(OPENED, OPENED)
        }
    }

    fn record(offset: i64, key: Bytes, value: Bytes) -> Record {
        Record {
            offset: Offset(offset),
            timestamp: OPENED,
            key: Some(key),
            value: Some(value),
            headers: Vec::new(),
            unnamed_headers: 0,
            decoded: None,
        }
    }

    fn letter(offset: i64) -> Record {
        record(offset, Bytes::from_static(b"k"), Bytes::from_static(b"v"))
    }

    fn step(offset: i64, of: i64, version: u32, state: State) -> Record {
        let step = Step::new(id(of), case(version, state), &CaseChangeInfo::default());
        record(offset, step.key(), step.to_bytes())
    }

    fn arrival(offset: i64, of: i64) -> Record {
        let placement = CasePlacement {
            id: id(of),
            letter: Partition(3),
            task: TASK,
            at: OPENED,
        };
        record(offset, placement.key(), placement.to_bytes())
    }

    fn index(entries: &[Record]) -> CaseIndex {
        let mut index = CaseIndex::default();
        for entry in entries {
            index.take_entry(TASK, entry.key.as_ref().unwrap(), entry.value.as_ref());
        }
        index
    }

    #[test]
    fn a_copy_of_a_copy_reads_as_the_first_dead_letter() {
        let copy = renewed::copy(renewed::copy(letter(0), LATER), LATER);
        assert_eq!((copy.timestamp, copy.headers.len()), (LATER, 1));
        assert_eq!(renewed::original(copy), letter(0));
    }

    #[test]
    fn an_old_dead_letter_is_copied_unless_its_case_is_finished_or_it_has_a_young_copy() {
        let mut renewal = LetterRenewal::new(Offset(10), OPENED);
        let states = [
            State::Open,
            State::Recovered,
            State::Replaying,
            State::WontFix,
            State::Claimed,
        ];
        for (offset, state) in (0..).zip(states) {
            renewal.take(id(offset), &letter(offset), Some(&case(2, state)));
        }
        renewal.take(id(5), &letter(5), None);
        renewal.take(id(10), &letter(10), None);
        renewal.take(id(4), &renewed::copy(letter(11), LATER), None);
        assert_eq!(
            renewal.into_offsets(),
            BTreeSet::from([0, 2, 5].map(Offset))
        );
    }

    #[test]
    fn an_expired_dead_letter_is_copied_only_if_its_case_is_known_to_be_unfinished() {
        let mut renewal = LetterRenewal::new(Offset(10), LATER);
        renewal.take(id(0), &letter(0), None);
        renewal.take(id(1), &letter(1), Some(&case(1, State::Open)));
        assert_eq!(renewal.into_offsets(), BTreeSet::from([Offset(1)]));
    }

    #[test]
    fn a_record_without_headers_is_copied_once() {
        let topic = TopicName::new("dlq");
        let copy = Record {
            offset: Offset(10),
            ..LetterRenewal::copy(&topic, TASK, letter(0), LATER)
        };
        let mut renewal = LetterRenewal::new(Offset(10), OPENED);
        for letter in [letter(0), copy] {
            renewal.take(case_of(&topic, TASK, &letter), &letter, None);
        }
        assert_eq!(renewal.into_offsets(), BTreeSet::new());
    }

    #[test]
    fn all_entries_of_an_unfinished_case_are_copied_once_one_is_old() {
        let mut renewal = EntryRenewal::new(Offset(10));
        for entry in [
            arrival(0, 1),
            step(1, 1, 1, State::Open),
            step(2, 2, 1, State::Open),
            step(3, 3, 1, State::Open),
            step(10, 1, 2, State::Claimed),
            step(11, 3, 1, State::Open),
        ] {
            renewal.take(&entry, |case| *case != id(2));
        }
        assert_eq!(
            renewal.into_offsets(),
            BTreeSet::from([0, 1, 10].map(Offset))
        );
    }

    #[test]
    fn renewed_entries_do_not_reopen_a_case_that_was_closed_meanwhile() {
        let closed = step(5, 1, 2, State::WontFix);
        let index = index(&[closed, arrival(6, 1), step(7, 1, 1, State::Open)]);
        assert_eq!(index.case(&id(1)).unwrap().state, State::WontFix);
    }

    #[test]
    fn an_unfinished_case_is_forgotten_only_with_a_written_retention() {
        let mut index = index(&[step(0, 1, 1, State::Open), step(1, 2, 2, State::WontFix)]);
        let mut policy = DeadLetterPolicy::default();
        assert!(LATER.since(OPENED) > policy.cases_retention() + Duration::from_secs(1));
        index.forget(&policy, LATER);
        assert_eq!(Vec::from_iter(index.cases().map(|(id, _)| id)), [id(1)]);
        assert_eq!(index.oldest_unfinished(), Some(OPENED));

        policy.open_cases_expire = true;
        index.forget(&policy, LATER);
        assert_eq!(index.oldest_unfinished(), None);
    }

    #[test]
    fn an_unfinished_case_whose_dead_letter_is_elsewhere_has_an_unknown_key() {
        let index = index(&[arrival(0, 1), step(1, 1, 1, State::Open)]);
        assert_eq!(OpenKeys::new(&index).unknown_since, Some(OPENED));
    }
}
