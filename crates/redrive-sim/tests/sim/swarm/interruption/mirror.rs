//! The mirror of a lost cluster, and the checks of what a failover keeps.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use redrive_core::config::policy::{First, Policy};
use redrive_core::operator::case::{Case, State as CaseState, Step};
use redrive_core::record::Record;
use redrive_core::record::position::Lane;
use redrive_core::state::StateEntry;
use redrive_core::state::failover::Proof;
use redrive_sim::swarm::MIRROR_HEADER;

use super::cuts::{Cuts, Logs};
use super::{State, committed};
use crate::cluster::{Topic, TopicPartition};
use crate::exemption::Exemption;
use crate::held_records::count;
use crate::lineage::{self, RecordOrigin, STAMP, origin_of};
use crate::model::{Fate, Finding, Journal, found};
use crate::planted_bugs::Bug;
use crate::random::Random;
use crate::swarm::consumer::set_header;
use crate::versions::{order_key, version_of};
use crate::world::World;

/// The committed records of each partition up to a point of its own, with new offsets.
#[derive(Default)]
pub(super) struct Mirror {
    /// By their positions on the mirror.
    pub(super) source: BTreeMap<RecordOrigin, Mirrored>,
    pub(super) state: State,
    pub(super) cuts: Cuts,
    /// The records with an output, by their old positions.
    outputs: BTreeSet<RecordOrigin>,
    /// The records with a dead letter, likewise.
    failed: BTreeSet<RecordOrigin>,
    /// The records that a mirrored edit has recovered, likewise.
    corrected: BTreeSet<RecordOrigin>,
    /// The key and the value of each output.
    contents: BTreeSet<(Option<Bytes>, Option<Bytes>)>,
}

pub(super) struct Mirrored {
    /// Its position on the old cluster.
    pub(super) origin: RecordOrigin,
    pub(super) record: Record,
}

impl Mirror {
    pub(super) fn of(old: &World) -> Self {
        let mut random = Random::new(old.plan.seed ^ 0x3177_0e02);
        let mut mirror = Self::default();
        let mut logs = Logs::new();
        let mut stopping = BTreeSet::new();
        for partition in 0..old.plan.partitions {
            let mut copy = |topic| {
                let mut records = committed(old, topic, partition);
                let most = *random.pick(&[0, 0, 0, 0, 3, 10, records.len()]);
                records.truncate(records.len().saturating_sub(random.index(most + 1)));
                if topic != Topic::Cases {
                    logs.insert(TopicPartition { topic, partition }, records.clone());
                }
                records
            };
            for lane in old.cluster.lanes() {
                if matches!(lane, Lane::Tier(_) | Lane::Replay) {
                    copy(lane.into());
                }
            }
            copy(Topic::StaleOutput);
            for (offset, mut record) in (0..).zip(copy(Topic::Source)) {
                let origin = RecordOrigin::source(partition, record.offset.0);
                record.offset.0 = offset;
                if old.bug == Some(Bug::TimestampsNotMirrored) {
                    record.timestamp = old.wall(0);
                }
                let root = RecordOrigin::source(partition, offset);
                if lineage::text(&record.headers, STAMP).is_some() {
                    set_header(&mut record, STAMP, root.to_string());
                }
                if old.plan.policy.default_id.is_content() {
                    set_header(&mut record, MIRROR_HEADER, "main".to_owned());
                }
                mirror.source.insert(root, Mirrored { origin, record });
            }
            mirror.state.take(partition, &copy(Topic::State));
            for output in copy(Topic::Output) {
                mirror
                    .outputs
                    .insert(origin_of(&output).expect("it has a source record"));
                mirror.contents.insert((output.key, output.value));
            }
            let mut failed = copy(Topic::DeadLetter);
            if old.plan.policy.order.is_strict() {
                stopping.extend(failed.iter().filter_map(origin_of));
                keep_resolved(&mut failed, &copy(Topic::Cases));
            }
            mirror.failed.extend(failed.iter().filter_map(origin_of));
            let replays = logs.get(&TopicPartition::lane(Lane::Replay, partition));
            let cases = cases_in(&committed(old, Topic::Cases, partition));
            let edits = replays.into_iter().flatten();
            let edits = edits.filter(|copy| is_successful_edit(copy, &cases));
            mirror.corrected.extend(edits.filter_map(origin_of));
        }
        mirror.cuts = Cuts::find(old, &logs, &mut random);
        mirror.cuts.finished.retain(|root| !stopping.contains(root));
        mirror
    }

    pub(super) fn proof(&self, origin: RecordOrigin) -> Proof {
        if self.corrected.contains(&origin) {
            Proof::Corrected
        } else if self.failed.contains(&origin) && !self.outputs.contains(&origin) {
            Proof::Failed
        } else if self.cuts.finished.contains(&origin) {
            Proof::Finished
        } else {
            Proof::Missing
        }
    }

