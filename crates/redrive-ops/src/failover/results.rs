//! The outputs, dead letters and cases on the mirror, by the record that they belong to.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use super::FailoverCounts;
use super::mirror::Mirror;
use crate::dlq::dead_letter::{parsed, text};
use redrive_core::config::options::DefaultId;
use redrive_core::config::policy::OrderKey;
use redrive_core::operator::case::{Case, CaseFloor, CaseId, State, Step};
use redrive_core::record::headers::name;
use redrive_core::record::position::{Origin, Partition, TopicName};
use redrive_core::record::{Record, unique_id};
use redrive_core::state::failover::{CLOCK_SKEW, Proof};
use redrive_core::time::Timestamp;
use redrive_kafka::operator::control_client::OpsError;
use redrive_topology::model::Pipeline;

/// An event id as two hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id {
    /// The part that is the same on every cluster. A unique id has an offset besides.
    pub(super) portable: u128,
    pub(super) whole: u64,
}

/// A source record that would take the results of an id as its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Claim {
    pub(super) portable: u128,
    pub(super) written: Timestamp,
    /// Equal for records that are duplicates of each other.
    pub(super) operation: u128,
}

/// What one record has left in the outputs and the dead letter queue.
#[derive(Clone, Copy, Debug)]
struct Trace {
    is_output: bool,
    written: Timestamp,
    key: u64,
    /// Tells a second output from a mirror's duplicate of the first.
    content: u64,
}

#[derive(Default)]
pub(super) struct Results {
    traces: BTreeMap<Id, Trace>,
    /// The ids of the records with a result from a replay, combined with the id of the replay.
    replayed: BTreeSet<u128>,
    /// When the newest result of a replay was written, by event id.
    replayed_at: BTreeMap<Id, Timestamp>,
    /// The mirror has all outputs before this time. `None` if a partition shows none.
    complete_until: Option<Timestamp>,
    /// Whether a record can have further outputs, which one output does not prove.
    has_several_outputs: bool,
    /// Whether an output may be of another app, and the cuts make it unnecessary to rely on it.
    ignores_outputs: bool,
    orders_by_record_key: bool,
    /// Whether another record or pipeline can have the id of a record.
    has_reusable_ids: bool,
    /// Such an id matches any record at its offset, so the keys must match too.
    has_origin_ids: bool,
    /// The time of the newest result, and whether its id has an offset.
    newest: Option<(Timestamp, bool)>,
    pub(super) cases: BTreeMap<CaseId, Case>,
    /// The cases that a replay may have ended with a result that is after the cut.
    pub(super) recently_ended: BTreeSet<CaseId>,
    /// The dead letters of those whose result is missing.
    pub(super) lost_letters: BTreeMap<CaseId, (Partition, Record)>,
    pub(super) floor: Option<CaseFloor>,
}

impl Id {
    pub(super) fn of(id: &[u8]) -> Self {
        let unique = str::from_utf8(id).ok().and_then(|text| {
            let (origin, hash) = text.rsplit_once('-')?;
            Origin::read(origin).filter(|_| unique_id::is_named_by(text, origin))?;
            Some([origin.rsplit_once('/')?.0, hash].map(|it| Some(it.as_bytes())))
        });
        Self {
            portable: unique.map_or_else(|| hash(&[Some(id)]), |parts| hash(&parts)),
            whole: xxh3_64(id),
        }
    }
}

