//! The dead letters and cases on the mirror, and the results of replays. An output finishes no record.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::Xxh3Default;

use super::ids::{Id, StoredIds};
use super::mirror::Mirror;
use super::{FailoverCounts, copies};
use crate::record::{parsed, text};
use redrive_core::config::policy::Policy;
use redrive_core::operator::case::{Case, CaseFloor, CaseId, State, Step};
use redrive_core::record::Record;
use redrive_core::record::headers::name;
use redrive_core::record::position::{Offset, Partition};
use redrive_core::state::failover::Proof;
use redrive_core::time::Timestamp;
use redrive_kafka::client::error::OpsError;

#[derive(Default)]
pub(super) struct Results {
    /// The records with a dead letter, by their [content](copies::content) and old offset.
    failed: BTreeMap<u128, BTreeMap<Offset, Proof>>,
    /// The ids of the records with a result from a replay, combined with the id of the replay.
    replayed: BTreeSet<u128>,
    /// When the newest result of a replay was written, by event id.
    replayed_at: BTreeMap<Id, Timestamp>,
    pub(super) cases: BTreeMap<CaseId, Case>,
    /// The cases that a replay may have ended with a result that is after the cut.
    pub(super) recently_ended: BTreeSet<CaseId>,
    /// The dead letters of those whose result is missing.
    pub(super) lost_letters: BTreeMap<CaseId, (Partition, Record)>,
    pub(super) floor: Option<CaseFloor>,
}

impl Results {
    /// Reads the outputs from `since` on, and all dead letters and cases.
    pub(super) fn read(
        mirror: &Mirror<'_>,
        since: Option<Timestamp>,
        ids: &mut StoredIds,
        counts: &mut FailoverCounts,
    ) -> Result<Self, OpsError> {
        let pipeline = &mirror.client.pipeline;
        let policy = &mirror.client.pipeline.policy;
        let mut results = Self::default();
        for topic in mirror.outputs.keys() {
            mirror.each(topic, since, |_, record| {
                ids.add_output(&record);
                results.take_replay(&record);
            })?;
        }
        mirror.each(&pipeline.cases.name, None, |task, record| {
            let Some((id, case)) = results.take_case(&record) else {
                return;
            };
            let has_result = case.state == State::Failed && case.replay().is_some()
                || case.state == State::Recovered && !mirror.outputs.is_empty();
            if has_result
                && mirror
                    .cut(task)
                    .is_none_or(|cut| case.changed >= cut.written)
            {
                results.recently_ended.insert(id);
            } else {
                results.recently_ended.remove(&id);
            }
        })?;
        let mut letters = BTreeSet::<CaseId>::new();
        let mut ended = BTreeMap::new();
        mirror.each_letter(|task, record| {
            ids.add_copy(policy, &record);
            results.take_letter(policy, &record);
            let case = parsed::<CaseId>(&record, &name::CASE);
            let is_new = case.clone().is_some_and(|case| letters.insert(case));
            let is_reference = text(&record, &name::PAYLOAD_REF).is_some();
            counts.payload_references += usize::from(is_new && is_reference);
            // Without a cut, this would reopen every case that was ever closed without a result.
            let is_recent =
                |id: &CaseId| results.recently_ended.contains(id) && mirror.cut(task).is_some();
            ended.extend(case.filter(is_recent).map(|id| (id, (task, record))));
        })?;
        ended.retain(|_, (_, letter)| !results.has_replay_after(letter));
        results.lost_letters = ended;

        counts.dead_letters = letters.len();
        let without_case = letters.iter().filter(|id| !results.cases.contains_key(id));
        counts.dead_letters_without_case = without_case.count();
        for (id, case) in &results.cases {
            *counts.cases.entry(case.state.as_str()).or_default() += 1;
            let is_missing = !case.state.is_finished() && !letters.contains(id);
            counts.unresolved_cases_without_dead_letter += usize::from(is_missing);
        }
        Ok(results)
    }

    pub(super) fn has_letter(&self, content: u128) -> bool {
        self.failed.contains_key(&content)
    }

    /// What the dead letters prove of the `count` records with this content. They prove nothing unless
    /// each of those has one.
    pub(super) fn proof(&self, content: u128, count: usize) -> Option<Proof> {
        let letters = self
            .failed
            .get(&content)
            .filter(|letters| letters.len() >= count)?;
        letters.values().max().copied()
    }