    /// Checks every mirrored record against both phases. The second has given each repeat a fate.
    /// The `displaced` records have dead letters with their corrected values.
    pub(super) fn check(
        &self,
        old: &World,
        new: &World,
        displaced: &BTreeSet<RecordOrigin>,
    ) -> Result<(), Finding> {
        let policy = &new.plan.policy;
        let order = &new.plan.policy.order;
        let before = old.checker.journal(&old.cluster);
        let after = new.checker.journal(&new.cluster);
        let has_output = |mirrored: &Mirrored| self.outputs.contains(&mirrored.origin);
        let results = (0..old.plan.partitions).flat_map(|task| {
            [Topic::Output, Topic::DeadLetter].map(|topic| committed(old, topic, task))
        });
        let results =
            BTreeSet::from_iter(results.flatten().filter_map(|record| origin_of(&record)));
        for (root, source) in &self.source {
            let Mirrored { origin, record } = source;
            let keys = [before.keys.get(origin), after.keys.get(root)];
            let keys: BTreeSet<_> = keys.into_iter().flatten().flatten().collect();
            if policy.default_id.is_content()
                && keys.len() > 1
                && !Exemption::FailureRepeatedOnMirror.covers(policy.consumer.is_some())
            {
                return found("idempotency key", format!("{root:?} has {keys:?}"));
            }

            let is_corrected = self.corrected.contains(origin);
            if is_corrected && after.records.contains_key(root) {
                let detail = format!("{root:?} is read again, although {origin:?} was edited");
                return found("uncorrected value", detail);
            }

            if Exemption::FilteredOnMirror.covers(new.plan.excludes(Topic::Source, root.offset)) {
                continue;
            }
            let key = order_key(order, record);
            let is_of_key = |at: &RecordOrigin, other: &Record| {
                at.place == root.place && key.is_some() && order_key(order, other) == key
            };
            let is_older = |other: &Record| match version_of(other).zip(version_of(record)) {
                Some((other, own)) => other < own,
                None => other.offset < record.offset,
            };
            // Whether it, or a record that the guard prefers to it, has got past the guard again.
            let is_passed_on = after.records.iter().any(|(at, other)| {
                (at == root || order.is_guarded() && is_of_key(at, other) && !is_older(other))
                    && fates(&after, *at).any(|fate| *fate != Fate::Dropped)
            });
            let mut of_key = self
                .source
                .iter()
                .filter(|(at, mirrored)| is_of_key(at, &mirrored.record));
            let is_applied = |mirrored: &Mirrored| {
                has_output(mirrored)
                    || !results.contains(&mirrored.origin)
                        && fates(&before, mirrored.origin).any(|fate| *fate == Fate::Handled)
            };
            let is_superseded = order.is_guarded()
                && of_key
                    .clone()
                    .any(|(_, other)| is_applied(other) && !is_older(&other.record));
            let needs_none = !results.contains(origin) && fates(&before, *origin).count() > 0;
            let has_result =
                is_corrected || has_output(source) || self.failed.contains(origin) || needs_none;
            let first = self.first_version(policy, root.place.partition, key.as_deref());
            let is_early = version_of(record).is_some_and(|version| Some(version) < first);
            let is_duplicate = policy.consumer.is_some() && self.is_reported_again(record, &after);
            if !(has_result
                || is_passed_on
                || Exemption::SupersededOnMirror.covers(is_superseded || is_early || is_duplicate))
            {
                let was = fates(&before, *origin).last();
                let is = fates(&after, *root).last();
                let detail = format!("{root:?} was {was:?} as {origin:?}, and is {is:?}");
                return found("lost in failover", detail);
            }

            let repeated = of_key.find(|(at, other)| {
                is_older(&other.record) && fates(&after, **at).any(|fate| *fate == Fate::Handled)
            });
            let is_left_out = has_output(source) && !is_passed_on && !displaced.contains(root);
            if let Some((older, _)) = repeated.filter(|_| {
                is_left_out && !Exemption::UnorderedReturn.covers(policy.consumer.is_some())
            }) {
                let detail = format!("{older:?} is handled again, and the newer {root:?} is not");
                return found("newest version", detail);
            }
        }
        Ok(())
    }

    /// Whether the record of a failure has returned on the mirror, or another report of it counts.
    fn is_reported_again(&self, failure: &Record, after: &Journal) -> bool {
        let content = |record: &Record| (record.key.clone(), record.value.clone());
        self.contents.contains(&content(failure))
            || after.records.iter().any(|(at, other)| {
                content(other) == content(failure)
                    && fates(after, *at).any(|fate| *fate != Fate::Dropped)
            })
    }

    /// The version before which a contiguous guard drops the records of a key.
    fn first_version(&self, policy: &Policy, task: i32, of: Option<&[u8]>) -> Option<i64> {
        if let First::At(first) = count(&policy.order)?.first {
            return Some(first.0);
        }
        self.state.entries(task).find_map(|entry| match entry {
            StateEntry::Applied { key, applied } if Some(key) == of => Some(applied?.first?.0),
            _ => None,
        })
    }
}

/// A dead letter that may stop its key is no result. Nor is one whose replay has failed.
fn keep_resolved(letters: &mut Vec<Record>, cases: &[Record]) {
    let cases = cases_in(cases);
    letters.retain(|letter| {
        let case = lineage::text(&letter.headers, "redrive-case").and_then(|id| cases.get(id));
        case.is_some_and(|case| case.state.is_closed() && case.replay().is_none())
    });
}

fn is_successful_edit(copy: &Record, cases: &BTreeMap<String, Case>) -> bool {
    let text = |name| lineage::text(&copy.headers, name);
    let case = text("redrive-case").and_then(|id| cases.get(id));
    text("redrive-errand") == Some("edit")
        && case.is_some_and(|case| {
            case.state == CaseState::Recovered && case.replay() == text("redrive-replay-id")
        })
}

/// The last change of each case, by its id.
fn cases_in(records: &[Record]) -> BTreeMap<String, Case> {
    let steps = records
        .iter()
        .filter_map(|record| Step::read(record.key.as_ref()?, record.value.as_ref()));
    steps.map(|step| (step.id.to_string(), step.case)).collect()
}

fn fates(journal: &Journal, root: RecordOrigin) -> impl Iterator<Item = &Fate> {
    let endings = journal
        .endings
        .iter()
        .filter(move |ending| ending.root == root);
    endings.map(|ending| &ending.fate)
}