impl Results {
    /// Reads the outputs from `since` on, and all dead letters and cases.
    pub(super) fn read(
        mirror: &Mirror<'_>,
        since: Option<Timestamp>,
        counts: &mut FailoverCounts,
    ) -> Result<Self, OpsError> {
        let pipeline = &mirror.client.pipeline;
        let policy = &mirror.client.pipeline.policy;
        let has_origin_ids = policy.default_id == DefaultId::Origin;
        let has_reusable_ids = has_origin_ids || policy.identity.event_id.is_some();
        let mut logs = mirror
            .source()
            .iter()
            .filter_map(|it| mirror.write_log(it.partition));
        let mut results = Self {
            has_several_outputs: !pipeline.outputs.is_empty()
                || logs.any(|it| it.has_several_outputs()),
            ignores_outputs: policy.identity.event_id.is_some() && mirror.has_all_cuts(),
            orders_by_record_key: policy.order.key == OrderKey::Record,
            has_reusable_ids,
            has_origin_ids,
            ..Self::default()
        };
        let is_ambiguous = |topic: &TopicName| {
            let mut others = mirror.client.topology.pipelines.iter();
            has_reusable_ids && others.any(|it| it.name != pipeline.name && writes_to(it, topic))
        };
        let mut reached = Vec::new();
        let shows_progress = mirror.shows_progress();
        for topic in pipeline.output.iter().chain(pipeline.outputs.values()) {
            let mut newest = BTreeMap::new();
            if !is_ambiguous(topic) {
                mirror.each(topic, since, |partition, record| {
                    newest.extend(shows_progress(&record).then_some((partition, record.timestamp)));
                    results.take(&record, Proof::Output);
                })?;
            }
            let log = mirror.log(topic);
            reached.extend(log.iter().map(|it| newest.get(&it.partition).copied()));
        }
        // The outputs of one transaction are written at different times.
        let reached = reached.into_iter().min().flatten();
        results.complete_until = reached.map(|it| it.minus(policy.flow.transaction_timeout));
        if let Some(topic) = policy.order.stale_output().filter(|it| !is_ambiguous(it)) {
            mirror.each(topic, since, |_, record| {
                results.take(&record, Proof::Failed)
            })?;
        }
        mirror.each(&pipeline.cases.name, None, |task, record| {
            let Some((id, case)) = results.take_case(&record) else {
                return;
            };
            let has_result = case.state == State::Failed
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
        mirror.each(&pipeline.dead_letter.name, None, |task, record| {
            results.take(&record, Proof::Failed);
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

    /// Discards the results that could be of another record than one that claims them. Returns the
    /// number of records that lose their proof.
    pub(super) fn discard_ambiguous(&mut self, mut claims: Vec<Claim>) -> usize {
        claims.sort_unstable();
        let mut unproven = 0;
        for sharing in claims.chunk_by(|a, b| a.portable == b.portable) {
            let Some(first) = sharing.first() else {
                continue;
            };
            let id = |whole| Id {
                portable: first.portable,
                whole,
            };
            let found = || self.traces.range(id(0)..=id(u64::MAX));
            let is_short = found().count() < sharing.len()
                && sharing.iter().any(|it| it.operation != first.operation);
            // Its record has expired, or was not read.
            let is_older = self.has_reusable_ids
                && found().any(|(_, it)| it.written < first.written.minus(CLOCK_SKEW));
            if (is_short || is_older) && found().next().is_some() {
                unproven += sharing.len();
                let ids = Vec::from_iter(found().map(|(id, _)| *id));
                for id in ids {
                    self.traces.remove(&id);
                }
            }
        }
        unproven
    }

    /// Makes the dead letter of a record prove nothing.
    pub(super) fn discard_failure(&mut self, id: Id) {
        if self.traces.get(&id).is_some_and(|trace| !trace.is_output) {
            self.traces.remove(&id);
        }
    }

    /// The proof for a record with this portable id and record key, and the whole id of its result.
    /// Equal records at several offsets need a result each: `earlier` counts those before it.
    pub(super) fn proof(&self, portable: u128, earlier: usize, key: u64) -> Option<(Proof, u64)> {
        let id = |whole| Id { portable, whole };
        let (id, trace) = self.traces.range(id(0)..=id(u64::MAX)).nth(earlier)?;
        if self.has_origin_ids && trace.key != key {
            return None;
        }
        let is_complete = Some(trace.written) < self.complete_until;
        let proof = if !trace.is_output {
            Proof::Failed
        } else if self.ignores_outputs {
            Proof::Missing
        } else if is_complete {
            Proof::OrderedOutput
        } else if self.has_several_outputs {
            Proof::Missing
        } else if self.orders_by_record_key && trace.key == key {
            // The earlier outputs of the key are in the same partition.
            Proof::OrderedOutput
        } else {
            Proof::Output
        };
        Some((proof, id.whole))
    }

    /// Whether the attempt that a waiting copy stands for has a result.
    pub(super) fn has_ended(&self, copy: &Record) -> bool {
        match replay_of(copy) {
            Some(replay) => self.replayed.contains(&replay),
            None => text(copy, &name::EVENT_ID)
                .and_then(|id| self.traces.get(&Id::of(id.as_bytes())))
                .filter(|it| !(it.is_output && self.ignores_outputs))
                .is_some_and(|it| !self.has_reusable_ids || it.written >= copy.timestamp),
        }
    }

    fn has_replay_after(&self, letter: &Record) -> bool {
        let id = text(letter, &name::EVENT_ID).map(|id| Id::of(id.as_bytes()));
        id.and_then(|id| self.replayed_at.get(&id)) > Some(&letter.timestamp)
    }

    pub(super) fn has(&self, id: Id) -> bool {
        self.traces.contains_key(&id)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.traces.is_empty()
    }

    pub(super) fn has_offsets_in_ids(&self) -> bool {
        self.newest.is_some_and(|(_, has_offset)| has_offset)
    }

    fn take(&mut self, record: &Record, proof: Proof) {
        let Some(id) = text(record, &name::EVENT_ID) else {
            return;
        };
        let replay = replay_of(record);
        self.replayed.extend(replay);
        if replay.is_none() {
            let has_offset = unique_id::origin_in(id).is_some();
            self.newest = self.newest.max(Some((record.timestamp, has_offset)));
        } else {
            let at = self
                .replayed_at
                .entry(Id::of(id.as_bytes()))
                .or_insert(record.timestamp);
            *at = record.timestamp.max(*at);
        }
        let trace = Trace {
            is_output: proof == Proof::Output,
            written: record.timestamp,
            key: key_hash(record),
            content: key_hash(record)
                ^ xxh3_64(record.value.as_deref().unwrap_or_default()).rotate_left(1),
        };
        // Outputs are read first, so the dead letter of a recovered record does not replace one.
        let known = self.traces.entry(Id::of(id.as_bytes())).or_insert(trace);
        self.has_several_outputs |=
            replay.is_none() && trace.is_output && known.content != trace.content;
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

fn writes_to(pipeline: &Pipeline, topic: &TopicName) -> bool {
    let outputs = pipeline.output.iter().chain(pipeline.outputs.values());
    outputs
        .chain(pipeline.policy.order.stale_output())
        .any(|it| it == topic)
}

pub(super) fn key_hash(record: &Record) -> u64 {
    xxh3_64(record.key.as_deref().unwrap_or_default())
}

/// Identifies one replay of one record.
pub(super) fn replay_of(record: &Record) -> Option<u128> {
    let parts = [
        text(record, &name::REPLAY_ID)?,
        text(record, &name::EVENT_ID)?,
    ];
    Some(hash(&parts.map(|it| Some(it.as_bytes()))))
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
    use crate::dlq::dead_letter::{header, record};

    const OLD: &str = "my-in/0/17-00000000000000ab";

    fn result(id: &str, value: &'static str) -> Record {
        let headers = vec![header(name::EVENT_ID, id)];
        record(
            Timestamp::from_millis(50),
            None,
            Some(value.into()),
            headers,
        )
    }

    fn proof(results: &Results, id: &str, earlier: usize) -> Option<Proof> {
        let found = results.proof(Id::of(id.as_bytes()).portable, earlier, 0);
        found.map(|(proof, _)| proof)
    }

    #[test]
    fn a_unique_id_proves_one_record_of_its_partition_at_any_offset() {
        let mut results = Results::default();
        results.take(&result(OLD, "paid"), Proof::Output);
        results.take(&result(OLD, "paid"), Proof::Output);
        assert_eq!(
            proof(&results, "my-in/0/3-00000000000000ab", 0),
            Some(Proof::Output)
        );
        assert_eq!(proof(&results, "my-in/0/4-00000000000000ab", 1), None);
        assert_eq!(proof(&results, "my-in/1/17-00000000000000ab", 0), None);
    }

    #[test]
    fn one_of_several_outputs_is_no_proof_until_all_partitions_have_passed_it() {
        let mut results = Results::default();
        results.take(&result(OLD, "paid"), Proof::Output);
        results.take(&result(OLD, "shipped"), Proof::Output);
        assert_eq!(proof(&results, OLD, 0), Some(Proof::Missing));
        results.complete_until = Some(Timestamp::from_millis(51));
        assert_eq!(proof(&results, OLD, 0), Some(Proof::OrderedOutput));
    }

    #[test]
    fn an_output_that_another_app_may_have_written_proves_nothing() {
        let mut results = Results {
            ignores_outputs: true,
            ..Results::default()
        };
        results.take(&result("order-7", "paid"), Proof::Output);
        assert_eq!(proof(&results, "order-7", 0), Some(Proof::Missing));
        assert!(!results.has_ended(&result("order-7", "waiting")));
    }

    #[test]
    fn only_a_later_result_of_a_replay_ends_a_dead_letter() {
        let mut results = Results::default();
        let mut letter = result(OLD, "failed");
        letter.headers.push(header(name::REPLAY_ID, "first"));
        results.take(&letter, Proof::Failed);
        assert!(!results.has_replay_after(&letter));
        let mut output = letter.clone();
        output.timestamp = Timestamp::from_millis(51);
        results.take(&output, Proof::Output);
        assert!(results.has_replay_after(&letter));
    }

    /// The proof that is left for `id`, which has one output, after claims of a time and an operation.
    fn claimed(id: &str, claims: &[(i64, u128)]) -> Option<Proof> {
        let mut results = Results {
            has_reusable_ids: id != OLD,
            ..Results::default()
        };
        results.take(&result(id, "paid"), Proof::Output);
        let claim = |&(written, operation): &(i64, u128)| Claim {
            portable: Id::of(id.as_bytes()).portable,
            written: Timestamp::from_millis(written),
            operation,
        };
        results.discard_ambiguous(claims.iter().map(claim).collect());
        proof(&results, id, 0)
    }

    #[test]
    fn one_result_proves_duplicates_but_none_of_two_operations_with_one_id() {
        for id in ["order-7", OLD] {
            assert_eq!(claimed(id, &[(40, 1), (40, 1)]), Some(Proof::Output));
            assert_eq!(claimed(id, &[(40, 1), (40, 2)]), None);
        }
    }

    #[test]
    fn an_earlier_result_with_a_reusable_id_is_of_another_record() {
        assert_eq!(claimed("order-7", &[(900_000, 1)]), None);
        assert_eq!(claimed(OLD, &[(900_000, 1)]), Some(Proof::Output));

        let mut results = Results {
            has_reusable_ids: true,
            ..Results::default()
        };
        let mut copy = result("order-7", "paid");
        results.take(&copy, Proof::Output);
        assert!(results.has_ended(&copy));
        copy.timestamp = Timestamp::from_millis(51);
        assert!(!results.has_ended(&copy));
    }

    #[test]
    fn an_origin_id_proves_only_a_record_with_the_key_of_its_result() {
        let mut results = Results {
            has_origin_ids: true,
            ..Results::default()
        };
        let output = result("in/0/17", "paid");
        let id = Id::of(b"in/0/17").portable;
        results.take(&output, Proof::Output);
        assert!(results.proof(id, 0, key_hash(&output)).is_some());
        assert!(results.proof(id, 0, 0).is_none());
    }
}