    /// Whether the attempt that a waiting copy stands for is known to have ended.
    pub(super) fn has_ended(&self, policy: &Policy, copy: &Record) -> bool {
        if let Some(replay) = replay_of(copy) {
            return self.replayed.contains(&replay);
        }
        let origin = copies::origin_timestamp(copy).zip(copies::origin_offset(copy));
        origin.is_some_and(|(written, offset)| {
            let contents = copies::contents(policy, copy, written);
            let mut letters = contents
                .iter()
                .filter_map(|content| self.failed.get(content));
            letters.any(|of_content| of_content.contains_key(&offset))
        })
    }

    fn has_replay_after(&self, letter: &Record) -> bool {
        let id = text(letter, &name::EVENT_ID).map(|id| Id::of(id.as_bytes()));
        id.and_then(|id| self.replayed_at.get(&id)) > Some(&letter.timestamp)
    }

    fn take_replay(&mut self, result: &Record) {
        if let Some((replay, id)) = replay_of(result).zip(text(result, &name::EVENT_ID)) {
            self.replayed.insert(replay);
            let id = Id::of(id.as_bytes());
            let at = self.replayed_at.entry(id).or_insert(result.timestamp);
            *at = result.timestamp.max(*at);
        }
    }

    /// The cases must have been read. The last dead letter of a record decides.
    fn take_letter(&mut self, policy: &Policy, letter: &Record) {
        self.take_replay(letter);
        let origin = copies::origin_timestamp(letter).zip(copies::origin_offset(letter));
        let Some((written, offset)) = origin else {
            return;
        };
        let case = parsed::<CaseId>(letter, &name::CASE).and_then(|id| self.cases.get(&id));
        // A replay cancels its case if the filter excludes it. Its version then counts as passed.
        let has_passed = |case: &Case| {
            case.state == State::Recovered
                || case.state == State::Cancelled && case.replay().is_some()
        };
        let proof = if case.is_some_and(has_passed) {
            Proof::Finished
        } else {
            Proof::Failed
        };
        let content = copies::content(policy, letter, written);
        self.failed
            .entry(content)
            .or_default()
            .insert(offset, proof);
    }

    /// Returns the case if the record changes it.
    fn take_case(&mut self, record: &Record) -> Option<(CaseId, Case)> {
        let key = record.key.as_deref();
        let value = record.value.as_ref();
        self.floor = self
            .floor
            .max(CaseFloor::read(key, record.value.as_deref()));
        if let Some(Step { id, case, .. }) = key.and_then(|key| Step::read(key, value))
            && self
                .cases
                .get(&id)
                .is_none_or(|known| known.version < case.version)
        {
            self.cases.insert(id.clone(), case.clone());
            return Some((id, case));
        }
        None
    }
}

/// Identifies one replay of one record.
pub(super) fn replay_of(record: &Record) -> Option<u128> {
    let parts = [
        text(record, &name::REPLAY_ID)?,
        text(record, &name::EVENT_ID)?,
    ];
    Some(hash(&parts.map(|part| Some(part.as_bytes()))))
}

pub(super) fn hash(parts: &[Option<&[u8]>]) -> u128 {
    let mut hash = Xxh3Default::new();
    for part in parts {
        hash.update(&part.map_or(usize::MAX, <[u8]>::len).to_be_bytes());
        hash.update(part.unwrap_or_default());
    }
    hash.digest128()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{header, record};

    #[test]
    fn equal_records_need_a_dead_letter_each() {
        let mut results = Results::default();
        results
            .failed
            .insert(7, [(Offset(1), Proof::Failed)].into());
        assert_eq!(results.proof(7, 1), Some(Proof::Failed));
        assert_eq!(results.proof(7, 2), None);
    }

    #[test]
    fn only_a_later_result_of_a_replay_ends_a_dead_letter() {
        let mut results = Results::default();
        let headers = vec![
            header(name::EVENT_ID, "order-7"),
            header(name::REPLAY_ID, "first"),
        ];
        let letter = record(Timestamp::from_millis(50), None, None, headers);
        results.take_replay(&letter);
        assert!(!results.has_replay_after(&letter));
        let mut output = letter.clone();
        output.timestamp = Timestamp::from_millis(51);
        results.take_replay(&output);
        assert!(results.has_replay_after(&letter));
    }
}
