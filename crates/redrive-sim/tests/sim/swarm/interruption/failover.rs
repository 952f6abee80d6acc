//! What `redrive failover` writes. It follows the command in `redrive-ops`, and uses the same plan, state entries and mark.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use bytes::Bytes;
use redrive_core::record::position::{
    InitialPartitionCount, Lane, Offset, OffsetRange, Partition, TopicName,
};
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::failover::{MirroredRecord, MirroredTask, Proof, TaskPlan};
use redrive_core::state::guard::{Version, fingerprint};
use redrive_core::state::repartition::bases_above_lost_state;
use redrive_core::state::{
    GuardKey, LanePosition, PositionAccuracy, StateEntry, base_on_mirror, position_key,
};

use super::mirror::Mirror;
use super::{Offsets, State};
use crate::cluster::{Topic, TopicPartition};
use crate::coverage::Situation;
use crate::exemption::Exemption;
use crate::lineage::{RecordOrigin, topic_name};
use crate::planted_bugs::Bug;
use crate::versions::{order_key, version_of};
use crate::world::World;

/// Writes the mirror's source to `new`. Returns its state, its offsets, and the corrected records that
/// would become dead letters.
pub(super) fn plan(mirror: &Mirror, new: &mut World) -> (State, Offsets, BTreeSet<RecordOrigin>) {
    if new.plan.policy.order.is_strict() {
        Exemption::StopsNotMirrored.count();
    }
    for (root, mirrored) in &mirror.source {
        new.cluster
            .append_plain(root.place, mirrored.record.clone());
    }
    let policy = new.plan.policy.clone();
    let now = new.wall(0);
    let tasks = 0..new.plan.partitions;
    let plans: Vec<_> = tasks.map(|task| plan_task(mirror, new, task)).collect();
    let mut state = State(mirror.state.0.clone());
    let skipped = Situation::Swarm("finished before the cut");
    new.reached
        .extend((!mirror.cuts.finished.is_empty()).then_some(skipped));
    let mut offsets = Offsets::new();
    let mut displaced = BTreeSet::new();
    for (task, plan) in (0..).zip(&plans) {
        let mirrored = mirror
            .state
            .0
            .iter()
            .filter(|(partition, ..)| *partition == task);
        let mirrored = mirrored.map(|(_, key, value)| (key, value));
        let until = mirror.cuts.by_task.get(&task).map(|cut| cut.written);
        for (key, value) in plan.entries(&policy.order, mirrored, until) {
            state.put(task, key, value);
        }
        for lane in new.cluster.lanes() {
            let place = TopicPartition::lane(lane, task);
            let end = Offset(new.cluster.log(place).end());
            let (offset, metadata) = match lane {
                Lane::Source => (plan.resume.unwrap_or(end), mark(mirror, new, task, plan)),
                _ => (end, String::new()),
            };
            let position = LanePosition {
                offset,
                standing: PositionAccuracy::Exact,
                at: now,
                founding: InitialPartitionCount(plans.len() as u32),
                topic: TopicName::new(&topic_name(place.topic)),
                id: None,
            };
            let key = position_key(&policy.name_of(lane));
            state.put(task, key, Some(position.to_bytes()));
            offsets.push((place, offset.0, metadata));
        }
        displaced.extend(
            plan.displaced
                .iter()
                .map(|offset| RecordOrigin::source(task, offset.0)),
        );
        let lowered = Situation::Swarm("version lowered");
        new.reached.extend((plan.lowered > 0).then_some(lowered));
    }
    if policy.order.uses_offsets() && new.bug != Some(Bug::BaseKeptOnMirror) {
        let count = NonZeroU32::new(plans.len() as u32).unwrap();
        for put in bases_above_lost_state(&mirror.state.snapshot(), count, now) {
            let source = TopicPartition::lane(Lane::Source, put.partition.0);
            let end = Offset(new.cluster.log(source).end());
            let value = put.value.and_then(|value| base_on_mirror(&value, end));
            state.put(put.partition.0, put.key, value);
        }
    }
    (state, offsets, displaced)
}

fn plan_task(mirror: &Mirror, new: &World, task: i32) -> TaskPlan {
    let policy = &new.plan.policy;
    let place = TopicPartition::lane(Lane::Source, task);
    let has_versions = policy.order.is_guarded() && !policy.order.uses_offsets();
    let records = mirror.source.iter().filter(|(root, _)| root.place == place);
    let records = records.map(|(root, mirrored)| {
        let key = order_key(&policy.order, &mirrored.record).map(Bytes::from);
        let proof = match mirror.proof(mirrored.origin) {
            Proof::Missing if new.plan.excludes(Topic::Source, root.offset) => Proof::Filtered,
            Proof::Corrected if new.bug == Some(Bug::EditsForgotten) => Proof::Missing,
            proof => proof,
        };
        MirroredRecord {
            offset: Offset(root.offset),
            timestamp: mirrored.record.timestamp,
            record_key: mirrored
                .record
                .key
                .clone()
                .filter(|record_key| Some(record_key) != key.as_ref()),
            key: key.filter(|_| new.bug != Some(Bug::LaterRecordsNotRepeated)),
            version: version_of(&mirrored.record)
                .filter(|_| has_versions)
                .map(Version),
            fingerprint: fingerprint(mirrored.record.value.as_deref()),
            proof,
        }
    });
    let mut mirrored = MirroredTask {
        log: OffsetRange {
            topic: policy.source.clone(),
            partition: Partition(task),
            from: Offset(0),
            to: Offset(new.cluster.log(place).end()),
        },
        records: records.collect(),
        applied: Default::default(),
        attempts: Default::default(),
        skips: Default::default(),
        checkpointed_at: None,
        since: None,
    };
    for entry in mirror.state.entries(task) {
        match entry {
            StateEntry::Applied { key, applied } => {
                mirrored
                    .applied
                    .extend(applied.map(|applied| (key, applied)));
            }
            StateEntry::Position { lane, position } if lane == "source" => {
                mirrored.checkpointed_at = position.map(|position| position.at);
            }
            _ => {}
        }
    }
    for (_, key, value) in mirror
        .state
        .0
        .iter()
        .filter(|(partition, ..)| *partition == task)
    {
        if let Some(GuardKey::Attempts(key)) = GuardKey::read(key) {
            mirrored.attempts.insert(key, value);
        }
    }
    mirrored.plan(&policy.order, new.wall(0))
}

fn mark(mirror: &Mirror, new: &World, task: i32, plan: &TaskPlan) -> String {
    let entries = || mirror.state.entries(task);
    let count = InitialPartitionCount(new.plan.partitions as u32);
    plan.metadata(CommitMark {
        paused: entries().any(|entry| matches!(entry, StateEntry::Pause(_))),
        // The simulated failover writes no case floor.
        has_entries: !plan.finished.is_empty()
            || entries().any(|entry| entry == StateEntry::PausedTenants),
        ..plan.mark(&new.plan.policy, count)
    })
}
